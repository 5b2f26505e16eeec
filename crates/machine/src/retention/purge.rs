//! Deletions by the platform: of expired records, and of erased ones.
//!
//! Invariant: each deletion is an [`OpKind::Purge`], which deletes only the values up to a stamp and spares later
//! writes. So a region that knows of the deletion may use the key again at once.

use crate::command::remove::{ExpiredRecords, FieldExpiry, FirstFences, OverdrawnStock, RecordErasure};
use crate::data::Executor;
use crate::draft::AuditDraft;
use crate::records::conditions::is_due;
use model::counter::Totals;
use model::{FieldId, FieldState, Hlc, Record, RegionId, Stamp, TenantId, limit};
use replication::evolve::resolve_record;
use replication::stamp::{self, SKEW_MS_MAX};
use replication::{Change, ChangeBody, Op, OpKind};
use std::collections::BTreeMap;
use std::io;

impl Executor<'_> {
    /// Deletes the listed records that are still unchanged since `before`.
    pub(crate) fn purge_expired(&mut self, expired: ExpiredRecords) -> io::Result<()> {
        let ExpiredRecords { tenant, table, schema_version, keys, before, draft } = expired;
        let mut ops = Vec::new();
        for key in keys {
            let old = self.load_record(tenant, table, &key)?.filter(|old| old.exists() && old.written_at() < before);
            ops.extend(old.map(|old| Op { table, key, kind: purge_op(&old, old.version(), None) }));
        }
        self.write_purge(tenant, schema_version, &ops, &draft)
    }

    /// Deletes the listed records whose time in a field is still before `before`.
    pub(crate) fn purge_by_field(&mut self, expired: ExpiredRecords, expiry: &FieldExpiry) -> io::Result<()> {
        let ExpiredRecords { tenant, table, schema_version, keys, before, draft } = expired;
        let is_fenced = |state: &FieldState| state.stamp().sequence <= expiry.fenced_vector.get(state.stamp().origin);
        let mut ops = Vec::new();
        for key in keys {
            let Some(old) = self.load_record(tenant, table, &key)? else { continue };
            let record = resolve_record(&old, &expiry.evolved);
            if is_due(&record, expiry.field, before) && record.fields.get(&expiry.field).is_some_and(is_fenced) {
                ops.push(Op { table, key, kind: purge_op(&old, old.version(), None) });
            }
        }
        self.write_purge(tenant, schema_version, &ops, &draft)
    }

    /// Deletes the values written before the erasure was requested, and all that this region has written. With
    /// `has_fenced`, a restore brought back this region's first fence, so its later writes are of new records and stay.
    pub(crate) fn erase_records(
        &mut self,
        tenant: TenantId,
        erasure: &RecordErasure,
        first_fences: &FirstFences,
        has_fenced: bool,
    ) -> io::Result<()> {
        let local_region = (!has_fenced).then_some(self.machine.origin.region);
        let requested = Hlc::new(erasure.requested_ms, 0);
        // Advance the clock: other regions erase every write that is stamped before the request.
        self.state.values.scalars.hlc = stamp::observe(self.state.values.scalars.hlc, requested);
        let mut ops = Vec::new();
        for (table, key) in erasure.keys.iter().flat_map(|(table, keys)| keys.iter().map(move |key| (*table, key))) {
            let kind = self
                .load_record(tenant, table, key)?
                .and_then(|old| erasure_op(&old, local_region, requested, first_fences));
            ops.extend(kind.map(|kind| Op { table, key: key.clone(), kind }));
        }
        self.write_purge(tenant, 1, &ops, &erasure.draft)
    }

    /// Removes all increments of overdrawn stock. Unlike an increment, that adds no units if two regions do it at once.
    pub(crate) fn write_off_stock(&mut self, stock: OverdrawnStock) -> io::Result<()> {
        let Some(old) = self.load_record(stock.tenant, stock.table, &stock.key)? else { return Ok(()) };
        if !stock.applies_to(&old) {
            return Ok(());
        }
        let slots = stock.evolved.get(&stock.field).into_iter().flat_map(|field| &field.slots).map(|slot| slot.id);
        let observed = slots.chain([stock.field]).filter_map(|id| match old.fields.get(&id)? {
            FieldState::Counter { added, .. } => Some((id, added.clone())),
            FieldState::Register { .. } | FieldState::Extreme { .. } => None,
        });
        let kind = OpKind::Purge { until: Stamp::default(), observed: observed.collect() };
        self.write_purge(stock.tenant, 1, &[Op { table: stock.table, key: stock.key, kind }], &stock.draft)
    }

    fn write_purge(&mut self, tenant: TenantId, schema_version: u32, ops: &[Op], draft: &AuditDraft) -> io::Result<()> {
        for ops in ops.chunks(limit::TRANSACTION_OPERATIONS_MAX) {
            self.write_change(tenant, schema_version, ops.to_vec())?;
            let count = serde_json::json!({ "records": ops.len() }).to_string();
            self.audit(&AuditDraft { values: Some((Some(count), None)), ..draft.clone() });
        }
        Ok(())
    }

    /// Applies operations as one local change. Its stamp need not be later than those of their records.
    pub(crate) fn write_change(&mut self, tenant: TenantId, schema_version: u32, ops: Vec<Op>) -> io::Result<()> {
        let (header, previous_chain) = self.advance_header(tenant, schema_version, Hlc::ZERO);
        for op in &ops {
            let old = self.load_record(tenant, op.table, &op.key)?;
            self.merge_op(header.writer(), op, old.as_ref())?;
        }
        self.append_change(&Change::new(header, ChangeBody { request_id: None, trace: None, ops }, previous_chain));
        Ok(())
    }
}

impl OverdrawnStock {
    /// Returns whether the increments of the stock have brought it below zero in this record.
    pub fn applies_to(&self, record: &Record) -> bool {
        let is_negative =
            |state: &FieldState| state.balances().map(|(_, balance)| i128::from(balance)).sum::<i128>() < 0;
        // A negative value from before the field became a counter cannot be written off.
        record.fields.values().any(is_negative)
            && resolve_record(record, &self.evolved)
                .visible_fields()
                .any(|(id, state)| id == self.field && is_negative(state))
    }
}

/// Returns the purge that erases a record; `None` if nothing is left to erase, or the key has a new record by now.
/// `local_region` is this region, if all its writes are erased whatever their time.
fn erasure_op(
    record: &Record,
    local_region: Option<RegionId>,
    requested: Hlc,
    first_fences: &FirstFences,
) -> Option<OpKind> {
    let is_later = |stamp: Stamp| stamp.hlc.wall_ms() > requested.wall_ms() + SKEW_MS_MAX;
    // A client of this region has deleted the record after the request, and so has created what is there now.
    let recreated_in = record.tombstone.filter(|deletion| is_later(*deletion)).map(|deletion| deletion.origin.region);
    if local_region.is_some() && recreated_in == local_region {
        return None;
    }
    let stamps = record.visible_fields().flat_map(|(_, state)| match state {
        FieldState::Extreme { candidates } => candidates.keys().copied().collect(),
        other => vec![other.stamp()],
    });
    // A first fence is exact, unlike a clock. Its region may be restored without the writes that it erased then.
    let is_earlier = |stamp: &Stamp| match first_fences.get(&stamp.origin.region) {
        Some(fence) => stamp.sequence <= fence.get(stamp.origin) && recreated_in != Some(stamp.origin.region),
        None => stamp.hlc < requested,
    };
    // Purge up to the latest value that this region wrote, or that was written before the erasure.
    let until = stamps.filter(|stamp| Some(stamp.origin.region) == local_region || is_earlier(stamp)).max();
    // Even without such a value, this region's increments may be left in a counter.
    let parts = record.fields.values().flat_map(FieldState::balances);
    let mut writers = parts.filter(|(_, balance)| *balance != 0).filter_map(|(account, _)| account.writer());
    let has_local_increments = writers.any(|writer| Some(writer.region) == local_region);
    (until.is_some() || has_local_increments).then(|| purge_op(record, until.unwrap_or_default(), local_region))
}

/// Returns the purge of a record up to `until`. Counters changed later lose only the accounts written by `counter_region`.
fn purge_op(record: &Record, until: Stamp, counter_region: Option<RegionId>) -> OpKind {
    let hidden = record.tombstone.unwrap_or_default().max(until);
    let mut observed: BTreeMap<FieldId, Totals> = BTreeMap::new();
    for (id, state) in &record.fields {
        let FieldState::Counter { added, stamp, .. } = state else { continue };
        let mut removed = added.clone();
        removed.retain(|account, _| {
            *stamp <= hidden || account.writer().is_some_and(|writer| Some(writer.region) == counter_region)
        });
        observed.insert(*id, removed);
    }
    OpKind::Purge { until, observed }
}
