//! The timeline of an incident: events, alerts and changes by time.
//!
//! Pure: the caller passes the stored alerts, which have all of their events. For a missing alert, the events of its
//! summary are used.

use crate::alert_summary::AlertSummary;
use crate::change::ChangeKind;
use crate::index::IncidentIndex;
use crate::refusal::IncidentRefusal;
use crate::state::{HistoryEntry, Incident};
use detection::alert::{Alert, EventSummary};
use detection::id::{AlertId, EventId};
use serde::Serialize;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// The most entries of a timeline; further events are only counted.
pub const ITEMS_MAX: usize = 8_192;

/// The content of a timeline entry.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case", tag = "kind")]
pub enum TimelineContent {
    /// An event of one or more alerts.
    Event {
        event: Arc<EventSummary>,
        /// The alerts that contain the event.
        alerts: BTreeSet<AlertId>,
    },
    /// An alert, at the time of its last event.
    Alert {
        alert: AlertId,
        /// The alert's summary.
        #[serde(rename = "line")]
        summary: AlertSummary,
    },
    /// A change of the incident.
    #[serde(rename = "act")]
    Change {
        /// The change. Its incident may be one that was merged into this one.
        entry: HistoryEntry,
    },
}

/// An entry of a timeline.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct TimelineItem {
    pub time_ms: u64,
    #[serde(rename = "what")]
    pub content: TimelineContent,
}

/// The timeline of an incident, oldest entry first.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub struct Timeline {
    /// The entries by time. Beyond [`ITEMS_MAX`], changes are kept in preference to alerts, and alerts to events.
    #[serde(rename = "moments")]
    pub items: Vec<TimelineItem>,
    /// The number of events that did not fit, or that continued a burst after its alert.
    pub left_out: u64,
}

/// Returns the timeline of an incident and of those merged into it.
pub fn build_timeline<'a>(
    incidents: &IncidentIndex,
    incident: &Incident,
    alerts: impl IntoIterator<Item = &'a Alert>,
) -> Timeline {
    let alerts: BTreeMap<AlertId, &Alert> = alerts.into_iter().map(|alert| (alert.id, alert)).collect();
    let mut items: Vec<TimelineItem> = change_items(incidents, incident);
    items.truncate(ITEMS_MAX);
    for (alert, summary) in incident.alerts.iter().take(ITEMS_MAX - items.len()) {
        items.push(TimelineItem {
            time_ms: summary.last_ms,
            content: TimelineContent::Alert { alert: *alert, summary: summary.clone() },
        });
    }
    // Events fill the capacity that changes and alerts leave. Each is listed once, with all alerts that have it.
    let mut events: BTreeMap<(u64, EventId), (Arc<EventSummary>, BTreeSet<AlertId>)> = BTreeMap::new();
    let capacity = ITEMS_MAX - items.len();
    let mut left_out: BTreeSet<EventId> = BTreeSet::new();
    for (id, summary) in &incident.alerts {
        let alert_events = alerts.get(id).map_or(&summary.events, |alert| &alert.events);
        for event in alert_events {
            let key = (event.time_ms, event.id);
            if events.len() >= capacity && !events.contains_key(&key) {
                left_out.insert(event.id);
                continue;
            }
            events.entry(key).or_insert_with(|| (event.clone(), BTreeSet::new())).1.insert(*id);
        }
    }
    // Alerts can share events, so only the events of the largest alert are certain to be distinct.
    let largest = incident.alerts.values().map(|summary| summary.count).max().unwrap_or(0);
    let left_out = largest.saturating_sub(events.len() as u64).max(left_out.len() as u64);
    let events = events.into_values();
    items.extend(events.map(|(event, alerts)| TimelineItem {
        time_ms: event.time_ms,
        content: TimelineContent::Event { event, alerts },
    }));
    items.sort_by_cached_key(|item| (item.time_ms, tie_break_key(&item.content)));
    Timeline { items, left_out }
}

/// Returns the changes of an incident and of those merged into it, each once. Leaves out void ones that would have
/// changed nothing.
fn change_items(incidents: &IncidentIndex, incident: &Incident) -> Vec<TimelineItem> {
    let absorbed = incident.absorbed.iter().filter_map(|id| incidents.get(*id));
    let mut seen = BTreeSet::new();
    let mut items = Vec::new();
    let mut stack: Vec<&Incident> = absorbed.collect();
    stack.push(incident);
    let mut visited = BTreeSet::new();
    while let Some(current) = stack.pop() {
        if !visited.insert(current.id) {
            continue;
        }
        stack.extend(current.absorbed.iter().filter_map(|id| incidents.get(*id)));
        for entry in &current.history {
            let is_noise = entry.void == Some(IncidentRefusal::NoEffect)
                && !matches!(entry.change.kind, ChangeKind::Commented { .. });
            if !is_noise && seen.insert(entry.id) {
                items.push(TimelineItem {
                    time_ms: entry.change.at_ms(),
                    content: TimelineContent::Change { entry: entry.clone() },
                });
            }
        }
    }
    items.sort_by_key(|item| match &item.content {
        TimelineContent::Change { entry } => Some((entry.change.effective_hlc(), entry.change.region, entry.id)),
        _ => None,
    });
    items
}

/// Returns the order of entries with the same time: events, then alerts, then changes.
fn tie_break_key(content: &TimelineContent) -> (u8, u64, [u8; 32]) {
    let padded = |bytes: &[u8]| {
        let mut key = [0; 32];
        key[..bytes.len()].copy_from_slice(bytes);
        key
    };
    match content {
        TimelineContent::Event { event, .. } => (0, 0, padded(event.id.as_bytes())),
        TimelineContent::Alert { alert, .. } => (1, 0, padded(alert.as_bytes())),
        TimelineContent::Change { entry } => (2, entry.change.effective_hlc().bits(), padded(entry.id.as_bytes())),
    }
}
