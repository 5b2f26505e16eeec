//! Okta's system log.

use crate::normalise::draft::EventDraft;
use crate::normalise::products::action::{UserAction, mark_push_prompt, set_event_uid, set_product};
use crate::normalise::products::fields::{add_aliases, first_text, has_any, parse_outcome};

/// The fields that earlier releases of public rules write in lower case.
const LOWER_CASE_ALIASES: [&str; 7] = [
    "eventType",
    "legacyEventType",
    "displayMessage",
    "actor.alternateId",
    "target.displayName",
    "securityContext.isProxy",
    "debugContext.debugData.requestUri",
];

/// The reasons that mean a wrong secret or name. A policy's refusal or a locked account is no guess.
const WRONG_SECRET_REASONS: [&str; 4] =
    ["INVALID_CREDENTIALS", "VERIFICATION_ERROR", "UNKNOWN_USER", "Authentication failed"];

pub(super) fn parse(draft: &mut EventDraft) -> bool {
    let is_okta = has_any(draft, &["legacyEventType", "actor.alternateId", "outcome.result", "displayMessage"]);
    let Some(kind) = first_text(draft, &["eventType"]).filter(|_| is_okta) else { return false };
    let action = UserAction {
        user: first_text(draft, &["actor.alternateId", "actor.displayName", "actor.id"])
            .filter(|user| user != "unknown"),
        address: first_text(draft, &["client.ipAddress", "request.ipChain.ip"]),
        operation: Some(kind.clone()),
        resource: first_text(draft, &["target.alternateId"])
            .filter(|target| target != "unknown")
            .or_else(|| first_text(draft, &["target.displayName"])),
        has_succeeded: draft.get_text("outcome.result").and_then(parse_outcome),
        detail: first_text(draft, &["outcome.reason"]),
    };
    let is_wrong_secret = action
        .detail
        .as_deref()
        .is_none_or(|reason| WRONG_SECRET_REASONS.iter().any(|pattern| reason.contains(pattern)));
    let is_push = kind == "user.mfa.okta_verify.deny_push"
        || draft.get_text("debugContext.debugData.factor") == Some("OKTA_VERIFY_PUSH");
    match kind.as_str() {
        "user.session.start" | "user.authentication.auth_via_radius" => {
            action.write_login(draft, "okta", is_wrong_secret || action.has_succeeded == Some(true));
        }
        // A wrong password is a failed start of a session as well. A wrong second factor has no other event.
        "user.authentication.auth_via_mfa" => {
            let is_password = draft.get_text("debugContext.debugData.factor") == Some("PASSWORD_AS_FACTOR");
            action.write_login(draft, "okta", action.has_succeeded == Some(false) && !is_password && !is_push);
        }
        step if step.starts_with("user.authentication.") => action.write_login(draft, "okta", false),
        _ => action.write_api_call(draft),
    }
    if is_push {
        mark_push_prompt(draft);
    }
    set_event_uid(draft, &["uuid"]);
    // Okta writes the country's name, so it is compared only with Okta's other logins.
    add_aliases(draft, &[("src_endpoint.location.country", "client.geographicalContext.country")]);
    set_product(draft, "okta", None, &["okta"]);
    for field in LOWER_CASE_ALIASES {
        add_aliases(draft, &[(field.to_ascii_lowercase().as_str(), field)]);
    }
    true
}
