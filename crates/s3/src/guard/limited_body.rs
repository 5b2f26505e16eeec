//! The body of a request as it arrives, with limits on how long it may stall and how much of it may be buffered.
//!
//! `s3s` buffers a whole chunk of `aws-chunked` before it passes any of it on, whatever size the chunk declares. So the
//! bytes that it has read are counted until the handler sees output.

use crate::error::EndpointError;
use axum::body::Body;
use bytes::Bytes;
use http_body::{Body as _, Frame, SizeHint};
use parking_lot::Mutex;
use s3s::S3ErrorCode as Code;
use std::future::poll_fn;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::{Instant, Sleep, sleep};

/// The size limit of a signed chunk. SDKs send 64 or 128 KiB.
pub const CHUNK_BYTES_MAX: usize = 16 << 20;
/// The size limit of an XML body. A completion of 10,000 parts with checksums has about half of it.
pub const DOCUMENT_BYTES_MAX: usize = 4 << 20;
/// The limit on the buffered bytes of all requests. A request that needs more gets `SlowDown`.
pub const BUFFERED_BYTES_MAX: usize = 256 << 20;
/// The unit in which a request reserves memory. The first unit needs no reservation, so that uploads cannot lock out
/// small requests.
const RESERVATION_BYTES: usize = 64 << 10;
/// The allowance for the framing of a chunk, and for the beginning of the next one in the same read.
const SLACK_BYTES: usize = 1 << 20;
/// Smaller pieces are copied, because each would keep a whole read buffer alive.
const SHARED_BYTES_MIN: usize = 4 << 10;
/// The memory that a piece takes beside its bytes.
const PIECE_OVERHEAD_BYTES: usize = 64;

/// The reason why a body was not read to its end.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum BodyError {
    #[error("the client has stopped sending the body")]
    Stalled,
    #[error("the connection ended before the body")]
    Truncated,
    #[error("a signed chunk of aws-chunked must have at most 16 MiB: send smaller chunks, or smaller parts")]
    ChunkTooLarge,
    #[error("an XML body must have at most 4 MiB")]
    DocumentTooLarge,
    #[error("this node has no memory for more uploads: try again later")]
    OutOfMemory,
}

/// Clones read the same body.
#[derive(Clone)]
pub struct LimitedBody(Arc<Mutex<BodyState>>);

struct BodyState {
    body: Body,
    stall_timeout: Duration,
    /// The stall timer. It runs only while the server waits for the client, so that a slow disk or a quota does not
    /// count as a stall.
    timer: Pin<Box<Sleep>>,
    is_waiting: bool,
    memory_budget: Arc<Semaphore>,
    /// Kept until the request ends: the next chunk is as large as the last.
    reservations: Vec<OwnedSemaphorePermit>,
    reserved_bytes: usize,
    buffered_bytes: usize,
    document_bytes: usize,
    error: Option<BodyError>,
}

impl From<BodyError> for EndpointError {
    fn from(error: BodyError) -> Self {
        let code = match error {
            BodyError::Stalled => Code::RequestTimeout,
            BodyError::Truncated => Code::IncompleteBody,
            BodyError::ChunkTooLarge => Code::EntityTooLarge,
            BodyError::DocumentTooLarge => Code::MaxMessageLengthExceeded,
            BodyError::OutOfMemory => Code::SlowDown,
        };
        Self::new(code, error.to_string())
    }
}

impl LimitedBody {
    pub fn new(body: Body, stall_timeout: Duration, memory_budget: Arc<Semaphore>) -> Self {
        Self(Arc::new(Mutex::new(BodyState {
            body,
            stall_timeout,
            timer: Box::pin(sleep(stall_timeout)),
            is_waiting: false,
            memory_budget,
            reservations: Vec::new(),
            reserved_bytes: RESERVATION_BYTES,
            buffered_bytes: 0,
            document_bytes: 0,
            error: None,
        })))
    }

    /// Notes that `s3s` has passed on what it had buffered.
    pub fn mark_consumed(&self) {
        self.0.lock().buffered_bytes = 0;
    }

    pub fn last_error(&self) -> Option<BodyError> {
        self.0.lock().error
    }

    /// Reads the whole body, and leaves it for `s3s` to read again.
    pub async fn read_document(&self) -> Result<Bytes, BodyError> {
        if self.size_hint().lower() > DOCUMENT_BYTES_MAX as u64 {
            return Err(BodyError::DocumentTooLarge);
        }
        let mut document = Vec::new();
        while let Some(piece) = poll_fn(|context| self.poll_piece(context)).await {
            document.extend_from_slice(&piece?);
            if document.len() > DOCUMENT_BYTES_MAX {
                return Err(BodyError::DocumentTooLarge);
            }
        }
        let document = Bytes::from(document);
        let mut state = self.0.lock();
        state.body = document.clone().into();
        state.buffered_bytes = 0;
        state.document_bytes = document.len();
        Ok(document)
    }

    /// Returns the unread part to the connection and the memory to the budget. The result is the size of the document.
    pub fn close(&self) -> usize {
        let mut state = self.0.lock();
        state.body = Body::empty();
        state.reservations.clear();
        state.document_bytes
    }

    fn poll_piece(&self, context: &mut Context<'_>) -> Poll<Option<Result<Bytes, BodyError>>> {
        let mut state = self.0.lock();
        let piece = ready!(state.poll_piece(context));
        if let Some(Err(error)) = &piece {
            state.error = Some(*error);
        }
        Poll::Ready(piece)
    }
}

impl BodyState {
    fn poll_piece(&mut self, context: &mut Context<'_>) -> Poll<Option<Result<Bytes, BodyError>>> {
        while let Poll::Ready(frame) = Pin::new(&mut self.body).poll_frame(context) {
            self.is_waiting = false;
            match frame.map(|frame| frame.map(Frame::into_data)) {
                None => return Poll::Ready(None),
                Some(Err(_)) => return Poll::Ready(Some(Err(BodyError::Truncated))),
                Some(Ok(Ok(piece))) => return Poll::Ready(Some(self.admit(piece))),
                // Trailers of HTTP; those of S3 are inside the body.
                Some(Ok(Err(_))) => {}
            }
        }
        if !std::mem::replace(&mut self.is_waiting, true) {
            self.timer.as_mut().reset(Instant::now() + self.stall_timeout);
        }
        self.timer.as_mut().poll(context).map(|()| Some(Err(BodyError::Stalled)))
    }

    fn admit(&mut self, piece: Bytes) -> Result<Bytes, BodyError> {
        self.buffered_bytes += piece.len() + PIECE_OVERHEAD_BYTES;
        if self.buffered_bytes > CHUNK_BYTES_MAX + SLACK_BYTES {
            return Err(BodyError::ChunkTooLarge);
        }
        if self.buffered_bytes > self.reserved_bytes {
            let extra = (self.buffered_bytes - self.reserved_bytes).next_multiple_of(RESERVATION_BYTES);
            let reservation = Arc::clone(&self.memory_budget).try_acquire_many_owned(extra as u32);
            self.reservations.push(reservation.map_err(|_| BodyError::OutOfMemory)?);
            self.reserved_bytes += extra;
        }
        Ok(if piece.len() < SHARED_BYTES_MIN { Bytes::copy_from_slice(&piece) } else { piece })
    }
}

impl http_body::Body for LimitedBody {
    type Data = Bytes;
    type Error = BodyError;

    fn poll_frame(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, BodyError>>> {
        self.poll_piece(context).map_ok(Frame::data)
    }

    fn size_hint(&self) -> SizeHint {
        self.0.lock().body.size_hint()
    }
}
