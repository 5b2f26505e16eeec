//! Reads of a data group's state by other parts of the node: changes for other regions, hashes, conflicts, events.
//!
//! Reads of changes and conflicts fail with [`MOVED`](crate::partitions::MOVED) unless their partition is open.

use crate::command::{Lease, PAGE_BYTES};
use crate::data::DataMachine;
use crate::reads::reader::Reader;
use crate::view::stored;
use crate::{defects, keys};
use model::{Hlc, Origin, PartitionId, TenantId, VersionVector};
use replication::{AppliedPosition, Change, Conflict, convergence};
use std::collections::{BTreeMap, VecDeque};
use std::io;
use std::ops::Bound;
use storage::StateStore;

/// The highest number of leased tasks of a region.
pub const LEASES_MAX: usize = 1_024;
/// The number of rows of a task's state that are read at once.
const TASK_ROWS_AT_ONCE: usize = 4_096;
/// The size in bytes at which a read of changes ends, after the current one. The result may include changes that the
/// caller skips, such as those of other tenants.
const CHANGES_BYTES: usize = 4 * PAGE_BYTES;

/// The relation of a replica to a position that another region has reached, from the best to the worst.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Continuation {
    /// It has the change at that position, or has purged it.
    Continues,
    /// It has fewer changes.
    Lacks,
    /// It has another change with that number, or other ones before it.
    Forks,
}

impl DataMachine {
    /// Compares the changes of `origin` in `partition` with another region's position, by their hash chains.
    pub fn continuation(
        &self,
        partition: PartitionId,
        origin: Origin,
        other: AppliedPosition,
    ) -> io::Result<Continuation> {
        Ok(match self.position_at(partition, origin, other.sequence)? {
            Some(own) if own.sequence < other.sequence => Continuation::Lacks,
            Some(own) if own != other && !self.has(defects::CHAINS_UNCOMPARED) => Continuation::Forks,
            _ => Continuation::Continues,
        })
    }

    /// Returns the position after a change, or the last one if this replica has fewer; `None` if the change is purged.
    pub fn position_at(
        &self,
        partition: PartitionId,
        origin: Origin,
        sequence: u64,
    ) -> io::Result<Option<AppliedPosition>> {
        let reader = self.reader(partition)?;
        let last = reader.positions.get(&origin).copied().unwrap_or_default();
        if last.sequence <= sequence {
            return Ok(Some(last));
        }
        let row = reader.space.get(keys::CHANGE, &keys::change(partition, origin, sequence))?;
        Ok(row
            .as_deref()
            .map(stored::<Change>)
            .transpose()?
            .map(|change| AppliedPosition { sequence, chain: change.chain }))
    }

    /// Returns at most `limit` changes of `origin` in `partition` after the sequence number `after`.
    pub fn changes_after(
        &self,
        partition: PartitionId,
        origin: Origin,
        after: u64,
        limit: usize,
    ) -> io::Result<Vec<Change>> {
        let from = keys::change(partition, origin, after);
        let to = keys::change(partition, origin, u64::MAX);
        let scan = || self.space.scan(keys::CHANGE, Bound::Excluded(&from), Bound::Included(&to), false, limit);
        self.while_open(partition, scan)?.iter().map(|(_, value)| stored(value)).collect()
    }

    /// Returns changes of `origin` in `partition`, starting at the sequence number `at`, in ascending or descending
    /// order: at most `limit`, and not more than the size limit. Also returns whether there may be more.
    pub fn changes_from(
        &self,
        partition: PartitionId,
        origin: Origin,
        at: Bound<u64>,
        backwards: bool,
        limit: usize,
    ) -> io::Result<(Vec<Change>, bool)> {
        self.while_open(partition, || changes_from(&*self.space, partition, origin, at, backwards, limit))
    }

    /// Returns the convergence hashes of a partition, by bucket.
    pub fn buckets(&self, partition: PartitionId) -> io::Result<BTreeMap<u16, convergence::DigestSum>> {
        let from = keys::bucket(partition, 0);
        let to = keys::bucket(partition, u16::MAX);
        let rows = self.space.scan(
            keys::BUCKET,
            Bound::Included(&from),
            Bound::Included(&to),
            false,
            convergence::BUCKET_COUNT,
        )?;
        let sum = |bytes: Vec<u8>| {
            <[u8; 32]>::try_from(bytes).map(convergence::DigestSum::from_bytes).unwrap_or(convergence::DigestSum::ZERO)
        };
        Ok(rows.into_iter().map(|(key, value)| (u16::from_be_bytes([key[2], key[3]]), sum(value))).collect())
    }

    /// Returns the version vector and the hash of every partition with changes, all from the same state. Partitions
    /// whose records are ahead of the vector are left out: those merged with a snapshot whose later changes are still
    /// missing.
    pub fn digests(&self) -> io::Result<Vec<(PartitionId, VersionVector, [u8; 32])>> {
        // The lock prevents changes meanwhile, so that hashes and vectors match.
        let applied = self.applied.lock();
        let mut digests = Vec::with_capacity(applied.values.positions.len());
        for (partition, _) in applied.values.open_positions() {
            let joined = applied.values.joined.get(partition);
            if joined.is_some_and(|joined| !applied.values.vector(*partition).covers(joined)) {
                continue;
            }
            let buckets = self.buckets(*partition)?;
            let total = buckets.values().fold(convergence::DigestSum::ZERO, |total, sum| total.plus(*sum));
            digests.push((*partition, applied.values.vector(*partition), total.to_bytes()));
        }
        Ok(digests)
    }

    /// Returns a tenant's conflicts after the given row, newest first: at most `limit`, and not more than the size
    /// limit of a page. Also returns whether there may be more.
    pub fn conflicts(
        &self,
        tenant: TenantId,
        after: Option<&[u8]>,
        limit: usize,
    ) -> io::Result<(Vec<(Vec<u8>, Conflict)>, bool)> {
        let start = keys::conflict(tenant, after.unwrap_or_default());
        let end = (tenant.get() + 1).to_be_bytes();
        let from = if after.is_some() { Bound::Excluded(start.as_slice()) } else { Bound::Included(start.as_slice()) };
        let scan = || self.space.scan_bounded(keys::CONFLICT, from, Bound::Excluded(&end), false, limit, PAGE_BYTES);
        let rows = self.while_open(tenant.partition(self.partitions), scan)?;
        let more = has_more(&rows, limit, PAGE_BYTES);
        let conflicts = rows.into_iter().map(|(key, value)| Ok((key[8..].to_vec(), stored(&value)?)));
        Ok((conflicts.collect::<io::Result<_>>()?, more))
    }

    /// Returns whether a tenant has conflicts that were found before a time.
    pub fn has_conflicts_before(&self, tenant: TenantId, before: Hlc) -> io::Result<bool> {
        let from = keys::conflict(tenant, &(u64::MAX - before.bits()).to_be_bytes());
        let end = (tenant.get() + 1).to_be_bytes();
        let range = (Bound::Included(from.as_slice()), Bound::Excluded(end.as_slice()));
        let scan = || self.space.scan(keys::CONFLICT, range.0, range.1, false, 1);
        Ok(!self.while_open(tenant.partition(self.partitions), scan)?.is_empty())
    }

    /// Returns at most `limit` ingested events, starting at the number `from`.
    pub fn events(&self, from: u64, limit: usize) -> io::Result<Vec<(u64, Vec<u8>)>> {
        let rows =
            self.space.scan(keys::EVENT, Bound::Included(&keys::number(from)), Bound::Unbounded, false, limit)?;
        Ok(rows
            .into_iter()
            .filter_map(|(key, value)| Some((u64::from_be_bytes(key.try_into().ok()?), value)))
            .collect())
    }

    pub fn leases(&self) -> io::Result<BTreeMap<String, Lease>> {
        let rows = self.space.scan(keys::DUTY, Bound::Included(b"l"), Bound::Excluded(b"m"), false, LEASES_MAX)?;
        rows.into_iter()
            .filter_map(|(key, value)| Some((keys::lease_task(&key)?.to_owned(), value)))
            .map(|(task, value)| Ok((task, stored(&value)?)))
            .collect()
    }

    /// Returns the rows of a task's state whose keys begin with `prefix`, in order.
    pub fn task_rows(&self, task: &str, prefix: &[u8]) -> io::Result<Vec<(Vec<u8>, Vec<u8>)>> {
        let from = keys::duty_row(task, prefix);
        let skip = from.len() - prefix.len();
        let to = model::index::prefix_end(from.clone());
        let to = to.as_deref().map_or(Bound::Unbounded, Bound::Excluded);
        let mut rows = Vec::new();
        let mut after = None::<Vec<u8>>;
        loop {
            let start = after.as_deref().map_or(Bound::Included(from.as_slice()), Bound::Excluded);
            let part = self.space.scan(keys::DUTY, start, to, false, TASK_ROWS_AT_ONCE)?;
            let is_last = part.len() < TASK_ROWS_AT_ONCE;
            after = part.last().map(|(key, _)| key.clone());
            rows.extend(part.into_iter().map(|(key, value)| (key[skip..].to_vec(), value)));
            if is_last {
                return Ok(rows);
            }
        }
    }
}

impl Reader {
    /// Returns at most `limit` changes that a consumer of a change feed has not `seen`, in causal order, and its vector
    /// after them. Only an empty list means that there are no more. Returns `None` if some have been purged.
    pub fn changes_beyond(
        &self,
        seen: &VersionVector,
        limit: usize,
    ) -> io::Result<Option<(Vec<Change>, VersionVector)>> {
        // The changes read of each origin, and whether it has more. `ignores_gaps` is a bug planted for tests.
        let mut origins: Vec<(VecDeque<Change>, bool)> = Vec::new();
        for (origin, _) in self.vector().iter().filter(|(origin, last)| seen.get(*origin) < *last) {
            let from = seen.get(origin);
            let at = Bound::Excluded(from);
            let (changes, more) = changes_from(&*self.space, self.partition, origin, at, false, limit)?;
            if changes.first().is_none_or(|first| first.header.sequence > from + 1) && !self.ignores_gaps {
                return Ok(None);
            }
            origins.push((changes.into(), more));
        }
        let mut found = Vec::new();
        let mut seen = seen.clone();
        // Stop when an origin with unread changes runs out: those of other origins may depend on them.
        while found.len() < limit && !origins.iter().any(|(changes, more)| changes.is_empty() && *more) {
            // Time stamps alone are not in causal order after a clock that was ahead.
            let rank = |change: &Change| (!seen.covers(&change.header.deps), change.header.stamp());
            let queues = origins.iter_mut().map(|(changes, _)| changes).filter(|changes| !changes.is_empty());
            let next = queues.min_by_key(|changes| changes.front().map(rank));
            let Some(change) = next.and_then(VecDeque::pop_front) else { break };
            seen.raise(change.header.origin, change.header.sequence);
            found.push(change);
        }
        Ok(Some((found, seen)))
    }
}

fn changes_from(
    space: &dyn StateStore,
    partition: PartitionId,
    origin: Origin,
    at: Bound<u64>,
    backwards: bool,
    limit: usize,
) -> io::Result<(Vec<Change>, bool)> {
    let key = |sequence| keys::change(partition, origin, sequence);
    let at = at.map(key);
    let first = key(0);
    let last = key(u64::MAX);
    let at = at.as_ref().map(|key| &key[..]);
    let (from, to) = if backwards { (Bound::Included(&first[..]), at) } else { (at, Bound::Included(&last[..])) };
    let rows = space.scan_bounded(keys::CHANGE, from, to, backwards, limit, CHANGES_BYTES)?;
    let more = has_more(&rows, limit, CHANGES_BYTES);
    Ok((rows.iter().map(|(_, value)| stored(value)).collect::<io::Result<_>>()?, more))
}

/// Whether a scan may have ended because of its limits.
pub(crate) fn has_more(rows: &[(Vec<u8>, Vec<u8>)], limit: usize, bytes_max: usize) -> bool {
    rows.len() >= limit || rows.iter().map(|(_, value)| value.len()).sum::<usize>() >= bytes_max
}
