//! Request bodies: read within limits of time and size, and charged to the sender's memory budget.

use super::READ_TIME_MAX;
use super::budget::{Exhausted, Reservation};
use crate::resource::Invalid;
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
pub const BODY_SIZE_BYTES: usize = 4 * 1024 * 1024;
/// The largest size limit that the topology file may set, in bytes.
pub const BODY_SIZE_BYTES_MAX: usize = 64 * 1024 * 1024;
/// The time limit for reading a whole body, even if it arrives steadily.
const BODY_TIME_MAX: Duration = Duration::from_secs(300);
/// The smallest size limit that the topology file may set, in bytes.
const BODY_SIZE_BYTES_MIN: usize = 1024;

pub(in super::super) fn body_size_bytes_max() -> usize {
    BODY_SIZE_BYTES
}

/// Returns the error if the size limit of a request is out of range.
pub(in super::super) fn body_problem(body_size_bytes_max: usize) -> Option<Invalid> {
    let fits = (BODY_SIZE_BYTES_MIN..=BODY_SIZE_BYTES_MAX).contains(&body_size_bytes_max);
    let advice = format!("write a number from {BODY_SIZE_BYTES_MIN} to {BODY_SIZE_BYTES_MAX}");
    (!fits).then(|| Invalid::new("body_size_bytes_max", advice))
}

/// The reason why a body could not be read.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub(in super::super) enum BadBody {
    #[error("the body is larger than {0} bytes")]
    TooLarge(usize),
    #[error("timed out reading the body")]
    Slow,
    #[error("too many concurrent requests: send it again")]
    Busy,
    #[error("the body is incomplete")]
    Aborted,
    #[error("the body is not gzip")]
    NotGzip,
}

impl From<Exhausted> for BadBody {
    fn from(_: Exhausted) -> Self {
        Self::Busy
    }
}

/// A body with limits for its size and time.
pub(in super::super) struct Metered {
    body: Incoming,
    left: usize,
    limit: usize,
    /// The deadline for the next frame. It is never later than that of the whole body.
    until: Pin<Box<Sleep>>,
    end: Instant,
    reservation: Arc<Mutex<Reservation>>,
}

impl Metered {
    /// Creates a body of at most `limit` bytes, charged to a reservation.
    pub(in super::super) fn new(body: Incoming, limit: usize, memory: &Arc<Mutex<Reservation>>) -> Self {
        let until = Box::pin(tokio::time::sleep(READ_TIME_MAX));
        Self { body, left: limit, limit, until, end: Instant::now() + BODY_TIME_MAX, reservation: Arc::clone(memory) }
    }
}

impl Body for Metered {
    type Data = Bytes;
    type Error = BadBody;

    fn poll_frame(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, BadBody>>> {
        let frame = match Pin::new(&mut self.body).poll_frame(cx) {
            Poll::Pending if self.until.as_mut().poll(cx).is_ready() => return Poll::Ready(Some(Err(BadBody::Slow))),
            Poll::Pending => return Poll::Pending,
            Poll::Ready(None) => return Poll::Ready(None),
            Poll::Ready(Some(Err(_))) => return Poll::Ready(Some(Err(BadBody::Aborted))),
            Poll::Ready(Some(Ok(frame))) => frame,
        };
        let size = frame.data_ref().map_or(0, Bytes::len);
        let Some(left) = self.left.checked_sub(size) else {
            return Poll::Ready(Some(Err(BadBody::TooLarge(self.limit))));
        };
        self.left = left;
        let until = (Instant::now() + READ_TIME_MAX).min(self.end);
        self.until.as_mut().reset(until);
        let reserved = self.reservation.lock().grow(size);
        Poll::Ready(Some(reserved.map(|()| frame).map_err(BadBody::from)))
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}

/// Reads a whole body, decompresses it if necessary, and limits both sizes.
pub(in super::super) async fn read(
    body: Incoming,
    is_gzip: bool,
    limit: usize,
    reservation: &Arc<Mutex<Reservation>>,
) -> Result<Bytes, BadBody> {
    if body.size_hint().lower() > limit as u64 {
        return Err(BadBody::TooLarge(limit));
    }
    let bytes = Metered::new(body, limit, reservation).collect().await?.to_bytes();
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
fn gunzip(body: &[u8], limit: usize) -> Result<Vec<u8>, BadBody> {
    let mut bytes = Vec::new();
    let mut reader = flate2::read::MultiGzDecoder::new(body).take(limit as u64 + 1);
    reader.read_to_end(&mut bytes).map_err(|_| BadBody::NotGzip)?;
    if bytes.len() > limit { Err(BadBody::TooLarge(limit)) } else { Ok(bytes) }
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
    fn a_bomb_is_refused_before_it_goes_off() {
        let bomb = gzip(&vec![0; 64 << 20]);
        assert!(bomb.len() < 100_000);
        assert_eq!(gunzip(&bomb, 1 << 20), Err(BadBody::TooLarge(1 << 20)));
        assert_eq!(gunzip(&gzip(b"small"), 5).unwrap(), b"small");
    }

    proptest! {
        #[test]
        fn arbitrary_bytes_never_panic(bytes: Vec<u8>) {
            let _ = gunzip(&bytes, 1 << 16);
            let _ = gunzip(&[gzip(&bytes), bytes.clone()].concat(), 1 << 16);
        }
    }
}
