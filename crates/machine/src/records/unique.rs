//! Unique indexes: a transaction is refused if another record has the same values.
//!
//! All writes of such a table take effect in the tenant's home region, whose leader checks them one after the other.

use crate::command::TransactionRefusal;
use crate::command::write::WriteConstraints;
use crate::data::Executor;
use crate::defects;
use crate::keys;
use crate::records::index::entry_record_key;
use crate::state::table_state::{IndexPhase, IndexState, TableState};
use crate::view::decode_row;
use model::index::{append_column_value, append_value, field_value, prefix_end};
use model::{Column, FieldId, Index, Record, TableId, TenantId, Value};
use replication::evolve::resolve_record;
use replication::{FieldWrite, Op, OpKind};
use std::collections::BTreeSet;
use std::io;
use std::ops::Bound;
use std::sync::Arc;

/// The number of entries that one read of an index takes.
const BATCH_ENTRIES: usize = 16;

/// The values that a record gets in a unique index.
pub(crate) struct UniqueClaim {
    /// The number of the operation.
    operation: u32,
    table: TableId,
    key: String,
    index: Index,
    values: Vec<Value>,
    table_state: Arc<TableState>,
    /// Whether the record had the values before. A duplicate older than the index may still change its other fields.
    is_unchanged: bool,
}

impl UniqueClaim {
    fn is_same(&self, table: TableId, index: u16, values: &[Value]) -> bool {
        let is_equal = |(a, b): (&Value, &Value)| encode_value(a) == encode_value(b) && full_bytes(a) == full_bytes(b);
        self.table == table && self.index.id == index && self.values.iter().zip(values).all(is_equal)
    }
}

impl Executor<'_> {
    /// Returns the values that an operation gives a record in unique indexes, or `None` if an index is missing or still
    /// being built. Values that include a null claim nothing.
    pub(crate) fn unique_claims(
        &mut self,
        tenant: TenantId,
        operation: u32,
        old: Option<&Record>,
        op: &Op,
        constraints: &WriteConstraints,
    ) -> io::Result<Option<Vec<UniqueClaim>>> {
        let table_state = self.table_state(tenant, op.table)?;
        let mut claims = Vec::new();
        let OpKind::Upsert { fields } = &op.kind else { return Ok(Some(claims)) };
        // Since feature version 3 (`home` is set) the command names the unique indexes; before, stored flags decide.
        let declared = constraints
            .home
            .filter(|_| !self.machine.has_defect(defects::UNIQUE_EARLY))
            .map(|_| &constraints.table(op.table).unique_indexes);
        let is_unique = |state: &&IndexState| {
            state.phase != IndexPhase::Dropped
                && declared.map_or(state.index.unique, |declared| declared.contains(&state.index.id))
        };
        let unique = || table_state.indexes.iter().filter(is_unique);
        if declared.is_some_and(|declared| unique().count() < declared.len()) {
            return Ok(None);
        }
        for state in unique() {
            let values = |writes| {
                let value = |column: &Column| column.form.convert(value_after(old, writes, column.field));
                state.index.fields.iter().map(value).collect()
            };
            let before: Vec<Value> = values(&[]);
            let values: Vec<Value> = values(fields);
            if values.contains(&Value::Null) {
                continue;
            }
            let is_unchanged = declared.is_some() && before == values;
            if declared.is_some() && !is_unchanged && state.phase != IndexPhase::Ready {
                return Ok(None);
            }
            let table = op.table;
            let key = op.key.clone();
            let index = state.index.clone();
            claims.push(UniqueClaim {
                operation,
                table,
                key,
                index,
                values,
                table_state: Arc::clone(&table_state),
                is_unchanged,
            });
        }
        Ok(Some(claims))
    }

    /// Returns the refusal of the first operation that would give a record the values of another one. `changed` are the
    /// records that the transaction changes, whose stored values do not count.
    pub(crate) fn find_unique_violation(
        &self,
        tenant: TenantId,
        claims: &[UniqueClaim],
        changed: &BTreeSet<(TableId, &str)>,
    ) -> io::Result<Option<TransactionRefusal>> {
        for (position, claim) in claims.iter().enumerate() {
            // An unchanged claim clashes only with a changed one of this transaction; a changed one also with storage.
            let mut earlier = claims[..position].iter().filter(|other| !(other.is_unchanged && claim.is_unchanged));
            let is_duplicate = earlier.any(|other| other.is_same(claim.table, claim.index.id, &claim.values));
            if is_duplicate || !claim.is_unchanged && self.is_taken(tenant, claim, changed)? {
                return Ok(Some(TransactionRefusal::NotUnique(claim.operation, claim.index.id)));
            }
        }
        Ok(None)
    }

    /// Returns whether a stored record that the transaction does not change has the claimed values.
    fn is_taken(&self, tenant: TenantId, claim: &UniqueClaim, changed: &BTreeSet<(TableId, &str)>) -> io::Result<bool> {
        let mut from = keys::index_prefix(tenant, claim.table, claim.index.id);
        for (column, value) in claim.index.fields.iter().zip(&claim.values) {
            append_column_value(&mut from, *column, value);
        }
        let to = prefix_end(from.clone()).unwrap_or_default();
        let from = Bound::Included(from.as_slice());
        let to = Bound::Excluded(to.as_slice());
        for row in self.view.rows(keys::AUXILIARY, from, to, BATCH_ENTRIES) {
            let (row, offset) = row?;
            let Some(key) = entry_record_key(&row, &offset) else { continue };
            if key == claim.key || changed.contains(&(claim.table, key)) {
                continue;
            }
            // Index entries have only a prefix of long texts, so compare the record itself.
            let Some(bytes) = self.view.get(keys::DATA, &keys::record(tenant, claim.table, key))? else { continue };
            let record: Record = decode_row(&bytes)?;
            let record = resolve_record(&record, &claim.table_state.evolved);
            let values = claim.index.values(&record);
            if claim.is_same(claim.table, claim.index.id, &values) {
                return Ok(true);
            }
        }
        Ok(false)
    }
}

fn encode_value(value: &Value) -> Vec<u8> {
    let mut bytes = Vec::new();
    append_value(&mut bytes, value);
    bytes
}

/// Returns the full bytes of a text or byte string, of which an index has only a prefix; empty for other types.
pub(crate) fn full_bytes(value: &Value) -> &[u8] {
    match value {
        Value::Text(text) => text.as_bytes(),
        Value::Bytes(bytes) => bytes,
        _ => &[],
    }
}

/// Returns the value that a field has after an operation of this region.
fn value_after(old: Option<&Record>, writes: &[(FieldId, FieldWrite)], field: FieldId) -> Value {
    let write = writes.iter().find(|(id, _)| *id == field).map(|(_, write)| write);
    match write {
        Some(FieldWrite::Set { value, .. }) if value.is_absent() => Value::Null,
        Some(FieldWrite::Set { value, .. }) => value.clone(),
        _ => old.map_or(Value::Null, |record| field_value(record, field)),
    }
}
