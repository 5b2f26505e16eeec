//! Checks of events, alerts and incidents.
//!
//! Invariant: each acknowledged event is stored once, and the alerts that are not superseded equal those of a single
//! detector that reads all events in order, without faults.

use super::evidence::{Evidence, Findings, RegionState, rows};
use crate::history::{Kind, Outcome};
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
const NAMED_MAX: usize = 5;

/// Returns the ids of the alerts that an undisturbed run would leave. One detector per region reads the region's
/// events, each once and in the order in which they happened, then learns that no more will come. Another reads the
/// events of all regions for the rule that correlates across them.
pub fn undisturbed(nodes: &[Arc<replica::Node>]) -> BTreeSet<String> {
    let mut current = BTreeSet::new();
    let mut all = Vec::new();
    for node in nodes {
        let events = deduplicated(node);
        current.extend(detect(events.clone()).filter(|(_, rule)| &**rule != setup::ACROSS).map(|(id, _)| id));
        all.extend(events);
    }
    current.extend(detect(all).filter(|(_, rule)| &**rule == setup::ACROSS).map(|(id, _)| id));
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
fn deduplicated(node: &replica::Node) -> Vec<Event> {
    let stream = format!("events/{}", node.region.name);
    let mut known = BTreeSet::new();
    let event = |(sequence, bytes): (u64, Vec<u8>)| {
        let position = Some(Position { stream: stream.as_str().into(), sequence });
        let taken = LoggedEvent::decode(&bytes).ok()?;
        let raw = RawEvent { position, ..taken.raw.clone() };
        let event = detection::normalise::normalise_for(&raw, taken.owner()).ok()?;
        let is_new = event.text("metadata.uid").is_none_or(|uid| known.insert(uid.to_owned()));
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
pub fn stored(node: &replica::Node) -> BTreeMap<String, StoredAlert> {
    let space = node.tenant_group(TenantId::PLATFORM).machine.read_store();
    let prefix = keys::record(TenantId::PLATFORM, platform::ALERTS, "");
    let of_alerts = rows(&*space, keys::DATA).into_iter().filter(|(key, _)| key.starts_with(&prefix));
    let alert = |(key, value): (Vec<u8>, Vec<u8>)| {
        let record: Record = decode(&value).ok()?;
        let field = |id| record.visible_fields().find(|(field, _)| *field == id).map(|(_, state)| state.value());
        // An alert is a record of the platform's tenant, with its JSON in the field `JSON_FIELD`.
        let Some(Value::Text(json)) = field(JSON_FIELD) else { return None };
        let alert: Alert = serde_json::from_str(&json).ok()?;
        let superseded_by = match field(SUPERSEDED_BY) {
            Some(Value::Text(by)) => Some(by),
            _ => None,
        };
        Some((keys::record_key(&key).to_owned(), StoredAlert { rule: alert.rule.title.to_string(), superseded_by }))
    };
    of_alerts.filter_map(alert).collect()
}

/// Returns the ids of a node's alerts that are not superseded.
pub fn current(node: &replica::Node) -> BTreeSet<String> {
    stored(node).into_iter().filter(|(_, alert)| alert.superseded_by.is_none()).map(|(id, _)| id).collect()
}

/// Describes how a node's alerts differ from those of an undisturbed run.
pub fn difference(expected: &BTreeSet<String>, node: &replica::Node) -> Option<String> {
    let stored = stored(node);
    let current = current(node);
    let named = |id: &String| format!("{id} ({})", stored.get(id).map_or("unknown", |alert| alert.rule.as_str()));
    let missing: Vec<String> = expected.difference(&current).map(named).collect();
    let excess: Vec<String> = current.difference(expected).map(named).collect();
    (missing.len() + excess.len() > 0)
        .then(|| format!("alerts: missing {}, unexpected {}", list(&missing), list(&excess)))
}

/// Lists the first names and the number of the others.
fn list(named: &[String]) -> String {
    let first = named.iter().take(NAMED_MAX).map(String::as_str).collect::<Vec<_>>().join(", ");
    match named.len().saturating_sub(NAMED_MAX) {
        0 => format!("[{first}]"),
        more => format!("[{first} and {more} more]"),
    }
}

/// Finds an alert that the sink never received, a notification without an alert, or one that was sent with two bodies.
// Invariant (detection): Every alert is sent to the sinks, always with the same key and content.
pub fn undelivered(node: &replica::Node, outside: &ExternalSink) -> Option<String> {
    let received = outside.received();
    let alerts = stored(node);
    let missing = alerts.keys().find(|id| !received.contains_key(&format!("alert/{id}")));
    let invented = received.iter().find(|(key, received)| {
        // A notification of an incident has its current state, so a repeated one may differ.
        received.differs && received.topic != Topic::Incident
            || received.topic == Topic::Alert && key.strip_prefix("alert/").is_none_or(|id| !alerts.contains_key(id))
    });
    missing
        .map(|id| format!("sinks: alert {id} was never delivered"))
        .or_else(|| invented.map(|(key, _)| format!("sinks: {key} has no stored alert, or was sent with two bodies")))
}

/// Finds alerts that are not in exactly one incident, and alerts of incidents that were never raised. A superseded
/// alert may be in no incident if the last alert that supersedes it is in exactly one.
pub fn misfiled(node: &replica::Node) -> Vec<String> {
    let stored = stored(node);
    let mut filed = BTreeMap::<String, u32>::new();
    for incident in siem::incidents::cache::load_incidents(node).unwrap_or_default() {
        for alert in incident.alerts.keys() {
            *filed.entry(alert.to_string()).or_default() += 1;
        }
    }
    let count = |alert: &String| filed.get(alert).copied().unwrap_or(0);
    let last = |alert: &StoredAlert| last_in_chain(&stored, alert.superseded_by.as_ref()?).map(count);
    let is_wrong = |(id, alert): &(&String, &StoredAlert)| count(id) > 1 || count(id) == 0 && last(alert) != Some(1);
    let wrong = stored.iter().filter(is_wrong).map(|(id, _)| format!("alert {id} is in {} incidents", count(id)));
    let invented = filed.keys().filter(|id| !stored.contains_key(*id)).map(|id| format!("alert {id} was never raised"));
    wrong.chain(invented).collect()
}

/// Follows the chain of superseding alerts to its last one.
fn last_in_chain<'a>(stored: &'a BTreeMap<String, StoredAlert>, id: &'a String) -> Option<&'a String> {
    let next = |id: &&'a String| stored.get(*id)?.superseded_by.as_ref();
    std::iter::successors(Some(id), next).take(stored.len()).last()
}

/// Checks that each alert is in one incident, and that the alerts of every incident were raised.
// Invariant (incidents): Each alert belongs to one incident.
pub fn each_alert_is_filed_once(evidence: &Evidence, findings: &mut Findings) {
    findings.extend(misfiled(&evidence.regions[0].node));
}

/// Checks that each acknowledged event is stored once, that alerts equal those of an undisturbed run, and that each was
/// raised once.
// Invariant (detection): Each event counts once, and the alerts equal those of an undisturbed detector.
pub fn each_event_counts_once(evidence: &Evidence, findings: &mut Findings) {
    let nodes: Vec<_> = evidence.regions.iter().map(|region| Arc::clone(&region.node)).collect();
    let expected = undisturbed(&nodes);
    for region in &evidence.regions {
        events_are_there_once(evidence, region, findings);
    }
    findings.extend(difference(&expected, &evidence.regions[0].node));
    let mut raised: BTreeMap<String, u32> = BTreeMap::new();
    for region in &evidence.regions {
        let space = region.node.tenant_group(TenantId::PLATFORM).machine.read_store();
        for (_, leaf) in rows(&*space, keys::AUDIT_LEAF) {
            let Ok(event) = AuditEvent::decode(&leaf) else { continue };
            if event.action.as_str() == "alert.raised" && event.outcome == audit::Outcome::Success {
                *raised.entry(event.resource.unwrap_or_default()).or_default() += 1;
            }
        }
    }
    for id in stored(&evidence.regions[0].node).keys() {
        let count = raised.get(&format!("alerts/{id}")).copied().unwrap_or(0);
        if count != 1 {
            findings.push(format!("alerts: {id} was raised {count} times"));
        }
    }
}

fn events_are_there_once(evidence: &Evidence, region: &RegionState, findings: &mut Findings) {
    let mut counts: BTreeMap<u64, u32> = BTreeMap::new();
    let home = region.node.home_group();
    for (_, bytes) in home.machine.events(0, usize::MAX).unwrap_or_default() {
        let text = String::from_utf8_lossy(&bytes).into_owned();
        // Each event has the text `ev~ID~`, with the id of the operation that sent it.
        let id = text.split("ev~").nth(1).and_then(|rest| rest.split('~').next()?.parse().ok());
        *counts.entry(id.unwrap_or(0)).or_default() += 1;
    }
    for op in evidence.history.iter().filter(|op| op.region == region.region && matches!(op.kind, Kind::Ingest(_))) {
        let count = counts.get(&op.id).copied().unwrap_or(0);
        let is_right = match op.outcome {
            Outcome::Ok => count == 1,
            Outcome::Failed => count == 0,
            Outcome::Unknown => count <= 1,
        };
        if !is_right {
            findings.push(format!(
                "events: op {} ({:?}) is stored {count} times in region {}",
                op.id, op.outcome, op.region
            ));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::list;

    #[test]
    fn a_violation_of_many_names_the_first_and_counts_the_rest() {
        let names: Vec<String> = (0..1_000).map(|number: u32| number.to_string()).collect();
        assert_eq!(list(&names), "[0, 1, 2, 3, 4 and 995 more]");
        assert_eq!((list(&names[..2]), list(&[])), ("[0, 1]".to_owned(), "[]".to_owned()));
    }
}
