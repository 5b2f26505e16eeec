//! Implements openraft's log storage on the log shared by all groups of this node.
//!
//! [`LogTail`] keeps the positions and the recent entries in memory, so that entries not yet written are never looked up
//! on disk: `first_index..written_end` is on disk, and the log ends before `next_index()`.
//!
//! Invariant: votes and entries reach the shared log in the order in which openraft submits them, and neither is
//! reported as stored before the shared log has synced it.

mod tail;

use crate::error::StartError;
use crate::options::{APPEND_BYTES_MAX, APPLY_BYTES_MAX};
use crate::types::{Entry, LogId, TypeConfig, Vote};
use futures::{Stream, TryStreamExt, stream};
use model::{GroupId, codec};
use openraft::storage::{IOFlushed, RaftLogReader, RaftLogStorage};
use openraft::{EntryPayload, LogState, OptionalSend};
use parking_lot::Mutex;
use serde::de::DeserializeOwned;
use std::fmt::Debug;
use std::future::ready;
use std::io;
use std::ops::{Bound, RangeBounds};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use storage::{Log, LogWrite};
use tail::LogTail;
use tokio::sync::oneshot;

/// Names of the values stored beside the entries.
pub(crate) const VOTE_KEY: &str = "vote";
pub(crate) const COMMITTED_KEY: &str = "committed";
const LEASE_KEY: &str = "lease";
pub(crate) const PURGED_KEY: &str = "purged";
/// Maximum number of bytes per read from disk.
const READ_BYTES: usize = 4 * 1024 * 1024;

/// One group's part of the shared log. Clones share all state.
#[derive(Clone)]
pub(crate) struct LogStore {
    inner: Arc<LogStoreInner>,
    /// See [`crate::GroupOptions::syncs_commits`].
    pub syncs_commits: bool,
}

struct LogStoreInner {
    group: GroupId,
    log: Arc<dyn Log>,
    tail: Mutex<LogTail>,
    appended_bytes: AtomicU64,
    /// Called before each read from disk. Lets a test simulate a concurrent append.
    #[cfg(test)]
    on_disk_read: Mutex<Box<dyn FnMut() + Send>>,
}

impl LogStore {
    /// Opens a group's log and checks all of it: no gaps, terms never decrease, every entry decodes.
    pub fn open(group: GroupId, log: Arc<dyn Log>) -> Result<Self, StartError> {
        let disk_error = |source| StartError::Disk { group, source };
        let damaged = |index, reason| StartError::Damaged { group, index, reason };
        let vote = read_meta(group, &*log, VOTE_KEY)?;
        let committed = read_meta(group, &*log, COMMITTED_KEY)?;
        let mut tail = LogTail::new(vote, committed, read_meta(group, &*log, PURGED_KEY)?);
        if let Some((first, last)) = log.bounds(group).map_err(disk_error)? {
            if first > tail.written_end {
                return Err(damaged(tail.written_end, "entries are missing before the first one"));
            }
            while tail.written_end <= last {
                let entries = log.entries(group, tail.written_end, last + 1, READ_BYTES).map_err(disk_error)?;
                if entries.is_empty() {
                    return Err(damaged(tail.written_end, "the entry is missing"));
                }
                for (index, bytes) in entries {
                    tail.load_entry(index, &bytes).map_err(|reason| damaged(tail.written_end, reason))?;
                }
            }
        }
        let inner = LogStoreInner {
            group,
            log,
            tail: Mutex::new(tail),
            appended_bytes: AtomicU64::new(0),
            #[cfg(test)]
            on_disk_read: Mutex::new(Box::new(|| ())),
        };
        Ok(Self { inner: Arc::new(inner), syncs_commits: false })
    }

    /// Returns an error if committed or purged entries are missing from both the log and the state.
    pub fn check_no_lost_entries(&self, applied: Option<LogId>) -> Result<(), StartError> {
        let tail = self.inner.tail.lock();
        let group = self.inner.group;
        let index = tail.next_index();
        if tail.committed > tail.last.max(applied) {
            return Err(StartError::Damaged { group, index, reason: "committed entries are missing" });
        }
        if tail.purged > applied {
            return Err(StartError::Damaged { group, index, reason: "purged entries are not in the state" });
        }
        Ok(())
    }

    /// Returns the last index that can be purged while keeping at least `retained_bytes` of entries.
    pub fn purge_limit(&self, retained_bytes: u64) -> Option<u64> {
        self.inner.tail.lock().purge_limit(retained_bytes)
    }

    pub fn last_index(&self) -> Option<u64> {
        self.inner.tail.lock().last.as_ref().map(LogId::index)
    }

    pub fn last_id(&self) -> Option<LogId> {
        self.inner.tail.lock().last
    }

    /// Returns the durable vote, and the last entry that is known to be committed, in that term or before.
    pub fn vote_and_committed(&self) -> (Option<Vote>, Option<LogId>) {
        let tail = self.inner.tail.lock();
        (tail.vote, tail.committed.max(tail.purged))
    }

    /// Returns the number of bytes appended since the last reset.
    pub fn appended_bytes(&self) -> u64 {
        self.inner.appended_bytes.load(Ordering::Relaxed)
    }

    /// Resets the counter after a checkpoint was requested.
    pub fn reset_appended_bytes(&self) {
        self.inner.appended_bytes.store(0, Ordering::Relaxed);
    }

    /// Returns the stored length of the leases that this node grants, or 0 if there is none.
    pub fn lease_ms(&self) -> Result<u64, StartError> {
        Ok(read_meta(self.inner.group, &*self.inner.log, LEASE_KEY)?.unwrap_or(0))
    }

    /// Stores the length of the leases that this node grants, and waits until it is durable.
    pub async fn save_lease_ms(&self, lease_ms: u64) -> io::Result<()> {
        self.write(vec![self.meta_write(LEASE_KEY, &lease_ms)]).await
    }

    /// Writes the committed position if it is unsaved and still equals `previous`, the result of the previous call. In
    /// a busy group the next append writes it instead. Returns the current position.
    pub fn save_commit_if_idle(&self, previous: Option<LogId>) -> Option<LogId> {
        let (committed, is_unsaved) = {
            let tail = self.inner.tail.lock();
            (tail.committed, tail.is_committed_unsaved)
        };
        if let Some(idle) = committed.filter(|_| is_unsaved && committed == previous) {
            self.write_in_background(vec![self.meta_write(COMMITTED_KEY, &idle)], true);
            // A later position may have been written first.
            let mut tail = self.inner.tail.lock();
            tail.is_committed_unsaved = tail.committed != committed;
        }
        committed
    }

    /// Submits writes and waits until they are durable.
    async fn write(&self, writes: Vec<LogWrite>) -> io::Result<()> {
        write_durably(&*self.inner.log, writes).await
    }

    /// Submits writes without waiting. Losing them in a crash does no harm.
    fn write_in_background(&self, writes: Vec<LogWrite>, sync: bool) {
        let group = self.inner.group;
        self.inner.log.submit(
            writes,
            sync,
            Box::new(move |result| {
                if let Err(error) = result {
                    tracing::error!(%group, %error, "a write to the log failed");
                }
            }),
        );
    }

    fn meta_write(&self, key: &'static str, value: &impl serde::Serialize) -> LogWrite {
        LogWrite::Meta { group: self.inner.group, key, value: codec::encode(value) }
    }

    /// Returns the existing entries with `from <= index < to`, about `bytes_max` bytes at most, but at least one entry.
    ///
    /// An append may evict entries from memory at any time. So each batch is located anew, and no entry is skipped.
    fn read(&self, from: u64, to: u64, bytes_max: usize) -> io::Result<Vec<Entry>> {
        let (mut next, to) = {
            let tail = self.inner.tail.lock();
            (from.max(tail.first_index), to.min(tail.next_index()))
        };
        let mut entries = Vec::new();
        let mut size_bytes = 0;
        while next < to && (entries.is_empty() || size_bytes < bytes_max) {
            let remaining_bytes = bytes_max - size_bytes;
            let cached = self.inner.tail.lock().cached_entries(next, to, remaining_bytes);
            let batch = match cached {
                Ok(batch) => batch,
                Err(first_cached) => self.read_from_disk(next, to.min(first_cached), remaining_bytes)?,
            };
            if batch.is_empty() {
                // Another leader has truncated the entries in the meantime.
                break;
            }
            for (entry, entry_bytes) in batch {
                if entry.log_id.index() != next {
                    return Err(missing_entry_error(next));
                }
                entries.push(entry);
                size_bytes = size_bytes.saturating_add(entry_bytes);
                next += 1;
            }
        }
        Ok(entries)
    }

    /// Reads entries and their sizes from `next` on from disk.
    fn read_from_disk(&self, next: u64, to: u64, bytes_max: usize) -> io::Result<Vec<(Entry, usize)>> {
        #[cfg(test)]
        (self.inner.on_disk_read.lock())();
        let rows = self.inner.log.entries(self.inner.group, next, to, READ_BYTES.min(bytes_max))?;
        if rows.is_empty() {
            return Err(missing_entry_error(next));
        }
        let decode = |(_, bytes): (u64, Vec<u8>)| match codec::decode(&bytes) {
            Ok(entry) => Ok((entry, bytes.len())),
            Err(error) => Err(io::Error::new(io::ErrorKind::InvalidData, error)),
        };
        rows.into_iter().map(decode).collect()
    }
}

/// Submits writes to the shared log, and waits until they are synced.
pub(crate) async fn write_durably(log: &dyn Log, writes: Vec<LogWrite>) -> io::Result<()> {
    let (sender, receiver) = oneshot::channel();
    // The receiver is gone only if the group has stopped.
    log.submit(writes, true, Box::new(move |result| drop(sender.send(result))));
    receiver.await.unwrap_or_else(|_| Err(io::Error::other("the log has stopped")))
}

/// Returns the approximate encoded size of an entry.
pub(crate) fn size_of_entry(entry: &Entry) -> usize {
    const OVERHEAD_BYTES: usize = 32;
    match &entry.payload {
        EntryPayload::Normal(command) => command.0.len() + OVERHEAD_BYTES,
        EntryPayload::Blank | EntryPayload::Membership(_) => OVERHEAD_BYTES,
    }
}

fn missing_entry_error(index: u64) -> io::Error {
    io::Error::new(io::ErrorKind::NotFound, format!("entry {index} is missing"))
}

/// Reads and decodes one of the values stored beside the entries.
pub(crate) fn read_meta<T: DeserializeOwned>(
    group: GroupId,
    log: &dyn Log,
    key: &'static str,
) -> Result<Option<T>, StartError> {
    let bytes = log.meta(group, key).map_err(|source| StartError::Disk { group, source })?;
    let decode = |bytes: Vec<u8>| {
        codec::decode(&bytes).map_err(|_| StartError::Damaged {
            group,
            index: 0,
            reason: "a vote or position does not decode",
        })
    };
    // The deletion of a replica leaves empty values.
    bytes.filter(|bytes| !bytes.is_empty()).map(decode).transpose()
}

/// Returns the range as its first index and the index after its last.
fn half_open(range: &impl RangeBounds<u64>) -> (u64, u64) {
    let from = match range.start_bound() {
        Bound::Included(from) => *from,
        Bound::Excluded(before) => before.saturating_add(1),
        Bound::Unbounded => 0,
    };
    let to = match range.end_bound() {
        Bound::Included(last) => last.saturating_add(1),
        Bound::Excluded(to) => *to,
        Bound::Unbounded => u64::MAX,
    };
    (from, to)
}

impl RaftLogReader<TypeConfig> for LogStore {
    async fn try_get_log_entries<RB: RangeBounds<u64> + Clone + Debug + OptionalSend>(
        &mut self,
        range: RB,
    ) -> io::Result<Vec<Entry>> {
        let (from, to) = half_open(&range);
        self.read(from, to, usize::MAX)
    }

    async fn entries_stream<RB: RangeBounds<u64> + Clone + Debug + OptionalSend>(
        &mut self,
        range: RB,
    ) -> impl Stream<Item = io::Result<Entry>> + OptionalSend {
        // Reads in batches, because a state far behind its log must not load all missing entries at once.
        let (from, to) = half_open(&range);
        let store = self.clone();
        let batches = stream::try_unfold(from, move |next| {
            let batch = store.read(next, to, APPLY_BYTES_MAX);
            ready(batch.map(|batch| {
                let last = batch.last()?.log_id.index();
                Some((stream::iter(batch.into_iter().map(Ok::<_, io::Error>)), last + 1))
            }))
        });
        batches.try_flatten()
    }

    async fn read_vote(&mut self) -> io::Result<Option<Vote>> {
        Ok(self.inner.tail.lock().vote)
    }

    async fn limited_get_log_entries(&mut self, start: u64, end: u64) -> io::Result<Vec<Entry>> {
        self.read(start, end, APPEND_BYTES_MAX)
    }
}

impl RaftLogStorage<TypeConfig> for LogStore {
    type LogReader = Self;

    async fn get_log_state(&mut self) -> io::Result<LogState<TypeConfig>> {
        let tail = self.inner.tail.lock();
        Ok(LogState { last_purged_log_id: tail.purged, last_log_id: tail.last })
    }

    async fn get_log_reader(&mut self) -> Self {
        self.clone()
    }

    async fn save_vote(&mut self, vote: &Vote) -> io::Result<()> {
        self.write(vec![self.meta_write(VOTE_KEY, vote)]).await?;
        self.inner.tail.lock().vote = Some(*vote);
        Ok(())
    }

    async fn save_committed(&mut self, committed: Option<LogId>) -> io::Result<()> {
        let Some(committed) = committed else { return Ok(()) };
        if self.syncs_commits {
            // openraft applies the entries when this returns. They were submitted earlier, so the sync covers them.
            self.write(vec![self.meta_write(COMMITTED_KEY, &committed)]).await?;
        }
        let mut tail = self.inner.tail.lock();
        tail.committed = Some(committed);
        tail.is_committed_unsaved = !self.syncs_commits;
        Ok(())
    }

    async fn read_committed(&mut self) -> io::Result<Option<LogId>> {
        Ok(self.inner.tail.lock().committed)
    }

    async fn append<I>(&mut self, entries: I, callback: IOFlushed<TypeConfig>) -> io::Result<()>
    where
        I: IntoIterator<Item = Entry> + OptionalSend,
        I::IntoIter: OptionalSend,
    {
        let mut encoded = Vec::new();
        let mut total_bytes = 0;
        let mut unsaved = None;
        {
            let mut tail = self.inner.tail.lock();
            for entry in entries {
                let bytes = codec::encode_with_capacity(&entry, size_of_entry(&entry));
                total_bytes += bytes.len() as u64;
                let index = entry.log_id.index();
                tail.push(entry, bytes.len());
                encoded.push((index, bytes));
            }
            // An unsaved committed position shares the sync of these entries.
            if !encoded.is_empty() && std::mem::take(&mut tail.is_committed_unsaved) {
                unsaved = tail.committed;
            }
            tail.evict();
        }
        let Some((last, _)) = encoded.last() else {
            callback.io_completed(Ok(()));
            return Ok(());
        };
        let next = last + 1;
        self.inner.appended_bytes.fetch_add(total_bytes, Ordering::Relaxed);
        let inner = Arc::clone(&self.inner);
        let mut writes = vec![LogWrite::Append { group: self.inner.group, entries: encoded }];
        writes.extend(unsaved.map(|committed| self.meta_write(COMMITTED_KEY, &committed)));
        self.inner.log.submit(
            writes,
            true,
            Box::new(move |result| {
                if result.is_ok() {
                    let mut tail = inner.tail.lock();
                    tail.written_end = tail.written_end.max(next);
                    tail.evict();
                }
                callback.io_completed(result);
            }),
        );
        Ok(())
    }

    async fn truncate_after(&mut self, last: Option<LogId>) -> io::Result<()> {
        let after = last.as_ref().map(LogId::index);
        self.inner.tail.lock().truncate_after(last);
        // Waiting also ensures that no earlier append will still update `written_end`.
        self.write(vec![LogWrite::TruncateAfter { group: self.inner.group, after }]).await?;
        let mut tail = self.inner.tail.lock();
        tail.written_end = tail.written_end.min(after.map_or(0, |after| after + 1)).max(tail.first_index);
        Ok(())
    }

    async fn purge(&mut self, upto: LogId) -> io::Result<()> {
        if !self.inner.tail.lock().purge(upto) {
            return Ok(());
        }
        let group = self.inner.group;
        // Writes the position first: if only that survives a crash, the old entries are ignored.
        self.write_in_background(
            vec![self.meta_write(PURGED_KEY, &upto), LogWrite::PurgeUpTo { group, upto: upto.index() }],
            false,
        );
        Ok(())
    }
}

#[cfg(test)]
mod tests;
