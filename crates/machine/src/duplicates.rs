//! Finding records that have the same values, in the order of an index.

use crate::command::PAGE_BYTES;
use crate::derived::derived;
use crate::index::record_of;
use crate::keys;
use crate::reader::Reader;
use crate::unique::long;
use crate::view::{View, stored};
use model::index::{after_all, value_of};
use model::{EvolvedFields, Index, Record, TableId, TenantId, Value};
use replication::evolve::seen;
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
    /// The values of the index's fields.
    pub values: Vec<Value>,
    /// The keys of the records, at most [`KEYS_MAX`].
    pub keys: Vec<String>,
    /// Whether there may be more records with these values.
    pub more: bool,
}

/// The next entries that begin alike, if some do, and the place at which to go on.
struct Alike {
    keys: Vec<String>,
    next: Vec<u8>,
}

impl Reader {
    /// Returns records that have the same values in the fields of an index, unless one is null. Begins at the place
    /// `after` of an earlier answer, and ends after `limit` groups, at the size limit of a page, or once `goes_on` says so.
    /// Also returns the place at which there may be more.
    pub fn duplicates(
        &self,
        tenant: TenantId,
        table: TableId,
        index: &Index,
        after: &[u8],
        limit: usize,
        goes_on: impl Fn() -> bool,
    ) -> io::Result<(Vec<Same>, Option<Vec<u8>>)> {
        let view = self.view();
        let evolved = derived(&view, tenant, table)?.evolved;
        let all = keys::index_entries(tenant, table, index.id);
        let end = after_all(all.clone()).unwrap_or_default();
        let (mut from, mut found, mut size_bytes) = ([&all, after].concat(), Vec::new(), 0);
        while from < end {
            if found.len() >= limit || size_bytes >= PAGE_BYTES || !goes_on() {
                return Ok((found, Some(from.split_off(all.len()))));
            }
            let Alike { keys, next } = alike(&view, &from, &end)?;
            let more = keys.len() > KEYS_MAX;
            for (values, mut keys) in same(&view, (tenant, table), index, &evolved, keys)? {
                keys.truncate(KEYS_MAX);
                size_bytes += values.iter().map(Value::size_bytes).chain(keys.iter().map(String::len)).sum::<usize>();
                found.push(Same { values, keys, more });
            }
            from = next;
        }
        Ok((found, None))
    }
}

fn alike(view: &View, from: &[u8], end: &[u8]) -> io::Result<Alike> {
    let (mut before, mut keys): (Option<(Vec<u8>, String)>, Vec<String>) = (None, Vec::new());
    let rows = view.rows(keys::DUTY, Bound::Included(from), Bound::Excluded(end), ENTRIES_AT_ONCE);
    for (row, count) in rows.zip(1..) {
        let (row, place) = row?;
        let Some(key) = record_of(&row, &place) else { continue };
        let values = &row[..row.len() - key.len()];
        match &mut before {
            Some((known, first)) if known == values => {
                if keys.is_empty() {
                    keys.push(std::mem::take(first));
                }
                keys.push(key.to_owned());
                if keys.len() > KEYS_MAX {
                    // There may be millions. The rest is found once these have changed.
                    return Ok(Alike { keys, next: after_all(values.to_vec()).unwrap_or_default() });
                }
                continue;
            }
            _ if !keys.is_empty() || count > ENTRIES_AT_ONCE => return Ok(Alike { keys, next: values.to_vec() }),
            _ => before = Some((values.to_vec(), key.to_owned())),
        }
    }
    Ok(Alike { keys, next: end.to_vec() })
}

type Group = (Vec<Value>, Vec<String>);

/// Returns those of some records that have the same values. Entries have the beginnings of long texts only.
fn same(
    view: &View,
    (tenant, table): (TenantId, TableId),
    index: &Index,
    evolved: &EvolvedFields,
    keys: Vec<String>,
) -> io::Result<Vec<Group>> {
    let mut groups: BTreeMap<Vec<u8>, Group> = BTreeMap::new();
    for key in keys {
        let Some(row) = view.get(keys::DATA, &keys::record(tenant, table, &key))? else { continue };
        let record: Record = stored(&row)?;
        let record = seen(&record, evolved);
        let values: Vec<Value> = index.fields.iter().map(|field| value_of(&record, *field)).collect();
        if values.contains(&Value::Null) {
            continue;
        }
        let texts =
            values.iter().flat_map(|value| [&(long(value).len() as u64).to_be_bytes()[..], long(value)].concat());
        groups.entry(texts.collect()).or_insert_with(|| (values.clone(), Vec::new())).1.push(key);
    }
    Ok(groups.into_values().filter(|(_, keys)| keys.len() > 1).collect())
}
