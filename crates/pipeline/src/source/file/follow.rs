//! The source that follows files. It reads records, sends them, and stores the position up to which they are durable.
//!
//! Each round reads chunks from the files (`Tail`) on a thread for blocking work, sends each as a batch, and collects
//! acknowledgements in the order of sending. The number and size of unacknowledged batches are limited.

use super::super::counters::add;
use super::super::handover::send;
use super::super::{Batch, Context, Counters, Source};
use super::checkpoint::Cursor;
use super::tail::{Chunk, Settings, Tail};
use crate::resource::OpenError;
use futures::future::BoxFuture;
use model::time::Clock;
use std::collections::VecDeque;
use std::io;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;
use tokio::sync::mpsc::Sender;
use tokio::sync::oneshot::{self, error::TryRecvError};

/// The maximum number of unacknowledged batches. Reading pauses at this limit.
const PENDING_MAX: usize = 256;
/// The maximum number and size of batches read before the files are checked again. Unacknowledged batches can take up
/// to twice this size plus one batch.
const ROUND_MAX: usize = 128;
const ROUND_BYTES_MAX: usize = 32 * 1024 * 1024;
/// The number of durable batches after which the checkpoint is stored even if there is more to read.
const STORE_AFTER_BATCHES: u32 = 64;

/// A source that follows files. `convert` turns a chunk of records and its time of receipt into a batch of events.
pub(in super::super) struct Follow<T> {
    tail: Tail,
    poll: Duration,
    clock: Arc<dyn Clock>,
    counters: Arc<Counters>,
    convert: T,
}

impl<T: FnMut(Chunk, u64) -> Batch + Send + 'static> Follow<T> {
    /// Reads the checkpoint of earlier runs.
    pub(in super::super) fn open(
        settings: Settings,
        poll: Duration,
        ctx: &Context,
        convert: T,
    ) -> Result<Self, OpenError> {
        let path = settings.checkpoint.clone();
        let clock = Arc::clone(&ctx.clock);
        let tail = Tail::open(settings, clock.wall_ms()).map_err(|error| OpenError::File { path, error })?;
        Ok(Self { tail, poll, clock, counters: Arc::clone(&ctx.counters), convert })
    }
}

impl<T: FnMut(Chunk, u64) -> Batch + Send + 'static> Source for Follow<T> {
    fn counters(&self) -> Arc<Counters> {
        Arc::clone(&self.counters)
    }
    fn run(self: Box<Self>, out: Sender<Batch>) -> BoxFuture<'static, io::Result<()>> {
        Box::pin(async move {
            let Self { mut tail, poll, clock, counters, mut convert } = *self;
            let mut pending: VecDeque<Pending> = VecDeque::new();
            // The count of acknowledged batches restarts at each forced store of the checkpoint. `must_pause` skips one
            // round of reading after a lost batch.
            let mut unstored = 0;
            let mut must_pause = false;
            loop {
                let pending_bytes: usize = pending.iter().map(|pending| pending.size_bytes).sum();
                let may_read = !must_pause && pending_bytes <= ROUND_BYTES_MAX;
                let batches_max = if may_read { ROUND_MAX.min(PENDING_MAX - pending.len()) } else { 0 };
                let now = (clock.monotonic(), clock.wall_ms());
                let must_store = unstored >= STORE_AFTER_BATCHES;
                let read = tokio::task::spawn_blocking(move || read_round(tail, now, batches_max, must_store));
                let chunks;
                (tail, chunks) = read.await.map_err(io::Error::other)?;
                if must_store {
                    unstored = 0;
                }
                counters.files.store(tail.count(), Ordering::Relaxed);
                counters.lost.store(tail.lost, Ordering::Relaxed);
                counters.unread_files.store(tail.unread(), Ordering::Relaxed);
                let pause = if chunks.is_empty() && !tail.is_hurried() { poll } else { Duration::ZERO };
                for chunk in chunks {
                    let (done, durable) = oneshot::channel();
                    let file = chunk.file;
                    let end = chunk.end.clone();
                    let size_bytes = chunk.size_bytes;
                    pending.push_back(Pending { file, end, size_bytes, durable });
                    let mut batch = convert(chunk, clock.wall_ms());
                    if batch.events.is_empty() && batch.rejects.is_empty() {
                        // The chunk has no events. It stays in `pending`, so that positions advance in order.
                        let _ = done.send(());
                        continue;
                    }
                    batch.done = Some(done);
                    if send(&out, &counters, batch).await.is_err() {
                        return Ok(());
                    }
                }
                // Waits for the oldest outcome for at most `pause`, then handles all outcomes that are known.
                let mut first = tokio::select! {
                    biased;
                    () = out.closed() => return Ok(()),
                    first = wait_oldest(&mut pending) => Some(first),
                    () = tokio::time::sleep(pause) => None,
                };
                must_pause = false;
                while let Some((Pending { file, end, .. }, is_durable)) = first {
                    if is_durable {
                        tail.acknowledge(file, end);
                        unstored += 1;
                    } else {
                        add(&counters.repeats, 1);
                        // Reads the later batches of this file again too, after a pause, because acknowledging them
                        // would leave a gap.
                        pending.retain(|later| later.file != file);
                        tail.rewind(file);
                        must_pause = true;
                    }
                    first = try_oldest(&mut pending);
                }
            }
        })
    }
}

/// Checks the files and reads batches. Stores the checkpoint if there was nothing to read or if `must_store` is set.
fn read_round(
    mut tail: Tail,
    (now, wall_ms): (Duration, u64),
    batches_max: usize,
    must_store: bool,
) -> (Tail, Vec<Chunk>) {
    tail.scan(now, wall_ms);
    let mut chunks = Vec::new();
    let mut bytes = 0;
    let mut failed = None;
    while chunks.len() < batches_max && bytes < ROUND_BYTES_MAX && failed.is_none() {
        match tail.next() {
            Ok(Some(chunk)) => {
                bytes += chunk.size_bytes;
                chunks.push(chunk);
            }
            Ok(None) => break,
            Err(error) => failed = Some(error),
        }
    }
    if failed.is_none() && (must_store || chunks.is_empty()) {
        failed = tail.store().err();
    }
    if let Some(error) = failed {
        tracing::warn!(%error, "cannot store the checkpoint of followed files");
    }
    (tail, chunks)
}

/// A batch that was sent and not yet acknowledged.
struct Pending {
    file: u64,
    end: Cursor,
    size_bytes: usize,
    durable: oneshot::Receiver<()>,
}

/// Waits for the outcome of the oldest batch and removes it; `true` means durable. Never returns if there is none.
async fn wait_oldest(pending: &mut VecDeque<Pending>) -> (Pending, bool) {
    if let Some(first) = pending.front_mut() {
        let is_durable = (&mut first.durable).await.is_ok();
        if let Some(first) = pending.pop_front() {
            return (first, is_durable);
        }
    }
    std::future::pending().await
}

/// Removes the oldest batch if its outcome is known; `true` means durable.
fn try_oldest(pending: &mut VecDeque<Pending>) -> Option<(Pending, bool)> {
    let is_durable = match pending.front_mut()?.durable.try_recv() {
        Ok(()) => true,
        Err(TryRecvError::Closed) => false,
        Err(TryRecvError::Empty) => return None,
    };
    Some((pending.pop_front()?, is_durable))
}
