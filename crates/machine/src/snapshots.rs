//! Snapshots of a partition, for another region that lacks changes which are not in the change log any more.
//!
//! A snapshot is sent in chunks ([`SnapshotChunk`]) while both regions take writes, and can be resumed at any of them. Each
//! chunk is merged with the local records, so that newer local writes stay. Once all chunks are merged, this
//! region adopts the positions that the source had when it read the first chunk, and pulls the changes after them.
//!
//! An *origin* is an incarnation of a region, which numbers its changes; a *position* is the number of the last change
//! of an origin that a region has. A [`SnapshotTransfer`] is the progress of one snapshot.
//!
//! A record that a chunk lacks counts as deleted if the source had seen it. So the caller verifies each chunk before it
//! is merged.
//!
//! Invariant: merging a chunk is idempotent and keeps newer local writes, and adopting positions never moves one back.

mod source;
mod verify;

pub use crate::command::snapshot::{
    ChunkContent, ChunkSizes, FinalVectors, Positions, SnapshotChunk, SnapshotCommand, SnapshotCursor, SnapshotScope,
    SnapshotTransfer,
};
pub(crate) use source::trim_fields;
pub use verify::{ChunkError, ChunkSummary};

use crate::command::snapshot::CHUNK_ROWS_MAX;
use crate::command::{IdempotencyRow, Outcome, WriteResult};
use crate::data::{DataMachine, Executor};
use crate::defects;
use crate::keys;
use crate::view::decode_row;
use model::codec::encode;
use model::{FieldId, Origin, PartitionId, Record, RegionId, Stamp, Tenant, TenantId, VersionVector};
use replication::join::{RecordCopy, RecordRef, join};
use replication::{AppliedPosition, Conflict, ConflictSide, stamp};
use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::ops::Bound;
use storage::Keyspace;

impl DataMachine {
    /// Returns the tenants of a partition that have records here.
    pub fn tenants_with_records(&self, partition: PartitionId) -> io::Result<BTreeSet<TenantId>> {
        self.require_open(&*self.state_store, partition)?;
        let mut tenants = BTreeSet::new();
        let mut next = 0_u64;
        loop {
            let from = next.to_be_bytes();
            let row = self.state_store.scan(keys::DATA, Bound::Included(&from), Bound::Unbounded, false, 1)?;
            let Some(tenant) = row.first().and_then(|(key, _)| key.first_chunk()).map(|key| u64::from_be_bytes(*key))
            else {
                return Ok(tenants);
            };
            tenants.extend(Some(TenantId::new(tenant)).filter(|tenant| tenant.partition(self.partitions) == partition));
            next = tenant + 1;
        }
    }

    /// Shortens a chunk if this region has too many records in its key range to merge in one command. Returns the rest.
    pub fn split_chunk(&self, chunk: &mut SnapshotChunk) -> io::Result<Option<SnapshotChunk>> {
        let ChunkContent::Records(records) = &mut chunk.content else { return Ok(None) };
        let from = Bound::Included(chunk.keys.0.as_slice());
        let to = Bound::Excluded(chunk.keys.1.as_slice());
        let local = self.state_store.scan_bounded(
            keys::DATA,
            from,
            to,
            false,
            CHUNK_ROWS_MAX + 1,
            self.chunk_sizes.chunk_bytes,
        )?;
        // If the scan reached a limit, its last row (`split_key`) begins the rest. The chunk must keep a range before it.
        let Some((split_key, _)) = local.last().filter(|(key, _)| local.len() > 1 && *key > chunk.keys.0) else {
            return Ok(None);
        };
        let size_bytes: usize = local.iter().map(|(_, row)| row.len()).sum();
        if local.len() <= CHUNK_ROWS_MAX && size_bytes < self.chunk_sizes.chunk_bytes {
            return Ok(None);
        }
        let rest = records.split_off(split_key);
        let keys = (split_key.clone(), std::mem::replace(&mut chunk.keys.1, split_key.clone()));
        Ok(Some(SnapshotChunk {
            keys,
            content: ChunkContent::Records(rest),
            positions: chunk.positions.clone(),
            ..chunk.clone()
        }))
    }

    /// Returns the snapshots of a partition that were or are being merged, by source.
    pub fn transfers(&self, partition: PartitionId) -> io::Result<BTreeMap<RegionId, SnapshotTransfer>> {
        let key = |region| keys::transfer(partition, RegionId::new(region));
        let from = key(0);
        let to = key(u16::MAX);
        let rows =
            self.state_store.scan(keys::META, Bound::Included(&from), Bound::Included(&to), false, usize::MAX)?;
        let transfer = |(key, row): &(Vec<u8>, Vec<u8>)| Ok((keys::transfer_region(key), decode_row(row)?));
        rows.iter().map(transfer).collect()
    }
}

/// For `origin`, an earlier incarnation of this region: returns its last sequence that any other region of the tenant
/// has. No later change of the tenant has left this region with its content. `None` until all those regions have
/// reported, and if there are none.
pub fn final_sequence(
    tenant: &Tenant,
    origin: Origin,
    local_region: RegionId,
    final_vectors: &FinalVectors,
) -> Option<u64> {
    let others = tenant.allowed_regions.iter().filter(|region| **region != local_region);
    let sequences: Option<Vec<u64>> = others.map(|region| Some(final_vectors.get(region)?.get(origin))).collect();
    sequences.filter(|_| origin.region == local_region && tenant.allows_region(local_region))?.into_iter().max()
}

/// Returns the positions beyond `applied` that this region (`local_region`) may adopt, because all effects up to them were
/// merged. `tenants` are those of the partition.
///
/// A snapshot has only the tenants that both regions may store. For a region's own changes its snapshot is enough,
/// since they concern only tenants that it may store. For other origins, each tenant must be in the snapshot of some
/// region, or be here up to its [final sequence](final_sequence); the tenant that is furthest behind decides.
///
/// For example, tenant A is in eu and us, and tenant B in eu and ap. If eu has merged a snapshot of us with ap's
/// changes up to 90, it adopts nothing of ap, because B is not in it. After a snapshot of ap up to 70 it adopts 70.
pub fn adoptable_positions(
    transfers: &BTreeMap<RegionId, SnapshotTransfer>,
    tenants: &[&Tenant],
    local_region: RegionId,
    applied: &VersionVector,
    final_vectors: &FinalVectors,
) -> Positions {
    let finished: Vec<_> = transfers.iter().filter(|(_, transfer)| transfer.next.is_none()).collect();
    let origins: BTreeSet<Origin> =
        finished.iter().flat_map(|(_, transfer)| transfer.positions.keys().copied()).collect();
    let is_shared = |tenant: &&&Tenant| tenant.allows_region(local_region) && tenant.allowed_regions.len() > 1;
    let mut adoptable = Positions::new();
    for origin in origins {
        let mut limits = Vec::new();
        for tenant in tenants.iter().filter(is_shared) {
            let merged = furthest_position(&finished, origin, |region| tenant.allows_region(region));
            let complete_to = merged.sequence.max(applied.get(origin));
            // A tenant that has all of its changes from this origin sets no limit.
            if final_sequence(tenant, origin, local_region, final_vectors).is_none_or(|end| complete_to < end) {
                limits.push(merged);
            }
        }
        let slowest = limits.into_iter().min_by_key(|position| position.sequence);
        let from_all_tenants = slowest.unwrap_or_else(|| furthest_position(&finished, origin, |_| true));
        let from_origin = furthest_position(&finished, origin, |region| region == origin.region);
        let position = if from_origin.sequence > from_all_tenants.sequence { from_origin } else { from_all_tenants };
        if position.sequence > applied.get(origin) {
            adoptable.insert(origin, position);
        }
    }
    adoptable
}

/// Returns the furthest position of `origin` among the snapshots of the regions that `is_eligible` accepts.
fn furthest_position(
    snapshots: &[(&RegionId, &SnapshotTransfer)],
    origin: Origin,
    is_eligible: impl Fn(RegionId) -> bool,
) -> AppliedPosition {
    let eligible = snapshots.iter().filter(|(region, _)| is_eligible(**region));
    let positions = eligible.map(|(_, transfer)| transfer.positions.get(&origin).copied().unwrap_or_default());
    positions.max_by_key(|position| position.sequence).unwrap_or_default()
}

impl Executor<'_> {
    pub(super) fn execute_snapshot(&mut self, command: SnapshotCommand) -> io::Result<Outcome> {
        match command {
            SnapshotCommand::Merge { from, chunk, transfer } => {
                let partition = chunk.partition;
                self.merge_chunk(chunk, &transfer.start_vector)?;
                self.view.put(keys::META, keys::transfer(partition, from), encode(&transfer));
            }
            SnapshotCommand::Adopt { partition, positions } => self.adopt_positions(partition, &positions)?,
        }
        Ok(Outcome::Done)
    }

    /// Merges a chunk into the local state. `start_vector` is this region's vector at the start of the transfer.
    fn merge_chunk(&mut self, chunk: SnapshotChunk, start_vector: &VersionVector) -> io::Result<()> {
        let tenant = chunk.tenants().next();
        let SnapshotChunk { partition, positions, keys: (from, to), fields, content, min_fields } = chunk;
        let local = self.state.values.vector(partition);
        let remote: VersionVector = positions.iter().map(|(origin, position)| (*origin, position.sequence)).collect();
        // Records may now be ahead of the local vector; the merged vector says how far.
        let merged_vector = self.state.values.merged_vectors.entry(partition).or_default();
        merged_vector.join(&remote);
        self.view.put(keys::META, keys::merged_vector(partition), encode(merged_vector));
        if let Some(tenant) = tenant
            && !self.accepts_snapshots(tenant)?
        {
            return Ok(());
        }
        let records = match content {
            ChunkContent::Records(records) => records,
            ChunkContent::IdempotencyRows(requests) => {
                for (key, result, hlc) in requests {
                    if self.view.get(keys::IDEMPOTENCY, &key)?.is_none() {
                        let result = WriteResult { replayed: true, ..result };
                        self.view.put(keys::IDEMPOTENCY, key, encode(&IdempotencyRow { digest: None, result, hlc }));
                    }
                }
                return Ok(());
            }
            ChunkContent::Conflicts(conflicts) => {
                let was_applied = |side: &ConflictSide| side.stamp.sequence <= start_vector.get(side.stamp.origin);
                // If both writes were here, this region has found the conflict itself. That does not hold for writes
                // that came during the snapshot: merged records may have replaced the loser before.
                let is_new = |conflict: &Conflict| !was_applied(&conflict.winner) || !was_applied(&conflict.loser);
                for (key, conflict) in conflicts.iter().filter(|(_, conflict)| is_new(conflict)) {
                    self.view.put(keys::CONFLICT, key.clone(), encode(conflict));
                }
                return Ok(());
            }
        };
        // Merge each record that either side has in the range, but only the fields that the chunk covers.
        let local_keys = self.keys_between(keys::DATA, &from, &to)?;
        let all_keys: BTreeSet<&Vec<u8>> =
            records.keys().chain(&local_keys).filter(|key| key.len() > keys::RECORD_KEY_OFFSET).collect();
        for row in all_keys {
            let (tenant, table, key) = keys::parse_record(row);
            let old = self.load_record(tenant, table, key)?;
            let (mut covered, rest) = old.clone().map(|old| split_fields(old, fields)).unzip();
            if covered.as_ref() == Some(&Record::default()) {
                covered = None;
            }
            let copies = (
                RecordCopy { record: covered.as_ref(), seen: &local },
                RecordCopy { record: records.get(row), seen: &remote },
            );
            let (new, conflicts) = join(RecordRef { tenant, table, key }, copies.0, copies.1, &min_fields);
            let new =
                if self.machine.has_defect(defects::SNAPSHOT_OVERWRITES) { records.get(row).cloned() } else { new };
            let new = with_fields(new, rest.unwrap_or_default());
            let last = new.as_ref().map(|record| record.version().hlc).unwrap_or_default();
            self.state.values.scalars.hlc = stamp::observe(self.state.values.scalars.hlc, last);
            if new != old {
                self.replace_record(tenant, table, key, old.as_ref(), new.as_ref())?;
            }
            self.put_conflicts(tenant, &conflicts);
            if let Some(new) = &new {
                let is_missing = |vector: &VersionVector, write: Stamp| write.sequence > vector.get(write.origin);
                self.put_slot_conflicts(RecordRef { tenant, table, key }, (old.as_ref(), new), |left, right| {
                    is_missing(&local, left) && is_missing(&remote, right)
                        || is_missing(&local, right) && is_missing(&remote, left)
                })?;
            }
            // Repeating this command after a crash is safe: merging is idempotent.
            self.flush_if_large()?;
        }
        Ok(())
    }

    /// Returns the keys of a range, including pending writes.
    fn keys_between(&self, keyspace: Keyspace, from: &[u8], to: &[u8]) -> io::Result<Vec<Vec<u8>>> {
        let rows = self.view.rows(keyspace, Bound::Included(from), Bound::Excluded(to), CHUNK_ROWS_MAX);
        rows.map(|row| row.map(|(key, _)| key)).collect()
    }

    fn adopt_positions(&mut self, partition: PartitionId, positions: &Positions) -> io::Result<()> {
        let before = self.state.values.vector(partition);
        for (origin, position) in positions {
            // This incarnation's own position is never adopted, and no position goes back.
            if *origin == self.machine.origin || position.sequence <= self.position(partition, *origin).sequence {
                continue;
            }
            // The change log has no gap: it begins after what was merged.
            let key = |sequence| keys::change(partition, *origin, sequence);
            self.view.delete_range(keys::CHANGE, key(0), key(position.sequence + 1));
            let notes = |sequence| keys::deletion_notes_prefix(partition, *origin, sequence);
            self.view.delete_range(keys::AUXILIARY, notes(0), notes(position.sequence + 1));
            self.view.put(keys::META, keys::chain_head(partition, *origin), encode(position));
            self.state.values.positions.entry(partition).or_default().insert(*origin, *position);
        }
        if self.state.values.vector(partition) == before { Ok(()) } else { self.restart_fills(partition) }
    }
}

/// Splits a record into the fields that a chunk covers, with the tombstone, and the others.
pub(crate) fn split_fields(record: Record, (first, last): (FieldId, FieldId)) -> (Record, Record) {
    let (covered, rest) = record.fields.into_iter().partition(|(id, _)| (first..=last).contains(id));
    (Record { fields: covered, tombstone: record.tombstone }, Record { fields: rest, tombstone: None })
}

/// Adds back the fields outside a chunk. If a merged tombstone hides them, the chunk that covers them drops them.
pub(crate) fn with_fields(record: Option<Record>, rest: Record) -> Option<Record> {
    if rest.fields.is_empty() {
        return record;
    }
    let mut record = record.unwrap_or_default();
    record.fields.extend(rest.fields);
    Some(record)
}
