//! Detects a duplicate process of this node, such as the original of a cloned machine.
//!
//! A starting node dials its own last address. Its peers make their own check in `liveness`.

use super::QuicLink;
use super::dial::{SERVER_NAME, choose_address};
use super::error::CloseCode;
use crate::identity::IdentityError;
use model::address::{Address, Host};
use std::net::SocketAddr;
use std::time::Duration;
use tokio::time::timeout;

/// The time after which an address counts as unused. Each start at a new address waits this long.
const SEARCH_TIMEOUT: Duration = Duration::from_secs(1);

impl QuicLink {
    /// Returns whether another process responds with this node's certificate at an address. Call it before
    /// [`crate::Link::serve`]: it refuses all connections meanwhile, so that the link does not find itself.
    pub async fn has_duplicate_at(&self, address: &Address) -> bool {
        let refusing = async {
            while let Some(incoming) = self.shared.endpoint.accept().await {
                incoming.refuse();
            }
        };
        tokio::select! {
            biased;
            result = timeout(SEARCH_TIMEOUT, self.is_own_node_at(address)) => result == Ok(Some(true)),
            () = refusing => false,
        }
    }

    async fn is_own_node_at(&self, address: &Address) -> Option<bool> {
        let shared = &self.shared;
        let ip = match &address.host {
            Host::Ip(ip) => *ip,
            Host::Name(name) => choose_address(
                shared.dns.resolve(name).await.addresses.into_iter(),
                shared.endpoint.local_addr().ok()?,
            )?
            .ip(),
        };
        let client = quinn::ClientConfig::clone(&shared.client_config.load());
        let to = SocketAddr::new(ip, address.port);
        let connection = shared.endpoint.connect_with(client, to, SERVER_NAME).ok()?.await.ok()?;
        let identity = shared.authenticate(&connection);
        connection.close(CloseCode::Closing.into(), b"looking for a second process of this node");
        Some(matches!(identity, Err(IdentityError::WrongNode { found, .. }) if found == shared.identity.node))
    }
}
