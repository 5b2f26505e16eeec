//! The log shared by all groups: one thread writes, and one sync covers everything that is waiting.
//!
//! Invariant: writes reach the disk, and callbacks run, in the order of submission, because a vote must never overtake
//! an append. No callback reports success before the sync, and after the first error every submission fails.

use super::error::{DataPart, OpenError, io_error};
use super::options::SharedResources;
use super::wal;
use crate::checksum;
use crate::engine::{Log, LogCounters, LogWrite, SubmitCallback};
use model::GroupId;
use parking_lot::{Condvar, Mutex};
use rocksdb::{DB, ReadOptions, WriteBatch, WriteOptions};
use std::collections::VecDeque;
use std::io;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::thread::JoinHandle;

/// Maximum number of queued submissions. At the bound the submitter blocks until the writer has taken some.
pub const QUEUE_LENGTH_MAX: usize = 4096;
/// Maximum number of queued bytes. At the bound the submitter blocks.
pub const QUEUE_BYTES_MAX: usize = 64 << 20;
/// Size in bytes at which a batch takes no further submissions.
pub const BATCH_BYTES_MAX: usize = 8 << 20;

/// First byte of an entry's key; group and index follow, both big endian.
const ENTRY_PREFIX: u8 = b'e';
/// First byte of a meta value's key; group (big endian) and name follow.
const META_PREFIX: u8 = b'm';

pub(super) struct RocksLog {
    core: Arc<LogCore>,
    writer: Option<JoinHandle<()>>,
}

struct LogCore {
    db: DB,
    shared: Arc<SharedResources>,
    queue: Mutex<SubmissionQueue>,
    /// Wakes the writer when the queue gets work.
    has_work: Condvar,
    /// Wakes submitters that wait for room in the queue.
    has_room: Condvar,
    syncs: AtomicU64,
    entries: AtomicU64,
    bytes: AtomicU64,
}

#[derive(Default)]
struct SubmissionQueue {
    submissions: VecDeque<Submission>,
    size_bytes: usize,
    is_closing: bool,
}

struct Submission {
    writes: Vec<LogWrite>,
    size_bytes: usize,
    on_done: SubmitCallback,
}

impl RocksLog {
    /// Opens or creates the log. Fails if it is damaged.
    pub(super) fn open(directory: &Path, shared: Arc<SharedResources>) -> Result<Self, OpenError> {
        wal::repair(directory, &shared.options.cipher).map_err(|error| match error.kind() {
            io::ErrorKind::InvalidData => OpenError::Damaged { part: DataPart::Log, detail: error.to_string() },
            _ => OpenError::Io(error),
        })?;
        let db = DB::open(&shared.log_options(), directory)
            .map_err(|error| OpenError::from_rocksdb(DataPart::Log, error))?;
        let core = Arc::new(LogCore {
            db,
            shared,
            queue: Mutex::default(),
            has_work: Condvar::new(),
            has_room: Condvar::new(),
            syncs: AtomicU64::new(0),
            entries: AtomicU64::new(0),
            bytes: AtomicU64::new(0),
        });
        let writer = std::thread::Builder::new().name("log-writer".into()).spawn({
            let core = core.clone();
            move || core.run_writer()
        })?;
        Ok(Self { core, writer: Some(writer) })
    }

    pub(super) fn db(&self) -> &DB {
        &self.core.db
    }

    /// Returns whether this is the writer's own thread, on which callbacks run. It must never wait for itself.
    fn is_writer_thread(&self) -> bool {
        self.writer.as_ref().is_some_and(|writer| writer.thread().id() == std::thread::current().id())
    }
}

impl Drop for RocksLog {
    /// Writes everything that is queued, then closes the database.
    fn drop(&mut self) {
        self.core.queue.lock().is_closing = true;
        self.core.has_work.notify_one();
        // A callback may drop the last handle. In that case the writer ends by itself.
        if !self.is_writer_thread()
            && let Some(writer) = self.writer.take()
        {
            let _ = writer.join();
        }
    }
}

impl Log for RocksLog {
    fn submit(&self, writes: Vec<LogWrite>, _sync: bool, on_done: SubmitCallback) {
        let size_bytes = writes.iter().map(size_of_write).sum();
        let submission = Submission { writes, size_bytes, on_done };
        let mut queue = self.core.queue.lock();
        while (queue.submissions.len() >= QUEUE_LENGTH_MAX || queue.size_bytes >= QUEUE_BYTES_MAX)
            && !self.is_writer_thread()
        {
            self.core.has_room.wait(&mut queue);
        }
        queue.size_bytes += size_bytes;
        queue.submissions.push_back(submission);
        // The writer sleeps only while the queue is empty.
        if queue.submissions.len() == 1 {
            self.core.has_work.notify_one();
        }
    }

    fn entries(&self, group: GroupId, from: u64, to: u64, bytes_max: usize) -> io::Result<Vec<(u64, Vec<u8>)>> {
        let mut entries = Vec::new();
        let mut size_bytes = 0;
        if from >= to {
            return Ok(entries);
        }
        let mut iterator = self.core.db.raw_iterator_opt(range_options(entry_key(group, from), entry_key(group, to)));
        iterator.seek_to_first();
        while let Some((key, stored)) = iterator.item() {
            let bytes = checksum::unwrap(key, stored)?;
            size_bytes += bytes.len();
            if size_bytes > bytes_max && !entries.is_empty() {
                break;
            }
            entries.push((parse_index(key)?, bytes.to_vec()));
            iterator.next();
        }
        iterator.status().map_err(io_error)?;
        Ok(entries)
    }

    fn bounds(&self, group: GroupId) -> io::Result<Option<(u64, u64)>> {
        let mut iterator = self.core.db.raw_iterator_opt(range_options(entry_key(group, 0), group_end(group)));
        iterator.seek_to_first();
        let first = iterator.key().map(parse_index).transpose()?;
        iterator.status().map_err(io_error)?;
        iterator.seek_to_last();
        let last = iterator.key().map(parse_index).transpose()?;
        iterator.status().map_err(io_error)?;
        Ok(first.zip(last))
    }

    fn meta(&self, group: GroupId, key: &'static str) -> io::Result<Option<Vec<u8>>> {
        let key = meta_key(group, key);
        let stored = self.core.db.get_pinned(&key).map_err(io_error)?;
        stored.map(|stored| checksum::unwrap(&key, &stored).map(<[u8]>::to_vec)).transpose()
    }

    fn counters(&self) -> LogCounters {
        let LogCore { syncs, entries, bytes, .. } = &*self.core;
        LogCounters { syncs: syncs.load(Relaxed), entries: entries.load(Relaxed), bytes: bytes.load(Relaxed) }
    }
}

impl LogCore {
    fn run_writer(&self) {
        let _guard = FailOnPanic(&self.shared);
        while let Some(batch) = self.take_batch() {
            let result = self.shared.check_healthy().and_then(|()| self.write(&batch));
            if let Err(error) = &result {
                self.shared.fail(format!("writing the log: {error}"));
            }
            for submission in batch {
                (submission.on_done)(result.as_ref().copied().map_err(copy_error));
            }
        }
    }

    /// Waits for submissions and takes them up to the batch limit. Returns `None` once the log closes and is empty.
    fn take_batch(&self) -> Option<Vec<Submission>> {
        let mut queue = self.queue.lock();
        while queue.submissions.is_empty() {
            if queue.is_closing {
                return None;
            }
            self.has_work.wait(&mut queue);
        }
        let mut batch = Vec::with_capacity(queue.submissions.len());
        let mut size_bytes = 0;
        while size_bytes < BATCH_BYTES_MAX
            && let Some(submission) = queue.submissions.pop_front()
        {
            size_bytes += submission.size_bytes;
            batch.push(submission);
        }
        queue.size_bytes -= size_bytes;
        self.has_room.notify_all();
        Some(batch)
    }

    fn write(&self, submissions: &[Submission]) -> io::Result<()> {
        let mut batch = WriteBatch::with_capacity_bytes(submissions.iter().map(|item| item.size_bytes).sum());
        let mut entries = 0;
        let mut bytes = 0;
        for write in submissions.iter().flat_map(|submission| &submission.writes) {
            add_to_batch(&mut batch, write);
            if let LogWrite::Append { entries: added, .. } = write {
                entries += added.len() as u64;
                bytes += added.iter().map(|(_, entry)| entry.len() as u64).sum::<u64>();
            }
        }
        let mut options = WriteOptions::default();
        // Syncs unsynced submissions too: `wal` relies on every write being synced before the next one starts.
        options.set_sync(true);
        self.db.write_opt(batch, &options).map_err(io_error)?;
        self.entries.fetch_add(entries, Relaxed);
        self.bytes.fetch_add(bytes, Relaxed);
        self.syncs.fetch_add(1, Relaxed);
        self.delete_purged_files(submissions)
    }

    /// Deletes files that hold only purged entries; compaction removes the rest later.
    ///
    /// Must run after the purge is synced, or a crash could bring back part of the purged range. The range always
    /// starts at the group's first key, so the synced tombstone covers at least as much as any in a deleted file.
    fn delete_purged_files(&self, submissions: &[Submission]) -> io::Result<()> {
        for write in submissions.iter().flat_map(|submission| &submission.writes) {
            if let LogWrite::PurgeUpTo { group, upto } = write {
                let from = entry_key(*group, 0);
                let to = entry_key(*group, *upto);
                self.db.delete_file_in_range(from, to).map_err(io_error)?;
            }
        }
        Ok(())
    }
}

/// Stops the engine if the writer panics, because submitters would otherwise wait forever.
struct FailOnPanic<'a>(&'a SharedResources);

impl Drop for FailOnPanic<'_> {
    fn drop(&mut self) {
        if std::thread::panicking() {
            self.0.fail("the log's writer panicked".into());
        }
    }
}

/// `io::Error` is not `Clone`, and every submission of a failed batch needs its own.
fn copy_error(error: &io::Error) -> io::Error {
    io::Error::new(error.kind(), error.to_string())
}

fn add_to_batch(batch: &mut WriteBatch, write: &LogWrite) {
    match write {
        LogWrite::Append { group, entries } => {
            for (index, bytes) in entries {
                let key = entry_key(*group, *index);
                batch.put(key, checksum::wrap(&key, bytes));
            }
        }
        LogWrite::TruncateAfter { after: Some(u64::MAX), .. } => {}
        LogWrite::TruncateAfter { group, after } => {
            let first = entry_key(*group, after.map_or(0, |after| after + 1));
            batch.delete_range(&first[..], &group_end(*group)[..]);
        }
        LogWrite::PurgeUpTo { group, upto } => {
            let end = match upto.checked_add(1) {
                Some(next) => entry_key(*group, next).to_vec(),
                None => group_end(*group),
            };
            batch.delete_range(&entry_key(*group, 0)[..], &end[..]);
        }
        LogWrite::Meta { group, key, value } => {
            let key = meta_key(*group, key);
            let stored = checksum::wrap(&key, value);
            batch.put(key, stored);
        }
    }
}

/// Returns the approximate size of a write in the queue.
fn size_of_write(write: &LogWrite) -> usize {
    const OVERHEAD_BYTES: usize = 32;
    match write {
        LogWrite::Append { entries, .. } => entries.iter().map(|(_, bytes)| bytes.len() + OVERHEAD_BYTES).sum(),
        LogWrite::Meta { value, .. } => value.len() + OVERHEAD_BYTES,
        LogWrite::TruncateAfter { .. } | LogWrite::PurgeUpTo { .. } => OVERHEAD_BYTES,
    }
}

const ENTRY_KEY_BYTES: usize = 11;

fn entry_key(group: GroupId, index: u64) -> [u8; ENTRY_KEY_BYTES] {
    let mut key = [ENTRY_PREFIX; ENTRY_KEY_BYTES];
    key[1..3].copy_from_slice(&group.get().to_be_bytes());
    key[3..].copy_from_slice(&index.to_be_bytes());
    key
}

/// Returns a key after every entry of the group and before every entry of the next group.
fn group_end(group: GroupId) -> Vec<u8> {
    let mut key = entry_key(group, u64::MAX).to_vec();
    key.push(0);
    key
}

fn parse_index(key: &[u8]) -> io::Result<u64> {
    let index = key.get(3..).and_then(|tail| <[u8; 8]>::try_from(tail).ok());
    index
        .map(u64::from_be_bytes)
        .ok_or_else(|| io::Error::new(io::ErrorKind::InvalidData, format!("{key:02x?} is not the key of an entry")))
}

fn meta_key(group: GroupId, name: &str) -> Vec<u8> {
    let mut key = vec![META_PREFIX];
    key.extend_from_slice(&group.get().to_be_bytes());
    key.extend_from_slice(name.as_bytes());
    key
}

fn range_options(from: impl Into<Vec<u8>>, to: impl Into<Vec<u8>>) -> ReadOptions {
    let mut options = ReadOptions::default();
    options.set_iterate_lower_bound(from);
    options.set_iterate_upper_bound(to);
    options
}
