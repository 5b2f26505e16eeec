//! Reads a large table on several threads, each a part of its keys.
//!
//! The parts depend on the files of storage, and thus on hidden data. So their rows are cut into batches again, at the
//! places where one thread would end them: those decide how sums are rounded, and how many rows count as read.

use super::rows::{BATCH_RECORDS_MAX, Source, is_full, remaining_keys, successor};
use crate::records::report::copy_target;
use api::ApiResult;
use machine::reads::reader::Reader;
use model::sql::{Batch, Scan};
use replica::problems::internal;
use std::collections::VecDeque;
use std::ops::{ControlFlow, Range};
use std::sync::Arc;
use std::thread::{self, Scope, ScopedJoinHandle};

/// The program aggregates on one thread, which more readers than this only keep waiting.
const THREADS_MAX: usize = 4;
/// The estimated size of stored records above which a part is halved.
const PART_BYTES: u64 = 2 << 20;
/// The size of cells and keys at which a thread leaves the rest of its part, because the estimate was wrong.
const READ_BYTES_MAX: usize = 2 << 20;

/// The first key, and the one after the last.
type Keys = (String, Option<String>);

/// The rows that one thread has read.
#[derive(Default)]
struct Part {
    cells: Vec<u8>,
    keys: String,
    /// The places of each row in `cells` and in `keys`.
    rows: VecDeque<(Range<usize>, Range<usize>)>,
    /// The number of stored records, hidden ones included, and the key of the last.
    records: usize,
    last_key: String,
    /// The keys that it has left.
    rest: Option<Keys>,
}

pub(super) struct ParallelScan<'scope, 'env> {
    scope: &'scope Scope<'scope, 'env>,
    reader: &'env Reader,
    source: Arc<Source>,
    first: Arc<Scan>,
    threads: usize,
    /// The ranges that no thread has got, the last one first.
    unassigned: Vec<Keys>,
    running: VecDeque<ScopedJoinHandle<'scope, ApiResult<Part>>>,
    current: Part,
}

impl<'scope, 'env> ParallelScan<'scope, 'env> {
    /// Starts the threads. They inherit the caller's low priority, so they take only cores that requests leave idle.
    pub(super) fn start(
        scope: &'scope Scope<'scope, 'env>,
        reader: &'env Reader,
        source: &Source,
        first: &Scan,
    ) -> ApiResult<Self> {
        let mut scan = Self {
            scope,
            reader,
            source: Arc::new(Source::new(copy_target(&source.target))),
            first: Arc::new(first.clone()),
            threads: thread::available_parallelism().map_or(1, usize::from).min(THREADS_MAX),
            unassigned: vec![remaining_keys(first)],
            running: VecDeque::new(),
            current: Part::default(),
        };
        scan.assign()?;
        Ok(scan)
    }

    /// Returns the next rows with their cells.
    pub(super) fn next_batch(&mut self) -> ApiResult<(Batch, Vec<u8>)> {
        let mut rows = self.source.no_rows(&self.first);
        let mut records = 0;
        let last_key = 'batch: loop {
            while let Some((cells, key)) = self.current.rows.pop_front() {
                rows.cells.extend_from_slice(&self.current.cells[cells]);
                rows.count += 1;
                if is_full(&rows, &self.first) {
                    break 'batch Some(&self.current.keys[key]);
                }
            }
            if records >= BATCH_RECORDS_MAX {
                break Some(self.current.last_key.as_str());
            }
            let Some(thread) = self.running.pop_front() else { break None };
            self.current = thread.join().map_err(|_| internal("a scan ended", &"its thread panicked"))??;
            records += self.current.records;
            if let Some(rest) = self.current.rest.take() {
                let thread = self.spawn(rest)?;
                self.running.push_front(thread);
            }
            self.assign()?;
        };
        Ok((Batch { rows: rows.count, more: last_key.map(|key| key.as_bytes().to_vec()) }, rows.cells))
    }

    /// Gives the next parts to new threads.
    fn assign(&mut self) -> ApiResult<()> {
        let table = (self.source.target.tenant.id, self.source.target.table.id);
        while self.running.len() < self.threads
            && let Some((from, to)) = self.unassigned.pop()
        {
            let middle = self.reader.split_key(table, (&from, to.as_deref()), PART_BYTES);
            if let Some(middle) = middle.map_err(|error| internal("records cannot be read", &error))? {
                self.unassigned.extend([(middle.clone(), to), (from, Some(middle))]);
            } else {
                let thread = self.spawn((from, to))?;
                self.running.push_back(thread);
            }
        }
        Ok(())
    }

    fn spawn(&self, keys: Keys) -> ApiResult<ScopedJoinHandle<'scope, ApiResult<Part>>> {
        let (reader, source, scan) = (self.reader, Arc::clone(&self.source), Arc::clone(&self.first));
        let builder = thread::Builder::new().name("scan".into());
        let thread = builder.spawn_scoped(self.scope, move || read_part(reader, &source, &scan, keys));
        thread.map_err(|error| internal("a scan cannot start a thread", &error))
    }
}

fn read_part(reader: &Reader, source: &Source, scan: &Scan, (from, until): Keys) -> ApiResult<Part> {
    let (_, end) = remaining_keys(scan);
    let mut rows = source.no_rows(scan);
    let mut part = Part::default();
    source.visit(reader, (&from, end.as_deref()), until.as_deref(), &mut rows, |key, rows| {
        part.records += 1;
        key.clone_into(&mut part.last_key);
        if rows.count > part.rows.len() {
            let cells_at = part.rows.back().map_or(0, |(cells, _)| cells.end);
            part.rows.push_back((cells_at..rows.cells.len(), part.keys.len()..part.keys.len() + key.len()));
            part.keys.push_str(key);
        }
        if part.records < BATCH_RECORDS_MAX && rows.cells.len() + part.keys.len() < READ_BYTES_MAX {
            return ControlFlow::Continue(());
        }
        part.rest = Some((successor(key), until.clone()));
        ControlFlow::Break(())
    })?;
    Ok(Part { cells: rows.cells, ..part })
}
