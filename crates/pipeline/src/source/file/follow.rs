//! The source that follows files. It reads records, sends them, and stores the position up to which they are durable.
//!
//! Each round reads chunks from the files (`FileTailer`) on a thread for blocking work, sends each as a batch, and collects
//! acknowledgements in the order of sending. The number and size of unacknowledged batches are limited.

use super::super::batcher::send_batch;
use super::super::counters::add;
use super::super::{Source, SourceBatch, SourceContext, SourceCounters};
use super::checkpoint::FileCursor;
use super::tail::{FileChunk, FileTailer, TailSettings};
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
const ROUND_BATCHES_MAX: usize = 128;
const ROUND_BYTES_MAX: usize = 32 * 1024 * 1024;
/// The number of durable batches after which the checkpoint is stored even if there is more to read.
const STORE_AFTER_BATCHES: u32 = 64;

/// A source that follows files. `convert` turns a chunk of records and its time of receipt into a batch of events.
pub(in super::super) struct FileSource<T> {
    tailer: FileTailer,
    poll_interval: Duration,
    clock: Arc<dyn Clock>,
    counters: Arc<SourceCounters>,
    convert: T,
}

impl<T: FnMut(FileChunk, u64) -> SourceBatch + Send + 'static> FileSource<T> {
    /// Reads the checkpoint of earlier runs.
    pub(in super::super) fn open(
        settings: TailSettings,
        poll_interval: Duration,
        ctx: &SourceContext,
        convert: T,
    ) -> Result<Self, OpenError> {
        let path = settings.checkpoint_path.clone();
        let clock = Arc::clone(&ctx.clock);
        let tailer = FileTailer::open(settings, clock.wall_ms()).map_err(|error| OpenError::File { path, error })?;
        Ok(Self { tailer, poll_interval, clock, counters: Arc::clone(&ctx.counters), convert })
    }
}

impl<T: FnMut(FileChunk, u64) -> SourceBatch + Send + 'static> Source for FileSource<T> {
    fn counters(&self) -> Arc<SourceCounters> {
        Arc::clone(&self.counters)
    }
    fn run(self: Box<Self>, out: Sender<SourceBatch>) -> BoxFuture<'static, io::Result<()>> {
        Box::pin(async move {
            let Self { mut tailer, poll_interval, clock, counters, mut convert } = *self;
            let mut pending: VecDeque<PendingBatch> = VecDeque::new();
            // The count of acknowledged batches restarts at each forced store of the checkpoint. `must_pause` skips one
            // round of reading after a lost batch.
            let mut acked_since_store = 0;
            let mut must_pause = false;
            loop {
                let pending_bytes: usize = pending.iter().map(|pending| pending.size_bytes).sum();
                let may_read = !must_pause && pending_bytes <= ROUND_BYTES_MAX;
                let batches_max = if may_read { ROUND_BATCHES_MAX.min(PENDING_MAX - pending.len()) } else { 0 };
                let now = (clock.monotonic(), clock.wall_ms());
                let must_store = acked_since_store >= STORE_AFTER_BATCHES;
                let read = tokio::task::spawn_blocking(move || read_round(tailer, now, batches_max, must_store));
                let chunks;
                (tailer, chunks) = read.await.map_err(io::Error::other)?;
                if must_store {
                    acked_since_store = 0;
                }
                counters.files.store(tailer.open_count(), Ordering::Relaxed);
                counters.lost.store(tailer.lost_files, Ordering::Relaxed);
                counters.unread_files.store(tailer.unread_count(), Ordering::Relaxed);
                let delay =
                    if chunks.is_empty() && !tailer.should_rescan_now() { poll_interval } else { Duration::ZERO };
                for chunk in chunks {
                    let (done, durable) = oneshot::channel();
                    let file = chunk.file;
                    let end = chunk.end.clone();
                    let size_bytes = chunk.size_bytes;
                    pending.push_back(PendingBatch { file, end, size_bytes, durable });
                    let mut batch = convert(chunk, clock.wall_ms());
                    if batch.events.is_empty() && batch.rejects.is_empty() {
                        // The chunk has no events. It stays in `pending`, so that positions advance in order.
                        let _ = done.send(());
                        continue;
                    }
                    batch.done = Some(done);
                    if send_batch(&out, &counters, batch).await.is_err() {
                        return Ok(());
                    }
                }
                // Waits for the oldest outcome for at most `delay`, then handles all outcomes that are known.
                let mut oldest = tokio::select! {
                    biased;
                    () = out.closed() => return Ok(()),
                    oldest = wait_for_oldest(&mut pending) => Some(oldest),
                    () = tokio::time::sleep(delay) => None,
                };
                must_pause = false;
                while let Some((PendingBatch { file, end, .. }, is_durable)) = oldest {
                    if is_durable {
                        tailer.acknowledge(file, end);
                        acked_since_store += 1;
                    } else {
                        add(&counters.retried_batches, 1);
                        // Reads the later batches of this file again too, after a pause, because acknowledging them
                        // would leave a gap.
                        pending.retain(|later| later.file != file);
                        tailer.rewind(file);
                        must_pause = true;
                    }
                    oldest = try_pop_oldest(&mut pending);
                }
            }
        })
    }
}

/// Checks the files and reads batches. Stores the checkpoint if there was nothing to read or if `must_store` is set.
fn read_round(
    mut tailer: FileTailer,
    (now, wall_ms): (Duration, u64),
    batches_max: usize,
    must_store: bool,
) -> (FileTailer, Vec<FileChunk>) {
    tailer.scan(now, wall_ms);
    let mut chunks = Vec::new();
    let mut bytes = 0;
    let mut failure = None;
    while chunks.len() < batches_max && bytes < ROUND_BYTES_MAX && failure.is_none() {
        match tailer.next_chunk() {
            Ok(Some(chunk)) => {
                bytes += chunk.size_bytes;
                chunks.push(chunk);
            }
            Ok(None) => break,
            Err(error) => failure = Some(error),
        }
    }
    if failure.is_none() && (must_store || chunks.is_empty()) {
        failure = tailer.store_checkpoint().err();
    }
    if let Some(error) = failure {
        tracing::warn!(%error, "cannot store the checkpoint of followed files");
    }
    (tailer, chunks)
}

/// A batch that was sent and not yet acknowledged.
struct PendingBatch {
    file: u64,
    end: FileCursor,
    size_bytes: usize,
    durable: oneshot::Receiver<()>,
}

/// Waits for the outcome of the oldest batch and removes it; `true` means durable. Never returns if there is none.
async fn wait_for_oldest(pending: &mut VecDeque<PendingBatch>) -> (PendingBatch, bool) {
    if let Some(oldest) = pending.front_mut() {
        let is_durable = (&mut oldest.durable).await.is_ok();
        if let Some(oldest) = pending.pop_front() {
            return (oldest, is_durable);
        }
    }
    std::future::pending().await
}

/// Removes the oldest batch if its outcome is known; `true` means durable.
fn try_pop_oldest(pending: &mut VecDeque<PendingBatch>) -> Option<(PendingBatch, bool)> {
    let is_durable = match pending.front_mut()?.durable.try_recv() {
        Ok(()) => true,
        Err(TryRecvError::Closed) => false,
        Err(TryRecvError::Empty) => return None,
    };
    Some((pending.pop_front()?, is_durable))
}
