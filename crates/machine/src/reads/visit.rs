//! Reads all records of a table without copying them, for reports.

use crate::command::{IndexRange, PAGE_BYTES};
use crate::keys;
use crate::reads::reader::Reader;
use crate::records::index::record_of;
use model::index::prefix_end;
use model::limit::PAGE_RECORDS_MAX;
use model::{TableId, TenantId};
use std::io;
use std::ops::{Bound, ControlFlow};
use storage::engine::ProjectionValue;

/// The number of steps through a table that cost as much as one search.
const STEPS_MAX: usize = 8;

/// Returns the first key in storage of a range of records, and the one after the last.
fn stored_range((tenant, table): (TenantId, TableId), (from, to): (&str, Option<&str>)) -> (Vec<u8>, Vec<u8>) {
    let end = to.map_or_else(|| keys::table_end(tenant, table), |to| keys::record(tenant, table, to));
    (keys::record(tenant, table, from), end)
}

impl Reader {
    /// Calls `each` with the key and the stored form of the records from the key `from` on that are before `to`, in
    /// order, until it breaks. Deleted and hidden records are among them.
    pub fn visit(
        &self,
        table: (TenantId, TableId),
        range: (&str, Option<&str>),
        mut each: impl FnMut(&str, &[u8]) -> ControlFlow<()>,
    ) -> io::Result<()> {
        let (first, end) = stored_range(table, range);
        if first >= end {
            return Ok(());
        }
        self.space.visit(keys::DATA, &first, &end, &mut |key, row| each(keys::record_key(key), row))
    }

    /// Looks for the value of a computation for the first records of a range. Also returns the key before which they
    /// end, unless that is the end of the range; without a value, a new one should end there.
    pub fn cached(
        &self,
        table: (TenantId, TableId),
        name: &[u8],
        range: (&str, Option<&str>),
    ) -> (Option<ProjectionValue>, Option<String>) {
        let (start, end) = stored_range(table, range);
        let cached = self.space.projection_cache(keys::DATA).map(|all| all.get(name, &start..&end)).unwrap_or_default();
        (cached.value, cached.end.filter(|key| *key < end).map(|key| keys::record_key(&key).to_owned()))
    }

    /// Offers a value that was computed from all records of a range, with its size in bytes.
    pub fn cache(
        &self,
        table: (TenantId, TableId),
        name: &[u8],
        range: (&str, Option<&str>),
        value: (ProjectionValue, usize),
    ) {
        let (start, end) = stored_range(table, range);
        if let Some(projections) = self.space.projection_cache(keys::DATA) {
            projections.insert(name, &start..&end, value);
        }
    }

    /// Returns a record's key that divides a range into two with records, if it has more than about `size_bytes`.
    pub fn split_key(
        &self,
        table: (TenantId, TableId),
        range: (&str, Option<&str>),
        size_bytes: u64,
    ) -> io::Result<Option<String>> {
        let (start, end) = stored_range(table, range);
        if start >= end || self.space.range_bytes(keys::DATA, &start, &end)? <= size_bytes {
            return Ok(None);
        }
        let edge = |from: &[u8], is_last| {
            let rows = self.space.scan(keys::DATA, Bound::Included(from), Bound::Excluded(&end), is_last, 1)?;
            io::Result::Ok(rows.into_iter().next().map(|(key, _)| key))
        };
        let edges = edge(&start, false)?.zip(edge(&start, true)?);
        let Some((first, last)) = edges.filter(|(first, last)| first < last) else { return Ok(None) };
        Ok(edge(&midpoint(&first, &last), false)?.map(|key| keys::record_key(&key).to_owned()))
    }

    /// Like [`Self::visit`], for the records of a range of an index, forwards and without its conditions. Returns the
    /// position to continue after.
    pub fn visit_index(
        &self,
        (tenant, table): (TenantId, TableId),
        range: &IndexRange,
        mut each: impl FnMut(&str, &[u8]) -> ControlFlow<()>,
    ) -> io::Result<Option<Vec<u8>>> {
        let start = keys::index_entries(tenant, table, range.index);
        let limit = range.limit as usize;
        let key = |rest: &[u8]| [&start, rest].concat();
        let first = range.after.as_deref().map_or_else(|| key(&range.from), |after| [key(after), vec![0]].concat());
        let end = range.to.as_deref().map(key).or_else(|| prefix_end(start.clone())).unwrap_or_default();
        let mut entries = Vec::new();
        if first < end {
            entries = self.space.scan(keys::DUTY, Bound::Included(&first), Bound::Excluded(&end), false, limit)?;
        }
        let names: Vec<&str> = entries.iter().map(|(row, offset)| record_of(row, offset).unwrap_or_default()).collect();
        let Some(first) = names.first() else { return Ok(None) };
        // Keys often rise with the indexed time, and a step to the next record costs a fraction of a search.
        let mut done = 0;
        let mut seen = 0;
        let mut goes_on = true;
        self.visit((tenant, table), (first, None), |key, row| {
            if key == names[done] {
                done = done + 1;
                goes_on = each(key, row).is_continue();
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

/// Returns bytes that are after `first`, not after `last`, and about halfway between them.
fn midpoint(first: &[u8], last: &[u8]) -> Vec<u8> {
    let shared = first.iter().zip(last).take_while(|(one, other)| one == other).count();
    let number = |key: &[u8]| u64::from_be_bytes(std::array::from_fn(|at| key.get(shared + at).copied().unwrap_or(0)));
    let middle = number(first) + (number(last) - number(first)).div_ceil(2);
    [&last[..shared], &middle.to_be_bytes()].concat().min(last.to_vec())
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::collection::vec;
    use proptest::prelude::*;

    proptest! {
        #[test]
        fn midpoint_is_after_first_and_not_after_last(first in vec(0..3_u8, 0..12), last in vec(0..3_u8, 0..12)) {
            prop_assume!(first != last);
            let (first, last) = if first < last { (first, last) } else { (last, first) };
            let middle = midpoint(&first, &last);
            prop_assert!(first < middle && middle <= last);
        }
    }
}
