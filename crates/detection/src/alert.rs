//! Alerts: the findings of rules, with their events and the entities that they concern.
//!
//! The module holds pure data. An alert's id is a hash of its content, so that a replay writes the same record again.

pub use crate::entity::{Entity, EntityCache, EntityKind, SUMMARY_TEXT_CHARACTERS_MAX, fields_for_kind};
pub use crate::summary::EventSummary;

use crate::entity_counts::EntityCounts;
use crate::id::{AlertId, EventId, IdHasher, SemanticHash};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// The severity of a rule's findings.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Severity {
    /// Relevant only together with other findings.
    #[default]
    Informational,
    /// Notable.
    Low,
    /// Needs investigation.
    Medium,
    /// Needs immediate investigation.
    High,
    /// Certainly an incident.
    Critical,
}

impl Severity {
    /// Returns its name in lower case, as in rules.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Informational => "informational",
            Self::Low => "low",
            Self::Medium => "medium",
            Self::High => "high",
            Self::Critical => "critical",
        }
    }
    pub fn from_name(name: &str) -> Option<Self> {
        [Self::Informational, Self::Low, Self::Medium, Self::High, Self::Critical]
            .into_iter()
            .find(|severity| severity.name() == name)
    }
}

/// The rule of an alert, as alerts and incidents refer to it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RuleReference {
    /// The rule's id. If it has none, its name or title.
    pub id: Arc<str>,
    pub title: Arc<str>,
    /// A hash of the rule's logic, which ignores its title and formatting.
    pub semantic_hash: SemanticHash,
    /// Its tags, such as `attack.t1110`.
    pub tags: Vec<Arc<str>>,
}

impl RuleReference {
    /// Returns whether the rule's tag lets a tenant see the platform's alerts about that tenant's own events.
    pub fn is_shared(&self) -> bool {
        self.tags.iter().any(|tag| &**tag == "holdfast.shared")
    }
}

/// The finding of a rule for a set of events.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Alert {
    /// A hash of the tenant, the rule's id and semantic hash, the group key and the event ids.
    pub id: AlertId,
    /// The tenant that owns the alert.
    pub tenant: Arc<str>,
    pub rule: RuleReference,
    /// The rule's level.
    pub severity: Severity,
    /// The fields by which the rule groups, with their values. Empty for a rule on single events.
    pub group_key: BTreeMap<String, String>,
    /// The entities that its events concern.
    pub entities: BTreeSet<Entity>,
    /// The minimal set of events that satisfies the rule, by time. There may be thousands, shared with other alerts.
    pub events: Vec<Arc<EventSummary>>,
    pub first_ms: u64,
    pub last_ms: u64,
    /// Whether an event arrived after the allowed lateness.
    pub late: bool,
    /// Whether the clock of an event's source was too far ahead, so that the time of receipt is used instead.
    #[serde(default)]
    pub clamped: bool,
    /// The number of events that are not listed because the record would be too large.
    #[serde(default)]
    pub events_left_out: u64,
    /// The number of entities that are not listed, for the same reason.
    #[serde(default)]
    pub entities_left_out: u64,
}

impl Alert {
    /// Returns the alert of a rule for a set of events, which must not be empty.
    pub fn new(
        tenant: Arc<str>,
        rule: RuleReference,
        severity: Severity,
        group_key: BTreeMap<String, String>,
        events: impl IntoIterator<Item = impl Into<Arc<EventSummary>>>,
    ) -> Self {
        let events: Vec<Arc<EventSummary>> = events.into_iter().map(Into::into).collect();
        let mut hash = IdHasher::new("holdfast alert 1");
        hash.add_part(tenant.as_bytes()).add_part(rule.id.as_bytes()).add_part(rule.semantic_hash.as_bytes());
        for (field, value) in &group_key {
            hash.add_part(field.as_bytes()).add_part(value.as_bytes());
        }
        let mut ids: Vec<EventId> = events.iter().map(|event| event.id).collect();
        // The id must not depend on the order or on duplicates of the events.
        ids.sort_unstable();
        ids.dedup();
        hash.add_part(b"events");
        for id in &ids {
            hash.add_part(id.as_bytes());
        }
        Self {
            id: AlertId::from_hasher(hash),
            tenant,
            rule,
            severity,
            group_key,
            entities: distinct_entities(&events),
            first_ms: events.iter().map(|event| event.time_ms).min().unwrap_or_default(),
            last_ms: events.iter().map(|event| event.time_ms).max().unwrap_or_default(),
            events,
            late: false,
            clamped: false,
            events_left_out: 0,
            entities_left_out: 0,
        }
    }

    /// Returns the entities that it concerns, each with the number of its events.
    pub fn entity_counts(&self) -> EntityCounts {
        let mut counts = EntityCounts::default();
        self.events.iter().for_each(|event| counts.add_event(event));
        if self.events_left_out > 0 {
            let listed: BTreeSet<&Entity> = self.events.iter().flat_map(|event| &event.entities).collect();
            self.entities.iter().filter(|entity| !listed.contains(entity)).for_each(|entity| counts.add(entity, 1));
        }
        counts.add_overflow(self.entities_left_out);
        counts
    }
}

fn distinct_entities(events: &[Arc<EventSummary>]) -> BTreeSet<Entity> {
    let mut entities = Vec::new();
    let mut previous: Option<&BTreeSet<Entity>> = None;
    for event in events {
        // Most events concern the same entities as the previous one.
        let added = event.entities.iter().filter(|entity| previous.is_none_or(|previous| !previous.contains(entity)));
        entities.extend(added.cloned());
        previous = Some(&event.entities);
    }
    // Sorting once is faster than keeping the entities sorted.
    BTreeSet::from_iter(entities)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn entity_kind_encoding_is_stable() {
        use EntityKind as Entity;
        let entities = (Entity::User, Entity::Address, Entity::Session, Entity::Host, Entity::Tenant, Entity::Node);
        assert_eq!(model::codec::encode(&(entities, Entity::Region, Entity::Badge)), [1, 0, 1, 2, 3, 4, 5, 6, 7]);
    }
}
