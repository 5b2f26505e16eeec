//! Retention: a period for each kind of data and for each table, and legal holds, which override all periods.

pub use super::state::{RetentionKind, RetentionSettings};

use super::state::{ControlOutcome, ControlState};
use crate::compat::since;
use crate::keys;
use crate::view::{StateView, decode_row};
use model::codec::encode;
use model::duration::{DAY_MS, HOUR_MS};
use model::register::safeguard;
use model::{TableId, TenantId};
use serde::{Deserialize, Serialize};
use std::io;

/// Three years, one of them with a leap day.
const AUDIT_LOG_MS_MIN: u64 = 1_096 * DAY_MS;

impl RetentionKind {
    pub const ALL: [Self; 8] = [
        Self::Changes,
        Self::MissingChanges,
        Self::Events,
        Self::Conflicts,
        Self::DroppedTables,
        Self::Tombstones,
        Self::DeletedTenants,
        Self::AuditLog,
    ];

    /// Returns the name in the API.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Changes => "changes",
            Self::MissingChanges => "missing-changes",
            Self::Events => "events",
            Self::Conflicts => "conflicts",
            Self::DroppedTables => "dropped-tables",
            Self::Tombstones => "deletions",
            Self::DeletedTenants => "deleted-tenants",
            Self::AuditLog => "audit-log",
        }
    }

    /// Returns the time that applies unless an administrator has set another one, in milliseconds.
    pub const fn default_ms(self) -> u64 {
        match self {
            Self::Changes => DAY_MS,
            Self::MissingChanges => 7 * DAY_MS,
            // Detection reads a week back for late events.
            Self::Events => 8 * DAY_MS,
            Self::Conflicts => 90 * DAY_MS,
            Self::DroppedTables | Self::DeletedTenants => 30 * DAY_MS,
            // Earlier releases promised a hundred years. A new cluster sets three years explicitly.
            Self::AuditLog => 36_500 * DAY_MS,
            Self::Tombstones => HOUR_MS,
        }
    }

    /// Returns the shortest time that an administrator can set, in milliseconds.
    pub const fn min_ms(self) -> u64 {
        match self {
            Self::Changes | Self::MissingChanges | Self::Tombstones => HOUR_MS,
            Self::Events => 8 * DAY_MS,
            Self::Conflicts | Self::DroppedTables | Self::DeletedTenants => DAY_MS,
            Self::AuditLog => AUDIT_LOG_MS_MIN,
        }
    }
}

/// A change of the retention settings. New variants go last.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum RetentionChange {
    /// Sets the time for a kind of data, in milliseconds.
    Period(RetentionKind, u64),
    /// Sets the time after which records of a table are deleted if nobody changes them, in milliseconds; none keeps
    /// them.
    Table(TenantId, TableId, Option<u64>),
    /// Places a tenant's data under a legal hold with a reason, or ends the hold.
    Hold(TenantId, Option<String>),
}

impl RetentionSettings {
    /// Returns the time for which a kind of data is kept, in milliseconds.
    pub fn period_ms(&self, kind: RetentionKind) -> u64 {
        self.periods.get(&kind).copied().unwrap_or_else(|| kind.default_ms())
    }

    /// Returns whether somebody has decided on the time for a kind of data.
    pub fn is_set(&self, kind: RetentionKind) -> bool {
        self.periods.contains_key(&kind)
    }

    fn apply(&mut self, change: RetentionChange) {
        match change {
            RetentionChange::Period(kind, period_ms) => drop(self.periods.insert(kind, period_ms)),
            RetentionChange::Table(tenant, table, Some(period_ms)) => {
                self.tables.insert((tenant, table), period_ms);
            }
            RetentionChange::Table(tenant, table, None) => drop(self.tables.remove(&(tenant, table))),
            RetentionChange::Hold(tenant, Some(reason)) => drop(self.holds.insert(tenant, reason)),
            RetentionChange::Hold(tenant, None) => drop(self.holds.remove(&tenant)),
        }
    }

    /// Decodes a stored change and applies it.
    pub(super) fn load_row(&mut self, row: &[u8]) -> io::Result<()> {
        self.apply(decode_row(row)?);
        Ok(())
    }
}

impl ControlState {
    /// Returns the time after which a table's unchanged records are deleted, in milliseconds.
    pub fn retention_ms(&self, tenant: TenantId, table: TableId) -> Option<u64> {
        let lifecycle_ms = self
            .details(tenant, table)
            .and_then(|details| details.limits.shortest_period_ms("", |rule| rule.expire_days));
        self.imposed_retention_ms(tenant, table).into_iter().chain(lifecycle_ms).min()
    }

    /// Returns the retention period that the provider or the agreement has set for a table. Lifecycle rules can only
    /// shorten it.
    pub fn imposed_retention_ms(&self, tenant: TenantId, table: TableId) -> Option<u64> {
        let agreed = self
            .is_bound_by_safeguard(tenant, safeguard::RETENTION)
            .then(|| self.agreed_retention_ms(tenant, table))
            .flatten();
        self.retention.tables.get(&(tenant, table)).copied().into_iter().chain(agreed).min()
    }

    /// Returns the longest retention that the agreement allows a table.
    pub fn agreed_retention_ms(&self, tenant: TenantId, table: TableId) -> Option<u64> {
        // It covers only a customer's own tables: neither the platform's, nor the hidden one with the recordings' keys.
        let agreement = self.agreement(tenant).filter(|_| tenant != TenantId::PLATFORM)?;
        let table = self.all_tables(tenant).find(|candidate| candidate.id == table)?;
        // A copy inherits its source's exemption. Its records keep their ages, so otherwise they would expire before
        // the copy replaces the source.
        let source = |id: &TableId| {
            self.table_sources.get(&(tenant, *id)).map(|parent| parent.table).filter(|parent| parent < id)
        };
        let is_exempt = std::iter::successors(Some(table.id), source).any(|id| {
            self.all_tables(tenant)
                .any(|candidate| candidate.id == id && agreement.list("kept_tables").any(|name| name == candidate.name))
        });
        parse_agreed_period(agreement.field("retention")).filter(|_| !is_exempt)
    }

    /// Returns the time for which the audit log keeps the old and new values of a tenant's records, in milliseconds.
    pub fn audit_values_ms(&self, tenant: TenantId) -> u64 {
        let agreed = self.agreement(tenant).and_then(|agreement| parse_agreed_period(agreement.field("audit_values")));
        agreed.unwrap_or(u64::MAX).min(self.retention.period_ms(RetentionKind::AuditLog))
    }

    /// Returns the time for which a tenant's events are kept, if its agreement decides that, in milliseconds.
    pub fn event_retention_ms(&self, tenant: TenantId) -> Option<u64> {
        let agreement = self.agreement(tenant).filter(|_| self.is_bound_by_safeguard(tenant, safeguard::RETENTION))?;
        parse_agreed_period(agreement.field("event_retention"))
    }

    /// Returns the days for which a table keeps versions. Under a legal hold every table keeps versions, and no version
    /// is purged.
    pub fn version_days(&self, tenant: TenantId, table: TableId) -> u16 {
        let details = self.table_details.get(&(tenant, table));
        let is_held = self.retention.holds.contains_key(&tenant)
            && self.feature_version >= since::HELD_VERSIONS
            && tenant != TenantId::PLATFORM
            && details.is_none_or(|details| details.bucket.is_none());
        details.map_or(0, |details| details.history_days).max(is_held.into())
    }
}

/// Parses a period of an agreement. Returns `None` for less than a day, because `6m` was meant as months and not as
/// minutes.
pub fn parse_agreed_period(text: &str) -> Option<u64> {
    model::duration::parse(text).ok().filter(|period_ms| *period_ms >= DAY_MS)
}

/// Gives a copied or restored table the period of its source.
pub(super) fn inherit(control: &mut ControlState, view: &mut StateView, tenant: TenantId, from: TableId, to: TableId) {
    let period_ms =
        control.retention.tables.get(&(tenant, from)).filter(|_| control.feature_version >= since::PRESERVED_AGES);
    let changes = Vec::from_iter(period_ms.map(|source_ms| RetentionChange::Table(tenant, to, Some(*source_ms))));
    apply_changes(control, view, changes);
}

/// Makes all changes or none. Each setting has one row, which holds its latest change.
pub(super) fn apply_changes(
    control: &mut ControlState,
    view: &mut StateView,
    changes: Vec<RetentionChange>,
) -> ControlOutcome {
    let tenant_exists = |change: &RetentionChange| match change {
        RetentionChange::Period(..) => true,
        RetentionChange::Table(tenant, ..) | RetentionChange::Hold(tenant, _) => control.tenants.contains_key(tenant),
    };
    if !changes.iter().all(tenant_exists) {
        return ControlOutcome::Missing;
    }
    for change in changes {
        let key = match &change {
            RetentionChange::Period(kind, _) => [b"p/".as_slice(), kind.name().as_bytes()].concat(),
            RetentionChange::Table(tenant, table, _) => {
                [b"pt".as_slice(), &tenant.get().to_be_bytes(), &table.get().to_be_bytes()].concat()
            }
            RetentionChange::Hold(tenant, _) => [b"ph".as_slice(), &tenant.get().to_be_bytes()].concat(),
        };
        view.put(keys::DATA, key, encode(&change));
        control.retention.apply(change);
    }
    ControlOutcome::Done
}
