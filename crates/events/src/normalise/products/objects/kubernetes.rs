//! The audit log of Kubernetes' API server.
//!
//! A request has an event for each of its stages. Only the last has an outcome and the service `audit`, so that rules
//! see a request once. The start of a session in a container has the service too, since its end may be hours away.

use crate::normalise::draft::{EventDraft, OTHER_ACTIVITY};
use crate::normalise::ocsf::class;
use crate::normalise::products::action::{UserAction, set_event_uid, set_product};
use crate::normalise::products::fields::{add_aliases, collect_values, field_values, first_text};

/// Names in rules, with the end of the names that hold their values in a request. Dropped capabilities grant nothing.
const REQUEST_ALIASES: [(&str, &str); 2] = [("hostPath", ".hostPath.path"), ("capabilities", ".capabilities.add")];

pub(super) fn parse(draft: &mut EventDraft) -> bool {
    let Some(verb) = first_text(draft, &["verb"]) else { return false };
    let code = first_text(draft, &["responseStatus.code"]).and_then(|code| code.parse::<u16>().ok());
    // A request whose credentials are refused has no later stage.
    let is_final_stage =
        code == Some(401) || !matches!(draft.get_text("stage"), Some("RequestReceived" | "ResponseStarted"));
    let is_session = matches!(draft.get_text("objectRef.subresource"), Some("exec" | "attach" | "portforward"));
    let is_for_rules = is_final_stage || is_session && draft.get_text("stage") == Some("ResponseStarted");
    let parts = ["objectRef.namespace", "objectRef.resource", "objectRef.name", "objectRef.subresource"];
    let path = parts.iter().filter_map(|part| draft.get_text(part)).collect::<Vec<_>>().join("/");
    let action = UserAction {
        user: first_text(draft, &["user.username"]),
        // All addresses but the last come from headers that the client writes.
        address: field_values(draft, "sourceIPs").last().and_then(|address| address.as_str()).map(str::to_owned),
        operation: Some(verb),
        resource: if path.is_empty() { first_text(draft, &["requestURI"]) } else { Some(path) },
        has_succeeded: code.filter(|_| is_final_stage).map(|code| code < 400),
        detail: first_text(draft, &["responseStatus.reason"]),
    };
    action.write_api_call(draft);
    if !is_final_stage {
        draft.classify(class::API_ACTIVITY, OTHER_ACTIVITY);
    }
    set_event_uid(draft, &["auditID", "stage"]);
    set_product(draft, "kubernetes", Some("application"), &[if is_for_rules { "audit" } else { "audit_stage" }]);
    add_aliases(draft, &[("apiGroup", "objectRef.apiGroup")]);
    for (name, suffix) in REQUEST_ALIASES {
        let matches = collect_values(draft, "requestObject.", suffix);
        // These are not optional, or a pod with many fields would hide them.
        if !matches.is_empty() {
            draft.set(name, matches);
        }
    }
    true
}
