//! Chunks: many rows of a log, compressed and stored as one.
//!
//! An engine pays for each row and byte whenever it writes, flushes or compacts them, on every replica. A chunk is made
//! once, by [`pack`], and [`ChunkedStore`] shows its rows as if they were stored one by one.
//!
//! The keys in a chunk differ only in their last byte. The chunk's key is that of its last row plus the last byte of
//! its first row: rows `ab3` to `ab7` are stored under `ab73`. So a key that is one byte longer marks a chunk, and a
//! seek to any of its rows lands on it.

use crate::batch::{Batch, Keyspace, Update, Write};
use crate::engine::{Checkpoint, CheckpointInstaller, RowVisitor, StateStore, visit_by_scan};
use parking_lot::Mutex;
use std::cell::RefCell;
use std::collections::BTreeMap;
use std::io;
use std::ops::{Bound, RangeBounds};
use std::sync::Arc;

/// The keyspaces that may have chunks, each with the fixed size of its keys in bytes. A row in them is put only once,
/// and never between older rows.
pub type LogKeyspaces = &'static [(Keyspace, usize)];

type Row = (Vec<u8>, Vec<u8>);
type KeyBounds<'a> = (Bound<&'a [u8]>, Bound<&'a [u8]>);

/// The first byte of a chunk. A frame of Zstandard follows, with the rows as an encoded [`Batch`].
const FORMAT: u8 = 1;
/// The size limit of the encoded rows of a chunk, in bytes. Reading one of them decompresses all.
const CHUNK_BYTES_MAX: usize = 64 << 10;
/// The maximum overhead of an encoded row in a chunk, beyond its key and value.
const ROW_OVERHEAD_BYTES: usize = 5;
const ZSTD_LEVEL: i32 = 1;
/// Size limit of one scan of the inner store. A row limit is not enough, since a chunk has an unknown number of rows.
const PAGE_BYTES: usize = 32 << 10;

thread_local! {
    // A new context costs more than a small chunk.
    static COMPRESSOR: RefCell<zstd::bulk::Compressor<'static>> = RefCell::default();
    static DECOMPRESSOR: RefCell<zstd::bulk::Decompressor<'static>> = RefCell::default();
}

fn compress(rows: &[u8]) -> io::Result<Vec<u8>> {
    COMPRESSOR
        .with_borrow_mut(|context| context.set_compression_level(ZSTD_LEVEL).and_then(|()| context.compress(rows)))
}

fn log_key_bytes(logs: LogKeyspaces, keyspace: Keyspace) -> Option<usize> {
    logs.iter().find(|(log, _)| *log == keyspace).map(|(_, key_bytes)| *key_bytes)
}

/// Returns a batch with the same effect, in which each run of at least `rows_min` new rows of a log is a chunk.
pub fn pack(batch: Batch, logs: LogKeyspaces, rows_min: usize) -> io::Result<Batch> {
    assert!(rows_min > 1, "rows_min must be at least 2: a single row may be too large for a chunk");
    let is_log_put = |(keyspace, key, update): &Write<'_>| {
        log_key_bytes(logs, *keyspace) == Some(key.len()) && matches!(update, Update::Put(_))
    };
    if batch.writes().filter(is_log_put).count() < rows_min {
        return Ok(batch);
    }

    let mut chunked = Batch::default();
    let mut writes = batch.writes().peekable();
    while let Some(first) = writes.next() {
        if !is_log_put(&first) {
            chunked.push(first);
            continue;
        }
        let (keyspace, mut last, _) = first;
        let mut run = Batch::default();
        let mut rows = 1;
        run.push(first);
        while let Some(next) =
            writes.next_if(|next| is_log_put(next) && next.0 == keyspace && fits_in_run(&run, last, next))
        {
            run.push(next);
            last = next.1;
            rows += 1;
        }
        if rows < rows_min {
            run.writes().for_each(|write| chunked.push(write));
        } else {
            let key = [last, &first.1[last.len() - 1..]].concat();
            chunked.put(keyspace, key, [&[FORMAT], &compress(run.as_bytes())?[..]].concat());
        }
    }
    Ok(chunked)
}

/// Returns whether a row can follow the last one of a run.
fn fits_in_run(run: &Batch, last: &[u8], (_, key, update): &Write<'_>) -> bool {
    let size_bytes = run.as_bytes().len() + ROW_OVERHEAD_BYTES + key.len() + update.value().map_or(0, <[u8]>::len);
    last < *key && key.starts_with(&last[..last.len() - 1]) && size_bytes <= CHUNK_BYTES_MAX
}

fn unpack(chunk: &[u8]) -> io::Result<Batch> {
    let damaged =
        |reason: String| io::Error::new(io::ErrorKind::InvalidData, format!("a chunk of rows is damaged: {reason}"));
    let [FORMAT, frame @ ..] = chunk else { return Err(damaged("unknown format".into())) };
    DECOMPRESSOR
        .with_borrow_mut(|context| context.decompress(frame, CHUNK_BYTES_MAX))
        .and_then(Batch::decode)
        .map_err(|error| damaged(error.to_string()))
}

/// Returns the key of the first row of a chunk, or the key itself if it is that of a single row.
fn first_key(stored: &[u8], key_bytes: usize) -> Vec<u8> {
    match stored.get(key_bytes) {
        Some(first) => [&stored[..key_bytes - 1], &[*first]].concat(),
        None => stored.to_vec(),
    }
}

/// Returns an upper bound for all stored keys that share all but the last byte with `key`, including those of chunks.
fn chunk_upper_bound(key: &[u8], key_bytes: usize) -> Vec<u8> {
    [&key[..key.len().min(key_bytes - 1)], &[u8::MAX; 3]].concat()
}

fn in_bounds(range: KeyBounds<'_>, key: &[u8]) -> bool {
    RangeBounds::<[u8]>::contains(&range, key)
}

/// A state store whose chunks appear as their rows.
pub struct ChunkedStore {
    inner: Arc<dyn StateStore>,
    logs: LogKeyspaces,
    /// The last chunk that `get` decompressed, and its rows. The next `get` usually wants a neighbouring row.
    cached_chunk: Mutex<Option<(Vec<u8>, Batch)>>,
}

impl ChunkedStore {
    pub fn wrap(inner: Arc<dyn StateStore>, logs: LogKeyspaces) -> Arc<dyn StateStore> {
        Arc::new(Self { inner, logs, cached_chunk: Mutex::default() })
    }

    /// Returns the stored row with this key, or the chunk whose range of keys contains it.
    fn locate(&self, keyspace: Keyspace, key: &[u8], key_bytes: usize) -> io::Result<Option<Row>> {
        let end = chunk_upper_bound(key, key_bytes);
        let next = self.inner.scan(keyspace, Bound::Included(key), Bound::Included(&end), false, 1)?.pop();
        Ok(next.filter(|(stored, _)| first_key(stored, key_bytes).as_slice() <= key))
    }

    /// Returns a batch with the same effect, in which no deletion covers only part of a chunk. Stored chunks that
    /// contain a deleted key or an end of a deleted range are first rewritten as single rows, as are the batch's own.
    fn split_chunks(&self, batch: &Batch) -> io::Result<Batch> {
        // `to_split` collects the stored chunks to rewrite; `expanded` is the batch with its own chunks unpacked.
        let mut to_split = BTreeMap::new();
        let mut expanded = Batch::default();
        for write @ (keyspace, key, update) in batch.writes() {
            let Some(key_bytes) = log_key_bytes(self.logs, keyspace) else {
                expanded.push(write);
                continue;
            };
            let ends = match update {
                Update::Put(chunk) if key.len() > key_bytes => {
                    unpack(chunk)?.writes().for_each(|row| expanded.push(row));
                    continue;
                }
                Update::Put(_) => vec![],
                Update::Delete => vec![key],
                Update::DeleteTo(to) => vec![key, to],
            };
            for end in ends {
                let chunk = self.locate(keyspace, end, key_bytes)?.filter(|(stored, _)| stored.len() > key_bytes);
                to_split.extend(chunk.map(|(stored, chunk)| ((keyspace, stored), chunk)));
            }
            expanded.push(write);
        }
        let mut result = Batch::default();
        for ((keyspace, key), chunk) in to_split {
            result.delete(keyspace, key);
            unpack(&chunk)?.writes().for_each(|row| result.push(row));
        }
        result.append(expanded.as_bytes())?;
        Ok(result)
    }
}

impl StateStore for ChunkedStore {
    fn get(&self, keyspace: Keyspace, key: &[u8]) -> io::Result<Option<Vec<u8>>> {
        let Some(key_bytes) = log_key_bytes(self.logs, keyspace) else { return self.inner.get(keyspace, key) };
        let Some((stored, value)) = self.locate(keyspace, key, key_bytes)? else { return Ok(None) };
        if stored.len() <= key_bytes {
            return Ok(Some(value));
        }
        let mut cached_chunk = self.cached_chunk.lock();
        let (_, rows) = match cached_chunk.take().filter(|(chunk, _)| *chunk == value) {
            Some(hit) => cached_chunk.insert(hit),
            None => {
                let rows = unpack(&value)?;
                cached_chunk.insert((value, rows))
            }
        };
        let row = rows.writes().find(|(_, row_key, _)| *row_key == key);
        Ok(row.and_then(|(_, _, update)| update.value()).map(<[u8]>::to_vec))
    }

    fn get_many(&self, keyspace: Keyspace, keys: &[Vec<u8>], bytes_max: usize) -> io::Result<Vec<Option<Vec<u8>>>> {
        match log_key_bytes(self.logs, keyspace) {
            Some(_) => crate::multi_get::read_sequential(keys, bytes_max, &|key| self.get(keyspace, key)),
            None => self.inner.get_many(keyspace, keys, bytes_max),
        }
    }

    fn scan_bounded(
        &self,
        keyspace: Keyspace,
        from: Bound<&[u8]>,
        to: Bound<&[u8]>,
        reverse: bool,
        limit: usize,
        bytes_max: usize,
    ) -> io::Result<Vec<Row>> {
        let Some(key_bytes) = log_key_bytes(self.logs, keyspace) else {
            return self.inner.scan_bounded(keyspace, from, to, reverse, limit, bytes_max);
        };
        // Reads pages of stored rows and chunks until the collector is full or the range ends. A chunk is stored under
        // its last row, so `upper` is widened to include one that straddles `to`.
        let mut collector = ScanCollector { rows: Vec::new(), range: (from, to), limit, remaining_bytes: bytes_max };
        let mut lower = from.map(<[u8]>::to_vec);
        let mut upper = to.map(|to| chunk_upper_bound(to, key_bytes));
        while !collector.is_full() {
            let start = lower.as_ref().map(Vec::as_slice);
            let end = upper.as_ref().map(Vec::as_slice);
            let page = self.inner.scan_bounded(keyspace, start, end, reverse, limit, PAGE_BYTES)?;
            match page.last() {
                None => break,
                // Continues below the chunk's first row: a concurrent split would otherwise repeat its rows.
                Some((last, _)) if reverse => upper = Bound::Excluded(first_key(last, key_bytes)),
                Some((last, _)) => lower = Bound::Excluded(last.clone()),
            }
            for (key, value) in page {
                // A first row past `to` ends a forward scan; a reverse scan has yet to reach the range.
                let is_beyond = !in_bounds((Bound::Unbounded, to), &first_key(&key, key_bytes));
                match (is_beyond, key.len() > key_bytes) {
                    _ if collector.is_full() => break,
                    (true, _) if reverse => {}
                    (true, _) => return Ok(collector.rows),
                    (false, true) => collector.add_chunk(&unpack(&value)?, reverse),
                    (false, false) => collector.add((key, value)),
                }
            }
        }
        Ok(collector.rows)
    }

    fn visit(&self, keyspace: Keyspace, from: &[u8], to: &[u8], visitor: &mut RowVisitor<'_>) -> io::Result<()> {
        match log_key_bytes(self.logs, keyspace) {
            Some(_) => visit_by_scan(self, keyspace, (from, to), visitor),
            None => self.inner.visit(keyspace, from, to, visitor),
        }
    }

    fn projection_cache(&self, keyspace: Keyspace) -> Option<&dyn crate::engine::ProjectionCache> {
        self.inner.projection_cache(keyspace).filter(|_| log_key_bytes(self.logs, keyspace).is_none())
    }

    fn write(&self, batch: Batch) -> io::Result<()> {
        let is_log_delete =
            |(keyspace, _, update): Write<'_>| update.value().is_none() && log_key_bytes(self.logs, keyspace).is_some();
        self.inner.write(if batch.writes().any(is_log_delete) { self.split_chunks(&batch)? } else { batch })
    }

    fn flush(&self) -> io::Result<()> {
        self.inner.flush()
    }

    fn checkpoint(&self) -> io::Result<Arc<dyn Checkpoint>> {
        self.inner.checkpoint()
    }

    fn frozen_view(&self) -> io::Result<Arc<dyn StateStore>> {
        Ok(Self::wrap(self.inner.frozen_view()?, self.logs))
    }

    fn snapshot(&self) -> io::Result<Arc<dyn StateStore>> {
        Ok(Self::wrap(self.inner.snapshot()?, self.logs))
    }

    fn start_install(&self) -> io::Result<Box<dyn CheckpointInstaller>> {
        self.inner.start_install()
    }

    fn size_bytes(&self) -> u64 {
        self.inner.size_bytes()
    }

    fn range_bytes(&self, keyspace: Keyspace, from: &[u8], to: &[u8]) -> io::Result<u64> {
        self.inner.range_bytes(keyspace, from, to)
    }
}

/// Collects the rows of a scan, up to its limits.
struct ScanCollector<'a> {
    rows: Vec<Row>,
    range: KeyBounds<'a>,
    limit: usize,
    remaining_bytes: usize,
}

impl ScanCollector<'_> {
    fn is_full(&self) -> bool {
        self.rows.len() >= self.limit || self.remaining_bytes == 0
    }

    fn add(&mut self, row: Row) {
        self.remaining_bytes = self.remaining_bytes.saturating_sub(row.1.len());
        self.rows.push(row);
    }

    /// Adds the rows of a chunk that are in the range, while there is room.
    fn add_chunk(&mut self, chunk: &Batch, reverse: bool) {
        let mut rows: Vec<Write<'_>> = chunk.writes().filter(|(_, key, _)| in_bounds(self.range, key)).collect();
        if reverse {
            rows.reverse();
        }
        for (_, key, update) in rows {
            if !self.is_full() {
                self.add((key.to_vec(), update.value().unwrap_or_default().to_vec()));
            }
        }
    }
}

#[cfg(test)]
#[path = "chunks_tests.rs"]
mod tests;
