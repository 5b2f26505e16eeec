//! Reads a large table on several threads, each a range of its keys. Storage caches such a part until one of its
//! records is written.
//!
//! The parts depend on the files and the cache, and thus on hidden data. So their rows are regrouped into the batches
//! that a single thread would produce: batch boundaries decide how sums are rounded, and how many rows count as read.

use super::rows::{BATCH_RECORDS_MAX, TableScanner, is_batch_full, remaining_keys, successor};
use crate::records::bulk_read::clone_target;
use api::ApiResult;
use machine::reads::reader::PartitionReader;
use model::sql::{RowBatch, Scan};
use replica::problems::internal_problem;
use std::collections::VecDeque;
use std::ops::ControlFlow;
use std::sync::Arc;
use std::thread::{self, Scope, ScopedJoinHandle};

/// The search process aggregates on one thread, so more readers than this would only wait for it.
const THREADS_MAX: usize = 4;
/// The estimated size of stored records above which a part is halved.
const PART_BYTES: u64 = 2 << 20;
/// The size of cells and keys at which a thread leaves the rest of its part, because the estimate was wrong.
const READ_BYTES_MAX: usize = 2 << 20;

/// The first key, and the one after the last.
type PartBounds = (String, Option<String>);

/// The rows that one thread has read.
#[derive(Default)]
struct ScanPart {
    cells: Vec<u8>,
    keys: String,
    /// The end of each row in `cells` and in `keys`.
    ends: Vec<(u32, u32)>,
    /// The number of stored records, hidden ones included, and the key of the last.
    record_count: usize,
    last_key: String,
}

impl ScanPart {
    /// Returns the cells and the key of a row.
    fn row(&self, index: usize) -> Option<(&[u8], &str)> {
        let end = *self.ends.get(index)?;
        let start = index.checked_sub(1).map_or((0, 0), |previous| self.ends[previous]);
        Some((&self.cells[start.0 as usize..end.0 as usize], &self.keys[start.1 as usize..end.1 as usize]))
    }

    /// Frees spare capacity, and returns the size in bytes.
    fn shrink(&mut self) -> usize {
        self.cells.shrink_to_fit();
        self.keys.shrink_to_fit();
        self.ends.shrink_to_fit();
        self.cells.len() + self.keys.len() + size_of_val(self.ends.as_slice())
    }
}

enum PendingPart<'scope> {
    Cached(Arc<ScanPart>),
    /// The thread also returns the range of keys that it did not read.
    Reading(ScopedJoinHandle<'scope, ApiResult<(Arc<ScanPart>, Option<PartBounds>)>>),
}

pub(super) struct ParallelScan<'scope, 'env> {
    scope: &'scope Scope<'scope, 'env>,
    reader: &'env PartitionReader,
    source: Arc<TableScanner>,
    request: Arc<Scan>,
    /// The cache key of the parts.
    projection: [u8; 32],
    thread_count: usize,
    /// The ranges that are not yet assigned to a thread, in reverse order.
    unassigned: Vec<PartBounds>,
    pending: VecDeque<PendingPart<'scope>>,
    current: Arc<ScanPart>,
    next_row: usize,
}

impl<'scope, 'env> ParallelScan<'scope, 'env> {
    /// Starts the threads. They inherit the caller's low priority, so they take only cores that requests leave idle.
    pub(super) fn start(
        scope: &'scope Scope<'scope, 'env>,
        reader: &'env PartitionReader,
        source: &TableScanner,
        request: &Scan,
    ) -> ApiResult<Self> {
        let mut scan = Self {
            scope,
            reader,
            source: Arc::new(TableScanner::new(clone_target(&source.target))),
            request: Arc::new(request.clone()),
            projection: source.projection_hash(request),
            thread_count: thread::available_parallelism().map_or(1, usize::from).min(THREADS_MAX),
            unassigned: vec![remaining_keys(request)],
            pending: VecDeque::new(),
            current: Arc::default(),
            next_row: 0,
        };
        scan.assign_parts()?;
        Ok(scan)
    }

    /// Returns the next rows with their cells.
    pub(super) fn next_batch(&mut self) -> ApiResult<(RowBatch, Vec<u8>)> {
        let mut rows = self.source.empty_rows(&self.request);
        let mut record_count = 0;
        let last_key = 'batch: loop {
            while let Some((cells, key)) = self.current.row(self.next_row) {
                self.next_row += 1;
                rows.cells.extend_from_slice(cells);
                rows.count += 1;
                if is_batch_full(&rows, &self.request) {
                    break 'batch Some(key);
                }
            }
            if record_count >= BATCH_RECORDS_MAX {
                break Some(self.current.last_key.as_str());
            }
            let (part, rest) = match self.pending.pop_front() {
                None => break None,
                Some(PendingPart::Cached(part)) => (part, None),
                Some(PendingPart::Reading(thread)) => {
                    thread.join().map_err(|_| internal_problem("a scan failed", &"its thread panicked"))??
                }
            };
            record_count += part.record_count;
            self.current = part;
            self.next_row = 0;
            if let Some(rest) = rest {
                let thread = self.spawn(rest)?;
                self.pending.push_front(thread);
            }
            self.assign_parts()?;
        };
        Ok((RowBatch { rows: rows.count, next_cursor: last_key.map(|key| key.as_bytes().to_vec()) }, rows.cells))
    }

    /// Takes the next parts from the cache, or gives them to new threads.
    fn assign_parts(&mut self) -> ApiResult<()> {
        let table = (self.source.target.tenant.id, self.source.target.table.id);
        while self.pending.len() < self.thread_count
            && let Some((from, mut to)) = self.unassigned.pop()
        {
            let (part, end) = self.reader.cached_projection(table, &self.projection, (&from, to.as_deref()));
            if let Some(end) = end {
                self.unassigned.push((end.clone(), to.replace(end)));
            }
            if let Some(part) = part.and_then(|part| part.downcast().ok()) {
                self.pending.push_back(PendingPart::Cached(part));
                continue;
            }
            let middle = self.reader.split_key(table, (&from, to.as_deref()), PART_BYTES);
            if let Some(middle) = middle.map_err(|error| internal_problem("records cannot be read", &error))? {
                self.unassigned.extend([(middle.clone(), to), (from, Some(middle))]);
            } else {
                let thread = self.spawn((from, to))?;
                self.pending.push_back(thread);
            }
        }
        Ok(())
    }

    fn spawn(&self, bounds: PartBounds) -> ApiResult<PendingPart<'scope>> {
        let reader = self.reader;
        let source = Arc::clone(&self.source);
        let scan = Arc::clone(&self.request);
        let projection = self.projection;
        let builder = thread::Builder::new().name("scan".into());
        let thread = builder.spawn_scoped(self.scope, move || read_part(reader, &source, &scan, &projection, bounds));
        thread.map(PendingPart::Reading).map_err(|error| internal_problem("a scan cannot start a thread", &error))
    }
}

/// Returns the first rows of a range, and the keys that are left.
fn read_part(
    reader: &PartitionReader,
    source: &TableScanner,
    scan: &Scan,
    projection: &[u8],
    (from, until): PartBounds,
) -> ApiResult<(Arc<ScanPart>, Option<PartBounds>)> {
    let (_, end) = remaining_keys(scan);
    let mut rows = source.empty_rows(scan);
    let mut part = ScanPart::default();
    let mut next = None;
    source.visit(reader, (&from, end.as_deref()), until.as_deref(), &mut rows, |key, rows| {
        part.record_count += 1;
        key.clone_into(&mut part.last_key);
        if rows.count > part.ends.len() {
            part.keys.push_str(key);
            part.ends.push((rows.cells.len() as u32, part.keys.len() as u32));
        }
        if part.record_count < BATCH_RECORDS_MAX && rows.cells.len() + part.keys.len() < READ_BYTES_MAX {
            return ControlFlow::Continue(());
        }
        next = Some(successor(key));
        ControlFlow::Break(())
    })?;
    part.cells = rows.cells;
    let size_bytes = part.shrink();
    let part = Arc::new(part);
    let table = (source.target.tenant.id, source.target.table.id);
    let range = (from.as_str(), next.as_deref().or(until.as_deref()));
    reader.cache_projection(table, projection, range, (Arc::<ScanPart>::clone(&part), size_bytes));
    Ok((part, next.map(|next| (next, until))))
}
