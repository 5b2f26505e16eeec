//! Frames on a QUIC stream.
//!
//! A stream dropped in the middle of a frame is reset, so that the other side never mistakes a partial frame for a
//! whole one. A stream dropped between frames is finished normally.

use super::error::CloseCode;
use super::slot::PeerSlot;
use crate::frame::{Decoder, FrameError, LENGTH_BYTES, encode_length};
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
    mut decode: impl FnMut(&mut Decoder) -> Result<Option<T>, FrameError>,
) -> Result<Option<T>, ReadError> {
    loop {
        if let Some(item) = decode(decoder)? {
            return Ok(Some(item));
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
pub(super) async fn read_with_idle_timeout<T>(
    decoder: &mut Decoder,
    receive: &mut RecvStream,
    mut decode: impl FnMut(&mut Decoder) -> Result<Option<T>, FrameError>,
    (mut deadline, idle_timeout): (Instant, Duration),
) -> Result<Option<T>, ReadError> {
    loop {
        let before = decoder.buffered_bytes();
        match timeout_at(deadline, read(decoder, receive, &mut decode)).await {
            Ok(read) => return read,
            Err(_) if decoder.buffered_bytes() == before => return Err(ReadError::Stream(None)),
            Err(_) => deadline = Instant::now() + idle_timeout,
        }
    }
}

/// Consumes the end of a call's stream if it has arrived, without waiting. Dropping a stream before its end sends
/// STOP_SENDING in a packet of its own, which has to be acknowledged: twice the packets for each call.
pub(super) fn consume_end(receive: &mut RecvStream) {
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
    pub(super) async fn write(&mut self, mut header: BytesMut, body: Bytes) -> Result<(), WriteError> {
        self.flush().await?;
        if body.len() <= COPY_BYTES_MAX {
            header.extend_from_slice(&body);
            self.pending = [header.freeze(), Bytes::new()];
        } else {
            self.pending = [header.freeze(), body];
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
    pub(super) async fn write_with_idle_timeout(
        &mut self,
        header: BytesMut,
        body: Bytes,
        idle_timeout: Duration,
    ) -> bool {
        let mut remaining = usize::MAX;
        let mut written = timeout(idle_timeout, self.write(header, body)).await;
        while written.is_err() && self.pending[1].len() < remaining {
            remaining = self.pending[1].len();
            written = timeout(idle_timeout, self.flush()).await;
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

    pub(super) fn reset(mut self, code: CloseCode) {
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
            let _ = send.reset(CloseCode::Abandoned.into());
        }
    }
}

/// A stream of frames.
pub(super) struct QuicStream {
    sink: QuicSink,
    source: QuicSource,
}

impl QuicStream {
    /// Creates a frame stream from a QUIC stream whose header has been written or read.
    pub(super) fn new(slot: Arc<PeerSlot>, send: SendStream, receive: RecvStream, decoder: Decoder) -> Self {
        Self {
            sink: QuicSink { slot: slot.clone(), send: SendHalf::new(send) },
            source: QuicSource { slot, receive, decoder, malformed: false },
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

struct QuicSink {
    slot: Arc<PeerSlot>,
    send: SendHalf,
}

#[async_trait]
impl FrameSink for QuicSink {
    async fn send(&mut self, frame: Bytes) -> Result<(), LinkError> {
        let size_bytes = frame.len();
        if size_bytes > FRAME_BYTES_MAX {
            return Err(LinkError::TooLarge { size_bytes });
        }
        let mut header = BytesMut::with_capacity(LENGTH_BYTES + size_bytes.min(COPY_BYTES_MAX));
        header.extend_from_slice(&encode_length(&frame));
        self.send.write(header, frame).await.map_err(|_| LinkError::Closed(self.slot.node()))?;
        self.slot.count_sent(size_bytes);
        Ok(())
    }
}

struct QuicSource {
    slot: Arc<PeerSlot>,
    receive: RecvStream,
    decoder: Decoder,
    /// Set once the violation has been counted.
    malformed: bool,
}

#[async_trait]
impl FrameSource for QuicSource {
    async fn receive(&mut self) -> Result<Option<Bytes>, LinkError> {
        let is_bulk = self.slot.is_bulk();
        let decode = move |decoder: &mut Decoder| {
            if is_bulk {
                decoder.reserve();
            }
            decoder.next_frame()
        };
        match read(&mut self.decoder, &mut self.receive, decode).await {
            Ok(frame) => {
                self.slot.count_received(frame.as_ref().map_or(0, Bytes::len));
                Ok(frame)
            }
            Err(ReadError::Stream(_)) => Err(LinkError::Closed(self.slot.node())),
            Err(ReadError::Frame(error)) => {
                if !std::mem::replace(&mut self.malformed, true) {
                    self.slot.count_malformed();
                    let _ = self.receive.stop(CloseCode::Malformed.into());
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
