//! The source's part of a move: reads a partition in chunks while it is written.
//!
//! No snapshot is held. A [`WriteTap`] records each key that is written after the start, and its row is sent again with
//! the value that it has then.
//!
//! The mover calls `start_export`, then `next_chunks` until few rows are left, seals the partition, calls `next_chunks`
//! until it returns none, and ends with `close_export`.
//!
//! Invariant: `close_export` succeeds only if the partition is sealed, the scan is complete and the tap is empty, so
//! the target has been sent an exact copy.

use crate::command::partition::{MoveAttempt, MoveCommand, SealedPartition};
use crate::command::snapshot::next_key;
use crate::data::DataMachine;
use crate::keys;
use crate::reads::internal::hit_scan_limit;
use crate::state::ownership::{OwnershipStage, OwnershipTable};
use crate::state::rows::{self, RowRange};
use crate::state::tap::WriteTap;
use crate::state::values::{AppliedState, GroupValues};
use bytes::Bytes;
use model::RegionId;
use replication::convergence::DigestSum;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::io;
use std::ops::Bound;
use storage::Batch;
use storage::batch::Update;

/// The size of the rewritten rows in one batch, in bytes. About this much is left when the partition is sealed.
const BACKLOG_BYTES: usize = 512 << 10;
/// The least size of the scanned rows in one batch, in bytes.
const SCAN_BYTES_MIN: usize = 4 << 10;
const SCAN_ROWS: usize = 2_000;
/// The size of the rows that are compared at once, in bytes. It exceeds [`BACKLOG_BYTES`], so the comparison ends.
const COMPARE_BATCH_BYTES: usize = if cfg!(test) { 2 << 10 } else { 1 << 20 };
/// The size limit of a chunk, in bytes. A batch needs several only for large records, which may exceed a log entry.
const CHUNK_BYTES_MAX: usize = if cfg!(test) { 8 << 10 } else { 2 << 20 };

/// The progress of reading a partition.
pub struct PartitionExport {
    attempt: MoveAttempt,
    /// The rows that have not been scanned yet.
    unscanned: VecDeque<RowRange>,
    /// The ranges in which the target may have rows of an earlier attempt.
    uncompared: VecDeque<RowRange>,
    /// All ranges found so far, with their original bounds.
    known_ranges: BTreeSet<RowRange>,
    /// The sequence number of the next chunk.
    next_sequence: u64,
}

impl PartitionExport {
    /// Returns whether every row has been sent once.
    pub fn is_scanned(&self) -> bool {
        self.unscanned.is_empty() && self.uncompared.is_empty()
    }

    /// Turns a new export into one that continues an earlier import.
    pub fn resume(&mut self) {
        self.unscanned.clear();
        self.uncompared = self.known_ranges.iter().cloned().collect();
    }

    /// Returns the range for which the target's rows are needed next.
    pub fn next_range_to_compare(&self) -> Option<ExportRange> {
        self.uncompared.front().cloned().map(|(keyspace, from, to)| (keyspace.0, from, to))
    }

    fn split_into_chunks(&mut self, batch: &Batch) -> Vec<MoveCommand> {
        let attempt = self.attempt;
        let first = self.next_sequence;
        let chunks = batch.as_bytes().chunks(CHUNK_BYTES_MAX);
        self.next_sequence += chunks.len() as u64;
        let to_command = |(chunk, sequence)| MoveCommand::Import {
            attempt,
            sequence,
            bytes: Bytes::copy_from_slice(chunk),
            is_last: sequence + 1 == self.next_sequence,
        };
        chunks.zip(first..).map(to_command).collect()
    }
}

/// A keyspace, the first key, and the one after the last.
pub type ExportRange = (u8, Vec<u8>, Vec<u8>);

/// The tenants of an import, and the hashes of some of its rows.
#[derive(serde::Serialize, serde::Deserialize)]
pub struct ImportedHashes {
    tenants: BTreeSet<model::TenantId>,
    hashes: BTreeMap<Vec<u8>, [u8; 32]>,
}

fn active_tap(applied: &mut AppliedState, attempt: MoveAttempt) -> io::Result<&mut WriteTap> {
    let overflow_error = || io::Error::other("export aborted: too far behind the writes, or the state was replaced");
    applied.tap.as_mut().filter(|tap| tap.attempt == attempt).ok_or_else(overflow_error)
}

impl DataMachine {
    /// Begins to read an open partition, and ends any other export. [`DataMachine::end_export`] must follow.
    pub fn start_export(&self, attempt: MoveAttempt) -> io::Result<PartitionExport> {
        // The tap comes before the scan, so that no write falls between them.
        self.applied.lock().tap = Some(WriteTap::new(attempt, self.partitions));
        // Tenants whose first rows come later are in the tap.
        let scan = || rows::occupied_tenant_ranges(&*self.state_store, attempt.partition, self.partitions);
        let ranges = self.while_open(attempt.partition, scan)?.into_iter();
        let known_ranges: BTreeSet<RowRange> =
            ranges.chain(rows::partition_ranges(attempt.partition)).chain(rows::shared_ranges()).collect();
        let ranges = known_ranges
            .iter()
            .filter_map(|range| self.trim_to_last_row(range.clone()).transpose())
            .collect::<io::Result<_>>()?;
        Ok(PartitionExport { attempt, unscanned: ranges, uncompared: VecDeque::new(), known_ranges, next_sequence: 0 })
    }

    /// Trims a range so that it ends at its current last row. Later rows are in the tap, and a scan that included them
    /// would keep following the growing change log.
    fn trim_to_last_row(&self, (keyspace, from, to): RowRange) -> io::Result<Option<RowRange>> {
        let last = self.state_store.scan(keyspace, Bound::Included(&from), Bound::Excluded(&to), true, 1)?.pop();
        Ok(last.map(|(key, _)| (keyspace, from, next_key(&key))))
    }

    pub fn end_export(&self, attempt: MoveAttempt) {
        self.applied.lock().tap.take_if(|tap| tap.attempt == attempt);
        // Wake the recovery task: it decides on a sealed partition that nobody sends any more.
        self.ownership_changed.send_replace(());
    }

    /// Returns the move whose rows this node is sending.
    pub fn current_export(&self) -> Option<MoveAttempt> {
        self.applied.lock().tap.as_ref().map(|tap| tap.attempt)
    }

    /// Returns the bytes that the current export has read from its partition.
    pub fn exported_bytes(&self) -> Option<u64> {
        self.applied.lock().tap.as_ref().map(|tap| tap.scanned_bytes)
    }

    /// Returns the size of the rewritten rows if they exceed one batch.
    pub fn backlog_bytes(&self, export: &PartitionExport) -> io::Result<Option<usize>> {
        let size_bytes = active_tap(&mut self.applied.lock(), export.attempt)?.backlog_bytes;
        Ok((size_bytes > BACKLOG_BYTES).then_some(size_bytes))
    }

    /// Returns the commands with the next batch, all of which must reach the target; none if it has every row.
    pub fn next_chunks(&self, export: &mut PartitionExport) -> io::Result<Vec<MoveCommand>> {
        let mut batch = self.take_rewritten_rows(export.attempt)?;
        let rewritten_bytes = batch.as_bytes().len();
        self.scan_into(&mut batch, &mut export.unscanned)?;
        active_tap(&mut self.applied.lock(), export.attempt)?.scanned_bytes +=
            (batch.as_bytes().len() - rewritten_bytes) as u64;
        if export.is_scanned() {
            active_tap(&mut self.applied.lock(), export.attempt)?.backlog_bytes_max = BACKLOG_BYTES;
        }
        Ok(export.split_into_chunks(&batch))
    }

    /// Returns the next rewritten rows.
    fn take_rewritten_rows(&self, attempt: MoveAttempt) -> io::Result<Batch> {
        let (ranges, written) = active_tap(&mut self.applied.lock(), attempt)?.take(BACKLOG_BYTES);
        let mut batch = Batch::default();
        ranges.into_iter().for_each(|(keyspace, from, to)| batch.delete_range(keyspace, from, to));
        // The current value is sent, not the one that was written. If it changes again, its key is in the tap again.
        for (keyspace, key) in written {
            let value = self.state_store.get(keyspace, &key)?;
            batch.push((keyspace, &key, value.as_deref().map_or(Update::Delete, Update::Put)));
        }
        Ok(batch)
    }

    /// Returns the first rows that an import has in a range, or `None` unless this replica has the attempt.
    pub fn imported_hashes(
        &self,
        attempt: MoveAttempt,
        (keyspace, from, to): &ExportRange,
    ) -> io::Result<Option<ImportedHashes>> {
        let state_store = self.state_store.snapshot()?;
        let stage = OwnershipTable::load(&*state_store)?.ownership(attempt.partition, self.group, self.groups).stage;
        let OwnershipStage::Importing(import) = stage else { return Ok(None) };
        let start = Bound::Included(from.as_slice());
        let end = Bound::Excluded(to.as_slice());
        let rows = state_store.scan_bounded(
            storage::Keyspace(*keyspace),
            start,
            end,
            false,
            SCAN_ROWS,
            COMPARE_BATCH_BYTES,
        )?;
        let hashes = rows.into_iter().map(|(key, value)| (key, blake3::hash(&value).into())).collect();
        Ok((import.attempt == attempt).then_some(ImportedHashes { tenants: import.tenants, hashes }))
    }

    /// Like [`Self::next_chunks`] while [`PartitionExport::next_range_to_compare`] names a range: sends only what differs from the target.
    pub fn next_differing_chunks(
        &self,
        export: &mut PartitionExport,
        ImportedHashes { tenants, mut hashes }: ImportedHashes,
    ) -> io::Result<Vec<MoveCommand>> {
        let mut batch = self.take_rewritten_rows(export.attempt)?;
        // The target may have rows in ranges that are empty here by now.
        for range in tenants.into_iter().flat_map(rows::tenant_ranges) {
            if export.known_ranges.insert(range.clone()) {
                export.uncompared.push_back(range);
            }
        }
        let Some((keyspace, from, to)) = export.uncompared.pop_front() else {
            return Ok(export.split_into_chunks(&batch));
        };
        let Some(mut end) = hashes.last_key_value().map(|(last, _)| next_key(last)) else {
            export.unscanned.extend(self.trim_to_last_row((keyspace, from, to))?);
            return Ok(export.split_into_chunks(&batch));
        };
        let rows = self.state_store.scan_bounded(
            keyspace,
            Bound::Included(&from),
            Bound::Excluded(&end),
            false,
            SCAN_ROWS,
            COMPARE_BATCH_BYTES,
        )?;
        if let Some((last, _)) = rows.last().filter(|_| hit_scan_limit(&rows, SCAN_ROWS, COMPARE_BATCH_BYTES)) {
            end = next_key(last);
        }
        let compared_bytes: usize = rows.iter().map(|(key, value)| key.len() + value.len()).sum();
        active_tap(&mut self.applied.lock(), export.attempt)?.scanned_bytes += compared_bytes as u64;
        for (key, value) in &rows {
            if hashes.remove(key) != Some(blake3::hash(value).into()) {
                batch.put(keyspace, key, value);
            }
        }
        hashes.keys().filter(|key| **key < end).for_each(|key| batch.delete(keyspace, key));
        export.uncompared.push_front((keyspace, end, to));
        Ok(export.split_into_chunks(&batch))
    }

    fn scan_into(&self, batch: &mut Batch, ranges: &mut VecDeque<RowRange>) -> io::Result<()> {
        // More is scanned than was written, so the scan overtakes the rows that are inserted ahead of it.
        let end_bytes = 2 * batch.as_bytes().len() + self.chunk_sizes.chunk_bytes.max(SCAN_BYTES_MIN);
        while batch.as_bytes().len() < end_bytes
            && let Some((keyspace, from, to)) = ranges.pop_front()
        {
            let remaining_bytes = end_bytes - batch.as_bytes().len();
            let start = Bound::Included(from.as_slice());
            let end = Bound::Excluded(to.as_slice());
            let rows = self.state_store.scan_bounded(keyspace, start, end, false, SCAN_ROWS, remaining_bytes)?;
            rows.iter().for_each(|(key, value)| batch.put(keyspace, key, value));
            if let Some((last, _)) = rows.last().filter(|_| hit_scan_limit(&rows, SCAN_ROWS, remaining_bytes)) {
                ranges.push_front((keyspace, next_key(last), to));
            }
        }
        Ok(())
    }

    /// Returns the command that opens the partition in the target. Fails unless this node has applied the seal of this
    /// attempt, and has sent every row.
    pub fn close_export(&self, export: &PartitionExport) -> io::Result<MoveCommand> {
        let attempt = export.attempt;
        let partition = export.attempt.partition;
        // Held to the end, so that no entry is applied between the reads below.
        let mut applied = self.applied.lock();
        let is_sent = active_tap(&mut applied, attempt)?.is_empty() && export.is_scanned();
        let sealed = self.sealed_state(export, &applied.values)?;
        // Read the stage from the store, and last, because a Raft snapshot replaces the store before the values in
        // memory.
        let stage = OwnershipTable::load(&*self.state_store)?.ownership(partition, self.group, self.groups).stage;
        if !is_sent || stage != OwnershipStage::Sealed(attempt) {
            return Err(io::Error::other("partition is not sealed for this attempt, or has unsent rows"));
        }
        Ok(MoveCommand::Open(attempt, sealed))
    }

    /// Gathers what the target needs beside the chunks: the means to verify its copy, and the partition's share of
    /// `meta`. Chunks do not carry that share, because the target must not act on it before it opens the partition.
    fn sealed_state(&self, export: &PartitionExport, values: &GroupValues) -> io::Result<SealedPartition> {
        let partition = export.attempt.partition;
        let sum = self.bucket_hashes(partition)?.into_values().fold(DigestSum::ZERO, DigestSum::plus);
        let key = |region| keys::transfer(partition, RegionId::new(region));
        let from = key(0);
        let to = key(u16::MAX);
        let transfers =
            self.state_store.scan(keys::META, Bound::Included(&from), Bound::Included(&to), false, usize::MAX)?;
        // A region's row of progress covers all partitions of the group, so only this one's vector is taken.
        let progress =
            values.progress.iter().filter_map(|(region, vectors)| Some((*region, vectors.get(&partition)?.clone())));
        Ok(SealedPartition {
            chunk_count: export.next_sequence,
            sum,
            hlc: values.scalars.hlc,
            positions: values.positions.get(&partition).cloned().unwrap_or_default(),
            merged_vector: values.merged_vectors.get(&partition).cloned(),
            transfers: transfers.into_iter().map(|(key, row)| (keys::transfer_region(&key), row)).collect(),
            progress: progress.collect(),
        })
    }
}
