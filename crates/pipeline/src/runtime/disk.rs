//! A disk buffer shared by tasks. Producers and consumers wait for each other, and disk access does not block the
//! runtime.

use super::counters::ComponentCounters;
use super::dead_letters::DeadLetterQueue;
use crate::buffer::{AppendError, Buffer, BufferConfig, BufferItem, OverflowPolicy};
use crate::dead_letter::DeadLetter;
use crate::record::{Record, StoredRecord};
use crate::transform::DeadLetterReason;
use encryption::FileCipher;
use parking_lot::Mutex;
use std::io;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;
use tokio::sync::Notify;
use tokio::time::Instant;
use tokio_stream::{Stream, StreamExt as _};

/// The delay before a retry after an I/O error.
const DISK_RETRY_INTERVAL: Duration = Duration::from_secs(1);
/// The age at which the last segment is closed. Delivered records stay on disk as long as their segment is open.
const SEGMENT_AGE_MAX: Duration = Duration::from_secs(3_600);
/// The maximum number of records read at once.
const READ_RECORDS_MAX: usize = 512;
/// The maximum size of records read at once, in bytes. The last record may exceed it.
const READ_BYTES_MAX: usize = 1024 * 1024;

/// A buffer with signals for the tasks that wait for it.
pub(super) struct AsyncBuffer {
    name: Arc<str>,
    buffer: Mutex<Buffer>,
    when_full: OverflowPolicy,
    counters: Arc<ComponentCounters>,
    dead_letters: Arc<DeadLetterQueue>,
    /// The sequence number after the records that were last returned to the consumer.
    returned_end: AtomicU64,
    /// The time at which the last segment is closed.
    segment_deadline: Mutex<Instant>,
    appended: Notify,
    freed: Notify,
}

/// The sequence number after a batch that was read. Confirming it confirms all earlier records.
#[derive(Clone, Copy)]
pub(super) struct BatchEnd(u64);

/// Records read from the buffer.
type ReadBatch = (Vec<Record>, BatchEnd);

/// Converts the error of a disk operation whose thread ended because the process stops.
fn shutdown_error(_: tokio::task::JoinError) -> io::Error {
    io::Error::other("the pipeline is stopping")
}

impl AsyncBuffer {
    pub(super) fn open(
        name: &Arc<str>,
        (folder, cipher): (&Path, &FileCipher),
        config: &BufferConfig,
        counters: Arc<ComponentCounters>,
        dead_letters: Arc<DeadLetterQueue>,
    ) -> io::Result<Arc<Self>> {
        let buffer = Buffer::open_with_cipher(folder, config.clone(), cipher)?;
        if buffer.torn_bytes() > 0 {
            tracing::warn!(component = %name, bytes = buffer.torn_bytes(), "truncated a buffer's torn end");
        }
        counters.set_on_disk(buffer.unconfirmed_count(), buffer.size_bytes());
        let appended = Notify::new();
        let freed = Notify::new();
        let name = Arc::clone(name);
        let when_full = config.when_full;
        let buffer = Mutex::new(buffer);
        let returned_end = AtomicU64::new(0);
        let segment_deadline = Mutex::new(Instant::now() + SEGMENT_AGE_MAX);
        Ok(Arc::new(Self {
            name,
            buffer,
            when_full,
            counters,
            dead_letters,
            returned_end,
            segment_deadline,
            appended,
            freed,
        }))
    }

    pub(super) fn is_empty(&self) -> bool {
        self.buffer.lock().unconfirmed_count() == 0
    }

    fn update_gauges(&self, buffer: &Buffer) {
        self.counters.set_on_disk(buffer.unconfirmed_count(), buffer.size_bytes());
    }

    /// Appends records. If the buffer is full, waits for room or drops the records and counts them, as configured.
    /// Returns false if a stop interrupts it.
    pub(super) async fn append(self: &Arc<Self>, records: &[Record]) -> bool {
        let mut lines: Vec<Vec<u8>> = Vec::with_capacity(records.len());
        lines.extend(records.iter().map(|record| {
            serde_json::to_vec(&StoredRecord::from(record)).expect("records have string keys and serialise to JSON")
        }));
        // `lines` is a suffix of the encoded records, and its first `done_count` items are done.
        let mut done_count = 0;
        while done_count < lines.len() {
            // Created before the attempt, so that it also notices room freed in the meantime.
            let freed = self.freed.notified();
            let disk = Arc::clone(self);
            let rest = lines.split_off(done_count);
            lines = rest;
            done_count = 0;
            let attempt = tokio::task::spawn_blocking(move || {
                let mut buffer = disk.buffer.lock();
                let appended = buffer.append(&lines);
                disk.update_gauges(&buffer);
                (appended, lines)
            });
            let Ok((appended, returned)) = attempt.await else { return false };
            lines = returned;
            match appended {
                Ok(count) => {
                    done_count = count;
                    self.appended.notify_one();
                }
                Err(AppendError::Full) if self.when_full == OverflowPolicy::DropNewest => {
                    self.counters.add_dropped(lines.len() as u64);
                    return true;
                }
                Err(AppendError::Full) => {
                    let started = Instant::now();
                    freed.await;
                    self.counters.add_wait_time(started.elapsed());
                }
                Err(AppendError::TooLarge) => {
                    let reason = DeadLetterReason::Rejected(events::RejectReason::TooLarge {
                        limit_bytes: crate::buffer::RECORD_BYTES_MAX as u64,
                    });
                    // The error is about the first remaining record only.
                    let index = records.len() - lines.len();
                    self.dead_letters.append_records(&self.name, &[(records[index].clone(), reason)]).await;
                    done_count = 1;
                }
                Err(AppendError::Io(error)) => {
                    tracing::error!(component = %self.name, %error, "cannot write buffer");
                    tokio::time::sleep(DISK_RETRY_INTERVAL).await;
                }
            }
        }
        true
    }

    /// Returns the endless stream of batches from the first unconfirmed record on, so that a task that has crashed reads
    /// its records again. The stream keeps a read that the consumer stops waiting for: dropping it would skip records.
    pub(super) fn batches(self: &Arc<Self>) -> impl Stream<Item = ReadBatch> + Send + use<> {
        self.rewind();
        futures::stream::repeat(Arc::clone(self)).then(|disk| async move { disk.next_batch().await })
    }

    /// Waits for records and returns some. Reports damaged parts as dead letters.
    async fn next_batch(self: &Arc<Self>) -> ReadBatch {
        loop {
            let appended = self.appended.notified();
            match self.try_next_batch().await {
                Ok(Some(batch)) => return batch,
                Ok(None) => {
                    let segment_deadline = *self.segment_deadline.lock();
                    let _ = tokio::time::timeout_at(segment_deadline, appended).await;
                }
                Err(error) => {
                    tracing::error!(component = %self.name, %error, "cannot read buffer");
                    tokio::time::sleep(DISK_RETRY_INTERVAL).await;
                }
            }
        }
    }

    async fn try_next_batch(self: &Arc<Self>) -> io::Result<Option<ReadBatch>> {
        let disk = Arc::clone(self);
        let now = Instant::now();
        let ((records, end), damage) =
            tokio::task::spawn_blocking(move || disk.read_blocking(now)).await.map_err(shutdown_error)??;
        self.report_damage(damage).await;
        if !records.is_empty() {
            self.returned_end.store(end.0, Ordering::Relaxed);
            return Ok(Some((records, end)));
        }
        // Skipped damage is confirmed, so that it is not reported again; but not past records that a sink still collects.
        let has_pending = self.has_unconfirmed_before(self.returned_end.load(Ordering::Relaxed));
        if !has_pending && self.has_unconfirmed_before(end.0) {
            self.confirm(end).await;
        }
        Ok(None)
    }

    /// Returns whether a record with a sequence number less than `end` is unconfirmed.
    fn has_unconfirmed_before(&self, end: u64) -> bool {
        let buffer = self.buffer.lock();
        buffer.next_sequence() - buffer.unconfirmed_count() < end
    }

    fn read_blocking(&self, now: Instant) -> io::Result<(ReadBatch, Vec<DeadLetterReason>)> {
        let mut buffer = self.buffer.lock();
        if *self.segment_deadline.lock() <= now {
            *self.segment_deadline.lock() = now + SEGMENT_AGE_MAX;
            buffer.close_segment()?;
            self.update_gauges(&buffer);
        }
        let mut records = Vec::new();
        let mut damage = Vec::new();
        let mut bytes_read = 0;
        while records.len() < READ_RECORDS_MAX && bytes_read < READ_BYTES_MAX {
            let next = match buffer.read() {
                // The position is past what was read before the error, so that must be returned.
                Err(_) if !records.is_empty() || !damage.is_empty() => break,
                next => next?,
            };
            match next {
                BufferItem::End => break,
                BufferItem::Damaged { bytes, records } => damage.push(DeadLetterReason::Damaged { bytes, records }),
                BufferItem::Record { bytes, .. } => {
                    let stored = serde_json::from_slice::<StoredRecord>(&bytes).ok();
                    match stored.and_then(|stored| Record::try_from(stored).ok()) {
                        Some(record) => records.push(record),
                        None => damage.push(DeadLetterReason::Damaged { bytes: bytes.len() as u64, records: 1 }),
                    }
                    bytes_read += bytes.len();
                }
            }
        }
        Ok(((records, BatchEnd(buffer.read_position())), damage))
    }

    async fn report_damage(&self, damage: Vec<DeadLetterReason>) {
        for reason in damage {
            let letter = DeadLetter::from_damage(self.dead_letters.now_ms(), &self.name, &reason);
            self.dead_letters.append(&self.name, vec![letter]).await;
        }
    }

    /// Confirms records that were processed.
    pub(super) async fn confirm(self: &Arc<Self>, BatchEnd(end): BatchEnd) {
        let disk = Arc::clone(self);
        let result = tokio::task::spawn_blocking(move || {
            let mut buffer = disk.buffer.lock();
            let result = end.checked_sub(1).map_or(Ok(()), |last| buffer.confirm(last));
            disk.update_gauges(&buffer);
            result
        });
        if let Err(error) = result.await.map_err(shutdown_error).and_then(|result| result) {
            tracing::warn!(component = %self.name, %error, "cannot write buffer cursor");
        }
        self.freed.notify_one();
    }

    /// Makes the next read start at the first unconfirmed record.
    pub(super) fn rewind(&self) {
        self.buffer.lock().rewind();
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::dead_letter::DeadLetterStore;
    use events::{RawEvent, SourceKind};

    struct FixedClock;

    impl model::time::Clock for FixedClock {
        fn wall_ms(&self) -> u64 {
            0
        }
        fn monotonic(&self) -> Duration {
            Duration::ZERO
        }
    }

    #[tokio::test]
    async fn reading_past_end_of_disk_buffer_acknowledges_nothing() {
        let folder = tempfile::tempdir().unwrap();
        let cipher = FileCipher::plain();
        let letters = DeadLetterStore::open(&folder.path().join("dead"), &cipher, 1 << 20).unwrap();
        let letters = Arc::new(DeadLetterQueue::new(letters, Default::default(), Arc::new(FixedClock)));
        let path = folder.path().join("buffer");
        let config = toml::from_str("max_bytes = 1048576").unwrap();
        let disk = AsyncBuffer::open(&"lake".into(), (&path, &cipher), &config, Arc::default(), letters).unwrap();
        let event = RawEvent { source: SourceKind::Ndjson, received_ms: 0, position: None, bytes: "{}".into() };
        assert!(disk.append(&[event.into()]).await);
        let (_, end) = disk.next_batch().await;
        assert!(disk.try_next_batch().await.unwrap().is_none());
        assert_eq!(disk.buffer.lock().unconfirmed_count(), 1);
        disk.confirm(end).await;
        assert_eq!(disk.buffer.lock().unconfirmed_count(), 0);
    }
}
