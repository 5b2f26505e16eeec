//! Finding records with equal values in the fields of an index, which a unique index would refuse.
//!
//! Equal values are adjacent in the index. Entries contain only a prefix of long texts, so each run of equal entries is
//! checked against the records.

use crate::command::PAGE_BYTES;
use crate::keys;
use crate::reads::reader::PartitionReader;
use crate::records::index::entry_record_key;
use crate::records::unique::full_bytes;
use crate::state::table_state::load_table_state;
use crate::view::{StateView, decode_row};
use model::index::{field_value, prefix_end};
use model::{FieldHistories, Index, Record, TableId, TenantId, Value};
use replication::evolve::resolve_record;
use std::collections::BTreeMap;
use std::io;
use std::ops::Bound;

/// The highest number of keys that are listed for the same values.
pub const DUPLICATE_KEYS_MAX: usize = 100;
/// The number of entries that are read at once. Between them, the caller may end the search.
const BATCH_ENTRIES: usize = 10_000;

/// Records with the same values.
#[derive(Clone, Debug, PartialEq)]
pub struct DuplicateGroup {
    /// The values that the first record has in the index's fields, as they were written.
    pub values: Vec<Value>,
    /// The keys of the records, at most [`DUPLICATE_KEYS_MAX`].
    pub keys: Vec<String>,
    /// Whether there may be more records with these values.
    pub has_more: bool,
}

/// The record keys of a run of index entries with equal values (empty if none was found), and the key to continue at.
struct EqualRun {
    keys: Vec<String>,
    next: Vec<u8>,
}

impl PartitionReader {
    /// Returns groups of records with equal, non-null values in the fields of an index. Begins at the cursor `after`,
    /// and ends after `limit` groups, at the size limit of a page, or once `may_continue` is false. Also returns the
    /// next cursor, if there may be more.
    pub fn duplicates(
        &self,
        tenant: TenantId,
        table: TableId,
        index: &Index,
        after: &[u8],
        limit: usize,
        may_continue: impl Fn() -> bool,
    ) -> io::Result<(Vec<DuplicateGroup>, Option<Vec<u8>>)> {
        let view = self.view();
        let field_histories = load_table_state(&view, tenant, table)?.evolved;
        let prefix = keys::index_prefix(tenant, table, index.id);
        let end = prefix_end(prefix.clone()).unwrap_or_default();
        let mut from = [&prefix, after].concat();
        let mut groups = Vec::new();
        let mut size_bytes = 0;
        while from < end {
            if groups.len() >= limit || size_bytes >= PAGE_BYTES || !may_continue() {
                return Ok((groups, Some(from.split_off(prefix.len()))));
            }
            let EqualRun { keys, next } = next_run(&view, &from, &end)?;
            let has_more = keys.len() > DUPLICATE_KEYS_MAX;
            for (values, mut keys) in group_by_values(&view, (tenant, table), index, &field_histories, keys)? {
                keys.truncate(DUPLICATE_KEYS_MAX);
                size_bytes += values.iter().map(Value::size_bytes).chain(keys.iter().map(String::len)).sum::<usize>();
                groups.push(DuplicateGroup { values, keys, has_more });
            }
            from = next;
        }
        Ok((groups, None))
    }
}

/// Scans for the first run of two or more equal entries. `previous` has the last values seen and their first key.
fn next_run(view: &StateView, from: &[u8], end: &[u8]) -> io::Result<EqualRun> {
    let mut previous: Option<(Vec<u8>, String)> = None;
    let mut keys: Vec<String> = Vec::new();
    let rows = view.rows(keys::AUXILIARY, Bound::Included(from), Bound::Excluded(end), BATCH_ENTRIES);
    for (row, count) in rows.zip(1..) {
        let (row, offset) = row?;
        let Some(key) = entry_record_key(&row, &offset) else { continue };
        let values = &row[..row.len() - key.len()];
        match &mut previous {
            Some((previous_values, first)) if previous_values == values => {
                if keys.is_empty() {
                    keys.push(std::mem::take(first));
                }
                keys.push(key.to_owned());
                if keys.len() > DUPLICATE_KEYS_MAX {
                    // Skip the rest of the run, which may be huge. A later search finds it once these have changed.
                    return Ok(EqualRun { keys, next: prefix_end(values.to_vec()).unwrap_or_default() });
                }
                continue;
            }
            // Other values: stop if they end a run, or if enough entries were read without finding one.
            _ if !keys.is_empty() || count > BATCH_ENTRIES => return Ok(EqualRun { keys, next: values.to_vec() }),
            _ => previous = Some((values.to_vec(), key.to_owned())),
        }
    }
    Ok(EqualRun { keys, next: end.to_vec() })
}

type ValueGroup = (Vec<Value>, Vec<String>);

/// Groups the records of a run by their full values, and returns the groups with more than one record.
fn group_by_values(
    view: &StateView,
    (tenant, table): (TenantId, TableId),
    index: &Index,
    field_histories: &FieldHistories,
    keys: Vec<String>,
) -> io::Result<Vec<ValueGroup>> {
    let mut groups: BTreeMap<Vec<u8>, ValueGroup> = BTreeMap::new();
    for key in keys {
        let Some(row) = view.get(keys::DATA, &keys::record(tenant, table, &key))? else { continue };
        let record: Record = decode_row(&row)?;
        let record = resolve_record(&record, field_histories);
        let values = index.values(&record);
        if values.contains(&Value::Null) {
            continue;
        }
        let group_key = values
            .iter()
            .flat_map(|value| [&(full_bytes(value).len() as u64).to_be_bytes()[..], full_bytes(value)].concat());
        // The inspection of exports would not recognise folded values.
        let original_values = || index.fields.iter().map(|column| field_value(&record, column.field)).collect();
        groups.entry(group_key.collect()).or_insert_with(|| (original_values(), Vec::new())).1.push(key);
    }
    Ok(groups.into_values().filter(|(_, keys)| keys.len() > 1).collect())
}
