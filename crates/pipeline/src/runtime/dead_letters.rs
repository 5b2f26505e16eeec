//! The dead-letter queue shared by all tasks. Letters are written before their events are acknowledged, and retried
//! after I/O errors.

use super::counters::CounterRegistry;
use crate::dead_letter::{DeadLetter, DeadLetterStore};
use crate::record::Record;
use crate::transform::DeadLetterReason;
use model::time::Clock;
use parking_lot::Mutex;
use std::sync::Arc;
use std::time::Duration;

/// The delay before a retry after an I/O error.
const DISK_RETRY_INTERVAL: Duration = Duration::from_secs(1);

pub(super) struct DeadLetterQueue {
    store: Mutex<DeadLetterStore>,
    metrics: CounterRegistry,
    clock: Arc<dyn Clock>,
}

impl DeadLetterQueue {
    pub(super) fn new(store: DeadLetterStore, metrics: CounterRegistry, clock: Arc<dyn Clock>) -> Self {
        Self { store: Mutex::new(store), metrics, clock }
    }

    pub(super) fn now_ms(&self) -> u64 {
        self.clock.wall_ms()
    }

    /// Appends records that could not be processed, and counts them.
    pub(super) async fn append_records(self: &Arc<Self>, component: &Arc<str>, records: &[(Record, DeadLetterReason)]) {
        let now_ms = self.now_ms();
        let letters = records.iter().map(|(record, reason)| DeadLetter::new(now_ms, component, record, reason));
        self.append(component, letters.collect()).await;
    }

    /// Appends and counts letters. Returns when they are durable: during I/O errors the caller waits, and nothing is
    /// lost.
    pub(super) async fn append(self: &Arc<Self>, component: &Arc<str>, letters: Vec<DeadLetter>) {
        if letters.is_empty() {
            return;
        }
        self.metrics.get(component).add_dead_lettered(letters.len() as u64);
        self.write(Arc::new(letters)).await;
    }

    /// Appends a letter again that could not be replayed, without counting it twice.
    pub(super) async fn requeue(self: &Arc<Self>, letter: DeadLetter) {
        self.write(Arc::new(vec![letter])).await;
    }

    async fn write(self: &Arc<Self>, letters: Arc<Vec<DeadLetter>>) {
        loop {
            let queue = Arc::clone(self);
            let batch = Arc::clone(&letters);
            match tokio::task::spawn_blocking(move || queue.store.lock().append(&batch)).await {
                Ok(Ok(())) => return,
                Ok(Err(error)) => tracing::error!(%error, "cannot write dead letters"),
                // Returning would acknowledge the events.
                Err(error) if error.is_panic() => std::panic::resume_unwind(error.into_panic()),
                // The runtime is shutting down.
                Err(_) => return,
            }
            tokio::time::sleep(DISK_RETRY_INTERVAL).await;
        }
    }

    /// Erases each letter that is older than the `cutoff_ms` of its tenant.
    pub(super) async fn expire(self: &Arc<Self>, cutoff_ms: impl Fn(&str) -> u64 + Send + 'static) {
        let queue = Arc::clone(self);
        if let Ok(Err(error)) = tokio::task::spawn_blocking(move || queue.store.lock().expire(cutoff_ms)).await {
            tracing::warn!(%error, "cannot remove expired dead letters");
        }
    }

    /// Returns the number of files deleted at the size limit, and the size on disk in bytes.
    pub(super) fn usage(&self) -> (u64, u64) {
        let store = self.store.lock();
        (store.evicted_file_count(), store.size_bytes())
    }
}
