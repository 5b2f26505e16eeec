//! AWS CloudTrail.

use crate::normalise::draft::EventDraft;
use crate::normalise::products::action::{UserAction, set_event_uid, set_product};
use crate::normalise::products::fields::{add_aliases, add_values, collect_values, first_text, has_any, parse_outcome};

/// The user's name in a failed login to an account that does not exist.
const HIDDEN_USER: &str = "HIDDEN_DUE_TO_SECURITY_REASONS";
/// The calls whose parameters rules search as a whole. Those of others may hold secrets, and are not copied.
const SEARCHABLE_CALLS: [&str; 2] = ["PutBucketVersioning", "PutUserPolicy"];
const RESOURCE_FIELDS: [&str; 5] = [
    "resources.ARN",
    "requestParameters.userName",
    "requestParameters.roleName",
    "requestParameters.bucketName",
    "requestParameters.name",
];

pub(super) fn parse(draft: &mut EventDraft) -> bool {
    let is_aws = draft.get_text("eventSource").is_some_and(|source| source.ends_with(".amazonaws.com"));
    let Some(name) = first_text(draft, &["eventName"]).filter(|_| is_aws || has_any(draft, &["awsRegion"])) else {
        return false;
    };
    let login_result =
        first_text(draft, &[&format!("responseElements.{name}"), &format!("serviceEventDetails.{name}")]);
    let error = first_text(draft, &["errorCode", "errorMessage"]);
    let action = UserAction {
        user: caller_name(draft),
        address: first_text(draft, &["sourceIPAddress"]),
        operation: Some(name.clone()),
        resource: first_text(draft, &RESOURCE_FIELDS),
        has_succeeded: login_result.as_deref().and_then(parse_outcome).or(Some(error.is_none())),
        detail: error,
    };
    match name.as_str() {
        "ConsoleLogin" | "UserAuthentication" => action.write_login(draft, "aws", true),
        // Identity Center reports each factor, and the whole login only if it succeeds.
        "CredentialVerification" => action.write_login(draft, "aws", action.has_succeeded == Some(false)),
        "CredentialChallenge" => UserAction { has_succeeded: None, ..action }.write_login(draft, "aws", false),
        _ => action.write_api_call(draft),
    }
    set_event_uid(draft, &["eventID"]);
    set_product(draft, "aws", None, &["cloudtrail"]);
    add_aliases(draft, &[("actor.user.uid", "userIdentity.arn"), ("src_ip", "src_endpoint.ip")]);
    if SEARCHABLE_CALLS.contains(&name.as_str()) {
        let parameters = collect_values(draft, "requestParameters.", "");
        add_values(draft, "requestParameters", parameters);
    }
    true
}

/// Returns the caller. For a role or a federated user it is the session's name, which ends the ARN.
fn caller_name(draft: &EventDraft) -> Option<String> {
    if draft.get_text("userIdentity.type") == Some("Root") {
        return Some("root".to_owned());
    }
    let name_fields =
        ["userIdentity.userName", "userIdentity.sessionContext.sourceIdentity", "additionalEventData.UserName"];
    let name_in_arn = || Some(draft.get_text("userIdentity.arn")?.rsplit_once('/')?.1.to_owned());
    let fallback_fields = [
        "userIdentity.sessionContext.sessionIssuer.userName",
        "userIdentity.onBehalfOf.userId",
        "userIdentity.invokedBy",
        "userIdentity.principalId",
    ];
    first_text(draft, &name_fields)
        .or_else(name_in_arn)
        .or_else(|| first_text(draft, &fallback_fields))
        .filter(|user| user != HIDDEN_USER)
}
