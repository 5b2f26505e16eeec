//! Writes one backup: takes a snapshot of each group of the region, and stores the changes since the last backup, or
//! everything.
//!
//! Each group is a `part` of the manifest, written by this node or by a `remote` holder. All snapshots are taken first,
//! so that they are as close together as possible.
//!
//! Invariant: segments are written only if no partition was moving between the snapshots and, in a continued chain,
//! every snapshot has all that the last backup had.

use super::ArchiveExporter;
use super::destination::Destination;
use super::history::{ForkedError, can_continue};
use super::holder::{GetPositions, GroupPositions};
use super::part::{
    CONTROL_PART, GroupSnapshot, PartOptions, PartSegments, PartWriter, from_manifest_summary, part_name, retry_later,
};
use super::remote::RemoteGroup;
use crate::blob::file::RecipientsTag;
use crate::manifest::{GroupSummary, Manifest, ManifestPart, VERSION};
use crate::segment::Segment;
use crate::{BackupStore, Catalog};
use archive::transfer::ArchiveExport;
use futures::future::{join, try_join_all};
use machine::compat::since;
use machine::keys;
use model::{GroupId, PartitionId};
use replica::Node;
use replica::partitioning::Partitioning;
use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::sync::Arc;
use storage::Keyspace;
use storage::batch::Update;

/// The keyspace of the rows that carry the chunks of the archive. Their keys are empty.
const ARCHIVE_KEYSPACE: Keyspace = keys::EVENT;

/// The most urgent kind of change since the last backup, in ascending order.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Delta {
    Nothing,
    /// Entries of audit logs, which every read and login writes.
    Audit,
    /// Records, events, tables or accounts.
    Data,
}

impl Delta {
    /// Compares the numbers of changes, events and entries, without reading any. A group for which no node responds may
    /// have new data.
    pub async fn since(node: &Node, last: &Manifest) -> Self {
        if summary_in(Some(last), GroupId::CONTROL).audit_size != node.control.machine.audit_head().0 {
            return Self::Data;
        }
        let mut delta = Self::Nothing;
        for (group, data) in node.data_groups.iter() {
            let current = match node.holds(*group) {
                true => Some(GroupPositions::from_group(data)),
                false => node.call_other_holder(*group, &GetPositions(*group)).await.ok(),
            };
            delta = delta
                .max(current.map_or(Self::Data, |current| Self::between(&summary_in(Some(last), *group), &current)));
            if delta == Self::Data {
                break;
            }
        }
        delta
    }

    fn between(previous: &GroupSummary, current: &GroupPositions) -> Self {
        let previous = from_manifest_summary(previous);
        let previous_vectors = previous.partitions.iter().map(|(id, (vector, _))| (id, vector));
        if !previous_vectors.eq(current.vectors.iter()) || previous.next_event != current.event_next {
            Self::Data
        } else if previous.audit_size != current.audit_size {
            Self::Audit
        } else {
            Self::Nothing
        }
    }
}

/// Returns the summary of a group in the last backup.
fn summary_in(last: Option<&Manifest>, group: GroupId) -> GroupSummary {
    last.and_then(|last| last.parts.get(&part_name(group))).map(|part| part.summary.clone()).unwrap_or_default()
}

#[derive(Clone)]
pub(super) struct BackupWriter {
    pub(super) node: Arc<Node>,
    pub(super) destination: Arc<Destination>,
    pub(super) archive_exporter: Option<ArchiveExporter>,
    /// The number of the backup before, and its manifest if that can be read.
    pub(super) last_number: u64,
    pub(super) last: Option<Manifest>,
    pub(super) is_full: bool,
    pub(super) timestamp_ms: u64,
    /// The groups that other nodes write.
    pub(super) remote: Vec<RemoteGroup>,
}

/// The summary of each group in this backup, with the partitions that it serves.
type GroupSummaries = BTreeMap<GroupId, (GroupSummary, BTreeSet<PartitionId>)>;

/// The snapshots that this node writes itself.
struct LocalSnapshots {
    snapshots: Vec<GroupSnapshot>,
    archive: Option<ArchiveExport>,
}

impl BackupWriter {
    /// Writes the segments, and returns the manifest that is still to be stored. If rows that an increment needs have
    /// been purged, or a partition has moved, the backup is a full one.
    ///
    /// Fails with a [`ForkedError`] if a group lacks the history of the last backup.
    pub async fn run(self) -> io::Result<Manifest> {
        let first = Arc::new(self);
        match Arc::clone(&first).attempt().await {
            Err(error) if error.kind() == io::ErrorKind::NotFound && !first.is_full => {
                tracing::warn!(%error, "a full backup is made instead of an increment");
                let remote = first.remote.iter().copied().map(RemoteGroup::next_attempt).collect();
                Arc::new(Self { is_full: true, remote, ..Self::clone(&first) }).attempt().await
            }
            result => result,
        }
    }

    async fn attempt(self: Arc<Self>) -> io::Result<Manifest> {
        // Two rounds: all nodes take their snapshots, and write only after `check_consistency` has passed.
        let mut manifest = self.new_manifest();
        let mut summaries = GroupSummaries::new();
        let mut snapshot_requests = Vec::new();
        for remote in &self.remote {
            snapshot_requests.push(remote.take_snapshot(&self.node, self.previous_summary(remote.group), self.is_full));
        }
        let remote_snapshots = try_join_all(snapshot_requests).await?;
        let is_forked = remote_snapshots.iter().any(|(.., is_forked)| *is_forked);
        summaries.extend(
            self.remote
                .iter()
                .zip(remote_snapshots)
                .map(|(remote, (summary, owned, _))| (remote.group, (summary, owned))),
        );
        let writer = Arc::clone(&self);
        let has_archive = self.is_full;
        let local = self.destination.with_catalog(&self.node, move |_| writer.take_snapshots(has_archive)).await?;
        summaries.extend(
            local
                .snapshots
                .iter()
                .map(|snapshot| (snapshot.group, (snapshot.current.clone(), snapshot.owned_partitions.clone()))),
        );
        if manifest.continues && (is_forked || local.snapshots.iter().any(|snapshot| snapshot.is_forked)) {
            return Err(io::Error::other(ForkedError(self.last_number)));
        }
        if self.is_full {
            manifest.taken_ms = self.node.world.clock.wall_ms();
        }
        self.check_consistency(&mut manifest, &summaries)?;
        let options =
            PartOptions { prefix: manifest.prefix(), is_full: self.is_full, wants_increment: manifest.continues };
        let mut write_requests = Vec::new();
        for remote in &self.remote {
            write_requests.push(self.write_remote(*remote, options.clone()));
        }
        let writer = Arc::clone(&self);
        let write = move |catalog: Catalog| writer.write_local(&*catalog.store, &options, local);
        // Waits for this node's own files even if another node fails, so that the next attempt does not overlap.
        let (local_result, remote_result) =
            join(self.destination.with_catalog(&self.node, write), try_join_all(write_requests)).await;
        let (mut written, archive) = local_result?;
        written.extend(remote_result?);
        // The control plane keeps its state, without segments, unless it was written.
        let unchanged =
            ManifestPart { summary: summary_in(self.last.as_ref(), GroupId::CONTROL), ..ManifestPart::default() };
        manifest.parts.insert(CONTROL_PART.into(), unchanged);
        for (group, segments) in written {
            // One group with a gap is enough: a restore needs all groups at the same point in time.
            manifest.continues &= segments.is_gapless;
            manifest.parts.insert(part_name(group), segments.into_part(summaries[&group].0.clone()));
        }
        let has_blobs = manifest.parts.values().any(|part| !part.blobs.is_empty())
            || replica::backlog::has_blobs(&self.node.control());
        let recipients = has_blobs.then(|| RecipientsTag::new(&self.destination.config.recipients).into());
        Ok(Manifest { archive, recipients, ..manifest })
    }

    /// Returns the summary from which a group's increment starts. In a full backup it has all partitions, since any may
    /// have moved to the group.
    fn previous_summary(&self, group: GroupId) -> GroupSummary {
        let mut summary = summary_in(self.last.as_ref(), group);
        if self.is_full {
            summary.partitions.extend(self.last_summaries().flat_map(|other| other.partitions.clone()));
        }
        summary
    }

    fn last_summaries(&self) -> impl Iterator<Item = &GroupSummary> {
        self.last.iter().flat_map(|last| last.parts.values()).map(|part| &part.summary)
    }

    /// Returns the manifest without its parts.
    fn new_manifest(&self) -> Manifest {
        let node = &self.node;
        let last = self.last.as_ref();
        let number = self.last_number + 1;
        let timestamp_ms = self.timestamp_ms;
        let control = node.control();
        // The previous release refuses a manifest with this member.
        let is_unconfirmed =
            node.rollback_check.is_unconfirmed() && control.feature_version >= since::COMPARED_HISTORIES;
        let earlier =
            last.filter(|last| can_continue(node, last)).map(|last| last.unconfirmed_from).filter(|from| *from > 0);
        Manifest {
            version: VERSION,
            cluster: node.cluster().name.clone(),
            region: node.region.name.clone(),
            incarnation: node.region.incarnation,
            number,
            full: last.filter(|_| !self.is_full).map_or(number, |last| last.full),
            full_ms: last.filter(|_| !self.is_full).map_or(timestamp_ms, |last| last.full_ms),
            previous: last.map(Manifest::digest),
            continues: last.is_some_and(|last| can_continue(node, last)),
            timestamp_ms,
            node: node.local.name.clone(),
            parts: BTreeMap::new(),
            timeline: control.timeline.id(),
            keep_days: self.destination.config.keep_days,
            archive: None,
            moved: BTreeMap::new(),
            recipients: None,
            bridges: false,
            taken_ms: 0,
            unconfirmed_from: if is_unconfirmed { earlier.unwrap_or(number) } else { 0 },
        }
    }

    /// Takes the snapshots of the groups that this node holds, after the other nodes have taken theirs.
    fn take_snapshots(&self, has_archive: bool) -> io::Result<LocalSnapshots> {
        let node = &*self.node;
        let last = self.last.as_ref();
        // The archive is exported first, followed by the group that has the archive's rows. So the logs in the later
        // snapshots have every event that the archive lacks.
        let archive = self.archive_exporter.as_ref().filter(|_| has_archive).map_or(Ok(None), |export| export())?;
        let mut groups = Vec::from_iter(node.data_groups.keys());
        let mut snapshots = Vec::new();
        groups.sort_by_key(|group| **group != node.home_group_id() && node.control().has_shared_archive);
        for group in groups.into_iter().filter(|group| self.remote.iter().all(|remote| remote.group != **group)) {
            snapshots.push(GroupSnapshot::take_data_group(node, *group, self.previous_summary(*group), self.is_full)?);
        }
        // The control plane comes last, so that it has every table whose records are there.
        let previous = summary_in(last, GroupId::CONTROL);
        let (size, root) = node.control.machine.audit_head();
        if self.is_full || previous.audit_size != size || previous.audit_root != hex::encode(root) {
            snapshots.push(GroupSnapshot::take_control_group(node, previous)?);
        }
        Ok(LocalSnapshots { snapshots, archive })
    }

    /// Fails unless the snapshots are consistent with each other and with the last backup. Records moved partitions in
    /// the manifest.
    fn check_consistency(&self, manifest: &mut Manifest, summaries: &GroupSummaries) -> io::Result<()> {
        let last = self.last.as_ref();
        if self.node.is_adopted() {
            let control = self.node.control();
            let groups = summaries.keys().filter(|id| **id != GroupId::CONTROL).count();
            if groups != usize::from(control.topology.group_count())
                || manifest.continues && self.last_summaries().count() > groups + 1
            {
                return Err(retry_later("groups are being added"));
            }
            manifest.moved = moved_partitions(self.node.partitioning, summaries)?;
            // Rows have come or gone without changes in the log, so no increment leads here.
            let has_moved = last.is_some_and(|last| last.moved != manifest.moved)
                || summaries.iter().any(|(group, (current, _))| current.joins != summary_in(last, *group).joins);
            if has_moved && !self.is_full {
                return Err(io::Error::new(io::ErrorKind::NotFound, "data has moved since the last backup"));
            }
            let has_same_copies =
                last.is_some_and(|last| last.has_same_tenant_copies(summaries.values().map(|(current, _)| current)));
            manifest.continues &= !has_moved || has_same_copies;
            manifest.bridges = has_moved && manifest.continues;
        }
        // Another replica may have been further when it was backed up.
        let has_all = |(group, (current, _)): (&GroupId, &(GroupSummary, BTreeSet<PartitionId>))| {
            let own_partitions = summary_in(last, *group).partitions;
            let mut previous = self.previous_summary(*group);
            previous.partitions.retain(|id, _| own_partitions.contains_key(id) || current.partitions.contains_key(id));
            from_manifest_summary(current).covers(&from_manifest_summary(&previous))
        };
        if manifest.continues && !summaries.iter().all(has_all) {
            return Err(retry_later("this node lacks entries that the last backup has"));
        }
        Ok(())
    }

    /// Writes this node's parts, and the archive.
    fn write_local(
        &self,
        store: &dyn BackupStore,
        options: &PartOptions,
        local: LocalSnapshots,
    ) -> io::Result<(Vec<(GroupId, PartSegments)>, Option<Segment>)> {
        let writer = PartWriter { node: &self.node, destination: &self.destination, store, options };
        let mut parts = Vec::new();
        for snapshot in local.snapshots {
            let wants_increment = options.wants_increment || self.continues_control(&snapshot);
            let options = &PartOptions { wants_increment, ..options.clone() };
            parts.push((snapshot.group, PartWriter { options, ..writer }.write(&snapshot)?));
        }
        let Some(archive) = local.archive else { return Ok((parts, None)) };
        let mut out = writer.create_segment("archive")?;
        archive.send(|chunk| out.push((ARCHIVE_KEYSPACE, b"", Update::Put(chunk))))?;
        Ok((parts, Some(out.finish()?)))
    }

    /// Returns whether this is the control plane of the last backup, with later changes. It gets an increment even if
    /// the data has a gap: the changes may be from before the last backup, if the region was cut off then.
    fn continues_control(&self, snapshot: &GroupSnapshot) -> bool {
        let last = self.last.as_ref().filter(|last| last.timeline == self.node.control().timeline.id());
        snapshot.group == GroupId::CONTROL
            && last.is_some()
            && !snapshot.is_forked
            && summary_in(last, GroupId::CONTROL).audit_size < snapshot.current.audit_size
    }

    /// Asks another node to write a part, and checks that its files are where the manifest will be.
    async fn write_remote(&self, remote: RemoteGroup, options: PartOptions) -> io::Result<(GroupId, PartSegments)> {
        let segments = remote.write(&self.node, options).await?;
        let files: Vec<String> =
            segments.full_state.iter().chain(&segments.increment).map(|segment| segment.file.clone()).collect();
        let find = move |catalog: Catalog| files.iter().try_for_each(|file| catalog.store.open(file, None).map(drop));
        match self.destination.with_catalog(&self.node, find).await {
            Err(error) if error.kind() == io::ErrorKind::NotFound => {
                Err(io::Error::other(format!("{error}: another node wrote it, and all need the same backup.to")))
            }
            result => result.map(|()| (remote.group, segments)),
        }
    }
}

/// Returns the partitions that are not in their initial group. Fails unless exactly one group serves each partition,
/// which is not so if the snapshots were taken during a move.
fn moved_partitions(partitioning: Partitioning, summaries: &GroupSummaries) -> io::Result<BTreeMap<u16, u16>> {
    let mut moved = BTreeMap::new();
    for partition in (0..partitioning.partitions).map(PartitionId::new) {
        let mut owners = summaries.iter().filter(|(_, (_, owned))| owned.contains(&partition));
        let (Some((group, _)), None) = (owners.next(), owners.next()) else {
            return Err(retry_later(format!("partition {} is moving to another group", partition.get())));
        };
        if *group != partition.group(partitioning.groups) {
            moved.insert(partition.get(), group.get());
        }
    }
    Ok(moved)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn backup_waits_while_partition_moves_between_raft_groups() {
        let check = |first: &[u16], second: &[u16]| {
            let summary =
                |owned: &[u16]| (GroupSummary::default(), owned.iter().copied().map(PartitionId::new).collect());
            let summaries: GroupSummaries =
                [(GroupId::new(0), summary(first)), (GroupId::new(1), summary(second))].into();
            moved_partitions(Partitioning { partitions: 4, groups: 2 }, &summaries).map_err(|error| error.kind())
        };
        assert_eq!(check(&[0, 2], &[1, 3]), Ok(BTreeMap::new()));
        assert_eq!(check(&[0], &[1, 2, 3]), Ok(BTreeMap::from([(2, 1)])));
        assert_eq!(check(&[0], &[1, 3]), Err(io::ErrorKind::WouldBlock), "sealed, and not open yet");
        assert_eq!(check(&[0, 2], &[1, 2, 3]), Err(io::ErrorKind::WouldBlock), "taken before and after the move");
    }
}
