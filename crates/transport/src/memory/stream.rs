//! Streams of the in-memory network: ordered, with flow control. They break after a long cut or when a node dies.
//!
//! A frame never overtakes another, and the end of a dead process never looks like a regular end of the stream.

use super::world::{Process, World};
use crate::link::{FRAME_BYTES_MAX, FrameSink, FrameSource, FrameStream, LinkError};
use async_trait::async_trait;
use bytes::Bytes;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc};
use tokio::time::{Instant, sleep_until};

/// Maximum number of bytes in flight in one direction. A larger frame is sent alone.
const WINDOW_BYTES: u32 = 4 * 1024 * 1024;
/// Minimum share of the window per frame, so that the number of tiny frames is limited too.
const FRAME_COST_MIN: u32 = 1024;

/// Creates the two ends of a new stream from `from` to `to`.
pub(super) fn pair(world: Arc<World>, from: Arc<Process>, to: Arc<Process>) -> (MemoryStream, MemoryStream) {
    let broken = Arc::new(AtomicBool::new(false));
    let out = Arc::new(Wire { world: world.clone(), from: from.clone(), to: to.clone(), broken: broken.clone() });
    let back = Arc::new(Wire { world, from: to, to: from, broken });
    let (out_sink, out_source) = pipe(&out);
    let (back_sink, back_source) = pipe(&back);
    (MemoryStream { sink: out_sink, source: back_source }, MemoryStream { sink: back_sink, source: out_source })
}

fn pipe(wire: &Arc<Wire>) -> (MemorySink, MemorySource) {
    // The channel is unbounded because the window limits its content.
    let (items, received) = mpsc::unbounded_channel();
    let window = Arc::new(Semaphore::new(WINDOW_BYTES as usize));
    let opened_at = wire.arrival_time(Instant::now(), 0);
    (
        MemorySink { wire: wire.clone(), items, window: window.clone(), last_arrival: opened_at },
        MemorySource { wire: wire.clone(), items: received, window, next: None, finished: false, opened_at },
    )
}

/// One direction of a stream.
struct Wire {
    world: Arc<World>,
    from: Arc<Process>,
    to: Arc<Process>,
    /// Set once the stream has broken. Shared by both directions.
    broken: Arc<AtomicBool>,
}

impl Wire {
    /// Returns the arrival time of a frame that leaves now, not before `earliest`. A lost one is resent, and so late.
    fn arrival_time(&self, earliest: Instant, size_bytes: usize) -> Instant {
        let (delay, lost) = self.world.sample_path(self.from.peer.node, self.to.peer.node, size_bytes);
        let latency = if lost { delay * 3 } else { delay };
        earliest.max(Instant::now() + latency)
    }

    /// Waits until the connection is lost.
    async fn wait_broken(&self) {
        loop {
            let mut changed = pin!(self.world.changed.notified());
            changed.as_mut().enable();
            if self.broken.load(Ordering::Relaxed) {
                return;
            }
            match self.world.breaks_at(&self.from, &self.to) {
                None => changed.await,
                Some(breaks_at) => tokio::select! {
                    biased;
                    () = sleep_until(breaks_at) => {
                        self.broken.store(true, Ordering::Relaxed);
                        return;
                    }
                    () = changed => {}
                },
            }
        }
    }

    /// Waits until `arrives_at`, and then until the path is open.
    async fn wait_delivered(&self, arrives_at: Instant) {
        sleep_until(arrives_at).await;
        loop {
            let mut changed = pin!(self.world.changed.notified());
            changed.as_mut().enable();
            if self.world.can_deliver(&self.from, &self.to) {
                return;
            }
            changed.await;
        }
    }
}

enum PipeItem {
    Frame { arrives_at: Instant, frame: Bytes, permit: OwnedSemaphorePermit },
    Finish { arrives_at: Instant },
}

pub(super) struct MemoryStream {
    sink: MemorySink,
    source: MemorySource,
}

impl MemoryStream {
    /// Waits until the start of the stream has arrived. Returns `false` if the connection is lost first.
    pub(super) async fn wait_opened(&self) -> bool {
        tokio::select! {
            biased;
            () = self.source.wire.wait_broken() => false,
            () = self.source.wire.wait_delivered(self.source.opened_at) => true,
        }
    }
}

#[async_trait]
impl FrameStream for MemoryStream {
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

struct MemorySink {
    wire: Arc<Wire>,
    items: mpsc::UnboundedSender<PipeItem>,
    window: Arc<Semaphore>,
    /// The arrival time of the latest frame.
    last_arrival: Instant,
}

#[async_trait]
impl FrameSink for MemorySink {
    async fn send(&mut self, frame: Bytes) -> Result<(), LinkError> {
        if frame.len() > FRAME_BYTES_MAX {
            return Err(LinkError::TooLarge { size_bytes: frame.len() });
        }
        let closed = LinkError::Closed(self.wire.to.peer.node);
        let cost = u32::try_from(frame.len()).unwrap_or(u32::MAX).clamp(FRAME_COST_MIN, WINDOW_BYTES);
        let cost = tokio::select! {
            biased;
            () = self.wire.wait_broken() => return Err(closed),
            cost = self.window.clone().acquire_many_owned(cost) => cost.map_err(|_| closed.clone())?,
        };
        self.last_arrival = self.wire.arrival_time(self.last_arrival, frame.len());
        self.items.send(PipeItem::Frame { arrives_at: self.last_arrival, frame, permit: cost }).map_err(|_| closed)
    }
}

impl Drop for MemorySink {
    fn drop(&mut self) {
        if self.wire.from.exit().is_none() {
            let _ = self.items.send(PipeItem::Finish { arrives_at: self.last_arrival });
        }
    }
}

struct MemorySource {
    wire: Arc<Wire>,
    items: mpsc::UnboundedReceiver<PipeItem>,
    window: Arc<Semaphore>,
    /// The next item, kept here until it arrives, so that a cancelled receive loses nothing.
    next: Option<PipeItem>,
    finished: bool,
    opened_at: Instant,
}

#[async_trait]
impl FrameSource for MemorySource {
    async fn receive(&mut self) -> Result<Option<Bytes>, LinkError> {
        if self.finished {
            return Ok(None);
        }
        let closed = LinkError::Closed(self.wire.from.peer.node);
        if self.next.is_none() {
            self.next = tokio::select! {
                biased;
                () = self.wire.wait_broken() => return Err(closed),
                item = self.items.recv() => item,
            };
        }
        let arrives_at = match &self.next {
            Some(PipeItem::Frame { arrives_at, .. } | PipeItem::Finish { arrives_at }) => *arrives_at,
            None => {
                // The sender's process has died without finishing the stream.
                self.wire.wait_broken().await;
                return Err(closed);
            }
        };
        tokio::select! {
            biased;
            () = self.wire.wait_broken() => return Err(closed),
            () = self.wire.wait_delivered(arrives_at) => {}
        }
        match self.next.take() {
            Some(PipeItem::Frame { frame, permit, .. }) => {
                drop(permit);
                Ok(Some(frame))
            }
            _ => {
                self.finished = true;
                Ok(None)
            }
        }
    }
}

impl Drop for MemorySource {
    fn drop(&mut self) {
        self.window.close();
    }
}
