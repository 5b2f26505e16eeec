//! The parts of a handshake that both ends of a connection need.

use super::error::Code;
use super::stream;
use crate::frame::{Decoder, HELLO_BYTES_MAX, Hello, LENGTH_BYTES};
use quinn::Connection;

/// Describes why a connection ended, including the reason given by the other side.
pub(super) fn reason(error: &quinn::ConnectionError) -> String {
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

/// Reads the hello of a node that dialled. Returns `None` if it is malformed.
pub(super) async fn read_hello(receive: &mut quinn::RecvStream) -> Option<Hello> {
    let mut decoder = Decoder::default();
    let bounded = |decoder: &mut Decoder| match decoder.announced()? {
        Some(size_bytes) if size_bytes + LENGTH_BYTES > HELLO_BYTES_MAX => Err(crate::frame::FrameError::Malformed),
        _ => decoder.frame(),
    };
    Hello::decode(&stream::read(&mut decoder, receive, bounded).await.ok().flatten()?)
}
