//! The files of recordings on the machines' disks.

use super::World;
use blobs::BlobName;
use blobs::files::Files as _;
use model::NodeId;

impl World {
    /// Returns the names of a machine's files, whether its node runs or not.
    pub fn blobs_of(&self, id: NodeId) -> Vec<BlobName> {
        let slots = (0..=u8::MAX).flat_map(|slot| self.machines[&id].blobs.list(slot).unwrap_or_default());
        slots.map(|entry| entry.name).collect()
    }

    /// Returns a machine's files with their bytes.
    pub fn files_of(&self, id: NodeId) -> Vec<(BlobName, Vec<u8>)> {
        self.machines[&id].blobs.contents()
    }

    /// Changes the bytes of a machine's copy.
    pub fn damage(&mut self, id: NodeId, name: BlobName) {
        self.trace.log(format!("the copy of {name} on {id} is damaged"));
        self.damaged.insert(name);
        self.machines[&id].blobs.damage(name);
    }
}
