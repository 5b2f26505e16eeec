//! The parts of a handshake that both ends of a connection need.

use super::error::Code;
use super::previous;
use super::shared::Shared;
use super::slot::{Established, Slot};
use crate::frame::{HELLO_BYTES_MAX, length};
use bytes::Bytes;
use quinn::{Connection, RecvStream, SendStream};
use std::sync::Arc;
use std::time::Duration;

/// The time that a node of another release gets to read the welcome, and to close the connection itself.
const REFUSAL_DELAY: Duration = Duration::from_secs(1);

/// Describes why a connection ended, including the reason given by the other side.
pub(super) fn describe_close(error: &quinn::ConnectionError) -> String {
    match error {
        quinn::ConnectionError::ApplicationClosed(close) if close.error_code == Code::Rejected.into() => {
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
    connection.close(Code::Rejected.into(), reason.as_bytes());
}

/// Sends a hello or a welcome.
pub(super) async fn write(mut send: SendStream, frame: Vec<u8>, feature_version: Option<u8>) -> Option<()> {
    let frame = Bytes::from(frame);
    send.write_all(&[length(&frame).as_slice(), &frame, feature_version.as_slice()].concat()).await.ok()?;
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
pub(super) async fn admit(shared: &Shared, slot: &Arc<Slot>, name: &str, new: Established) -> Result<(), String> {
    let connection = &new.connection;
    let theirs = match new.feature_version {
        None => previous::feature_version(slot, connection).await.map_err(|error| error.to_string())?,
        named => named,
    };
    let Some(why) = mismatch((&shared.identity.node_name, shared.feature_version), name, theirs) else {
        slot.register(new);
        return Ok(());
    };
    slot.set_mismatch(Some(why.clone()));
    shared.count_refusal(connection.remote_address(), why.clone());
    if new.dialler == slot.node() {
        let _ = tokio::time::timeout(REFUSAL_DELAY, connection.closed()).await;
    }
    refuse(connection, &why);
    Err(why)
}

/// Returns why two nodes cannot run in one cluster, with advice, or `None` if they can.
fn mismatch(own: (&str, u8), peer: &str, theirs: Option<u8>) -> Option<String> {
    let way = "upgrade all older nodes at once";
    let Some(theirs) = theirs else {
        return Some(format!("{peer} names no feature version, because it is too old or has lost its disk: {way}"));
    };
    let ((old, low), (new, high)) = if theirs < own.1 { ((peer, theirs), own) } else { (own, (peer, theirs)) };
    (high - low > 1).then(|| format!("{old} has feature version {low}, too old for the {high} of {new}: {way}"))
}
