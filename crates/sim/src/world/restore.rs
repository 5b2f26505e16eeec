//! Destroys the cluster, and restores each region from its backups as `docs/operate/backups.md` describes.
//!
//! Invariant: the region that starts the restored control group has backups that know everything that the other
//! regions' backups know.

use super::{SimWorld, audit_key};
use crate::clock::EPOCH_MS;
use crate::planted_bug::PlantedBug;
use crate::random::{Random, SeededEntropy};
use crate::setup;
use backup::restore::RestoreSource;
use backup::restore::buckets::RestoredBuckets;
use backup::restore::offload::Offloader;
use backup::restore::region::{self, RestoreReport, RestoreTarget};
use backup::{Catalog, ManifestError};
use machine::keys::KEYSPACES;
use model::cluster::Region;
use node::start::DiskState;
use std::sync::Arc;
use storage::{Batch, Engine as _, Keyspace, MemoryEngine};

impl SimWorld {
    fn backup_source(&self, region: &Region, at_ms: Option<u64>) -> RestoreSource {
        let store = Arc::new(self.backup_store.clone());
        let signer = audit_key(self.seed).verifying_key();
        let catalog = Catalog { store, cluster: self.cluster.name.clone(), region: region.name.clone(), signer };
        RestoreSource {
            catalog,
            cipher: Arc::new(self.backup_store.clone()),
            at_ms,
            defect: self.planted_bug.and_then(PlantedBug::defect).into(),
        }
    }

    /// Returns the number of a region's last backup; 0 without any.
    pub fn last_backup(&self, region: usize) -> u64 {
        let numbers = self.backup_source(&self.cluster.regions[region], None).catalog.numbers(0);
        numbers.ok().flatten().map_or(0, |numbers| *numbers.end())
    }

    /// Returns whether the backups of all regions claim to cover a point in time.
    pub fn is_covered(&self, at_ms: Option<u64>) -> bool {
        !self
            .manifest_errors(at_ms)
            .any(|cause| matches!(cause, ManifestError::Unusable(_) | ManifestError::Misdated(..)))
    }

    /// Returns whether the backups of a region refuse a point in time because of a wrong clock.
    pub fn is_misdated(&self, at_ms: u64) -> bool {
        self.manifest_errors(Some(at_ms)).any(|cause| matches!(cause, ManifestError::Misdated(..)))
    }

    fn manifest_errors(&self, at_ms: Option<u64>) -> impl Iterator<Item = ManifestError> {
        self.cluster.regions.iter().filter_map(move |region| {
            let source = self.backup_source(region, at_ms);
            Some(source.catalog.chain(at_ms).and_then(|chain| source.check_times(&chain, region.id)).err()?.cause)
        })
    }

    /// Restores each region to a disk of its own.
    ///
    /// # Errors
    /// The violation, if one cannot be restored.
    pub fn rebuild(&self, at_ms: Option<u64>) -> Result<Vec<(MemoryEngine, RestoreReport)>, String> {
        self.rebuild_regions(&self.cluster.regions, at_ms)
    }

    fn rebuild_regions(
        &self,
        regions: &[Region],
        at_ms: Option<u64>,
    ) -> Result<Vec<(MemoryEngine, RestoreReport)>, String> {
        let entropy = SeededEntropy::new(Random::new(self.seed, self.trace.now_us()));
        let rebuild = |region: &Region| {
            let source = self.backup_source(region, at_ms);
            let engine = MemoryEngine::auto_sync();
            let now_ms = EPOCH_MS + self.trace.now_us() / 1_000;
            let target = RestoreTarget {
                engine: &engine,
                archive: None,
                cluster: Some(&self.cluster),
                entropy: &entropy,
                now_ms,
                is_trial: false,
            };
            let restored = source.chain().and_then(|chain| region::rebuild(&source, &chain, &target, &|_| {}));
            restored
                .map(|restored| (engine, restored))
                .map_err(|error| format!("backups: {} at {at_ms:?}: {error:#}", region.name))
        };
        regions.iter().map(rebuild).collect()
    }

    /// Writes the blobs of a rebuilt region to a machine's disk. Missing ones are no error: their copy may not have ended.
    fn restore_blobs(
        &self,
        region: &Region,
        at_ms: Option<u64>,
        engine: &MemoryEngine,
        node: model::NodeId,
    ) -> Result<(), String> {
        let source = self.backup_source(region, at_ms);
        let chain = source.chain().map_err(|error| format!("{error:#}"))?;
        let buckets = RestoredBuckets::find(&source, &chain, engine).map_err(|error| format!("{error:#}"))?;
        let Some(buckets) = buckets else { return Ok(()) };
        let files: &dyn blobs::files::Files = &*self.machines[&node].blobs;
        let now_ms = EPOCH_MS + self.trace.now_us() / 1_000;
        let offload = self
            .object_stores
            .get(&region.id)
            .map(|store| Offloader::new(&store.files, super::files::object_storage_policy(), now_ms));
        let counts =
            buckets.with_offload(offload).restore(Some(files), &|_| {}).map_err(|error| format!("{error:#}"))?;
        if counts.damaged.count == 0 { Ok(()) } else { Err(counts.notes().join(" ")) }
    }

    /// Destroys all nodes, and waits until the cluster is back as it was at a point in time.
    ///
    /// # Errors
    /// The violation, if a region cannot be restored.
    pub async fn restore(&mut self, at_ms: Option<u64>) -> Result<(), String> {
        self.trace
            .log(format!("the cluster is destroyed, and restored to {:?} ms", at_ms.map(|at_ms| at_ms - EPOCH_MS)));
        for id in self.node_ids() {
            self.crash(id, 0).await;
            self.machine_mut(id).lose_blobs();
            self.machine_mut(id).disk = None;
            self.machine_mut(id).incarnation = 0;
            self.machine_mut(id).known_topology = None;
        }
        let regions = self.rebuild(at_ms)?;
        let mut random = Random::new(self.seed, self.trace.now_us());
        // One region starts the control group: a random one whose backups are not behind those of any other.
        let may_start = |candidate: &RestoreReport| {
            regions.iter().all(|(_, other)| !other.restore.knowledge.is_ahead_of(&candidate.restore.knowledge))
        };
        let starter =
            (0..regions.len()).filter(|region| may_start(&regions[*region].1)).max_by_key(|_| random.below(1_000));
        let mut disks = Vec::new();
        let cluster = Arc::clone(&self.cluster);
        for (index, rebuilt) in regions.into_iter().enumerate() {
            disks.extend(self.attach_restored_disk(&cluster.regions[index], rebuilt, at_ms, starter == Some(index))?);
        }
        self.rejoin(disks).await;
        Ok(())
    }

    /// Takes the nodes and regions of the current topology as the description for a restore.
    pub fn refresh_description(&mut self) {
        if let Some(topology) = self.topology() {
            let mut cluster = topology.cluster.clone();
            cluster.regions.iter_mut().for_each(|region| region.incarnation = 0);
            self.cluster = Arc::new(cluster);
        }
    }

    /// Gives the crashed nodes of a region new disks, and restores it from its last backup.
    ///
    /// # Errors
    /// The violation, if it cannot be restored.
    pub async fn restore_region(&mut self, position: usize) -> Result<(), String> {
        self.refresh_description();
        self.lost_disks += 1;
        for id in self.node_ids_in(position) {
            self.machine_mut(id).lose_blobs();
            self.machine_mut(id).disk = None;
        }
        let region = self.cluster.region(setup::region_id(position)).expect("the region is in the topology").clone();
        let rebuilt = self.rebuild_regions(std::slice::from_ref(&region), None)?.remove(0);
        let disks = self.attach_restored_disk(&region, rebuilt, None, false)?;
        self.rejoin(disks).await;
        Ok(())
    }

    /// Gives a region's first node the restored disk, as the only member of its groups. Unless it starts the cluster,
    /// it drops its control state and rejoins (`DiskState::Lost`). All other nodes rejoin with empty disks.
    fn attach_restored_disk(
        &mut self,
        region: &Region,
        (engine, restored): (MemoryEngine, RestoreReport),
        at_ms: Option<u64>,
        starts_cluster: bool,
    ) -> Result<Vec<(model::NodeId, DiskState)>, String> {
        let nodes = self.node_ids_in(setup::region_position(region.id));
        let lost_disk = |restored| DiskState::Lost(Box::new(|_| Ok(())), restored);
        self.restore_blobs(region, at_ms, &engine, nodes[0]).map_err(|error| format!("backups: {error:#}"))?;
        let result = region::make_sole_member(&engine, restored.groups, nodes[0], starts_cluster);
        result
            .and_then(|()| if starts_cluster { Ok(()) } else { clear_control(&engine) })
            .map_err(|error| format!("backups: {error}"))?;
        engine.set_auto_sync(false);
        self.machine_mut(nodes[0]).disk = Some(engine.crash());
        self.machine_mut(nodes[0]).incarnation = restored.incarnation;
        let first_disk =
            (nodes[0], if starts_cluster { DiskState::Restored } else { lost_disk(Some(Box::new(restored))) });
        Ok([first_disk].into_iter().chain(nodes[1..].iter().map(|id| (*id, lost_disk(None)))).collect())
    }
}

fn clear_control(engine: &MemoryEngine) -> std::io::Result<()> {
    let state_store = engine.state_store("control", &KEYSPACES)?;
    let mut batch = Batch::default();
    (0..).take(KEYSPACES.len()).for_each(|keyspace| batch.delete_range(Keyspace(keyspace), [0], [u8::MAX; 9]));
    state_store.write(batch).and_then(|()| state_store.flush())
}

#[cfg(test)]
mod tests;
