//! Destroys the cluster, and restores each region from its backups as `docs/operate/backups.md` describes.
//!
//! Invariant: the region that starts the restored control group is one whose backups know everything that those of the
//! other regions know.

use super::{World, audit_key};
use crate::clock::EPOCH_MS;
use crate::plant::Plant;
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

impl World {
    fn source(&self, region: &Region, at_ms: Option<u64>) -> RestoreSource {
        let store = Arc::new(self.vault.clone());
        let signer = audit_key(self.seed).verifying_key();
        let catalog = Catalog { store, cluster: self.cluster.name.clone(), region: region.name.clone(), signer };
        RestoreSource {
            catalog,
            cipher: Arc::new(self.vault.clone()),
            at_ms,
            defect: self.plant.and_then(Plant::defect).into(),
        }
    }

    /// Returns the number of a region's last backup; 0 without any.
    pub fn last_backup(&self, region: usize) -> u64 {
        let numbers = self.source(&self.cluster.regions[region], None).catalog.numbers(0);
        numbers.ok().flatten().map_or(0, |numbers| *numbers.end())
    }

    /// Returns whether the backups of all regions claim to cover a point in time.
    pub fn is_covered(&self, at_ms: Option<u64>) -> bool {
        !self.objections(at_ms).any(|cause| matches!(cause, ManifestError::Unusable(_) | ManifestError::Misdated(..)))
    }

    /// Returns whether the backups of a region refuse a point in time because of a wrong clock.
    pub fn is_misdated(&self, at_ms: u64) -> bool {
        self.objections(Some(at_ms)).any(|cause| matches!(cause, ManifestError::Misdated(..)))
    }

    fn objections(&self, at_ms: Option<u64>) -> impl Iterator<Item = ManifestError> {
        self.cluster.regions.iter().filter_map(move |region| {
            let source = self.source(region, at_ms);
            Some(source.catalog.chain(at_ms).and_then(|chain| source.check_times(&chain, region.id)).err()?.cause)
        })
    }

    /// Restores each region to a disk of its own.
    ///
    /// # Errors
    /// The violation, if one cannot be restored.
    pub fn rebuild(&self, at_ms: Option<u64>) -> Result<Vec<(MemoryEngine, RestoreReport)>, String> {
        self.rebuild_some(&self.cluster.regions, at_ms)
    }

    fn rebuild_some(
        &self,
        regions: &[Region],
        at_ms: Option<u64>,
    ) -> Result<Vec<(MemoryEngine, RestoreReport)>, String> {
        let entropy = SeededEntropy::new(Random::new(self.seed, self.trace.now_us()));
        let rebuild = |of: &Region| {
            let source = self.source(of, at_ms);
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
                .map_err(|error| format!("backups: {} at {at_ms:?}: {error:#}", of.name))
        };
        regions.iter().map(rebuild).collect()
    }

    /// Writes the blobs of a rebuilt region to a machine's disk. Missing ones are no error: their copy may not have ended.
    fn restore_blobs(
        &self,
        region: &Region,
        at_ms: Option<u64>,
        engine: &MemoryEngine,
        to: model::NodeId,
    ) -> Result<(), String> {
        let source = self.source(region, at_ms);
        let chain = source.chain().map_err(|error| format!("{error:#}"))?;
        let buckets = RestoredBuckets::find(&source, &chain, engine).map_err(|error| format!("{error:#}"))?;
        let Some(buckets) = buckets else { return Ok(()) };
        let files: &dyn blobs::files::Files = &*self.machines[&to].blobs;
        let now_ms = EPOCH_MS + self.trace.now_us() / 1_000;
        let offload =
            self.objects.get(&region.id).map(|store| Offloader::new(&store.vault, super::files::policy(), now_ms));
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
        for id in self.all() {
            self.crash(id, 0).await;
            self.machine(id).lose_blobs();
            self.machine(id).disk = None;
            self.machine(id).incarnation = 0;
            self.machine(id).known = None;
        }
        let regions = self.rebuild(at_ms)?;
        let mut random = Random::new(self.seed, self.trace.now_us());
        // One region starts the control group: a random one whose backups are not behind those of any other.
        let may_start = |one: &RestoreReport| {
            regions.iter().all(|(_, other)| !other.restore.knowledge.is_ahead_of(&one.restore.knowledge))
        };
        let first =
            (0..regions.len()).filter(|region| may_start(&regions[*region].1)).max_by_key(|_| random.below(1_000));
        let mut disks = Vec::new();
        let cluster = Arc::clone(&self.cluster);
        for (index, rebuilt) in regions.into_iter().enumerate() {
            disks.extend(self.mount(&cluster.regions[index], rebuilt, at_ms, first == Some(index))?);
        }
        self.rejoin(disks).await;
        Ok(())
    }

    /// Takes the nodes and regions of the current topology as the description for a restore.
    pub fn describe_anew(&mut self) {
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
        self.describe_anew();
        self.lost_disks += 1;
        for id in self.of_region(position) {
            self.machine(id).lose_blobs();
            self.machine(id).disk = None;
        }
        let region = self.cluster.region(setup::region_id(position)).expect("the region is in the topology").clone();
        let rebuilt = self.rebuild_some(std::slice::from_ref(&region), None)?.remove(0);
        let disks = self.mount(&region, rebuilt, None, false)?;
        self.rejoin(disks).await;
        Ok(())
    }

    /// Gives a region's first node the restored disk, as the only member of its groups. Unless it starts the cluster,
    /// it drops its control state and rejoins (`DiskState::Lost`). All other nodes rejoin with empty disks.
    fn mount(
        &mut self,
        of: &Region,
        (engine, restored): (MemoryEngine, RestoreReport),
        at_ms: Option<u64>,
        starts: bool,
    ) -> Result<Vec<(model::NodeId, DiskState)>, String> {
        let nodes = self.of_region(setup::position(of.id));
        let lost = |restored| DiskState::Lost(Box::new(|_| Ok(())), restored);
        self.restore_blobs(of, at_ms, &engine, nodes[0]).map_err(|error| format!("backups: {error:#}"))?;
        let led = region::make_sole_member(&engine, restored.groups, nodes[0], starts);
        led.and_then(|()| if starts { Ok(()) } else { clear_control(&engine) })
            .map_err(|error| format!("backups: {error}"))?;
        engine.set_auto_sync(false);
        self.machine(nodes[0]).disk = Some(engine.crash());
        self.machine(nodes[0]).incarnation = restored.incarnation;
        let first = (nodes[0], if starts { DiskState::Restored } else { lost(Some(Box::new(restored))) });
        Ok([first].into_iter().chain(nodes[1..].iter().map(|id| (*id, lost(None)))).collect())
    }
}

fn clear_control(engine: &MemoryEngine) -> std::io::Result<()> {
    let space = engine.state_store("control", &KEYSPACES)?;
    let mut batch = Batch::default();
    (0..).take(KEYSPACES.len()).for_each(|keyspace| batch.delete_range(Keyspace(keyspace), [0], [u8::MAX; 9]));
    space.write(batch).and_then(|()| space.flush())
}

#[cfg(test)]
mod tests;
