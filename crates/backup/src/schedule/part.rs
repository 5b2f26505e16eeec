//! Writes one part of a backup: a group's increment, its full state, or both.
//!
//! A full backup has both, because its state is only that of its own time: the points in time since the previous backup
//! are restored from the increment.
//!
//! A [`StateSummary`] is a group's log positions and hashes, and a [`GroupSummary`] is its form in a manifest. An increment
//! is everything between two of them. The control plane's objects are its tenants, tables and accounts. The code
//! blocks, so it runs on a thread for blocking work.
//!
//! Invariant: a part is returned only if this node held the same replica from the snapshot to the last row. A group
//! that it does not hold reads as an empty state, which must never pass for a backup.

use super::audit_prefix::has_audit_prefix;
use super::destination::Destination;
use crate::blob::list::BlobListWriter;
use crate::manifest::{BlobLists, GroupSummary, ManifestPart, PartitionSummary};
use crate::segment::Segment;
use crate::{BackupStore, SegmentWriter};
use machine::backups::across_moves;
use machine::backups::dump::{self, StateSummary};
use machine::backups::rebuild;
use machine::control::erasure::ErasureScope;
use machine::control::undo;
use machine::keys;
use machine::partitions;
use model::{GroupId, Origin, PartitionId, RegionId, VersionVector};
use replica::Node;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::io;
use std::ops::Bound;
use std::sync::Arc;
use storage::batch::{Update, Write};
use storage::{Keyspace, StateStore};

pub const CONTROL_PART: &str = "control";

pub fn part_name(group: GroupId) -> String {
    if group == GroupId::CONTROL { CONTROL_PART.into() } else { format!("data-{}", group.get()) }
}

/// Returns an error after which the backup is tried again soon. It counts as a failure only if it lasts.
pub(super) fn retry_later(reason: impl Into<String>) -> io::Error {
    io::Error::new(io::ErrorKind::WouldBlock, reason.into())
}

/// The state of a group at the time of a backup.
pub(super) struct GroupSnapshot {
    pub(super) group: GroupId,
    state_store: Arc<dyn StateStore>,
    /// The summary in the last backup, and in this one.
    previous: GroupSummary,
    pub(super) current: GroupSummary,
    /// The partitions that the group serves; none until the cluster is adopted.
    pub(super) owned_partitions: BTreeSet<PartitionId>,
    /// Whether the group lacks the history that it had in the last backup.
    pub(super) is_forked: bool,
    /// The number of times that this node had deleted its replica.
    deletions: u64,
}

impl GroupSnapshot {
    pub(super) fn take_data_group(
        node: &Node,
        group: GroupId,
        mut previous: GroupSummary,
        is_full: bool,
    ) -> io::Result<Self> {
        let data = node.data_groups.get(&group).ok_or_else(|| io::Error::other("there is no such group"))?;
        let deletions = data.group.deletion_count();
        let mut state_store = data.machine.read_store();
        ensure_held(node, group, deletions)?;
        // A full backup scans rows that change, so it needs a frozen state. An increment reads numbered rows up to its
        // summary, which later entries leave alone; if they are purged meanwhile, it fails.
        let current = if is_full {
            state_store = state_store.frozen_view()?;
            StateSummary::from_snapshot(&*state_store)?
        } else {
            data.machine.summary(&from_manifest_summary(&previous))?
        };
        let owned_partitions = match node.is_adopted() {
            true => partitions::open_partitions(
                &*state_store,
                group,
                node.partitioning.partitions,
                node.partitioning.groups,
            )?,
            false => BTreeSet::new(),
        };
        let mut current = to_manifest_summary(&current);
        let control = node.control();
        for (tenant, residence) in &control.topology.residences {
            if owned_partitions.contains(&node.tenant_partition(*tenant))
                && let Some(owner) = control.tenants.get(tenant)
            {
                current.copies.insert(
                    tenant.get(),
                    across_moves::tenant_copy_digests(&*state_store, owner, residence, node.region.id)?,
                );
            }
        }
        previous.partitions.retain(|partition, _| current.partitions.contains_key(partition));
        // The replica has caught up since that backup, so a shorter log is no lag.
        let is_forked = has_audit_prefix(&*state_store, &previous)? != Some(true);
        // Again, because a replica that was deleted meanwhile reads as an empty state, not as an error.
        ensure_held(node, group, deletions)?;
        Ok(Self { group, state_store, previous, current, owned_partitions, is_forked, deletions })
    }

    pub(super) fn take_control_group(node: &Node, previous: GroupSummary) -> io::Result<Self> {
        let state_store = node.control.machine.read_store().frozen_view()?;
        let objects = hex::encode(rebuild::emit_control_objects(&*state_store, |_| Ok(()))?);
        let current = GroupSummary { objects, ..to_manifest_summary(&StateSummary::from_snapshot(&*state_store)?) };
        // This replica may lag: a region that is cut off is backed up too.
        let is_forked = has_audit_prefix(&*state_store, &previous)? == Some(false);
        Ok(Self {
            group: GroupId::CONTROL,
            state_store,
            previous,
            current,
            owned_partitions: BTreeSet::new(),
            is_forked,
            deletions: 0,
        })
    }

    fn is_control(&self) -> bool {
        self.group == GroupId::CONTROL
    }
}

/// Fails unless this node holds a group, and has not deleted its replica since it counted `deletions`.
fn ensure_held(node: &Node, group: GroupId, deletions: u64) -> io::Result<()> {
    if node.holds(group) && node.data_groups.get(&group).is_none_or(|data| data.group.deletion_count() == deletions) {
        return Ok(());
    }
    Err(retry_later(format!("group {} has left node {}", group.name(), node.local.name)))
}

/// The members of a manifest that decide how its parts are written.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct PartOptions {
    /// The common prefix of the file names.
    pub(super) prefix: String,
    pub(super) is_full: bool,
    /// Whether the state follows from that in the last backup, so that an increment can lead from there to here.
    pub(super) wants_increment: bool,
}

/// The files of a part.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct PartSegments {
    pub(super) full_state: Option<Segment>,
    pub(super) increment: Option<Segment>,
    /// False if an increment was wanted, but its rows are not kept any more. It clears the manifest's `continues`.
    pub(super) is_gapless: bool,
    /// The lists are sent separately, and only if there are any, because nodes of earlier versions do not know them.
    #[serde(skip)]
    pub(super) blobs: BlobLists,
}

impl PartSegments {
    pub(super) fn into_part(self, summary: GroupSummary) -> ManifestPart {
        ManifestPart { full_state: self.full_state, increment: self.increment, summary, blobs: self.blobs }
    }
}

pub(super) struct PartWriter<'a> {
    pub(super) node: &'a Node,
    pub(super) destination: &'a Destination,
    pub(super) store: &'a dyn BackupStore,
    pub(super) options: &'a PartOptions,
}

impl PartWriter<'_> {
    /// Writes the segments of a part.
    ///
    /// # Errors
    /// Has the kind `NotFound` if rows since the last backup are not kept any more: then only a full one is possible.
    pub(super) fn write(&self, snapshot: &GroupSnapshot) -> io::Result<PartSegments> {
        let mut increment = None;
        let mut is_gapless = true;
        let mut blobs = BlobLists::default();
        // A group in which nothing has happened needs no segment.
        if self.options.wants_increment
            && from_manifest_summary(&snapshot.previous) != from_manifest_summary(&snapshot.current)
        {
            match self.write_increment(snapshot) {
                Ok((segment, list)) => (increment, blobs.increment) = (Some(segment), list),
                // A full backup does without the increment. Only points in time since the previous backup are then
                // lost.
                Err(error) if self.options.is_full && error.kind() == io::ErrorKind::NotFound => is_gapless = false,
                Err(error) => return Err(error),
            }
        }
        let mut full_state = None;
        if self.options.is_full {
            let name = format!("{}-whole", part_name(snapshot.group));
            let mut out = self.create_segment(&name)?;
            self.write_description(snapshot, &mut out)?;
            blobs.full_state =
                self.write_rows_and_list(snapshot, &name, &[keys::DATA, keys::AUXILIARY], &mut out, |emit| {
                    dump::emit_full_backup(&*snapshot.state_store, snapshot.is_control(), emit)
                })?;
            full_state = Some(out.finish()?);
        }
        // Checked last, so that no rows from after a deletion of the replica pass for the group's.
        ensure_held(self.node, snapshot.group, snapshot.deletions)?;
        assert!(is_gapless || full_state.is_some(), "only a full state can make up for a missing increment");
        Ok(PartSegments { full_state, increment, is_gapless, blobs })
    }

    pub(super) fn create_segment(&self, name: &str) -> io::Result<SegmentWriter> {
        SegmentWriter::create(self.store, self.file_name(name, "age"), &*self.destination.cipher)
    }

    fn file_name(&self, name: &str, extension: &str) -> String {
        // Two nodes may briefly write a backup of the same number. Only one manifest is stored, and the random tag
        // ensures that it lists the files of its own attempt.
        let mut tag = [0; 4];
        self.node.world.entropy.fill(&mut tag);
        format!("{}-{name}-{}.{extension}", self.options.prefix, hex::encode(tag))
    }

    /// Writes the rows that `read` emits to `out`. Returns the list of the blobs in the rows of `listed_keyspaces`.
    fn write_rows_and_list(
        &self,
        snapshot: &GroupSnapshot,
        name: &str,
        listed_keyspaces: &[Keyspace],
        out: &mut SegmentWriter,
        read: impl FnOnce(&mut dyn FnMut(Write<'_>) -> io::Result<()>) -> io::Result<()>,
    ) -> io::Result<Option<Segment>> {
        let control = self.node.control();
        let file = || self.file_name(name, "list");
        let mut list = BlobListWriter::new(self.store, &file);
        read(&mut |row| {
            if listed_keyspaces.contains(&row.0) && !snapshot.is_control() {
                list.push_row(&control, row)?;
            }
            out.push(row)
        })?;
        list.finish()
    }

    /// Adds the cluster's description to the control plane's part, for those who restore without the cluster.
    fn write_description(&self, snapshot: &GroupSnapshot, out: &mut SegmentWriter) -> io::Result<()> {
        if !snapshot.is_control() {
            return Ok(());
        }
        out.push((keys::META, keys::META_DESCRIPTION, Update::Put(self.node.cluster().to_toml().as_bytes())))
    }

    /// Writes the changes since the last backup. If an object of the control plane has changed, all are written.
    /// Also returns the list of their blobs.
    fn write_increment(&self, snapshot: &GroupSnapshot) -> io::Result<(Segment, Option<Segment>)> {
        let mut previous = from_manifest_summary(&snapshot.previous);
        let current = from_manifest_summary(&snapshot.current);
        let mut out = self.create_segment(&part_name(snapshot.group))?;
        // An increment is wanted across a move only for a bridge.
        if previous.unlogged_digest != current.unlogged_digest && self.options.is_full && self.node.is_adopted() {
            previous.unlogged_digest = current.unlogged_digest;
            across_moves::emit_routes(&*snapshot.state_store, |row| out.push(row))?;
        }
        if snapshot.previous.objects != snapshot.current.objects {
            self.write_description(snapshot, &mut out)?;
            rebuild::emit_control_objects(&*snapshot.state_store, |row| out.push(row))?;
        }
        let list =
            self.write_rows_and_list(snapshot, &part_name(snapshot.group), &[keys::CHANGE], &mut out, |emit| {
                dump::emit_increment(&*snapshot.state_store, (&previous, &current), self.node.region.origin(), emit)
            })?;
        if snapshot.is_control() {
            // Objects are stored as of now. A restore to an earlier point in time undoes their changes with this log.
            undo::emit_increment(&*snapshot.state_store, previous.audit_size..current.audit_size, |row| out.push(row))?;
        } else {
            self.write_fences(snapshot, &mut out)?;
        }
        Ok((out.finish()?, list))
    }

    /// Adds the erasure fences that the control plane does not know of yet.
    ///
    /// A fence is this region's version vector at the erasure. A restored region that repeats the erasure needs it to
    /// tell erased records from new ones with the same keys. It is no change, so the increment would lack it otherwise.
    fn write_fences(&self, snapshot: &GroupSnapshot, out: &mut SegmentWriter) -> io::Result<()> {
        let control = self.node.control();
        let region_id = self.node.region.id;
        let mut open = control
            .erasures
            .iter()
            .filter(|(_, erasure)| erasure.ended_ms.is_none() && erasure.subject != ErasureScope::Tenant);
        // Start at the first open erasure of records that lacks this region's report, or else after all known ones.
        let next_id = control.erasures.last_key_value().map_or(0, |(id, _)| id + 1);
        let first = open.find(|(id, _)| !control.is_fenced(**id, region_id)).map_or(next_id, |(id, _)| *id);
        let from = keys::erasure(first);
        let to = keys::erasure(u64::MAX);
        let rows = snapshot.state_store.scan(
            keys::AUXILIARY,
            Bound::Included(&from),
            Bound::Included(&to),
            false,
            usize::MAX,
        )?;
        rows.iter().try_for_each(|(key, value)| out.push((keys::AUXILIARY, key, Update::Put(value))))
    }
}

/// Converts a summary to its form in a manifest.
pub(crate) fn to_manifest_summary(summary: &StateSummary) -> GroupSummary {
    let partition = |(id, (vector, hash)): (&PartitionId, &(VersionVector, [u8; 32]))| {
        let vector = vector.iter().map(|(origin, last)| (origin.region.get(), origin.incarnation, last)).collect();
        (id.get(), PartitionSummary { hash: hex::encode(hash), vector })
    };
    GroupSummary {
        partitions: summary.partitions.iter().map(partition).collect(),
        audit_size: summary.audit_size,
        audit_root: hex::encode(summary.audit_root),
        event_next: summary.next_event,
        joins: if summary.unlogged_digest == [0; 32] { String::new() } else { hex::encode(summary.unlogged_digest) },
        ..GroupSummary::default()
    }
}

/// Returns the summary that a manifest describes.
pub(super) fn from_manifest_summary(state: &GroupSummary) -> StateSummary {
    let hash = |text: &str| hex::decode(text).ok().and_then(|bytes| bytes.try_into().ok()).unwrap_or_default();
    let partition = |(id, partition): (&u16, &PartitionSummary)| {
        let origins = partition.vector.iter();
        let vector =
            origins.map(|(region, incarnation, last)| (Origin::new(RegionId::new(*region), *incarnation), *last));
        (PartitionId::new(*id), (vector.collect(), hash(&partition.hash)))
    };
    StateSummary {
        partitions: state.partitions.iter().map(partition).collect(),
        audit_size: state.audit_size,
        audit_root: hash(&state.audit_root),
        next_event: state.event_next,
        unlogged_digest: hash(&state.joins),
    }
}
