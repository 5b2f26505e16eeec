//! Reads all records of a table without copying them, for reports.

use crate::command::{IndexRange, PAGE_BYTES};
use crate::keys;
use crate::reads::reader::PartitionReader;
use crate::records::index::entry_record_key;
use model::index::prefix_end;
use model::limit::PAGE_RECORDS_MAX;
use model::{TableId, TenantId};
use std::io;
use std::ops::{Bound, ControlFlow};
use storage::engine::ProjectionValue;

/// The number of steps through a table that cost as much as one search.
const STEPS_PER_SEEK: usize = 8;

/// Returns the first key in storage of a range of records, and the one after the last.
fn key_range((tenant, table): (TenantId, TableId), (from, to): (&str, Option<&str>)) -> (Vec<u8>, Vec<u8>) {
    let end = to.map_or_else(|| keys::table_end(tenant, table), |to| keys::record(tenant, table, to));
    (keys::record(tenant, table, from), end)
}

impl PartitionReader {
    /// Calls `visitor` with the key and the stored form of the records from the key `from` on that are before `to`, in
    /// order, until it breaks. Deleted and hidden records are among them.
    pub fn visit(
        &self,
        table: (TenantId, TableId),
        range: (&str, Option<&str>),
        mut visitor: impl FnMut(&str, &[u8]) -> ControlFlow<()>,
    ) -> io::Result<()> {
        let (first, end) = key_range(table, range);
        if first >= end {
            return Ok(());
        }
        self.state_store.visit(keys::DATA, &first, &end, &mut |key, row| visitor(keys::record_key(key), row))
    }

    /// Looks up a cached projection for the first records of a range. Also returns the key before which those records
    /// end, unless that is the end of the range. If nothing is cached, a newly computed projection should end at that
    /// key.
    pub fn cached_projection(
        &self,
        table: (TenantId, TableId),
        name: &[u8],
        range: (&str, Option<&str>),
    ) -> (Option<ProjectionValue>, Option<String>) {
        let (start, end) = key_range(table, range);
        let cached = self
            .state_store
            .projection_cache(keys::DATA)
            .map(|projections| projections.get(name, &start..&end))
            .unwrap_or_default();
        (cached.value, cached.end.filter(|key| *key < end).map(|key| keys::record_key(&key).to_owned()))
    }

    /// Offers the cache a projection that was computed from all records of a range, with its size in bytes.
    pub fn cache_projection(
        &self,
        table: (TenantId, TableId),
        name: &[u8],
        range: (&str, Option<&str>),
        value: (ProjectionValue, usize),
    ) {
        let (start, end) = key_range(table, range);
        if let Some(projections) = self.state_store.projection_cache(keys::DATA) {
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
        let (start, end) = key_range(table, range);
        if start >= end || self.state_store.range_bytes(keys::DATA, &start, &end)? <= size_bytes {
            return Ok(None);
        }
        let edge = |from: &[u8], is_last| {
            let rows = self.state_store.scan(keys::DATA, Bound::Included(from), Bound::Excluded(&end), is_last, 1)?;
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
        mut visitor: impl FnMut(&str, &[u8]) -> ControlFlow<()>,
    ) -> io::Result<Option<Vec<u8>>> {
        let start = keys::index_prefix(tenant, table, range.index);
        let limit = range.limit as usize;
        let key = |rest: &[u8]| [&start, rest].concat();
        let first = range.after.as_deref().map_or_else(|| key(&range.from), |after| [key(after), vec![0]].concat());
        let end = range.to.as_deref().map(key).or_else(|| prefix_end(start.clone())).unwrap_or_default();
        let mut entries = Vec::new();
        if first < end {
            entries =
                self.state_store.scan(keys::AUXILIARY, Bound::Included(&first), Bound::Excluded(&end), false, limit)?;
        }
        let record_keys: Vec<&str> =
            entries.iter().map(|(row, offset)| entry_record_key(row, offset).unwrap_or_default()).collect();
        let Some(first) = record_keys.first() else { return Ok(None) };
        // Keys often rise with the indexed time, and a step to the next record costs a fraction of a search.
        let mut visited = 0;
        let mut steps = 0;
        let mut should_continue = true;
        self.visit((tenant, table), (first, None), |key, row| {
            if key == record_keys[visited] {
                visited += 1;
                should_continue = visitor(key, row).is_continue();
            }
            steps += 1;
            let is_near = steps <= visited * STEPS_PER_SEEK && record_keys.get(visited).is_some_and(|next| *next > key);
            if should_continue && is_near { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
        })?;
        while should_continue && visited < record_keys.len() {
            let batch = record_keys[visited..]
                .iter()
                .take(PAGE_RECORDS_MAX)
                .map(|record_key| keys::record(tenant, table, record_key));
            let mut rows = self.state_store.get_many(keys::DATA, &batch.collect::<Vec<_>>(), PAGE_BYTES)?.into_iter();
            while should_continue && let Some(row) = rows.next() {
                (visited, should_continue) =
                    (visited + 1, row.is_none_or(|row| visitor(record_keys[visited], &row).is_continue()));
            }
        }
        Ok((visited < record_keys.len() || visited == limit).then(|| entries[visited - 1].0[start.len()..].to_vec()))
    }
}

/// Returns bytes that are after `first`, not after `last`, and about halfway between them.
fn midpoint(first: &[u8], last: &[u8]) -> Vec<u8> {
    let common_len = first.iter().zip(last).take_while(|(a, b)| a == b).count();
    let number = |key: &[u8]| {
        u64::from_be_bytes(std::array::from_fn(|offset| key.get(common_len + offset).copied().unwrap_or(0)))
    };
    let middle = number(first) + (number(last) - number(first)).div_ceil(2);
    [&last[..common_len], &middle.to_be_bytes()].concat().min(last.to_vec())
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::collection::vec;
    use proptest::prelude::*;

    proptest! {
        #[test]
        fn key_midpoint_lies_between_bounds(first in vec(0..3_u8, 0..12), last in vec(0..3_u8, 0..12)) {
            prop_assume!(first != last);
            let (first, last) = if first < last { (first, last) } else { (last, first) };
            let middle = midpoint(&first, &last);
            prop_assert!(first < middle && middle <= last);
        }
    }
}
