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
pub struct EntityFrequencies {
    seen: BTreeMap<Entity, HourBitmap>,
}

#[derive(Clone, Copy, Debug)]
struct HourBitmap {
    newest: u64,
    /// Bit n is set if the entity was seen n hours before the newest.
    bits: u128,
}

impl EntityFrequencies {
    /// Records an entity of an alert with the time of its event.
    pub fn record(&mut self, entity: &Entity, time_ms: u64) {
        let hour = time_ms / HOUR_MS;
        if let Some(hours) = self.seen.get_mut(entity) {
            // A later hour shifts the bits, and the oldest fall out. An earlier hour only sets its bit, if it is within
            // the window.
            if hour > hours.newest {
                hours.bits = u32::try_from(hour - hours.newest)
                    .ok()
                    .and_then(|shift| hours.bits.checked_shl(shift))
                    .unwrap_or(0);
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
        self.seen.insert(entity.clone(), HourBitmap { newest: hour, bits: 1 });
    }

    /// Returns the rarity of an entity, in thousandths of a bit: 7000 if seen in one hour, 0 if in all.
    pub fn rarity_millibits(&self, entity: &Entity) -> u32 {
        let hours = self.seen.get(entity).map_or(1, |hours| hours.bits.count_ones());
        log2_millibits(WINDOW_HOURS).saturating_sub(log2_millibits(hours))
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

/// Returns the entities by which an alert may be grouped with others. Broad entities (host, node, tenant, region) are
/// in nearly every event, so they are used only if the alert has no others. Entities that every host has, such as
/// `localhost`, are never used.
pub fn joinable_entities<'a>(
    entities: &'a BTreeSet<Entity>,
    stop_list: &'a BTreeSet<Entity>,
) -> impl Iterator<Item = &'a Entity> {
    let has_specific = entities.iter().any(|entity| !entity::is_broad(entity.kind));
    entities.iter().filter(move |entity| {
        (!has_specific || !entity::is_broad(entity.kind))
            && !stop_list.contains(*entity)
            && !entity::is_ubiquitous(entity)
    })
}

/// Returns the summed weight of shared entities at a distance in event time, in thousandths of a bit, and the entity
/// with the highest weight.
pub fn join_score<'a>(
    frequencies: &EntityFrequencies,
    shared: impl IntoIterator<Item = &'a Entity>,
    gap_ms: u64,
    half_life_ms: u64,
) -> (u32, Option<&'a Entity>) {
    let mut sum = 0u64;
    let mut heaviest = None;
    for entity in shared {
        let weight = u64::from(frequencies.rarity_millibits(entity)) * u64::from(weight_percent(entity.kind)) / 100;
        sum += weight;
        if heaviest.is_none_or(|(highest, _)| weight > highest) {
            heaviest = Some((weight, entity));
        }
    }
    let total = decay(sum, gap_ms, half_life_ms);
    (u32::try_from(total).unwrap_or(u32::MAX), heaviest.map(|(_, entity)| entity))
}

/// Returns a value after decay: it halves with each half-life and is linear in between.
pub fn decay(value: u64, age_ms: u64, half_life_ms: u64) -> u64 {
    let half_life_ms = half_life_ms.max(1);
    let halved = u32::try_from(age_ms / half_life_ms).ok().and_then(|halves| value.checked_shr(halves)).unwrap_or(0);
    let linear_loss = u128::from(halved) * u128::from(age_ms % half_life_ms) / (2 * u128::from(half_life_ms));
    halved - u64::try_from(linear_loss).unwrap_or(halved)
}

/// Returns the binary logarithm in thousandths, linear between powers of two.
fn log2_millibits(number: u32) -> u32 {
    let number = u64::from(number.max(1));
    let integer = number.ilog2();
    let fraction = (number - (1 << integer)) * 1_000 / (1 << integer);
    integer * 1_000 + u32::try_from(fraction).unwrap_or(0)
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn address(name: &str) -> Entity {
        Entity { kind: EntityKind::Address, name: name.into() }
    }

    #[test]
    fn entity_rarity_depends_on_hours_seen_not_alert_count() {
        let mut frequencies = EntityFrequencies::default();
        for alert in 0..10_000 {
            frequencies.record(&address("attacker"), alert * 100);
        }
        for hour in 0..200 {
            frequencies.record(&address("gateway"), hour * HOUR_MS);
        }
        assert_eq!(frequencies.rarity_millibits(&address("attacker")), 7_000);
        assert_eq!(frequencies.rarity_millibits(&address("gateway")), 0);
        assert_eq!(join_score(&frequencies, [&address("gateway")], 0, 1).0, 0);
        assert_eq!(join_score(&frequencies, [&address("attacker")], 0, 1), (5_600, Some(&address("attacker"))));
    }

    #[test]
    fn entity_frequencies_evict_oldest_entities_at_limit() {
        let mut frequencies = EntityFrequencies::default();
        for number in 0..TRACKED_MAX + 10 {
            frequencies.record(&address(&number.to_string()), number as u64 * HOUR_MS);
        }
        assert!(frequencies.len() <= TRACKED_MAX);
        assert!(frequencies.seen.contains_key(&address(&TRACKED_MAX.to_string())));
        assert!(!frequencies.seen.contains_key(&address("0")));
    }

    proptest! {
        #[test]
        fn exponential_decay_never_increases_with_age(value in 0..u64::MAX, age_ms in 0..1u64 << 40, more_ms in 0..1u64 << 30, half_life_ms in 1..1u64 << 36) {
            prop_assert!(decay(value, age_ms + more_ms, half_life_ms) <= decay(value, age_ms, half_life_ms));
            prop_assert_eq!(decay(value, 0, half_life_ms), value);
        }

        #[test]
        fn entity_rarity_is_independent_of_event_order(mut hours in prop::collection::vec(0..300u64, 1..40)) {
            let rarity = |hours: &[u64]| {
                let mut frequencies = EntityFrequencies::default();
                hours.iter().for_each(|hour| frequencies.record(&address("a"), hour * HOUR_MS));
                frequencies.rarity_millibits(&address("a"))
            };
            let first = rarity(&hours);
            hours.sort_unstable();
            prop_assert_eq!(rarity(&hours), first);
        }
    }
}
