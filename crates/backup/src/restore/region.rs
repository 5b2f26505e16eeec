//! Restores a region into the storage of one of its nodes.
//!
//! Each region is restored from its own backups. One node starts as if only it had kept its disk, and its control plane
//! begins a new timeline (the history from this restore on). Other regions' restored nodes rejoin with their data.
//!
//! Invariant: the new incarnation is higher than any that the restored chain or the latest readable control plane
//! knows, so new changes cannot be confused with old ones.

use super::buckets::BlobCounts;
use super::control::Plane;
use super::latest::Latest;
use super::{Progress, Source};
use crate::schedule::part::{CONTROL, part_name};
use crate::{Chain, time};
use anyhow::{Context as _, ensure};
use archive::LocalArchive;
use archive::transfer::ArchiveImport;
use identity::SessionKey;
use identity::token::KeyId;
use machine::backups::rebuild;
use machine::control::ControlState;
use machine::control::gaps::TableSet;
use machine::control::timeline::{self, ClusterRestore, ControlPlaneSummary, TimelineParams};
use machine::keys::{self, KEYSPACES};
use model::cluster::{Cluster, Environment};
use model::entropy::Entropy;
use model::{GroupId, NodeId, RegionId, TenantId, Topology};
use serde::{Deserialize, Serialize};
use std::io;
use std::sync::Arc;
use storage::{Batch, Engine};

const OTHER_HISTORY: &str = "the backups of this region are from before or after another restore than the cluster's: restore \
                             all regions with the same --at, or empty this data folder to go on without these backups";
const KNOWS_MORE: &str = "the backups of this region know of groups, tables, erasures or legal holds that the cluster \
    lacks: stop all nodes, empty their data folders, restore the regions again, and start this one first";

/// The result of a restore. Times are in milliseconds since 1970.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Restored {
    /// The number of the last backup that was used.
    pub number: u64,
    /// The point in time that the region is back at.
    pub moment_ms: u64,
    /// The region's new incarnation, if it starts the cluster.
    pub incarnation: u16,
    /// The number of data groups; 0 after a restore by an earlier release.
    pub groups: u16,
    /// The time of the full backup that was used.
    pub full_ms: u64,
    /// The timeline of the region's last backup.
    pub last_timeline: u64,
    /// The restore, if the region starts the cluster.
    pub restore: ClusterRestore,
    /// The tables whose data was restored; `None` after a restore by an earlier release.
    pub tables: Option<TableSet>,
    /// Notes for the operator about what is missing or needs attention.
    pub notes: Vec<String>,
    /// Whether the private key of the backups was on the node, instead of a handover.
    pub had_private_key: bool,
    /// The outcome for the bytes of recordings, which `notes` describes too.
    #[serde(skip)]
    pub blobs: BlobCounts,
}

/// The storage that a region is restored into.
pub struct Target<'a> {
    /// The storage: empty, or with the data groups of an interrupted attempt with the same backups.
    pub engine: &'a dyn Engine,
    /// The place for an archive of events that the region had not taken over.
    pub archive: Option<Arc<LocalArchive>>,
    /// The description of the cluster; none for that in the backups.
    pub cluster: Option<&'a Cluster>,
    pub entropy: &'a dyn Entropy,
    /// The current time, in milliseconds since 1970.
    pub now_ms: u64,
    /// Whether the region will run as a copy that reaches no other.
    pub is_trial: bool,
}

/// Rebuilds all groups and the archive. [`lead`] makes them ready for a start.
pub fn rebuild(
    source: &Source,
    chain: &Chain,
    target: &Target<'_>,
    progress: Progress<'_>,
) -> anyhow::Result<Restored> {
    let space = target.engine.state_store(CONTROL, &KEYSPACES)?;
    // `restored_control` is the control plane at the point in time; `latest` is the newest one, whose erasures and
    // holds still apply.
    let plane = source.control(chain, &space, progress)?;
    let cluster = target.cluster.unwrap_or(&plane.cluster);
    let region = same_region(cluster, &plane.cluster, &source.catalog.region)?;
    let latest = source.latest(&plane.cluster)?;
    ensure!(
        plane.cluster.environment == cluster.environment
            || !latest.control.has_change_control(model::TenantId::PLATFORM),
        "the backups are of {:?} and this cluster is of {:?}: a cluster under change control keeps its environment",
        plane.cluster.environment,
        cluster.environment
    );
    let mut id = [0; 8];
    target.entropy.fill(&mut id);
    // A summary by which `misfit` later tells whether another region's backups know more than these.
    let mut entries = plane.stopped_at.unwrap_or(latest.manifest.parts[CONTROL].state.audit_size);
    // After an earlier restore all regions share a later log, whose size does not tell what each knew at the point in
    // time. So that counts first, and the later log only among equals.
    if latest.manifest.timeline != chain.last.timeline {
        entries = plane.entries_until << u32::BITS | entries.min(u32::MAX.into());
    }
    let knowledge = ControlPlaneSummary::new(&plane.control, &latest.control, entries);
    // The id 0 stands for a cluster that was never restored.
    let restore =
        ClusterRestore { id: u64::from_le_bytes(id).max(1), from: chain.last.timeline, at_ms: source.at_ms, knowledge };
    // New incarnations must be higher than any that was ever used, also after the restored point in time.
    let vectors = chain.last.parts.values().flat_map(|part| part.state.partitions.values()).flat_map(|one| &one.vector);
    let known = cluster.regions.iter().flat_map(|one| [one.incarnation, plane.control.incarnation(one)]);
    let later = latest.control.incarnations.values().copied().chain([latest.manifest.incarnation]);
    let incarnation = vectors.map(|(_, number, _)| *number).chain(known).chain(later).max().unwrap_or(0);
    ensure!(incarnation < u16::MAX - 1, "the regions have used up their incarnation numbers");
    let key = SessionKey::generate(KeyId::FIRST, target.entropy);
    let now_ms = target.now_ms;
    let full_ms = chain.links[0].moment_ms;
    let backups = (region, full_ms);
    let beginning = TimelineParams {
        restore,
        latest: &latest.control,
        backups,
        tables: &plane.tables,
        is_isolated: target.is_trial,
        incarnation,
        key,
        now_ms,
        defect: source.defect,
    };
    let begun = timeline::start(&space, cluster, &beginning)?;
    for group in begun.topology.group_ids() {
        let space = target.engine.state_store(&part_name(group), &KEYSPACES)?;
        drop(source.data((chain, &plane), (group, None), Arc::clone(&space), progress)?);
        space.flush()?;
    }
    if let Some(archive) = target.archive.as_ref().filter(|archive| archive.is_new()) {
        fill_archive(source, chain, archive, progress)?;
    }
    let mut notes = notes((&plane, &begun), &latest, cluster, region);
    let home = target.engine.state_store(&part_name(cluster.home_group()), &KEYSPACES)?;
    if chain.archive.is_none() && recordings::archive::ArchiveHead::read(&*home)?.is_none() {
        notes.push("The backups have no archive: only events that the region's log still had can be searched.".into());
    }
    let locks = source.later_locks(chain, &plane, plane.tables.clone(), target.engine)?;
    locks.store(&*home)?;
    notes.extend(locks.note());
    let number = chain.last.number;
    let moment_ms = source.at_ms.unwrap_or(u64::MAX).min(chain.last.moment_ms);
    if let Some(at_ms) = source.at_ms.filter(|at_ms| *at_ms > moment_ms) {
        let end = time(moment_ms);
        let at = time(at_ms);
        notes.push(format!(
            "The backups end at {end}, or have a gap there: the changes up to {at} are lost, unless their tenant was in \
             another region too."
        ));
    }
    let last_timeline = latest.manifest.timeline;
    let incarnation = incarnation + 1;
    Ok(Restored {
        number,
        groups: begun.topology.group_count(),
        moment_ms,
        incarnation,
        full_ms,
        last_timeline,
        restore,
        notes,
        tables: Some(plane.tables),
        ..Restored::default()
    })
}

/// Returns the id of a region, or an error if the two descriptions of the cluster distribute data differently.
fn same_region(now: &Cluster, then: &Cluster, name: &str) -> anyhow::Result<RegionId> {
    for (key, now, then) in [("groups", now.groups, then.groups), ("partitions", now.partitions, then.partitions)] {
        ensure!(now == then, "{key} = {now}: the region was backed up with {key} = {then}; correct cluster.toml");
    }
    let id = |cluster: &Cluster| cluster.regions.iter().find(|region| region.name == name).map(|region| region.id);
    id(now)
        .filter(|_| id(now) == id(then))
        .with_context(|| format!("region {name} was backed up with another id; correct cluster.toml"))
}

/// Imports the archive of events. `ArchiveImport::receive` returns whether a chunk was the last one.
fn fill_archive(
    source: &Source,
    chain: &Chain,
    archive: &Arc<LocalArchive>,
    progress: Progress<'_>,
) -> anyhow::Result<()> {
    let Some(segment) = &chain.archive else { return Ok(()) };
    let mut import = ArchiveImport::new(Arc::clone(archive));
    let mut last = None::<Vec<u8>>;
    // The last chunk commits the import, so it is held back until the segment has proved to be the signed one.
    let read = source.read(source.open(segment), progress, |batch| {
        let mut chunks = batch.writes().filter_map(|(.., chunk)| chunk.value());
        chunks.try_for_each(|chunk| match last.replace(chunk.to_vec()).map(|before| import.receive(&before)) {
            Some(Ok(true)) => Err(crate::invalid("unexpected data after the end of the archive")),
            taken => taken.transpose().map(drop),
        })
    });
    read.map_err(|error| source.catalog.broken(chain.links[0].number, error.into()))?;
    ensure!(import.receive(&last.unwrap_or_default())?, "{}: the archive is truncated", segment.file);
    Ok(())
}

fn notes((plane, begun): (&Plane, &ControlState), latest: &Latest, cluster: &Cluster, here: RegionId) -> Vec<String> {
    let control = &plane.control;
    let mut notes = Vec::new();
    let name = |region: &RegionId| {
        cluster.region(*region).map_or_else(|| control.topology.region_name(*region), |region| region.name.clone())
    };
    for tenant in control.tenants.values().filter(|tenant| tenant.id != TenantId::PLATFORM) {
        let is_restored = |table: &model::Table| plane.tables.contains(&(tenant.id, table.id));
        if tenant.allows_region(here) && !tenant.tables.iter().all(is_restored) && !latest.control.is_deleted(tenant.id)
        {
            notes.push(format!(
                "This backup lacks tables of tenant {}: unless another region has them, it needs `holdfast restore \
                 tenant` from an earlier one.",
                tenant.name
            ));
        }
        if !tenant.allows_region(here)
            && !tenant.tables.iter().any(is_restored)
            && !latest.control.is_deleted(tenant.id)
        {
            let regions = tenant.allowed_regions.iter().map(name).collect::<Vec<_>>().join(" or ");
            notes.push(match regions.is_empty() {
                true => format!("Tenant {} has no region: `holdfast tenants move` gives it one.", tenant.name),
                false => format!("The records of tenant {} are only in the backups of {regions}.", tenant.name),
            });
        }
        let is_gone = latest.control.is_deleted(tenant.id) && !control.is_deleted(tenant.id);
        notes.extend(is_gone.then(|| {
            format!("Tenant {} was deleted later and stays so: see `holdfast tenants restore`.", tenant.name)
        }));
        let hold = begun.retention.holds.get(&tenant.id).filter(|_| !control.retention.holds.contains_key(&tenant.id));
        notes.extend(hold.map(|reason| format!("The later legal hold on tenant {} stays: {reason}", tenant.name)));
    }
    let later = latest.control.tenants.values().filter(|tenant| !control.tenants.contains_key(&tenant.id));
    for tenant in later.filter(|tenant| latest.control.retention.holds.contains_key(&tenant.id)) {
        notes.push(format!("Tenant {} was created later and is under a legal hold: keep its backups.", tenant.name));
    }
    if latest.is_outdated {
        let since = time(latest.manifest.moment_ms);
        notes.push(format!(
            "Later backups are damaged: repeat the erasures and legal holds that were requested after {since}."
        ));
    }
    if plane.stopped_at.is_some() && cluster.regions.len() > 1 {
        notes.push(
            "The next backups are damaged or begin anew, and may know more tables: start the cluster from another region.".into(),
        );
    }
    if plane.cluster.environment == Environment::Production && cluster.environment != Environment::Production {
        notes.push("The backups are of production and this cluster is not: protect it like production.".into());
    }
    if control.topology.is_adopted() || latest.control.topology.is_adopted() {
        notes.extend(topology_notes(&control.topology, cluster));
    }
    notes
}

/// Returns what changes if an adopted cluster starts from these backups with a description.
fn topology_notes(before: &Topology, cluster: &Cluster) -> Vec<String> {
    let mut notes = vec![
        "A cluster that starts from these backups has the nodes of cluster.toml, and accepts only certificates of the \
         authority in their tls.authority. `holdfast backups describe` prints the nodes that it had."
            .to_owned(),
    ];
    for region in before.cluster.regions.iter().filter(|region| cluster.region(region.id).is_none()) {
        notes.push(format!("Region {} is not in cluster.toml: such a cluster forgets it for good.", region.name));
    }
    let is_fenced = |id: RegionId| before.cluster.region(id).is_some() && !before.is_replication_source(id);
    for region in cluster.regions.iter().filter(|region| is_fenced(region.id)) {
        notes.push(format!("Region {} was fenced: such a cluster lifts the fence, and takes its writes.", region.name));
    }
    if let Some(running) = &before.running {
        notes.push(format!(
            "The change '{}' was running, and ends if the cluster starts from these backups.",
            running.title
        ));
    }
    notes
}

/// Makes a node the only member of the rebuilt data groups, and of the control group if it `starts_cluster`. The log
/// must be empty.
pub fn lead(engine: &dyn Engine, groups: u16, node: NodeId, starts: bool) -> io::Result<()> {
    let data = (0..groups).map(GroupId::new).map(|group| (group, part_name(group)));
    for (group, name) in data.chain(starts.then(|| (GroupId::CONTROL, CONTROL.to_owned()))) {
        let space = engine.state_store(&name, &KEYSPACES)?;
        let mut batch = Batch::default();
        rebuild::finish(&*space)?;
        batch.put(keys::META, keys::META_POSITION, consensus::init_restored_log(group, node, &*engine.log())?);
        space.write(batch)?;
        space.flush()?;
    }
    Ok(())
}

impl Restored {
    /// Adds the outcome of [`Buckets::restore`](super::buckets::Buckets::restore).
    pub fn add_blobs(&mut self, blobs: BlobCounts) {
        self.notes.extend(blobs.notes());
        self.blobs = blobs;
    }

    /// Returns why the region's data does not belong to the cluster that has this control plane, if it does not.
    pub fn misfit(&self, control: &ControlState) -> Option<String> {
        let local = &self.restore;
        if self.groups > control.topology.group_count() {
            return Some(KNOWS_MORE.into());
        }
        // Without a restore of the cluster since these backups, the data fits if it is of the cluster's timeline.
        let cluster = control.timeline.restores.last().filter(|cluster| cluster.id != local.from);
        let Some(cluster) = cluster else { return (control.timeline.id() != local.from).then(|| OTHER_HISTORY.into()) };
        let ends_earlier = local.at_ms.is_none() && Some(self.moment_ms) <= cluster.at_ms;
        if cluster.at_ms != local.at_ms && !ends_earlier {
            let at = cluster.at_ms.map_or_else(|| "without --at".into(), |at_ms| format!("with --at {}", time(at_ms)));
            return Some(format!(
                "the cluster was restored {at}: empty this data folder, and restore it in the same way"
            ));
        }
        if cluster.from != local.from {
            return Some(OTHER_HISTORY.into());
        }
        // The backups must not know more than the cluster, unless the region has already run in the new timeline.
        (self.last_timeline != cluster.id && local.knowledge.is_ahead_of(&cluster.knowledge)).then(|| KNOWS_MORE.into())
    }
}
