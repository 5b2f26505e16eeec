//! Records the keys of a partition that are written while it is exported. They are only in memory: a new leader
//! compares all rows.
//!
//! Invariant: every write to the partition is in the tap until it is taken for sending; if the tap cannot hold one, the
//! export fails.

use super::rows::{RowRange, row_owner};
use crate::command::partition::MoveAttempt;
use crate::keys;
use std::collections::BTreeMap;
use storage::batch::Update;
use storage::{Batch, Keyspace};

/// The memory for keys and ranges, in bytes. If the copy falls further behind the writes, the attempt fails.
const MEMORY_BYTES_MAX: usize = 32 << 20;
/// An estimate of the memory for a key beside its own bytes.
const ENTRY_BYTES: usize = 96;
const BACKLOG_BYTES_MAX: usize = 4 << 20;

/// The keys and ranges that an export has to send again.
pub(crate) struct WriteTap {
    pub(crate) attempt: MoveAttempt,
    partitions: u16,
    /// The written keys, each with the size of its last value.
    keys: BTreeMap<(Keyspace, Vec<u8>), usize>,
    ranges: Vec<RowRange>,
    memory_bytes: usize,
    /// The size of the rows that have to be sent.
    pub(crate) backlog_bytes: usize,
    /// The backlog above which the leader delays writes.
    pub(crate) backlog_bytes_max: usize,
    /// The size of the rows that were scanned or compared so far.
    pub(crate) scanned_bytes: u64,
}

impl WriteTap {
    pub(crate) fn new(attempt: MoveAttempt, partitions: u16) -> Self {
        Self {
            attempt,
            partitions,
            keys: BTreeMap::new(),
            ranges: Vec::new(),
            memory_bytes: 0,
            backlog_bytes: 0,
            scanned_bytes: 0,
            backlog_bytes_max: BACKLOG_BYTES_MAX,
        }
    }

    /// Records the partition's writes in a batch. Returns false if the copy cannot follow them.
    pub(crate) fn record(&mut self, batch: &Batch) -> bool {
        for (keyspace, key, update) in batch.writes() {
            if !row_owner(keyspace, key).is_some_and(|owner| owner.moves_with(self.attempt.partition, self.partitions))
            {
                continue;
            }
            match update {
                // The target would have to read the whole range in one command, for its hashes.
                Update::DeleteTo(_) if keyspace == keys::DATA => return false,
                Update::DeleteTo(to) => {
                    self.memory_bytes += ENTRY_BYTES + key.len() + to.len();
                    self.ranges.push((keyspace, key.to_vec(), to.to_vec()));
                }
                Update::Put(_) | Update::Delete => {
                    let size_bytes = key.len() + update.value().map_or(0, <[u8]>::len);
                    self.backlog_bytes += size_bytes;
                    match self.keys.insert((keyspace, key.to_vec()), size_bytes) {
                        Some(previous_bytes) => self.backlog_bytes -= previous_bytes,
                        None => self.memory_bytes += ENTRY_BYTES + key.len(),
                    }
                }
            }
        }
        self.memory_bytes <= MEMORY_BYTES_MAX
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.keys.is_empty() && self.ranges.is_empty()
    }

    /// Takes all deleted ranges, and keys whose rows have about this size. Thus no key that was written after the
    /// deletion of its range is sent before that deletion.
    pub(crate) fn take(&mut self, size_bytes: usize) -> (Vec<RowRange>, Vec<(Keyspace, Vec<u8>)>) {
        let ranges = std::mem::take(&mut self.ranges);
        let mut keys = Vec::new();
        self.memory_bytes -= ranges.iter().map(|(_, from, to)| ENTRY_BYTES + from.len() + to.len()).sum::<usize>();
        let remaining_bytes = self.backlog_bytes.saturating_sub(size_bytes);
        while self.backlog_bytes > remaining_bytes
            && let Some((key, row_bytes)) = self.keys.pop_first()
        {
            self.backlog_bytes -= row_bytes;
            self.memory_bytes -= ENTRY_BYTES + key.1.len();
            keys.push(key);
        }
        // The loop above goes by the backlog, so a key that it does not count would never be sent.
        assert_eq!(self.keys.is_empty(), self.backlog_bytes == 0, "backlog size disagrees with the recorded keys");
        assert_eq!(self.is_empty(), self.memory_bytes == 0, "memory size disagrees with the recorded keys and ranges");
        (ranges, keys)
    }
}
