//! Faults of a region's object store.

use super::Nemesis;
use crate::object_store::StoreHealth;
use crate::setup::region_id;
use crate::world::SimWorld;

impl Nemesis {
    /// Lets the store fail until the network heals.
    pub(super) fn fail_object_store(&mut self, world: &SimWorld) {
        let region = self.pick_region(world);
        let slow = StoreHealth::Slow(self.random.millis(500, 8_000));
        let health = [StoreHealth::Unreachable, slow, StoreHealth::LosesResponses, StoreHealth::CorruptsUploads]
            [self.random.index(4)];
        world.trace.log(format!("the object store of region {region} is {health:?}"));
        world.object_stores.get(&region_id(region)).inspect(|store| *store.health.lock() = health);
        self.schedule_heal();
    }

    /// Loses or damages some objects of blobs that two other regions have.
    pub(super) fn damage_objects(&mut self, world: &mut SimWorld) {
        let region = self.pick_region(world);
        let Some(store) = world.object_stores.get(&region_id(region)).cloned() else { return };
        let region_blobs =
            |other: usize| Vec::from_iter(world.node_ids_in(other).into_iter().flat_map(|node| world.blob_names(node)));
        let other_regions =
            Vec::from_iter(world.regions().into_iter().filter(|other| *other != region).map(region_blobs));
        for name in store.names() {
            let is_redundant = other_regions.iter().filter(|names| names.contains(&name)).count() >= 2;
            if is_redundant && self.random.chance(30) && world.damaged_blobs.insert(name) {
                let remaining = store.bytes(name).filter(|_| self.random.chance(50));
                world
                    .trace
                    .log(format!("the object {name} of region {region} is damaged; it stays: {}", remaining.is_some()));
                store.set(name, remaining.map(|bytes| bytes.into_iter().rev().collect()));
            }
        }
    }
}
