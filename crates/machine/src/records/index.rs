//! Secondary indexes of tables, in the same batch as the records.
//!
//! Each region derives them from its own records, so they are not replicated. The control plane says which indexes a
//! table has; a background task proposes that definition here, and then has the existing records indexed in batches
//! while writes continue.

pub use crate::state::derived::{Derived, IndexState, Phase};

use crate::command::{Deferral, IndexCommand, Outcome, PAGE_BYTES};
use crate::data::{DataMachine, Step};
use crate::defects;
use crate::keys;
use crate::state::derived::{Fences, derived};
use crate::view::{View, stored};
use model::codec::encode;
use model::index::{OVERFLOW_TAG, append_column_value, append_value, field_value, prefix_end};
use model::{Column, FieldHistories, Index, Record, TableId, TenantId, Value};
use replication::evolve::resolve_record;
use std::collections::BTreeSet;
use std::io;
use std::ops::Bound;
use std::sync::Arc;

/// The number of records that one command indexes, and of entries of a dropped index that it removes.
const BUILT_AT_ONCE: usize = 500;
/// The size of all entries of a record in a multi-valued index, in bytes. A record that would need more has one entry,
/// with [`OVERFLOW_TAG`]: it cannot be refused, because it may come from another region.
const RECORD_ENTRIES_BYTES_MAX: usize = 16 * 1024;

/// An index entry. Its key is the index's prefix, the field values and the record's key; its value is the offset at
/// which the record's key begins.
type Row = (Vec<u8>, [u8; 2]);

/// Returns the entries of a record as readers see it, in order; none if the record does not exist.
pub fn entries(tenant: TenantId, table: TableId, index: &Index, key: &str, record: &Record) -> Vec<Row> {
    if !record.exists() {
        return Vec::new();
    }
    let with_values = |mut bytes: Vec<u8>, columns: &[Column]| {
        for column in columns {
            append_column_value(&mut bytes, *column, &column.form.convert(field_value(record, column.field)));
        }
        bytes
    };
    let with_key = |mut row: Vec<u8>| {
        let offset = u16::try_from(row.len()).expect("index limits keep an entry's size within u16").to_be_bytes();
        row.extend_from_slice(key.as_bytes());
        (row, offset)
    };
    let prefix = keys::index_entries(tenant, table, index.id);
    let Some(at) = index.fields.iter().position(|column| column.form.is_multi_valued()) else {
        return vec![with_key(with_values(prefix, &index.fields))];
    };
    let before = with_values(prefix, &index.fields[..at]);
    let after = with_values(Vec::new(), &index.fields[at + 1..]);
    let encoded = |value: &Value| {
        let mut bytes = Vec::new();
        append_value(&mut bytes, value);
        bytes
    };
    let Column { field, form, .. } = index.fields[at];
    let mut values: BTreeSet<Vec<u8>> = form.expand(field_value(record, field)).iter().map(encoded).collect();
    let size_bytes: usize = values.iter().map(|value| before.len() + value.len() + after.len() + key.len()).sum();
    if size_bytes > RECORD_ENTRIES_BYTES_MAX {
        values = [vec![OVERFLOW_TAG]].into();
    }
    values.iter().map(|value| with_key([before.as_slice(), value.as_slice(), after.as_slice()].concat())).collect()
}

/// Returns the record's key from an index entry.
pub(crate) fn record_of<'a>(row: &'a [u8], offset: &[u8]) -> Option<&'a str> {
    let offset = usize::from(u16::from_be_bytes(offset.try_into().ok()?));
    std::str::from_utf8(row.get(offset..)?).ok()
}

impl DataMachine {
    /// Returns the indexes of a table, as of the last applied entry.
    pub fn indexes(&self, tenant: TenantId, table: TableId) -> io::Result<Vec<IndexState>> {
        Ok(self.derived(tenant, table)?.indexes)
    }

    /// Returns the derived state of a table, as of the last applied entry.
    pub fn derived(&self, tenant: TenantId, table: TableId) -> io::Result<Derived> {
        derived(&View::new(Arc::clone(&self.space)), tenant, table)
    }
}

impl Step<'_> {
    /// Returns the derived state of a table, from the cache if possible.
    pub(crate) fn derived(&mut self, tenant: TenantId, table: TableId) -> io::Result<Arc<Derived>> {
        if let Some(known) = self.state.derived.get(&(tenant, table)) {
            return Ok(Arc::clone(known));
        }
        let found = Arc::new(derived(self.view, tenant, table)?);
        self.state.derived.insert((tenant, table), Arc::clone(&found));
        Ok(found)
    }

    pub(crate) fn put_derived(&mut self, tenant: TenantId, table: TableId, derived: Derived) {
        let row = keys::indexes(tenant, table);
        if derived == Derived::default() {
            self.view.delete(keys::DUTY, row);
        } else {
            self.view.put(keys::DUTY, row, encode(&derived));
        }
        self.state.derived.insert((tenant, table), Arc::new(derived));
    }

    /// Replaces the entries of a record that changes.
    pub(crate) fn index_record(
        &mut self,
        tenant: TenantId,
        table: TableId,
        key: &str,
        old: Option<&Record>,
        new: &Record,
    ) -> io::Result<()> {
        let derived = self.derived(tenant, table)?;
        if derived.indexes.is_empty() {
            return Ok(());
        }
        let old = old.map(|old| resolve_record(old, &derived.evolved));
        let new = resolve_record(new, &derived.evolved);
        for state in derived.indexes.iter().filter(|state| state.phase != Phase::Dropped) {
            let of = |record| entries(tenant, table, &state.index, key, record);
            let mut before = old.as_deref().map(of).unwrap_or_default();
            let mut after = of(&new);
            // Entries that stay are not written again.
            let kept: Vec<Row> = before.extract_if(.., |entry| after.binary_search(entry).is_ok()).collect();
            after.retain(|entry| kept.binary_search(entry).is_err());
            for (row, _) in before.into_iter().filter(|_| !self.machine.has(defects::INDEX_STALE)) {
                self.view.delete(keys::DUTY, row);
            }
            for (row, offset) in after {
                self.view.put(keys::DUTY, row, offset);
            }
        }
        Ok(())
    }

    /// Changes which indexes a table has, or builds or removes the next batch of entries.
    pub(crate) fn index(&mut self, command: IndexCommand) -> io::Result<Outcome> {
        match command {
            IndexCommand::Define { tenant, table, indexes, history_days, evolved } => {
                let Derived { indexes: mut states, copying, .. } = Derived::clone(&*self.derived(tenant, table)?);
                for state in &mut states {
                    match indexes.iter().find(|index| index.id == state.index.id) {
                        Some(index) => state.index.unique = index.unique,
                        None => state.phase = Phase::Dropped,
                    }
                }
                let new = indexes.into_iter().filter(|index| !states.iter().any(|state| state.index.id == index.id));
                let new: Vec<_> =
                    new.map(|index| IndexState { index, phase: Phase::Building(String::new()) }).collect();
                states.extend(new);
                self.put_derived(tenant, table, Derived { indexes: states, history_days, evolved, copying });
            }
            IndexCommand::Build { tenant, table } => self.build(tenant, table)?,
            IndexCommand::Versioned(version, command) => {
                let IndexCommand::Define { tenant, table, .. } = *command else { return Ok(Outcome::Malformed) };
                let fences = self.fences(tenant, table)?;
                if version < fences.defined || self.is_closed(tenant)? {
                    return Ok(Outcome::Deferred(Deferral::Outdated));
                }
                self.put_fences(tenant, table, Fences { defined: version, ..fences });
                return self.index(*command);
            }
        }
        Ok(Outcome::Noted)
    }

    fn build(&mut self, tenant: TenantId, table: TableId) -> io::Result<()> {
        let mut derived = Derived::clone(&*self.derived(tenant, table)?);
        let states = &mut derived.indexes;
        let Some(at) = states.iter().position(|state| state.phase != Phase::Ready) else { return Ok(()) };
        match states[at].phase.clone() {
            Phase::Building(after) => {
                let last = self.index_more(tenant, table, &states[at].index, &derived.evolved, &after)?;
                states[at].phase = last.map_or(Phase::Ready, Phase::Building);
            }
            Phase::Dropped => {
                let from = keys::index_entries(tenant, table, states[at].index.id);
                let to = prefix_end(from.clone()).unwrap_or_default();
                let from = Bound::Included(from.as_slice());
                let to = Bound::Excluded(to.as_slice());
                let rows = self.view.scan(keys::DUTY, from, to, BUILT_AT_ONCE)?;
                if rows.len() < BUILT_AT_ONCE {
                    states.remove(at);
                }
                rows.into_iter().for_each(|(row, _)| self.view.delete(keys::DUTY, row));
            }
            Phase::Ready => {}
        }
        self.put_derived(tenant, table, derived);
        Ok(())
    }

    /// Indexes the next records after a key. Returns the last one, or none if there are no more.
    fn index_more(
        &mut self,
        tenant: TenantId,
        table: TableId,
        index: &Index,
        evolved: &FieldHistories,
        after: &str,
    ) -> io::Result<Option<String>> {
        let from = keys::record(tenant, table, after);
        let to = keys::table_end(tenant, table);
        // An empty key belongs to no record, so that excluding it excludes nothing.
        let bounds = (Bound::Excluded(from.as_slice()), Bound::Excluded(to.as_slice()));
        let mut rows = Vec::new();
        let mut size_bytes = 0;
        let mut last = None;
        for (row, count) in self.view.rows(keys::DATA, bounds.0, bounds.1, BUILT_AT_ONCE).zip(1..) {
            let (key, row) = row?;
            let key = keys::record_key(&key);
            let new = entries(tenant, table, index, key, &resolve_record(&stored(&row)?, evolved));
            // The entries of a multi-valued index may be far larger than their records.
            size_bytes += new.iter().skip(1).map(|(row, _)| row.len()).sum::<usize>();
            rows.extend(new);
            size_bytes += row.len();
            if count >= BUILT_AT_ONCE || size_bytes >= PAGE_BYTES {
                last = Some(key.to_owned());
                break;
            }
        }
        rows.into_iter().for_each(|(row, offset)| self.view.put(keys::DUTY, row, offset));
        Ok(last)
    }
}
