//! Deletions by the platform: of expired records, and of erased ones.
//!
//! Invariant: each deletion is an [`OpKind::Purge`], which deletes only the values up to a stamp and spares later
//! writes. So a region that knows of the deletion may use the key again at once.

use crate::command::remove::{Due, ErasedRecords, Expired, FirstFences, Overdrawn};
use crate::data::Step;
use crate::draft::AuditDraft;
use crate::records::conditions::is_due;
use model::counter::Totals;
use model::{FieldId, FieldState, Hlc, Record, RegionId, Stamp, TenantId, limit};
use replication::evolve::resolve_record;
use replication::stamp::{self, SKEW_MS_MAX};
use replication::{Change, ChangeBody, Op, OpKind};
use std::collections::BTreeMap;
use std::io;

impl Step<'_> {
    /// Deletes the listed records that are still unchanged since `before`.
    pub(crate) fn purge_expired(&mut self, expired: Expired) -> io::Result<()> {
        let Expired { tenant, table, schema_version, keys, before, draft } = expired;
        let mut ops = Vec::new();
        for key in keys {
            let old = self.load(tenant, table, &key)?.filter(|old| old.exists() && old.written_at() < before);
            ops.extend(old.map(|old| Op { table, key, kind: purge_up_to(&old, old.version(), None) }));
        }
        self.purge(tenant, schema_version, &ops, &draft)
    }

    /// Deletes the listed records whose time in a field is still before `before`.
    pub(crate) fn purge_due(&mut self, expired: Expired, due: &Due) -> io::Result<()> {
        let Expired { tenant, table, schema_version, keys, before, draft } = expired;
        let is_fenced = |state: &FieldState| state.stamp().sequence <= due.known.get(state.stamp().origin);
        let mut ops = Vec::new();
        for key in keys {
            let Some(old) = self.load(tenant, table, &key)? else { continue };
            let record = resolve_record(&old, &due.evolved);
            if is_due(&record, due.field, before) && record.fields.get(&due.field).is_some_and(is_fenced) {
                ops.push(Op { table, key, kind: purge_up_to(&old, old.version(), None) });
            }
        }
        self.purge(tenant, schema_version, &ops, &draft)
    }

    /// Deletes the values written before the erasure was requested, and all that this region has written. With
    /// `has_fenced`, a restore brought back this region's first fence, so its later writes are of new records and stay.
    pub(crate) fn erase_records(
        &mut self,
        tenant: TenantId,
        erased: &ErasedRecords,
        first: &FirstFences,
        has_fenced: bool,
    ) -> io::Result<()> {
        let here = (!has_fenced).then_some(self.machine.origin.region);
        let requested = Hlc::new(erased.at_ms, 0);
        // Advance the clock: other regions erase every write that is stamped before the request.
        self.state.values.scalars.hlc = stamp::observe(self.state.values.scalars.hlc, requested);
        let mut ops = Vec::new();
        for (table, key) in erased.keys.iter().flat_map(|(table, keys)| keys.iter().map(move |key| (*table, key))) {
            let kind = self.load(tenant, table, key)?.and_then(|old| erasure_of(&old, here, requested, first));
            ops.extend(kind.map(|kind| Op { table, key: key.clone(), kind }));
        }
        self.purge(tenant, 1, &ops, &erased.draft)
    }

    /// Removes all increments of overdrawn stock. Unlike an increment, that adds no units if two regions do it at once.
    pub(crate) fn write_off(&mut self, stock: Overdrawn) -> io::Result<()> {
        let Some(old) = self.load(stock.tenant, stock.table, &stock.key)? else { return Ok(()) };
        if !stock.applies_to(&old) {
            return Ok(());
        }
        let slots = stock.evolved.get(&stock.field).into_iter().flat_map(|field| &field.slots).map(|slot| slot.id);
        let observed = slots.chain([stock.field]).filter_map(|id| match old.fields.get(&id)? {
            FieldState::Counter { added, .. } => Some((id, added.clone())),
            FieldState::Register { .. } | FieldState::Extreme { .. } => None,
        });
        let kind = OpKind::Purge { until: Stamp::default(), observed: observed.collect() };
        self.purge(stock.tenant, 1, &[Op { table: stock.table, key: stock.key, kind }], &stock.draft)
    }

    fn purge(&mut self, tenant: TenantId, schema_version: u32, ops: &[Op], draft: &AuditDraft) -> io::Result<()> {
        for ops in ops.chunks(limit::TRANSACTION_OPERATIONS_MAX) {
            self.write_change(tenant, schema_version, ops.to_vec())?;
            let count = serde_json::json!({ "records": ops.len() }).to_string();
            self.audit(&AuditDraft { values: Some((Some(count), None)), ..draft.clone() });
        }
        Ok(())
    }

    /// Applies operations as one local change. Its stamp need not be later than those of their records.
    pub(crate) fn write_change(&mut self, tenant: TenantId, schema_version: u32, ops: Vec<Op>) -> io::Result<()> {
        let (header, previous) = self.header(tenant, schema_version, Hlc::ZERO);
        for op in &ops {
            let old = self.load(tenant, op.table, &op.key)?;
            self.store(header.writer(), op, old.as_ref())?;
        }
        self.append_change(&Change::new(header, ChangeBody { request_id: None, trace: None, ops }, previous));
        Ok(())
    }
}

impl Overdrawn {
    /// Returns whether the increments of the stock have brought it below zero in this record.
    pub fn applies_to(&self, record: &Record) -> bool {
        let is_negative = |state: &FieldState| state.balances().map(|(_, left)| i128::from(left)).sum::<i128>() < 0;
        // A negative value from before the field became a counter cannot be written off.
        record.fields.values().any(is_negative)
            && resolve_record(record, &self.evolved)
                .visible_fields()
                .any(|(id, state)| id == self.field && is_negative(state))
    }
}

/// Returns the purge that erases a record; `None` if nothing is left to erase, or the key has a new record by now.
/// `here` is this region, if all its writes are erased whatever their time.
fn erasure_of(record: &Record, here: Option<RegionId>, requested: Hlc, first: &FirstFences) -> Option<OpKind> {
    let is_later = |stamp: Stamp| stamp.hlc.wall_ms() > requested.wall_ms() + SKEW_MS_MAX;
    // A client of this region has deleted the record after the request, and so has created what is there now.
    let recreated_in = record.tombstone.filter(|deletion| is_later(*deletion)).map(|deletion| deletion.origin.region);
    if here.is_some() && recreated_in == here {
        return None;
    }
    let stamps = record.visible_fields().flat_map(|(_, state)| match state {
        FieldState::Extreme { candidates } => candidates.keys().copied().collect(),
        other => vec![other.stamp()],
    });
    // A first fence is exact, unlike a clock. Its region may be restored without the writes that it erased then.
    let is_earlier = |stamp: &Stamp| match first.get(&stamp.origin.region) {
        Some(fence) => stamp.sequence <= fence.get(stamp.origin) && recreated_in != Some(stamp.origin.region),
        None => stamp.hlc < requested,
    };
    // Purge up to the latest value that this region wrote, or that was written before the erasure.
    let until = stamps.filter(|stamp| Some(stamp.origin.region) == here || is_earlier(stamp)).max();
    // Even without such a value, this region's increments may be left in a counter.
    let parts = record.fields.values().flat_map(FieldState::balances);
    let mut writers = parts.filter(|(_, left)| *left != 0).filter_map(|(account, _)| account.writer());
    let has_counted = writers.any(|writer| Some(writer.region) == here);
    (until.is_some() || has_counted).then(|| purge_up_to(record, until.unwrap_or_default(), here))
}

/// Returns the purge of a record up to `until`. Counters changed later lose only the accounts written by `counted_in`.
fn purge_up_to(record: &Record, until: Stamp, counted_in: Option<RegionId>) -> OpKind {
    let hidden = record.tombstone.unwrap_or_default().max(until);
    let mut observed: BTreeMap<FieldId, Totals> = BTreeMap::new();
    for (id, state) in &record.fields {
        let FieldState::Counter { added, stamp, .. } = state else { continue };
        let mut gone = added.clone();
        gone.retain(|account, _| *stamp <= hidden || account.writer().is_some_and(|of| Some(of.region) == counted_in));
        observed.insert(*id, gone);
    }
    OpKind::Purge { until, observed }
}
