//! The parts of a handshake that both ends of a connection need.

use super::compat;
use super::error::CloseCode;
use super::shared::LinkState;
use super::slot::{PeerConnection, PeerSlot};
use crate::frame::{HELLO_BYTES_MAX, encode_length};
use bytes::Bytes;
use quinn::{Connection, RecvStream, SendStream};
use std::sync::Arc;
use std::time::Duration;

/// The time that a node of another release gets to read the welcome, and to close the connection itself.
const REFUSAL_DELAY: Duration = Duration::from_secs(1);

/// Describes why a connection ended, including the reason given by the other side.
pub(super) fn describe_close(error: &quinn::ConnectionError) -> String {
    match error {
        quinn::ConnectionError::ApplicationClosed(close) if close.error_code == CloseCode::Rejected.into() => {
            format!("refused by the other side: {}", printable(&close.reason))
        }
        quinn::ConnectionError::ApplicationClosed(close) => {
            format!("closed by the other side: {}", printable(&close.reason))
        }
        other => other.to_string(),
    }
}

/// Makes text from the other side safe to log.
fn printable(bytes: &[u8]) -> String {
    let text = String::from_utf8_lossy(&bytes[..bytes.len().min(200)]);
    text.chars().map(|character| if character.is_control() { ' ' } else { character }).collect()
}

/// Closes a connection and sends the reason to the other side.
pub(super) fn refuse(connection: &Connection, reason: &str) {
    connection.close(CloseCode::Rejected.into(), reason.as_bytes());
}

/// Sends a hello or a welcome.
pub(super) async fn write(mut send: SendStream, frame: Vec<u8>, feature_version: Option<u8>) -> Option<()> {
    let frame = Bytes::from(frame);
    send.write_all(&[encode_length(&frame).as_slice(), &frame, feature_version.as_slice()].concat()).await.ok()?;
    send.finish().ok()
}

/// Reads a hello or a welcome, and the feature version after it. Returns `None` if it is malformed.
pub(super) async fn read<T>(mut receive: RecvStream, decode: fn(&[u8]) -> Option<T>) -> Option<(T, Option<u8>)> {
    let bytes = receive.read_to_end(HELLO_BYTES_MAX).await.ok()?;
    let (size, rest) = bytes.split_first_chunk()?;
    let (frame, rest) = rest.split_at_checked(u32::from_be_bytes(*size) as usize)?;
    Some((decode(frame)?, rest.first().copied()))
}

/// Registers a connection after its hello, unless the nodes' feature versions differ by more than one. No request from
/// the peer is handled before this.
pub(super) async fn register_if_compatible(
    shared: &LinkState,
    slot: &Arc<PeerSlot>,
    name: &str,
    established: PeerConnection,
) -> Result<(), String> {
    let connection = &established.connection;
    let peer_version = match established.feature_version {
        None => compat::poll_feature_version(slot, connection).await.map_err(|error| error.to_string())?,
        announced => announced,
    };
    let Some(reason) = version_mismatch((&shared.identity.node_name, shared.feature_version), name, peer_version)
    else {
        slot.register(established);
        return Ok(());
    };
    slot.set_version_mismatch(Some(reason.clone()));
    shared.record_refusal(connection.remote_address(), reason.clone());
    if established.dialler == slot.node() {
        let _ = tokio::time::timeout(REFUSAL_DELAY, connection.closed()).await;
    }
    refuse(connection, &reason);
    Err(reason)
}

/// Returns why two nodes cannot run in one cluster, with advice, or `None` if they can.
fn version_mismatch(local: (&str, u8), peer: &str, peer_version: Option<u8>) -> Option<String> {
    let advice = "upgrade all older nodes at once";
    let Some(peer_version) = peer_version else {
        return Some(format!("{peer} names no feature version, because it is too old or has lost its disk: {advice}"));
    };
    let ((older_node, low), (newer_node, high)) =
        if peer_version < local.1 { ((peer, peer_version), local) } else { (local, (peer, peer_version)) };
    (high - low > 1)
        .then(|| format!("{older_node} has feature version {low}, too old for the {high} of {newer_node}: {advice}"))
}
