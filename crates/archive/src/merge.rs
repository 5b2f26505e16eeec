//! A k-way merge of the sorted files and batches of a snapshot by event time. Files are opened as late as possible.
//! Each open file and each batch of events from memory is a run, and a heap holds the next event of each.

use crate::archive::{FileEntry, Snapshot};
use crate::audit::Audit;
use crate::layout::Span;
use crate::question::Progress;
use crate::read::{Batches, Opened};
use crate::row::{ArchivedEvent, RAW_COLUMNS, raw_events, schema};
use arrow_array::cast::AsArray as _;
use arrow_array::types::TimestampMillisecondType;
use arrow_array::{Array as _, RecordBatch};
use events::SourceKind;
use std::cmp::Reverse;
use std::collections::{BinaryHeap, VecDeque};
use std::sync::Arc;

/// Iterates over the events of a span in order. Broken files are skipped and recorded in the progress.
pub struct Merge<'a> {
    span: Span,
    /// The audit log entries that may be read.
    audit: &'a Audit,
    progress: &'a Progress,
    /// Files that are not open yet, by the earliest timestamp they may contain, the latest first.
    unopened: Vec<(u64, Arc<FileEntry>)>,
    runs: Vec<Run>,
    /// A min-heap with the next event of each run that has one.
    heads: BinaryHeap<Reverse<HeapEntry>>,
}

/// An event's sort key (time, stream, sequence), and the index of its run in `runs`.
type HeapEntry = ((u64, String, u64), usize);

/// A sorted run: a file or batch that is being read.
#[derive(Default)]
struct Run {
    /// The entry keeps the file from being removed.
    _entry: Option<Arc<FileEntry>>,
    /// Whether audit log entries are left out, because the caller may read none of this tenant's.
    no_audit: bool,
    /// The file and its unread row groups; `None` for a batch of buffered events.
    source: Option<(Opened, VecDeque<usize>)>,
    batches: Option<Batches>,
    events: VecDeque<ArchivedEvent>,
}

impl<'a> Merge<'a> {
    /// Creates an iterator over the events of a snapshot that lie in a span.
    pub fn new(snapshot: Snapshot, span: Span, audit: &'a Audit, progress: &'a Progress) -> Self {
        let mut merge =
            Self { span, audit, progress, unopened: Vec::new(), runs: Vec::new(), heads: BinaryHeap::new() };
        for entry in snapshot.files {
            // A stray file may hold events of any age, so its earliest timestamp is read from the file.
            let first_ms = if entry.name.stray { first_time_ms(&entry) } else { Some(entry.partition.span().from_ms) };
            merge.unopened.push((first_ms.unwrap_or(0), entry));
        }
        merge.unopened.sort_by_key(|(first_ms, entry)| (Reverse(*first_ms), Reverse(entry.name.epoch)));
        for batch in snapshot.open {
            Progress::count(&progress.rows_read, batch.num_rows());
            let events = raw_events(&batch).unwrap_or_default().into();
            // No batch has rows of two tenants.
            let no_audit = tenant_of(&batch).is_none_or(|tenant| !audit.has_some(tenant));
            merge.add(Run { events, no_audit, ..Run::default() });
        }
        merge
    }

    fn add(&mut self, mut run: Run) {
        if let Some(key) = self.peek_key(&mut run) {
            self.heads.push(Reverse((key, self.runs.len())));
            self.runs.push(run);
        }
    }

    /// Returns the sort key of a run's next event in the span. Reads further batches if needed.
    fn peek_key(&self, run: &mut Run) -> Option<(u64, String, u64)> {
        loop {
            while let Some(event) = run.events.front() {
                let is_left_out = run.no_audit && event.raw.source == SourceKind::Audit;
                if self.span.contains(event.time_ms) && !is_left_out {
                    let (time_ms, stream, sequence) = event.order();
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
    fn read_batch(&self, run: &mut Run) -> bool {
        let Some((opened, groups)) = &mut run.source else { return false };
        loop {
            // `Ok(None)`: the row group was used up and the next one is open now, so the loop tries again.
            let next = match run.batches.as_mut().and_then(Iterator::next) {
                Some(batch) => batch.map(Some),
                None => match groups.pop_front() {
                    Some(group) => opened.stored(group, &columns(), None).map(|batches| {
                        run.batches = Some(batches);
                        None
                    }),
                    None => return false,
                },
            };
            match next {
                Ok(Some(batch)) => {
                    Progress::count(&self.progress.rows_read, batch.num_rows());
                    run.events = raw_events(&batch).unwrap_or_default().into();
                    return true;
                }
                Ok(None) => {}
                Err(error) => {
                    self.progress.skip(&error);
                    run.source = None;
                    return false;
                }
            }
        }
    }

    fn open_file(&mut self, entry: Arc<FileEntry>) {
        Progress::count(&self.progress.files_done, 1);
        let opened = Opened::open(&entry).and_then(|opened| Ok((opened.groups(None)?, opened)));
        match opened {
            Ok((groups, opened)) => {
                let source = Some((opened, groups.into()));
                let no_audit = !self.audit.has_some(&entry.partition.tenant);
                self.add(Run { _entry: Some(entry), no_audit, source, ..Run::default() });
            }
            Err(error) => self.progress.skip(&error),
        }
    }
}

fn tenant_of(batch: &RecordBatch) -> Option<&str> {
    let column = batch.column_by_name("tenant")?.as_string_opt::<i32>()?;
    (!column.is_empty()).then(|| column.value(0))
}

fn columns() -> Vec<usize> {
    RAW_COLUMNS.iter().map(|name| schema().index_of(name).expect("a column of the schema")).collect()
}

/// Returns the time of a file's first event, which is its earliest, because files are sorted.
fn first_time_ms(entry: &FileEntry) -> Option<u64> {
    let opened = Opened::open(entry).ok()?;
    let time = schema().index_of("time").ok()?;
    let batch = opened.read(*opened.groups(None).ok()?.first()?, &[time], None).ok()?.next()?.ok()?;
    let column = batch.column(0).as_primitive_opt::<TimestampMillisecondType>()?;
    (batch.num_rows() > 0).then(|| column.value(0).cast_unsigned())
}

impl Iterator for Merge<'_> {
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
