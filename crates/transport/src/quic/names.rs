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
const PATIENCE: Duration = Duration::from_millis(200);
/// The same timeout if nothing is cached. The dial then fails, and a later one finds the result.
const FIRST_PATIENCE: Duration = Duration::from_secs(2);

type Resolver = Arc<dyn Fn(&str) -> io::Result<Vec<SocketAddr>> + Send + Sync>;

pub(super) struct Names {
    resolver: Resolver,
    /// One entry for each name that a peer has had.
    known: Mutex<BTreeMap<String, watch::Sender<Name>>>,
}

#[derive(Default)]
struct Name {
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
pub(super) struct Found {
    pub addresses: Vec<SocketAddr>,
    pub trouble: Option<String>,
}

impl Names {
    pub(super) fn of_system() -> Self {
        Self { resolver: Arc::new(|name| Ok((name, 0).to_socket_addrs()?.collect())), known: Mutex::default() }
    }

    /// Looks a name up again for each connection, because its address may change while this node runs.
    pub(super) async fn find(&self, name: &str) -> Found {
        let state = self.known.lock().expect("lock poisoned").entry(name.to_owned()).or_default().clone();
        if state.send_if_modified(|one| !std::mem::replace(&mut one.is_pending, true)) {
            let resolver = Arc::clone(&self.resolver);
            let name = name.to_owned();
            let state = state.clone();
            tokio::task::spawn_blocking(move || {
                let answer = resolver(&name);
                state.send_modify(|one| {
                    one.is_pending = false;
                    one.error = answer.map(|addresses| one.addresses = addresses).err().map(|error| error.to_string());
                });
            });
        }
        let patience = if state.borrow().addresses.is_empty() { FIRST_PATIENCE } else { PATIENCE };
        let is_late = tokio::time::timeout(patience, state.subscribe().wait_for(|one| !one.is_pending)).await.is_err();
        let slow = || format!("no answer from the name servers within {patience:?}: check each in /etc/resolv.conf");
        let mut found = Found { addresses: Vec::new(), trouble: None };
        state.send_if_modified(|one| {
            found = Found { addresses: one.addresses.clone(), trouble: is_late.then(slow).or(one.error.clone()) };
            if let (Some(reason), false) =
                (&found.trouble, std::mem::replace(&mut one.is_reported, found.trouble.is_some()))
            {
                tracing::warn!(
                    name,
                    why = reason,
                    "a node's name cannot be looked up: its last address is dialled, if it has one"
                );
            }
            false
        });
        found
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::sync::mpsc;

    #[tokio::test]
    async fn a_slow_or_failing_look_up_leaves_the_last_address_and_a_late_answer_counts() {
        let (answer, answers) = mpsc::channel();
        let answers = Mutex::new(answers);
        let resolver: Resolver = Arc::new(move |_| answers.lock().unwrap().recv().unwrap_or(Ok(Vec::new())));
        let names = Names { resolver, known: Mutex::default() };
        let deliver = async |result: io::Result<Vec<SocketAddr>>| {
            let mut state = names.known.lock().unwrap()["eu-2"].subscribe();
            answer.send(result).unwrap();
            state.wait_for(|one| !one.is_pending).await.map(drop).unwrap();
        };
        let found = names.find("eu-2").await;
        assert!(found.addresses.is_empty() && found.trouble.unwrap().contains("name servers"));

        let address = vec!["192.0.2.1:0".parse().unwrap()];
        for late in [Ok(address.clone()), Err(io::Error::other("no such name"))] {
            deliver(late).await;
            let found = names.find("eu-2").await;
            assert!(found.addresses == address && found.trouble.is_some(), "{found:?}");
        }
    }
}
