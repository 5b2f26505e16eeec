//! Builds notifications from the platform's stored records: alerts, changes of incidents, and stored notifications.
//!
//! A shared alert has a second variant that belongs to the tenant it is about, so that this tenant's checks apply to
//! its delivery. Incidents have no second variant, because an incident of the platform may hold alerts about other
//! tenants.

use super::queue::SourceRecord;
use crate::incidents::cache::{IncidentCache, shared_with};
use crate::incidents::change_log::ChangeLogEntry;
use api::ApiResult;
use detection::Alert;
use incidents::{Change, ChangeKind, HistoryEntry, Incident, IncidentEngine};
use machine::command::RecordSelection;
use machine::control::platform::{self, JSON_FIELD};
use model::{FieldState, Value};
use pipeline::sink::{Notification, Topic};
use replica::Node;

/// The variants of one notification. A sink gets at most one of them.
struct NotificationVariants {
    primary: Notification,
    shared: Option<Notification>,
}

impl NotificationVariants {
    fn single(primary: Notification) -> Self {
        Self { primary, shared: None }
    }

    fn from_alert(alert: &Alert) -> Self {
        // The record has only the events that raised the alert, and none of a burst that followed.
        let shared = shared_with(alert, alert.events.len() as u64 + alert.events_left_out).map(|tenant| {
            let tenant_copy = Notification::from_alert(&Alert { tenant: tenant.into(), ..alert.clone() });
            Notification { key: format!("{}/shared", tenant_copy.key), ..tenant_copy }
        });
        Self { primary: Notification::from_alert(alert), shared }
    }

    fn choose(self, accepts: impl Fn(&Notification) -> bool) -> Option<Notification> {
        if accepts(&self.primary) {
            return Some(self.primary);
        }
        // The sink's filter must name the tenant. A sink whose filter merely excludes the platform's alerts gets
        // neither variant.
        self.shared.filter(|candidate| {
            accepts(candidate) && !accepts(&Notification { tenant: String::new(), ..candidate.clone() })
        })
    }

    /// Returns the variant that was chosen earlier, whatever the sink wants by now.
    fn choose_by_key(self, key: &str) -> Notification {
        self.shared.filter(|candidate| candidate.key == key).unwrap_or(self.primary)
    }
}

/// Returns the notifications about a new record that the sink wants.
pub(super) async fn from_entry(
    cache: &IncidentCache,
    entry: &ChangeLogEntry,
    accepts: impl Fn(&Notification) -> bool,
) -> ApiResult<Vec<Notification>> {
    let Some(json) = entry.text(JSON_FIELD) else { return Ok(Vec::new()) };
    let variants = from_json(cache, &SourceRecord { table: entry.table, key: entry.key.clone() }, json).await?;
    Ok(variants.into_iter().filter_map(|variants| variants.choose(&accepts)).collect())
}

/// Rebuilds a postponed or rejected notification, unless its record is gone.
pub(super) async fn from_source(
    cache: &IncidentCache,
    source: &SourceRecord,
    key: &str,
) -> ApiResult<Option<Notification>> {
    let selected = cache.node.platform_records(source.table, &RecordSelection::Key(source.key.clone()))?;
    let field = selected.records.first().and_then(|(_, record)| record.fields.get(&JSON_FIELD)).map(FieldState::value);
    let Some(Value::Text(json)) = field else { return Ok(None) };
    let variants = from_json(cache, source, &json).await?;
    Ok(variants.into_iter().map(|candidates| candidates.choose_by_key(key)).find(|candidate| candidate.key == key))
}

/// Converts a record into notifications. Logs and skips records that cannot be decoded, since retrying is useless.
async fn from_json(cache: &IncidentCache, source: &SourceRecord, json: &str) -> ApiResult<Vec<NotificationVariants>> {
    let node = &*cache.node;
    let log_decode_error = |error: &dyn std::fmt::Display| {
        tracing::error!(%error, key = source.key, "a record to notify about cannot be decoded");
    };
    match source.table {
        platform::ALERTS => {
            let alert = serde_json::from_str::<Alert>(json).inspect_err(|error| log_decode_error(error));
            Ok(alert.iter().map(NotificationVariants::from_alert).collect())
        }
        platform::INCIDENTS => {
            let Ok(change) = Change::decode(json.as_bytes()).inspect_err(|error| log_decode_error(error)) else {
                return Ok(Vec::new());
            };
            let mut state = cache.state.lock().await;
            let id = change.id();
            let engine = &*state.refresh_including(node, change.incident)?;
            let Some(incident) = engine.get(change.incident) else { return Ok(Vec::new()) };
            let Some(entry) = incident.history.iter().find(|entry| entry.id == id) else { return Ok(Vec::new()) };
            let mut variants = vec![incident_notification(node, engine, incident, entry)?];
            for other in indirectly_changed(engine, incident, entry) {
                let earlier = other
                    .history
                    .iter()
                    .filter(|candidate| candidate.change.effective_hlc() < entry.change.effective_hlc());
                let entry = HistoryEntry { revision: earlier.count() as u64 + 1, reopens: false, ..entry.clone() };
                variants.push(incident_notification(node, engine, other, &entry)?);
            }
            Ok(variants)
        }
        platform::NOTIFICATIONS => {
            let notification = serde_json::from_str(json).inspect_err(|error| log_decode_error(error));
            // A stored notification about access names people by their logins.
            let addressed = notification.ok().map(|notification: Notification| match notification.topic {
                Topic::Access => Notification { to: node.email_addresses(&notification.to), ..notification },
                _ => notification,
            });
            Ok(addressed.into_iter().map(NotificationVariants::single).collect())
        }
        _ => Ok(Vec::new()),
    }
}

/// Returns the incidents that a change ends or revives without being in their history: the other side of a merge.
fn indirectly_changed<'a>(
    engine: &'a IncidentEngine,
    incident: &'a Incident,
    entry: &'a HistoryEntry,
) -> Vec<&'a Incident> {
    let undone = |entry: &&'a HistoryEntry| match &entry.change.kind {
        ChangeKind::Undone { change } => incident.history.iter().find(|candidate| candidate.id == *change),
        _ => None,
    };
    let first = match std::iter::successors(Some(entry), undone).last().map(|entry| &entry.change.kind) {
        Some(ChangeKind::Merged { from }) => Some(*from),
        Some(ChangeKind::Acknowledged | ChangeKind::StatusSet { .. } | ChangeKind::Closed { .. }) => {
            incident.merged_into
        }
        _ => None,
    };
    let merged =
        std::iter::successors(first.and_then(|id| engine.get(id)), |candidate| engine.get(candidate.merged_into?));
    merged.take_while(|candidate| candidate.id != incident.id).collect()
}

/// Returns the notification of a change, with what a pager needs to know.
fn incident_notification(
    node: &Node,
    engine: &IncidentEngine,
    incident: &Incident,
    entry: &HistoryEntry,
) -> ApiResult<NotificationVariants> {
    let mut notification = Notification::from_incident(incident, entry);
    super::pager::add_pager_keys(node, engine, incident, entry, &mut notification)?;
    Ok(NotificationVariants::single(notification))
}

#[cfg(test)]
mod tests {
    use super::*;
    use detection::rules::TENANT_FIELD;
    use detection::{Entity, EntityKind, EventId, EventSummary, RuleReference, SemanticHash, Severity};

    const SHARED_TAG: &str = "holdfast.shared";

    /// Returns the variants of an alert of the platform with one event of each tenant.
    fn alert_variants(tag: &str, tenants: &[&str], group: Option<(&str, &str)>) -> NotificationVariants {
        let event = |(number, tenant): (u8, &&str)| EventSummary {
            id: EventId::from_bytes([number; 16]),
            time_ms: 1,
            class_uid: 0,
            activity_id: 0,
            text: String::new(),
            entities: [Entity { kind: EntityKind::Tenant, name: (*tenant).into() }].into(),
        };
        let semantic_hash = SemanticHash::from_bytes([1; 32]);
        let rule = RuleReference { id: "r".into(), title: "Toll fraud".into(), semantic_hash, tags: vec![tag.into()] };
        let key = group.into_iter().map(|(field, value)| (field.to_owned(), value.to_owned())).collect();
        NotificationVariants::from_alert(&Alert::new(
            "platform".into(),
            rule,
            Severity::High,
            key,
            (0_u8..).zip(tenants).map(event),
        ))
    }

    #[test]
    fn tenant_sink_receives_only_alerts_shared_with_that_tenant() {
        let is_delivered =
            |variants: NotificationVariants| variants.choose(|candidate| candidate.tenant == "acme").is_some();
        assert!(is_delivered(alert_variants(SHARED_TAG, &["acme"], None)));
        assert!(is_delivered(alert_variants(SHARED_TAG, &["acme", "acme"], Some((TENANT_FIELD, "acme")))));
        assert!(!is_delivered(alert_variants("other", &["acme"], None)));
        assert!(!is_delivered(alert_variants(SHARED_TAG, &["bolt"], None)));
        assert!(!is_delivered(alert_variants(SHARED_TAG, &["acme", "bolt"], None)));
        assert!(!is_delivered(alert_variants(SHARED_TAG, &["acme"], Some(("src_endpoint.ip", "192.0.2.9")))));
    }

    #[test]
    fn cross_tenant_sink_receives_shared_alert_under_platform_tenant() {
        assert_eq!(alert_variants(SHARED_TAG, &["acme"], None).choose(|_| true).unwrap().tenant, "platform");
        assert_eq!(
            alert_variants(SHARED_TAG, &["acme"], None).choose(|candidate| candidate.tenant != "platform"),
            None
        );
    }

    #[test]
    fn retried_notification_keeps_tenant_of_first_attempt() {
        for tenant in ["acme", "platform"] {
            let first =
                alert_variants(SHARED_TAG, &["acme"], None).choose(|candidate| candidate.tenant == tenant).unwrap();
            assert_eq!(alert_variants(SHARED_TAG, &["acme"], None).choose_by_key(&first.key), first);
        }
    }
}
