//! Reads of a data group's state by other parts of the node: changes for other regions, hashes, conflicts, events.
//!
//! Reads of changes and conflicts fail with [`MOVED`](crate::partitions::MOVED) unless their partition is open.

use crate::command::{Lease, PAGE_BYTES};
use crate::data::DataMachine;
use crate::reads::reader::PartitionReader;
use crate::view::decode_row;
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
const TASK_ROWS_BATCH: usize = 4_096;
/// The size in bytes at which a read of changes ends, after the current one. The result may include changes that the
/// caller skips, such as those of other tenants.
const CHANGES_BYTES: usize = 4 * PAGE_BYTES;

/// The relation of a replica to a position that another region has reached, from the best to the worst.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum HistoryRelation {
    /// It has the change at that position, or has purged it.
    Consistent,
    /// It has fewer changes.
    Behind,
    /// The replica has a different change with that number, or different changes before it.
    Diverged,
}

impl DataMachine {
    /// Compares the changes of `origin` in `partition` with another region's position, by their hash chains.
    pub fn compare_history(
        &self,
        partition: PartitionId,
        origin: Origin,
        other: AppliedPosition,
    ) -> io::Result<HistoryRelation> {
        Ok(match self.position_at(partition, origin, other.sequence)? {
            Some(local) if local.sequence < other.sequence => HistoryRelation::Behind,
            Some(local) if local != other && !self.has_defect(defects::CHAINS_UNCOMPARED) => HistoryRelation::Diverged,
            _ => HistoryRelation::Consistent,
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
        let row = reader.state_store.get(keys::CHANGE, &keys::change(partition, origin, sequence))?;
        Ok(row
            .as_deref()
            .map(decode_row::<Change>)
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
        let scan = || self.state_store.scan(keys::CHANGE, Bound::Excluded(&from), Bound::Included(&to), false, limit);
        self.while_open(partition, scan)?.iter().map(|(_, value)| decode_row(value)).collect()
    }

    /// Returns changes of `origin` in `partition`, starting at the sequence number `start`, in ascending or descending
    /// order: at most `limit`, and not more than the size limit. Also returns whether there may be more.
    pub fn changes_from(
        &self,
        partition: PartitionId,
        origin: Origin,
        start: Bound<u64>,
        backwards: bool,
        limit: usize,
    ) -> io::Result<(Vec<Change>, bool)> {
        self.while_open(partition, || scan_changes(&*self.state_store, partition, origin, start, backwards, limit))
    }

    /// Returns the convergence hashes of a partition, by bucket.
    pub fn bucket_hashes(&self, partition: PartitionId) -> io::Result<BTreeMap<u16, convergence::DigestSum>> {
        let from = keys::bucket(partition, 0);
        let to = keys::bucket(partition, u16::MAX);
        let rows = self.state_store.scan(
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
            let merged_vector = applied.values.merged_vectors.get(partition);
            if merged_vector.is_some_and(|merged_vector| !applied.values.vector(*partition).covers(merged_vector)) {
                continue;
            }
            let buckets = self.bucket_hashes(*partition)?;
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
        let scan =
            || self.state_store.scan_bounded(keys::CONFLICT, from, Bound::Excluded(&end), false, limit, PAGE_BYTES);
        let rows = self.while_open(tenant.partition(self.partitions), scan)?;
        let has_more = hit_scan_limit(&rows, limit, PAGE_BYTES);
        let conflicts = rows.into_iter().map(|(key, value)| Ok((key[8..].to_vec(), decode_row(&value)?)));
        Ok((conflicts.collect::<io::Result<_>>()?, has_more))
    }

    /// Returns whether a tenant has conflicts that were found before a time.
    pub fn has_conflicts_before(&self, tenant: TenantId, before: Hlc) -> io::Result<bool> {
        let from = keys::conflict(tenant, &(u64::MAX - before.bits()).to_be_bytes());
        let end = (tenant.get() + 1).to_be_bytes();
        let range = (Bound::Included(from.as_slice()), Bound::Excluded(end.as_slice()));
        let scan = || self.state_store.scan(keys::CONFLICT, range.0, range.1, false, 1);
        Ok(!self.while_open(tenant.partition(self.partitions), scan)?.is_empty())
    }

    /// Returns at most `limit` ingested events, starting at the number `from`.
    pub fn events(&self, from: u64, limit: usize) -> io::Result<Vec<(u64, Vec<u8>)>> {
        let rows =
            self.state_store.scan(keys::EVENT, Bound::Included(&keys::number(from)), Bound::Unbounded, false, limit)?;
        Ok(rows
            .into_iter()
            .filter_map(|(key, value)| Some((u64::from_be_bytes(key.try_into().ok()?), value)))
            .collect())
    }

    pub fn leases(&self) -> io::Result<BTreeMap<String, Lease>> {
        let rows =
            self.state_store.scan(keys::AUXILIARY, Bound::Included(b"l"), Bound::Excluded(b"m"), false, LEASES_MAX)?;
        rows.into_iter()
            .filter_map(|(key, value)| Some((keys::lease_task(&key)?.to_owned(), value)))
            .map(|(task, value)| Ok((task, decode_row(&value)?)))
            .collect()
    }

    /// Returns the rows of a task's state whose keys begin with `prefix`, in order.
    pub fn task_rows(&self, task: &str, prefix: &[u8]) -> io::Result<Vec<(Vec<u8>, Vec<u8>)>> {
        let from = keys::task_row(task, prefix);
        let prefix_len = from.len() - prefix.len();
        let to = model::index::prefix_end(from.clone());
        let to = to.as_deref().map_or(Bound::Unbounded, Bound::Excluded);
        let mut rows = Vec::new();
        let mut after = None::<Vec<u8>>;
        loop {
            let start = after.as_deref().map_or(Bound::Included(from.as_slice()), Bound::Excluded);
            let batch = self.state_store.scan(keys::AUXILIARY, start, to, false, TASK_ROWS_BATCH)?;
            let is_last = batch.len() < TASK_ROWS_BATCH;
            after = batch.last().map(|(key, _)| key.clone());
            rows.extend(batch.into_iter().map(|(key, value)| (key[prefix_len..].to_vec(), value)));
            if is_last {
                return Ok(rows);
            }
        }
    }
}

impl PartitionReader {
    /// Returns at most `limit` changes that a consumer of a change feed has not `seen`, in causal order, and its vector
    /// after them. Only an empty list means that there are no more. Returns `None` if some have been purged.
    pub fn unseen_changes(
        &self,
        seen: &VersionVector,
        limit: usize,
    ) -> io::Result<Option<(Vec<Change>, VersionVector)>> {
        // The changes read of each origin, and whether it has more. `ignores_gaps` is a bug planted for tests.
        let mut origins: Vec<(VecDeque<Change>, bool)> = Vec::new();
        for (origin, _) in self.vector().iter().filter(|(origin, last)| seen.get(*origin) < *last) {
            let from = seen.get(origin);
            let start = Bound::Excluded(from);
            let (changes, has_more) = scan_changes(&*self.state_store, self.partition, origin, start, false, limit)?;
            if changes.first().is_none_or(|first| first.header.sequence > from + 1) && !self.ignores_gaps {
                return Ok(None);
            }
            origins.push((changes.into(), has_more));
        }
        let mut ordered = Vec::new();
        let mut seen = seen.clone();
        // Stop when an origin with unread changes runs out: those of other origins may depend on them.
        while ordered.len() < limit && !origins.iter().any(|(changes, has_more)| changes.is_empty() && *has_more) {
            // Time stamps alone are not in causal order after a clock that was ahead.
            let rank = |change: &Change| (!seen.covers(&change.header.deps), change.header.stamp());
            let queues = origins.iter_mut().map(|(changes, _)| changes).filter(|changes| !changes.is_empty());
            let next = queues.min_by_key(|changes| changes.front().map(rank));
            let Some(change) = next.and_then(VecDeque::pop_front) else { break };
            seen.raise(change.header.origin, change.header.sequence);
            ordered.push(change);
        }
        Ok(Some((ordered, seen)))
    }
}

fn scan_changes(
    state_store: &dyn StateStore,
    partition: PartitionId,
    origin: Origin,
    start: Bound<u64>,
    backwards: bool,
    limit: usize,
) -> io::Result<(Vec<Change>, bool)> {
    let key = |sequence| keys::change(partition, origin, sequence);
    let start = start.map(key);
    let first = key(0);
    let last = key(u64::MAX);
    let start = start.as_ref().map(|key| &key[..]);
    let (from, to) = if backwards { (Bound::Included(&first[..]), start) } else { (start, Bound::Included(&last[..])) };
    let rows = state_store.scan_bounded(keys::CHANGE, from, to, backwards, limit, CHANGES_BYTES)?;
    let has_more = hit_scan_limit(&rows, limit, CHANGES_BYTES);
    Ok((rows.iter().map(|(_, value)| decode_row(value)).collect::<io::Result<_>>()?, has_more))
}

/// Whether a scan may have ended because of its limits.
pub(crate) fn hit_scan_limit(rows: &[(Vec<u8>, Vec<u8>)], limit: usize, bytes_max: usize) -> bool {
    rows.len() >= limit || rows.iter().map(|(_, value)| value.len()).sum::<usize>() >= bytes_max
}
