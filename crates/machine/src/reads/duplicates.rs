//! Finding records with equal values in the fields of an index, which a unique index would refuse.
//!
//! Equal values are adjacent in the index. Entries contain only a prefix of long texts, so each run of equal entries is
//! checked against the records.

use crate::command::PAGE_BYTES;
use crate::keys;
use crate::reads::reader::Reader;
use crate::records::index::record_of;
use crate::records::unique::raw;
use crate::state::derived::derived;
use crate::view::{View, stored};
use model::index::{field_value, prefix_end};
use model::{FieldHistories, Index, Record, TableId, TenantId, Value};
use replication::evolve::resolve_record;
use std::collections::BTreeMap;
use std::io;
use std::ops::Bound;

/// The highest number of keys that are listed for the same values.
pub const KEYS_MAX: usize = 100;
/// The number of entries that are read at once. Between them, the caller may end the search.
const ENTRIES_AT_ONCE: usize = 10_000;

/// Records with the same values.
#[derive(Clone, Debug, PartialEq)]
pub struct Same {
    /// The values that the first record has in the index's fields, as they were written.
    pub values: Vec<Value>,
    /// The keys of the records, at most [`KEYS_MAX`].
    pub keys: Vec<String>,
    /// Whether there may be more records with these values.
    pub more: bool,
}

/// The record keys of a run of index entries with equal values (empty if none was found), and the key to continue at.
struct Run {
    keys: Vec<String>,
    next: Vec<u8>,
}

impl Reader {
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
    ) -> io::Result<(Vec<Same>, Option<Vec<u8>>)> {
        let view = self.view();
        let evolved = derived(&view, tenant, table)?.evolved;
        let prefix = keys::index_entries(tenant, table, index.id);
        let end = prefix_end(prefix.clone()).unwrap_or_default();
        let mut from = [&prefix, after].concat();
        let mut found = Vec::new();
        let mut size_bytes = 0;
        while from < end {
            if found.len() >= limit || size_bytes >= PAGE_BYTES || !may_continue() {
                return Ok((found, Some(from.split_off(prefix.len()))));
            }
            let Run { keys, next } = next_run(&view, &from, &end)?;
            let more = keys.len() > KEYS_MAX;
            for (values, mut keys) in group_by_values(&view, (tenant, table), index, &evolved, keys)? {
                keys.truncate(KEYS_MAX);
                size_bytes += values.iter().map(Value::size_bytes).chain(keys.iter().map(String::len)).sum::<usize>();
                found.push(Same { values, keys, more });
            }
            from = next;
        }
        Ok((found, None))
    }
}

/// Scans for the first run of two or more equal entries. `previous` has the last values seen and their first key.
fn next_run(view: &View, from: &[u8], end: &[u8]) -> io::Result<Run> {
    let mut previous: Option<(Vec<u8>, String)> = None;
    let mut keys: Vec<String> = Vec::new();
    let rows = view.rows(keys::DUTY, Bound::Included(from), Bound::Excluded(end), ENTRIES_AT_ONCE);
    for (row, count) in rows.zip(1..) {
        let (row, offset) = row?;
        let Some(key) = record_of(&row, &offset) else { continue };
        let values = &row[..row.len() - key.len()];
        match &mut previous {
            Some((known, first)) if known == values => {
                if keys.is_empty() {
                    keys.push(std::mem::take(first));
                }
                keys.push(key.to_owned());
                if keys.len() > KEYS_MAX {
                    // Skip the rest of the run, which may be huge. A later search finds it once these have changed.
                    return Ok(Run { keys, next: prefix_end(values.to_vec()).unwrap_or_default() });
                }
                continue;
            }
            // Other values: stop if they end a run, or if enough entries were read without finding one.
            _ if !keys.is_empty() || count > ENTRIES_AT_ONCE => return Ok(Run { keys, next: values.to_vec() }),
            _ => previous = Some((values.to_vec(), key.to_owned())),
        }
    }
    Ok(Run { keys, next: end.to_vec() })
}

type Group = (Vec<Value>, Vec<String>);

/// Groups the records of a run by their full values, and returns the groups with more than one record.
fn group_by_values(
    view: &View,
    (tenant, table): (TenantId, TableId),
    index: &Index,
    evolved: &FieldHistories,
    keys: Vec<String>,
) -> io::Result<Vec<Group>> {
    let mut groups: BTreeMap<Vec<u8>, Group> = BTreeMap::new();
    for key in keys {
        let Some(row) = view.get(keys::DATA, &keys::record(tenant, table, &key))? else { continue };
        let record: Record = stored(&row)?;
        let record = resolve_record(&record, evolved);
        let values = index.values(&record);
        if values.contains(&Value::Null) {
            continue;
        }
        let texts = values.iter().flat_map(|value| [&(raw(value).len() as u64).to_be_bytes()[..], raw(value)].concat());
        // The inspection of exports would not recognise folded values.
        let written = || index.fields.iter().map(|column| field_value(&record, column.field)).collect();
        groups.entry(texts.collect()).or_insert_with(|| (written(), Vec::new())).1.push(key);
    }
    Ok(groups.into_values().filter(|(_, keys)| keys.len() > 1).collect())
}
