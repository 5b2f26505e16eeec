//! The state of the in-memory engine: a visible copy of log and stores, and the durable copy that survives a crash.

use crate::batch::Keyspace;
use crate::checksum;
use crate::engine::{LogCounters, LogWrite, SubmitCallback};
use model::GroupId;
use parking_lot::Mutex;
use std::collections::{BTreeMap, VecDeque};
use std::io;
use std::sync::Arc;

/// The content of the log, visible and durable.
#[derive(Default)]
pub(super) struct LogState {
    pub(super) visible: LogImage,
    pub(super) durable: LogImage,
    /// Writes that are in `visible` but not yet in `durable`, in order.
    pub(super) unsynced: Vec<LogWrite>,
}

/// One copy of all groups' logs. Values carry a checksum, so that a flipped bit is detected.
#[derive(Clone, Default)]
pub(super) struct LogImage {
    pub(super) entries: BTreeMap<(GroupId, u64), Arc<Vec<u8>>>,
    pub(super) metas: BTreeMap<(GroupId, String), Arc<Vec<u8>>>,
}

impl LogImage {
    pub(super) fn apply(&mut self, write: &LogWrite) {
        match write {
            LogWrite::Append { group, entries } => {
                for (index, bytes) in entries {
                    let stored = checksum::wrap(&entry_key(*group, *index), bytes);
                    self.entries.insert((*group, *index), Arc::new(stored));
                }
            }
            LogWrite::TruncateAfter { group, after } => match after {
                Some(u64::MAX) => {}
                _ => self.remove(*group, after.map_or(0, |after| after + 1), u64::MAX),
            },
            LogWrite::PurgeUpTo { group, upto } => self.remove(*group, 0, *upto),
            LogWrite::Meta { group, key, value } => {
                let stored = checksum::wrap(key.as_bytes(), value);
                self.metas.insert((*group, (*key).to_owned()), Arc::new(stored));
            }
        }
    }

    /// Removes `first..=last`.
    fn remove(&mut self, group: GroupId, first: u64, last: u64) {
        let removed: Vec<_> = self.entries.range((group, first)..=(group, last)).map(|(key, _)| *key).collect();
        for key in removed {
            self.entries.remove(&key);
        }
    }

    fn flip_bit(&mut self, group: GroupId, index: u64, bit: usize) -> bool {
        let Some(stored) = self.entries.get_mut(&(group, index)) else { return false };
        flip_bit(Arc::make_mut(stored).as_mut_slice(), bit);
        true
    }
}

impl LogState {
    pub(super) fn from_durable(durable: LogImage) -> Self {
        Self { visible: durable.clone(), durable, unsynced: Vec::new() }
    }

    pub(super) fn write(&mut self, write: &LogWrite) {
        self.visible.apply(write);
        self.unsynced.push(write.clone());
    }

    pub(super) fn sync(&mut self) {
        for write in self.unsynced.drain(..) {
            self.durable.apply(&write);
        }
    }

    pub(super) fn flip_bit(&mut self, group: GroupId, index: u64, bit: usize) -> bool {
        self.durable.flip_bit(group, index, bit);
        self.visible.flip_bit(group, index, bit)
    }
}

pub(super) fn entry_key(group: GroupId, index: u64) -> [u8; 10] {
    let mut key = [0; 10];
    key[..2].copy_from_slice(&group.get().to_be_bytes());
    key[2..].copy_from_slice(&index.to_be_bytes());
    key
}

/// Flips bit number `bit`, modulo the length. The checksum guarantees that there is at least one byte.
pub(super) fn flip_bit(stored: &mut [u8], bit: usize) {
    let index = (bit / 8) % stored.len();
    stored[index] ^= 1 << (bit % 8);
}

/// The rows of one keyspace, copied on write.
pub(super) type KeyspaceRows = Arc<BTreeMap<Vec<u8>, Vec<u8>>>;

/// A state store on the simulated disk.
#[derive(Default)]
pub(super) struct StoreState {
    pub(super) keyspaces: Vec<String>,
    pub(super) visible: Vec<KeyspaceRows>,
    pub(super) durable: Vec<KeyspaceRows>,
}

impl StoreState {
    /// Checks that the known keyspaces match and appends new ones.
    pub(super) fn open(&mut self, keyspaces: &[&'static str]) -> io::Result<()> {
        let common_count = self.keyspaces.len().min(keyspaces.len());
        if keyspaces.len() > usize::from(u8::MAX) || self.keyspaces[..common_count] != keyspaces[..common_count] {
            return Err(io::Error::new(io::ErrorKind::InvalidInput, "the state store has other keyspaces"));
        }
        for name in &keyspaces[common_count..] {
            crate::name::validate(name)?;
            self.keyspaces.push((*name).to_owned());
            self.visible.push(KeyspaceRows::default());
            self.durable.push(KeyspaceRows::default());
        }
        Ok(())
    }

    /// Returns the state after a crash.
    pub(super) fn after_crash(&self) -> Self {
        Self { keyspaces: self.keyspaces.clone(), visible: self.durable.clone(), durable: self.durable.clone() }
    }

    pub(super) fn flip_bit(&mut self, keyspace: Keyspace, key: &[u8], bit: usize) -> bool {
        let index = usize::from(keyspace.0);
        let mut exists = false;
        for rows in [self.durable.get_mut(index), self.visible.get_mut(index)].into_iter().flatten() {
            if let Some(stored) = Arc::make_mut(rows).get_mut(key) {
                flip_bit(stored, bit);
                exists = true;
            }
        }
        exists
    }

    pub(super) fn rows(&self, keyspace: Keyspace) -> io::Result<&KeyspaceRows> {
        self.visible.get(usize::from(keyspace.0)).ok_or_else(unknown_keyspace_error)
    }
}

fn unknown_keyspace_error() -> io::Error {
    io::Error::new(io::ErrorKind::InvalidInput, "unknown keyspace")
}

/// Maximum number of queued submissions; further ones are refused.
///
/// Without it, a test that never syncs would grow the queue without bound.
pub const QUEUE_LENGTH_MAX: usize = 1 << 16;

/// State shared by the engine, its log and its state stores.
pub(crate) struct MemoryCore {
    pub(super) state: Mutex<DiskState>,
}

#[derive(Default)]
pub(super) struct DiskState {
    /// Set by a crash. Every later access through this engine fails.
    pub(super) has_crashed: bool,
    pub(super) auto_sync: bool,
    pub(super) fakes_syncs: bool,
    pub(super) is_full: bool,
    /// The number of writes to state stores that succeed before a simulated power cut; `None` if none is planned.
    pub(super) writes_until_power_cut: Option<usize>,
    /// The reason of the first failed write. Once set, the log and all flushes fail until a restart.
    pub(super) failure: Option<String>,
    pub(super) queue: VecDeque<MemorySubmission>,
    pub(super) log: LogState,
    pub(super) stores: BTreeMap<String, StoreState>,
    pub(super) counters: LogCounters,
}

pub(super) struct MemorySubmission {
    pub(super) writes: Vec<LogWrite>,
    pub(super) wants_sync: bool,
    pub(super) on_done: SubmitCallback,
}

impl MemoryCore {
    pub(super) fn submit(&self, submission: MemorySubmission) {
        let mut state = self.state.lock();
        if state.has_crashed {
            drop(state);
            return; // The node has crashed, so the callback is dropped uncalled.
        }
        if let Some(reason) = state.failure.clone() {
            drop(state);
            return (submission.on_done)(Err(io::Error::other(reason)));
        }
        if state.queue.len() >= QUEUE_LENGTH_MAX {
            drop(state);
            return (submission.on_done)(Err(io::Error::new(io::ErrorKind::WouldBlock, "the log's queue is full")));
        }
        state.queue.push_back(submission);
        let auto_sync = state.auto_sync;
        drop(state);
        if auto_sync {
            self.sync_first(usize::MAX);
        }
    }

    pub(super) fn sync_first(&self, count: usize) -> usize {
        let mut state = self.state.lock();
        if state.has_crashed {
            return 0;
        }
        let result = state.check_writable();
        // After a failure every queued submission fails, because callbacks must keep the order of the log.
        let count = if result.is_err() { state.queue.len() } else { count.min(state.queue.len()) };
        let batch: Vec<MemorySubmission> = state.queue.drain(..count).collect();
        if result.is_ok() {
            state.write(&batch);
        }
        drop(state);
        for submission in batch {
            (submission.on_done)(
                result.as_ref().map(|_| ()).map_err(|error| io::Error::new(error.kind(), error.to_string())),
            );
        }
        count
    }
}

impl DiskState {
    pub(super) fn check_alive(&self) -> io::Result<()> {
        if self.has_crashed { Err(io::Error::new(io::ErrorKind::BrokenPipe, "this node has crashed")) } else { Ok(()) }
    }

    /// Returns an error if the disk takes no writes. After the first such error all writes fail until a restart.
    pub(super) fn check_writable(&mut self) -> io::Result<()> {
        self.check_alive()?;
        if let Some(reason) = &self.failure {
            return Err(io::Error::other(reason.clone()));
        }
        if self.is_full {
            self.failure = Some("no space left on the disk".into());
            return Err(io::Error::new(io::ErrorKind::StorageFull, "no space left on the disk"));
        }
        Ok(())
    }

    /// Counts a write to a state store towards [`MemoryEngine::cut_power_after`]. Returns whether it is durable at once.
    pub(super) fn count_write(&mut self) -> io::Result<bool> {
        let Some(remaining) = &mut self.writes_until_power_cut else { return Ok(false) };
        *remaining = remaining.checked_sub(1).ok_or_else(|| io::Error::other("simulated power cut"))?;
        Ok(true)
    }

    pub(super) fn write(&mut self, batch: &[MemorySubmission]) {
        for write in batch.iter().flat_map(|submission| &submission.writes) {
            self.log.write(write);
            if let LogWrite::Append { entries, .. } = write {
                self.counters.entries += entries.len() as u64;
                self.counters.bytes += entries.iter().map(|(_, bytes)| bytes.len() as u64).sum::<u64>();
            }
        }
        if batch.iter().any(|submission| submission.wants_sync) {
            self.counters.syncs += 1;
            if !self.fakes_syncs {
                self.log.sync();
            }
        }
    }
}
