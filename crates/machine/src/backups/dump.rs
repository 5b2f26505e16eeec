//! Reads a group's state for backups: all rows for a full backup ([`emit_full_backup`]), or those written between two
//! [`StateSummary`]s for an increment ([`emit_increment`]).
//!
//! Changes, audit log entries and received events are numbered without gaps, so an increment needs no full scan.
//!
//! Invariant: an increment has every change, audit log entry and event between its two summaries, or it fails with
//! `NotFound`.

use crate::data::DataMachine;
use crate::keys;
use crate::kinds::{self, Backup};
use crate::state::log_writer::first_entry;
use crate::state::ownership::{Import, Ownerships};
use crate::state::rows::{Owner, owner_of};
use crate::state::values::Applied;
use crate::view::stored;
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
pub type PartitionState = (VersionVector, [u8; 32]);

/// A summary of a group's state at one point in time: its log positions and hashes.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Summary {
    /// The partitions that have changes.
    pub partitions: BTreeMap<PartitionId, PartitionState>,
    pub audit_size: u64,
    pub audit_root: [u8; 32],
    /// The number of the next received event.
    pub event_next: u64,
    /// The digest of the rows about snapshots of other regions, moves of partitions and tenants' regions; zero if there
    /// are none. All these change records without changes in the log.
    pub joins: [u8; 32],
}

impl Summary {
    /// Reads the summary of a state that does not change meanwhile. Reuses the sums of `before` where nothing is new.
    fn read(applied: &Applied, space: &dyn StateStore, before: &Self) -> io::Result<Self> {
        let mut partitions = BTreeMap::new();
        for partition in applied.values.positions.keys() {
            let vector = applied.values.vector(*partition);
            let sum = match before.partitions.get(partition) {
                Some((known, sum)) if *known == vector => *sum,
                _ => sum_of(space, *partition)?,
            };
            partitions.insert(*partition, (vector, sum));
        }
        Ok(Self {
            partitions,
            audit_size: applied.frontier.size(),
            audit_root: *applied.frontier.root().as_bytes(),
            event_next: applied.values.scalars.event_next,
            joins: joins_of(space, &applied.values.ownerships)?,
        })
    }

    /// Returns whether this summary includes everything in an earlier one.
    pub fn has_all_of(&self, before: &Self) -> bool {
        // A partition that has moved away is missing altogether.
        let may_have_moved = self.joins != before.joins;
        let has = |(id, (known, _)): (&PartitionId, &PartitionState)| {
            known.is_empty() || self.partitions.get(id).map_or(may_have_moved, |(vector, _)| vector.covers(known))
        };
        before.partitions.iter().all(has)
            && self.audit_size >= before.audit_size
            && self.event_next >= before.event_next
    }

    pub fn of(frozen: &dyn StateStore) -> io::Result<Self> {
        Self::read(&Applied::load(frozen)?, frozen, &Self::default())
    }
}

impl DataMachine {
    /// Returns the summary after the last applied entry, given an earlier one.
    pub fn summary(&self, before: &Summary) -> io::Result<Summary> {
        // The lock prevents changes meanwhile.
        Summary::read(&self.applied.lock(), &*self.space, before)
    }
}

/// Returns whether a key of `meta` is a `keys::merged_vector` or a `keys::transfer`. Both are shorter than the named
/// keys.
fn is_of_join(key: &[u8]) -> bool {
    matches!(key.first(), Some(b'j' | b'm')) && key.len() < keys::META_SCALARS.len()
}

fn joins_of(space: &dyn StateStore, ownerships: &Ownerships) -> io::Result<[u8; 32]> {
    let mut hasher = blake3::Hasher::new();
    let mut count = 0;
    rows(space, keys::META, Bound::Included(b"j"), Bound::Excluded(b"n"), |key, value| {
        if is_of_join(key) {
            count += 1;
            hasher.update(key).update(value);
        }
        Ok(())
    })?;
    // The prefix `h` is that of the rows about tenants' regions.
    rows(space, keys::DUTY, Bound::Included(b"h"), Bound::Excluded(b"i"), |key, value| {
        if !is_imported(ownerships, keys::DUTY, key) {
            count += 1;
            hasher.update(key).update(value);
        }
        Ok(())
    })?;
    for fact in ownerships.facts() {
        count += 1;
        hasher.update(&fact);
    }
    Ok(if count == 0 { [0; 32] } else { *hasher.finalize().as_bytes() })
}

/// Returns whether a row is part of the unfinished copy of another group's partition.
fn is_imported(ownerships: &Ownerships, keyspace: Keyspace, key: &[u8]) -> bool {
    let has = |import: &Import| match owner_of(keyspace, key) {
        Some(Owner::Tenant(tenant)) => import.tenants.contains(&tenant),
        Some(Owner::Partition(partition)) => partition == import.attempt.partition,
        Some(Owner::Shared) | None => false,
    };
    ownerships.imports().any(has)
}

fn sum_of(space: &dyn StateStore, partition: PartitionId) -> io::Result<[u8; 32]> {
    let from = keys::bucket(partition, 0);
    let to = keys::bucket(partition, u16::MAX);
    let rows =
        space.scan(keys::BUCKET, Bound::Included(&from), Bound::Included(&to), false, convergence::BUCKET_COUNT)?;
    let sums = rows.into_iter().filter_map(|(_, value)| value.try_into().ok()).map(convergence::DigestSum::from_bytes);
    Ok(sums.fold(convergence::DigestSum::ZERO, convergence::DigestSum::plus).to_bytes())
}

/// Passes all rows of a snapshot to `emit`, including those of unknown kinds, but not those of unfinished imports.
pub fn full_state(
    frozen: &dyn StateStore,
    is_control: bool,
    mut emit: impl FnMut(Write<'_>) -> io::Result<()>,
) -> io::Result<()> {
    let ownerships = Ownerships::load(frozen)?;
    let is_kept = |keyspace, key: &[u8]| {
        kinds::of(is_control, keyspace, key).is_none_or(|kind| !matches!(kind.2, Backup::Never | Backup::Computed))
            && !is_imported(&ownerships, keyspace, key)
    };
    // The leaf hashes of truncated audit log entries are needed to compute the root.
    let first = audit::TreeNode { level: 0, index: first_entry(frozen)? }.to_key();
    rows(frozen, keys::AUDIT_NODE, Bound::Unbounded, Bound::Excluded(&first), |key, value| {
        emit((keys::AUDIT_NODE, key, Update::Put(value)))
    })?;
    for keyspace in (0..keys::KEYSPACES.len() as u8).map(Keyspace).filter(|keyspace| *keyspace != keys::AUDIT_NODE) {
        rows(frozen, keyspace, Bound::Unbounded, Bound::Unbounded, |key, value| {
            match keys::parse_ownership(key).filter(|_| keyspace == keys::META).and_then(|id| ownerships.rows.get(&id))
            {
                // The imported rows are left out, so the row that announces them must be too.
                Some(ownership) => emit((keyspace, key, Update::Put(&encode(&ownership.without_import())))),
                None if is_kept(keyspace, key) => emit((keyspace, key, Update::Put(value))),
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
pub fn increment(
    space: &dyn StateStore,
    (from, to): (&Summary, &Summary),
    here: Origin,
    mut emit: impl FnMut(Write<'_>) -> io::Result<()>,
) -> io::Result<()> {
    // A snapshot or a move has changed records without changes in the log, so no increment can describe them.
    if from.joins != to.joins {
        return Err(missing("change"));
    }
    // Each with its range, and whether every number in the range must have a row.
    let numbered = [
        (keys::AUDIT_LEAF, from.audit_size, to.audit_size, true),
        (keys::AUDIT_DETAIL, from.audit_size, to.audit_size, false),
        (keys::EVENT, from.event_next, to.event_next, true),
    ];
    for (keyspace, first, end, is_dense) in numbered {
        let first_key = keys::number(first);
        let end_key = keys::number(end);
        let mut count = 0;
        rows(space, keyspace, Bound::Included(&first_key), Bound::Excluded(&end_key), |key, value| {
            count += 1;
            emit((keyspace, key, Update::Put(value)))
        })?;
        // A purge may run meanwhile, and a scan does not notice missing rows.
        if is_dense && count != end.saturating_sub(first) {
            return Err(missing(keys::KEYSPACES[usize::from(keyspace.0)]));
        }
    }
    for (partition, (vector, _)) in &to.partitions {
        let nothing = VersionVector::new();
        let seen = from.partitions.get(partition).map_or(&nothing, |(vector, _)| vector);
        changes(space, (*partition, here), seen.clone(), vector, &mut emit)?;
    }
    Ok(())
}

/// Passes the changes of a partition after those that are `applied` to `emit`.
fn changes(
    space: &dyn StateStore,
    (partition, here): (PartitionId, Origin),
    mut applied: VersionVector,
    to: &VersionVector,
    emit: &mut impl FnMut(Write<'_>) -> io::Result<()>,
) -> io::Result<()> {
    // The next change of each origin that is behind `to`. Each pass refills it and emits one change.
    let mut waiting = BTreeMap::new();
    while !applied.covers(to) {
        for (origin, _) in to.iter().filter(|(origin, last)| applied.get(*origin) < *last) {
            if let Entry::Vacant(free) = waiting.entry(origin) {
                let key = keys::change(partition, origin, applied.get(origin) + 1);
                let value = space.get(keys::CHANGE, &key)?.ok_or_else(|| missing("change"))?;
                free.insert((stored::<Change>(&value)?.header, key, value));
            }
        }
        let next = next_of(waiting.values().map(|(header, ..)| header), &applied, here);
        let (header, key, value) = next.and_then(|origin| waiting.remove(&origin)).ok_or_else(|| missing("change"))?;
        emit((keys::CHANGE, &key, Update::Put(&value)))?;
        applied.raise(header.origin, header.sequence);
    }
    Ok(())
}

/// Returns the origin whose next change comes first: one whose dependencies are applied. A change of `here` precedes
/// those that it had not seen, which reproduces that region's order, and so its versions and conflicts.
pub(crate) fn next_of<'a>(
    heads: impl Iterator<Item = &'a ChangeHeader> + Clone,
    applied: &VersionVector,
    here: Origin,
) -> Option<Origin> {
    let own = heads.clone().find(|header| header.origin == here);
    let is_later = |header: &ChangeHeader| {
        own.is_some_and(|own| header.origin != here && own.deps.get(header.origin) < header.sequence)
    };
    let ready =
        heads.filter(|header| header.sequence == applied.get(header.origin) + 1 && applied.covers(&header.deps));
    ready.min_by_key(|header| (is_later(header), header.stamp())).map(|header| header.origin)
}

/// Calls `each` for every row of a range, reading in batches.
pub(crate) fn rows(
    space: &dyn StateStore,
    keyspace: Keyspace,
    from: Bound<&[u8]>,
    to: Bound<&[u8]>,
    mut each: impl FnMut(&[u8], &[u8]) -> io::Result<()>,
) -> io::Result<()> {
    let mut last: Option<Vec<u8>> = None;
    loop {
        let start = last.as_deref().map_or(from, Bound::Excluded);
        let batch = space.scan_bounded(keyspace, start, to, false, SCAN_ROWS, SCAN_BYTES)?;
        let Some((key, _)) = batch.last() else { return Ok(()) };
        last = Some(key.clone());
        batch.iter().try_for_each(|(key, value)| each(key, value))?;
    }
}

fn missing(what: &str) -> io::Error {
    let reason = format!("rows of `{what}` written since the last backup are no longer available");
    io::Error::new(io::ErrorKind::NotFound, reason)
}
