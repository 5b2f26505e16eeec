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
const PATIENCE: Duration = Duration::from_millis(200);
/// The time that a request waits for the first result: two unresponsive servers take 10 s.
const FIRST_PATIENCE: Duration = Duration::from_secs(10);

/// One entry for each name that this process has asked for.
static KNOWN: Mutex<BTreeMap<String, watch::Sender<Entry>>> = Mutex::new(BTreeMap::new());

#[derive(Default)]
struct Entry {
    answer: Option<Result<Vec<SocketAddr>, String>>,
    is_pending: bool,
}

impl Entry {
    fn has_addresses(&self) -> bool {
        matches!(self.answer, Some(Ok(_)))
    }
}

/// A resolver around a blocking look-up.
pub(crate) struct Names(pub fn(&str) -> io::Result<Vec<SocketAddr>>);

impl Names {
    pub(crate) fn of_system() -> Arc<Self> {
        Arc::new(Self(|name| Ok((name, 0).to_socket_addrs()?.collect())))
    }
}

impl Resolve for Names {
    fn resolve(&self, name: Name) -> Resolving {
        let look_up = self.0;
        let name = name.as_str().to_owned();
        let entry = KNOWN.lock().unwrap_or_else(PoisonError::into_inner).entry(name.clone()).or_default().clone();
        let mut changes = entry.subscribe();
        if entry.send_if_modified(|one| !std::mem::replace(&mut one.is_pending, true)) {
            #[allow(clippy::disallowed_methods, reason = "a runtime that ends would wait for it, or never begin it")]
            std::thread::spawn(move || {
                let answer = Some(look_up(&name).map_err(|error| error.to_string()));
                entry.send_replace(Entry { answer, is_pending: false });
            });
        }
        Box::pin(async move {
            let _ = tokio::time::timeout(PATIENCE, changes.wait_for(|one| !one.is_pending)).await;
            let answer = changes.wait_for(|one| !one.is_pending || one.has_addresses()).await?.answer.clone();
            Ok(Box::new(answer.unwrap_or(Ok(Vec::new()))?.into_iter()) as Addrs)
        })
    }
}

/// Waits for a look-up that has made a connection to this URL fail. Returns whether another attempt has an address.
pub(crate) async fn arrives_late(url: &reqwest::Url, limit: Duration) -> bool {
    let entry = url.host_str().and_then(|name| KNOWN.lock().unwrap_or_else(PoisonError::into_inner).get(name).cloned());
    let Some(entry) = entry.filter(|entry| !entry.borrow().has_addresses()) else { return false };
    let _ = tokio::time::timeout(limit.min(FIRST_PATIENCE), entry.subscribe().wait_for(|one| !one.is_pending)).await;
    entry.borrow().has_addresses()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_look_up_outlives_its_attempt_and_stands_in_for_a_slow_one() {
        static TURN: std::sync::Barrier = std::sync::Barrier::new(2);
        let names = Names(|_| {
            TURN.wait();
            Ok(vec!["192.0.2.1:0".parse().unwrap()])
        });
        let name = || "slow.test".parse().unwrap();
        let url = "https://slow.test".parse().unwrap();
        drop(names.resolve(name()));
        let release = async { TURN.wait() };
        assert!(tokio::join!(biased; arrives_late(&url, FIRST_PATIENCE), release).0);
        assert_eq!(names.resolve(name()).await.unwrap().count(), 1, "while the second look-up waits");
        assert!(!arrives_late(&url, FIRST_PATIENCE).await, "the name was not the cause");
        TURN.wait();
    }
}
