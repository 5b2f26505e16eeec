//! Snapshots of machines, and the rollback to them.

use super::SimWorld;
use blobs::BlobName;
use blobs::files::Files as _;
use model::NodeId;
use storage::MemoryEngine;

/// The disk of a machine at some time.
pub struct DiskSnapshot {
    engine: MemoryEngine,
    files: Vec<(BlobName, Vec<u8>)>,
}

impl SimWorld {
    /// Takes a snapshot of a machine, whether its node runs or not.
    pub fn snapshot_disk(&self, id: NodeId) -> Option<DiskSnapshot> {
        let engine = self.processes.get(&id).map(|process| &process.engine).or(self.machines[&id].disk.as_ref())?;
        Some(DiskSnapshot { engine: engine.disk_image(), files: self.blob_contents(id) })
    }

    /// Gives a crashed node the disk of a snapshot.
    pub fn roll_back(&mut self, id: NodeId, snapshot: DiskSnapshot) {
        let machine = self.machine_mut(id);
        machine.lose_blobs();
        machine.journals.clear();
        machine.disk = Some(snapshot.engine);
        for (name, bytes) in snapshot.files {
            let mut file = machine.blobs.create(name, None).expect("the disk had room for it");
            file.write(&bytes).and_then(|()| file.commit(true)).expect("the disk had room for it");
        }
    }

    /// Crashes the nodes that have detected a divergent history, as the real process exits then. Returns their reasons.
    pub async fn stop_diverged(&mut self) -> Vec<String> {
        let diverged = Vec::from_iter(
            self.running_nodes().filter_map(|node| Some((node.local.id, node.divergence()?.to_string()))),
        );
        for (id, reason) in &diverged {
            self.trace.log(format!("{id} stops: {reason}"));
            self.crash(*id, 0).await;
        }
        diverged.into_iter().map(|(_, reason)| reason).collect()
    }

    /// Deletes all files of recordings on a machine, behind its node's back.
    pub fn delete_files(&self, id: NodeId) {
        for name in self.blob_names(id) {
            self.machines[&id].blobs.remove(name).expect("in-memory removal cannot fail");
        }
    }
}
