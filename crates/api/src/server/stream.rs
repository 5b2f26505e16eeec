//! The byte stream of a connection, with a time limit for blocked writes and a lingering close.

use crate::limit::LINGER_TIME_MAX;
use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll, ready};
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::time::{Instant, Sleep, sleep};

/// Whether the client may be in the middle of a request: set when bytes arrive, cleared once a request is fully read.
#[derive(Clone, Default)]
pub(crate) struct SendingFlag(Arc<AtomicBool>);

impl SendingFlag {
    pub(crate) fn clear(&self) {
        self.0.store(false, Ordering::Relaxed);
    }
}

/// A stream that fails when nothing can be written for the time `stall_timeout`.
///
/// If it is closed while the client still sends, it continues to read for a while. Otherwise the operating system would
/// reset the connection because of the unread bytes, and the client would lose the last response.
pub(crate) struct GuardedStream<S> {
    stream: S,
    stall_timeout: Duration,
    /// `None` for HTTP/2, where the stream is closed without reading on.
    sending: Option<SendingFlag>,
    /// Runs while a write is blocked or the stream is closing.
    timer: Pin<Box<Sleep>>,
    state: StreamPhase,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum StreamPhase {
    Open,
    /// A write is blocked. The state is `Open` again once it completes; if the timer expires first, the write fails.
    Stalled,
    /// Shut down for writing. Input is discarded until the client closes or the timer expires.
    Lingering,
}

impl<S: AsyncRead + AsyncWrite + Unpin> GuardedStream<S> {
    pub(crate) fn new(stream: S, sending: Option<SendingFlag>, stall_timeout: Duration) -> Self {
        Self { stream, stall_timeout, sending, timer: Box::pin(sleep(Duration::ZERO)), state: StreamPhase::Open }
    }

    /// Starts the timer, unless the stream is in this state already.
    fn enter(&mut self, state: StreamPhase, timeout: Duration) {
        if self.state != state {
            self.state = state;
            self.timer.as_mut().reset(Instant::now() + timeout);
        }
    }

    /// Returns the result of a write, or an error if the write has been blocked for too long.
    fn check_stall<T>(&mut self, context: &mut Context<'_>, result: Poll<io::Result<T>>) -> Poll<io::Result<T>> {
        if result.is_ready() {
            self.state = StreamPhase::Open;
            return result;
        }
        self.enter(StreamPhase::Stalled, self.stall_timeout);
        ready!(self.timer.as_mut().poll(context));
        Poll::Ready(Err(io::Error::new(io::ErrorKind::TimedOut, "the client has stopped reading")))
    }
}

impl<S: AsyncRead + AsyncWrite + Unpin> AsyncRead for GuardedStream<S> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let filled_before = buffer.filled().len();
        let result = ready!(Pin::new(&mut self.stream).poll_read(context, buffer));
        if let Some(sending) = self.sending.as_ref().filter(|_| buffer.filled().len() > filled_before) {
            sending.0.store(true, Ordering::Relaxed);
        }
        Poll::Ready(result)
    }
}

impl<S: AsyncRead + AsyncWrite + Unpin> AsyncWrite for GuardedStream<S> {
    fn poll_write(mut self: Pin<&mut Self>, context: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        let written = Pin::new(&mut self.stream).poll_write(context, bytes);
        self.check_stall(context, written)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        parts: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let written = Pin::new(&mut self.stream).poll_write_vectored(context, parts);
        self.check_stall(context, written)
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        let flushed = Pin::new(&mut self.stream).poll_flush(context);
        self.check_stall(context, flushed)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        if self.state != StreamPhase::Lingering {
            let closed = Pin::new(&mut self.stream).poll_shutdown(context);
            ready!(self.check_stall(context, closed))?;
            if !self.sending.as_ref().is_some_and(|sending| sending.0.load(Ordering::Relaxed)) {
                return Poll::Ready(Ok(()));
            }
            self.enter(StreamPhase::Lingering, LINGER_TIME_MAX);
        }
        let mut discarded = [0; 8 * 1024];
        while self.timer.as_mut().poll(context).is_pending() {
            let mut buffer = ReadBuf::new(&mut discarded);
            match ready!(Pin::new(&mut self.stream).poll_read(context, &mut buffer)) {
                Ok(()) if !buffer.filled().is_empty() => {}
                _ => break,
            }
        }
        Poll::Ready(Ok(()))
    }
}
