//! Logins, API calls and connections in OCSF's names, as the parsers of clouds, sensors and devices report them.

use crate::normalise::draft::{EventDraft, LOGON, OTHER_ACTIVITY};
use crate::normalise::ocsf::{OCSF_VERSION, UNKNOWN, class};
use std::net::IpAddr;

/// The words in the names of operations, for each activity of OCSF's API Activity class.
const VERBS: [(u32, &[&str]); 4] = [
    (4, &["delete", "remove"]),
    (1, &["create", "insert", "add"]),
    (3, &["update", "patch", "modify", "write", "put"]),
    (2, &["get", "list", "describe", "read", "watch"]),
];

/// Something that a user did. Each part is missing if the event does not carry it.
#[derive(Default)]
pub(super) struct UserAction {
    pub(super) user: Option<String>,
    pub(super) address: Option<String>,
    pub(super) operation: Option<String>,
    pub(super) resource: Option<String>,
    pub(super) has_succeeded: Option<bool>,
    /// The reason for the outcome.
    pub(super) detail: Option<String>,
}

impl UserAction {
    /// Sets the fields, and leaves the class as it is.
    pub(super) fn write_fields(&self, draft: &mut EventDraft) {
        draft.add_text("user.name", self.user.as_deref());
        draft.set_origin(self.address.as_deref());
        draft.add_text("api.operation", self.operation.as_deref());
        if let Some(has_succeeded) = self.has_succeeded {
            draft.set_outcome(has_succeeded);
        }
        if self.has_succeeded != Some(true) {
            draft.add_text("status_detail", self.detail.as_deref());
        }
    }

    /// Writes a login. It counts as an attempt only if it has an outcome and `is_attempt` is set, which callers clear
    /// if another event reports the same attempt or no secret was tried.
    pub(super) fn write_login(&self, draft: &mut EventDraft, service: &str, is_attempt: bool) {
        let is_counted = is_attempt && self.has_succeeded.is_some();
        draft.classify(class::AUTHENTICATION, if is_counted { LOGON } else { OTHER_ACTIVITY });
        self.write_fields(draft);
        draft.set_user(None);
        draft.add_text("service.name", Some(service));
    }

    /// Writes an API call, with the user as its actor.
    pub(super) fn write_api_call(&self, draft: &mut EventDraft) {
        let operation = self.operation.as_deref().unwrap_or(UNKNOWN);
        let verb = operation.rsplit(['.', '/']).next().unwrap_or_default().to_ascii_lowercase();
        let activity = VERBS.iter().find(|(_, words)| words.iter().any(|word| verb.starts_with(*word)));
        draft.classify(class::API_ACTIVITY, activity.map_or(OTHER_ACTIVITY, |(activity_id, _)| *activity_id));
        self.write_fields(draft);
        draft.add_text("api.operation", Some(operation));
        draft.add_text("resources.name", self.resource.as_deref());
        match self.user.as_deref() {
            Some(user) => draft.add_text("actor.user.name", Some(user)),
            None => draft.add_text("actor.user.uid", Some(UNKNOWN)),
        }
        // Clouds name their own services in place of an address. As addresses these would join unrelated alerts.
        if !draft.fields.contains_key("src_endpoint.ip") {
            match draft.fields.remove("src_endpoint.name") {
                Some(service) => draft.set("src_endpoint.svc_name", service),
                None => draft.add_text("src_endpoint.uid", Some(UNKNOWN)),
            }
        }
    }
}

/// One end of a connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct NetworkEndpoint {
    pub(super) address: IpAddr,
    pub(super) port: Option<u16>,
}

impl NetworkEndpoint {
    /// Reads an endpoint from the fields with these names.
    pub(super) fn from_fields(draft: &EventDraft, address_field: &str, port: &str) -> Option<Self> {
        let port = super::fields::first_text(draft, &[port]).and_then(|port| port.parse().ok());
        Some(Self { address: draft.get_text(address_field)?.parse().ok()?, port })
    }

    pub(super) fn write(self, draft: &mut EventDraft, prefix: &str) {
        draft.add_text(&format!("{prefix}.ip"), Some(&self.address.to_canonical().to_string()));
        if let Some(port) = self.port {
            draft.set(&format!("{prefix}.port"), port);
        }
    }
}

/// Writes a connection. `action` is the verdict of the firewall or sensor, such as `allow` or `drop`.
pub(super) fn write_connection(
    draft: &mut EventDraft,
    source: NetworkEndpoint,
    destination: Option<NetworkEndpoint>,
    action: &str,
) {
    let (activity_id, is_allowed) = match action.to_ascii_lowercase().as_str() {
        "accept" | "allow" | "allowed" | "permit" | "permitted" | "pass" | "passthrough" => (1, Some(true)),
        "start" | "built" | "alert" | "encrypt" | "decrypt" | "trust" => (1, Some(true)),
        "close" => (2, Some(true)),
        "client-rst" | "server-rst" => (3, Some(true)),
        "timeout" => (4, Some(true)),
        "reset" | "reset-both" | "reset-client" | "reset-server" => (3, Some(false)),
        "deny" | "denied" | "reject" | "rejected" | "refused" | "prevent" => (5, Some(false)),
        other if other.starts_with("drop") || other.starts_with("block") => (5, Some(false)),
        _ => (6, None),
    };
    draft.classify(class::NETWORK, activity_id);
    source.write(draft, "src_endpoint");
    if let Some(destination) = destination {
        destination.write(draft, "dst_endpoint");
    }
    if let Some(is_allowed) = is_allowed {
        draft.set_outcome(is_allowed);
    }
}

/// Names the product in the log source and in OCSF's metadata.
pub(super) fn set_product(draft: &mut EventDraft, product: &str, category: Option<&str>, services: &[&str]) {
    draft.add_log_source(Some(product), category, services);
    draft.add_text("metadata.version", Some(OCSF_VERSION));
    draft.add_text("metadata.product.name", Some(product));
}

/// Sets the sender's id of the event, by which detection recognises it when a poll fetches it again.
pub(super) fn set_event_uid(draft: &mut EventDraft, id_fields: &[&str]) {
    let Some(id) = super::fields::first_text(draft, &id_fields[..1]) else { return };
    let id_parts: Vec<String> = [id]
        .into_iter()
        .chain(id_fields[1..].iter().filter_map(|field| super::fields::first_text(draft, &[field])))
        .collect();
    draft.add_text("metadata.uid", Some(&id_parts.join("/")));
}

/// Marks a step of a login as a prompt on the user's phone.
pub(super) fn mark_push_prompt(draft: &mut EventDraft) {
    draft.set("auth_factors.factor_type_id", 5);
}
