//! Okta's system log.

use crate::normalise::draft::Draft;
use crate::normalise::products::action::{Action, identify, label, push_prompt};
use crate::normalise::products::fields::{alias, first, has, outcome_of};

/// The fields that earlier releases of public rules write in lower case.
const LOWERED: [&str; 7] = [
    "eventType",
    "legacyEventType",
    "displayMessage",
    "actor.alternateId",
    "target.displayName",
    "securityContext.isProxy",
    "debugContext.debugData.requestUri",
];

/// The reasons that mean a wrong secret or name. A policy's refusal or a locked account is no guess.
const WRONG_SECRETS: [&str; 4] = ["INVALID_CREDENTIALS", "VERIFICATION_ERROR", "UNKNOWN_USER", "Authentication failed"];

pub(super) fn read(draft: &mut Draft) -> bool {
    let is_okta = has(draft, &["legacyEventType", "actor.alternateId", "outcome.result", "displayMessage"]);
    let Some(kind) = first(draft, &["eventType"]).filter(|_| is_okta) else { return false };
    let action = Action {
        user: first(draft, &["actor.alternateId", "actor.displayName", "actor.id"]).filter(|user| user != "unknown"),
        address: first(draft, &["client.ipAddress", "request.ipChain.ip"]),
        operation: Some(kind.clone()),
        resource: first(draft, &["target.alternateId"])
            .filter(|target| target != "unknown")
            .or_else(|| first(draft, &["target.displayName"])),
        has_succeeded: draft.get("outcome.result").and_then(outcome_of),
        detail: first(draft, &["outcome.reason"]),
    };
    let is_wrong = action.detail.as_deref().is_none_or(|reason| WRONG_SECRETS.iter().any(|one| reason.contains(one)));
    let is_push = kind == "user.mfa.okta_verify.deny_push"
        || draft.get("debugContext.debugData.factor") == Some("OKTA_VERIFY_PUSH");
    match kind.as_str() {
        "user.session.start" | "user.authentication.auth_via_radius" => {
            action.login(draft, "okta", is_wrong || action.has_succeeded == Some(true));
        }
        // A wrong password is a failed start of a session as well. A wrong second factor has no other event.
        "user.authentication.auth_via_mfa" => {
            let is_password = draft.get("debugContext.debugData.factor") == Some("PASSWORD_AS_FACTOR");
            action.login(draft, "okta", action.has_succeeded == Some(false) && !is_password && !is_push);
        }
        step if step.starts_with("user.authentication.") => action.login(draft, "okta", false),
        _ => action.call(draft),
    }
    if is_push {
        push_prompt(draft);
    }
    identify(draft, &["uuid"]);
    // Okta writes the country's name, so it is compared only with Okta's other logins.
    alias(draft, &[("src_endpoint.location.country", "client.geographicalContext.country")]);
    label(draft, "okta", None, &["okta"]);
    for field in LOWERED {
        alias(draft, &[(field.to_ascii_lowercase().as_str(), field)]);
    }
    true
}
