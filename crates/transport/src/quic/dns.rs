//! Resolves the names of nodes in the background, because a resolver takes 5 s or more to skip a dead name server.
//!
//! A lookup is never cancelled, and the cached addresses are used meanwhile. That is safe, because a node is identified
//! by its certificate.

use std::collections::BTreeMap;
use std::io;
use std::net::{SocketAddr, ToSocketAddrs as _};
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::sync::watch;

/// The time that a dial waits for a lookup before it uses the cached addresses.
const REFRESH_TIMEOUT: Duration = Duration::from_millis(200);
/// The time that a dial waits for a lookup if nothing is cached. The dial then fails, and a later dial finds the
/// result.
const FIRST_LOOKUP_TIMEOUT: Duration = Duration::from_secs(2);

type Resolver = Arc<dyn Fn(&str) -> io::Result<Vec<SocketAddr>> + Send + Sync>;

pub(super) struct DnsCache {
    resolver: Resolver,
    /// One entry for each name that a peer has had.
    entries: Mutex<BTreeMap<String, watch::Sender<DnsEntry>>>,
}

#[derive(Default)]
struct DnsEntry {
    /// The last resolved addresses, without ports.
    addresses: Vec<SocketAddr>,
    is_pending: bool,
    /// The error of the last look-up that has ended.
    error: Option<String>,
    /// Whether a warning about slow or failed lookups has been logged.
    is_reported: bool,
}

/// The last known addresses of a name, and the reason if they are not fresh.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct DnsLookup {
    pub addresses: Vec<SocketAddr>,
    pub stale_reason: Option<String>,
}

impl DnsCache {
    pub(super) fn with_system_resolver() -> Self {
        Self { resolver: Arc::new(|name| Ok((name, 0).to_socket_addrs()?.collect())), entries: Mutex::default() }
    }

    /// Looks a name up again for each connection, because its address may change while this node runs.
    pub(super) async fn resolve(&self, name: &str) -> DnsLookup {
        let state = self.entries.lock().expect("lock poisoned").entry(name.to_owned()).or_default().clone();
        if state.send_if_modified(|entry| !std::mem::replace(&mut entry.is_pending, true)) {
            let resolver = Arc::clone(&self.resolver);
            let name = name.to_owned();
            let state = state.clone();
            tokio::task::spawn_blocking(move || {
                let result = resolver(&name);
                state.send_modify(|entry| {
                    entry.is_pending = false;
                    entry.error =
                        result.map(|addresses| entry.addresses = addresses).err().map(|error| error.to_string());
                });
            });
        }
        let timeout = if state.borrow().addresses.is_empty() { FIRST_LOOKUP_TIMEOUT } else { REFRESH_TIMEOUT };
        let is_late =
            tokio::time::timeout(timeout, state.subscribe().wait_for(|entry| !entry.is_pending)).await.is_err();
        let timeout_message =
            || format!("no answer from the name servers within {timeout:?}: check each in /etc/resolv.conf");
        let mut lookup = DnsLookup { addresses: Vec::new(), stale_reason: None };
        state.send_if_modified(|entry| {
            lookup = DnsLookup {
                addresses: entry.addresses.clone(),
                stale_reason: is_late.then(timeout_message).or(entry.error.clone()),
            };
            if let (Some(reason), false) =
                (&lookup.stale_reason, std::mem::replace(&mut entry.is_reported, lookup.stale_reason.is_some()))
            {
                tracing::warn!(
                    name,
                    why = reason,
                    "a node's name cannot be looked up: its last address is dialled, if it has one"
                );
            }
            false
        });
        lookup
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::sync::mpsc;

    #[tokio::test]
    async fn slow_or_failed_dns_lookup_returns_cached_address() {
        let (sender, receiver) = mpsc::channel();
        let receiver = Mutex::new(receiver);
        let resolver: Resolver = Arc::new(move |_| receiver.lock().unwrap().recv().unwrap_or(Ok(Vec::new())));
        let cache = DnsCache { resolver, entries: Mutex::default() };
        let deliver = async |result: io::Result<Vec<SocketAddr>>| {
            let mut state = cache.entries.lock().unwrap()["eu-2"].subscribe();
            sender.send(result).unwrap();
            state.wait_for(|entry| !entry.is_pending).await.map(drop).unwrap();
        };
        let lookup = cache.resolve("eu-2").await;
        assert!(lookup.addresses.is_empty() && lookup.stale_reason.unwrap().contains("name servers"));

        let address = vec!["192.0.2.1:0".parse().unwrap()];
        for late in [Ok(address.clone()), Err(io::Error::other("no such name"))] {
            deliver(late).await;
            let lookup = cache.resolve("eu-2").await;
            assert!(lookup.addresses == address && lookup.stale_reason.is_some(), "{lookup:?}");
        }
    }
}
