//! The archive as one node sees it: the committed files, and a buffer of the later events of each stream.
//!
//! This type does no I/O: its owner commits a [`Flush`], and [applies](Archive::apply) each commit.
//!
//! Invariant: a commit lists its files together with the position in each stream, so every event is either in exactly
//! one file or in the buffer.

use crate::ArchiveError;
use crate::damage::Damages;
pub use crate::file::FileEntry;
use crate::file::NewFile;
use crate::layout::{self, Partition, Span};
use crate::open::{Open, sorted};
use crate::row::{self, Entry, Row};
use crate::write::Effort;
use arrow_array::RecordBatch;
use events::RawEvent;
use parking_lot::RwLock;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::sync::Arc;

/// The number of buffered events at which they are written to files.
pub const OPEN_ROWS_MAX: usize = 50_000;
/// The number of events that are converted into columns at a time, which bounds the memory for the conversion.
const BATCH_ROWS: usize = 256;
/// The memory of buffered events at which they are written to files.
pub const OPEN_BYTES_MAX: usize = 64 << 20;
/// With more tenants than this in the buffer, the flush interval grows in proportion, at most tenfold, because each
/// flush writes one file for each tenant.
const OPEN_TENANTS: u64 = 60;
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
    pub fn has(&self, name: &str) -> bool {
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
    pub open: Vec<RecordBatch>,
}

#[derive(Debug, Default)]
pub(crate) struct State {
    pub(crate) files: BTreeMap<Partition, Vec<Arc<FileEntry>>>,
    open: Open,
    committed: Checkpoint,
}

#[derive(Debug, Default)]
pub struct Archive {
    pub(crate) state: RwLock<State>,
    pub(crate) damages: Damages,
}

impl Archive {
    /// Returns the sequence at which to continue reading a stream.
    pub fn next(&self, stream: &str) -> u64 {
        self.state.read().open.next.get(stream).copied().unwrap_or(0)
    }

    /// Returns the last commit that was applied.
    pub fn checkpoint(&self) -> Checkpoint {
        self.state.read().committed.clone()
    }

    /// Adds the event at a position of a stream; `None` only advances the position. Ignores positions already read.
    pub fn take(&self, stream: &str, sequence: u64, entry: Option<Entry>, now_ms: u64) {
        let row = entry.as_ref().map(Row::of);
        self.state.write().open.push(stream, sequence, row, now_ms);
    }

    /// A faster [`Self::append`] for an audit log entry. Its owner is the tenant that it names if that one `exists`,
    /// else the platform.
    pub fn take_audit(&self, stream: &str, sequence: u64, raw: &RawEvent, exists: impl Fn(&str) -> bool, now_ms: u64) {
        let row = Row::of_audit(raw, |name| layout::is_tenant(name) && exists(name), true);
        self.state.write().open.push(stream, sequence, row, now_ms);
    }

    /// Records that a stream has lost its events before `sequence`, which were received before `until_ms`.
    pub fn note_gap(&self, stream: &str, sequence: u64, until_ms: u64) {
        let open = &mut self.state.write().open;
        if open.next.get(stream).is_none_or(|next| *next < sequence) {
            open.gaps.insert(stream.to_owned(), (sequence, until_ms));
        }
    }

    /// Returns the time before which received events may be missing; 0 if none are.
    pub fn complete_since_ms(&self) -> u64 {
        let state = self.state.read();
        state.open.complete_since_ms().max(state.committed.complete_since_ms)
    }

    /// Returns whether the buffer has reached its limit of rows or bytes.
    pub fn is_full(&self) -> bool {
        let open = &self.state.read().open;
        open.len() >= OPEN_ROWS_MAX || open.size_bytes >= OPEN_BYTES_MAX
    }

    /// Returns whether the buffer should be flushed now. `wait_ms` is the flush interval with few tenants.
    pub fn is_due(&self, now_ms: u64, wait_ms: u64) -> bool {
        let is_old = |open: &Open| {
            let age_ms_max = (open.tenants.len() as u64 * wait_ms / OPEN_TENANTS).clamp(wait_ms, 10 * wait_ms);
            open.since_ms.is_some_and(|since_ms| now_ms.abs_diff(since_ms) >= age_ms_max)
        };
        self.is_full() || is_old(&self.state.read().open)
    }

    /// Encodes the buffered events of the tenants that pass `should_store`. They stay in the buffer until the commit is
    /// applied. Returns `None` if no stream has advanced.
    pub fn flush(&self, keeps: impl Fn(&str) -> bool) -> Result<Option<Flush>, ArchiveError> {
        let (rows, checkpoint) = {
            let State { files, open, committed } = &*self.state.read();
            if open.next == committed.next {
                return Ok(None);
            }
            if files.values().map(Vec::len).sum::<usize>() >= FILES_MAX {
                let error = io::Error::new(io::ErrorKind::QuotaExceeded, format!("limit of {FILES_MAX} files reached"));
                return Err(ArchiveError::Disk { path: "the archive".into(), error });
            }
            let complete_since_ms = open.complete_since_ms().max(committed.complete_since_ms);
            let checkpoint = Checkpoint { epoch: committed.epoch + 1, next: open.next.clone(), complete_since_ms };
            (Vec::from_iter(open.rows().filter(|row| keeps(&row.tenant)).cloned()), checkpoint)
        };
        let encode = |((partition, stray), rows): ((Partition, bool), Vec<Arc<Row>>)| {
            let batches = rows.chunks(BATCH_ROWS).map(|rows| row::columns(rows.iter().map(Arc::as_ref)));
            NewFile::encode(partition, stray, Effort::Quick, batches)
        };
        Ok(Some(Flush { files: sorted(&rows).into_iter().map(encode).collect::<Result<_, _>>()?, checkpoint }))
    }

    /// Applies commits as one step, and drops the buffered events that the new files contain.
    pub fn apply(
        &self,
        checkpoint: Checkpoint,
        added: Vec<Arc<FileEntry>>,
        is_removed: Option<&dyn Fn(&FileEntry) -> bool>,
    ) {
        let State { files, open, committed } = &mut *self.state.write();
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
            open.drop_before(&checkpoint.next);
        }
        *committed = checkpoint;
    }

    /// Returns the current events of some tenants and a span.
    pub fn snapshot(&self, tenants: &Tenants, span: Span) -> Snapshot {
        let (files, entries) = {
            let state = self.state.read();
            let wanted = state.files.iter().filter(|(partition, _)| tenants.has(&partition.tenant));
            let files =
                wanted.flat_map(|(_, files)| files.iter().filter(|file| file.may_hold(span)).cloned()).collect();
            let wanted = |entry: &&Arc<Row>| tenants.has(&entry.tenant) && span.contains(entry.time_ms);
            (files, state.open.rows().filter(wanted).cloned().collect::<Vec<_>>())
        };
        let open = sorted(&entries).into_values().map(|entries| row::columns(entries.iter().map(Arc::as_ref)));
        let open = open.map(|batch| row::completed(batch).expect("the rows were made of valid entries")).collect();
        Snapshot { files, open }
    }

    /// Returns the tenants that may have events in a span.
    pub fn tenants(&self, span: Span) -> BTreeSet<Arc<str>> {
        let state = self.state.read();
        let holds = |files: &Vec<Arc<FileEntry>>| files.iter().any(|file| file.may_hold(span));
        let files = state.files.iter().filter(|(_, files)| holds(files)).map(|(partition, _)| &partition.tenant);
        let open = state.open.rows().filter(|entry| span.contains(entry.time_ms));
        files.chain(open.map(|entry| &entry.tenant)).cloned().collect()
    }

    pub fn files(&self) -> Vec<Arc<FileEntry>> {
        self.state.read().files.values().flatten().cloned().collect()
    }

    /// Returns the number of events that are not in a file yet.
    pub fn open_rows(&self) -> usize {
        self.state.read().open.len()
    }

    /// Remembers a broken file, which is skipped and listed until it is removed.
    pub fn report_broken(&self, path: &str, reason: &str) {
        self.damages.report(path.as_ref(), reason);
    }

    /// Turns the error of a broken file into `None`, and remembers the file. Other errors are passed on.
    pub fn skip_broken<T>(&self, read: Result<T, ArchiveError>) -> Result<Option<T>, ArchiveError> {
        if let Err(ArchiveError::Broken { path, reason }) = &read {
            self.report_broken(path, reason);
            return Ok(None);
        }
        read.map(Some)
    }

    /// Returns the broken files, each with the reason.
    pub fn broken(&self) -> BTreeMap<std::path::PathBuf, String> {
        self.damages.among(|| self.files())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::row::tests::entry;

    const STREAM: &str = "events/eu";

    fn take(archive: &Archive, tenant: &str, sequence: u64) {
        archive.take(STREAM, sequence, Some(entry(tenant, sequence, 1_000, r#"{"message":"x"}"#)), 0);
    }

    fn commit(flush: &Flush, to: &Archive) {
        to.apply(flush.checkpoint.clone(), flush.files.iter().map(NewFile::in_memory).collect(), None);
    }

    #[test]
    fn the_events_of_many_tenants_wait_longer_for_their_files() {
        let archive = Archive::default();
        let mut sequence = 0;
        for (tenants, age_ms) in [(2, 60_000), (700, 600_000), (100, 100_000), (200, 200_000)] {
            for tenant in 0..tenants {
                take(&archive, &format!("tenant{tenant}"), sequence);
                sequence += 1;
            }
            assert!(!archive.is_due(age_ms - 1, 60_000) && archive.is_due(age_ms, 60_000), "{tenants}");
            commit(&archive.flush(|_| true).unwrap().unwrap(), &archive);
        }
        assert_eq!(archive.files().len(), FILES_MAX + 2);
        take(&archive, "acme", sequence);
        assert!(matches!(archive.flush(|_| true), Err(ArchiveError::Disk { .. })), "there are too many files");
    }

    #[test]
    fn a_commit_of_another_node_replaces_the_open_events_that_it_has() {
        let writer = Archive::default();
        let ahead = Archive::default();
        let behind = Archive::default();
        for (archive, count) in [(&writer, 5), (&ahead, 8), (&behind, 2)] {
            (0..count).for_each(|sequence| take(archive, "acme", sequence));
        }
        // The log has dropped the events that the writer has stored.
        behind.note_gap(STREAM, 5, 1_000);
        let flush = writer.flush(|_| true).unwrap().unwrap();
        for (archive, open, next) in [(&writer, 0, 5), (&ahead, 3, 8), (&behind, 0, 5)] {
            commit(&flush, archive);
            assert_eq!((archive.open_rows(), archive.next(STREAM), archive.complete_since_ms()), (open, next, 0));
        }
    }
}
