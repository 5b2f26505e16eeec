//! Reads all records of a table without copying them, for reports.

use crate::command::{IndexRange, PAGE_BYTES};
use crate::keys;
use crate::reads::reader::Reader;
use crate::records::index::record_of;
use model::index::after_all;
use model::limit::PAGE_RECORDS_MAX;
use model::{TableId, TenantId};
use std::io;
use std::ops::{Bound, ControlFlow};

/// The number of steps through a table that cost as much as one search.
const STEPS_MAX: usize = 8;

impl Reader {
    /// Calls `each` with the key and the stored form of the records from the key `from` on that are before `to`, in
    /// order, until it breaks. Deleted and hidden records are among them.
    pub fn visit(
        &self,
        (tenant, table): (TenantId, TableId),
        (from, to): (&str, Option<&str>),
        mut each: impl FnMut(&str, &[u8]) -> ControlFlow<()>,
    ) -> io::Result<()> {
        let end = to.map_or_else(|| keys::table_end(tenant, table), |to| keys::record(tenant, table, to));
        let first = keys::record(tenant, table, from);
        if first >= end {
            return Ok(());
        }
        self.space.visit(keys::DATA, &first, &end, &mut |key, row| each(keys::record_key(key), row))
    }

    /// Like [`Self::visit`], for the records of a range of an index, forwards and without its conditions. Returns the
    /// position to continue after.
    pub fn visit_index(
        &self,
        (tenant, table): (TenantId, TableId),
        range: &IndexRange,
        mut each: impl FnMut(&str, &[u8]) -> ControlFlow<()>,
    ) -> io::Result<Option<Vec<u8>>> {
        let (start, limit) = (keys::index_entries(tenant, table, range.index), range.limit as usize);
        let key = |rest: &[u8]| [&start, rest].concat();
        let first = range.after.as_deref().map_or_else(|| key(&range.from), |after| [key(after), vec![0]].concat());
        let end = range.to.as_deref().map(key).or_else(|| after_all(start.clone())).unwrap_or_default();
        let mut entries = Vec::new();
        if first < end {
            entries = self.space.scan(keys::DUTY, Bound::Included(&first), Bound::Excluded(&end), false, limit)?;
        }
        let names: Vec<&str> = entries.iter().map(|(row, offset)| record_of(row, offset).unwrap_or_default()).collect();
        let Some(first) = names.first() else { return Ok(None) };
        // Keys often rise with the indexed time, and a step to the next record costs a fraction of a search.
        let (mut done, mut seen, mut goes_on) = (0, 0, true);
        self.visit((tenant, table), (first, None), |key, row| {
            if key == names[done] {
                (done, goes_on) = (done + 1, each(key, row).is_continue());
            }
            seen += 1;
            let is_near = seen <= done * STEPS_MAX && names.get(done).is_some_and(|next| *next > key);
            if goes_on && is_near { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
        })?;
        while goes_on && done < names.len() {
            let some = names[done..].iter().take(PAGE_RECORDS_MAX).map(|name| keys::record(tenant, table, name));
            let mut rows = self.space.get_many(keys::DATA, &some.collect::<Vec<_>>(), PAGE_BYTES)?.into_iter();
            while goes_on && let Some(row) = rows.next() {
                (done, goes_on) = (done + 1, row.is_none_or(|row| each(names[done], &row).is_continue()));
            }
        }
        Ok((done < names.len() || done == limit).then(|| entries[done - 1].0[start.len()..].to_vec()))
    }
}
