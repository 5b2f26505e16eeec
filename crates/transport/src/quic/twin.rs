//! The search for a second process of a node, such as the original of a cloned machine.
//!
//! A starting node dials its own last address, and its peers check whether the process that they know still responds.

use super::QuicLink;
use super::call::{Opened, exchange};
use super::dial::{SERVER_NAME, choose};
use super::error::Code;
use super::slot::Slot;
use crate::identity::IdentityError;
use crate::link::{LinkError, Service};
use bytes::Bytes;
use model::address::{Address, Host};
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, timeout};

/// The time after which nothing counts as running at an address. Each start at a new address waits so long.
const SEARCH_TIMEOUT: Duration = Duration::from_secs(1);

/// Returns whether another process of a peer still responds, beside the one with the id `boot` that dials `from` there.
pub(super) async fn is_connected(slot: Arc<Slot>, boot: u64, from: SocketAddr) -> bool {
    // Two processes cannot share a socket, so a plain restart does not wait.
    let Some(connection) = slot.connection_unless(boot).filter(|old| old.remote_address() != from) else {
        return false;
    };
    let probe = async {
        let (send, receive) = connection.open_bi().await.ok()?;
        let (opened, limit) = (Opened { slot, connection, send, receive }, Instant::now() + SEARCH_TIMEOUT);
        // Every release refuses a call without a name.
        Some(exchange(opened, Service::Call, Bytes::from_static(&[0]), (limit, SEARCH_TIMEOUT)).await)
    };
    matches!(timeout(SEARCH_TIMEOUT, probe).await, Ok(Some(Ok(_) | Err(LinkError::Refused(_)))))
}

impl QuicLink {
    /// Returns whether another process responds with this node's certificate at an address. Call it before
    /// [`crate::Link::serve`]: it refuses all connections meanwhile, so that the link does not find itself.
    pub async fn has_twin_at(&self, address: &Address) -> bool {
        let refusing = async {
            while let Some(incoming) = self.shared.endpoint.accept().await {
                incoming.refuse();
            }
        };
        tokio::select! {
            biased;
            found = timeout(SEARCH_TIMEOUT, self.is_own_node_at(address)) => found == Ok(Some(true)),
            () = refusing => false,
        }
    }

    async fn is_own_node_at(&self, address: &Address) -> Option<bool> {
        let shared = &self.shared;
        let ip = match &address.host {
            Host::Ip(ip) => *ip,
            Host::Name(name) => {
                choose(shared.names.find(name).await.addresses.into_iter(), shared.endpoint.local_addr().ok()?)?.ip()
            }
        };
        let (client, to) = (quinn::ClientConfig::clone(&shared.client.load()), SocketAddr::new(ip, address.port));
        let connection = shared.endpoint.connect_with(client, to, SERVER_NAME).ok()?.await.ok()?;
        let identity = shared.authenticate(&connection);
        connection.close(Code::Closing.into(), b"looking for a second process of this node");
        Some(matches!(identity, Err(IdentityError::OtherNode { found, .. }) if found == shared.identity.node))
    }
}
