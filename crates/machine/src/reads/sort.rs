//! Sorts the records of a search whose order no index has. Nothing is kept between pages, so the number is small.

use crate::command::{PAGE_BYTES, RecordSearch};
use crate::keys;
use crate::reads::merge::{SpanMerger, new_entry};
use crate::reads::ties::{IndexEntry, TOO_MANY_TO_SORT};
use crate::records::index::entry_record_key;
use crate::view::{StateView, decode_row};
use model::index::{append_column_value, field_value};
use model::{Column, Record, TableId, TenantId};
use replication::evolve::resolve_record;
use std::collections::BTreeSet;
use std::io;

/// The number of entries of indexes whose records can be sorted. More give [`TOO_MANY_TO_SORT`].
const SORT_ENTRIES_MAX: usize = 5_000;
/// The stored size in bytes from which the records are too large to sort.
const SORT_BYTES_MAX: usize = 8 * PAGE_BYTES;

/// Returns the entries that the matching records of `merger` would have in an index on `order`, and the size of the
/// records that were read, in bytes.
pub(crate) fn sort_matches(
    view: &StateView,
    (tenant, table): (TenantId, TableId),
    merger: &SpanMerger,
    search: &RecordSearch,
    order: &[Column],
) -> io::Result<(BTreeSet<IndexEntry>, usize)> {
    let too_many = || io::Error::new(TOO_MANY_TO_SORT, "too many records to sort");
    let candidates: Vec<IndexEntry> =
        merger.entries(view, SORT_ENTRIES_MAX).take(SORT_ENTRIES_MAX + 1).collect::<io::Result<_>>()?;
    if candidates.len() > SORT_ENTRIES_MAX {
        return Err(too_many());
    }
    let record_keys: BTreeSet<&str> =
        candidates.iter().filter_map(|(row, offset)| entry_record_key(row, offset)).collect();
    let rows: Vec<_> = record_keys.iter().map(|record_key| keys::record(tenant, table, record_key)).collect();
    let rows = view.get_many(keys::DATA, &rows, SORT_BYTES_MAX)?;
    let size_bytes: usize = rows.iter().flatten().map(Vec::len).sum();
    if size_bytes >= SORT_BYTES_MAX {
        return Err(too_many());
    }
    let mut entries = BTreeSet::new();
    for (record_key, row) in record_keys.into_iter().zip(rows).filter_map(|(record_key, row)| Some((record_key, row?)))
    {
        let record: Record = decode_row(&row)?;
        let record = resolve_record(&record, &search.evolved);
        if search.filter.matches(record_key, &record) {
            let mut bytes = Vec::new();
            for column in order {
                append_column_value(&mut bytes, *column, &column.form.convert(field_value(&record, column.field)));
            }
            bytes.extend_from_slice(record_key.as_bytes());
            entries.insert(new_entry(bytes, record_key.len()));
        }
    }
    Ok((entries, size_bytes))
}
