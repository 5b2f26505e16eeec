//! Sorts the records of a search whose order no index has. Nothing is kept between pages, so the number is small.

use crate::command::{PAGE_BYTES, Search};
use crate::keys;
use crate::reads::merge::{Merge, entry_of};
use crate::reads::ties::{Entry, TOO_MANY};
use crate::records::index::record_of;
use crate::view::{View, stored};
use model::index::{append_column_value, field_value};
use model::{Column, Record, TableId, TenantId};
use replication::evolve::resolve_record;
use std::collections::BTreeSet;
use std::io;

/// The number of entries of indexes whose records can be sorted. More give [`TOO_MANY`].
const ENTRIES_MAX: usize = 5_000;
/// The same for the stored size of the records, in bytes.
const BYTES_MAX: usize = 8 * PAGE_BYTES;

/// Returns the entries that the matching records of `merge` would have in an index on `order`, and the size of the
/// records that were read, in bytes.
pub(crate) fn sorted(
    view: &View,
    (tenant, table): (TenantId, TableId),
    merge: &Merge,
    search: &Search,
    order: &[Column],
) -> io::Result<(BTreeSet<Entry>, usize)> {
    let too_many = || io::Error::new(TOO_MANY, "too many records to sort");
    let found: Vec<Entry> = merge.entries(view, ENTRIES_MAX).take(ENTRIES_MAX + 1).collect::<io::Result<_>>()?;
    if found.len() > ENTRIES_MAX {
        return Err(too_many());
    }
    let names: BTreeSet<&str> = found.iter().filter_map(|(row, offset)| record_of(row, offset)).collect();
    let rows: Vec<_> = names.iter().map(|name| keys::record(tenant, table, name)).collect();
    let rows = view.get_many(keys::DATA, &rows, BYTES_MAX)?;
    let size_bytes: usize = rows.iter().flatten().map(Vec::len).sum();
    if size_bytes >= BYTES_MAX {
        return Err(too_many());
    }
    let mut entries = BTreeSet::new();
    for (name, row) in names.into_iter().zip(rows).filter_map(|(name, row)| Some((name, row?))) {
        let record: Record = stored(&row)?;
        let record = resolve_record(&record, &search.evolved);
        if search.filter.matches(name, &record) {
            let mut bytes = Vec::new();
            for column in order {
                append_column_value(&mut bytes, *column, &column.form.convert(field_value(&record, column.field)));
            }
            bytes.extend_from_slice(name.as_bytes());
            entries.insert(entry_of(bytes, name.len()));
        }
    }
    Ok((entries, size_bytes))
}
