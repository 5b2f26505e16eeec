//! Weights of shared entities, which decide whether an alert joins an incident: rare entities weigh more, and weights
//! decay with time.
//!
//! Rarity depends on the number of hours, of the last [`WINDOW_HOURS`], in which any alert had the entity. An attacker
//! is in few of them, a scanner or gateway in most, however many alerts each hour has. So a flood by one attacker stays
//! together, and a busy host joins nothing. Integers only, so that every node computes the same.

use detection::alert::{Entity, EntityKind};
use detection::entity;
use model::duration::HOUR_MS;
use std::collections::{BTreeMap, BTreeSet};

/// The number of hours that count for rarity.
pub const WINDOW_HOURS: u32 = 128;
/// The most entities whose hours are recorded. Beyond it, those not seen for longest are dropped and count as rare.
pub const TRACKED_MAX: usize = 100_000;

/// The hours in which alerts had each entity.
#[derive(Debug, Default)]
pub struct Presence {
    seen: BTreeMap<Entity, Hours>,
}

#[derive(Clone, Copy, Debug)]
struct Hours {
    newest: u64,
    /// Bit n is set if the entity was seen n hours before the newest.
    bits: u128,
}

impl Presence {
    /// Records an entity of an alert with the time of its event.
    pub fn note(&mut self, entity: &Entity, time_ms: u64) {
        let hour = time_ms / HOUR_MS;
        if let Some(hours) = self.seen.get_mut(entity) {
            // A later hour shifts the bits, and old ones fall out. An earlier one only sets its bit, if it has one.
            if hour > hours.newest {
                hours.bits =
                    u32::try_from(hour - hours.newest).ok().and_then(|by| hours.bits.checked_shl(by)).unwrap_or(0);
                hours.newest = hour;
                hours.bits |= 1;
            } else if hours.newest - hour < u64::from(WINDOW_HOURS) {
                hours.bits |= 1 << (hours.newest - hour);
            }
            return;
        }
        if self.seen.len() >= TRACKED_MAX {
            self.evict_oldest_half();
        }
        self.seen.insert(entity.clone(), Hours { newest: hour, bits: 1 });
    }

    /// Returns the rarity of an entity, in thousandths of a bit: 7000 if seen in one hour, 0 if in all.
    pub fn rarity_millibits(&self, entity: &Entity) -> u32 {
        let hours = self.seen.get(entity).map_or(1, |hours| hours.bits.count_ones());
        millibits(WINDOW_HOURS).saturating_sub(millibits(hours))
    }

    pub fn len(&self) -> usize {
        self.seen.len()
    }
    pub fn is_empty(&self) -> bool {
        self.seen.is_empty()
    }

    /// Drops half of the entities at once, so that this pass over all of them is rare.
    fn evict_oldest_half(&mut self) {
        let mut by_age: Vec<(u64, &Entity)> = self.seen.iter().map(|(entity, hours)| (hours.newest, entity)).collect();
        by_age.sort_unstable();
        let evicted: Vec<Entity> = by_age.iter().take(TRACKED_MAX / 2).map(|(_, entity)| (*entity).clone()).collect();
        for entity in evicted {
            self.seen.remove(&entity);
        }
    }
}

/// Returns how strongly an entity of a kind identifies an actor, in percent.
const fn weight_percent(kind: EntityKind) -> u32 {
    match kind {
        EntityKind::User | EntityKind::Session | EntityKind::Badge | EntityKind::Host | EntityKind::Node => 100,
        EntityKind::Address | EntityKind::Number => 80,
        EntityKind::Tenant | EntityKind::Region => 60,
    }
}

/// Returns the entities of an alert that may join it to others. Broad ones (host, node, tenant, region), which are in
/// nearly every event, are used only if there are no others; those that every host has, such as `localhost`, never.
pub fn joining<'a>(
    entities: &'a BTreeSet<Entity>,
    stop_list: &'a BTreeSet<Entity>,
) -> impl Iterator<Item = &'a Entity> {
    let precise = entities.iter().any(|entity| !entity::is_broad(entity.kind));
    entities.iter().filter(move |entity| {
        (!precise || !entity::is_broad(entity.kind)) && !stop_list.contains(*entity) && !entity::is_ubiquitous(entity)
    })
}

/// Returns the summed weight of shared entities at a distance in event time, in thousandths of a bit, and the entity
/// with the highest weight.
pub fn score<'a>(
    presence: &Presence,
    shared: impl IntoIterator<Item = &'a Entity>,
    gap_ms: u64,
    half_life_ms: u64,
) -> (u32, Option<&'a Entity>) {
    let mut sum = 0u64;
    let mut heaviest = None;
    for entity in shared {
        let weight = u64::from(presence.rarity_millibits(entity)) * u64::from(weight_percent(entity.kind)) / 100;
        sum += weight;
        if heaviest.is_none_or(|(known, _)| weight > known) {
            heaviest = Some((weight, entity));
        }
    }
    let total = decayed(sum, gap_ms, half_life_ms);
    (u32::try_from(total).unwrap_or(u32::MAX), heaviest.map(|(_, entity)| entity))
}

/// Returns a value after decay: it halves with each half-life and is linear in between.
pub fn decayed(value: u64, age_ms: u64, half_life_ms: u64) -> u64 {
    let half_life_ms = half_life_ms.max(1);
    let whole = u32::try_from(age_ms / half_life_ms).ok().and_then(|halves| value.checked_shr(halves)).unwrap_or(0);
    let part = u128::from(whole) * u128::from(age_ms % half_life_ms) / (2 * u128::from(half_life_ms));
    whole - u64::try_from(part).unwrap_or(whole)
}

/// Returns the binary logarithm in thousandths, linear between powers of two.
fn millibits(number: u32) -> u32 {
    let number = u64::from(number.max(1));
    let whole = number.ilog2();
    let part = (number - (1 << whole)) * 1_000 / (1 << whole);
    whole * 1_000 + u32::try_from(part).unwrap_or(0)
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn address(name: &str) -> Entity {
        Entity { kind: EntityKind::Address, name: name.into() }
    }

    #[test]
    fn a_flood_stays_rare_and_a_gateway_becomes_common() {
        let mut presence = Presence::default();
        for alert in 0..10_000 {
            presence.note(&address("attacker"), alert * 100);
        }
        for hour in 0..200 {
            presence.note(&address("gateway"), hour * HOUR_MS);
        }
        assert_eq!(presence.rarity_millibits(&address("attacker")), 7_000);
        assert_eq!(presence.rarity_millibits(&address("gateway")), 0);
        assert_eq!(score(&presence, [&address("gateway")], 0, 1).0, 0);
        assert_eq!(score(&presence, [&address("attacker")], 0, 1), (5_600, Some(&address("attacker"))));
    }

    #[test]
    fn remembered_entities_are_bounded_and_the_longest_unseen_leave() {
        let mut presence = Presence::default();
        for number in 0..TRACKED_MAX + 10 {
            presence.note(&address(&number.to_string()), number as u64 * HOUR_MS);
        }
        assert!(presence.len() <= TRACKED_MAX);
        assert!(presence.seen.contains_key(&address(&TRACKED_MAX.to_string())));
        assert!(!presence.seen.contains_key(&address("0")));
    }

    proptest! {
        #[test]
        fn decay_never_grows_with_age(value in 0..u64::MAX, age_ms in 0..1u64 << 40, more_ms in 0..1u64 << 30, half in 1..1u64 << 36) {
            prop_assert!(decayed(value, age_ms + more_ms, half) <= decayed(value, age_ms, half));
            prop_assert_eq!(decayed(value, 0, half), value);
        }

        #[test]
        fn presence_does_not_depend_on_the_order_of_events(mut hours in prop::collection::vec(0..300u64, 1..40)) {
            let read = |hours: &[u64]| {
                let mut presence = Presence::default();
                hours.iter().for_each(|hour| presence.note(&address("a"), hour * HOUR_MS));
                presence.rarity_millibits(&address("a"))
            };
            let first = read(&hours);
            hours.sort_unstable();
            prop_assert_eq!(read(&hours), first);
        }
    }
}
