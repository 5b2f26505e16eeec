//! Counting records. With an index range and no further conditions, only the index is read.

use crate::command::{IndexRange, PAGE_BYTES, RecordSearch, SearchPlan};
use crate::keys;
use crate::reads::merge::SpanMerger;
use crate::reads::reader::PartitionReader;
use crate::records::index::entry_record_key;
use crate::records::mask;
use crate::view::decode_row;
use model::filter::Filter;
use model::index::prefix_end;
use model::{FieldId, Record, TableId, TenantId};
use replication::evolve::resolve_record;
use std::collections::BTreeSet;
use std::io;
use std::ops::Bound;

/// The number of rows that are read at once. Between them, the caller may end the count.
const BATCH_ROWS: usize = 10_000;
/// The size of records in bytes after which the caller may end the count too.
const BATCH_BYTES: usize = 16 * PAGE_BYTES;

impl IndexRange {
    /// Returns whether a stored record fulfils all conditions.
    pub(crate) fn matches(&self, record: &Record) -> bool {
        let record = resolve_record(record, &self.evolved);
        self.conditions.iter().all(|condition| condition.matches(&record))
    }
}

impl RecordSearch {
    /// Returns whether a stored record fulfils the filter.
    pub(crate) fn matches(&self, key: &str, record: &Record) -> bool {
        self.filter == Filter::EVERYTHING || self.filter.matches(key, &resolve_record(record, &self.evolved))
    }
}

impl PartitionReader {
    /// Counts the existing records of a table or of an index range that pass a [field mask](crate::records::mask).
    /// Returns `None` if `may_continue` ended the count.
    pub fn count(
        &self,
        tenant: TenantId,
        table: TableId,
        range: Option<&IndexRange>,
        fields: Option<&BTreeSet<FieldId>>,
        may_continue: impl Fn() -> bool,
    ) -> io::Result<Option<u64>> {
        let view = self.view();
        let (keyspace, first, end) = match range {
            None => (keys::DATA, keys::record(tenant, table, ""), keys::table_end(tenant, table)),
            Some(range) => {
                let start = keys::index_prefix(tenant, table, range.index);
                let end = match &range.to {
                    Some(to) => [&start[..], to].concat(),
                    None => prefix_end(start.clone()).unwrap_or_default(),
                };
                (keys::AUXILIARY, [&start[..], &range.from].concat(), end)
            }
        };
        let mut count = 0;
        let mut rows = 0;
        let mut size_bytes = 0;
        for row in view.rows(keyspace, Bound::Included(&first), Bound::Excluded(&end), BATCH_ROWS) {
            let (row, value) = row?;
            let is_match = match range {
                None => {
                    let record: Record = decode_row(&value)?;
                    record.exists() && mask::is_visible(fields, &record)
                }
                Some(range) if range.conditions.is_empty() && fields.is_none() => true,
                Some(range) => {
                    let key = entry_record_key(&row, &value).unwrap_or_default();
                    let (record, record_bytes) = self.record(tenant, table, key)?.unzip();
                    size_bytes += record_bytes.unwrap_or(0);
                    record.is_some_and(|record| range.matches(&record) && mask::is_visible(fields, &record))
                }
            };
            count += u64::from(is_match);
            rows += 1;
            size_bytes += value.len();
            if rows >= BATCH_ROWS || size_bytes >= BATCH_BYTES {
                if !may_continue() {
                    return Ok(None);
                }
                rows = 0;
                size_bytes = 0;
            }
        }
        Ok(Some(count))
    }

    /// Counts the matching records of a search, like [`PartitionReader::count`].
    pub fn count_matches(
        &self,
        tenant: TenantId,
        table: TableId,
        search: &RecordSearch,
        fields: Option<&BTreeSet<FieldId>>,
        may_continue: impl Fn() -> bool,
    ) -> io::Result<Option<u64>> {
        let view = self.view();
        let mut count = 0;
        if let SearchPlan::Table { from, to, .. } = &search.plan {
            let key = |key: &str| keys::record(tenant, table, key);
            let first = key(from);
            let end = to.as_deref().map_or_else(|| keys::table_end(tenant, table), key);
            if first >= end {
                return Ok(Some(0));
            }
            for row in view.rows(keys::DATA, Bound::Included(&first), Bound::Excluded(&end), BATCH_ROWS) {
                let (row, value) = row?;
                let record: Record = decode_row(&value)?;
                let is_visible = record.exists() && mask::is_visible(fields, &record);
                count += u64::from(is_visible && search.matches(keys::record_key(&row), &record));
                if !may_continue() {
                    return Ok(None);
                }
            }
            return Ok(Some(count));
        }
        // The order does not matter, so hidden columns need no sorting.
        let merger = SpanMerger::open(&view, (tenant, table), search.plan.spans(), None, false)?;
        for entry in merger.entries(&view, BATCH_ROWS) {
            let entry = entry?;
            let key = entry_record_key(&entry.0, &entry.1).unwrap_or_default();
            count += u64::from(self.record(tenant, table, key)?.is_some_and(|(record, _)| {
                search.matches(key, &record)
                    && mask::is_visible(fields, &record)
                    && merger.is_first_entry(&entry, &record)
            }));
            if !may_continue() {
                return Ok(None);
            }
        }
        Ok(Some(count))
    }
}
