//! Decisions to destroy a deleted tenant or a dropped table.
//!
//! A node's copy of the control plane may be stale, so no node destroys data just because that copy shows it as
//! expired.
//!
//! Invariant: the decision is an entry of the log, which orders it against restores and legal holds. A later restore,
//! or a later hold on a deleted tenant, is refused; an earlier one prevents the decision.

pub use super::state::Discarded;

use super::retention::RetentionChange;
use super::state::{Control, ControlOutcome, Kept};
use crate::keys;
use crate::view::View;
use model::TenantId;
use model::codec::encode;

impl Discarded {
    pub const fn tenant(self) -> TenantId {
        let (Self::Tenant(tenant) | Self::Table(tenant, _)) = self;
        tenant
    }
}

impl Control {
    /// Returns whether the decision to destroy the data is made.
    pub fn is_destroyed(&self, data: Discarded) -> bool {
        self.destroyed.contains(&data)
    }

    /// Returns whether discarded data can be restored at a time, in Unix milliseconds.
    pub fn is_restorable(&self, data: Discarded, now_ms: u64) -> bool {
        // A held tenant stays restorable after its retention period; otherwise its preserved data would be unreachable.
        let is_held = matches!(data, Discarded::Tenant(tenant) if self.retention.holds.contains_key(&tenant));
        // The lock of a recording postpones the destruction, and can be released only after a restore.
        let has_lock = |table: &model::Table| {
            self.details(data.tenant(), table.id)
                .and_then(|details| details.bucket)
                .is_some_and(|bucket| bucket.has_lock)
                && !matches!(data, Discarded::Table(_, other) if other != table.id)
        };
        let is_held = is_held || self.all_tables(data.tenant()).any(has_lock);
        !self.is_destroyed(data) && self.kept_until_ms(data).is_some_and(|until_ms| is_held || now_ms <= until_ms)
    }

    /// Returns whether the data has expired, is neither held nor being copied, and its destruction is not decided yet.
    pub fn is_due(&self, data: Discarded, now_ms: u64) -> bool {
        let is_copied =
            matches!(data, Discarded::Table(tenant, table) if self.copies(tenant).any(|(_, of)| of == table));
        let is_expired = self.kept_until_ms(data).is_some_and(|until_ms| now_ms > until_ms);
        is_expired && !is_copied && !self.retention.holds.contains_key(&data.tenant()) && !self.is_destroyed(data)
    }

    /// Returns all deleted tenants and dropped tables.
    pub fn discarded(&self) -> impl Iterator<Item = Discarded> {
        let tables = self.table_details.iter().filter(|(_, details)| details.dropped.is_some());
        let tables = tables.map(|((tenant, table), _)| Discarded::Table(*tenant, *table));
        self.deleted.keys().copied().map(Discarded::Tenant).chain(tables)
    }

    fn kept_until_ms(&self, data: Discarded) -> Option<u64> {
        match data {
            Discarded::Tenant(tenant) => Some(self.erasures.get(self.deleted.get(&tenant)?)?.begins_ms),
            Discarded::Table(tenant, table) => {
                let (_, at_ms) = self.table_details.get(&(tenant, table))?.dropped.as_ref()?;
                // A request can restrict records in a table that is already dropped.
                if self.keeping_requests(tenant, table).is_some() {
                    return Some(u64::MAX);
                }
                Some(at_ms.saturating_add(self.retention.time_ms(Kept::DroppedTables)))
            }
        }
    }
}

/// Returns whether one of the changes places a hold on a deleted tenant that cannot be restored any more.
pub(super) fn is_late(control: &Control, changes: &[RetentionChange], now_ms: u64) -> bool {
    let is_gone = |tenant| control.is_deleted(tenant) && !control.is_restorable(Discarded::Tenant(tenant), now_ms);
    changes.iter().any(|change| matches!(change, RetentionChange::Hold(tenant, Some(_)) if is_gone(*tenant)))
}

pub(super) fn decide(control: &mut Control, view: &mut View, data: Discarded, now_ms: u64) -> ControlOutcome {
    if !control.is_due(data, now_ms) {
        return ControlOutcome::Invalid("it was restored, is under a legal hold, or its time is not over".into());
    }
    put(control, view, data);
    ControlOutcome::Noted
}

pub(super) fn put(control: &mut Control, view: &mut View, data: Discarded) {
    let row = encode(&data);
    view.put(keys::DATA, [b"e".as_slice(), &row].concat(), row);
    control.destroyed.insert(data);
}
