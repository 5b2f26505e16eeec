//! Earlier versions of records, for tables that keep them.
//!
//! Each region keeps what its own records were, in the order in which changes took effect there.

use crate::command::PAGE_BYTES;
use crate::compat::Edition;
use crate::data::Step;
use crate::keys;
use crate::reader::Reader;
use crate::reads::is_cut;
use crate::view::stored;
use model::codec::encode;
use model::duration::DAY_MS;
use model::{Defect, Hlc, Record, TableId, TenantId};
use std::io;
use std::ops::Bound;

/// The number of outdated versions that one change of a record removes.
const REMOVED_AT_ONCE: usize = 8;

/// A version of a record, and the time at which it began in this region.
pub type Version = (Hlc, Record);

fn shown(record: &Record) -> impl Iterator<Item = impl PartialEq> {
    record.visible().map(|(field, state)| (field, state.stamp(), state.value()))
}

impl Step<'_> {
    /// Keeps the new version of a record. `old` is kept too if it is not there yet, because
    /// the table did not keep versions when it was written.
    pub(super) fn keep_version(
        &mut self,
        tenant: TenantId,
        table: TableId,
        key: &str,
        old: Option<&Record>,
        new: &Record,
    ) -> io::Result<()> {
        let days = self.derived(tenant, table)?.history_days;
        let is_third = self.edition >= Edition::Third;
        // Stock that moves between regions, for one, changes nothing that readers see.
        if days == 0 || is_third && old.is_some_and(|old| shown(old).eq(shown(new))) {
            return Ok(());
        }
        let now = self.state.values.scalars.hlc;
        if self.machine.has(Defect::VersionLost) && now.logic().is_multiple_of(2) {
            return Ok(());
        }
        let prefix = keys::versions(tenant, table, key);
        let end = keys::version(&prefix, Hlc::ZERO);
        let newest = self.view.scan(keys::HISTORY, Bound::Included(&prefix), Bound::Included(&end), 1)?;
        let mut last = newest.first().map(|(row, _)| keys::began(row));
        if let Some(old) = old.filter(|_| last.is_none()) {
            self.view.put(keys::HISTORY, keys::version(&prefix, *last.insert(old.version().hlc)), encode(old));
        }
        // A change of another region need not advance the clock, and would take the row of the version before it.
        let began = last.filter(|_| is_third).map_or(now, |last| now.max(Hlc::from_bits(last.bits() + 1)));
        self.view.put(keys::HISTORY, keys::version(&prefix, began), encode(new));
        // Only the sweep knows of legal holds.
        if is_third {
            return Ok(());
        }
        let oldest = Hlc::new(self.wall_ms.saturating_sub(u64::from(days) * DAY_MS), 0);
        let from = keys::version(&prefix, oldest);
        let (from, end) = (Bound::Included(from.as_slice()), Bound::Included(end.as_slice()));
        let outdated = self.view.scan(keys::HISTORY, from, end, REMOVED_AT_ONCE + 1)?;
        // The first of them was valid at the beginning of the time that is kept.
        outdated.into_iter().skip(1).for_each(|(row, _)| self.view.delete(keys::HISTORY, row));
        Ok(())
    }
}

impl Reader {
    /// Returns the versions of a record that began at `until` or before, newest first: at most `limit`, and not more than
    /// the size limit of a page. Also returns whether there may be more.
    pub fn versions(
        &self,
        tenant: TenantId,
        table: TableId,
        key: &str,
        until: Hlc,
        limit: usize,
    ) -> io::Result<(Vec<Version>, bool)> {
        let prefix = keys::versions(tenant, table, key);
        let (from, to) = (keys::version(&prefix, until), keys::version(&prefix, Hlc::ZERO));
        let (from, to) = (Bound::Included(from.as_slice()), Bound::Included(to.as_slice()));
        let rows = self.space.scan_within(keys::HISTORY, from, to, false, limit, PAGE_BYTES)?;
        let versions = rows.iter().map(|(row, value)| Ok((keys::began(row), stored(value)?)));
        Ok((versions.collect::<io::Result<_>>()?, is_cut(&rows, limit, PAGE_BYTES)))
    }
}
