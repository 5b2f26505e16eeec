//! Restrictions of processing: the records that data subjects have had withdrawn from use, and that must be kept.
//!
//! Each is an entry of its tenant's register that names a table and a key. It covers that key in all copies and
//! restores of the table, and keeps the named table from being dropped or destroyed.

use super::register::restriction_id;
use super::state::ControlState;
use model::register::{Register, RegisterChange, RegisterEntry, kind};
use model::{TableId, TenantId};
use std::collections::BTreeSet;
use std::sync::Arc;

/// The restrictions that cover one table at one point in time. The default has none.
#[derive(Clone, Default)]
pub struct Restrictions {
    register: Option<Arc<Register>>,
    tables: BTreeSet<TableId>,
}

impl Restrictions {
    /// Returns whether a record is restricted.
    pub fn contains(&self, key: &str) -> bool {
        self.entries_for_key(key).any(RegisterEntry::is_open)
    }

    /// Returns the keys of the restricted records.
    pub fn keys(&self) -> BTreeSet<&str> {
        self.entries().filter(|(_, entry)| entry.is_open()).map(|(key, _)| key).collect()
    }

    /// Returns the time at which each restriction last began or ended, with its key.
    pub fn changes(&self) -> impl Iterator<Item = (u64, &str)> {
        self.entries().map(|(key, entry)| (changed_ms(entry), key))
    }

    fn entries_for_key(&self, key: &str) -> impl Iterator<Item = &RegisterEntry> {
        let entry = |table: &TableId| self.register.as_ref()?.get(kind::RESTRICTION, &restriction_id(*table, key));
        self.tables.iter().filter_map(entry).map(Arc::as_ref)
    }

    fn entries(&self) -> impl Iterator<Item = (&str, &RegisterEntry)> {
        self.register.iter().flat_map(|register| register.entries_of_kind(kind::RESTRICTION)).filter_map(|entry| {
            let (table, key) = parse_id(&entry.content.id)?;
            self.tables.contains(&table).then_some((key, &**entry))
        })
    }
}

impl PartialEq for Restrictions {
    fn eq(&self, other: &Self) -> bool {
        let address = |restrictions: &Self| restrictions.register.as_ref().map(Arc::as_ptr);
        address(self) == address(other) && self.tables == other.tables || self.changes().eq(other.changes())
    }
}

impl ControlState {
    /// Returns the restrictions that cover a table or a bucket.
    pub fn restrictions(&self, tenant: TenantId, table: TableId) -> Restrictions {
        match self
            .registers
            .get(&tenant)
            .filter(|register| register.entries_of_kind(kind::RESTRICTION).next().is_some())
        {
            Some(register) => {
                Restrictions { register: Some(register.clone()), tables: self.related_tables(tenant, table) }
            }
            None => Restrictions::default(),
        }
    }

    /// Returns the requests of a restriction that names this very table, which must therefore stay.
    pub fn restricting_requests(&self, tenant: TenantId, table: TableId) -> Option<&str> {
        let prefix = restriction_id(table, "");
        let restriction =
            self.register(tenant).open_entries(kind::RESTRICTION).find(|entry| entry.content.id.starts_with(&prefix));
        restriction.map(|entry| entry.field("request"))
    }
}

/// Reverses [`restriction_id`].
pub fn parse_id(id: &str) -> Option<(TableId, &str)> {
    let (table, key) = id.split_once('/')?;
    Some((TableId::new(table.parse().ok()?), key))
}

/// Returns the timestamp for changes of a register. Timestamps of restrictions strictly increase, because feeds use
/// them as positions.
pub(super) fn change_time_ms(control: &ControlState, tenant: TenantId, changes: &[RegisterChange], now_ms: u64) -> u64 {
    if changes.iter().all(|change| change.key().0 != kind::RESTRICTION) {
        return now_ms;
    }
    control
        .register(tenant)
        .entries_of_kind(kind::RESTRICTION)
        .map(|entry| changed_ms(entry) + 1)
        .fold(now_ms, u64::max)
}

fn changed_ms(entry: &RegisterEntry) -> u64 {
    entry.closed_ms.unwrap_or(entry.changed_ms)
}
