//! The archive as one node sees it: the committed files, and a buffer of the later events of each stream.
//!
//! This type does no I/O: its owner commits a [`Flush`], and [applies](Archive::apply) each commit.
//!
//! Invariant: a commit lists its files together with the position in each stream, so every event is either in exactly
//! one file or in the buffer.

use crate::ArchiveError;
use crate::broken_files::BrokenFiles;
use crate::buffer::{EventBuffer, group_by_file};
pub use crate::file::FileEntry;
use crate::file::NewFile;
use crate::layout::{self, Partition, Span};
use crate::row::{self, ArchiveEntry, Row};
use crate::write::CompressionLevel;
use arrow_array::RecordBatch;
use events::RawEvent;
use parking_lot::RwLock;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::sync::Arc;

/// The number of buffered events at which they are written to files.
pub const BUFFER_ROWS_MAX: usize = 50_000;
/// The number of events that are converted into columns at a time, which bounds the memory for the conversion.
const BATCH_ROWS: usize = 256;
/// The memory of buffered events at which they are written to files.
pub const BUFFER_BYTES_MAX: usize = 64 << 20;
/// With more tenants than this in the buffer, the flush interval grows in proportion, at most tenfold, because each
/// flush writes one file for each tenant.
const SLOW_FLUSH_TENANTS: u64 = 60;
/// The largest number of files. Beyond it nothing is written until some are merged or removed.
const FILES_MAX: usize = if cfg!(test) { 1_000 } else { 4_000_000 };

/// The next sequence number to read in each stream.
pub type Positions = BTreeMap<String, u64>;

/// Returns whether `positions` are at least as far as `other` in every stream.
pub fn covers(positions: &Positions, other: &Positions) -> bool {
    other.iter().all(|(stream, next)| positions.get(stream).unwrap_or(&0) >= next)
}

/// The state of an archive after a commit.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Checkpoint {
    /// The number of the commit; 0 before the first.
    pub epoch: u64,
    /// The first sequence of each stream that is not in a file.
    pub next: Positions,
    /// The time before which received events may be missing; 0 if none are.
    pub complete_since_ms: u64,
}

/// The buffered events encoded as files, with the checkpoint of the commit that stores them.
pub struct Flush {
    pub files: Vec<NewFile>,
    pub checkpoint: Checkpoint,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Tenants {
    /// Every tenant, for users of the platform.
    All,
    Only(BTreeSet<Arc<str>>),
}

impl Tenants {
    pub fn one(name: &str) -> Self {
        Self::Only(BTreeSet::from([name.into()]))
    }
    pub fn none() -> Self {
        Self::Only(BTreeSet::new())
    }
    pub fn contains(&self, name: &str) -> bool {
        match self {
            Self::All => true,
            Self::Only(names) => names.contains(name),
        }
    }
}

/// A consistent view of the events of some tenants and a span.
#[derive(Clone, Debug, Default)]
pub struct Snapshot {
    /// The files, by tenant and hour.
    pub files: Vec<Arc<FileEntry>>,
    /// The events that are not in a file yet, sorted. No batch has rows of two tenants.
    pub buffered: Vec<RecordBatch>,
}

#[derive(Debug, Default)]
pub(crate) struct ArchiveState {
    pub(crate) files: BTreeMap<Partition, Vec<Arc<FileEntry>>>,
    buffer: EventBuffer,
    committed: Checkpoint,
}

#[derive(Debug, Default)]
pub struct Archive {
    pub(crate) state: RwLock<ArchiveState>,
    pub(crate) broken_files: BrokenFiles,
}

impl Archive {
    /// Returns the sequence at which to continue reading a stream.
    pub fn next_sequence(&self, stream: &str) -> u64 {
        self.state.read().buffer.next.get(stream).copied().unwrap_or(0)
    }

    /// Returns the last commit that was applied.
    pub fn checkpoint(&self) -> Checkpoint {
        self.state.read().committed.clone()
    }

    /// Adds the event at a position of a stream; `None` only advances the position. Ignores positions already read.
    pub fn append(&self, stream: &str, sequence: u64, entry: Option<ArchiveEntry>, now_ms: u64) {
        let row = entry.as_ref().map(Row::from_entry);
        self.state.write().buffer.push(stream, sequence, row, now_ms);
    }

    /// A faster [`Self::append`] for an audit log entry. The entry belongs to the tenant that it names if `exists`
    /// accepts that tenant, and otherwise to the platform.
    pub fn append_audit(
        &self,
        stream: &str,
        sequence: u64,
        raw: &RawEvent,
        exists: impl Fn(&str) -> bool,
        now_ms: u64,
    ) {
        let row = Row::from_audit(raw, |name| layout::is_valid_tenant_name(name) && exists(name), true);
        self.state.write().buffer.push(stream, sequence, row, now_ms);
    }

    /// Records that a stream has lost its events before `sequence`, which were received before `until_ms`.
    pub fn record_gap(&self, stream: &str, sequence: u64, until_ms: u64) {
        let buffer = &mut self.state.write().buffer;
        if buffer.next.get(stream).is_none_or(|next| *next < sequence) {
            buffer.gaps.insert(stream.to_owned(), (sequence, until_ms));
        }
    }

    /// Returns the time before which received events may be missing; 0 if none are.
    pub fn complete_since_ms(&self) -> u64 {
        let state = self.state.read();
        state.buffer.complete_since_ms().max(state.committed.complete_since_ms)
    }

    /// Returns whether the buffer has reached its limit of rows or bytes.
    pub fn is_buffer_full(&self) -> bool {
        let buffer = &self.state.read().buffer;
        buffer.len() >= BUFFER_ROWS_MAX || buffer.size_bytes >= BUFFER_BYTES_MAX
    }

    /// Returns whether the buffer should be flushed now. `wait_ms` is the flush interval with few tenants.
    pub fn is_flush_due(&self, now_ms: u64, wait_ms: u64) -> bool {
        let is_old = |buffer: &EventBuffer| {
            let age_ms_max = (buffer.tenants.len() as u64 * wait_ms / SLOW_FLUSH_TENANTS).clamp(wait_ms, 10 * wait_ms);
            buffer.oldest_ms.is_some_and(|since_ms| now_ms.abs_diff(since_ms) >= age_ms_max)
        };
        self.is_buffer_full() || is_old(&self.state.read().buffer)
    }

    /// Encodes the buffered events of the tenants that pass `should_store`. They stay in the buffer until the commit is
    /// applied. Returns `None` if no stream has advanced.
    pub fn flush(&self, should_store: impl Fn(&str) -> bool) -> Result<Option<Flush>, ArchiveError> {
        let (rows, checkpoint) = {
            let ArchiveState { files, buffer, committed } = &*self.state.read();
            if buffer.next == committed.next {
                return Ok(None);
            }
            if files.values().map(Vec::len).sum::<usize>() >= FILES_MAX {
                let error = io::Error::new(io::ErrorKind::QuotaExceeded, format!("limit of {FILES_MAX} files reached"));
                return Err(ArchiveError::Disk { path: "the archive".into(), error });
            }
            let complete_since_ms = buffer.complete_since_ms().max(committed.complete_since_ms);
            let checkpoint = Checkpoint { epoch: committed.epoch + 1, next: buffer.next.clone(), complete_since_ms };
            (Vec::from_iter(buffer.rows().filter(|row| should_store(&row.tenant)).cloned()), checkpoint)
        };
        let encode = |((partition, stray), rows): ((Partition, bool), Vec<Arc<Row>>)| {
            let batches = rows.chunks(BATCH_ROWS).map(|rows| row::rows_to_batch(rows.iter().map(Arc::as_ref)));
            NewFile::encode(partition, stray, CompressionLevel::Fast, batches)
        };
        Ok(Some(Flush { files: group_by_file(&rows).into_iter().map(encode).collect::<Result<_, _>>()?, checkpoint }))
    }

    /// Applies commits as one step, and drops the buffered events that the new files contain.
    pub fn apply(
        &self,
        checkpoint: Checkpoint,
        added: Vec<Arc<FileEntry>>,
        is_removed: Option<&dyn Fn(&FileEntry) -> bool>,
    ) {
        let ArchiveState { files, buffer, committed } = &mut *self.state.write();
        if let Some(is_removed) = is_removed {
            files.retain(|_, files| {
                files.retain(|file| !is_removed(file));
                !files.is_empty()
            });
        }
        for file in added {
            files.entry(file.partition.clone()).or_default().push(file);
        }
        if checkpoint.next != committed.next {
            buffer.drop_before(&checkpoint.next);
        }
        *committed = checkpoint;
    }

    /// Returns the current events of some tenants and a span.
    pub fn snapshot(&self, tenants: &Tenants, span: Span) -> Snapshot {
        let (files, rows) = {
            let state = self.state.read();
            let selected = state.files.iter().filter(|(partition, _)| tenants.contains(&partition.tenant));
            let files =
                selected.flat_map(|(_, files)| files.iter().filter(|file| file.may_contain(span)).cloned()).collect();
            let selected = |entry: &&Arc<Row>| tenants.contains(&entry.tenant) && span.contains(entry.time_ms);
            (files, state.buffer.rows().filter(selected).cloned().collect::<Vec<_>>())
        };
        let buffered = group_by_file(&rows).into_values().map(|rows| row::rows_to_batch(rows.iter().map(Arc::as_ref)));
        let buffered =
            buffered.map(|batch| row::fill_audit_fields(batch).expect("the rows were made of valid entries")).collect();
        Snapshot { files, buffered }
    }

    /// Returns the tenants that may have events in a span.
    pub fn tenants(&self, span: Span) -> BTreeSet<Arc<str>> {
        let state = self.state.read();
        let overlaps = |files: &Vec<Arc<FileEntry>>| files.iter().any(|file| file.may_contain(span));
        let files = state.files.iter().filter(|(_, files)| overlaps(files)).map(|(partition, _)| &partition.tenant);
        let buffered = state.buffer.rows().filter(|entry| span.contains(entry.time_ms));
        files.chain(buffered.map(|entry| &entry.tenant)).cloned().collect()
    }

    pub fn files(&self) -> Vec<Arc<FileEntry>> {
        self.state.read().files.values().flatten().cloned().collect()
    }

    /// Returns the number of events that are not in a file yet.
    pub fn buffered_rows(&self) -> usize {
        self.state.read().buffer.len()
    }

    /// Remembers a broken file, which is skipped and listed until it is removed.
    pub fn report_broken(&self, path: &str, reason: &str) {
        self.broken_files.report(path.as_ref(), reason);
    }

    /// Turns the error of a broken file into `None`, and remembers the file. Other errors are passed on.
    pub fn skip_broken<T>(&self, result: Result<T, ArchiveError>) -> Result<Option<T>, ArchiveError> {
        if let Err(ArchiveError::Broken { path, reason }) = &result {
            self.report_broken(path, reason);
            return Ok(None);
        }
        result.map(Some)
    }

    /// Returns the broken files, each with the reason.
    pub fn broken_files(&self) -> BTreeMap<std::path::PathBuf, String> {
        self.broken_files.prune_and_list(|| self.files())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::row::tests::entry;

    const STREAM: &str = "events/eu";

    fn append_event(archive: &Archive, tenant: &str, sequence: u64) {
        archive.append(STREAM, sequence, Some(entry(tenant, sequence, 1_000, r#"{"message":"x"}"#)), 0);
    }

    fn apply_flush(flush: &Flush, archive: &Archive) {
        archive.apply(flush.checkpoint.clone(), flush.files.iter().map(NewFile::to_memory_entry).collect(), None);
    }

    #[test]
    fn flush_interval_grows_with_tenant_count() {
        let archive = Archive::default();
        let mut sequence = 0;
        for (tenants, age_ms) in [(2, 60_000), (700, 600_000), (100, 100_000), (200, 200_000)] {
            for tenant in 0..tenants {
                append_event(&archive, &format!("tenant{tenant}"), sequence);
                sequence += 1;
            }
            assert!(!archive.is_flush_due(age_ms - 1, 60_000) && archive.is_flush_due(age_ms, 60_000), "{tenants}");
            apply_flush(&archive.flush(|_| true).unwrap().unwrap(), &archive);
        }
        assert_eq!(archive.files().len(), FILES_MAX + 2);
        append_event(&archive, "acme", sequence);
        assert!(matches!(archive.flush(|_| true), Err(ArchiveError::Disk { .. })), "there are too many files");
    }

    #[test]
    fn commit_by_another_node_removes_archived_events_from_buffer() {
        let writer = Archive::default();
        let ahead = Archive::default();
        let behind = Archive::default();
        for (archive, count) in [(&writer, 5), (&ahead, 8), (&behind, 2)] {
            (0..count).for_each(|sequence| append_event(archive, "acme", sequence));
        }
        // The log has dropped the events that the writer has stored.
        behind.record_gap(STREAM, 5, 1_000);
        let flush = writer.flush(|_| true).unwrap().unwrap();
        for (archive, buffered, next) in [(&writer, 0, 5), (&ahead, 3, 8), (&behind, 0, 5)] {
            apply_flush(&flush, archive);
            assert_eq!(
                (archive.buffered_rows(), archive.next_sequence(STREAM), archive.complete_since_ms()),
                (buffered, next, 0)
            );
        }
    }
}
