//! Decisions to destroy a deleted tenant or a dropped table.
//!
//! A node's copy of the control plane may be stale, so no node destroys data just because that copy shows it as
//! expired.
//!
//! Invariant: the decision is an entry of the log, which orders it against restores and legal holds. A later restore,
//! or a later hold on a deleted tenant, is refused; an earlier one prevents the decision.

pub use super::state::DiscardedData;

use super::retention::RetentionChange;
use super::state::{ControlOutcome, ControlState, RetentionKind};
use crate::keys;
use crate::view::StateView;
use model::TenantId;
use model::codec::encode;

impl DiscardedData {
    pub const fn tenant(self) -> TenantId {
        let (Self::Tenant(tenant) | Self::Table(tenant, _)) = self;
        tenant
    }
}

impl ControlState {
    /// Returns whether the decision to destroy the data is made.
    pub fn is_destroyed(&self, target: DiscardedData) -> bool {
        self.destroyed.contains(&target)
    }

    /// Returns whether discarded data can be restored at a time, in Unix milliseconds.
    pub fn is_restorable(&self, target: DiscardedData, now_ms: u64) -> bool {
        // A held tenant stays restorable after its retention period; otherwise its preserved data would be unreachable.
        let is_held = matches!(target, DiscardedData::Tenant(tenant) if self.retention.holds.contains_key(&tenant));
        // The lock of a recording postpones the destruction, and can be released only after a restore.
        let has_lock = |table: &model::Table| {
            self.details(target.tenant(), table.id)
                .and_then(|details| details.bucket)
                .is_some_and(|bucket| bucket.has_lock)
                && !matches!(target, DiscardedData::Table(_, other) if other != table.id)
        };
        let is_held = is_held || self.all_tables(target.tenant()).any(has_lock);
        !self.is_destroyed(target)
            && self.retained_until_ms(target).is_some_and(|until_ms| is_held || now_ms <= until_ms)
    }

    /// Returns whether the data has expired, is neither held nor being copied, and its destruction is not decided yet.
    pub fn is_due_for_destruction(&self, target: DiscardedData, now_ms: u64) -> bool {
        let is_copied = matches!(target, DiscardedData::Table(tenant, table) if self.running_copies(tenant).any(|(_, source)| source == table));
        let is_expired = self.retained_until_ms(target).is_some_and(|until_ms| now_ms > until_ms);
        is_expired && !is_copied && !self.retention.holds.contains_key(&target.tenant()) && !self.is_destroyed(target)
    }

    /// Returns all deleted tenants and dropped tables.
    pub fn discarded_data(&self) -> impl Iterator<Item = DiscardedData> {
        let tables = self.table_details.iter().filter(|(_, details)| details.dropped.is_some());
        let tables = tables.map(|((tenant, table), _)| DiscardedData::Table(*tenant, *table));
        self.deleted_tenants.keys().copied().map(DiscardedData::Tenant).chain(tables)
    }

    fn retained_until_ms(&self, target: DiscardedData) -> Option<u64> {
        match target {
            DiscardedData::Tenant(tenant) => Some(self.erasures.get(self.deleted_tenants.get(&tenant)?)?.begins_ms),
            DiscardedData::Table(tenant, table) => {
                let (_, dropped_ms) = self.table_details.get(&(tenant, table))?.dropped.as_ref()?;
                // A request can restrict records in a table that is already dropped.
                if self.restricting_requests(tenant, table).is_some() {
                    return Some(u64::MAX);
                }
                Some(dropped_ms.saturating_add(self.retention.period_ms(RetentionKind::DroppedTables)))
            }
        }
    }
}

/// Returns whether one of the changes places a hold on a deleted tenant that cannot be restored any more.
pub(super) fn has_late_hold(control: &ControlState, changes: &[RetentionChange], now_ms: u64) -> bool {
    let is_unrestorable =
        |tenant| control.is_deleted(tenant) && !control.is_restorable(DiscardedData::Tenant(tenant), now_ms);
    changes.iter().any(|change| matches!(change, RetentionChange::Hold(tenant, Some(_)) if is_unrestorable(*tenant)))
}

pub(super) fn decide(
    control: &mut ControlState,
    view: &mut StateView,
    target: DiscardedData,
    now_ms: u64,
) -> ControlOutcome {
    if !control.is_due_for_destruction(target, now_ms) {
        return ControlOutcome::Invalid("it was restored, is under a legal hold, or its time is not over".into());
    }
    mark_destroyed(control, view, target);
    ControlOutcome::Done
}

pub(super) fn mark_destroyed(control: &mut ControlState, view: &mut StateView, target: DiscardedData) {
    let row = encode(&target);
    view.put(keys::DATA, [b"e".as_slice(), &row].concat(), row);
    control.destroyed.insert(target);
}
