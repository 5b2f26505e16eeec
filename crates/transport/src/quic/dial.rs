//! Creates a connection to a node: dials, exchanges the hello, and wakes all waiting callers.

use super::dns::DnsLookup;
use super::error::CloseCode;
use super::hello::{self, describe_close, refuse};
use super::serve::serve_connection;
use super::shared::{BULK_CONNECTION_ID_BYTES, LinkState};
use super::slot::{PeerConnection, PeerSlot, SlotAction};
use crate::frame::{Hello, decode_welcome};
use crate::identity::{IdentityError, NodeIdentity};
use crate::link::LinkError;
use model::address::{Address, Host};
use quinn::Connection;
use std::io;
use std::net::{Ipv4Addr, SocketAddr, UdpSocket};
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::timeout;

/// Timeout of dialling, including the hello, but not the look-up of a name.
const DIAL_TIMEOUT: Duration = Duration::from_secs(2);
/// Sent in the handshake but not checked, because a node's name is in its certificate.
pub(super) const SERVER_NAME: &str = "node.holdfast";

/// An error in connecting to a node.
#[derive(Debug, thiserror::Error)]
enum DialError {
    #[error(transparent)]
    Connect(#[from] quinn::ConnectError),
    #[error("{}", describe_close(.0))]
    Connection(#[from] quinn::ConnectionError),
    #[error(transparent)]
    Identity(#[from] IdentityError),
    #[error("the name {name} cannot be looked up: {reason}")]
    Resolve { name: String, reason: String },
    #[error("{error} at the last address of {name}, which cannot be looked up: {reason}")]
    StaleAddress { name: String, reason: String, error: Box<DialError> },
    #[error("this node's socket failed: {0}")]
    Socket(io::Error),
    #[error("no response within {} s", DIAL_TIMEOUT.as_secs())]
    Timeout,
    #[error("the other side does not speak this protocol")]
    Protocol,
}

/// Returns the connection to a node, and dials if there is none. Fails at once if the last attempt was too recent.
pub(super) async fn get_or_dial(shared: &Arc<LinkState>, slot: &Arc<PeerSlot>) -> Result<Connection, LinkError> {
    let mut may_dial = true;
    loop {
        let mut changed = pin!(slot.changed.notified());
        changed.as_mut().enable();
        match slot.next_action(may_dial) {
            SlotAction::Use(connection) => return Ok(connection),
            SlotAction::Fail => return Err(LinkError::Unreachable(slot.node())),
            SlotAction::Wait => {}
            // Dials in a separate task, because the caller may time out before a handshake over a long distance ends.
            SlotAction::Dial(address) => {
                shared.spawn(slot.is_bulk(), dial_and_serve(shared.clone(), slot.clone(), address))
            }
        }
        // A caller waits for one dial at most: if that fails, the next round gives up.
        may_dial = false;
        changed.await;
    }
}

async fn dial_and_serve(shared: Arc<LinkState>, slot: Arc<PeerSlot>, address: Address) {
    let error = match resolve_and_dial(&shared, &slot, &address).await {
        Ok((identity, established)) => {
            match hello::register_if_compatible(&shared, &slot, &identity.node_name, established.clone()).await {
                Ok(()) => return serve_connection(shared, slot, identity.peer(), established.connection).await,
                Err(reason) => reason,
            }
        }
        Err(error) => {
            slot.set_version_mismatch(None);
            error.to_string()
        }
    };
    slot.on_dial_failed(error, shared.entropy.random_u64());
}

async fn resolve_and_dial(
    shared: &LinkState,
    slot: &PeerSlot,
    address: &Address,
) -> Result<(NodeIdentity, PeerConnection), DialError> {
    let dial = async |to| timeout(DIAL_TIMEOUT, dial(shared, slot, to)).await.unwrap_or(Err(DialError::Timeout));
    let name = match &address.host {
        Host::Ip(ip) => return dial(SocketAddr::new(*ip, address.port)).await,
        Host::Name(name) => name.clone(),
    };
    let DnsLookup { mut addresses, stale_reason } = shared.dns.resolve(&name).await;
    addresses.iter_mut().for_each(|candidate| candidate.set_port(address.port));
    match (
        choose_address(addresses.into_iter(), shared.endpoint.local_addr().map_err(DialError::Socket)?),
        stale_reason,
    ) {
        (Some(to), None) => dial(to).await,
        (Some(to), Some(reason)) => {
            dial(to).await.map_err(|error| DialError::StaleAddress { name, reason, error: error.into() })
        }
        (None, reason) => {
            Err(DialError::Resolve { name, reason: reason.unwrap_or("it has no address of this kind".into()) })
        }
    }
}

/// Chooses which of a name's addresses a socket bound to `local` dials.
pub(super) fn choose_address(addresses: impl Iterator<Item = SocketAddr>, local: SocketAddr) -> Option<SocketAddr> {
    // An IPv4 socket cannot send to IPv6 addresses.
    let usable = addresses.filter(|candidate| candidate.is_ipv4() || local.is_ipv6());
    // Connecting a UDP socket sends nothing.
    let has_route =
        |to: SocketAddr| UdpSocket::bind((Ipv4Addr::UNSPECIFIED, 0)).is_ok_and(|socket| socket.connect(to).is_ok());
    // IPv4 comes first, because a node of an earlier version that has a name listens only there.
    usable.min_by_key(|candidate| !(local.ip().is_unspecified() && candidate.is_ipv4() && has_route(*candidate)))
}

async fn dial(
    shared: &LinkState,
    slot: &PeerSlot,
    address: SocketAddr,
) -> Result<(NodeIdentity, PeerConnection), DialError> {
    let to = slot.node();
    let mut client = quinn::ClientConfig::clone(&shared.client_config.load());
    if slot.is_bulk() {
        let mut id = [0; BULK_CONNECTION_ID_BYTES];
        shared.entropy.fill(&mut id);
        client.initial_dst_cid_provider(Arc::new(move || quinn::ConnectionId::new(&id)));
    }
    let connection = shared.endpoint.connect_with(client, address, SERVER_NAME)?.await?;
    let identity = shared.authenticate(&connection).and_then(|identity| {
        let actual = identity.node;
        if actual == to { Ok(identity) } else { Err(IdentityError::WrongNode { expected: to, found: actual }) }
    });
    let identity = identity.inspect_err(|error| refuse(&connection, &error.to_string()))?;
    let welcome =
        exchange_hello(shared, &connection, Hello { boot_id: shared.boot_id, expected: to, is_bulk: slot.is_bulk() })
            .await;
    // These reasons can stop this node, so they are read only after the peer is authenticated.
    if let Err(quinn::ConnectionError::ApplicationClosed(close)) = &welcome {
        if close.reason == IdentityError::Removed(shared.identity.node).to_string() {
            shared.removed_by.send_replace(Some(to));
        } else if close.reason == IdentityError::AlreadyRunning(shared.identity.node).to_string() {
            shared.duplicate_reported_by.send_replace(Some(to));
        }
    }
    match welcome? {
        Some((boot_id, feature_version)) => {
            Ok((identity, PeerConnection { connection, boot_id, dialler: shared.identity.node, feature_version }))
        }
        None => {
            connection.close(CloseCode::Malformed.into(), b"malformed hello");
            Err(DialError::Protocol)
        }
    }
}

/// Returns the peer's boot id and feature version, or `None` if the welcome is malformed.
async fn exchange_hello(
    shared: &LinkState,
    connection: &Connection,
    hello: Hello,
) -> Result<Option<(u64, Option<u8>)>, quinn::ConnectionError> {
    let (send, receive) = connection.open_bi().await?;
    if hello::write(send, hello.encode(), Some(shared.feature_version)).await.is_some()
        && let Some(welcome) = hello::read(receive, decode_welcome).await
    {
        return Ok(Some(welcome));
    }
    // A refusal closes the connection, and the caller needs its reason.
    connection.close_reason().map_or(Ok(None), Err)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn dialling_dual_stack_host_prefers_ipv4() {
        let socket = |text: &str| text.parse::<SocketAddr>().unwrap();
        let v6 = socket("[::1]:7400");
        let v4 = socket("127.0.0.1:7400");
        assert_eq!(choose_address([v6, v4].into_iter(), socket("[::]:1")), Some(v4));
        assert_eq!(choose_address([v6, v4].into_iter(), socket("[::1]:1")), Some(v6));
        assert_eq!(choose_address([v6].into_iter(), socket("[::]:1")), Some(v6));
        assert_eq!(choose_address([v6].into_iter(), socket("0.0.0.0:1")), None);
    }
}
