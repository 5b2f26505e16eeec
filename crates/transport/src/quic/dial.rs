//! Creates a connection to a node: dials, exchanges the hello, and wakes all waiting callers.

use super::error::Code;
use super::hello::{self, describe_close, refuse};
use super::names::Found;
use super::serve::serve_connection;
use super::shared::{BULK_ID_BYTES, Shared};
use super::slot::{Established, Route, Slot};
use crate::frame::{Hello, decode_welcome};
use crate::identity::{Identity, IdentityError};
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
    Name { name: String, reason: String },
    #[error("{error} at the last address of {name}, which cannot be looked up: {reason}")]
    Stale { name: String, reason: String, error: Box<DialError> },
    #[error("this node's socket failed: {0}")]
    Local(io::Error),
    #[error("no response within {} s", DIAL_TIMEOUT.as_secs())]
    Timeout,
    #[error("the other side does not speak this protocol")]
    Protocol,
}

/// Returns the connection to a node, and dials if there is none. Fails at once if the last attempt was too recent.
pub(super) async fn connection(shared: &Arc<Shared>, slot: &Arc<Slot>) -> Result<Connection, LinkError> {
    let mut may_dial = true;
    loop {
        let mut changed = pin!(slot.changed.notified());
        changed.as_mut().enable();
        match slot.route(may_dial) {
            Route::Up(connection) => return Ok(connection),
            Route::Closed => return Err(LinkError::Unreachable(slot.node())),
            Route::Dialling => {}
            // Dials in a separate task, because the caller may time out before a handshake over a long distance ends.
            Route::Dial(address) => shared.spawn(slot.is_bulk(), run(shared.clone(), slot.clone(), address)),
        }
        // A caller waits for one dial at most: if that fails, the next round gives up.
        may_dial = false;
        changed.await;
    }
}

async fn run(shared: Arc<Shared>, slot: Arc<Slot>, address: Address) {
    let error = match reach(&shared, &slot, &address).await {
        Ok((identity, new)) => match hello::admit(&shared, &slot, &identity.node_name, new.clone()).await {
            Ok(()) => return serve_connection(shared, slot, identity.peer(), new.connection).await,
            Err(reason) => reason,
        },
        Err(error) => {
            slot.set_mismatch(None);
            error.to_string()
        }
    };
    slot.failed(error, shared.entropy.random_u64());
}

async fn reach(shared: &Shared, slot: &Slot, address: &Address) -> Result<(Identity, Established), DialError> {
    let dial = async |to| timeout(DIAL_TIMEOUT, dial(shared, slot, to)).await.unwrap_or(Err(DialError::Timeout));
    let name = match &address.host {
        Host::Ip(ip) => return dial(SocketAddr::new(*ip, address.port)).await,
        Host::Name(name) => name.clone(),
    };
    let Found { mut addresses, trouble } = shared.names.find(&name).await;
    addresses.iter_mut().for_each(|one| one.set_port(address.port));
    match (choose(addresses.into_iter(), shared.endpoint.local_addr().map_err(DialError::Local)?), trouble) {
        (Some(to), None) => dial(to).await,
        (Some(to), Some(reason)) => {
            dial(to).await.map_err(|error| DialError::Stale { name, reason, error: error.into() })
        }
        (None, reason) => {
            Err(DialError::Name { name, reason: reason.unwrap_or("it has no address of this kind".into()) })
        }
    }
}

/// Chooses which of a name's addresses a socket bound to `local` dials.
pub(super) fn choose(addresses: impl Iterator<Item = SocketAddr>, local: SocketAddr) -> Option<SocketAddr> {
    // An IPv4 socket cannot send to IPv6 addresses.
    let usable = addresses.filter(|found| found.is_ipv4() || local.is_ipv6());
    // Connecting a UDP socket sends nothing.
    let has_route =
        |to: SocketAddr| UdpSocket::bind((Ipv4Addr::UNSPECIFIED, 0)).is_ok_and(|own| own.connect(to).is_ok());
    // IPv4 comes first, because a node of an earlier version that has a name listens only there.
    usable.min_by_key(|found| !(local.ip().is_unspecified() && found.is_ipv4() && has_route(*found)))
}

async fn dial(shared: &Shared, slot: &Slot, address: SocketAddr) -> Result<(Identity, Established), DialError> {
    let to = slot.node();
    let mut client = quinn::ClientConfig::clone(&shared.client.load());
    if slot.is_bulk() {
        let mut id = [0; BULK_ID_BYTES];
        shared.entropy.fill(&mut id);
        client.initial_dst_cid_provider(Arc::new(move || quinn::ConnectionId::new(&id)));
    }
    let connection = shared.endpoint.connect_with(client, address, SERVER_NAME)?.await?;
    let identity = shared.authenticate(&connection).and_then(|identity| {
        let found = identity.node;
        if found == to { Ok(identity) } else { Err(IdentityError::OtherNode { expected: to, found }) }
    });
    let identity = identity.inspect_err(|error| refuse(&connection, &error.to_string()))?;
    let answer = greet(shared, &connection, Hello { boot: shared.boot, expected: to, is_bulk: slot.is_bulk() }).await;
    // These reasons can stop this node, so they are read only after the peer is authenticated.
    if let Err(quinn::ConnectionError::ApplicationClosed(close)) = &answer {
        if close.reason == IdentityError::Removed(shared.identity.node).to_string() {
            shared.removed_by.send_replace(Some(to));
        } else if close.reason == IdentityError::Running(shared.identity.node).to_string() {
            shared.twin_known_to.send_replace(Some(to));
        }
    }
    match answer? {
        Some((boot, feature_version)) => {
            Ok((identity, Established { connection, boot, dialler: shared.identity.node, feature_version }))
        }
        None => {
            connection.close(Code::Malformed.into(), b"malformed hello");
            Err(DialError::Protocol)
        }
    }
}

/// Returns the peer's boot id and feature version, or `None` if the welcome is malformed.
async fn greet(
    shared: &Shared,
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
    fn a_name_of_both_families_is_dialled_where_earlier_versions_listen() {
        let socket = |text: &str| text.parse::<SocketAddr>().unwrap();
        let v6 = socket("[::1]:7400");
        let v4 = socket("127.0.0.1:7400");
        assert_eq!(choose([v6, v4].into_iter(), socket("[::]:1")), Some(v4));
        assert_eq!(choose([v6, v4].into_iter(), socket("[::1]:1")), Some(v6));
        assert_eq!(choose([v6].into_iter(), socket("[::]:1")), Some(v6));
        assert_eq!(choose([v6].into_iter(), socket("0.0.0.0:1")), None);
    }
}
