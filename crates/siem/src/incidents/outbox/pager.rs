//! Adds deduplication keys for pager services to the notifications of incidents. A pager keeps one alert open for each
//! key, until a notification resolves that key.

use super::page::PAGE;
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
pub(super) fn add_keys(
    node: &Node,
    engine: &IncidentEngine,
    incident: &Incident,
    entry: &HistoryEntry,
    notification: &mut Notification,
) -> ApiResult<()> {
    let mut body: Value = serde_json::from_str(&notification.body).unwrap_or_default();
    let has_news = body["unmapped"]["news"].is_string();
    let is_restored = entry.change.incident != incident.id && matches!(entry.change.kind, ChangeKind::Undone { .. });
    let names_steps = has_news && (is_restored || EscalationState::from_incident(incident).stop_reason.is_some());
    let parts = Vec::from_iter(undone_parts(incident).filter(|_| has_news));
    let mut steps = BTreeSet::new();
    for id in incident.notified.iter().filter(|_| names_steps || !parts.is_empty()) {
        let page = node.json_record::<Notification>(platform::NOTIFICATIONS, &format!("{PAGE}{id}"))?;
        steps.extend(page.map(|(_, page)| dedup_key(&page)));
    }
    let mut ended = BTreeSet::from_iter(of_ended_deadline(engine, incident, entry));
    // After a split is undone, the original incident has the pages and deadlines of the split-off one.
    for part in parts {
        let key = format!("incident/{part}");
        ended.extend(steps.extract_if(.., |step| step.starts_with(&key)));
        ended.extend(incident.deadlines.iter().flat_map(|clock| reminders(part, clock)));
        ended.insert(key);
    }
    if !names_steps && ended.is_empty() {
        return Ok(());
    }
    if names_steps {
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
fn of_ended_deadline(engine: &IncidentEngine, incident: &Incident, entry: &HistoryEntry) -> Vec<String> {
    let (ChangeKind::DeadlineMet { deadline: clock, subject, .. }
    | ChangeKind::DeadlineStopped { deadline: clock, subject }) = &entry.change.kind
    else {
        return Vec::new();
    };
    let last = incident.deadlines.iter().rfind(|one| one.kind == *clock && one.subject == *subject);
    let Some(ended) = last.filter(|one| !one.is_open()) else { return Vec::new() };
    let mut keys = Vec::new();
    let mut waiting = vec![incident];
    while let Some(one) = waiting.pop() {
        keys.extend(reminders(one.id, ended));
        waiting.extend(one.absorbed.iter().filter_map(|id| engine.get(*id)));
    }
    keys
}

fn reminders(incident: IncidentId, clock: &ReportingDeadline) -> impl Iterator<Item = String> {
    let page = move |mark| json!({"incident": incident, "clock": clock.kind, "subject": clock.subject, "mark": mark});
    ReminderMark::ALL.into_iter().filter_map(move |mark| reminder_key(&page(mark)))
}

/// Returns the incidents that were split off, and no longer exist because the split was undone.
fn undone_parts(incident: &Incident) -> impl Iterator<Item = IncidentId> {
    incident.history.iter().filter_map(|entry| match &entry.change.kind {
        ChangeKind::Split { into, .. } if entry.void.is_some() => Some(*into),
        _ => None,
    })
}
