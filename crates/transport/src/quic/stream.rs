//! Frames on a QUIC stream.
//!
//! A stream dropped in the middle of a frame is reset, so that the other side never mistakes a partial frame for a
//! whole one. A stream dropped between frames is finished normally.

use super::error::Code;
use super::slot::Slot;
use crate::frame::{Decoder, FrameError, LENGTH_BYTES, length};
use crate::link::{FRAME_BYTES_MAX, FrameSink, FrameSource, FrameStream, LinkError};
use async_trait::async_trait;
use bytes::{Bytes, BytesMut};
use quinn::{RecvStream, SendStream, WriteError};
use std::pin::pin;
use std::sync::Arc;
use std::task::{Context, Waker};
use std::time::Duration;
use tokio::time::{Instant, timeout, timeout_at};

/// Maximum number of bytes taken per read.
const READ_BYTES: usize = 64 * 1024;
/// Maximum size of a request or response that overtakes larger ones and streams, so that these delay no heartbeat.
pub(super) const SMALL_BYTES_MAX: usize = 16 * 1024;

/// An error in reading from a stream.
#[derive(Debug, thiserror::Error)]
pub(super) enum ReadError {
    /// The data violates the protocol.
    #[error(transparent)]
    Frame(#[from] FrameError),
    /// The stream or its connection ended, or reading timed out (`None`).
    #[error("the stream was lost")]
    Stream(Option<quinn::ReadError>),
}

/// Reads until `decode` returns a value. Returns `None` if the stream ends between two items, and an error if it ends
/// within one. Cancel-safe, because received bytes stay in the decoder.
pub(super) async fn read<T>(
    decoder: &mut Decoder,
    receive: &mut RecvStream,
    mut take: impl FnMut(&mut Decoder) -> Result<Option<T>, FrameError>,
) -> Result<Option<T>, ReadError> {
    loop {
        if let Some(taken) = take(decoder)? {
            return Ok(Some(taken));
        }
        match receive.read_chunk(READ_BYTES, true).await {
            Ok(Some(chunk)) => decoder.push(&chunk.bytes),
            Ok(None) if decoder.is_empty() => return Ok(None),
            Ok(None) => return Err(FrameError::Malformed.into()),
            Err(error) => return Err(ReadError::Stream(Some(error))),
        }
    }
}

/// Like [`read`], but times out if nothing has arrived by `deadline`, or nothing more within a later `idle_timeout`.
pub(super) async fn read_unless_silent<T>(
    decoder: &mut Decoder,
    receive: &mut RecvStream,
    mut take: impl FnMut(&mut Decoder) -> Result<Option<T>, FrameError>,
    (mut end, silence): (Instant, Duration),
) -> Result<Option<T>, ReadError> {
    loop {
        let before = decoder.buffered_bytes();
        match timeout_at(end, read(decoder, receive, &mut take)).await {
            Ok(read) => return read,
            Err(_) if decoder.buffered_bytes() == before => return Err(ReadError::Stream(None)),
            Err(_) => end = Instant::now() + silence,
        }
    }
}

/// Consumes the end of a call's stream if it has arrived, without waiting. Dropping a stream before its end sends
/// STOP_SENDING in a packet of its own, which has to be acknowledged: twice the packets for each call.
pub(super) fn read_end(receive: &mut RecvStream) {
    let _ = pin!(receive.read_chunk(1, true)).poll(&mut Context::from_waker(Waker::noop()));
}

/// The sending side of a QUIC stream, with its unsent data.
pub(super) struct SendHalf {
    /// `None` only after [`Self::into_inner`].
    send: Option<SendStream>,
    pending: [Bytes; 2],
    finished: bool,
}

impl SendHalf {
    pub(super) fn new(send: SendStream) -> Self {
        Self { send: Some(send), pending: [Bytes::new(), Bytes::new()], finished: false }
    }

    /// Writes `header` and `body`, after any data left by a cancelled write.
    pub(super) async fn write(&mut self, mut head: BytesMut, body: Bytes) -> Result<(), WriteError> {
        self.flush().await?;
        if body.len() <= COPY_BYTES_MAX {
            head.extend_from_slice(&body);
            self.pending = [head.freeze(), Bytes::new()];
        } else {
            self.pending = [head.freeze(), body];
        }
        self.flush().await
    }

    /// Sets the priority of a request or response by its size.
    pub(super) fn prioritise(&self, size_bytes: usize) {
        if let Some(send) = self.send.as_ref().filter(|_| size_bytes <= SMALL_BYTES_MAX) {
            let _ = send.set_priority(1);
        }
    }

    /// Like [`Self::write`], but gives up if the peer reads nothing for `idle_timeout`. Returns whether all was
    /// written.
    pub(super) async fn write_unless_silent(&mut self, head: BytesMut, body: Bytes, silence: Duration) -> bool {
        let mut left = usize::MAX;
        let mut written = timeout(silence, self.write(head, body)).await;
        while written.is_err() && self.pending[1].len() < left {
            left = self.pending[1].len();
            written = timeout(silence, self.flush()).await;
        }
        matches!(written, Ok(Ok(())))
    }

    async fn flush(&mut self) -> Result<(), WriteError> {
        let Some(send) = &mut self.send else {
            return Ok(());
        };
        while let Some(first) = self.pending.iter().position(|bytes| !bytes.is_empty()) {
            send.write_chunks(&mut self.pending[first..]).await?;
        }
        Ok(())
    }

    /// Ends the stream. Data written before still arrives.
    pub(super) fn finish(&mut self) {
        self.finished = true;
        if let Some(send) = &mut self.send {
            let _ = send.finish();
        }
    }

    pub(super) fn abandon(mut self, code: Code) {
        self.finished = true;
        if let Some(send) = &mut self.send {
            let _ = send.reset(code.into());
        }
    }

    /// Returns the stream. There must be no unsent data.
    pub(super) fn into_inner(mut self) -> SendStream {
        self.send.take().expect("send stream is taken only once")
    }
}

impl Drop for SendHalf {
    fn drop(&mut self) {
        // Resets the stream if it was not ended explicitly and either has unsent data or is dropped by a panic.
        let complete = self.finished || self.pending.iter().all(Bytes::is_empty) && !std::thread::panicking();
        if !complete && let Some(send) = &mut self.send {
            let _ = send.reset(Code::Abandoned.into());
        }
    }
}

/// A stream of frames.
pub(super) struct QuicStream {
    sink: Sink,
    source: Source,
}

impl QuicStream {
    /// Creates a frame stream from a QUIC stream whose header has been written or read.
    pub(super) fn new(slot: Arc<Slot>, send: SendStream, receive: RecvStream, decoder: Decoder) -> Self {
        Self {
            sink: Sink { slot: slot.clone(), send: SendHalf::new(send) },
            source: Source { slot, receive, decoder, malformed: false },
        }
    }
}

#[async_trait]
impl FrameStream for QuicStream {
    async fn send(&mut self, frame: Bytes) -> Result<(), LinkError> {
        self.sink.send(frame).await
    }
    async fn receive(&mut self) -> Result<Option<Bytes>, LinkError> {
        self.source.receive().await
    }
    fn split(self: Box<Self>) -> (Box<dyn FrameSink>, Box<dyn FrameSource>) {
        (Box::new(self.sink), Box::new(self.source))
    }
}

struct Sink {
    slot: Arc<Slot>,
    send: SendHalf,
}

#[async_trait]
impl FrameSink for Sink {
    async fn send(&mut self, frame: Bytes) -> Result<(), LinkError> {
        let size_bytes = frame.len();
        if size_bytes > FRAME_BYTES_MAX {
            return Err(LinkError::TooLarge { size_bytes });
        }
        let mut head = BytesMut::with_capacity(LENGTH_BYTES + size_bytes.min(COPY_BYTES_MAX));
        head.extend_from_slice(&length(&frame));
        self.send.write(head, frame).await.map_err(|_| LinkError::Closed(self.slot.node()))?;
        self.slot.count_sent(size_bytes);
        Ok(())
    }
}

struct Source {
    slot: Arc<Slot>,
    receive: RecvStream,
    decoder: Decoder,
    /// Set once the violation has been counted.
    malformed: bool,
}

#[async_trait]
impl FrameSource for Source {
    async fn receive(&mut self) -> Result<Option<Bytes>, LinkError> {
        let is_bulk = self.slot.is_bulk();
        let take = move |decoder: &mut Decoder| {
            if is_bulk {
                decoder.reserve();
            }
            decoder.next_frame()
        };
        match read(&mut self.decoder, &mut self.receive, take).await {
            Ok(frame) => {
                self.slot.count_received(frame.as_ref().map_or(0, Bytes::len));
                Ok(frame)
            }
            Err(ReadError::Stream(_)) => Err(LinkError::Closed(self.slot.node())),
            Err(ReadError::Frame(error)) => {
                if !std::mem::replace(&mut self.malformed, true) {
                    self.slot.count_malformed();
                    let _ = self.receive.stop(Code::Malformed.into());
                }
                match error {
                    FrameError::TooLarge { size_bytes } => Err(LinkError::TooLarge { size_bytes }),
                    FrameError::Malformed => Err(LinkError::Closed(self.slot.node())),
                }
            }
        }
    }
}

/// Maximum size of a body that is copied behind its header, to save a write.
pub(super) const COPY_BYTES_MAX: usize = 4096;
