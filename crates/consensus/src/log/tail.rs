//! The part of a group's log that is kept in memory: positions, and the newest entries.
//!
//! Invariant: the cache holds consecutive entries up to the end of the log, and an entry is evicted only once it can be
//! read from disk.

use crate::options::CACHE_BYTES_MAX;
use crate::types::{Entry, LogId, Vote};
use model::codec;
use std::collections::VecDeque;

/// Minimum distance in bytes between two of `LogTail::marks`.
pub(super) const MARK_INTERVAL_BYTES: u64 = 64 * 1024;

/// The part of the log's state that is kept in memory.
#[derive(Default)]
pub(super) struct LogTail {
    pub(super) vote: Option<Vote>,
    pub(super) committed: Option<LogId>,
    /// Whether `committed` has yet to be submitted to the log.
    pub(super) is_committed_unsaved: bool,
    pub(super) purged: Option<LogId>,
    pub(super) last: Option<LogId>,
    /// The first index in the log, or the next index if the log is empty.
    pub(super) first_index: u64,
    /// The newest entries, without gaps, with their encoded sizes.
    cache: VecDeque<(Entry, usize)>,
    cache_bytes: usize,
    /// Entries before this index can be read from disk.
    pub(super) written_end: u64,
    /// Encoded size of all entries seen since the start.
    total_bytes: u64,
    /// Samples of (index, `total_bytes` after that entry), which translate a size to keep into an index to purge.
    marks: VecDeque<(u64, u64)>,
}

impl LogTail {
    /// Creates the tail of a log without entries after `purged`.
    pub(super) fn new(vote: Option<Vote>, committed: Option<LogId>, purged: Option<LogId>) -> Self {
        let first_index = purged.as_ref().map_or(0, |purged| purged.index() + 1);
        Self { vote, committed, purged, last: purged, first_index, written_end: first_index, ..Self::default() }
    }

    pub(super) fn next_index(&self) -> u64 {
        self.last.as_ref().map_or(0, |last| last.index() + 1)
    }

    /// Returns the index of the first entry in memory.
    pub(super) fn first_cached_index(&self) -> u64 {
        self.cache.front().map_or(self.next_index(), |(entry, _)| entry.log_id.index())
    }

    /// Returns entries and their sizes from `next` on, as far as they are in memory. If memory starts later, returns
    /// its first index as the error.
    pub(super) fn cached_entries(&self, next: u64, to: u64, bytes_max: usize) -> Result<Vec<(Entry, usize)>, u64> {
        let first_cached = self.first_cached_index();
        let skipped = next.checked_sub(first_cached).ok_or(first_cached)?;
        let mut batch = Vec::new();
        let mut size_bytes = 0;
        for (entry, entry_bytes) in self.cache.iter().skip(skipped as usize) {
            size_bytes += entry_bytes;
            if entry.log_id.index() >= to || (size_bytes > bytes_max && !batch.is_empty()) {
                break;
            }
            batch.push((entry.clone(), *entry_bytes));
        }
        Ok(batch)
    }

    /// Returns the last index that can be purged while keeping at least `retained_bytes` of entries.
    pub(super) fn purge_limit(&self, retained_bytes: u64) -> Option<u64> {
        let last = self.last.as_ref().map(|last| (last.index(), self.total_bytes));
        let mut marks = last.into_iter().chain(self.marks.iter().rev().copied());
        marks.find(|(_, bytes)| self.total_bytes - bytes >= retained_bytes).map(|(index, _)| index)
    }

    pub(super) fn push(&mut self, entry: Entry, size_bytes: usize) {
        // The log is empty, so this entry becomes its first.
        if self.last == self.purged {
            self.first_index = entry.log_id.index();
        }
        self.last = Some(entry.log_id);
        self.total_bytes += size_bytes as u64;
        if self.total_bytes - self.marks.back().map_or(0, |(_, bytes)| *bytes) >= MARK_INTERVAL_BYTES {
            self.marks.push_back((entry.log_id.index(), self.total_bytes));
        }
        self.cache_bytes += size_bytes;
        self.cache.push_back((entry, size_bytes));
    }

    /// Adds the next entry read from disk after checking its index and term.
    pub(super) fn load_entry(&mut self, index: u64, bytes: &[u8]) -> Result<(), &'static str> {
        let entry: Entry = codec::decode(bytes).map_err(|_| "the entry does not decode")?;
        if index != self.written_end || entry.log_id.index() != index {
            return Err("the entry has the wrong index");
        }
        if self.last.is_some_and(|last| last.committed_leader_id() > entry.log_id.committed_leader_id()) {
            return Err("the term decreases");
        }
        self.push(entry, bytes.len());
        self.written_end = index + 1;
        self.evict();
        Ok(())
    }

    /// Drops entries that are on disk from memory until the cache is within its limit.
    pub(super) fn evict(&mut self) {
        assert!(!self.cache.is_empty() || self.cache_bytes == 0, "an empty cache still counts bytes");
        while self.cache_bytes > CACHE_BYTES_MAX && self.first_cached_index() < self.written_end {
            self.pop_front();
        }
    }

    /// Removes the entries after `last`. The caller lowers `written_end` once they are removed from disk.
    pub(super) fn truncate_after(&mut self, last: Option<LogId>) {
        let first_removed = last.as_ref().map_or(0, |last| last.index() + 1);
        while let Some((_, size_bytes)) = self.cache.pop_back_if(|(entry, _)| entry.log_id.index() >= first_removed) {
            self.cache_bytes -= size_bytes;
        }
        if first_removed < self.next_index() {
            self.last = last.max(self.purged);
        }
        while self.marks.pop_back_if(|(index, _)| *index >= first_removed).is_some() {}
    }

    /// Removes the entries up to `upto`. Returns false if they were removed before.
    pub(super) fn purge(&mut self, upto: LogId) -> bool {
        if self.purged >= Some(upto) {
            return false;
        }
        while self.cache.front().is_some_and(|(entry, _)| entry.log_id.index() <= upto.index()) {
            self.pop_front();
        }
        while self.marks.pop_front_if(|(index, _)| *index <= upto.index()).is_some() {}
        self.purged = Some(upto);
        self.last = self.last.max(Some(upto));
        self.first_index = upto.index() + 1;
        self.written_end = self.written_end.max(self.first_index);
        true
    }

    fn pop_front(&mut self) {
        if let Some((_, size_bytes)) = self.cache.pop_front() {
            self.cache_bytes -= size_bytes;
        }
    }
}
