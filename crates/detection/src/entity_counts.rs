//! The entities that events concern, each with the number of its events.
//!
//! The number of names is limited, and occurrences beyond the limit are counted. An attack on ten thousand names lists
//! the first of them.

use crate::entity::{self, Entity, EntityKind};
use crate::summary::EventSummary;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// The maximum total length of all names in bytes.
const NAMES_BYTES_MAX: usize = 8 * 1024;
/// The length of a typical name in bytes.
const TYPICAL_NAME_BYTES: usize = 32;

/// Returns the maximum number of named entities of a kind. It is highest for users and addresses, the usual targets and
/// sources of attacks.
const fn entities_max(kind: EntityKind) -> usize {
    match kind {
        EntityKind::User => 256,
        EntityKind::Address => 128,
        _ => 32,
    }
}

/// Entities, each with the number of events that concern it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct EntityCounts {
    #[serde(with = "pairs")]
    events: BTreeMap<Entity, u64>,
    /// The number of occurrences of entities for which there was no room.
    #[serde(rename = "beyond")]
    overflow: u64,
    #[serde(skip)]
    full_kinds: FullKinds,
}

/// A bit set that caches which kinds are full. It is not part of the counts, so all its values compare equal.
#[derive(Clone, Copy, Debug, Default, Eq)]
struct FullKinds(u32);

impl FullKinds {
    const fn contains(self, kind: EntityKind) -> bool {
        self.0 & 1 << kind as u32 != 0
    }
}

impl PartialEq for FullKinds {
    fn eq(&self, _: &Self) -> bool {
        true
    }
}

/// Returns whether an entity is a session whose name is normalised already, and too long for a placeholder.
fn is_normalised_session(Entity { kind, name }: &Entity) -> bool {
    *kind == EntityKind::Session && (16..=128).contains(&name.len()) && name.bytes().all(|byte| byte.is_ascii_graphic())
}

/// Serialisation as a list of pairs, because keys in JSON must be texts.
mod pairs {
    use super::{BTreeMap, Deserialize, Entity};
    use serde::{Deserializer, Serializer};

    pub(super) fn serialize<S: Serializer>(events: &BTreeMap<Entity, u64>, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_seq(events)
    }

    pub(super) fn deserialize<'de, D: Deserializer<'de>>(deserializer: D) -> Result<BTreeMap<Entity, u64>, D::Error> {
        Ok(Vec::<(Entity, u64)>::deserialize(deserializer)?.into_iter().collect())
    }
}

impl EntityCounts {
    /// Restores counts that were made earlier.
    pub fn from_counts(events: impl IntoIterator<Item = (Entity, u64)>, overflow: u64) -> Self {
        Self { events: events.into_iter().collect(), overflow, full_kinds: FullKinds::default() }
    }

    /// Counts an event.
    pub fn add_event(&mut self, event: &EventSummary) {
        event.entities.iter().for_each(|entity| self.add(entity, 1));
    }

    /// Adds a number of events that concern an entity, under its normalised name.
    pub fn add(&mut self, logged: &Entity, events: u64) {
        if let Some(count) = self.events.get_mut(logged) {
            *count = count.saturating_add(events);
            return;
        }
        // A download may have a new session in every event, and most of them find no room.
        if self.full_kinds.contains(logged.kind) && is_normalised_session(logged) {
            return self.add_overflow(events);
        }
        let Some(normalised) = entity::normalise_entity(logged) else { return };
        if normalised != *logged && self.events.contains_key(&normalised) {
            return self.add(&normalised, events);
        }
        if !self.full_kinds.contains(normalised.kind) && self.has_room_for(normalised.kind, normalised.name.len()) {
            self.events.insert(normalised, events);
        } else {
            if !self.full_kinds.contains(normalised.kind) && !self.has_room_for(normalised.kind, 0) {
                self.full_kinds.0 |= 1 << normalised.kind as u32;
            }
            self.add_overflow(events);
        }
    }

    /// Returns whether there is room for another entity of a kind, if its name has a typical length.
    pub fn has_room(&self, kind: EntityKind) -> bool {
        self.has_room_for(kind, TYPICAL_NAME_BYTES)
    }

    fn has_room_for(&self, kind: EntityKind, name_bytes: usize) -> bool {
        let kind_count = self.events.keys().filter(|entity| entity.kind == kind).count();
        let size_bytes = || self.events.keys().map(|entity| entity.name.len()).sum::<usize>();
        kind_count < entities_max(kind) && size_bytes() + name_bytes <= NAMES_BYTES_MAX
    }

    /// Counts occurrences of entities for which there is no room.
    pub const fn add_overflow(&mut self, count: u64) {
        self.overflow = self.overflow.saturating_add(count);
    }

    /// Adds the counts of other events.
    pub fn add_all(&mut self, other: &Self) {
        other.events.iter().for_each(|(entity, events)| self.add(entity, *events));
        self.add_overflow(other.overflow);
    }

    /// Merges a later count of the same events: each entity keeps the higher number. Returns whether anything changed.
    pub fn merge_max(&mut self, later: &Self) -> bool {
        let before = self.clone();
        // Starts from `later`, so that entities without room are not counted again by every call.
        self.overflow = later.overflow;
        for (entity, events) in &later.events {
            self.add(entity, events.saturating_sub(self.events.get(entity).copied().unwrap_or(0)));
        }
        self.overflow = self.overflow.max(before.overflow);
        *self != before
    }

    /// Returns the difference to `other`: the entities that it lacks or lists with fewer events.
    #[must_use]
    pub fn newer_than(&self, other: &Self) -> Self {
        let is_newer = |(entity, events): &(&Entity, &u64)| {
            other.events.get(entity).is_none_or(|other_count| other_count < events)
        };
        let events = self.events.iter().filter(is_newer).map(|(entity, events)| (entity.clone(), *events)).collect();
        Self {
            events,
            overflow: if self.overflow > other.overflow { self.overflow } else { 0 },
            full_kinds: FullKinds::default(),
        }
    }

    /// Returns each entity with the number of its events.
    pub fn iter(&self) -> impl ExactSizeIterator<Item = (&Entity, u64)> {
        self.events.iter().map(|(entity, events)| (entity, *events))
    }

    pub fn len(&self) -> usize {
        self.events.len()
    }
    /// Returns whether no entity was counted.
    pub fn is_empty(&self) -> bool {
        self.events.is_empty() && self.overflow == 0
    }
    /// Returns the number of occurrences of entities for which there was no room.
    pub const fn overflow(&self) -> u64 {
        self.overflow
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn user(name: &str) -> Entity {
        Entity { kind: EntityKind::User, name: name.into() }
    }

    fn user_counts(counts: &[(&str, u64)]) -> EntityCounts {
        EntityCounts::from_counts(counts.iter().map(|(name, events)| (user(name), *events)), 0)
    }

    #[test]
    fn spelling_variants_of_an_entity_are_counted_together() {
        let address = |name: &str| Entity { kind: EntityKind::Address, name: name.into() };
        let mut counts = EntityCounts::default();
        for logged in ["203.0.113.9", "::ffff:203.0.113.9", "203.0.113.9:22", "-"] {
            counts.add(&address(logged), 2);
        }
        assert_eq!(counts.iter().collect::<Vec<_>>(), [(&address("203.0.113.9"), 6)]);
    }

    #[test]
    fn entity_counts_have_separate_limit_for_each_kind() {
        let mut counts = EntityCounts::default();
        for number in 0..1_000 {
            counts.add(&Entity { kind: EntityKind::Session, name: format!("s{number}").into() }, 1);
            counts.add(&user(&format!("u{number}")), 1);
        }
        let users = counts.iter().filter(|(entity, _)| entity.kind == EntityKind::User).count();
        assert_eq!((users, counts.len(), counts.overflow()), (256, 256 + 32, 2_000 - 288));
        counts.add(&user("u3"), 1);
        assert_eq!(
            (counts.events[&user("u3")], counts.overflow()),
            (2, 2_000 - 288),
            "a listed entity is still counted"
        );
    }

    #[test]
    fn merging_entity_counts_keeps_higher_count_per_entity() {
        let mut counts = user_counts(&[("ann", 3), ("bob", 1)]);
        let later = user_counts(&[("ann", 5), ("bob", 1), ("eve", 1)]);
        assert_eq!(later.newer_than(&counts), user_counts(&[("ann", 5), ("eve", 1)]));
        assert!(
            counts.merge_max(&later) && !counts.merge_max(&later) && !counts.merge_max(&user_counts(&[("ann", 4)]))
        );
        assert_eq!(counts, later);
        let mut full = EntityCounts::default();
        (0..256).for_each(|number| full.add(&user(&format!("u{number}")), 1));
        assert!(full.merge_max(&later) && !full.merge_max(&later), "overflow is not counted twice");
        assert_eq!(full.overflow(), 7);
    }

    proptest! {
        #[test]
        fn serialised_entity_counts_have_bounded_size(names in proptest::collection::vec("[a-z\"\\\\]{1,300}", 0..600)) {
            let mut counts = EntityCounts::default();
            names.iter().for_each(|name| counts.add(&user(name), 1));
            let json = serde_json::to_string(&counts).unwrap();
            prop_assert!(json.len() < 40 * 1024, "{}", json.len());
            prop_assert_eq!(serde_json::from_str::<EntityCounts>(&json).unwrap(), counts.clone());
            prop_assert_eq!(model::codec::decode::<EntityCounts>(&model::codec::encode(&counts)), Ok(counts));
        }
    }
}
