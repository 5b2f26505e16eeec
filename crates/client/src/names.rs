//! Resolves host names. A resolver takes 5 s or more to skip an unresponsive name server, which is longer than a
//! connection may take. So a look-up outlives the attempt that started it, and its result is used while the next one is
//! slow.

use reqwest::dns::{Addrs, Name, Resolve, Resolving};
use std::collections::BTreeMap;
use std::io;
use std::net::{SocketAddr, ToSocketAddrs as _};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;
use tokio::sync::watch;

/// The time that a connection waits for a look-up before it uses the last result.
const LOOKUP_WAIT: Duration = Duration::from_millis(200);
/// The time that a request waits for the first result: two unresponsive servers take 10 s.
const FIRST_LOOKUP_WAIT: Duration = Duration::from_secs(10);

/// One entry for each name that this process has asked for.
static DNS_CACHE: Mutex<BTreeMap<String, watch::Sender<DnsEntry>>> = Mutex::new(BTreeMap::new());

#[derive(Default)]
struct DnsEntry {
    result: Option<Result<Vec<SocketAddr>, String>>,
    is_pending: bool,
}

impl DnsEntry {
    fn has_addresses(&self) -> bool {
        matches!(self.result, Some(Ok(_)))
    }
}

/// A resolver around a blocking look-up.
pub(crate) struct CachingResolver(pub fn(&str) -> io::Result<Vec<SocketAddr>>);

impl CachingResolver {
    pub(crate) fn system() -> Arc<Self> {
        Arc::new(Self(|name| Ok((name, 0).to_socket_addrs()?.collect())))
    }
}

impl Resolve for CachingResolver {
    fn resolve(&self, name: Name) -> Resolving {
        let look_up = self.0;
        let name = name.as_str().to_owned();
        let entry = DNS_CACHE.lock().unwrap_or_else(PoisonError::into_inner).entry(name.clone()).or_default().clone();
        let mut changes = entry.subscribe();
        if entry.send_if_modified(|state| !std::mem::replace(&mut state.is_pending, true)) {
            #[allow(clippy::disallowed_methods, reason = "a runtime that ends would wait for it, or never begin it")]
            std::thread::spawn(move || {
                let result = Some(look_up(&name).map_err(|error| error.to_string()));
                entry.send_replace(DnsEntry { result, is_pending: false });
            });
        }
        Box::pin(async move {
            let _ = tokio::time::timeout(LOOKUP_WAIT, changes.wait_for(|state| !state.is_pending)).await;
            let result = changes.wait_for(|state| !state.is_pending || state.has_addresses()).await?.result.clone();
            Ok(Box::new(result.unwrap_or(Ok(Vec::new()))?.into_iter()) as Addrs)
        })
    }
}

/// Waits for a look-up that has made a connection to this URL fail. Returns whether another attempt has an address.
pub(crate) async fn wait_for_late_lookup(url: &reqwest::Url, limit: Duration) -> bool {
    let entry =
        url.host_str().and_then(|name| DNS_CACHE.lock().unwrap_or_else(PoisonError::into_inner).get(name).cloned());
    let Some(entry) = entry.filter(|entry| !entry.borrow().has_addresses()) else { return false };
    let _ =
        tokio::time::timeout(limit.min(FIRST_LOOKUP_WAIT), entry.subscribe().wait_for(|state| !state.is_pending)).await;
    entry.borrow().has_addresses()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn slow_dns_lookup_falls_back_to_cached_addresses() {
        static BARRIER: std::sync::Barrier = std::sync::Barrier::new(2);
        let resolver = CachingResolver(|_| {
            BARRIER.wait();
            Ok(vec!["192.0.2.1:0".parse().unwrap()])
        });
        let name = || "slow.test".parse().unwrap();
        let url = "https://slow.test".parse().unwrap();
        drop(resolver.resolve(name()));
        let release = async { BARRIER.wait() };
        assert!(tokio::join!(biased; wait_for_late_lookup(&url, FIRST_LOOKUP_WAIT), release).0);
        assert_eq!(resolver.resolve(name()).await.unwrap().count(), 1, "while the second look-up waits");
        assert!(!wait_for_late_lookup(&url, FIRST_LOOKUP_WAIT).await, "the name was not the cause");
        BARRIER.wait();
    }
}
