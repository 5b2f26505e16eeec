//! Restores a region into the storage of one of its nodes.
//!
//! Each region is restored from its own backups. One node starts as if only it had kept its disk, and its control plane
//! begins a new timeline (the history from this restore on). Other regions' restored nodes rejoin with their data.
//!
//! Invariant: the new incarnation is higher than any that the restored chain or the latest readable control plane
//! knows, so new changes cannot be confused with old ones.

use super::buckets::BlobCounts;
use super::control::RestoredControl;
use super::latest::LatestControl;
use super::{ProgressFn, RestoreSource};
use crate::schedule::part::{CONTROL_PART, part_name};
use crate::{Chain, format_time};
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

const OTHER_TIMELINE_MESSAGE: &str = "the backups of this region are from before or after another restore than the cluster's: restore \
                             all regions with the same --at, or empty this data folder to go on without these backups";
const AHEAD_OF_CLUSTER_MESSAGE: &str = "the backups of this region know of groups, tables, erasures or legal holds that the cluster \
    lacks: stop all nodes, empty their data folders, restore the regions again, and start this one first";

/// The result of a restore. Times are in milliseconds since 1970.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct RestoreReport {
    /// The number of the last backup that was used.
    pub number: u64,
    /// The point in time that the region is back at.
    #[serde(rename = "moment_ms")]
    pub point_in_time_ms: u64,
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
pub struct RestoreTarget<'a> {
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

/// Rebuilds all groups and the archive. [`make_sole_member`] makes them ready for a start.
pub fn rebuild(
    source: &RestoreSource,
    chain: &Chain,
    target: &RestoreTarget<'_>,
    progress: ProgressFn<'_>,
) -> anyhow::Result<RestoreReport> {
    let state_store = target.engine.state_store(CONTROL_PART, &KEYSPACES)?;
    // `restored_control` is the control plane at the point in time; `latest` is the newest one, whose erasures and
    // holds still apply.
    let restored_control = source.restore_control(chain, &state_store, progress)?;
    let cluster = target.cluster.unwrap_or(&restored_control.cluster);
    let region = matching_region_id(cluster, &restored_control.cluster, &source.catalog.region)?;
    let latest = source.latest_control(&restored_control.cluster)?;
    ensure!(
        restored_control.cluster.environment == cluster.environment
            || !latest.control.has_change_control(model::TenantId::PLATFORM),
        "the backups are of {:?} and this cluster is of {:?}: a cluster under change control keeps its environment",
        restored_control.cluster.environment,
        cluster.environment
    );
    let mut id = [0; 8];
    target.entropy.fill(&mut id);
    // A summary by which `mismatch_reason` later tells whether another region's backups know more than these.
    let mut entries = restored_control.stopped_at.unwrap_or(latest.manifest.parts[CONTROL_PART].summary.audit_size);
    // After an earlier restore, all regions share a later audit log, whose size does not tell what each region knew at
    // the point in time. So the size at the point in time goes into the high bits, and the later log's size only breaks
    // ties.
    if latest.manifest.timeline != chain.last.timeline {
        entries = restored_control.audit_size << u32::BITS | entries.min(u32::MAX.into());
    }
    let knowledge = ControlPlaneSummary::new(&restored_control.control, &latest.control, entries);
    // The id 0 stands for a cluster that was never restored.
    let restore =
        ClusterRestore { id: u64::from_le_bytes(id).max(1), from: chain.last.timeline, at_ms: source.at_ms, knowledge };
    // New incarnations must be higher than any that was ever used, also after the restored point in time.
    let vectors =
        chain.last.parts.values().flat_map(|part| part.summary.partitions.values()).flat_map(|item| &item.vector);
    let known_incarnations =
        cluster.regions.iter().flat_map(|item| [item.incarnation, restored_control.control.incarnation(item)]);
    let later_incarnations = latest.control.incarnations.values().copied().chain([latest.manifest.incarnation]);
    let incarnation =
        vectors.map(|(_, number, _)| *number).chain(known_incarnations).chain(later_incarnations).max().unwrap_or(0);
    ensure!(incarnation < u16::MAX - 1, "the regions have used up their incarnation numbers");
    let key = SessionKey::generate(KeyId::FIRST, target.entropy);
    let now_ms = target.now_ms;
    let full_ms = chain.links[0].timestamp_ms;
    let backups = (region, full_ms);
    let timeline_params = TimelineParams {
        restore,
        latest: &latest.control,
        backups,
        tables: &restored_control.tables,
        is_isolated: target.is_trial,
        incarnation,
        key,
        now_ms,
        defect: source.defect,
    };
    let new_control = timeline::start(&state_store, cluster, &timeline_params)?;
    for group in new_control.topology.group_ids() {
        let state_store = target.engine.state_store(&part_name(group), &KEYSPACES)?;
        drop(source.restore_group((chain, &restored_control), (group, None), Arc::clone(&state_store), progress)?);
        state_store.flush()?;
    }
    if let Some(archive) = target.archive.as_ref().filter(|archive| archive.is_new()) {
        restore_archive(source, chain, archive, progress)?;
    }
    let mut notes = restore_notes((&restored_control, &new_control), &latest, cluster, region);
    let home = target.engine.state_store(&part_name(cluster.home_group()), &KEYSPACES)?;
    if chain.archive.is_none() && recordings::archive::ArchiveHead::read(&*home)?.is_none() {
        notes.push("The backups have no archive: only events that the region's log still had can be searched.".into());
    }
    let locks = source.later_locks(chain, &restored_control, restored_control.tables.clone(), target.engine)?;
    locks.store(&*home)?;
    notes.extend(locks.note());
    let number = chain.last.number;
    let point_in_time_ms = source.at_ms.unwrap_or(u64::MAX).min(chain.last.timestamp_ms);
    if let Some(at_ms) = source.at_ms.filter(|at_ms| *at_ms > point_in_time_ms) {
        let end = format_time(point_in_time_ms);
        let at = format_time(at_ms);
        notes.push(format!(
            "The backups end at {end}, or have a gap there: the changes up to {at} are lost, unless their tenant was in \
             another region too."
        ));
    }
    let last_timeline = latest.manifest.timeline;
    let incarnation = incarnation + 1;
    Ok(RestoreReport {
        number,
        groups: new_control.topology.group_count(),
        point_in_time_ms,
        incarnation,
        full_ms,
        last_timeline,
        restore,
        notes,
        tables: Some(restored_control.tables),
        ..RestoreReport::default()
    })
}

/// Returns the id of a region, or an error if the two descriptions of the cluster distribute data differently.
fn matching_region_id(current: &Cluster, backed_up: &Cluster, name: &str) -> anyhow::Result<RegionId> {
    for (key, current, backed_up) in
        [("groups", current.groups, backed_up.groups), ("partitions", current.partitions, backed_up.partitions)]
    {
        ensure!(
            current == backed_up,
            "{key} = {current}: the region was backed up with {key} = {backed_up}; correct cluster.toml"
        );
    }
    let id = |cluster: &Cluster| cluster.regions.iter().find(|region| region.name == name).map(|region| region.id);
    id(current)
        .filter(|_| id(current) == id(backed_up))
        .with_context(|| format!("region {name} was backed up with another id; correct cluster.toml"))
}

/// Imports the archive of events. `ArchiveImport::receive` returns whether a chunk was the last one.
fn restore_archive(
    source: &RestoreSource,
    chain: &Chain,
    archive: &Arc<LocalArchive>,
    progress: ProgressFn<'_>,
) -> anyhow::Result<()> {
    let Some(segment) = &chain.archive else { return Ok(()) };
    let mut import = ArchiveImport::new(Arc::clone(archive));
    let mut pending = None::<Vec<u8>>;
    // The last chunk commits the import, so it is held back until the segment has proved to be the signed one.
    let read = source.read_segment(source.open_segment(segment), progress, |batch| {
        let mut chunks = batch.writes().filter_map(|(.., chunk)| chunk.value());
        chunks.try_for_each(|chunk| match pending.replace(chunk.to_vec()).map(|before| import.receive(&before)) {
            Some(Ok(true)) => Err(crate::invalid_data("unexpected data after the end of the archive")),
            result => result.transpose().map(drop),
        })
    });
    read.map_err(|error| source.catalog.chain_error(chain.links[0].number, error.into()))?;
    ensure!(import.receive(&pending.unwrap_or_default())?, "{}: the archive is truncated", segment.file);
    Ok(())
}

fn restore_notes(
    (restored_control, new_control): (&RestoredControl, &ControlState),
    latest: &LatestControl,
    cluster: &Cluster,
    region_id: RegionId,
) -> Vec<String> {
    let control = &restored_control.control;
    let mut notes = Vec::new();
    let name = |region: &RegionId| {
        cluster.region(*region).map_or_else(|| control.topology.region_name(*region), |region| region.name.clone())
    };
    for tenant in control.tenants.values().filter(|tenant| tenant.id != TenantId::PLATFORM) {
        let is_restored = |table: &model::Table| restored_control.tables.contains(&(tenant.id, table.id));
        if tenant.allows_region(region_id)
            && !tenant.tables.iter().all(is_restored)
            && !latest.control.is_deleted(tenant.id)
        {
            notes.push(format!(
                "This backup lacks tables of tenant {}: unless another region has them, it needs `holdfast restore \
                 tenant` from an earlier one.",
                tenant.name
            ));
        }
        if !tenant.allows_region(region_id)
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
        let hold =
            new_control.retention.holds.get(&tenant.id).filter(|_| !control.retention.holds.contains_key(&tenant.id));
        notes.extend(hold.map(|reason| format!("The later legal hold on tenant {} stays: {reason}", tenant.name)));
    }
    let later = latest.control.tenants.values().filter(|tenant| !control.tenants.contains_key(&tenant.id));
    for tenant in later.filter(|tenant| latest.control.retention.holds.contains_key(&tenant.id)) {
        notes.push(format!("Tenant {} was created later and is under a legal hold: keep its backups.", tenant.name));
    }
    if latest.is_outdated {
        let since = format_time(latest.manifest.timestamp_ms);
        notes.push(format!(
            "Later backups are damaged: repeat the erasures and legal holds that were requested after {since}."
        ));
    }
    if restored_control.stopped_at.is_some() && cluster.regions.len() > 1 {
        notes.push(
            "The next backups are damaged or begin anew, and may know more tables: start the cluster from another region.".into(),
        );
    }
    if restored_control.cluster.environment == Environment::Production && cluster.environment != Environment::Production
    {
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
pub fn make_sole_member(engine: &dyn Engine, groups: u16, node: NodeId, starts_cluster: bool) -> io::Result<()> {
    let data = (0..groups).map(GroupId::new).map(|group| (group, part_name(group)));
    for (group, name) in data.chain(starts_cluster.then(|| (GroupId::CONTROL, CONTROL_PART.to_owned()))) {
        let state_store = engine.state_store(&name, &KEYSPACES)?;
        let mut batch = Batch::default();
        rebuild::finish(&*state_store)?;
        batch.put(keys::META, keys::META_POSITION, consensus::init_restored_log(group, node, &*engine.log())?);
        state_store.write(batch)?;
        state_store.flush()?;
    }
    Ok(())
}

impl RestoreReport {
    /// Adds the outcome of [`RestoredBuckets::restore`](super::buckets::RestoredBuckets::restore).
    pub fn add_blobs(&mut self, blobs: BlobCounts) {
        self.notes.extend(blobs.notes());
        self.blobs = blobs;
    }

    /// Returns why the region's data does not belong to the cluster that has this control plane, if it does not.
    pub fn mismatch_reason(&self, control: &ControlState) -> Option<String> {
        let local = &self.restore;
        if self.groups > control.topology.group_count() {
            return Some(AHEAD_OF_CLUSTER_MESSAGE.into());
        }
        // Without a restore of the cluster since these backups, the data fits if it is of the cluster's timeline.
        let cluster_restore =
            control.timeline.restores.last().filter(|cluster_restore| cluster_restore.id != local.from);
        let Some(cluster_restore) = cluster_restore else {
            return (control.timeline.id() != local.from).then(|| OTHER_TIMELINE_MESSAGE.into());
        };
        let ends_earlier = local.at_ms.is_none() && Some(self.point_in_time_ms) <= cluster_restore.at_ms;
        if cluster_restore.at_ms != local.at_ms && !ends_earlier {
            let at = cluster_restore
                .at_ms
                .map_or_else(|| "without --at".into(), |at_ms| format!("with --at {}", format_time(at_ms)));
            return Some(format!(
                "the cluster was restored {at}: empty this data folder, and restore it in the same way"
            ));
        }
        if cluster_restore.from != local.from {
            return Some(OTHER_TIMELINE_MESSAGE.into());
        }
        // The backups must not know more than the cluster, unless the region has already run in the new timeline.
        (self.last_timeline != cluster_restore.id && local.knowledge.is_ahead_of(&cluster_restore.knowledge))
            .then(|| AHEAD_OF_CLUSTER_MESSAGE.into())
    }
}
