//! The summary of an alert that an incident stores, bounded so that it fits into one change.

use crate::EVENTS_PER_ALERT_MAX;
use detection::alert::{Alert, Entity, EventSummary, Severity};
use detection::entity_counts::EntityCounts;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::sync::Arc;

/// The most tags that an incident lists for one alert.
const TAGS_MAX: usize = 24;
/// The most characters of a rule's id or title in an alert's summary. With this bound and [`TAG_CHARACTERS_MAX`], a
/// summary without events always fits into a change.
const NAME_CHARACTERS_MAX: usize = 256;
/// The most characters of a tag in an alert's summary; see [`NAME_CHARACTERS_MAX`].
const TAG_CHARACTERS_MAX: usize = 128;

/// The summary of an alert in its incident.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AlertSummary {
    /// The rule's id.
    pub rule: Arc<str>,
    pub title: Arc<str>,
    pub severity: Severity,
    /// The rule's tags, as written in the rule.
    pub tags: Vec<Arc<str>>,
    /// The entities concerned; if there are very many, only the first.
    pub entities: BTreeSet<Entity>,
    /// The number of events for each entity, in the order of `entities`; empty if they were not counted.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[serde(rename = "events_of")]
    pub event_counts: Vec<u64>,
    /// The number of occurrences of entities that did not fit into `entities`.
    #[serde(default, skip_serializing_if = "is_zero")]
    #[serde(rename = "beyond")]
    pub overflow: u64,
    /// The number of events so far, including those that only extend the burst.
    pub count: u64,
    /// The time of the first event.
    pub first_ms: u64,
    /// The time of the last event.
    pub last_ms: u64,
    /// The first and the last events of the alert.
    pub events: Vec<Arc<EventSummary>>,
}

impl AlertSummary {
    pub fn from_alert(alert: &Alert) -> Self {
        let count = alert.events.len();
        let half = EVENTS_PER_ALERT_MAX / 2;
        let first_and_last =
            alert.events.iter().enumerate().filter(|(index, _)| *index < half || *index + half >= count);
        let counts = alert.entity_counts();
        Self {
            rule: truncate(&alert.rule.id, NAME_CHARACTERS_MAX),
            title: truncate(&alert.rule.title, NAME_CHARACTERS_MAX),
            severity: alert.severity,
            tags: alert.rule.tags.iter().take(TAGS_MAX).map(|tag| truncate(tag, TAG_CHARACTERS_MAX)).collect(),
            entities: counts.iter().map(|(entity, _)| entity.clone()).collect(),
            event_counts: counts.iter().map(|(_, events)| events).collect(),
            overflow: counts.overflow(),
            count: count as u64 + alert.events_left_out,
            first_ms: alert.first_ms,
            last_ms: alert.last_ms,
            events: first_and_last.map(|(_, event)| event.clone()).collect(),
        }
    }

    /// Returns the entities concerned with their numbers of events; one each if they were not counted.
    pub fn entity_counts(&self) -> EntityCounts {
        let events = self.event_counts.iter().copied().chain(std::iter::repeat(1));
        EntityCounts::from_counts(self.entities.iter().cloned().zip(events), self.overflow)
    }

    /// Adds later counts of the same burst. Returns whether they changed anything.
    pub(super) fn merge_counts(&mut self, later: &EntityCounts) -> bool {
        let mut counts = self.entity_counts();
        if later.is_empty() || !counts.merge_max(later) {
            return false;
        }
        self.entities = counts.iter().map(|(entity, _)| entity.clone()).collect();
        self.event_counts = counts.iter().map(|(_, events)| events).collect();
        self.overflow = counts.overflow();
        true
    }
}

#[expect(clippy::trivially_copy_pass_by_ref, reason = "serde passes a reference")]
const fn is_zero(number: &u64) -> bool {
    *number == 0
}

fn truncate(text: &Arc<str>, characters_max: usize) -> Arc<str> {
    let end = text.char_indices().nth(characters_max).map(|(end, _)| end);
    end.map_or_else(|| text.clone(), |end| text[..end].into())
}
