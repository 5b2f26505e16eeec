//! Writes one backup: takes a snapshot of each group of the region, and stores the changes since the last backup, or
//! everything.
//!
//! Each group is a `part` of the manifest, written by this node or by a `remote` holder. All snapshots are taken first,
//! so that they are as close together as possible.
//!
//! Invariant: segments are written only if no partition was moving between the snapshots and, in a continued chain,
//! every snapshot has all that the last backup had.

use super::Events;
use super::destination::Destination;
use super::history::{Forked, can_continue};
use super::holder::{Look, Positions};
use super::part::{CONTROL, PartOptions, PartWriter, Segments, Source, delayed, part_name, summary_of};
use super::remote::Remote;
use crate::blob::file::Tag;
use crate::manifest::{Manifest, Part, State, VERSION};
use crate::segment::Segment;
use crate::{Catalog, Store};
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
const ARCHIVE: Keyspace = keys::EVENT;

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
        if state_in(Some(last), GroupId::CONTROL).audit_size != node.control.machine.audit_head().0 {
            return Self::Data;
        }
        let mut most = Self::Nothing;
        for (group, data) in node.data_groups.iter() {
            let now = match node.holds(*group) {
                true => Some(Positions::of(data)),
                false => node.call_other_holder(*group, &Look(*group)).await.ok(),
            };
            most = most.max(now.map_or(Self::Data, |now| Self::between(&state_in(Some(last), *group), &now)));
            if most == Self::Data {
                break;
            }
        }
        most
    }

    fn between(before: &State, now: &Positions) -> Self {
        let before = summary_of(before);
        let known = before.partitions.iter().map(|(id, (vector, _))| (id, vector));
        if !known.eq(now.vectors.iter()) || before.next_event != now.event_next {
            Self::Data
        } else if before.audit_size != now.audit_size {
            Self::Audit
        } else {
            Self::Nothing
        }
    }
}

/// Returns the summary of a group in the last backup.
fn state_in(last: Option<&Manifest>, group: GroupId) -> State {
    last.and_then(|last| last.parts.get(&part_name(group))).map(|part| part.state.clone()).unwrap_or_default()
}

#[derive(Clone)]
pub(super) struct BackupWriter {
    pub(super) node: Arc<Node>,
    pub(super) to: Arc<Destination>,
    pub(super) events: Option<Events>,
    /// The number of the backup before, and its manifest if that can be read.
    pub(super) number: u64,
    pub(super) last: Option<Manifest>,
    pub(super) is_full: bool,
    pub(super) moment_ms: u64,
    /// The groups that other nodes write.
    pub(super) remote: Vec<Remote>,
}

/// The summary of each group in this backup, with the partitions that it serves.
type States = BTreeMap<GroupId, (State, BTreeSet<PartitionId>)>;

/// The snapshots that this node writes itself.
struct Local {
    sources: Vec<Source>,
    archive: Option<ArchiveExport>,
}

impl BackupWriter {
    /// Writes the segments, and returns the manifest that is still to be stored. If rows that an increment needs have
    /// been purged, or a partition has moved, the backup is a full one.
    ///
    /// Contains [`ForkedError`] if a group lacks the history of the last backup.
    pub async fn run(self) -> io::Result<Manifest> {
        let first = Arc::new(self);
        match Arc::clone(&first).attempt().await {
            Err(error) if error.kind() == io::ErrorKind::NotFound && !first.is_full => {
                tracing::warn!(%error, "a full backup is made instead of an increment");
                let remote = first.remote.iter().copied().map(Remote::again).collect();
                Arc::new(Self { is_full: true, remote, ..Self::clone(&first) }).attempt().await
            }
            written => written,
        }
    }

    async fn attempt(self: Arc<Self>) -> io::Result<Manifest> {
        // Two rounds: all nodes take their snapshots, and write only after `check_consistency` has passed.
        let mut manifest = self.manifest();
        let mut states = States::new();
        let mut taking = Vec::new();
        for remote in &self.remote {
            taking.push(remote.take(&self.node, self.before(remote.group), self.is_full));
        }
        let taken = try_join_all(taking).await?;
        let is_forked = taken.iter().any(|(.., is_forked)| *is_forked);
        states.extend(self.remote.iter().zip(taken).map(|(remote, (state, owned, _))| (remote.group, (state, owned))));
        let writer = Arc::clone(&self);
        let has_archive = self.is_full;
        let local = self.to.with(&self.node, move |_| writer.take(has_archive)).await?;
        states.extend(local.sources.iter().map(|one| (one.group, (one.now.clone(), one.owned.clone()))));
        if manifest.continues && (is_forked || local.sources.iter().any(|one| one.is_forked)) {
            return Err(io::Error::other(Forked(self.number)));
        }
        if self.is_full {
            manifest.taken_ms = self.node.world.clock.wall_ms();
        }
        self.check(&mut manifest, &states)?;
        let options =
            PartOptions { prefix: manifest.prefix(), is_full: self.is_full, wants_increment: manifest.continues };
        let mut writing = Vec::new();
        for remote in &self.remote {
            writing.push(self.write_remote(*remote, options.clone()));
        }
        let writer = Arc::clone(&self);
        let write = move |all: Catalog| writer.write(&*all.store, &options, local);
        // Waits for this node's own files even if another node fails, so that the next attempt does not overlap.
        let (own, others) = join(self.to.with(&self.node, write), try_join_all(writing)).await;
        let (mut written, archive) = own?;
        written.extend(others?);
        // The control plane keeps its state, without segments, unless it was written.
        let unchanged = Part { state: state_in(self.last.as_ref(), GroupId::CONTROL), ..Part::default() };
        manifest.parts.insert(CONTROL.into(), unchanged);
        for (group, segments) in written {
            // One group with a gap is enough: a restore needs all groups at the same point in time.
            manifest.continues &= segments.is_gapless;
            manifest.parts.insert(part_name(group), segments.into_part(states[&group].0.clone()));
        }
        let has_blobs = manifest.parts.values().any(|part| !part.blobs.is_empty())
            || replica::backlog::has_blobs(&self.node.control());
        let recipients = has_blobs.then(|| Tag::of(&self.to.config.recipients).into());
        Ok(Manifest { archive, recipients, ..manifest })
    }

    /// Returns the summary from which a group's increment starts. In a full backup it has all partitions, since any may
    /// have moved to the group.
    fn before(&self, group: GroupId) -> State {
        let mut state = state_in(self.last.as_ref(), group);
        if self.is_full {
            state.partitions.extend(self.last_states().flat_map(|other| other.partitions.clone()));
        }
        state
    }

    fn last_states(&self) -> impl Iterator<Item = &State> {
        self.last.iter().flat_map(|last| last.parts.values()).map(|part| &part.state)
    }

    /// Returns the manifest without its parts.
    fn manifest(&self) -> Manifest {
        let node = &self.node;
        let last = self.last.as_ref();
        let number = self.number + 1;
        let moment_ms = self.moment_ms;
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
            full_ms: last.filter(|_| !self.is_full).map_or(moment_ms, |last| last.full_ms),
            previous: last.map(Manifest::digest),
            continues: last.is_some_and(|last| can_continue(node, last)),
            moment_ms,
            node: node.local.name.clone(),
            parts: BTreeMap::new(),
            timeline: control.timeline.id(),
            keep_days: self.to.config.keep_days,
            archive: None,
            moved: BTreeMap::new(),
            recipients: None,
            bridges: false,
            taken_ms: 0,
            unconfirmed_from: if is_unconfirmed { earlier.unwrap_or(number) } else { 0 },
        }
    }

    /// Takes the snapshots of the groups that this node holds, after the other nodes have taken theirs.
    fn take(&self, has_archive: bool) -> io::Result<Local> {
        let node = &*self.node;
        let last = self.last.as_ref();
        // The archive comes first, and then the group with its rows: the logs then have every event that those lack.
        let archive = self.events.as_ref().filter(|_| has_archive).map_or(Ok(None), |export| export())?;
        let mut groups = Vec::from_iter(node.data_groups.keys());
        let mut sources = Vec::new();
        groups.sort_by_key(|group| **group != node.home_group_id() && node.control().has_shared_archive);
        for group in groups.into_iter().filter(|group| self.remote.iter().all(|remote| remote.group != **group)) {
            sources.push(Source::of_group(node, *group, self.before(*group), self.is_full)?);
        }
        // The control plane comes last, so that it has every table whose records are there.
        let before = state_in(last, GroupId::CONTROL);
        let (size, root) = node.control.machine.audit_head();
        if self.is_full || before.audit_size != size || before.audit_root != hex::encode(root) {
            sources.push(Source::of_control(node, before)?);
        }
        Ok(Local { sources, archive })
    }

    /// Fails unless the snapshots are consistent with each other and with the last backup. Records moved partitions in
    /// the manifest.
    fn check(&self, manifest: &mut Manifest, states: &States) -> io::Result<()> {
        let last = self.last.as_ref();
        if self.node.is_adopted() {
            let control = self.node.control();
            let groups = states.keys().filter(|id| **id != GroupId::CONTROL).count();
            if groups != usize::from(control.topology.group_count())
                || manifest.continues && self.last_states().count() > groups + 1
            {
                return Err(delayed("groups are being added"));
            }
            manifest.moved = moved(self.node.partitioning, states)?;
            // Rows have come or gone without changes in the log, so no increment leads here.
            let has_moved = last.is_some_and(|last| last.moved != manifest.moved)
                || states.iter().any(|(group, (now, _))| now.joins != state_in(last, *group).joins);
            if has_moved && !self.is_full {
                return Err(io::Error::new(io::ErrorKind::NotFound, "data has moved since the last backup"));
            }
            let has_same_copies = last.is_some_and(|last| last.has_copies_of(states.values().map(|(now, _)| now)));
            manifest.continues &= !has_moved || has_same_copies;
            manifest.bridges = has_moved && manifest.continues;
        }
        // Another replica may have been further when it was backed up.
        let has_all = |(group, (now, _)): (&GroupId, &(State, BTreeSet<PartitionId>))| {
            let own = state_in(last, *group).partitions;
            let mut before = self.before(*group);
            before.partitions.retain(|id, _| own.contains_key(id) || now.partitions.contains_key(id));
            summary_of(now).covers(&summary_of(&before))
        };
        if manifest.continues && !states.iter().all(has_all) {
            return Err(delayed("this node lacks entries that the last backup has"));
        }
        Ok(())
    }

    /// Writes this node's parts, and the archive.
    fn write(
        &self,
        store: &dyn Store,
        options: &PartOptions,
        local: Local,
    ) -> io::Result<(Vec<(GroupId, Segments)>, Option<Segment>)> {
        let writer = PartWriter { node: &self.node, to: &self.to, store, options };
        let mut parts = Vec::new();
        for source in local.sources {
            let wants_increment = options.wants_increment || self.is_later_control(&source);
            let options = &PartOptions { wants_increment, ..options.clone() };
            parts.push((source.group, PartWriter { options, ..writer }.write(&source)?));
        }
        let Some(archive) = local.archive else { return Ok((parts, None)) };
        let mut out = writer.create_segment("archive")?;
        archive.send(|chunk| out.push((ARCHIVE, b"", Update::Put(chunk))))?;
        Ok((parts, Some(out.finish()?)))
    }

    /// Returns whether this is the control plane of the last backup, with later changes. It gets an increment even if
    /// the data has a gap: the changes may be from before the last backup, if the region was cut off then.
    fn is_later_control(&self, source: &Source) -> bool {
        let last = self.last.as_ref().filter(|last| last.timeline == self.node.control().timeline.id());
        source.group == GroupId::CONTROL
            && last.is_some()
            && !source.is_forked
            && state_in(last, GroupId::CONTROL).audit_size < source.now.audit_size
    }

    /// Asks another node to write a part, and checks that its files are where the manifest will be.
    async fn write_remote(&self, remote: Remote, options: PartOptions) -> io::Result<(GroupId, Segments)> {
        let segments = remote.write(&self.node, options).await?;
        let files: Vec<String> =
            segments.full_state.iter().chain(&segments.increment).map(|one| one.file.clone()).collect();
        let find = move |all: Catalog| files.iter().try_for_each(|file| all.store.open(file, None).map(drop));
        match self.to.with(&self.node, find).await {
            Err(error) if error.kind() == io::ErrorKind::NotFound => {
                Err(io::Error::other(format!("{error}: another node wrote it, and all need the same backup.to")))
            }
            found => found.map(|()| (remote.group, segments)),
        }
    }
}

/// Returns the partitions that are not in their initial group. Fails unless exactly one group serves each partition,
/// which is not so if the snapshots were taken during a move.
fn moved(shape: Partitioning, states: &States) -> io::Result<BTreeMap<u16, u16>> {
    let mut moved = BTreeMap::new();
    for partition in (0..shape.partitions).map(PartitionId::new) {
        let mut owners = states.iter().filter(|(_, (_, owned))| owned.contains(&partition));
        let (Some((group, _)), None) = (owners.next(), owners.next()) else {
            return Err(delayed(format!("partition {} is moving to another group", partition.get())));
        };
        if *group != partition.group(shape.groups) {
            moved.insert(partition.get(), group.get());
        }
    }
    Ok(moved)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn states_fit_together_only_if_each_partition_is_in_exactly_one() {
        let check = |first: &[u16], second: &[u16]| {
            let state = |owned: &[u16]| (State::default(), owned.iter().copied().map(PartitionId::new).collect());
            let states: States = [(GroupId::new(0), state(first)), (GroupId::new(1), state(second))].into();
            moved(Partitioning { partitions: 4, groups: 2 }, &states).map_err(|error| error.kind())
        };
        assert_eq!(check(&[0, 2], &[1, 3]), Ok(BTreeMap::new()));
        assert_eq!(check(&[0], &[1, 2, 3]), Ok(BTreeMap::from([(2, 1)])));
        assert_eq!(check(&[0], &[1, 3]), Err(io::ErrorKind::WouldBlock), "sealed, and not open yet");
        assert_eq!(check(&[0, 2], &[1, 2, 3]), Err(io::ErrorKind::WouldBlock), "taken before and after the move");
    }
}
