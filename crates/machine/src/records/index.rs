//! Secondary indexes of tables, in the same batch as the records.
//!
//! Each region derives them from its own records, so they are not replicated. The control plane says which indexes a
//! table has; a background task proposes that definition here, and then has the existing records indexed in batches
//! while writes continue.

pub use crate::state::table_state::{IndexPhase, IndexState, TableState};

use crate::command::{Deferral, IndexCommand, Outcome, PAGE_BYTES};
use crate::data::{DataMachine, Executor};
use crate::defects;
use crate::keys;
use crate::state::table_state::{TableFences, load_table_state};
use crate::view::{StateView, decode_row};
use model::codec::encode;
use model::index::{OVERFLOW_TAG, append_column_value, append_value, field_value, prefix_end};
use model::{Column, FieldHistories, Index, Record, TableId, TenantId, Value};
use replication::evolve::resolve_record;
use std::collections::BTreeSet;
use std::io;
use std::ops::Bound;
use std::sync::Arc;

/// The number of records that one command indexes, and of entries of a dropped index that it removes.
const BUILD_BATCH_ROWS: usize = 500;
/// The size of all entries of a record in a multi-valued index, in bytes. A record that would need more has one entry,
/// with [`OVERFLOW_TAG`]: it cannot be refused, because it may come from another region.
const RECORD_ENTRIES_BYTES_MAX: usize = 16 * 1024;

/// An index entry. Its key is the index's prefix, the field values and the record's key; its value is the offset at
/// which the record's key begins.
type IndexRow = (Vec<u8>, [u8; 2]);

/// Returns the entries of a record as readers see it, in order; none if the record does not exist.
pub fn record_entries(tenant: TenantId, table: TableId, index: &Index, key: &str, record: &Record) -> Vec<IndexRow> {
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
    let prefix = keys::index_prefix(tenant, table, index.id);
    let Some(position) = index.fields.iter().position(|column| column.form.is_multi_valued()) else {
        return vec![with_key(with_values(prefix, &index.fields))];
    };
    let leading = with_values(prefix, &index.fields[..position]);
    let trailing = with_values(Vec::new(), &index.fields[position + 1..]);
    let encoded = |value: &Value| {
        let mut bytes = Vec::new();
        append_value(&mut bytes, value);
        bytes
    };
    let Column { field, form, .. } = index.fields[position];
    let mut values: BTreeSet<Vec<u8>> = form.expand(field_value(record, field)).iter().map(encoded).collect();
    let size_bytes: usize = values.iter().map(|value| leading.len() + value.len() + trailing.len() + key.len()).sum();
    if size_bytes > RECORD_ENTRIES_BYTES_MAX {
        values = [vec![OVERFLOW_TAG]].into();
    }
    values.iter().map(|value| with_key([leading.as_slice(), value.as_slice(), trailing.as_slice()].concat())).collect()
}

/// Returns the record's key from an index entry.
pub(crate) fn entry_record_key<'a>(row: &'a [u8], offset: &[u8]) -> Option<&'a str> {
    let offset = usize::from(u16::from_be_bytes(offset.try_into().ok()?));
    std::str::from_utf8(row.get(offset..)?).ok()
}

impl DataMachine {
    /// Returns the indexes of a table, as of the last applied entry.
    pub fn indexes(&self, tenant: TenantId, table: TableId) -> io::Result<Vec<IndexState>> {
        Ok(self.table_state(tenant, table)?.indexes)
    }

    /// Returns the derived state of a table, as of the last applied entry.
    pub fn table_state(&self, tenant: TenantId, table: TableId) -> io::Result<TableState> {
        load_table_state(&StateView::new(Arc::clone(&self.state_store)), tenant, table)
    }
}

impl Executor<'_> {
    /// Returns the derived state of a table, from the cache if possible.
    pub(crate) fn table_state(&mut self, tenant: TenantId, table: TableId) -> io::Result<Arc<TableState>> {
        if let Some(cached) = self.state.table_states.get(&(tenant, table)) {
            return Ok(Arc::clone(cached));
        }
        let loaded = Arc::new(load_table_state(self.view, tenant, table)?);
        self.state.table_states.insert((tenant, table), Arc::clone(&loaded));
        Ok(loaded)
    }

    pub(crate) fn put_table_state(&mut self, tenant: TenantId, table: TableId, table_state: TableState) {
        let row = keys::table_state(tenant, table);
        if table_state == TableState::default() {
            self.view.delete(keys::AUXILIARY, row);
        } else {
            self.view.put(keys::AUXILIARY, row, encode(&table_state));
        }
        self.state.table_states.insert((tenant, table), Arc::new(table_state));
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
        let table_state = self.table_state(tenant, table)?;
        if table_state.indexes.is_empty() {
            return Ok(());
        }
        let old = old.map(|old| resolve_record(old, &table_state.evolved));
        let new = resolve_record(new, &table_state.evolved);
        for state in table_state.indexes.iter().filter(|state| state.phase != IndexPhase::Dropped) {
            let entries_for = |record| record_entries(tenant, table, &state.index, key, record);
            let mut before = old.as_deref().map(entries_for).unwrap_or_default();
            let mut after = entries_for(&new);
            // Entries that stay are not written again.
            let unchanged: Vec<IndexRow> = before.extract_if(.., |entry| after.binary_search(entry).is_ok()).collect();
            after.retain(|entry| unchanged.binary_search(entry).is_err());
            for (row, _) in before.into_iter().filter(|_| !self.machine.has_defect(defects::INDEX_STALE)) {
                self.view.delete(keys::AUXILIARY, row);
            }
            for (row, offset) in after {
                self.view.put(keys::AUXILIARY, row, offset);
            }
        }
        Ok(())
    }

    /// Changes which indexes a table has, or builds or removes the next batch of entries.
    pub(crate) fn execute_index(&mut self, command: IndexCommand) -> io::Result<Outcome> {
        match command {
            IndexCommand::Define { tenant, table, indexes, history_days, evolved } => {
                let TableState { indexes: mut states, copy_progress, .. } =
                    TableState::clone(&*self.table_state(tenant, table)?);
                for state in &mut states {
                    match indexes.iter().find(|index| index.id == state.index.id) {
                        Some(index) => state.index.unique = index.unique,
                        None => state.phase = IndexPhase::Dropped,
                    }
                }
                let new = indexes.into_iter().filter(|index| !states.iter().any(|state| state.index.id == index.id));
                let new: Vec<_> =
                    new.map(|index| IndexState { index, phase: IndexPhase::Building(String::new()) }).collect();
                states.extend(new);
                self.put_table_state(
                    tenant,
                    table,
                    TableState { indexes: states, history_days, evolved, copy_progress },
                );
            }
            IndexCommand::Build { tenant, table } => self.build_next_batch(tenant, table)?,
            IndexCommand::Versioned(version, command) => {
                let IndexCommand::Define { tenant, table, .. } = *command else { return Ok(Outcome::Malformed) };
                let fences = self.fences(tenant, table)?;
                if version < fences.defined || self.is_tenant_closed(tenant)? {
                    return Ok(Outcome::Deferred(Deferral::Outdated));
                }
                self.put_fences(tenant, table, TableFences { defined: version, ..fences });
                return self.execute_index(*command);
            }
        }
        Ok(Outcome::Done)
    }

    fn build_next_batch(&mut self, tenant: TenantId, table: TableId) -> io::Result<()> {
        let mut table_state = TableState::clone(&*self.table_state(tenant, table)?);
        let states = &mut table_state.indexes;
        let Some(position) = states.iter().position(|state| state.phase != IndexPhase::Ready) else { return Ok(()) };
        match states[position].phase.clone() {
            IndexPhase::Building(after) => {
                let last =
                    self.index_next_records(tenant, table, &states[position].index, &table_state.evolved, &after)?;
                states[position].phase = last.map_or(IndexPhase::Ready, IndexPhase::Building);
            }
            IndexPhase::Dropped => {
                let from = keys::index_prefix(tenant, table, states[position].index.id);
                let to = prefix_end(from.clone()).unwrap_or_default();
                let from = Bound::Included(from.as_slice());
                let to = Bound::Excluded(to.as_slice());
                let rows = self.view.scan(keys::AUXILIARY, from, to, BUILD_BATCH_ROWS)?;
                if rows.len() < BUILD_BATCH_ROWS {
                    states.remove(position);
                }
                rows.into_iter().for_each(|(row, _)| self.view.delete(keys::AUXILIARY, row));
            }
            IndexPhase::Ready => {}
        }
        self.put_table_state(tenant, table, table_state);
        Ok(())
    }

    /// Indexes the next records after a key. Returns the last one, or none if there are no more.
    fn index_next_records(
        &mut self,
        tenant: TenantId,
        table: TableId,
        index: &Index,
        field_histories: &FieldHistories,
        after: &str,
    ) -> io::Result<Option<String>> {
        let from = keys::record(tenant, table, after);
        let to = keys::table_end(tenant, table);
        // An empty key belongs to no record, so that excluding it excludes nothing.
        let bounds = (Bound::Excluded(from.as_slice()), Bound::Excluded(to.as_slice()));
        let mut rows = Vec::new();
        let mut size_bytes = 0;
        let mut last = None;
        for (row, count) in self.view.rows(keys::DATA, bounds.0, bounds.1, BUILD_BATCH_ROWS).zip(1..) {
            let (key, row) = row?;
            let key = keys::record_key(&key);
            let new = record_entries(tenant, table, index, key, &resolve_record(&decode_row(&row)?, field_histories));
            // The entries of a multi-valued index may be far larger than their records.
            size_bytes += new.iter().skip(1).map(|(row, _)| row.len()).sum::<usize>();
            rows.extend(new);
            size_bytes += row.len();
            if count >= BUILD_BATCH_ROWS || size_bytes >= PAGE_BYTES {
                last = Some(key.to_owned());
                break;
            }
        }
        rows.into_iter().for_each(|(row, offset)| self.view.put(keys::AUXILIARY, row, offset));
        Ok(last)
    }
}
