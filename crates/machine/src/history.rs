//! Earlier versions of records, for tables that keep them.
//!
//! Each region keeps its own history, in the order in which changes took effect there. The keys of a record's versions
//! sort newest first.

mod deletion;
pub mod images;

use crate::command::PAGE_BYTES;
use crate::compat::{replay, since};
use crate::data::{Executor, VersionTimes};
use crate::defects;
use crate::keys;
use crate::reads::internal::hit_scan_limit;
use crate::reads::reader::PartitionReader;
use crate::view::decode_row;
use model::codec::encode;
use model::duration::DAY_MS;
use model::{Hlc, Record, TableId, TenantId};
use std::io;
use std::ops::Bound;

/// The number of outdated versions that one change of a record removes.
const PURGE_BATCH_ROWS: usize = 8;

/// A version of a record, with the time at which it took effect in this region.
pub type RecordVersion = (Hlc, Record);

fn visible_state(record: &Record) -> impl Iterator<Item = impl PartialEq> {
    record.visible_fields().map(|(field, state)| (field, state.stamp(), state.value()))
}

impl Executor<'_> {
    /// Stores the new version of a record. `old` is stored too if the record has no versions yet, because the table did
    /// not keep versions when it was written. Returns `None` if the table keeps none.
    pub(super) fn put_version(
        &mut self,
        tenant: TenantId,
        table: TableId,
        key: &str,
        old: Option<&Record>,
        new: &Record,
    ) -> io::Result<Option<VersionTimes>> {
        let days = self.table_state(tenant, table)?.history_days;
        let is_since_third_version = self.feature_version >= replay::THIRD;
        let now = self.state.values.scalars.hlc;
        if days == 0 || self.machine.has_defect(defects::VERSION_LOST) && now.logical().is_multiple_of(2) {
            return Ok(None);
        }
        let prefix = keys::versions_prefix(tenant, table, key);
        let end = keys::version(&prefix, Hlc::ZERO);
        let newest = self.view.scan(keys::HISTORY, Bound::Included(&prefix), Bound::Included(&end), 1)?;
        let mut last_start_hlc = newest.first().map(|(row, _)| keys::version_start(row));
        let mut old_start_hlc = last_start_hlc.or(old.map(|old| old.version().hlc)).unwrap_or_default();
        // Skip changes that readers cannot see, such as stock moving between regions.
        if is_since_third_version && old.is_some_and(|old| visible_state(old).eq(visible_state(new))) {
            return Ok(Some(VersionTimes { old: old_start_hlc, new: old_start_hlc }));
        }
        // The table may have kept no versions for a while, as between two legal holds.
        if let (Some(old), Some((_, newest_row)), Some(start_hlc)) = (old, newest.first(), last_start_hlc)
            && old.version().hlc > start_hlc
            && self.feature_version >= since::HELD_VERSIONS
            && !visible_state(&decode_row(newest_row)?).eq(visible_state(old))
        {
            old_start_hlc = old.version().hlc;
            last_start_hlc = None;
        }
        if let Some(old) = old.filter(|_| last_start_hlc.is_none()) {
            self.view.put(keys::HISTORY, keys::version(&prefix, *last_start_hlc.insert(old_start_hlc)), encode(old));
        }
        // A change of another region need not advance the clock, and must not overwrite the previous version's row.
        let start_hlc = last_start_hlc
            .filter(|_| is_since_third_version)
            .map_or(now, |last_start_hlc| now.max(Hlc::from_bits(last_start_hlc.bits() + 1)));
        self.view.put(keys::HISTORY, keys::version(&prefix, start_hlc), encode(new));
        let times = Some(VersionTimes { old: old_start_hlc, new: start_hlc });
        // Since feature version 3, only the retention task purges versions, because only it knows of legal holds.
        if is_since_third_version {
            return Ok(times);
        }
        let oldest = Hlc::new(self.wall_ms.saturating_sub(u64::from(days) * DAY_MS), 0);
        let from = keys::version(&prefix, oldest);
        let from = Bound::Included(from.as_slice());
        let end = Bound::Included(end.as_slice());
        let outdated = self.view.scan(keys::HISTORY, from, end, PURGE_BATCH_ROWS + 1)?;
        // Keep the newest of them: it was current at the start of the retention period.
        outdated.into_iter().skip(1).for_each(|(row, _)| self.view.delete(keys::HISTORY, row));
        Ok(times)
    }
}

impl PartitionReader {
    /// Returns the versions of a record that began at `until` or before, newest first: at most `limit`, and not more
    /// than the size limit of a page. Also returns whether there may be more.
    pub fn versions(
        &self,
        tenant: TenantId,
        table: TableId,
        key: &str,
        until: Hlc,
        limit: usize,
    ) -> io::Result<(Vec<RecordVersion>, bool)> {
        let prefix = keys::versions_prefix(tenant, table, key);
        let from = keys::version(&prefix, until);
        let to = keys::version(&prefix, Hlc::ZERO);
        let from = Bound::Included(from.as_slice());
        let to = Bound::Included(to.as_slice());
        let rows = self.state_store.scan_bounded(keys::HISTORY, from, to, false, limit, PAGE_BYTES)?;
        let versions = rows.iter().map(|(row, value)| Ok((keys::version_start(row), decode_row(value)?)));
        Ok((versions.collect::<io::Result<_>>()?, hit_scan_limit(&rows, limit, PAGE_BYTES)))
    }

    /// Returns the oldest version of a record that is still kept.
    pub fn oldest_version(&self, tenant: TenantId, table: TableId, key: &str) -> io::Result<Option<RecordVersion>> {
        let prefix = keys::versions_prefix(tenant, table, key);
        let end = keys::version(&prefix, Hlc::ZERO);
        let from = Bound::Included(prefix.as_slice());
        let to = Bound::Included(end.as_slice());
        let Some((row, value)) = self.state_store.scan(keys::HISTORY, from, to, true, 1)?.pop() else {
            return Ok(None);
        };
        Ok(Some((keys::version_start(&row), decode_row(&value)?)))
    }
}
