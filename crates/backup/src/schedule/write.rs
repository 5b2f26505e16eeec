//! Writes one backup: reads each group of the region as it is at one moment, and stores what is new, or everything.
//!
//! Each group is a part of the manifest, with an increment (`news`), its whole state, or both. A `Moment` is a group's
//! log positions and hashes; the control plane's objects are its tenants, tables and accounts. Runs on a thread for
//! blocking work.

use super::Events;
use super::destination::Destination;
use crate::manifest::{Manifest, Part, Partition, State, VERSION};
use crate::segment::Segment;
use crate::{SegmentWriter, Store};
use machine::compat::since;
use machine::control::erasure::Subject;
use machine::control::undo;
use machine::moment::{self, Moment};
use machine::{keys, rebuild};
use model::{GroupId, Origin, PartitionId, RegionId, VersionVector};
use replica::Node;
use std::collections::BTreeMap;
use std::io;
use std::ops::Bound;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use storage::batch::Update;
use storage::{Keyspace, StateStore};

pub const CONTROL: &str = "control";
/// The keyspace of the rows that carry the chunks of the archive. Their keys are empty.
const ARCHIVE: Keyspace = keys::EVENT;

pub fn part_name(group: GroupId) -> String {
    format!("data-{}", group.get())
}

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
    /// Compares the numbers of changes, events and entries, without reading any.
    pub fn since(node: &Node, last: &Manifest) -> Self {
        let before = |name: &str| last.parts.get(name).map(|part| moment_of(&part.state)).unwrap_or_default();
        let control = before(CONTROL).audit_size != node.control.machine.audit_head().0;
        let data = node.data.iter().map(|(group, data)| {
            let (before, vectors) = (before(&part_name(*group)), data.machine.vectors());
            let known = before.partitions.iter().map(|(id, (vector, _))| (id, vector));
            if !known.eq(vectors.iter()) || before.event_next != data.machine.event_next() {
                Self::Data
            } else if before.audit_size != data.machine.audit_head().0 {
                Self::Audit
            } else {
                Self::Nothing
            }
        });
        data.chain([if control { Self::Data } else { Self::Nothing }]).max().unwrap_or(Self::Nothing)
    }
}

pub(super) struct BackupWriter {
    pub(super) node: Arc<Node>,
    pub(super) to: Arc<Destination>,
    pub(super) events: Option<Events>,
    /// The number of the backup before, and its manifest if that can be read.
    pub(super) number: u64,
    pub(super) last: Option<Manifest>,
    pub(super) is_full: bool,
    pub(super) moment_ms: u64,
}

impl BackupWriter {
    /// Writes the segments, and returns the manifest that is still to be stored.
    ///
    /// # Errors
    /// Has the kind `NotFound` if rows since the last backup are not kept any more: then only a full one is possible.
    pub fn run(&self, store: &dyn Store) -> io::Result<Manifest> {
        let (node, last) = (&self.node, self.last.as_ref());
        let (number, moment_ms, control) = (self.number + 1, self.moment_ms, node.control());
        // Older feature versions refuse a manifest with members that they do not know.
        let is_complete = control.edition >= since::FULL_RESTORES;
        let mut manifest = Manifest {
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
            keep_days: if is_complete { self.to.config.keep_days } else { 0 },
            archive: None,
        };
        // The archive comes first: the groups then have every event that it lacks.
        let events = self.events.as_ref().filter(|_| self.is_full && is_complete);
        if events.is_some_and(|events| events.is_awaited.load(Ordering::Acquire)) {
            return Err(io::Error::new(io::ErrorKind::WouldBlock, "this node is still copying the archive of events"));
        }
        let archive = events.map(|events| events.archive.export());
        // All states are taken first, so that they are as close together as possible. The control plane comes last, so
        // that it has every table whose records are there.
        let mut sources = Vec::new();
        for (group, data) in &node.data {
            let (name, mut space) = (part_name(*group), data.machine.read_space());
            let before = self.previous(&name).0;
            let now = if self.is_full {
                space = space.frozen()?;
                Moment::of(&*space)?
            } else {
                data.machine.moment(&before)?
            };
            self.check_has_all(&manifest, &before, &now)?;
            sources.push(Source { name, space, now, objects: String::new() });
        }
        if let Some(unchanged) = self.control_if_unchanged() {
            manifest.parts.insert(CONTROL.into(), unchanged);
        } else {
            let space = node.control.machine.read_space().frozen()?;
            let (objects, now) = (hex::encode(rebuild::objects(&*space, |_| Ok(()))?), Moment::of(&*space)?);
            self.check_has_all(&manifest, &self.previous(CONTROL).0, &now)?;
            sources.push(Source { name: CONTROL.into(), now, space, objects });
        }
        for source in sources {
            let (part, continues) = self.write_part(store, &manifest, &source)?;
            manifest.continues &= continues;
            manifest.parts.insert(source.name, part);
        }
        if let Some(archive) = archive {
            let mut out = self.create_segment(store, &manifest, "archive")?;
            archive.send(|chunk| out.push((ARCHIVE, b"", Update::Put(chunk))))?;
            manifest.archive = Some(out.finish()?);
        }
        Ok(manifest)
    }

    /// Returns an error if this node lacks something that the last backup has, because another node made it.
    fn check_has_all(&self, manifest: &Manifest, before: &Moment, now: &Moment) -> io::Result<()> {
        if !manifest.continues || now.has_all_of(before) {
            return Ok(());
        }
        Err(io::Error::new(io::ErrorKind::WouldBlock, "this node lacks entries that the last backup has"))
    }

    /// Returns the control plane's part of the last backup without segments, if nothing has changed since.
    fn control_if_unchanged(&self) -> Option<Part> {
        let last = self.last.as_ref().filter(|_| !self.is_full)?.parts.get(CONTROL)?;
        let is_same = last.state.audit_size == self.node.control.machine.audit_head().0;
        is_same.then(|| Part { state: last.state.clone(), ..Part::default() })
    }

    /// Returns the state of a part in the last backup, with the digest of the control plane's objects.
    fn previous(&self, name: &str) -> (Moment, &str) {
        let part = self.last.as_ref().and_then(|last| last.parts.get(name));
        part.map(|part| (moment_of(&part.state), part.state.objects.as_str())).unwrap_or_default()
    }

    fn create_segment(&self, store: &dyn Store, manifest: &Manifest, name: &str) -> io::Result<SegmentWriter> {
        // Two nodes may write a backup of the same number for a moment. Only one manifest is stored, and it names the
        // files of its own node.
        let mut tag = [0; 4];
        self.node.world.entropy.fill(&mut tag);
        let file = format!("{}-{name}-{}.age", manifest.prefix(), hex::encode(tag));
        SegmentWriter::create(store, file, &*self.to.cipher)
    }

    /// Writes the segments of a part. Also returns whether it has everything since the last backup.
    fn write_part(&self, store: &dyn Store, manifest: &Manifest, source: &Source) -> io::Result<(Part, bool)> {
        let (mut news, mut continues) = (None, true);
        if manifest.continues && self.previous(&source.name).0 != source.now {
            match self.write_increment(store, manifest, source) {
                Ok(segment) => news = Some(segment),
                // A full backup does without the increment. Only moments since the previous backup are then lost.
                Err(error) if self.is_full && error.kind() == io::ErrorKind::NotFound => continues = false,
                Err(error) => return Err(error),
            }
        }
        let mut whole = None;
        if self.is_full {
            let mut out = self.create_segment(store, manifest, &format!("{}-whole", source.name))?;
            self.write_description(source, &mut out)?;
            moment::whole(&*source.space, source.name == CONTROL, |row| out.push(row))?;
            whole = Some(out.finish()?);
        }
        Ok((Part { whole, news, state: State { objects: source.objects.clone(), ..state_of(&source.now) } }, continues))
    }

    /// Adds the cluster's description to the control plane's part, for those who restore without the cluster.
    fn write_description(&self, source: &Source, out: &mut SegmentWriter) -> io::Result<()> {
        if source.name != CONTROL {
            return Ok(());
        }
        out.push((keys::META, keys::META_DESCRIPTION, Update::Put(self.node.cluster().to_toml().as_bytes())))
    }

    /// Writes the changes since the last backup. If an object of the control plane has changed, all are written.
    fn write_increment(&self, store: &dyn Store, manifest: &Manifest, source: &Source) -> io::Result<Segment> {
        let (before, objects) = self.previous(&source.name);
        let mut out = self.create_segment(store, manifest, &source.name)?;
        if objects != source.objects {
            self.write_description(source, &mut out)?;
            rebuild::objects(&*source.space, |row| out.push(row))?;
        }
        moment::news(&*source.space, (&before, &source.now), self.node.region.origin(), |row| out.push(row))?;
        if source.name == CONTROL {
            undo::news(&*source.space, before.audit_size..source.now.audit_size, |row| out.push(row))?;
        } else {
            self.write_fences(source, &mut out)?;
        }
        out.finish()
    }

    /// Adds the erasure fences that the control plane does not know of yet. They separate erased records from new ones.
    fn write_fences(&self, source: &Source, out: &mut SegmentWriter) -> io::Result<()> {
        let (control, here) = (self.node.control(), self.node.region.id);
        let mut open =
            control.erasures.iter().filter(|(_, one)| one.ended_ms.is_none() && one.subject != Subject::Tenant);
        // Start at the first open erasure of records that lacks this region's report, or else after all known ones.
        let unknown = control.erasures.last_key_value().map_or(0, |(id, _)| id + 1);
        let first = open.find(|(id, _)| !control.is_fenced(**id, here)).map_or(unknown, |(id, _)| *id);
        let (from, to) = (keys::erasure(first), keys::erasure(u64::MAX));
        let rows = source.space.scan(keys::DUTY, Bound::Included(&from), Bound::Included(&to), false, usize::MAX)?;
        rows.iter().try_for_each(|(key, value)| out.push((keys::DUTY, key, Update::Put(value))))
    }
}

/// Returns whether the region still has the state of a backup, with later changes. A restored one may lack some of it.
pub(super) fn can_continue(node: &Node, last: &Manifest) -> bool {
    (last.incarnation, last.timeline) == (node.region.incarnation, node.control().timeline.id())
}

/// A group's state with its positions and hashes, and for the control plane the digest of its objects.
struct Source {
    name: String,
    space: Arc<dyn StateStore>,
    now: Moment,
    objects: String,
}

/// Describes a moment for a manifest.
pub(crate) fn state_of(moment: &Moment) -> State {
    let partition = |(id, (vector, hash)): (&PartitionId, &(VersionVector, [u8; 32]))| {
        let vector = vector.iter().map(|(origin, last)| (origin.region.get(), origin.incarnation, last)).collect();
        (id.get(), Partition { hash: hex::encode(hash), vector })
    };
    State {
        partitions: moment.partitions.iter().map(partition).collect(),
        audit_size: moment.audit_size,
        audit_root: hex::encode(moment.audit_root),
        event_next: moment.event_next,
        joins: if moment.joins == [0; 32] { String::new() } else { hex::encode(moment.joins) },
        objects: String::new(),
    }
}

/// Returns the moment that a manifest describes.
fn moment_of(state: &State) -> Moment {
    let hash = |text: &str| hex::decode(text).ok().and_then(|bytes| bytes.try_into().ok()).unwrap_or_default();
    let partition = |(id, partition): (&u16, &Partition)| {
        let origins = partition.vector.iter();
        let vector = origins.map(|(region, begun, last)| (Origin::new(RegionId::new(*region), *begun), *last));
        (PartitionId::new(*id), (vector.collect(), hash(&partition.hash)))
    };
    Moment {
        partitions: state.partitions.iter().map(partition).collect(),
        audit_size: state.audit_size,
        audit_root: hash(&state.audit_root),
        event_next: state.event_next,
        joins: hash(&state.joins),
    }
}
