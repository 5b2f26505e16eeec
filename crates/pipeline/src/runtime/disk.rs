//! A disk buffer shared by tasks. Producers and consumers wait for each other, and disk access does not block the
//! runtime.

use super::counters::Counters;
use super::dead_letters::DeadLetterQueue;
use crate::buffer::{Buffer, BufferConfig, Next, NotAppended, WhenFull};
use crate::dead::DeadLetter;
use crate::record::{Record, Stored};
use crate::transform::Refusal;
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
const DISK_PAUSE: Duration = Duration::from_secs(1);
/// The age at which the last segment is closed. Delivered records stay on disk as long as their segment is open.
const SEGMENT_TIME: Duration = Duration::from_secs(3_600);
/// The maximum number of records read at once.
const TAKE_MAX: usize = 512;
/// The maximum size of records read at once, in bytes. The last record may exceed it.
const TAKE_BYTES_MAX: usize = 1024 * 1024;

/// A buffer with signals for the tasks that wait for it.
pub(super) struct Disk {
    name: Arc<str>,
    buffer: Mutex<Buffer>,
    when_full: WhenFull,
    counters: Arc<Counters>,
    dead_letters: Arc<DeadLetterQueue>,
    /// The sequence number after the records that were last returned to the consumer.
    taken_until: AtomicU64,
    /// The time at which the last segment is closed.
    closes_at: Mutex<Instant>,
    appended: Notify,
    freed: Notify,
}

/// The sequence number after a batch that was read. Confirming it confirms all earlier records.
#[derive(Clone, Copy)]
pub(super) struct Until(u64);

/// Records read from the buffer.
type Taken = (Vec<Record>, Until);

/// Converts the error of a disk operation whose thread ended because the process stops.
fn stopped(_: tokio::task::JoinError) -> io::Error {
    io::Error::other("the pipeline is stopping")
}

impl Disk {
    pub(super) fn open(
        name: &Arc<str>,
        (folder, files): (&Path, &FileCipher),
        config: &BufferConfig,
        counters: Arc<Counters>,
        dead_letters: Arc<DeadLetterQueue>,
    ) -> io::Result<Arc<Self>> {
        let buffer = Buffer::open_with(folder, config.clone(), files)?;
        if buffer.torn_bytes() > 0 {
            tracing::warn!(component = %name, bytes = buffer.torn_bytes(), "truncated a buffer's torn end");
        }
        counters.set_on_disk(buffer.waiting(), buffer.size_bytes());
        let appended = Notify::new();
        let freed = Notify::new();
        let name = Arc::clone(name);
        let when_full = config.when_full;
        let buffer = Mutex::new(buffer);
        let taken_until = AtomicU64::new(0);
        let closes_at = Mutex::new(Instant::now() + SEGMENT_TIME);
        Ok(Arc::new(Self { name, buffer, when_full, counters, dead_letters, taken_until, closes_at, appended, freed }))
    }

    pub(super) fn is_empty(&self) -> bool {
        self.buffer.lock().waiting() == 0
    }

    fn update_gauges(&self, buffer: &Buffer) {
        self.counters.set_on_disk(buffer.waiting(), buffer.size_bytes());
    }

    /// Appends records. If the buffer is full, waits for room or drops the records and counts them, as configured.
    /// Returns false if a stop interrupts it.
    pub(super) async fn append(self: &Arc<Self>, records: &[Record]) -> bool {
        let mut lines: Vec<Vec<u8>> = Vec::with_capacity(records.len());
        lines.extend(records.iter().map(|record| {
            serde_json::to_vec(&Stored::from(record)).expect("records have string keys and serialise to JSON")
        }));
        // `lines` is a suffix of the encoded records, and its first `at` items are done.
        let mut at = 0;
        while at < lines.len() {
            // Created before the attempt, so that it also notices room freed in the meantime.
            let freed = self.freed.notified();
            let disk = Arc::clone(self);
            let rest = lines.split_off(at);
            lines = rest;
            at = 0;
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
                    at = count;
                    self.appended.notify_one();
                }
                Err(NotAppended::Full) if self.when_full == WhenFull::DropNewest => {
                    self.counters.drop_newest(lines.len() as u64);
                    return true;
                }
                Err(NotAppended::Full) => {
                    let started = Instant::now();
                    freed.await;
                    self.counters.wait(started.elapsed());
                }
                Err(NotAppended::TooLarge) => {
                    let refusal = Refusal::Rejected(events::RejectReason::TooLarge {
                        limit_bytes: crate::buffer::RECORD_BYTES_MAX as u64,
                    });
                    // The error is about the first remaining record only.
                    let index = records.len() - lines.len();
                    self.dead_letters.append_records(&self.name, &[(records[index].clone(), refusal)]).await;
                    at = 1;
                }
                Err(NotAppended::Disk(error)) => {
                    tracing::error!(component = %self.name, %error, "cannot write buffer");
                    tokio::time::sleep(DISK_PAUSE).await;
                }
            }
        }
        true
    }

    /// Returns the endless stream of batches from the first unconfirmed record on, so that a task that has crashed reads
    /// its records again. The stream keeps a read that the consumer stops waiting for: dropping it would skip records.
    pub(super) fn batches(self: &Arc<Self>) -> impl Stream<Item = Taken> + Send + use<> {
        self.rewind();
        futures::stream::repeat(Arc::clone(self)).then(|disk| async move { disk.take().await })
    }

    /// Waits for records and returns some. Reports damaged parts as dead letters.
    async fn take(self: &Arc<Self>) -> Taken {
        loop {
            let appended = self.appended.notified();
            match self.try_take().await {
                Ok(Some(taken)) => return taken,
                Ok(None) => {
                    let closes_at = *self.closes_at.lock();
                    let _ = tokio::time::timeout_at(closes_at, appended).await;
                }
                Err(error) => {
                    tracing::error!(component = %self.name, %error, "cannot read buffer");
                    tokio::time::sleep(DISK_PAUSE).await;
                }
            }
        }
    }

    async fn try_take(self: &Arc<Self>) -> io::Result<Option<Taken>> {
        let disk = Arc::clone(self);
        let now = Instant::now();
        let ((records, until), damage) =
            tokio::task::spawn_blocking(move || disk.read(now)).await.map_err(stopped)??;
        self.report_damage(damage).await;
        if !records.is_empty() {
            self.taken_until.store(until.0, Ordering::Relaxed);
            return Ok(Some((records, until)));
        }
        // Skipped damage is confirmed, so that it is not reported again; but not past records that a sink still collects.
        let is_collected = self.has_unconfirmed_before(self.taken_until.load(Ordering::Relaxed));
        if !is_collected && self.has_unconfirmed_before(until.0) {
            self.confirm(until).await;
        }
        Ok(None)
    }

    /// Returns whether a record with a sequence number less than `until` is unconfirmed.
    fn has_unconfirmed_before(&self, until: u64) -> bool {
        let buffer = self.buffer.lock();
        buffer.next_sequence() - buffer.waiting() < until
    }

    fn read(&self, now: Instant) -> io::Result<(Taken, Vec<Refusal>)> {
        let mut buffer = self.buffer.lock();
        if *self.closes_at.lock() <= now {
            *self.closes_at.lock() = now + SEGMENT_TIME;
            buffer.close_segment()?;
            self.update_gauges(&buffer);
        }
        let mut records = Vec::new();
        let mut damage = Vec::new();
        let mut bytes_taken = 0;
        while records.len() < TAKE_MAX && bytes_taken < TAKE_BYTES_MAX {
            let next = match buffer.read() {
                // The position is past what was read before the error, so that must be returned.
                Err(_) if !records.is_empty() || !damage.is_empty() => break,
                next => next?,
            };
            match next {
                Next::Nothing => break,
                Next::Damaged { bytes, records } => damage.push(Refusal::Damaged { bytes, records }),
                Next::Record { bytes, .. } => {
                    let stored = serde_json::from_slice::<Stored>(&bytes).ok();
                    match stored.and_then(|stored| Record::try_from(stored).ok()) {
                        Some(record) => records.push(record),
                        None => damage.push(Refusal::Damaged { bytes: bytes.len() as u64, records: 1 }),
                    }
                    bytes_taken += bytes.len();
                }
            }
        }
        Ok(((records, Until(buffer.read_until())), damage))
    }

    async fn report_damage(&self, damage: Vec<Refusal>) {
        for refusal in damage {
            let letter = DeadLetter::of_damage(self.dead_letters.now_ms(), &self.name, &refusal);
            self.dead_letters.append(&self.name, vec![letter]).await;
        }
    }

    /// Confirms records that were processed.
    pub(super) async fn confirm(self: &Arc<Self>, Until(until): Until) {
        let disk = Arc::clone(self);
        let done = tokio::task::spawn_blocking(move || {
            let mut buffer = disk.buffer.lock();
            let done = until.checked_sub(1).map_or(Ok(()), |last| buffer.confirm(last));
            disk.update_gauges(&buffer);
            done
        });
        if let Err(error) = done.await.map_err(stopped).and_then(|done| done) {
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
    use crate::dead::DeadLetters;
    use events::{RawEvent, SourceKind};

    struct Stopped;

    impl model::time::Clock for Stopped {
        fn wall_ms(&self) -> u64 {
            0
        }
        fn monotonic(&self) -> Duration {
            Duration::ZERO
        }
    }

    #[tokio::test]
    async fn an_empty_read_does_not_confirm_records_that_a_sink_collects() {
        let folder = tempfile::tempdir().unwrap();
        let files = FileCipher::plain();
        let letters = DeadLetters::open(&folder.path().join("dead"), &files, 1 << 20).unwrap();
        let letters = Arc::new(DeadLetterQueue::new(letters, Default::default(), Arc::new(Stopped)));
        let path = folder.path().join("buffer");
        let config = toml::from_str("max_bytes = 1048576").unwrap();
        let disk = Disk::open(&"lake".into(), (&path, &files), &config, Arc::default(), letters).unwrap();
        let event = RawEvent { source: SourceKind::Ndjson, received_ms: 0, position: None, bytes: "{}".into() };
        assert!(disk.append(&[event.into()]).await);
        let (_, until) = disk.take().await;
        assert!(disk.try_take().await.unwrap().is_none());
        assert_eq!(disk.buffer.lock().waiting(), 1);
        disk.confirm(until).await;
        assert_eq!(disk.buffer.lock().waiting(), 0);
    }
}
