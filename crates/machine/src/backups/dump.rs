//! Reads a group's state for backups: all rows for a full backup ([`emit_full_backup`]), or those written between two
//! [`StateSummary`]s for an increment ([`emit_increment`]).
//!
//! Changes, audit log entries and received events are numbered without gaps, so an increment needs no full scan.
//!
//! Invariant: an increment has every change, audit log entry and event between its two summaries, or it fails with
//! `NotFound`.

use crate::data::DataMachine;
use crate::keys;
use crate::kinds::{self, BackupPolicy};
use crate::state::log_writer::first_audit_entry;
use crate::state::ownership::{ImportProgress, OwnershipTable};
use crate::state::rows::{RowOwner, row_owner};
use crate::state::values::AppliedState;
use crate::view::decode_row;
use model::codec::encode;
use model::{Origin, PartitionId, VersionVector};
use replication::{Change, ChangeHeader, convergence};
use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::io;
use std::ops::Bound;
use storage::batch::{Update, Write};
use storage::{Keyspace, StateStore};

/// The size of the rows that are read at once, in bytes.
const SCAN_BYTES: usize = 1 << 20;
const SCAN_ROWS: usize = 4_096;

/// The version vector of a partition, and the sum of its records' hashes.
pub type PartitionDigest = (VersionVector, [u8; 32]);

/// A summary of a group's state at one point in time: its log positions and hashes.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct StateSummary {
    /// The partitions that have changes.
    pub partitions: BTreeMap<PartitionId, PartitionDigest>,
    pub audit_size: u64,
    pub audit_root: [u8; 32],
    /// The number of the next received event.
    pub next_event: u64,
    /// The digest of the rows about snapshots of other regions, moves of partitions and tenants' regions; zero if there
    /// are none. All these change records without changes in the log.
    pub unlogged_digest: [u8; 32],
}

impl StateSummary {
    /// Reads the summary of a state that does not change meanwhile. Reuses the sums of `previous` where nothing is new.
    fn read(applied: &AppliedState, state_store: &dyn StateStore, previous: &Self) -> io::Result<Self> {
        let mut partitions = BTreeMap::new();
        for partition in applied.values.positions.keys() {
            let vector = applied.values.vector(*partition);
            let sum = match previous.partitions.get(partition) {
                Some((previous_vector, sum)) if *previous_vector == vector => *sum,
                _ => partition_hash(state_store, *partition)?,
            };
            partitions.insert(*partition, (vector, sum));
        }
        Ok(Self {
            partitions,
            audit_size: applied.frontier.size(),
            audit_root: *applied.frontier.root().as_bytes(),
            next_event: applied.values.scalars.next_event,
            unlogged_digest: unlogged_digest(state_store, &applied.values.ownerships)?,
        })
    }

    /// Returns whether this summary includes everything in an earlier one.
    pub fn covers(&self, previous: &Self) -> bool {
        // A partition that has moved away is missing altogether.
        let may_have_moved = self.unlogged_digest != previous.unlogged_digest;
        let covers_partition = |(id, (previous_vector, _)): (&PartitionId, &PartitionDigest)| {
            previous_vector.is_empty()
                || self.partitions.get(id).map_or(may_have_moved, |(vector, _)| vector.covers(previous_vector))
        };
        previous.partitions.iter().all(covers_partition)
            && self.audit_size >= previous.audit_size
            && self.next_event >= previous.next_event
    }

    pub fn from_snapshot(snapshot: &dyn StateStore) -> io::Result<Self> {
        Self::read(&AppliedState::load(snapshot)?, snapshot, &Self::default())
    }
}

impl DataMachine {
    /// Returns the summary after the last applied entry, given an earlier one.
    pub fn summary(&self, previous: &StateSummary) -> io::Result<StateSummary> {
        // The lock prevents changes meanwhile.
        StateSummary::read(&self.applied.lock(), &*self.state_store, previous)
    }
}

/// Returns whether a key of `meta` is a `keys::merged_vector` or a `keys::transfer`. Both are shorter than the named
/// keys.
fn is_snapshot_key(key: &[u8]) -> bool {
    matches!(key.first(), Some(b'j' | b'm')) && key.len() < keys::META_SCALARS.len()
}

fn unlogged_digest(state_store: &dyn StateStore, ownerships: &OwnershipTable) -> io::Result<[u8; 32]> {
    let mut hasher = blake3::Hasher::new();
    let mut count = 0;
    for_each_row(state_store, keys::META, Bound::Included(b"j"), Bound::Excluded(b"n"), |key, value| {
        if is_snapshot_key(key) {
            count += 1;
            hasher.update(key).update(value);
        }
        Ok(())
    })?;
    // The rows about tenants' regions have the prefix `h`.
    for_each_row(state_store, keys::AUXILIARY, Bound::Included(b"h"), Bound::Excluded(b"i"), |key, value| {
        if !is_imported(ownerships, keys::AUXILIARY, key) {
            count += 1;
            hasher.update(key).update(value);
        }
        Ok(())
    })?;
    for fact in ownerships.backup_facts() {
        count += 1;
        hasher.update(&fact);
    }
    Ok(if count == 0 { [0; 32] } else { *hasher.finalize().as_bytes() })
}

/// Returns whether a row is part of the unfinished copy of another group's partition.
fn is_imported(ownerships: &OwnershipTable, keyspace: Keyspace, key: &[u8]) -> bool {
    let contains_row = |import: &ImportProgress| match row_owner(keyspace, key) {
        Some(RowOwner::Tenant(tenant)) => import.tenants.contains(&tenant),
        Some(RowOwner::Partition(partition)) => partition == import.attempt.partition,
        Some(RowOwner::Shared) | None => false,
    };
    ownerships.imports().any(contains_row)
}

fn partition_hash(state_store: &dyn StateStore, partition: PartitionId) -> io::Result<[u8; 32]> {
    let from = keys::bucket(partition, 0);
    let to = keys::bucket(partition, u16::MAX);
    let rows = state_store.scan(
        keys::BUCKET,
        Bound::Included(&from),
        Bound::Included(&to),
        false,
        convergence::BUCKET_COUNT,
    )?;
    let sums = rows.into_iter().filter_map(|(_, value)| value.try_into().ok()).map(convergence::DigestSum::from_bytes);
    Ok(sums.fold(convergence::DigestSum::ZERO, convergence::DigestSum::plus).to_bytes())
}

/// Passes all rows of a snapshot to `emit`, including those of unknown kinds, but not those of unfinished imports.
pub fn emit_full_backup(
    snapshot: &dyn StateStore,
    is_control: bool,
    mut emit: impl FnMut(Write<'_>) -> io::Result<()>,
) -> io::Result<()> {
    let ownerships = OwnershipTable::load(snapshot)?;
    let is_backed_up = |keyspace, key: &[u8]| {
        kinds::lookup(is_control, keyspace, key)
            .is_none_or(|kind| !matches!(kind.2, BackupPolicy::Never | BackupPolicy::Computed))
            && !is_imported(&ownerships, keyspace, key)
    };
    // The leaf hashes of truncated audit log entries are needed to compute the root.
    let first = audit::TreeNode { level: 0, index: first_audit_entry(snapshot)? }.to_key();
    for_each_row(snapshot, keys::AUDIT_NODE, Bound::Unbounded, Bound::Excluded(&first), |key, value| {
        emit((keys::AUDIT_NODE, key, Update::Put(value)))
    })?;
    for keyspace in (0..keys::KEYSPACES.len() as u8).map(Keyspace).filter(|keyspace| *keyspace != keys::AUDIT_NODE) {
        for_each_row(snapshot, keyspace, Bound::Unbounded, Bound::Unbounded, |key, value| {
            match keys::parse_ownership(key).filter(|_| keyspace == keys::META).and_then(|id| ownerships.rows.get(&id))
            {
                // The imported rows are left out, so the row that announces them must be too.
                Some(ownership) => emit((keyspace, key, Update::Put(&encode(&ownership.without_import())))),
                None if is_backed_up(keyspace, key) => emit((keyspace, key, Update::Put(value))),
                None => Ok(()),
            }
        })?;
    }
    Ok(())
}

/// Passes the rows written between two summaries to `emit`. Changes come in the order in which the local region applied
/// them.
///
/// # Errors
/// Has the kind `NotFound` if some of the rows are purged.
pub fn emit_increment(
    state_store: &dyn StateStore,
    (from, to): (&StateSummary, &StateSummary),
    local_origin: Origin,
    mut emit: impl FnMut(Write<'_>) -> io::Result<()>,
) -> io::Result<()> {
    // A snapshot or a move has changed records without changes in the log, so no increment can describe them.
    if from.unlogged_digest != to.unlogged_digest {
        return Err(purged_error("change"));
    }
    // Each keyspace with its range of numbers, and whether every number in the range must have a row.
    let ranges = [
        (keys::AUDIT_LEAF, from.audit_size, to.audit_size, true),
        (keys::AUDIT_DETAIL, from.audit_size, to.audit_size, false),
        (keys::EVENT, from.next_event, to.next_event, true),
    ];
    for (keyspace, first, end, is_dense) in ranges {
        let first_key = keys::number(first);
        let end_key = keys::number(end);
        let mut count = 0;
        for_each_row(state_store, keyspace, Bound::Included(&first_key), Bound::Excluded(&end_key), |key, value| {
            count += 1;
            emit((keyspace, key, Update::Put(value)))
        })?;
        // A purge may run meanwhile, and a scan does not notice missing rows.
        if is_dense && count != end.saturating_sub(first) {
            return Err(purged_error(keys::KEYSPACES[usize::from(keyspace.0)]));
        }
    }
    for (partition, (vector, _)) in &to.partitions {
        let empty = VersionVector::new();
        let seen = from.partitions.get(partition).map_or(&empty, |(vector, _)| vector);
        emit_changes(state_store, (*partition, local_origin), seen.clone(), vector, &mut emit)?;
    }
    Ok(())
}

/// Passes to `emit` the changes of a partition that `to` covers and `applied` does not.
fn emit_changes(
    state_store: &dyn StateStore,
    (partition, local_origin): (PartitionId, Origin),
    mut applied: VersionVector,
    to: &VersionVector,
    emit: &mut impl FnMut(Write<'_>) -> io::Result<()>,
) -> io::Result<()> {
    // The next change of each origin that is behind `to`. Each pass refills it and emits one change.
    let mut heads = BTreeMap::new();
    while !applied.covers(to) {
        for (origin, _) in to.iter().filter(|(origin, last)| applied.get(*origin) < *last) {
            if let Entry::Vacant(slot) = heads.entry(origin) {
                let key = keys::change(partition, origin, applied.get(origin) + 1);
                let value = state_store.get(keys::CHANGE, &key)?.ok_or_else(|| purged_error("change"))?;
                slot.insert((decode_row::<Change>(&value)?.header, key, value));
            }
        }
        let next = next_origin(heads.values().map(|(header, ..)| header), &applied, local_origin);
        let (header, key, value) =
            next.and_then(|origin| heads.remove(&origin)).ok_or_else(|| purged_error("change"))?;
        emit((keys::CHANGE, &key, Update::Put(&value)))?;
        applied.raise(header.origin, header.sequence);
    }
    Ok(())
}

/// Returns the origin whose next change must be merged first, among the changes whose dependencies are applied. A
/// change of `local_origin` precedes the changes that it had not seen. This reproduces the order in which that region
/// applied them, and therefore its versions and conflicts.
pub(crate) fn next_origin<'a>(
    heads: impl Iterator<Item = &'a ChangeHeader> + Clone,
    applied: &VersionVector,
    local_origin: Origin,
) -> Option<Origin> {
    let local_head = heads.clone().find(|header| header.origin == local_origin);
    let is_later = |header: &ChangeHeader| {
        local_head.is_some_and(|local_head| {
            header.origin != local_origin && local_head.deps.get(header.origin) < header.sequence
        })
    };
    let ready =
        heads.filter(|header| header.sequence == applied.get(header.origin) + 1 && applied.covers(&header.deps));
    ready.min_by_key(|header| (is_later(header), header.stamp())).map(|header| header.origin)
}

/// Calls `visit` for every row of a range, reading in batches.
pub(crate) fn for_each_row(
    state_store: &dyn StateStore,
    keyspace: Keyspace,
    from: Bound<&[u8]>,
    to: Bound<&[u8]>,
    mut visit: impl FnMut(&[u8], &[u8]) -> io::Result<()>,
) -> io::Result<()> {
    let mut last: Option<Vec<u8>> = None;
    loop {
        let start = last.as_deref().map_or(from, Bound::Excluded);
        let batch = state_store.scan_bounded(keyspace, start, to, false, SCAN_ROWS, SCAN_BYTES)?;
        let Some((key, _)) = batch.last() else { return Ok(()) };
        last = Some(key.clone());
        batch.iter().try_for_each(|(key, value)| visit(key, value))?;
    }
}

fn purged_error(keyspace: &str) -> io::Error {
    let reason = format!("rows of `{keyspace}` written since the last backup are no longer available");
    io::Error::new(io::ErrorKind::NotFound, reason)
}
