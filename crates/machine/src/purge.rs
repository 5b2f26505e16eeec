//! Deletions that the platform makes: of records whose time is over, and of erased ones.
//!
//! They take what a record had, not what it gets meanwhile: a region that knows of them may use the key again at once.

use crate::command::remove::{ErasedRecords, Expired};
use crate::data::Step;
use crate::draft::AuditDraft;
use model::counter::Tallies;
use model::{FieldId, FieldState, Hlc, Record, RegionId, Stamp, TenantId, limit};
use replication::stamp::{self, SKEW_MS_MAX};
use replication::{Body, Change, Op, OpKind};
use std::collections::BTreeMap;
use std::io;

impl Step<'_> {
    /// Deletes those of the records that nobody has changed since their time began.
    pub(super) fn purge_expired(&mut self, expired: Expired) -> io::Result<()> {
        let Expired { tenant, table, schema_version, keys, before, draft } = expired;
        let mut ops = Vec::new();
        for key in keys {
            let old = self.load(tenant, table, &key)?.filter(|old| old.exists() && old.version().hlc < before);
            ops.extend(old.map(|old| Op { table, key, kind: up_to(&old, old.version(), None) }));
        }
        self.purge(tenant, schema_version, &ops, &draft)
    }

    /// Deletes from records what was written before their erasure was requested, and all that this region has written,
    /// unless a restore has brought back its first fence: its later writes are of new records.
    pub(super) fn erase_records(
        &mut self,
        tenant: TenantId,
        erased: &ErasedRecords,
        has_fenced: bool,
    ) -> io::Result<()> {
        let (here, requested) = ((!has_fenced).then_some(self.machine.origin.region), Hlc::new(erased.at_ms, 0));
        // Other regions take what is stamped earlier for a part of the erased record.
        self.state.values.scalars.hlc = stamp::observe(self.state.values.scalars.hlc, requested);
        let mut ops = Vec::new();
        for (table, key) in erased.keys.iter().flat_map(|(table, keys)| keys.iter().map(move |key| (*table, key))) {
            let kind = self.load(tenant, table, key)?.and_then(|old| erasure_of(&old, here, requested));
            ops.extend(kind.map(|kind| Op { table, key: key.clone(), kind }));
        }
        self.purge(tenant, 1, &ops, &erased.draft)
    }

    fn purge(&mut self, tenant: TenantId, schema_version: u32, ops: &[Op], draft: &AuditDraft) -> io::Result<()> {
        for ops in ops.chunks(limit::TRANSACTION_OPERATIONS_MAX) {
            self.change(tenant, schema_version, ops.to_vec())?;
            let count = serde_json::json!({ "records": ops.len() }).to_string();
            self.record(&AuditDraft { values: Some((Some(count), None)), ..draft.clone() });
        }
        Ok(())
    }

    /// Makes a change of operations that need no later stamp than their records have.
    pub(super) fn change(&mut self, tenant: TenantId, schema_version: u32, ops: Vec<Op>) -> io::Result<()> {
        let (header, previous) = self.header(tenant, schema_version, Hlc::ZERO);
        for op in &ops {
            let old = self.load(tenant, op.table, &op.key)?;
            self.store(header.writer(), op, old.as_ref())?;
        }
        self.keep(&Change::new(header, Body { request_id: None, trace: None, ops }, previous));
        Ok(())
    }
}

/// Returns what a region erases of a record; nothing if it is gone, or is another record by now.
fn erasure_of(record: &Record, here: Option<RegionId>, requested: Hlc) -> Option<OpKind> {
    let is_later = |stamp: Stamp| stamp.hlc.wall_ms() > requested.wall_ms() + SKEW_MS_MAX;
    // A client of this region has deleted the record after the request, and so has created what is there now.
    if record.tombstone.is_some_and(|deletion| Some(deletion.origin.region) == here && is_later(deletion)) {
        return None;
    }
    let stamps = record.visible().flat_map(|(_, state)| match state {
        FieldState::Extreme { candidates } => candidates.keys().copied().collect(),
        other => vec![other.stamp()],
    });
    let until = stamps.filter(|stamp| Some(stamp.origin.region) == here || stamp.hlc < requested).max();
    let parts = record.fields.values().flat_map(FieldState::parts);
    let mut writers = parts.filter(|(_, left)| *left != 0).filter_map(|(account, _)| account.writer());
    let has_counted = writers.any(|writer| Some(writer.region) == here);
    (until.is_some() || has_counted).then(|| up_to(record, until.unwrap_or_default(), here))
}

/// Returns the deletion of a record up to a change. Counters that stay lose what the region `counted_in` has added.
fn up_to(record: &Record, until: Stamp, counted_in: Option<RegionId>) -> OpKind {
    let hidden = record.tombstone.unwrap_or_default().max(until);
    let mut observed: BTreeMap<FieldId, Tallies> = BTreeMap::new();
    for (id, state) in &record.fields {
        let FieldState::Counter { added, stamp, .. } = state else { continue };
        let mut gone = added.clone();
        gone.retain(|account, _| *stamp <= hidden || account.writer().is_some_and(|of| Some(of.region) == counted_in));
        observed.insert(*id, gone);
    }
    OpKind::Purge { until, observed }
}
