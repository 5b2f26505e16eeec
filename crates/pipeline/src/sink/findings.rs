//! Notifications of alerts and incidents in OCSF: Detection Finding (2004) and Incident Finding (2005).
//!
//! Pure: the same change always gives the same notification, including its key.

use super::{Notification, Topic};
use detection::{Alert, Entity, EntityKind, EventSummary, Severity};
use events::normalise::OCSF_VERSION;
use incidents::{AlertSummary, ChangeKind, HistoryEntry, Incident, LifecycleStatus};
use serde_json::{Value, json};
use std::sync::Arc;

/// The maximum number of events in a notification. The total count is included.
pub const EVENTS_LISTED_MAX: usize = 50;

pub const fn severity_id(severity: Severity) -> u32 {
    match severity {
        Severity::Informational => 1,
        Severity::Low => 2,
        Severity::Medium => 3,
        Severity::High => 4,
        Severity::Critical => 5,
    }
}

impl Notification {
    pub fn from_alert(alert: &Alert) -> Self {
        let listed = &alert.events[..alert.events.len().min(EVENTS_LISTED_MAX)];
        let mut body = base_finding(2004, 1, alert.last_ms, alert.severity, &alert.tenant);
        body["finding_info"] = json!({
            "uid": alert.id.to_string(),
            "title": alert.rule.title,
            "analytic": { "uid": alert.rule.id, "name": alert.rule.title, "type_id": 1, "type": "Rule" },
            "first_seen_time": alert.first_ms,
            "last_seen_time": alert.last_ms,
            "types": alert.rule.tags,
        });
        body["count"] = alert.events.len().into();
        body["evidences"] = evidences(listed);
        body["observables"] = alert.entities.iter().map(to_observable).collect();
        body["unmapped"] = json!({ "group_key": alert.group_key, "late": alert.late });
        Self {
            key: format!("alert/{}", alert.id),
            topic: Topic::Alert,
            tenant: alert.tenant.to_string(),
            at_ms: alert.last_ms,
            severity: alert.severity,
            subject: alert.rule.title.to_string(),
            to: Vec::new(),
            body: body.to_string(),
        }
    }

    pub fn from_incident(incident: &Incident, change: &HistoryEntry) -> Self {
        let at_ms = change.change.at_ms();
        // OCSF activities: 1 is Create, 2 Update, 3 Close.
        let activity_id = match (change.revision, incident.status) {
            (1, _) => 1,
            (_, LifecycleStatus::Closed) => 3,
            _ => 2,
        };
        let listed = &incident.events[..incident.events.len().min(EVENTS_LISTED_MAX)];
        let mut body = base_finding(2005, activity_id, at_ms, incident.severity, &incident.tenant);
        body["finding_info_list"] = incident
            .alerts
            .iter()
            .map(|(id, alert_summary)| alert_finding_info(&id.to_string(), alert_summary))
            .collect();
        body["desc"] = json!(incident.title);
        body["status_id"] = incident.status.ocsf_id().into();
        body["status"] = json!(incident.status);
        body["start_time"] = incident.first_ms.into();
        body["end_time"] = incident.last_ms.into();
        body["observables"] = incident.entities.iter().map(to_observable).collect();
        // OCSF requires one of the two.
        match &incident.assignee {
            Some(assignee) => body["assignee"] = json!({ "name": assignee }),
            None => body["assignee_group"] = json!({ "name": "unassigned" }),
        }
        // Fields that OCSF does not define.
        body["unmapped"] = json!({
            "incident": incident.id.to_string(),
            "revision": change.revision,
            "merged_into": incident.merged_into.map(|id| id.to_string()),
            "event_count": incident.events.len(),
            "events": evidences(listed),
            "change": change,
            "news": notable_change(incident, change),
        });
        Self {
            key: format!("incident/{}/{}", incident.id, change.id),
            topic: Topic::Incident,
            tenant: incident.tenant.to_string(),
            at_ms,
            severity: incident.severity,
            subject: incident.title.to_string(),
            to: Vec::new(),
            body: body.to_string(),
        }
    }
}

/// Names a change that people should be notified of. Returns `None` for any other, such as a further alert or a
/// comment.
fn notable_change(incident: &Incident, change: &HistoryEntry) -> Option<&'static str> {
    match &change.change.kind {
        _ if change.void.is_some() => None,
        _ if change.reopens => Some("reopened"),
        ChangeKind::Opened { .. } => Some("opened"),
        ChangeKind::AlertJoined { summary: alert_summary, .. } => {
            let earlier = incident.history.iter().take_while(|entry| entry.id != change.id);
            let earlier_severities =
                earlier.filter(|entry| entry.void.is_none()).filter_map(|entry| match &entry.change.kind {
                    ChangeKind::Opened { summary: alert_summary, .. }
                    | ChangeKind::AlertJoined { summary: alert_summary, .. } => Some(alert_summary.severity),
                    _ => None,
                });
            // A notification carries the incident's current severity. If a later change has raised the severity
            // further, reporting this rise too would send a duplicate.
            let sets_severity = incident.severity_set.is_none() && alert_summary.severity == incident.severity;
            (sets_severity && earlier_severities.max() < Some(alert_summary.severity)).then_some("severity raised")
        }
        ChangeKind::SeveritySet { .. } => Some("severity changed"),
        ChangeKind::Acknowledged => Some("acknowledged"),
        ChangeKind::StatusSet { .. } | ChangeKind::Closed { .. } => Some("status changed"),
        ChangeKind::Assigned { .. } | ChangeKind::Unassigned => Some("assignee changed"),
        // These move alerts, and with them severity and status.
        ChangeKind::Merged { .. } | ChangeKind::Split { .. } | ChangeKind::Undone { .. } => Some("regrouped"),
        _ => None,
    }
}

/// Returns the fields that all findings have.
fn base_finding(class_uid: u32, activity_id: u32, time_ms: u64, severity: Severity, tenant: &str) -> Value {
    json!({
        "class_uid": class_uid,
        "category_uid": 2,
        "activity_id": activity_id,
        "type_uid": class_uid * 100 + activity_id,
        "time": time_ms,
        "severity_id": severity_id(severity),
        "severity": severity,
        "metadata": {
            "version": OCSF_VERSION,
            "product": { "name": "Holdfast", "vendor_name": "Holdfast" },
            "tenant_uid": tenant,
        },
    })
}

fn alert_finding_info(id: &str, alert_summary: &AlertSummary) -> Value {
    json!({
        "uid": id,
        "title": alert_summary.title,
        "analytic": { "uid": alert_summary.rule, "name": alert_summary.title, "type_id": 1, "type": "Rule" },
        "first_seen_time": alert_summary.first_ms,
        "last_seen_time": alert_summary.last_ms,
        "types": alert_summary.tags,
    })
}

fn evidences(events: &[Arc<EventSummary>]) -> Value {
    let evidence = |event: &Arc<EventSummary>| {
        json!({
            "data": {
                "uid": event.id.to_string(),
                "time": event.time_ms,
                "class_uid": event.class_uid,
                "activity_id": event.activity_id,
                "text": event.text,
            },
        })
    };
    events.iter().map(evidence).collect()
}

/// Converts an entity into an OCSF observable. Types: 1 is Hostname, 2 IP Address, 4 User Name, 99 Other.
fn to_observable(entity: &Entity) -> Value {
    let (type_id, name) = match entity.kind {
        EntityKind::User => (4, "user.name"),
        EntityKind::Address => match entity.name.parse::<std::net::IpAddr>() {
            Ok(_) => (2, "src_endpoint.ip"),
            Err(_) => (1, "src_endpoint.name"),
        },
        EntityKind::Host => (1, "device.hostname"),
        EntityKind::Session => (99, "session.uid"),
        EntityKind::Tenant => (99, "metadata.tenant_uid"),
        EntityKind::Node => (99, "unmapped.node"),
        EntityKind::Region => (99, "cloud.region"),
        EntityKind::Badge => (99, "unmapped.badge"),
        EntityKind::Number => (99, "call.number"),
    };
    json!({ "name": name, "type_id": type_id, "value": entity.name })
}
