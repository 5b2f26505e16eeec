//! Snapshots of machines, and the rollback to them.

use super::World;
use blobs::BlobName;
use blobs::files::Files as _;
use model::NodeId;
use storage::MemoryEngine;

/// The disk of a machine at some time.
pub struct Image {
    engine: MemoryEngine,
    files: Vec<(BlobName, Vec<u8>)>,
}

impl World {
    /// Takes a snapshot of a machine, whether its node runs or not.
    pub fn image(&self, id: NodeId) -> Option<Image> {
        let engine = self.processes.get(&id).map(|process| &process.engine).or(self.machines[&id].disk.as_ref())?;
        Some(Image { engine: engine.disk_image(), files: self.files_of(id) })
    }

    /// Gives a crashed node the disk of a snapshot.
    pub fn roll_back(&mut self, id: NodeId, image: Image) {
        let machine = self.machine(id);
        machine.lose_blobs();
        machine.journals.clear();
        machine.disk = Some(image.engine);
        for (name, bytes) in image.files {
            let mut file = machine.blobs.create(name, None).expect("the disk had room for it");
            file.write(&bytes).and_then(|()| file.commit(true)).expect("the disk had room for it");
        }
    }

    /// Crashes the nodes that have detected a divergent history, as the real process exits then. Returns their reasons.
    pub async fn stop_diverged(&mut self) -> Vec<String> {
        let all = Vec::from_iter(self.nodes().filter_map(|node| Some((node.local.id, node.divergence()?.to_string()))));
        for (id, why) in &all {
            self.trace.log(format!("{id} stops: {why}"));
            self.crash(*id, 0).await;
        }
        all.into_iter().map(|(_, why)| why).collect()
    }

    /// Deletes all files of recordings on a machine, behind its node's back.
    pub fn delete_files(&self, id: NodeId) {
        for name in self.blobs_of(id) {
            self.machines[&id].blobs.remove(name).expect("in-memory removal cannot fail");
        }
    }
}
