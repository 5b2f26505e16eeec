//! Faults of a region's object store.

use super::Nemesis;
use crate::setup::region_id;
use crate::tier::Health;
use crate::world::World;

impl Nemesis {
    /// Lets the store fail until the network heals.
    pub(super) fn fail_store(&mut self, world: &World) {
        let region = self.pick_region(world);
        let slow = Health::Slow(self.random.millis(500, 8_000));
        let health = [Health::Away, slow, Health::Mute, Health::Garbling][self.random.index(4)];
        world.trace.log(format!("the object store of region {region} is {health:?}"));
        world.objects.get(&region_id(region)).inspect(|store| *store.health.lock() = health);
        self.schedule_heal();
    }

    /// Loses or damages some objects of blobs that two other regions have.
    pub(super) fn damage_objects(&mut self, world: &mut World) {
        let region = self.pick_region(world);
        let Some(store) = world.objects.get(&region_id(region)).cloned() else { return };
        let has =
            |other: usize| Vec::from_iter(world.of_region(other).into_iter().flat_map(|node| world.blobs_of(node)));
        let others = Vec::from_iter(world.regions().into_iter().filter(|other| *other != region).map(has));
        for name in store.names() {
            let is_spare = others.iter().filter(|names| names.contains(&name)).count() >= 2;
            if is_spare && self.random.chance(30) && world.damaged.insert(name) {
                let rest = store.bytes(name).filter(|_| self.random.chance(50));
                world
                    .trace
                    .log(format!("the object {name} of region {region} is damaged; it stays: {}", rest.is_some()));
                store.set(name, rest.map(|bytes| bytes.into_iter().rev().collect()));
            }
        }
    }
}
