//! Builds notifications from the platform's stored records: alerts, changes of incidents, and stored notifications.
//!
//! A shared alert has a second variant, as an alert of the tenant that it is about, so that this tenant's checks apply
//! to its delivery. An incident has none: one of the platform may hold alerts about other tenants.

use super::queue::Source;
use crate::incidents::cache::{Cache, shared_with};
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
struct Forms {
    own: Notification,
    shared: Option<Notification>,
}

impl Forms {
    fn only(own: Notification) -> Self {
        Self { own, shared: None }
    }

    fn of_alert(alert: &Alert) -> Self {
        // The record has only the events that raised the alert, and none of a burst that followed.
        let shared = shared_with(alert, alert.events.len() as u64 + alert.events_left_out).map(|tenant| {
            let theirs = Notification::from_alert(&Alert { tenant: tenant.into(), ..alert.clone() });
            Notification { key: format!("{}/shared", theirs.key), ..theirs }
        });
        Self { own: Notification::from_alert(alert), shared }
    }

    fn wanted(self, wants: impl Fn(&Notification) -> bool) -> Option<Notification> {
        if wants(&self.own) {
            return Some(self.own);
        }
        // The sink must have chosen the tenant by name. One that only leaves out the platform's alerts gets none.
        self.shared.filter(|one| wants(one) && !wants(&Notification { tenant: String::new(), ..one.clone() }))
    }

    /// Returns the variant that was chosen earlier, whatever the sink wants by now.
    fn with_key(self, key: &str) -> Notification {
        self.shared.filter(|one| one.key == key).unwrap_or(self.own)
    }
}

/// Returns the notifications about a new record that the sink wants.
pub(super) async fn from_entry(
    cache: &Cache,
    entry: &ChangeLogEntry,
    wants: impl Fn(&Notification) -> bool,
) -> ApiResult<Vec<Notification>> {
    let Some(json) = entry.text(JSON_FIELD) else { return Ok(Vec::new()) };
    let forms = from_json(cache, &Source { table: entry.table, key: entry.key.clone() }, json).await?;
    Ok(forms.into_iter().filter_map(|forms| forms.wanted(&wants)).collect())
}

/// Rebuilds a postponed or rejected notification, unless its record is gone.
pub(super) async fn from_source(cache: &Cache, source: &Source, key: &str) -> ApiResult<Option<Notification>> {
    let found = cache.node.platform_records(source.table, &RecordSelection::Key(source.key.clone()))?;
    let field = found.records.first().and_then(|(_, record)| record.fields.get(&JSON_FIELD)).map(FieldState::value);
    let Some(Value::Text(json)) = field else { return Ok(None) };
    let all = from_json(cache, source, &json).await?;
    Ok(all.into_iter().map(|forms| forms.with_key(key)).find(|one| one.key == key))
}

/// Converts a record into notifications. Logs and skips records that cannot be decoded, since retrying is useless.
async fn from_json(cache: &Cache, source: &Source, json: &str) -> ApiResult<Vec<Forms>> {
    let node = &*cache.node;
    let unreadable = |error: &dyn std::fmt::Display| {
        tracing::error!(%error, key = source.key, "a record to notify about cannot be decoded");
    };
    match source.table {
        platform::ALERTS => {
            let alert = serde_json::from_str::<Alert>(json).inspect_err(|error| unreadable(error));
            Ok(alert.iter().map(Forms::of_alert).collect())
        }
        platform::INCIDENTS => {
            let Ok(change) = Change::decode(json.as_bytes()).inspect_err(|error| unreadable(error)) else {
                return Ok(Vec::new());
            };
            let mut state = cache.state.lock().await;
            let id = change.id();
            let engine = &*state.refresh_with(node, change.incident)?;
            let Some(incident) = engine.get(change.incident) else { return Ok(Vec::new()) };
            let Some(entry) = incident.history.iter().find(|entry| entry.id == id) else { return Ok(Vec::new()) };
            let mut all = vec![of_incident(node, engine, incident, entry)?];
            for other in also_changed(engine, incident, entry) {
                let earlier =
                    other.history.iter().filter(|one| one.change.effective_hlc() < entry.change.effective_hlc());
                let entry = HistoryEntry { revision: earlier.count() as u64 + 1, reopens: false, ..entry.clone() };
                all.push(of_incident(node, engine, other, &entry)?);
            }
            Ok(all)
        }
        platform::NOTIFICATIONS => {
            let notification = serde_json::from_str(json).inspect_err(|error| unreadable(error));
            // A stored notification about access names people by their logins.
            let addressed = notification.ok().map(|notification: Notification| match notification.topic {
                Topic::Access => Notification { to: node.email_addresses(&notification.to), ..notification },
                _ => notification,
            });
            Ok(addressed.into_iter().map(Forms::only).collect())
        }
        _ => Ok(Vec::new()),
    }
}

/// Returns the incidents that a change ends or revives without being in their history: the other side of a merge.
fn also_changed<'a>(engine: &'a IncidentEngine, incident: &'a Incident, entry: &'a HistoryEntry) -> Vec<&'a Incident> {
    let undone = |entry: &&'a HistoryEntry| match &entry.change.kind {
        ChangeKind::Undone { change } => incident.history.iter().find(|one| one.id == *change),
        _ => None,
    };
    let first = match std::iter::successors(Some(entry), undone).last().map(|entry| &entry.change.kind) {
        Some(ChangeKind::Merged { from }) => Some(*from),
        Some(ChangeKind::Acknowledged | ChangeKind::StatusSet { .. } | ChangeKind::Closed { .. }) => {
            incident.merged_into
        }
        _ => None,
    };
    let merged = std::iter::successors(first.and_then(|id| engine.get(id)), |one| engine.get(one.merged_into?));
    merged.take_while(|one| one.id != incident.id).collect()
}

/// Returns the notification of a change, with what a pager needs to know.
fn of_incident(node: &Node, engine: &IncidentEngine, incident: &Incident, entry: &HistoryEntry) -> ApiResult<Forms> {
    let mut notification = Notification::from_incident(incident, entry);
    super::pager::add_keys(node, engine, incident, entry, &mut notification)?;
    Ok(Forms::only(notification))
}

#[cfg(test)]
mod tests {
    use super::*;
    use detection::rules::TENANT_FIELD;
    use detection::{Entity, EntityKind, EventId, EventSummary, RuleReference, SemanticHash, Severity};

    const SHARED: &str = "holdfast.shared";

    /// Returns the variants of an alert of the platform with one event of each tenant.
    fn forms(tag: &str, tenants: &[&str], group: Option<(&str, &str)>) -> Forms {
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
        Forms::of_alert(&Alert::new("platform".into(), rule, Severity::High, key, (0_u8..).zip(tenants).map(event)))
    }

    #[test]
    fn a_sink_for_a_tenant_gets_the_shared_alerts_that_are_about_it_alone() {
        let got = |forms: Forms| forms.wanted(|one| one.tenant == "acme").is_some();
        assert!(got(forms(SHARED, &["acme"], None)));
        assert!(got(forms(SHARED, &["acme", "acme"], Some((TENANT_FIELD, "acme")))));
        assert!(!got(forms("other", &["acme"], None)));
        assert!(!got(forms(SHARED, &["bolt"], None)));
        assert!(!got(forms(SHARED, &["acme", "bolt"], None)));
        assert!(!got(forms(SHARED, &["acme"], Some(("src_endpoint.ip", "192.0.2.9")))));
    }

    #[test]
    fn a_sink_that_names_no_tenant_gets_a_shared_alert_only_as_the_platforms() {
        assert_eq!(forms(SHARED, &["acme"], None).wanted(|_| true).unwrap().tenant, "platform");
        assert_eq!(forms(SHARED, &["acme"], None).wanted(|one| one.tenant != "platform"), None);
    }

    #[test]
    fn a_retry_has_the_tenant_of_the_first_attempt() {
        for tenant in ["acme", "platform"] {
            let first = forms(SHARED, &["acme"], None).wanted(|one| one.tenant == tenant).unwrap();
            assert_eq!(forms(SHARED, &["acme"], None).with_key(&first.key), first);
        }
    }
}
