//! The current state of an incident: the result of folding its changes.

use crate::alert_summary::AlertSummary;
use crate::status::{LifecycleStatus, Priority};

use crate::EVENTS_MAX;
use crate::breach::ReportingDeadline;
use crate::change::{Change, ChangeKind};
use crate::refusal::IncidentRefusal;
use detection::alert::{Entity, EntityKind, EventSummary, Severity};
use detection::entity::is_public_address;
use detection::entity_counts::EntityCounts;
use detection::id::{AlertId, ChangeId, IdHasher, IncidentId, NotificationId};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// The reason why people are notified.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case", tag = "kind")]
pub enum AlarmCause {
    /// The incident is new.
    Opened,
    /// The severity rose since people were last notified.
    #[serde(rename = "graver")]
    SeverityRaised {
        /// The new severity.
        severity: Severity,
    },
    /// The incident continued after it was resolved or closed, or got a new attacker or target.
    Reopened {
        /// The change that reopened it.
        change: ChangeId,
    },
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Acknowledgement {
    pub by: String,
    pub at_ms: u64,
}

/// The alarm of an incident, which makes escalation notify people.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Alarm {
    pub cause: AlarmCause,
    /// The start of the alarm.
    #[serde(rename = "begun_ms")]
    pub started_ms: u64,
    /// The severity of the incident at that time.
    pub severity: Severity,
    pub acknowledged: Option<Acknowledgement>,
}

/// A mute of one incident's pages. Risk still counts.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct IncidentMute {
    pub until_ms: u64,
    /// The severity of the incident when it was muted; a higher one pages again.
    pub severity: Severity,
    /// The person who muted the incident.
    pub by: String,
}

/// A change at its position in the history.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct HistoryEntry {
    pub id: ChangeId,
    /// The position in the incident's history as recorded so far, from 1.
    pub revision: u64,
    pub change: Arc<Change>,
    /// The reason why the change has no effect, if it has none: an earlier change in the order forbids it.
    pub void: Option<IncidentRefusal>,
    /// Whether the change reopened the incident.
    pub reopens: bool,
}

/// The current state of an incident with its whole history.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Incident {
    /// The id, derived from the alert that opened the incident or the split that created it.
    pub id: IncidentId,
    /// The tenant whose rules raised the alerts.
    pub tenant: Arc<str>,
    /// The title of the rule with the highest severity.
    pub title: Arc<str>,
    pub status: LifecycleStatus,
    /// The severity: set by a person, else the highest of the alerts.
    pub severity: Severity,
    /// The severity that a person set.
    pub severity_set: Option<Severity>,
    /// The priority that a person set; see [`super::risk::priority`].
    pub priority_set: Option<Priority>,
    pub assignee: Option<String>,
    /// The entities that the alerts concern.
    pub entities: BTreeSet<Entity>,
    pub alerts: BTreeMap<AlertId, AlertSummary>,
    /// The first and last events of each alert by time, at most [`EVENTS_MAX`].
    pub events: Vec<Arc<EventSummary>>,
    /// The time of the first event.
    pub first_ms: u64,
    /// The time of the last event.
    pub last_ms: u64,
    pub opened_ms: u64,
    /// The time of the last closing; `None` while the incident is not closed.
    pub closed_ms: Option<u64>,
    /// The time at which it was last resolved or closed; `None` while it is neither.
    pub ended_ms: Option<u64>,
    /// The post-mortem: events, cause and prevention.
    pub post_mortem: Option<String>,
    /// The incident that this one was merged into.
    pub merged_into: Option<IncidentId>,
    /// The incidents that were merged into this one.
    pub absorbed: BTreeSet<IncidentId>,
    /// The reporting deadlines.
    #[serde(rename = "clocks")]
    pub deadlines: Vec<ReportingDeadline>,
    #[serde(rename = "suppression")]
    pub mute: Option<IncidentMute>,
    pub alarm: Alarm,
    /// The ids of sent notifications.
    pub notified: BTreeSet<NotificationId>,
    /// The replaced alerts, each with the alert that covers its events.
    pub superseded: BTreeMap<AlertId, AlertId>,
    /// All changes, in order.
    pub history: Vec<HistoryEntry>,
}

impl Incident {
    /// Returns the number of changes, which grows with each one.
    pub fn revision(&self) -> u64 {
        self.history.len() as u64
    }
    /// Returns the last time at which it was opened or reopened, absorbed another, or gained an entity.
    pub fn last_widened_ms(&self) -> u64 {
        let mut seen = BTreeSet::new();
        let mut widened_ms = self.opened_ms;
        for entry in self.history.iter().filter(|entry| entry.void.is_none()) {
            let count_before = seen.len();
            match &entry.change.kind {
                ChangeKind::Opened { summary, .. } | ChangeKind::AlertJoined { summary, .. } => {
                    seen.extend(&summary.entities)
                }
                ChangeKind::AlertExtended { entities, .. } => seen.extend(entities.iter().map(|(entity, _)| entity)),
                _ => {}
            }
            if seen.len() > count_before || entry.reopens || matches!(entry.change.kind, ChangeKind::Merged { .. }) {
                widened_ms = entry.change.at_ms();
            }
        }
        widened_ms
    }

    /// Returns the end of the mute; `None` if the incident is not muted at `now_ms`.
    pub fn muted_until_ms(&self, now_ms: u64) -> Option<u64> {
        let active = self.mute.as_ref().filter(|mute| now_ms < mute.until_ms && self.peak_severity() <= mute.severity);
        active.map(|active| active.until_ms)
    }
    /// Returns whether the incident is closed or merged into another one.
    pub fn is_settled(&self) -> bool {
        self.status == LifecycleStatus::Closed || self.merged_into.is_some()
    }
    /// Returns whether an alert names an address of the internet.
    pub fn has_public_address(&self) -> bool {
        self.entities.iter().any(|entity| entity.kind == EntityKind::Address && is_public_address(&entity.name))
    }
    /// Returns the highest severity of the alerts, whatever a person set.
    pub fn max_alert_severity(&self) -> Severity {
        self.alerts.values().map(|summary| summary.severity).max().unwrap_or_default()
    }
    /// Returns the highest severity of the alerts, or the one that a person set if that is higher.
    pub fn peak_severity(&self) -> Severity {
        self.max_alert_severity().max(self.severity_set.unwrap_or_default())
    }
    /// Returns the entities concerned with their numbers of events. The numbers are lower bounds, because several rules
    /// may have counted the same events.
    pub fn entity_counts(&self) -> EntityCounts {
        // Alerts of one rule have different events, so their counts add up. Across rules the highest count wins.
        let mut by_rule: BTreeMap<&str, EntityCounts> = BTreeMap::new();
        for summary in self.alerts.values() {
            by_rule.entry(&summary.rule).or_default().add_all(&summary.entity_counts());
        }
        let mut counts = EntityCounts::default();
        for rule_counts in by_rule.values() {
            counts.merge_max(rule_counts);
        }
        counts
    }
    /// Returns the number of changes that people made.
    pub(super) fn manual_change_count(&self) -> usize {
        self.history.iter().filter(|entry| entry.change.is_manual()).count()
    }
    /// Returns whether a person separated the two incidents. The engine must not join them again.
    pub fn was_separated_from(&self, other: IncidentId) -> bool {
        self.history.iter().any(|entry| match &entry.change.kind {
            ChangeKind::Merged { from } => *from == other && entry.void == Some(IncidentRefusal::Undone),
            ChangeKind::Split { into, .. } => *into == other && entry.void.is_none(),
            _ => false,
        })
    }

    /// Adds everything that people can see of the incident to a hash.
    pub(super) fn hash_visible_state(&self, hash: &mut IdHasher) {
        // The history alone is not enough: a change addressed to an absorbed incident is recorded only in that one.
        let manual_fields = (self.status, self.severity_set, self.priority_set, &self.assignee, &self.post_mortem);
        let rest = (&self.merged_into, &self.absorbed, &self.deadlines, &self.mute, &self.alarm);
        let json = serde_json::to_vec(&(manual_fields, rest)).expect("incident state has only string keys");
        hash.add_part(&json);
        for alert in self.alerts.keys() {
            hash.add_part(alert.as_bytes());
        }
        let is_visible = |entry: &&HistoryEntry| {
            let kind = &entry.change.kind;
            !matches!(
                kind,
                ChangeKind::Notified { .. } | ChangeKind::NotNotified { .. } | ChangeKind::AlertExtended { .. }
            )
        };
        for entry in self.history.iter().filter(is_visible) {
            hash.add_part(entry.id.as_bytes());
        }
    }

    /// Recomputes the fields that derive from the alerts.
    pub(super) fn recompute_derived(&mut self) {
        // A superseded alert is dropped only once its replacement is in this incident.
        for (old, by) in &self.superseded {
            if old != by && self.alerts.contains_key(by) {
                self.alerts.remove(old);
            }
        }
        if self.alerts.is_empty() {
            // The alerts moved to the incident that this one was merged into.
            return;
        }
        let most_severe = self
            .alerts
            .iter()
            .min_by_key(|(id, summary)| (std::cmp::Reverse(summary.severity), summary.first_ms, **id));
        if let Some((_, summary)) = most_severe {
            self.title = summary.title.clone();
        }
        self.severity = self.severity_set.unwrap_or_else(|| self.max_alert_severity());
        self.entities = self.alerts.values().flat_map(|summary| summary.entities.iter().cloned()).collect();
        self.first_ms = self.alerts.values().map(|summary| summary.first_ms).min().unwrap_or(self.first_ms);
        self.last_ms = self.alerts.values().map(|summary| summary.last_ms).max().unwrap_or(self.last_ms);
        let mut events: Vec<&Arc<EventSummary>> = self.alerts.values().flat_map(|summary| &summary.events).collect();
        events.sort_by_key(|event| (event.time_ms, event.id));
        events.dedup_by_key(|event| event.id);
        self.events = events.into_iter().take(EVENTS_MAX).cloned().collect();
    }
}
