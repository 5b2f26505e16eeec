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
const NAME_BYTES: usize = 32;

/// Returns the maximum number of named entities of a kind. It is highest for users and addresses, the usual targets and
/// sources of attacks.
const fn named_max(kind: EntityKind) -> usize {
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
    beyond: u64,
    #[serde(skip)]
    full: FullKinds,
}

/// A bit set that caches which kinds are full. It is not part of the counts, so all its values compare equal.
#[derive(Clone, Copy, Debug, Default, Eq)]
struct FullKinds(u32);

impl FullKinds {
    const fn has(self, kind: EntityKind) -> bool {
        self.0 & 1 << kind as u32 != 0
    }
}

impl PartialEq for FullKinds {
    fn eq(&self, _: &Self) -> bool {
        true
    }
}

/// Returns whether an entity is a session whose name is normalised already, and too long for a placeholder.
fn is_plain_session(Entity { kind, name }: &Entity) -> bool {
    *kind == EntityKind::Session && (16..=128).contains(&name.len()) && name.bytes().all(|byte| byte.is_ascii_graphic())
}

/// Serialisation as a list of pairs, because keys in JSON must be texts.
mod pairs {
    use super::{BTreeMap, Deserialize, Entity};
    use serde::{Deserializer, Serializer};

    pub(super) fn serialize<S: Serializer>(events: &BTreeMap<Entity, u64>, to: S) -> Result<S::Ok, S::Error> {
        to.collect_seq(events)
    }

    pub(super) fn deserialize<'de, D: Deserializer<'de>>(from: D) -> Result<BTreeMap<Entity, u64>, D::Error> {
        Ok(Vec::<(Entity, u64)>::deserialize(from)?.into_iter().collect())
    }
}

impl EntityCounts {
    /// Restores counts that were made earlier.
    pub fn of(events: impl IntoIterator<Item = (Entity, u64)>, beyond: u64) -> Self {
        Self { events: events.into_iter().collect(), beyond, full: FullKinds::default() }
    }

    /// Counts an event.
    pub fn note(&mut self, event: &EventSummary) {
        event.entities.iter().for_each(|entity| self.add(entity, 1));
    }

    /// Adds a number of events that concern an entity, under its normalised name.
    pub fn add(&mut self, logged: &Entity, events: u64) {
        if let Some(known) = self.events.get_mut(logged) {
            *known = known.saturating_add(events);
            return;
        }
        // A download may have a new session in every event, and most of them find no room.
        if self.full.has(logged.kind) && is_plain_session(logged) {
            return self.miss(events);
        }
        let Some(normal) = entity::normalised(logged) else { return };
        if normal != *logged && self.events.contains_key(&normal) {
            return self.add(&normal, events);
        }
        if !self.full.has(normal.kind) && self.has_room_for(normal.kind, normal.name.len()) {
            self.events.insert(normal, events);
        } else {
            if !self.full.has(normal.kind) && !self.has_room_for(normal.kind, 0) {
                self.full.0 |= 1 << normal.kind as u32;
            }
            self.miss(events);
        }
    }

    /// Returns whether there is room for another entity of a kind, if its name has a typical length.
    pub fn has_room(&self, kind: EntityKind) -> bool {
        self.has_room_for(kind, NAME_BYTES)
    }

    fn has_room_for(&self, kind: EntityKind, name_bytes: usize) -> bool {
        let of_kind = self.events.keys().filter(|known| known.kind == kind).count();
        let size_bytes = || self.events.keys().map(|known| known.name.len()).sum::<usize>();
        of_kind < named_max(kind) && size_bytes() + name_bytes <= NAMES_BYTES_MAX
    }

    /// Counts occurrences of entities for which there is no room.
    pub const fn miss(&mut self, times: u64) {
        self.beyond = self.beyond.saturating_add(times);
    }

    /// Adds the counts of other events.
    pub fn absorb(&mut self, other: &Self) {
        other.events.iter().for_each(|(entity, events)| self.add(entity, *events));
        self.miss(other.beyond);
    }

    /// Merges a later count of the same events: each entity keeps the higher number. Returns whether anything changed.
    pub fn learn(&mut self, later: &Self) -> bool {
        let before = self.clone();
        // Starts from `later`, so that entities without room are not counted again by every call.
        self.beyond = later.beyond;
        for (entity, events) in &later.events {
            self.add(entity, events.saturating_sub(self.events.get(entity).copied().unwrap_or(0)));
        }
        self.beyond = self.beyond.max(before.beyond);
        *self != before
    }

    /// Returns the difference to `other`: the entities that it lacks or lists with fewer events.
    #[must_use]
    pub fn newer_than(&self, other: &Self) -> Self {
        let is_newer = |(entity, events): &(&Entity, &u64)| other.events.get(entity).is_none_or(|known| known < events);
        let events = self.events.iter().filter(is_newer).map(|(entity, events)| (entity.clone(), *events)).collect();
        Self { events, beyond: if self.beyond > other.beyond { self.beyond } else { 0 }, full: FullKinds::default() }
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
        self.events.is_empty() && self.beyond == 0
    }
    /// Returns the number of occurrences of entities for which there was no room.
    pub const fn beyond(&self) -> u64 {
        self.beyond
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn user(name: &str) -> Entity {
        Entity { kind: EntityKind::User, name: name.into() }
    }

    fn whom(counts: &[(&str, u64)]) -> EntityCounts {
        EntityCounts::of(counts.iter().map(|(name, events)| (user(name), *events)), 0)
    }

    #[test]
    fn the_same_name_is_counted_once_however_it_is_written() {
        let address = |name: &str| Entity { kind: EntityKind::Address, name: name.into() };
        let mut whom = EntityCounts::default();
        for written in ["203.0.113.9", "::ffff:203.0.113.9", "203.0.113.9:22", "-"] {
            whom.add(&address(written), 2);
        }
        assert_eq!(whom.iter().collect::<Vec<_>>(), [(&address("203.0.113.9"), 6)]);
    }

    #[test]
    fn who_finds_no_room_is_counted_and_nobody_takes_the_room_of_another_kind() {
        let mut whom = EntityCounts::default();
        for number in 0..1_000 {
            whom.add(&Entity { kind: EntityKind::Session, name: format!("s{number}").into() }, 1);
            whom.add(&user(&format!("u{number}")), 1);
        }
        let users = whom.iter().filter(|(entity, _)| entity.kind == EntityKind::User).count();
        assert_eq!((users, whom.len(), whom.beyond()), (256, 256 + 32, 2_000 - 288));
        whom.add(&user("u3"), 1);
        assert_eq!((whom.events[&user("u3")], whom.beyond()), (2, 2_000 - 288), "a listed entity is still counted");
    }

    #[test]
    fn a_later_count_of_the_same_events_replaces_the_earlier() {
        let mut known = whom(&[("ann", 3), ("bob", 1)]);
        let later = whom(&[("ann", 5), ("bob", 1), ("eve", 1)]);
        assert_eq!(later.newer_than(&known), whom(&[("ann", 5), ("eve", 1)]));
        assert!(known.learn(&later) && !known.learn(&later) && !known.learn(&whom(&[("ann", 4)])));
        assert_eq!(known, later);
        let mut full = EntityCounts::default();
        (0..256).for_each(|number| full.add(&user(&format!("u{number}")), 1));
        assert!(full.learn(&later) && !full.learn(&later), "overflow is not counted twice");
        assert_eq!(full.beyond(), 7);
    }

    proptest! {
        #[test]
        fn whoever_is_concerned_fits_into_a_record(names in proptest::collection::vec("[a-z\"\\\\]{1,300}", 0..600)) {
            let mut whom = EntityCounts::default();
            names.iter().for_each(|name| whom.add(&user(name), 1));
            let json = serde_json::to_string(&whom).unwrap();
            prop_assert!(json.len() < 40 * 1024, "{}", json.len());
            prop_assert_eq!(serde_json::from_str::<EntityCounts>(&json).unwrap(), whom.clone());
            prop_assert_eq!(model::codec::decode::<EntityCounts>(&model::codec::encode(&whom)), Ok(whom));
        }
    }
}
