//! Checks of events, alerts and incidents.
//!
//! Invariant: each acknowledged event is stored once, and the alerts that are not superseded equal those of a single
//! detector that reads all events in order, without faults.

use super::evidence::{RegionState, RunEvidence, Violations, all_rows};
use crate::history::{ClientOpKind, OpOutcome};
use crate::setup;
use crate::sink::ExternalSink;
use audit::AuditEvent;
use detection::engine::{Detector, DetectorOptions, Effect, Input};
use detection::{Alert, Event, Position, RawEvent};
use machine::control::platform::{self, JSON_FIELD};
use machine::keys;
use model::codec::decode;
use model::{Record, TenantId, Value};
use pipeline::sink::Topic;
use siem::detection::transactions::SUPERSEDED_BY;
use siem::ingest::event_log::LoggedEvent;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// The number of alerts that a violation names.
const LISTED_ALERTS_MAX: usize = 5;

/// Returns the ids of the alerts that an undisturbed run would leave. One detector per region reads the region's
/// events, each once and in the order in which they happened, then learns that no more will come. Another reads the
/// events of all regions for the rule that correlates across them.
pub fn expected_alert_ids(nodes: &[Arc<replica::Node>]) -> BTreeSet<String> {
    let mut current = BTreeSet::new();
    let mut all_events = Vec::new();
    for node in nodes {
        let events = deduplicated_events(node);
        current
            .extend(detect(events.clone()).filter(|(_, rule)| &**rule != setup::CROSS_REGION_RULE).map(|(id, _)| id));
        all_events.extend(events);
    }
    current.extend(detect(all_events).filter(|(_, rule)| &**rule == setup::CROSS_REGION_RULE).map(|(id, _)| id));
    current
}

/// Returns the alerts that are not superseded in the end, each with the id of its rule.
fn detect(mut events: Vec<Event>) -> impl Iterator<Item = (String, Arc<str>)> {
    events.sort_by_key(|event| (event.time_ms, event.id));
    // Unlimited lateness: no event counts as late.
    let options = DetectorOptions { allowed_lateness_ms: u64::MAX, ..DetectorOptions::default() };
    let mut detector = Detector::new(setup::rules(), options);
    let mut effects = Vec::new();
    let mut now_ms = 0;
    for event in events {
        now_ms = event.time_ms;
        detector.step(now_ms, Input::Event(event), &mut effects);
    }
    detector.finish(now_ms, &mut effects);
    let mut current = BTreeMap::new();
    for effect in effects {
        match effect {
            Effect::Alert(alert) => {
                current.insert(alert.id.to_string(), alert.rule.id.clone());
            }
            Effect::Superseded { old, .. } => {
                current.remove(&old.to_string());
            }
            Effect::Extended { .. } => {}
        }
    }
    current.into_iter()
}

/// Returns a region's events. Of events with the same source id it keeps the first.
fn deduplicated_events(node: &replica::Node) -> Vec<Event> {
    let stream = format!("events/{}", node.region.name);
    let mut seen_uids = BTreeSet::new();
    let event = |(sequence, bytes): (u64, Vec<u8>)| {
        let position = Some(Position { stream: stream.as_str().into(), sequence });
        let logged = LoggedEvent::decode(&bytes).ok()?;
        let raw = RawEvent { position, ..logged.raw.clone() };
        let event = detection::normalise::normalise_for(&raw, logged.owner()).ok()?;
        let is_new = event.text("metadata.uid").is_none_or(|uid| seen_uids.insert(uid.to_owned()));
        is_new.then_some(event)
    };
    node.home_group().machine.events(0, usize::MAX).unwrap_or_default().into_iter().filter_map(event).collect()
}

/// An alert that a node stores.
pub struct StoredAlert {
    pub rule: String,
    /// The alert that supersedes this one; none if this one is current.
    superseded_by: Option<String>,
}

/// Returns the alerts that a node stores, by id.
pub fn stored_alerts(node: &replica::Node) -> BTreeMap<String, StoredAlert> {
    let state_store = node.tenant_group(TenantId::PLATFORM).machine.read_store();
    let prefix = keys::record(TenantId::PLATFORM, platform::ALERTS, "");
    let alert_rows = all_rows(&*state_store, keys::DATA).into_iter().filter(|(key, _)| key.starts_with(&prefix));
    let alert = |(key, value): (Vec<u8>, Vec<u8>)| {
        let record: Record = decode(&value).ok()?;
        let field = |id| record.visible_fields().find(|(field, _)| *field == id).map(|(_, state)| state.value());
        // An alert is a record of the platform's tenant, with its JSON in the field `JSON_FIELD`.
        let Some(Value::Text(json)) = field(JSON_FIELD) else { return None };
        let alert: Alert = serde_json::from_str(&json).ok()?;
        let superseded_by = match field(SUPERSEDED_BY) {
            Some(Value::Text(successor)) => Some(successor),
            _ => None,
        };
        Some((keys::record_key(&key).to_owned(), StoredAlert { rule: alert.rule.title.to_string(), superseded_by }))
    };
    alert_rows.filter_map(alert).collect()
}

/// Returns the ids of a node's alerts that are not superseded.
pub fn current_alert_ids(node: &replica::Node) -> BTreeSet<String> {
    stored_alerts(node).into_iter().filter(|(_, alert)| alert.superseded_by.is_none()).map(|(id, _)| id).collect()
}

/// Describes how a node's alerts differ from those of an undisturbed run.
pub fn alert_difference(expected: &BTreeSet<String>, node: &replica::Node) -> Option<String> {
    let stored = stored_alerts(node);
    let current = current_alert_ids(node);
    let describe = |id: &String| format!("{id} ({})", stored.get(id).map_or("unknown", |alert| alert.rule.as_str()));
    let missing: Vec<String> = expected.difference(&current).map(describe).collect();
    let unexpected: Vec<String> = current.difference(expected).map(describe).collect();
    (missing.len() + unexpected.len() > 0).then(|| {
        format!("alerts: missing {}, unexpected {}", format_truncated(&missing), format_truncated(&unexpected))
    })
}

/// Lists the first names and the number of the others.
fn format_truncated(names: &[String]) -> String {
    let first = names.iter().take(LISTED_ALERTS_MAX).map(String::as_str).collect::<Vec<_>>().join(", ");
    match names.len().saturating_sub(LISTED_ALERTS_MAX) {
        0 => format!("[{first}]"),
        omitted => format!("[{first} and {omitted} more]"),
    }
}

/// Finds an alert that the sink never received, a notification without an alert, or one that was sent with two bodies.
// Invariant (detection): Every alert is sent to the sinks, always with the same key and content.
pub fn find_delivery_violation(node: &replica::Node, sink: &ExternalSink) -> Option<String> {
    let received = sink.received();
    let alerts = stored_alerts(node);
    let missing = alerts.keys().find(|id| !received.contains_key(&format!("alert/{id}")));
    let unexpected = received.iter().find(|(key, received)| {
        // A notification of an incident has its current state, so a repeated one may differ.
        received.has_conflicting_bodies && received.topic != Topic::Incident
            || received.topic == Topic::Alert && key.strip_prefix("alert/").is_none_or(|id| !alerts.contains_key(id))
    });
    missing
        .map(|id| format!("sinks: alert {id} was never delivered"))
        .or_else(|| unexpected.map(|(key, _)| format!("sinks: {key} has no stored alert, or was sent with two bodies")))
}

/// Finds alerts that are not in exactly one incident, and alerts of incidents that were never raised. A superseded
/// alert may be in no incident if the last alert that supersedes it is in exactly one.
pub fn grouping_violations(node: &replica::Node) -> Vec<String> {
    let stored = stored_alerts(node);
    let mut incident_counts = BTreeMap::<String, u32>::new();
    for incident in siem::incidents::cache::load_incidents(node).unwrap_or_default() {
        for alert in incident.alerts.keys() {
            *incident_counts.entry(alert.to_string()).or_default() += 1;
        }
    }
    let count = |alert: &String| incident_counts.get(alert).copied().unwrap_or(0);
    let successor_count = |alert: &StoredAlert| last_in_chain(&stored, alert.superseded_by.as_ref()?).map(count);
    let is_misgrouped =
        |(id, alert): &(&String, &StoredAlert)| count(id) > 1 || count(id) == 0 && successor_count(alert) != Some(1);
    let misgrouped =
        stored.iter().filter(is_misgrouped).map(|(id, _)| format!("alert {id} is in {} incidents", count(id)));
    let unexpected =
        incident_counts.keys().filter(|id| !stored.contains_key(*id)).map(|id| format!("alert {id} was never raised"));
    misgrouped.chain(unexpected).collect()
}

/// Follows the chain of superseding alerts to its last one.
fn last_in_chain<'a>(stored: &'a BTreeMap<String, StoredAlert>, id: &'a String) -> Option<&'a String> {
    let next = |id: &&'a String| stored.get(*id)?.superseded_by.as_ref();
    std::iter::successors(Some(id), next).take(stored.len()).last()
}

/// Checks that each alert is in one incident, and that the alerts of every incident were raised.
// Invariant (incidents): Each alert belongs to one incident.
pub fn each_alert_is_in_one_incident(evidence: &RunEvidence, violations: &mut Violations) {
    violations.extend(grouping_violations(&evidence.regions[0].node));
}

/// Checks that each acknowledged event is stored once, that alerts equal those of an undisturbed run, and that each was
/// raised once.
// Invariant (detection): Each event counts once, and the alerts equal those of an undisturbed detector.
pub fn each_event_counts_once(evidence: &RunEvidence, violations: &mut Violations) {
    let nodes: Vec<_> = evidence.regions.iter().map(|region| Arc::clone(&region.node)).collect();
    let expected = expected_alert_ids(&nodes);
    for region in &evidence.regions {
        events_are_stored_once(evidence, region, violations);
    }
    violations.extend(alert_difference(&expected, &evidence.regions[0].node));
    let mut raised: BTreeMap<String, u32> = BTreeMap::new();
    for region in &evidence.regions {
        let state_store = region.node.tenant_group(TenantId::PLATFORM).machine.read_store();
        for (_, leaf) in all_rows(&*state_store, keys::AUDIT_LEAF) {
            let Ok(event) = AuditEvent::decode(&leaf) else { continue };
            if event.action.as_str() == "alert.raised" && event.outcome == audit::Outcome::Success {
                *raised.entry(event.resource.unwrap_or_default()).or_default() += 1;
            }
        }
    }
    for id in stored_alerts(&evidence.regions[0].node).keys() {
        let count = raised.get(&format!("alerts/{id}")).copied().unwrap_or(0);
        if count != 1 {
            violations.push(format!("alerts: {id} was raised {count} times"));
        }
    }
}

fn events_are_stored_once(evidence: &RunEvidence, region: &RegionState, violations: &mut Violations) {
    let mut counts: BTreeMap<u64, u32> = BTreeMap::new();
    let home = region.node.home_group();
    for (_, bytes) in home.machine.events(0, usize::MAX).unwrap_or_default() {
        let text = String::from_utf8_lossy(&bytes).into_owned();
        // Each event has the text `ev~ID~`, with the id of the operation that sent it.
        let id = text.split("ev~").nth(1).and_then(|rest| rest.split('~').next()?.parse().ok());
        *counts.entry(id.unwrap_or(0)).or_default() += 1;
    }
    for op in
        evidence.history.iter().filter(|op| op.region == region.region && matches!(op.kind, ClientOpKind::Ingest(_)))
    {
        let count = counts.get(&op.id).copied().unwrap_or(0);
        let is_valid = match op.outcome {
            OpOutcome::Ok => count == 1,
            OpOutcome::Failed => count == 0,
            OpOutcome::Unknown => count <= 1,
        };
        if !is_valid {
            violations.push(format!(
                "events: op {} ({:?}) is stored {count} times in region {}",
                op.id, op.outcome, op.region
            ));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::format_truncated;

    #[test]
    fn long_alert_list_is_truncated_with_count_of_omitted() {
        let names: Vec<String> = (0..1_000).map(|number: u32| number.to_string()).collect();
        assert_eq!(format_truncated(&names), "[0, 1, 2, 3, 4 and 995 more]");
        assert_eq!((format_truncated(&names[..2]), format_truncated(&[])), ("[0, 1]".to_owned(), "[]".to_owned()));
    }
}
