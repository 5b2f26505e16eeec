//! Request bodies: read within limits of time and size, and charged to the sender's memory budget.

use super::READ_TIMEOUT;
use super::budget::{BudgetExhaustedError, Reservation};
use crate::resource::SettingError;
use bytes::Bytes;
use http_body_util::BodyExt;
use hyper::body::{Body, Frame, Incoming, SizeHint};
use parking_lot::Mutex;
use std::io::Read as _;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;
use tokio::time::{Instant, Sleep};

/// The default limit for the size of a request after decompression, in bytes.
pub const BODY_SIZE_BYTES_DEFAULT: usize = 4 * 1024 * 1024;
/// The largest size limit that the topology file may set, in bytes.
pub const BODY_SIZE_BYTES_MAX: usize = 64 * 1024 * 1024;
/// The time limit for reading a whole body, even if it arrives steadily.
const BODY_TIMEOUT: Duration = Duration::from_secs(300);
/// The smallest size limit that the topology file may set, in bytes.
const BODY_SIZE_BYTES_MIN: usize = 1024;

pub(in super::super) fn default_body_size_bytes_max() -> usize {
    BODY_SIZE_BYTES_DEFAULT
}

/// Returns the error if the size limit of a request is out of range.
pub(in super::super) fn validate_body_size(body_size_bytes_max: usize) -> Option<SettingError> {
    let is_valid = (BODY_SIZE_BYTES_MIN..=BODY_SIZE_BYTES_MAX).contains(&body_size_bytes_max);
    let advice = format!("write a number from {BODY_SIZE_BYTES_MIN} to {BODY_SIZE_BYTES_MAX}");
    (!is_valid).then(|| SettingError::new("body_size_bytes_max", advice))
}

/// The reason why a body could not be read.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub(in super::super) enum BodyError {
    #[error("the body is larger than {0} bytes")]
    TooLarge(usize),
    #[error("timed out reading the body")]
    TimedOut,
    #[error("too many concurrent requests: send it again")]
    Busy,
    #[error("the body is incomplete")]
    Aborted,
    #[error("the body is not gzip")]
    NotGzip,
}

impl From<BudgetExhaustedError> for BodyError {
    fn from(_: BudgetExhaustedError) -> Self {
        Self::Busy
    }
}

/// A body with limits for its size and time.
pub(in super::super) struct MeteredBody {
    body: Incoming,
    remaining: usize,
    limit: usize,
    /// The deadline for the next frame. It is never later than `body_deadline`.
    frame_deadline: Pin<Box<Sleep>>,
    body_deadline: Instant,
    reservation: Arc<Mutex<Reservation>>,
}

impl MeteredBody {
    /// Creates a body of at most `limit` bytes, charged to a reservation.
    pub(in super::super) fn new(body: Incoming, limit: usize, reservation: &Arc<Mutex<Reservation>>) -> Self {
        let frame_deadline = Box::pin(tokio::time::sleep(READ_TIMEOUT));
        Self {
            body,
            remaining: limit,
            limit,
            frame_deadline,
            body_deadline: Instant::now() + BODY_TIMEOUT,
            reservation: Arc::clone(reservation),
        }
    }
}

impl Body for MeteredBody {
    type Data = Bytes;
    type Error = BodyError;

    fn poll_frame(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, BodyError>>> {
        let frame = match Pin::new(&mut self.body).poll_frame(cx) {
            Poll::Pending if self.frame_deadline.as_mut().poll(cx).is_ready() => {
                return Poll::Ready(Some(Err(BodyError::TimedOut)));
            }
            Poll::Pending => return Poll::Pending,
            Poll::Ready(None) => return Poll::Ready(None),
            Poll::Ready(Some(Err(_))) => return Poll::Ready(Some(Err(BodyError::Aborted))),
            Poll::Ready(Some(Ok(frame))) => frame,
        };
        let size = frame.data_ref().map_or(0, Bytes::len);
        let Some(remaining) = self.remaining.checked_sub(size) else {
            return Poll::Ready(Some(Err(BodyError::TooLarge(self.limit))));
        };
        self.remaining = remaining;
        let frame_deadline = (Instant::now() + READ_TIMEOUT).min(self.body_deadline);
        self.frame_deadline.as_mut().reset(frame_deadline);
        let reserved = self.reservation.lock().grow(size);
        Poll::Ready(Some(reserved.map(|()| frame).map_err(BodyError::from)))
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}

/// Reads a whole body, decompresses it if necessary, and limits both sizes.
pub(in super::super) async fn read_body(
    body: Incoming,
    is_gzip: bool,
    limit: usize,
    reservation: &Arc<Mutex<Reservation>>,
) -> Result<Bytes, BodyError> {
    if body.size_hint().lower() > limit as u64 {
        return Err(BodyError::TooLarge(limit));
    }
    let bytes = MeteredBody::new(body, limit, reservation).collect().await?.to_bytes();
    if !is_gzip {
        return Ok(bytes);
    }
    // The decompressed size is unknown, so the maximum is reserved first.
    reservation.lock().grow(limit)?;
    let decompressed = gunzip(&bytes, limit)?;
    reservation.lock().shrink_to(decompressed.len());
    Ok(decompressed.into())
}

/// Decompresses a body of at most `limit` bytes.
fn gunzip(body: &[u8], limit: usize) -> Result<Vec<u8>, BodyError> {
    let mut bytes = Vec::new();
    let mut reader = flate2::read::MultiGzDecoder::new(body).take(limit as u64 + 1);
    reader.read_to_end(&mut bytes).map_err(|_| BodyError::NotGzip)?;
    if bytes.len() > limit { Err(BodyError::TooLarge(limit)) } else { Ok(bytes) }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;
    use std::io::Write;

    fn gzip(bytes: &[u8]) -> Vec<u8> {
        let mut encoder = flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::best());
        encoder.write_all(bytes).unwrap();
        encoder.finish().unwrap()
    }

    #[test]
    fn gzip_bomb_is_rejected_at_limit() {
        let bomb = gzip(&vec![0; 64 << 20]);
        assert!(bomb.len() < 100_000);
        assert_eq!(gunzip(&bomb, 1 << 20), Err(BodyError::TooLarge(1 << 20)));
        assert_eq!(gunzip(&gzip(b"small"), 5).unwrap(), b"small");
    }

    proptest! {
        #[test]
        fn encoding_detection_never_panics_on_arbitrary_bytes(bytes: Vec<u8>) {
            let _ = gunzip(&bytes, 1 << 16);
            let _ = gunzip(&[gzip(&bytes), bytes.clone()].concat(), 1 << 16);
        }
    }
}
