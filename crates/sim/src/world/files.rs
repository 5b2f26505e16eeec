//! The files of recordings on the machines' disks.

use super::SimWorld;
use crate::object_store::SimulatedObjectStore;
use blobs::BlobName;
use blobs::files::Files as _;
use model::NodeId;
use recordings::Recordings;
use recordings::copies::{ObjectStorage, OffloadPolicy};
use std::sync::Arc;

/// Returns the rules of each region's object store. Files of the archive move as soon as a backup has them.
pub(super) fn object_storage_policy() -> OffloadPolicy {
    OffloadPolicy { archive_days: Some(0), ..OffloadPolicy::default() }
}

impl SimWorld {
    /// Gives a node the object store of its region, if the seed uses object stores.
    pub(super) fn connect_object_store(&mut self, topic: &Recordings) {
        if reference::uses_object_store(self.seed) {
            let new_store = || Arc::new(SimulatedObjectStore::new(Arc::clone(&self.trace)));
            let store = Arc::clone(self.object_stores.entry(topic.node.region.id).or_insert_with(new_store));
            topic.copies.set_object_storage(Some(ObjectStorage::new(store, object_storage_policy())));
        }
    }

    fn object_store_of(&self, id: NodeId) -> Option<&Arc<SimulatedObjectStore>> {
        self.object_stores.get(&crate::setup::region_id(self.conditions.region_of(id)))
    }

    /// Returns the names of a machine's files, whether its node runs or not.
    pub fn blob_names(&self, id: NodeId) -> Vec<BlobName> {
        let slots = (0..=u8::MAX).flat_map(|slot| self.machines[&id].blobs.list(slot).unwrap_or_default());
        slots.map(|entry| entry.name).collect()
    }

    /// Returns a machine's files with their bytes. For a stub, it returns the bytes of the object in the object store,
    /// if there is one.
    pub fn blob_contents(&self, id: NodeId) -> Vec<(BlobName, Vec<u8>)> {
        let mut files = self.machines[&id].blobs.contents();
        for (name, bytes) in files.iter_mut().filter(|(_, bytes)| bytes.is_empty()) {
            *bytes = self.object_store_of(id).and_then(|store| store.bytes(*name)).unwrap_or_default();
        }
        files
    }

    /// Removes files until [`SimWorld::unhide_blobs`]. With `last_holder`, only that machine's files are affected: it gets them
    /// back, and the other machines lose them for good.
    pub fn hide_blobs(&mut self, ids: &[String], last_holder: Option<NodeId>) {
        let held = last_holder.map(|id| self.blob_names(id));
        let is_affected = |name: &BlobName| {
            ids.contains(&name.id.to_string()) && held.as_ref().is_none_or(|held| held.contains(name))
        };
        for (id, machine) in &mut self.machines {
            for (name, bytes) in machine.blobs.contents().into_iter().filter(|(name, _)| is_affected(name)) {
                machine.blobs.remove(name).expect("in-memory removal cannot fail");
                machine
                    .hidden_blobs
                    .extend(last_holder.is_none_or(|last_holder| last_holder == *id).then_some((name, bytes)));
            }
        }
    }

    pub fn unhide_blobs(&mut self) {
        for machine in self.machines.values_mut() {
            for (name, bytes) in machine.hidden_blobs.drain(..) {
                let mut file = machine.blobs.create(name, None).expect("the disk had room for it");
                file.write(&bytes).and_then(|()| file.commit(true)).expect("the disk had room for it");
            }
        }
    }

    /// Changes the bytes of a machine's copy.
    pub fn damage_blob(&mut self, id: NodeId, name: BlobName) {
        self.trace.log(format!("the copy of {name} on {id} is damaged"));
        self.damaged_blobs.insert(name);
        self.machines[&id].blobs.damage(name);
    }
}
