//! Adds deduplication keys for pager services to the notifications of incidents. A pager keeps one alert open for each
//! key, until a notification resolves that key.

use super::page::PAGE_KEY_PREFIX;
use api::ApiResult;
use detection::IncidentId;
use incidents::breach::ReportingDeadline;
use incidents::escalation::{EscalationState, ReminderMark};
use incidents::{ChangeKind, HistoryEntry, Incident, IncidentEngine};
use machine::control::platform;
use pipeline::sink::Notification;
use pipeline::sink::webhook::{dedup_key, reminder_key};
use replica::Node;
use serde_json::{Value, json};
use std::collections::BTreeSet;

/// Adds two lists of keys to the notification of a change: `paged_steps` follow the incident's status, and `ended_keys`
/// are resolved regardless of it.
pub(super) fn add_pager_keys(
    node: &Node,
    engine: &IncidentEngine,
    incident: &Incident,
    entry: &HistoryEntry,
    notification: &mut Notification,
) -> ApiResult<()> {
    let mut body: Value = serde_json::from_str(&notification.body).unwrap_or_default();
    let has_news = body["unmapped"]["news"].is_string();
    let is_restored = entry.change.incident != incident.id && matches!(entry.change.kind, ChangeKind::Undone { .. });
    let lists_steps = has_news && (is_restored || EscalationState::from_incident(incident).stop_reason.is_some());
    let splits = Vec::from_iter(undone_splits(incident).filter(|_| has_news));
    let mut steps = BTreeSet::new();
    for id in incident.notified.iter().filter(|_| lists_steps || !splits.is_empty()) {
        let page = node.json_record::<Notification>(platform::NOTIFICATIONS, &format!("{PAGE_KEY_PREFIX}{id}"))?;
        steps.extend(page.map(|(_, page)| dedup_key(&page)));
    }
    let mut ended = BTreeSet::from_iter(ended_deadline_keys(engine, incident, entry));
    // After a split is undone, the original incident has the pages and deadlines of the split-off one.
    for split in splits {
        let key = format!("incident/{split}");
        ended.extend(steps.extract_if(.., |step| step.starts_with(&key)));
        ended.extend(incident.deadlines.iter().flat_map(|deadline| reminder_keys(split, deadline)));
        ended.insert(key);
    }
    if !lists_steps && ended.is_empty() {
        return Ok(());
    }
    if lists_steps {
        body["unmapped"]["paged_steps"] = steps.into_iter().collect();
    }
    if !ended.is_empty() {
        body["unmapped"]["ended_keys"] = ended.into_iter().collect();
    }
    body["unmapped"]["alarm_severity"] = json!(incident.alarm.severity);
    notification.body = body.to_string();
    Ok(())
}

/// Returns the keys of the reminders of the deadline that a change has ended. Earlier ones may have been sent for an
/// incident that was merged into this one.
fn ended_deadline_keys(engine: &IncidentEngine, incident: &Incident, entry: &HistoryEntry) -> Vec<String> {
    let (ChangeKind::DeadlineMet { deadline, subject, .. } | ChangeKind::DeadlineStopped { deadline, subject }) =
        &entry.change.kind
    else {
        return Vec::new();
    };
    let last = incident.deadlines.iter().rfind(|item| item.kind == *deadline && item.subject == *subject);
    let Some(ended) = last.filter(|item| !item.is_open()) else { return Vec::new() };
    let mut keys = Vec::new();
    let mut pending = vec![incident];
    while let Some(item) = pending.pop() {
        keys.extend(reminder_keys(item.id, ended));
        pending.extend(item.absorbed.iter().filter_map(|id| engine.get(*id)));
    }
    keys
}

fn reminder_keys(incident: IncidentId, deadline: &ReportingDeadline) -> impl Iterator<Item = String> {
    let page =
        move |mark| json!({"incident": incident, "clock": deadline.kind, "subject": deadline.subject, "mark": mark});
    ReminderMark::ALL.into_iter().filter_map(move |mark| reminder_key(&page(mark)))
}

/// Returns the incidents that were split off, and no longer exist because the split was undone.
fn undone_splits(incident: &Incident) -> impl Iterator<Item = IncidentId> {
    incident.history.iter().filter_map(|entry| match &entry.change.kind {
        ChangeKind::Split { into, .. } if entry.void.is_some() => Some(*into),
        _ => None,
    })
}
