//! Writes the chunks of a tenant's copy, while its changes go on arriving.
//!
//! A chunk is accepted only when this region has all the changes that its source had. It overwrites its range, and the
//! changes that arrived here since are merged into it again, from the change log.
//!
//! Invariant: after a chunk of records, its range is exactly as of this region's version vector, whatever was there
//! before, and later changes keep it so.

use crate::command::residence::{FillChunk, FillCursor, FillProgress, FillStage, RegionRole, TenantPresence};
use crate::command::snapshot::{ALL_FIELDS, CHUNK_ROWS_MAX};
use crate::data::Executor;
use crate::keys;
use crate::snapshots::{split_fields, with_fields};
use crate::view::decode_row;
use model::codec::{decode, encode};
use model::{FieldId, Hlc, Record, Stamp, TableId, TenantId, VersionVector};
use replication::{Change, Conflict, Op, merge};
use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::ops::Bound;

/// The size limit of the change log entries that are read for one chunk, in bytes. Beyond it, a newer chunk is fetched.
const MISSED_BYTES_MAX: usize = 16 << 20;

/// The highest number of local rows that one chunk replaces. Beyond it, the chunk is shortened.
const LOCAL_ROWS_MAX: usize = 2 * CHUNK_ROWS_MAX;

impl FillChunk {
    /// Returns whether the chunk's range is within the tenant, and its rows are within that range and well-formed.
    fn is_valid(&self, tenant: TenantId) -> bool {
        let is_row_valid = |(key, row): &(Vec<u8>, Vec<u8>)| {
            let is_readable = match self.start.stage {
                FillStage::Records => {
                    let record_key = key.get(keys::RECORD_KEY_OFFSET..);
                    record_key.is_some_and(|record_key| std::str::from_utf8(record_key).is_ok())
                        && decode::<Record>(row).is_ok()
                }
                FillStage::Versions => decode::<Record>(row).is_ok(),
                FillStage::Conflicts | FillStage::IdempotencyRows => true,
            };
            self.covers(key) && is_readable
        };
        let is_range = self.start.key < self.end && self.end <= self.start.stage.range(tenant).2;
        is_range && self.start.field <= self.last_field && self.rows.iter().all(is_row_valid)
    }

    fn covers(&self, key: &[u8]) -> bool {
        self.start.key.as_slice() <= key && key < self.end.as_slice()
    }

    /// Returns whether the source had the change with this stamp.
    fn includes_write(&self, stamp: Stamp) -> bool {
        stamp.sequence <= self.source_vector.get(stamp.origin)
    }

    /// Returns the cursor of the chunk after this one, if that is of the same stage. The next stage may need a source
    /// with newer changes.
    pub fn next_in_stage(&self, tenant: TenantId) -> Option<FillCursor> {
        self.next_cursor(tenant).filter(|next| next.stage == self.start.stage)
    }

    fn next_cursor(&self, tenant: TenantId) -> Option<FillCursor> {
        let stage = self.start.stage;
        match self.last_field.get().checked_add(1) {
            Some(field) => Some(FillCursor { field: FieldId::new(field), ..self.start.clone() }),
            None if self.end < stage.range(tenant).2 => {
                Some(FillCursor { stage, key: self.end.clone(), field: ALL_FIELDS.0 })
            }
            None => stage.next().map(|stage| stage.first_cursor(tenant)),
        }
    }

    fn records(&self) -> io::Result<BTreeMap<Vec<u8>, Record>> {
        self.rows.iter().map(|(key, row)| Ok((key.clone(), decode_row(row)?))).collect()
    }

    /// Returns a record with the fields that the chunk covers from `copied`, and the others from `old`.
    fn overwrite(&self, old: Option<&Record>, copied: Option<Record>) -> Option<Record> {
        let fields = (self.start.field, self.last_field);
        let mut merged = copied.map(|record| split_fields(record, fields).0);
        let Some(old) = old.filter(|_| fields != ALL_FIELDS) else { return merged };
        // The source may have purged the tombstone since it sent the fields that it hides.
        if fields.0 > ALL_FIELDS.0 && old.tombstone.is_some() {
            let merged = merged.get_or_insert_default();
            merged.tombstone = merged.tombstone.max(old.tombstone);
        }
        with_fields(merged, split_fields(old.clone(), fields).1)
    }
}

fn change_ops(change: &Change) -> impl Iterator<Item = &Op> {
    change.body().into_iter().flat_map(|body| &body.ops)
}

impl Executor<'_> {
    /// Applies the next chunk. Returns `None` if it is not the expected one, or if this region lacks changes that it
    /// includes.
    pub(super) fn apply_fill_chunk(
        &mut self,
        tenant: TenantId,
        mut chunk: FillChunk,
        mut fill: FillProgress,
        mut presence: TenantPresence,
    ) -> io::Result<Option<TenantPresence>> {
        let applied = self.applied_vector(tenant);
        let is_in_order = chunk.source_vector.covers(&fill.min_vector) && applied.covers(&chunk.source_vector);
        if fill.next.as_ref() != Some(&chunk.start) || !is_in_order || !chunk.is_valid(tenant) {
            return Ok(None);
        }
        fill.needs_content = true;
        // Without the missed changes the chunk cannot be brought up to date. Raising `min_vector` requests a newer one.
        let Some(missed) = self.missed_changes(tenant, &chunk.source_vector)? else {
            return Ok(Some(TenantPresence {
                role: RegionRole::Filling(FillProgress { min_vector: applied, ..fill }),
                ..presence
            }));
        };
        let local_keys = self.local_keys(tenant, &mut chunk)?;
        // An evaluation never flushes. An execution may, which changes the rows by which the chunk's end was chosen, so
        // that end is stored for a repetition after a crash.
        let may_flush = self.raft_position.is_some();
        if may_flush {
            self.view.put(keys::META, keys::META_FILL_END, chunk.end.clone());
        }
        match chunk.start.stage {
            FillStage::Records => self.fill_records(tenant, &chunk, local_keys, &missed)?,
            FillStage::Versions => self.fill_versions(tenant, &chunk, local_keys, &missed)?,
            FillStage::Conflicts => self.fill_conflicts(&chunk, local_keys)?,
            // A result that only this region has is of a request that came after the chunk was read.
            FillStage::IdempotencyRows => {
                chunk.rows.iter().for_each(|(key, row)| self.view.put(keys::IDEMPOTENCY, key.clone(), row.clone()));
            }
        }
        if may_flush {
            self.view.delete(keys::META, keys::META_FILL_END);
        }
        fill.copied_bytes += chunk.rows.iter().map(|(key, row)| (key.len() + row.len()) as u64).sum::<u64>();
        fill.next = chunk.next_cursor(tenant);
        // The changes so far may have left wrong versions and conflicts, which only a source that has them replaces.
        if chunk.start.stage == FillStage::Records
            && fill.next.as_ref().is_some_and(|next| next.stage != FillStage::Records)
        {
            fill.min_vector = applied.clone();
            presence.copied_vector = applied;
        }
        Ok(Some(TenantPresence { role: RegionRole::Filling(fill), ..presence }))
    }

    /// Returns the tenant's changes after `source_vector`, each origin's in their order. Returns `None` if the change log lacks
    /// one or its content, or if there are too many.
    fn missed_changes(&self, tenant: TenantId, source_vector: &VersionVector) -> io::Result<Option<Vec<Change>>> {
        let partition = tenant.partition(self.machine.partitions);
        let applied = self.applied_vector(tenant);
        let mut missed = Vec::new();
        let mut size_bytes = 0;
        for (origin, last) in applied.iter().filter(|(origin, last)| *last > source_vector.get(*origin)) {
            let from = keys::change(partition, origin, source_vector.get(origin));
            let to = keys::change(partition, origin, last);
            let mut count = 0;
            for row in self.view.rows(keys::CHANGE, Bound::Excluded(&from), Bound::Included(&to), CHUNK_ROWS_MAX) {
                let (_, row) = row?;
                let change: Change = decode_row(&row)?;
                count += 1;
                size_bytes += row.len();
                let belongs_to_tenant = change.header.tenant == tenant;
                if size_bytes > MISSED_BYTES_MAX || belongs_to_tenant && change.body().is_none() {
                    return Ok(None);
                }
                missed.extend(belongs_to_tenant.then_some(change));
            }
            if count != last - source_vector.get(origin) {
                return Ok(None);
            }
        }
        Ok(Some(missed))
    }

    /// Returns the keys that this region has in the range of a chunk, and shortens the chunk if they are too many.
    /// A repetition after a crash ends where the first attempt did, as the chunk does on the other replicas.
    fn local_keys(&self, tenant: TenantId, chunk: &mut FillChunk) -> io::Result<BTreeSet<Vec<u8>>> {
        let (keyspace, ..) = chunk.start.stage.range(tenant);
        let saved_end = self.view.get(keys::META, keys::META_FILL_END)?;
        let (end, limit) = saved_end.as_ref().map_or((&chunk.end, LOCAL_ROWS_MAX + 1), |end| (end, usize::MAX));
        let from = Bound::Included(chunk.start.key.as_slice());
        let to = Bound::Excluded(end.as_slice());
        let mut local_keys = (self.view.rows(keyspace, from, to, CHUNK_ROWS_MAX).take(limit))
            .map(|row| row.map(|(key, _)| key))
            .collect::<io::Result<BTreeSet<Vec<u8>>>>()?;
        let end = if local_keys.len() == limit { local_keys.pop_last() } else { saved_end };
        if let Some(end) = end {
            chunk.rows.retain(|(key, _)| *key < end);
            chunk.end = end;
        }
        Ok(local_keys)
    }

    fn fill_records(
        &mut self,
        tenant: TenantId,
        chunk: &FillChunk,
        mut rows: BTreeSet<Vec<u8>>,
        missed: &[Change],
    ) -> io::Result<()> {
        let mut records = chunk.records()?;
        for (change, op) in missed.iter().flat_map(|change| change_ops(change).map(move |op| (change, op))) {
            let row = keys::record(tenant, op.table, &op.key);
            if chunk.covers(&row) {
                let merged = merge(records.get(&row), change.header.writer(), op);
                records.insert(row, merged.record);
            }
        }
        rows.extend(records.keys().cloned());
        for row in &rows {
            let (_, table, key) = keys::parse_record(row);
            let old = self.load_record(tenant, table, key)?;
            let new = chunk.overwrite(old.as_ref(), records.remove(row));
            if new != old {
                self.replace_record(tenant, table, key, old.as_ref(), new.as_ref())?;
            }
            // Repeating this command after a crash is safe: it overwrites, and the cursor is written last.
            self.flush_if_large()?;
        }
        Ok(())
    }

    /// Replaces the local versions, except for those that are too new for the source to have.
    fn fill_versions(
        &mut self,
        tenant: TenantId,
        chunk: &FillChunk,
        mut rows: BTreeSet<Vec<u8>>,
        missed: &[Change],
    ) -> io::Result<()> {
        let mut versions = chunk.records()?;
        rows.extend(versions.keys().cloned());
        let is_newer = |version: &Record| {
            version
                .fields
                .values()
                .map(|state| state.stamp())
                .chain(version.tombstone)
                .any(|stamp| !chunk.includes_write(stamp))
        };
        for row in rows {
            let old: Option<Record> = self.view.get(keys::HISTORY, &row)?.as_deref().map(decode_row).transpose()?;
            match versions.remove(&row).and_then(|copied| chunk.overwrite(old.as_ref(), Some(copied))) {
                Some(new) => self.view.put(keys::HISTORY, row, encode(&new)),
                None if old.as_ref().is_some_and(is_newer) => {}
                None => self.view.delete(keys::HISTORY, row),
            }
            self.flush_if_large()?;
        }
        // The newest version must be the current record, also if the source's clock is ahead of this region's.
        let changed: BTreeSet<(TableId, &str)> =
            missed.iter().flat_map(change_ops).map(|op| (op.table, op.key.as_str())).collect();
        for (table, key) in changed {
            let prefix = keys::versions_prefix(tenant, table, key);
            if !chunk.covers(&prefix) {
                continue;
            }
            let end = keys::version(&prefix, Hlc::ZERO);
            let newest = self.view.scan(keys::HISTORY, Bound::Included(&prefix), Bound::Included(&end), 1)?.pop();
            if let Some(((_, newest), current)) = newest.zip(self.load_record(tenant, table, key)?) {
                let newest: Record = decode_row(&newest)?;
                self.put_version(tenant, table, key, Some(&newest), &current)?;
            }
        }
        Ok(())
    }

    /// Replaces the local conflicts, except for those with a write that the source did not have.
    fn fill_conflicts(&mut self, chunk: &FillChunk, rows: BTreeSet<Vec<u8>>) -> io::Result<()> {
        for row in rows {
            let conflict: Option<Conflict> =
                self.view.get(keys::CONFLICT, &row)?.as_deref().map(decode_row).transpose()?;
            if conflict.is_some_and(|conflict| {
                chunk.includes_write(conflict.winner.stamp) && chunk.includes_write(conflict.loser.stamp)
            }) {
                self.view.delete(keys::CONFLICT, row);
            }
        }
        chunk.rows.iter().for_each(|(key, row)| self.view.put(keys::CONFLICT, key.clone(), row.clone()));
        Ok(())
    }
}
