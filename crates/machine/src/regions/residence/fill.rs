//! Writes the chunks of a tenant's copy, while its changes go on arriving.
//!
//! A chunk is accepted only when this region has all the changes that its source had. It overwrites its range, and the
//! changes that arrived here since are merged into it again, from the change log.
//!
//! Invariant: after a chunk of records, its range is exactly as of this region's version vector, whatever was there
//! before, and later changes keep it so.

use crate::command::residence::{Cursor, Fill, Piece, Presence, Role, Stage};
use crate::command::snapshot::{ALL_FIELDS, PIECE_ROWS};
use crate::data::Step;
use crate::keys;
use crate::snapshots::{split_fields, with_fields};
use crate::view::stored;
use model::codec::{decode, encode};
use model::{FieldId, Hlc, Record, Stamp, TableId, TenantId, VersionVector};
use replication::{Change, Conflict, Op, merge};
use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::ops::Bound;

/// The size limit of the change log entries that are read for one chunk, in bytes. Beyond it, a newer chunk is fetched.
const MISSED_BYTES_MAX: usize = 16 << 20;

/// The highest number of local rows that one chunk replaces. Beyond it, the chunk is shortened.
const LOCAL_ROWS_MAX: usize = 2 * PIECE_ROWS;

impl Piece {
    /// Returns whether the chunk's range is within the tenant, and its rows are within that range and well-formed.
    fn is_sound(&self, tenant: TenantId) -> bool {
        let is_sound = |(key, row): &(Vec<u8>, Vec<u8>)| {
            let is_readable = match self.at.stage {
                Stage::Records => {
                    let own = key.get(keys::RECORD_KEY_AT..);
                    own.is_some_and(|own| std::str::from_utf8(own).is_ok()) && decode::<Record>(row).is_ok()
                }
                Stage::Versions => decode::<Record>(row).is_ok(),
                Stage::Conflicts | Stage::Requests => true,
            };
            self.covers(key) && is_readable
        };
        let is_range = self.at.key < self.end && self.end <= self.at.stage.range(tenant).2;
        is_range && self.at.field <= self.last_field && self.rows.iter().all(is_sound)
    }

    fn covers(&self, key: &[u8]) -> bool {
        self.at.key.as_slice() <= key && key < self.end.as_slice()
    }

    /// Returns whether the source had the change with this stamp.
    fn has(&self, stamp: Stamp) -> bool {
        stamp.sequence <= self.seen.get(stamp.origin)
    }

    /// Returns the cursor of the chunk after this one, if that is of the same stage. The next stage may need a source
    /// with newer changes.
    pub fn next_in_stage(&self, tenant: TenantId) -> Option<Cursor> {
        self.next(tenant).filter(|next| next.stage == self.at.stage)
    }

    fn next(&self, tenant: TenantId) -> Option<Cursor> {
        let stage = self.at.stage;
        match self.last_field.get().checked_add(1) {
            Some(field) => Some(Cursor { field: FieldId::new(field), ..self.at.clone() }),
            None if self.end < stage.range(tenant).2 => {
                Some(Cursor { stage, key: self.end.clone(), field: ALL_FIELDS.0 })
            }
            None => stage.next().map(|stage| stage.start(tenant)),
        }
    }

    fn records(&self) -> io::Result<BTreeMap<Vec<u8>, Record>> {
        self.rows.iter().map(|(key, row)| Ok((key.clone(), stored(row)?))).collect()
    }

    /// Returns a record with the fields that the chunk covers from `copied`, and the others from `old`.
    fn overwrite(&self, old: Option<&Record>, copied: Option<Record>) -> Option<Record> {
        let fields = (self.at.field, self.last_field);
        let mut part = copied.map(|record| split_fields(record, fields).0);
        let Some(old) = old.filter(|_| fields != ALL_FIELDS) else { return part };
        // The source may have purged the tombstone since it sent the fields that it hides.
        if fields.0 > ALL_FIELDS.0 && old.tombstone.is_some() {
            let part = part.get_or_insert_default();
            part.tombstone = part.tombstone.max(old.tombstone);
        }
        with_fields(part, split_fields(old.clone(), fields).1)
    }
}

fn ops(change: &Change) -> impl Iterator<Item = &Op> {
    change.body().into_iter().flat_map(|body| &body.ops)
}

impl Step<'_> {
    /// Applies the next chunk. Returns `None` if it is not the expected one, or if this region lacks changes that it
    /// includes.
    pub(super) fn fill(
        &mut self,
        tenant: TenantId,
        mut piece: Piece,
        mut fill: Fill,
        mut presence: Presence,
    ) -> io::Result<Option<Presence>> {
        let applied = self.applied_of(tenant);
        let is_timely = piece.seen.covers(&fill.floor) && applied.covers(&piece.seen);
        if fill.next.as_ref() != Some(&piece.at) || !is_timely || !piece.is_sound(tenant) {
            return Ok(None);
        }
        fill.needs_content = true;
        // Without the missed changes the chunk cannot be brought up to date. Raising `min_vector` requests a newer one.
        let Some(missed) = self.missed(tenant, &piece.seen)? else {
            return Ok(Some(Presence { role: Role::Filling(Fill { floor: applied, ..fill }), ..presence }));
        };
        let local = self.local_keys(tenant, &mut piece)?;
        // An evaluation never flushes. An execution may, which changes the rows by which the chunk's end was chosen, so
        // that end is stored for a repetition after a crash.
        let may_flush = self.position.is_some();
        if may_flush {
            self.view.put(keys::META, keys::META_FILLING, piece.end.clone());
        }
        match piece.at.stage {
            Stage::Records => self.fill_records(tenant, &piece, local, &missed)?,
            Stage::Versions => self.fill_versions(tenant, &piece, local, &missed)?,
            Stage::Conflicts => self.fill_conflicts(&piece, local)?,
            // A result that only this region has is of a request that came after the chunk was read.
            Stage::Requests => {
                piece.rows.iter().for_each(|(key, row)| self.view.put(keys::IDEMPOTENCY, key.clone(), row.clone()));
            }
        }
        if may_flush {
            self.view.delete(keys::META, keys::META_FILLING);
        }
        fill.copied_bytes += piece.rows.iter().map(|(key, row)| (key.len() + row.len()) as u64).sum::<u64>();
        fill.next = piece.next(tenant);
        // The changes so far may have left wrong versions and conflicts, which only a source that has them replaces.
        if piece.at.stage == Stage::Records && fill.next.as_ref().is_some_and(|next| next.stage != Stage::Records) {
            fill.floor = applied.clone();
            presence.copied = applied;
        }
        Ok(Some(Presence { role: Role::Filling(fill), ..presence }))
    }

    /// Returns the tenant's changes after `seen`, each origin's in their order. Returns `None` if the change log lacks
    /// one or its content, or if there are too many.
    fn missed(&self, tenant: TenantId, seen: &VersionVector) -> io::Result<Option<Vec<Change>>> {
        let partition = tenant.partition(self.machine.partitions);
        let applied = self.applied_of(tenant);
        let mut missed = Vec::new();
        let mut size_bytes = 0;
        for (origin, last) in applied.iter().filter(|(origin, last)| *last > seen.get(*origin)) {
            let from = keys::change(partition, origin, seen.get(origin));
            let to = keys::change(partition, origin, last);
            let mut count = 0;
            for row in self.view.rows(keys::CHANGE, Bound::Excluded(&from), Bound::Included(&to), PIECE_ROWS) {
                let (_, row) = row?;
                let change: Change = stored(&row)?;
                count = count + 1;
                size_bytes = size_bytes + row.len();
                let is_own = change.header.tenant == tenant;
                if size_bytes > MISSED_BYTES_MAX || is_own && change.body().is_none() {
                    return Ok(None);
                }
                missed.extend(is_own.then_some(change));
            }
            if count != last - seen.get(origin) {
                return Ok(None);
            }
        }
        Ok(Some(missed))
    }

    /// Returns the keys that this region has in the range of a chunk, and shortens the chunk if they are too many.
    /// A repetition after a crash ends where the first attempt did, as the chunk does on the other replicas.
    fn local_keys(&self, tenant: TenantId, piece: &mut Piece) -> io::Result<BTreeSet<Vec<u8>>> {
        let (keyspace, ..) = piece.at.stage.range(tenant);
        let chosen = self.view.get(keys::META, keys::META_FILLING)?;
        let (end, limit) = chosen.as_ref().map_or((&piece.end, LOCAL_ROWS_MAX + 1), |end| (end, usize::MAX));
        let from = Bound::Included(piece.at.key.as_slice());
        let to = Bound::Excluded(end.as_slice());
        let mut local = (self.view.rows(keyspace, from, to, PIECE_ROWS).take(limit))
            .map(|row| row.map(|(key, _)| key))
            .collect::<io::Result<BTreeSet<Vec<u8>>>>()?;
        let end = if local.len() == limit { local.pop_last() } else { chosen };
        if let Some(end) = end {
            piece.rows.retain(|(key, _)| *key < end);
            piece.end = end;
        }
        Ok(local)
    }

    fn fill_records(
        &mut self,
        tenant: TenantId,
        piece: &Piece,
        mut rows: BTreeSet<Vec<u8>>,
        missed: &[Change],
    ) -> io::Result<()> {
        let mut records = piece.records()?;
        for (change, op) in missed.iter().flat_map(|change| ops(change).map(move |op| (change, op))) {
            let row = keys::record(tenant, op.table, &op.key);
            if piece.covers(&row) {
                let merged = merge(records.get(&row), change.header.writer(), op);
                records.insert(row, merged.record);
            }
        }
        rows.extend(records.keys().cloned());
        for row in &rows {
            let (_, table, key) = keys::parse_record(row);
            let old = self.load(tenant, table, key)?;
            let new = piece.overwrite(old.as_ref(), records.remove(row));
            if new != old {
                self.replace(tenant, table, key, old.as_ref(), new.as_ref())?;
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
        piece: &Piece,
        mut rows: BTreeSet<Vec<u8>>,
        missed: &[Change],
    ) -> io::Result<()> {
        let mut versions = piece.records()?;
        rows.extend(versions.keys().cloned());
        let is_newer = |version: &Record| {
            version.fields.values().map(|state| state.stamp()).chain(version.tombstone).any(|stamp| !piece.has(stamp))
        };
        for row in rows {
            let old: Option<Record> = self.view.get(keys::HISTORY, &row)?.as_deref().map(stored).transpose()?;
            match versions.remove(&row).and_then(|copied| piece.overwrite(old.as_ref(), Some(copied))) {
                Some(new) => self.view.put(keys::HISTORY, row, encode(&new)),
                None if old.as_ref().is_some_and(is_newer) => {}
                None => self.view.delete(keys::HISTORY, row),
            }
            self.flush_if_large()?;
        }
        // The newest version must be the current record, also if the source's clock is ahead of this region's.
        let changed: BTreeSet<(TableId, &str)> =
            missed.iter().flat_map(ops).map(|op| (op.table, op.key.as_str())).collect();
        for (table, key) in changed {
            let prefix = keys::versions(tenant, table, key);
            if !piece.covers(&prefix) {
                continue;
            }
            let end = keys::version(&prefix, Hlc::ZERO);
            let newest = self.view.scan(keys::HISTORY, Bound::Included(&prefix), Bound::Included(&end), 1)?.pop();
            if let Some(((_, newest), present)) = newest.zip(self.load(tenant, table, key)?) {
                let newest: Record = stored(&newest)?;
                self.put_version(tenant, table, key, Some(&newest), &present)?;
            }
        }
        Ok(())
    }

    /// Replaces the local conflicts, except for those with a write that the source did not have.
    fn fill_conflicts(&mut self, piece: &Piece, rows: BTreeSet<Vec<u8>>) -> io::Result<()> {
        for row in rows {
            let found: Option<Conflict> = self.view.get(keys::CONFLICT, &row)?.as_deref().map(stored).transpose()?;
            if found.is_some_and(|found| piece.has(found.winner.stamp) && piece.has(found.loser.stamp)) {
                self.view.delete(keys::CONFLICT, row);
            }
        }
        piece.rows.iter().for_each(|(key, row)| self.view.put(keys::CONFLICT, key.clone(), row.clone()));
        Ok(())
    }
}
