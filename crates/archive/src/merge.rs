//! A k-way merge of the sorted files and batches of a snapshot by event time. Files are opened as late as possible.
//! Each open file and each batch of events from memory is a run, and a heap holds the next event of each.

use crate::archive::{FileEntry, Snapshot};
use crate::audit::AuditScope;
use crate::layout::Span;
use crate::query::SearchProgress;
use crate::read::{Batches, FileReader};
use crate::row::{ArchivedEvent, RAW_COLUMNS, raw_events, schema};
use arrow_array::cast::AsArray as _;
use arrow_array::types::TimestampMillisecondType;
use arrow_array::{Array as _, RecordBatch};
use events::SourceKind;
use std::cmp::Reverse;
use std::collections::{BinaryHeap, VecDeque};
use std::sync::Arc;

/// Iterates over the events of a span in order. Broken files are skipped and recorded in the progress.
pub struct EventMerger<'a> {
    span: Span,
    /// The audit log entries that may be read.
    audit: &'a AuditScope,
    progress: &'a SearchProgress,
    /// Files that are not open yet, by the earliest timestamp they may contain, the latest first.
    unopened: Vec<(u64, Arc<FileEntry>)>,
    runs: Vec<SortedRun>,
    /// A min-heap with the next event of each run that has one.
    heads: BinaryHeap<Reverse<HeapEntry>>,
}

/// An event's sort key (time, stream, sequence), and the index of its run in `runs`.
type HeapEntry = ((u64, String, u64), usize);

/// A sorted run: a file or batch that is being read.
#[derive(Default)]
struct SortedRun {
    /// The entry keeps the file from being removed.
    _entry: Option<Arc<FileEntry>>,
    /// Whether audit log entries are left out, because the caller may read none of this tenant's.
    skip_audit: bool,
    /// The file and its unread row groups; `None` for a batch of buffered events.
    source: Option<(FileReader, VecDeque<usize>)>,
    batches: Option<Batches>,
    events: VecDeque<ArchivedEvent>,
}

impl<'a> EventMerger<'a> {
    /// Creates an iterator over the events of a snapshot that lie in a span.
    pub fn new(snapshot: Snapshot, span: Span, audit: &'a AuditScope, progress: &'a SearchProgress) -> Self {
        let mut merger =
            Self { span, audit, progress, unopened: Vec::new(), runs: Vec::new(), heads: BinaryHeap::new() };
        for entry in snapshot.files {
            // A stray file may hold events of any age, so its earliest timestamp is read from the file.
            let first_ms = if entry.name.stray { first_time_ms(&entry) } else { Some(entry.partition.span().from_ms) };
            merger.unopened.push((first_ms.unwrap_or(0), entry));
        }
        merger.unopened.sort_by_key(|(first_ms, entry)| (Reverse(*first_ms), Reverse(entry.name.epoch)));
        for batch in snapshot.buffered {
            SearchProgress::increment(&progress.rows_read, batch.num_rows());
            let events = raw_events(&batch).unwrap_or_default().into();
            // No batch has rows of two tenants.
            let skip_audit = batch_tenant(&batch).is_none_or(|tenant| !audit.allows_any(tenant));
            merger.add(SortedRun { events, skip_audit, ..SortedRun::default() });
        }
        merger
    }

    fn add(&mut self, mut run: SortedRun) {
        if let Some(key) = self.peek_key(&mut run) {
            self.heads.push(Reverse((key, self.runs.len())));
            self.runs.push(run);
        }
    }

    /// Returns the sort key of a run's next event in the span. Reads further batches if needed.
    fn peek_key(&self, run: &mut SortedRun) -> Option<(u64, String, u64)> {
        loop {
            while let Some(event) = run.events.front() {
                let is_skipped = run.skip_audit && event.raw.source == SourceKind::Audit;
                if self.span.contains(event.time_ms) && !is_skipped {
                    let (time_ms, stream, sequence) = event.sort_key();
                    return Some((time_ms, stream.to_owned(), sequence));
                }
                run.events.pop_front();
            }
            if !self.read_batch(run) {
                return None;
            }
        }
    }

    /// Reads a run's next batch. Returns false at the end.
    fn read_batch(&self, run: &mut SortedRun) -> bool {
        let Some((reader, groups)) = &mut run.source else { return false };
        loop {
            // `Ok(None)`: the row group was used up and the next one is open now, so the loop tries again.
            let next = match run.batches.as_mut().and_then(Iterator::next) {
                Some(batch) => batch.map(Some),
                None => match groups.pop_front() {
                    Some(group) => reader.read_stored(group, &raw_column_indexes(), None).map(|batches| {
                        run.batches = Some(batches);
                        None
                    }),
                    None => return false,
                },
            };
            match next {
                Ok(Some(batch)) => {
                    SearchProgress::increment(&self.progress.rows_read, batch.num_rows());
                    run.events = raw_events(&batch).unwrap_or_default().into();
                    return true;
                }
                Ok(None) => {}
                Err(error) => {
                    self.progress.record_skipped(&error);
                    run.source = None;
                    return false;
                }
            }
        }
    }

    fn open_file(&mut self, entry: Arc<FileEntry>) {
        SearchProgress::increment(&self.progress.files_done, 1);
        let reader = FileReader::open(&entry).and_then(|reader| Ok((reader.row_groups(None)?, reader)));
        match reader {
            Ok((groups, reader)) => {
                let source = Some((reader, groups.into()));
                let skip_audit = !self.audit.allows_any(&entry.partition.tenant);
                self.add(SortedRun { _entry: Some(entry), skip_audit, source, ..SortedRun::default() });
            }
            Err(error) => self.progress.record_skipped(&error),
        }
    }
}

fn batch_tenant(batch: &RecordBatch) -> Option<&str> {
    let column = batch.column_by_name("tenant")?.as_string_opt::<i32>()?;
    (!column.is_empty()).then(|| column.value(0))
}

fn raw_column_indexes() -> Vec<usize> {
    RAW_COLUMNS.iter().map(|name| schema().index_of(name).expect("a column of the schema")).collect()
}

/// Returns the time of a file's first event, which is its earliest, because files are sorted.
fn first_time_ms(entry: &FileEntry) -> Option<u64> {
    let reader = FileReader::open(entry).ok()?;
    let time = schema().index_of("time").ok()?;
    let batch = reader.read(*reader.row_groups(None).ok()?.first()?, &[time], None).ok()?.next()?.ok()?;
    let column = batch.column(0).as_primitive_opt::<TimestampMillisecondType>()?;
    (batch.num_rows() > 0).then(|| column.value(0).cast_unsigned())
}

impl Iterator for EventMerger<'_> {
    type Item = ArchivedEvent;
    fn next(&mut self) -> Option<ArchivedEvent> {
        loop {
            let next_ms = self.heads.peek().map(|Reverse(((time_ms, ..), _))| *time_ms);
            // Files that may hold an event as early as the next one or earlier are opened first.
            match self.unopened.last() {
                Some((first_ms, _)) if next_ms.is_none_or(|next_ms| *first_ms <= next_ms) => {
                    let (_, entry) = self.unopened.pop()?;
                    self.open_file(entry);
                }
                _ => break,
            }
        }
        let Reverse((_, index)) = self.heads.pop()?;
        // A run that has ended is not put back, which releases its file.
        let mut run = std::mem::take(&mut self.runs[index]);
        let event = run.events.pop_front()?;
        if let Some(key) = self.peek_key(&mut run) {
            self.heads.push(Reverse((key, index)));
            self.runs[index] = run;
        }
        Some(event)
    }
}
