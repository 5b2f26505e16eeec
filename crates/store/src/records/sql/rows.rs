//! Reads the rows that a query requests: only fields and records that its session may see.
//!
//! If an index helps with the conditions, its records are read. Otherwise the values are copied out of the stored
//! records, and the search process alone applies the conditions.

use crate::records::{filter, find};
use api::ApiResult;
use machine::command::IndexRange;
use machine::reads::reader::PartitionReader;
use machine::records::index::{IndexPhase, IndexState};
use model::cells::RowCollector;
use model::codec::{decode, encode};
use model::column::ColumnForm;
use model::filter::Filter;
use model::index::CompareOp;
use model::sql::{RowBatch, Scan, ScanCondition, TableSchema};
use model::{Field, FieldKind, Record, Table, Value};
use replica::auth::authorize::AuthorizedTable;
use replica::problems::internal_problem;
use replica::release::mask::{encode_masking, mask_record, preserves_values, visible_ids};
use std::collections::BTreeSet;
use std::ops::ControlFlow;

/// A batch ends at this size of its cells, or after this many stored records or steps through an index. The node
/// notices between batches that the search process has exited.
const BATCH_BYTES_MAX: usize = 1 << 20;
pub(super) const BATCH_RECORDS_MAX: usize = 65_536;
const BATCH_STEPS_MAX: usize = 16;
/// The number of records up to which a table is counted for a join.
const COUNTED_ROWS_MAX: usize = 10_000;
/// The size that is assumed of a table that was not counted to its end.
const LARGE_TABLE_ROWS: usize = 100_000_000;

/// A table of a query, and its reads so far.
pub(super) struct TableScanner {
    pub(super) target: AuthorizedTable,
    pub(super) fields_read: BTreeSet<String>,
    pub(super) rows_read: u64,
}

pub(super) fn schemas(reader: &PartitionReader, sources: &[TableScanner]) -> ApiResult<Vec<TableSchema>> {
    let schema = |source: &TableScanner| -> ApiResult<TableSchema> {
        // The stored size is known, but hidden data must not decide the plan, and with it the order of rows.
        let size_rows = if sources.len() > 1 { source.estimate_rows(reader)? } else { LARGE_TABLE_ROWS };
        Ok(TableSchema { columns: columns(&source.target.table), estimated_rows: size_rows })
    };
    sources.iter().map(schema).collect()
}

pub(super) fn columns(table: &Table) -> Vec<(String, FieldKind)> {
    let key = if table.field("key").is_some() { "_key" } else { "key" };
    let fields = table.fields.iter().map(|field| (field.name.clone(), field.kind));
    std::iter::once((key.to_owned(), FieldKind::Text)).chain(fields).collect()
}

impl TableScanner {
    pub(super) const fn new(target: AuthorizedTable) -> Self {
        Self { target, fields_read: BTreeSet::new(), rows_read: 0 }
    }

    /// Counts rows as read. Those that were read ahead and never sent are not.
    pub(super) fn record_sent(&mut self, scan: &Scan, batch: &RowBatch) {
        let names: Vec<String> =
            scan.columns.iter().filter_map(|column| Some(self.field(*column)?.name.clone())).collect();
        self.fields_read.extend(names);
        self.rows_read += batch.rows as u64;
    }

    /// Returns the next rows of a scan with their cells.
    pub(super) fn read_batch(&self, reader: &PartitionReader, scan: &Scan) -> ApiResult<(RowBatch, Vec<u8>)> {
        let mut rows = self.empty_rows(scan);
        let next_cursor = match self.indexed_filter(reader, &scan.conditions)? {
            Some(filter) => self.read_by_index(reader, &filter, scan, &mut rows)?,
            None => self.read_by_key(reader, scan, &mut rows)?,
        };

        Ok((RowBatch { rows: rows.count, next_cursor }, rows.cells))
    }

    /// Returns an empty list for the rows of a scan.
    pub(super) fn empty_rows(&self, scan: &Scan) -> RowCollector {
        let columns = scan.columns.iter().map(|column| self.field(*column).map(|field| field.id)).collect();
        RowCollector::new(columns, visible_ids(&self.target))
    }

    /// Returns a hash of all that the rows of a scan depend on beside the stored records.
    pub(super) fn projection_hash(&self, scan: &Scan) -> [u8; 32] {
        let target = &self.target;
        blake3::hash(&encode(&(target.tenant.id, target.table.id, &scan.columns, encode_masking(target)))).into()
    }

    /// Returns the field of a column, or `None` for the key.
    fn field(&self, column: usize) -> Option<&Field> {
        self.target.table.fields.get(column.checked_sub(1)?)
    }

    fn estimate_rows(&self, reader: &PartitionReader) -> ApiResult<usize> {
        let mut rows = RowCollector::new(Vec::new(), visible_ids(&self.target));
        let next_cursor =
            self.read_by_key(reader, &Scan { rows_max: COUNTED_ROWS_MAX, ..Scan::default() }, &mut rows)?;
        Ok(if next_cursor.is_some() { LARGE_TABLE_ROWS } else { rows.count })
    }

    /// Returns whether a scan is long, and reads in the order of keys.
    pub(super) fn is_table_scan(&self, reader: &PartitionReader, scan: &Scan) -> ApiResult<bool> {
        Ok(scan.rows_max >= Scan::BATCH_ROWS.1 && self.indexed_filter(reader, &scan.conditions)?.is_none())
    }

    /// Reads in the order of keys. A position is the last key.
    fn read_by_key(
        &self,
        reader: &PartitionReader,
        scan: &Scan,
        rows: &mut RowCollector,
    ) -> ApiResult<Option<Vec<u8>>> {
        let (from, end) = remaining_keys(scan);
        let mut visited_count = 0;
        let mut next_cursor = None;
        self.visit(reader, (&from, end.as_deref()), None, rows, |key, rows| {
            visited_count += 1;
            if is_batch_full(rows, scan) || visited_count == BATCH_RECORDS_MAX {
                next_cursor = Some(key.as_bytes().to_vec());
                return ControlFlow::Break(());
            }
            ControlFlow::Continue(())
        })?;
        Ok(next_cursor)
    }

    /// Adds the records of a scan's range to `rows`, up to the key `until`. Calls `on_record` after every stored
    /// record, even a hidden one. The size of the whole range decides whether the records are cached.
    pub(super) fn visit(
        &self,
        reader: &PartitionReader,
        range: (&str, Option<&str>),
        until: Option<&str>,
        rows: &mut RowCollector,
        mut on_record: impl FnMut(&str, &RowCollector) -> ControlFlow<()>,
    ) -> ApiResult<()> {
        let target = &self.target;
        let is_plain = preserves_values(target);
        let restricted = target.restricted.keys();
        let mut decoded = Ok(());
        let visited = reader.visit((target.tenant.id, target.table.id), range, |key, stored| {
            if until.is_some_and(|until| key >= until) {
                return ControlFlow::Break(());
            }
            // Copying the stored values is much faster than masking a decoded record.
            let is_copied = is_plain && !restricted.contains(key) && rows.push_stored(key, stored).is_some();
            if !is_copied {
                decoded = decode::<Record>(stored).map(|record| rows.push(key, &mask_record(target, key, &record)));
            }
            if decoded.is_ok() { on_record(key, rows) } else { ControlFlow::Break(()) }
        });
        visited.map_err(|error| internal_problem("records cannot be read", &error))?;
        decoded.map_err(|error| internal_problem("a record is damaged", &error))
    }

    fn read_by_index(
        &self,
        reader: &PartitionReader,
        filter: &Filter,
        scan: &Scan,
        rows: &mut RowCollector,
    ) -> ApiResult<Option<Vec<u8>>> {
        let target = &self.target;
        let mut after = scan.after.clone();
        let is_plain = preserves_values(target) && target.restricted.keys().is_empty();
        if let Some(range) = find::plain_range(reader, target, filter).filter(|_| is_plain) {
            let range = IndexRange { after, limit: scan.rows_max.clamp(1, BATCH_RECORDS_MAX) as u32, ..range };
            let mut decoded = Ok(());
            let next_cursor = reader.visit_index((target.tenant.id, target.table.id), &range, |key, stored| {
                if rows.push_stored(key, stored).is_none() {
                    decoded = decode(stored).map(|record| rows.push(key, &mask_record(target, key, &record)));
                }
                if decoded.is_err() || is_batch_full(rows, scan) {
                    ControlFlow::Break(())
                } else {
                    ControlFlow::Continue(())
                }
            });
            decoded.map_err(|error| internal_problem("a record is damaged", &error))?;
            return next_cursor.map_err(|error| internal_problem("records cannot be read", &error));
        }
        for _ in 0..BATCH_STEPS_MAX {
            let limit = scan.rows_max.saturating_sub(rows.count).max(1);
            let (records, next_cursor) = find::scan(reader, &self.target, Some(filter), after.as_deref(), limit)?;
            for (key, record) in &records {
                rows.push(key, &mask_record(&self.target, key, record));
            }
            after = next_cursor;
            if after.is_none() || is_batch_full(rows, scan) {
                break;
            }
        }
        Ok(after)
    }

    /// Returns the conditions as a filter, if one is on the first field of an index, and none on the key.
    fn indexed_filter(&self, reader: &PartitionReader, conditions: &[ScanCondition]) -> ApiResult<Option<Filter>> {
        if conditions.is_empty() || conditions.iter().any(|condition| condition.column == 0) {
            return Ok(None);
        }
        let translated = conditions.iter().filter_map(|condition| {
            let field = self.field(condition.column)?;
            Some((field.id, to_filter_text(field, condition)?))
        });
        let (fields, texts): (Vec<_>, Vec<String>) = translated.unzip();
        let indexes = reader.indexes(self.target.tenant.id, self.target.table.id);
        let indexes = indexes.map_err(|error| internal_problem("the indexes cannot be read", &error))?;
        let is_usable = |state: &IndexState| {
            let first = state.index.fields.first().filter(|first| first.form == ColumnForm::Plain);
            let is_visible =
                state.index.fields.iter().all(|column| self.target.table.field_by_id(column.field).is_some());
            state.phase == IndexPhase::Ready && is_visible && first.is_some_and(|first| fields.contains(&first.field))
        };
        // If the filter is rejected, for example as too long, the scan just runs without the index.
        let resolve = || filter::resolve(&self.target, &texts.join(" AND "), "sql").ok();
        Ok(indexes.iter().any(is_usable).then(resolve).flatten())
    }
}

pub(super) fn is_batch_full(rows: &RowCollector, scan: &Scan) -> bool {
    rows.count >= scan.rows_max || rows.cells.len() >= BATCH_BYTES_MAX
}

/// Returns the least key after this one.
pub(super) fn successor(key: &str) -> String {
    format!("{key}\0")
}

/// Returns the first key that a scan has yet to read, and its end.
pub(super) fn remaining_keys(scan: &Scan) -> (String, Option<String>) {
    let (first, end) = key_range(&scan.conditions);
    (scan.after.as_deref().map_or(first, |last| successor(&String::from_utf8_lossy(last))), end)
}

/// Returns the first key that can fulfil the conditions, and one after all that can.
fn key_range(conditions: &[ScanCondition]) -> (String, Option<String>) {
    let mut first = String::new();
    let mut ends = Vec::new();
    for condition in conditions.iter().filter(|condition| condition.column == 0) {
        let keys =
            condition.values.iter().filter_map(|value| if let Value::Text(key) = value { Some(key) } else { None });
        if matches!(condition.compare, CompareOp::Equal | CompareOp::GreaterOrEqual) {
            first = first.max(keys.clone().min().cloned().unwrap_or_default());
        }
        if matches!(condition.compare, CompareOp::Equal | CompareOp::LessOrEqual) {
            ends.extend(keys.max().map(|last| successor(last)));
        }
    }
    (first, ends.into_iter().min())
}

/// Writes a condition in the language of filters, unless it would mean something else there.
fn to_filter_text(field: &Field, condition: &ScanCondition) -> Option<String> {
    let has_star = |value: &Value| matches!(value, Value::Text(text) if text.contains('*'));
    if field.kind.is_nested() || condition.values.iter().any(has_star) {
        return None;
    }
    let values: Vec<String> = condition.values.iter().map(|value| value.to_text_json().to_string()).collect();
    match (condition.compare, values.as_slice()) {
        (CompareOp::Equal, [value]) => Some(format!("{} = {value}", field.name)),
        (CompareOp::Equal, _) => Some(format!("{} IN ({})", field.name, values.join(", "))),
        (CompareOp::GreaterOrEqual, [value]) => Some(format!("{} >= {value}", field.name)),
        (CompareOp::LessOrEqual, [value]) => Some(format!("{} <= {value}", field.name)),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sql_conditions_on_key_narrow_the_scanned_range() {
        let condition = |column, compare, keys: &[&str]| ScanCondition {
            column,
            compare,
            values: keys.iter().map(|key| Value::Text((*key).into())).collect(),
        };
        assert_eq!(key_range(&[condition(1, CompareOp::Equal, &["b"])]), (String::new(), None));
        let both = [condition(0, CompareOp::Equal, &["d", "b"]), condition(0, CompareOp::LessOrEqual, &["c"])];
        assert_eq!(key_range(&both), ("b".to_owned(), Some("c\0".to_owned())));
    }
}
