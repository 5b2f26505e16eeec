//! The platform's own audit events as OCSF.
//!
//! `api.operation` always holds the action and `actor.user.name` the actor. Authentication events also have
//! `user.name`.

use super::draft::{EventDraft, OTHER_ACTIVITY};
use super::ocsf::{OCSF_VERSION, UNKNOWN, class, class_category};
use crate::event::{LogSource, RejectReason};
use crate::source::audit::{self, AuditEvent, CowStr};
use serde::Serialize;
use serde_json::Value;
use std::collections::BTreeSet;

/// The service of the platform's audit events, for rules' `logsource`.
pub const SERVICE: &str = "audit";
/// OCSF's number for non-relational databases.
pub const DATABASE_TYPE: u32 = 6;

const FIELD_COUNT: usize = 38;

/// The fields of an audit event, borrowed from it and ordered by name. This is much cheaper to build than
/// [`crate::Event::fields`], which matters because every node processes such an event for every request.
pub struct AuditFields<'a> {
    pub class_uid: u32,
    pub activity_id: u32,
    pub severity_id: u32,
    fields: [(&'static str, Option<FieldValue<'a>>); FIELD_COUNT],
}

#[derive(Clone, Copy, Serialize)]
#[serde(untagged)]
enum FieldValue<'a> {
    Text(&'a str),
    Number(u64),
    List(&'a [CowStr<'a>]),
    /// A list of one item.
    SingletonList([&'a str; 1]),
}

impl<'a> AuditFields<'a> {
    pub fn new(event: &'a AuditEvent<'a>) -> Self {
        let failed = audit::has_failed(&event.outcome).unwrap_or(true);
        let (class_uid, activity_id) = action_class(&event.action);
        let severity_id = action_severity(&event.action, failed);
        let text = |text: &'a str| (!text.is_empty()).then_some(FieldValue::Text(text));
        let optional = |value: &'a Option<CowStr<'a>>| value.as_deref().and_then(text);
        let number = |number: u32| Some(FieldValue::Number(number.into()));
        let field_list = (!event.fields.is_empty()).then_some(FieldValue::List(&event.fields));
        // `None` if the class has no target user; `Some(None)` if it requires one and the event names none.
        let user = match class_uid {
            class::AUTHENTICATION => Some(optional(&event.user)),
            // The last segment of the resource names the account.
            class::ACCOUNT_CHANGE | class::USER_ACCESS => {
                Some(event.resource.as_deref().and_then(|resource| text(resource.rsplit('/').next()?)))
            }
            _ => None,
        };
        let address = optional(&event.address);
        let product_name = text("Holdfast");
        let fields = [
            ("activity_id", number(activity_id)),
            ("actor.app_name", product_name),
            ("actor.session.uid", optional(&event.session)),
            ("actor.user.name", optional(&event.user)),
            ("actor.user.type", optional(&event.user_type)),
            ("api.operation", text(&event.action)),
            ("api.request.uid", optional(&event.request_id)),
            ("category_uid", number(class_category(class_uid))),
            ("class_uid", number(class_uid)),
            ("cloud.provider", text(UNKNOWN)),
            ("cloud.region", text(&event.region)),
            ("count", event.count.map(FieldValue::Number)),
            ("database.name", product_name),
            ("database.type_id", number(DATABASE_TYPE)),
            ("metadata.log_name", text(SERVICE)),
            ("metadata.product.name", product_name),
            ("metadata.tenant_uid", optional(&event.tenant)),
            ("metadata.version", text(OCSF_VERSION)),
            (
                "privileges",
                (class_uid == class::USER_ACCESS).then(|| field_list.unwrap_or(FieldValue::SingletonList([UNKNOWN]))),
            ),
            ("resources.name", optional(&event.resource)),
            ("service.name", product_name),
            ("session.uid", optional(&event.session).filter(|_| class_uid == class::AUTHENTICATION)),
            ("severity_id", number(severity_id)),
            ("src_endpoint.ip", address),
            ("src_endpoint.location.country", optional(&event.country)),
            ("src_endpoint.name", address),
            // Without an address, the platform itself performed the action.
            ("src_endpoint.svc_name", product_name.filter(|_| address.is_none())),
            ("status", text(if failed { "Failure" } else { "Success" })),
            ("status_detail", optional(&event.reason)),
            ("status_id", number(if failed { 2 } else { 1 })),
            ("time", Some(FieldValue::Number(event.time_ms))),
            ("type_uid", number(class_uid * 100 + activity_id)),
            ("unmapped.detail_digest", optional(&event.detail_digest)),
            ("unmapped.fields", field_list),
            ("unmapped.group", Some(FieldValue::Number(event.group))),
            ("unmapped.node", text(&event.node)),
            ("user.name", user.flatten()),
            ("user.uid", text(UNKNOWN).filter(|_| matches!(user, Some(None)))),
        ];
        Self { class_uid, activity_id, severity_id, fields }
    }

    /// Returns a field if it is a text.
    pub fn text(&self, name: &str) -> Option<&'a str> {
        match self.fields.iter().find(|(field_name, _)| *field_name == name)?.1? {
            FieldValue::Text(text) => Some(text),
            _ => None,
        }
    }

    /// Appends the same JSON as [`crate::Event::fields`] has.
    pub fn write_json(&self, json: &mut Vec<u8>) {
        for (index, (name, field)) in self.iter().enumerate() {
            // The names need no escapes.
            json.extend_from_slice(if index == 0 { b"{\"" } else { b",\"" });
            json.extend_from_slice(name.as_bytes());
            json.extend_from_slice(b"\":");
            serde_json::to_writer(&mut *json, &field).expect("fields have a JSON form");
        }
        json.push(b'}');
    }

    fn iter(&self) -> impl Iterator<Item = (&'static str, FieldValue<'a>)> {
        self.fields.iter().filter_map(|(name, field)| Some((*name, (*field)?)))
    }
}

impl From<FieldValue<'_>> for Value {
    fn from(field: FieldValue<'_>) -> Self {
        match field {
            FieldValue::Text(text) => text.into(),
            FieldValue::Number(number) => number.into(),
            FieldValue::List(list) => list.iter().map(|text| &**text).collect(),
            FieldValue::SingletonList(singleton) => singleton.into(),
        }
    }
}

pub(super) fn to_draft(bytes: &[u8]) -> Result<EventDraft, RejectReason> {
    let event = audit::parse(bytes)?;
    let audit_fields = AuditFields::new(&event);
    let mut fields = Vec::with_capacity(FIELD_COUNT);
    fields.extend(audit_fields.iter().map(|(name, field)| (name.to_owned(), field.into())));
    Ok(EventDraft {
        time_ms: event.time_ms,
        class_uid: audit_fields.class_uid,
        activity_id: audit_fields.activity_id,
        severity_id: audit_fields.severity_id,
        logsource: LogSource {
            product: Some(super::ocsf::OWN_PRODUCT.into()),
            services: vec![SERVICE.into()],
            ..LogSource::default()
        },
        fields: fields.into_iter().collect(),
        // Empty, so that rules give the same result as on the fast path for audit events, which has no containers.
        containers: Some(BTreeSet::new()),
        ..EventDraft::default()
    })
}

/// Returns the OCSF severity of an action.
pub fn action_severity(action: &str, failed: bool) -> u32 {
    match (action, failed) {
        ("denied" | "session.refused", _) => 3,
        (_, true) => 2,
        (_, false) => 1,
    }
}

/// Returns the OCSF class of an action, and the `activity_id` that OCSF defines for it within that class.
pub fn action_class(action: &str) -> (u32, u32) {
    let (object, verb) = action.split_once('.').unwrap_or((action, ""));
    match (object, verb) {
        ("login", _) => (class::AUTHENTICATION, 1),
        ("logout", _) | ("session", "end") => (class::AUTHENTICATION, 2),
        ("session", _) => (class::AUTHENTICATION, OTHER_ACTIVITY),
        ("user", "create") => (class::ACCOUNT_CHANGE, 1),
        ("user", "enable") => (class::ACCOUNT_CHANGE, 2),
        ("user", "password") => (class::ACCOUNT_CHANGE, 3),
        ("user", "recover") => (class::ACCOUNT_CHANGE, 4),
        ("user", "disable") => (class::ACCOUNT_CHANGE, 5),
        ("user", "delete") => (class::ACCOUNT_CHANGE, 6),
        ("user", "factor") => (class::ACCOUNT_CHANGE, 10),
        ("user", "lock") => (class::ACCOUNT_CHANGE, 9),
        ("user", "unlock") => (class::ACCOUNT_CHANGE, 12),
        ("user", _) => (class::ACCOUNT_CHANGE, OTHER_ACTIVITY),
        ("program", "create") => (class::ACCOUNT_CHANGE, 1),
        ("program", "secret") => (class::ACCOUNT_CHANGE, 3),
        ("program", _) => (class::ACCOUNT_CHANGE, OTHER_ACTIVITY),
        ("role", "grant") => (class::USER_ACCESS, 1),
        ("role", "revoke") => (class::USER_ACCESS, 2),
        ("role", _) => (class::USER_ACCESS, OTHER_ACTIVITY),
        ("record", "view" | "read") => (class::DATASTORE, 1),
        ("record", "put" | "patch") => (class::DATASTORE, 2),
        ("record", "query" | "list") => (class::DATASTORE, 4),
        ("record", "delete") => (class::DATASTORE, 7),
        ("recording", "listen" | "view") => (class::DATASTORE, 1),
        ("recording", "lock" | "unlock") => (class::DATASTORE, 2),
        ("recording", "put" | "upload") => (class::DATASTORE, 5),
        ("recording", "delete" | "purge") => (class::DATASTORE, 7),
        ("recording", "list") => (class::DATASTORE, 8),
        ("record" | "recording", _) => (class::DATASTORE, OTHER_ACTIVITY),
        ("proposal", "approve" | "refuse" | "done") | ("strict", _) => (class::API_ACTIVITY, 3),
        ("transaction", _) => (class::DATASTORE, 5),
        (_, "create" | "put" | "open") => (class::API_ACTIVITY, 1),
        (_, "view" | "read" | "list" | "verify") => (class::API_ACTIVITY, 2),
        (_, "update" | "patch") => (class::API_ACTIVITY, 3),
        (_, "delete") => (class::API_ACTIVITY, 4),
        _ => (class::API_ACTIVITY, OTHER_ACTIVITY),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn audited_failed_login_maps_to_ocsf_authentication_failure() {
        let event = json!({"time_ms": 5, "region": "eu", "node": "eu-1", "group": 0, "action": "login.failed",
            "outcome": "failure", "reason": "password", "tenant": "acme", "user": "ann", "session": null,
            "address": "203.0.113.9", "resource": null, "fields": [], "request_id": null, "detail_digest": null});
        let draft = to_draft(event.to_string().as_bytes()).unwrap();
        assert_eq!((draft.class_uid, draft.activity_id, draft.time_ms), (3002, 1, 5));
        assert_eq!(draft.fields["user.name"], "ann");
        assert_eq!(draft.fields["src_endpoint.ip"], "203.0.113.9");
        assert_eq!(draft.fields["status_id"], 2);
    }

    #[test]
    fn audit_actions_map_to_ocsf_classes() {
        for (action, expected) in [
            ("session.end", (3002, 2)),
            ("user.recover", (3001, 4)),
            ("program.orphaned", (3001, OTHER_ACTIVITY)),
            ("proposal.open", (6003, 1)),
            ("proposal.approve", (6003, 3)),
            ("strict.disable", (6003, 3)),
            ("access.bypass", (6003, OTHER_ACTIVITY)),
            ("access.setup", (6003, OTHER_ACTIVITY)),
            ("recording.listen", (6005, 1)),
            ("recording.purge", (6005, 7)),
            ("recording.damage", (6005, OTHER_ACTIVITY)),
        ] {
            assert_eq!(action_class(action), expected, "{action}");
        }
    }

    #[test]
    fn audit_event_without_action_is_rejected() {
        let reason = to_draft(br#"{"time_ms":1,"outcome":"success"}"#).unwrap_err();
        assert_eq!(reason, RejectReason::BadField { field: "action".to_owned() });
    }
}
