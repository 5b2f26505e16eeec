//! The files of recordings on the machines' disks.

use super::World;
use crate::tier::Objects;
use blobs::BlobName;
use blobs::files::Files as _;
use model::NodeId;
use recordings::Recordings;
use recordings::copies::{ObjectStorage, OffloadPolicy};
use std::sync::Arc;

/// Returns the rules of each region's object store. Files of the archive move as soon as a backup has them.
pub(super) fn policy() -> OffloadPolicy {
    OffloadPolicy { archive_days: Some(0), ..OffloadPolicy::default() }
}

impl World {
    /// Gives a node the object store of its region, if the seed has those.
    pub(super) fn connect_store(&mut self, topic: &Recordings) {
        if reference::uses_object_store(self.seed) {
            let new = || Arc::new(Objects::new(Arc::clone(&self.trace)));
            let store = Arc::clone(self.objects.entry(topic.node.region.id).or_insert_with(new));
            topic.copies.set_object_storage(Some(ObjectStorage::new(store, policy())));
        }
    }

    fn store_of(&self, id: NodeId) -> Option<&Arc<Objects>> {
        self.objects.get(&crate::setup::region_id(self.conditions.region_of(id)))
    }

    /// Returns the names of a machine's files, whether its node runs or not.
    pub fn blobs_of(&self, id: NodeId) -> Vec<BlobName> {
        let slots = (0..=u8::MAX).flat_map(|slot| self.machines[&id].blobs.list(slot).unwrap_or_default());
        slots.map(|entry| entry.name).collect()
    }

    /// Returns a machine's files with their bytes. A stub has those of its object, if there is one.
    pub fn files_of(&self, id: NodeId) -> Vec<(BlobName, Vec<u8>)> {
        let mut files = self.machines[&id].blobs.contents();
        for (name, bytes) in files.iter_mut().filter(|(_, bytes)| bytes.is_empty()) {
            *bytes = self.store_of(id).and_then(|store| store.bytes(*name)).unwrap_or_default();
        }
        files
    }

    /// Removes files until [`World::unhide`]. With `last_holder`, only that machine's files are affected: it gets them
    /// back, and the other machines lose them for good.
    pub fn hide(&mut self, ids: &[String], last: Option<NodeId>) {
        let own = last.map(|id| self.blobs_of(id));
        let is_hit =
            |name: &BlobName| ids.contains(&name.id.to_string()) && own.as_ref().is_none_or(|own| own.contains(name));
        for (id, machine) in &mut self.machines {
            for (name, bytes) in machine.blobs.contents().into_iter().filter(|(name, _)| is_hit(name)) {
                machine.blobs.remove(name).expect("in-memory removal cannot fail");
                machine.hidden.extend(last.is_none_or(|last| last == *id).then_some((name, bytes)));
            }
        }
    }

    pub fn unhide(&mut self) {
        for machine in self.machines.values_mut() {
            for (name, bytes) in machine.hidden.drain(..) {
                let mut file = machine.blobs.create(name, None).expect("the disk had room for it");
                file.write(&bytes).and_then(|()| file.commit(true)).expect("the disk had room for it");
            }
        }
    }

    /// Changes the bytes of a machine's copy.
    pub fn damage(&mut self, id: NodeId, name: BlobName) {
        self.trace.log(format!("the copy of {name} on {id} is damaged"));
        self.damaged.insert(name);
        self.machines[&id].blobs.damage(name);
    }
}
