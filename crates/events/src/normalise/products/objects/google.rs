//! Google Cloud's audit logs, and those of Google Workspace through Cloud Logging or from its reports API.

use crate::normalise::draft::EventDraft;
use crate::normalise::products::action::{UserAction, set_event_uid, set_product};
use crate::normalise::products::fields::{add_aliases, add_values, field_values, first_text, lookup_by_name};

const EVENT_NAME: &str = "protoPayload.metadata.event.eventName";
const SERVICE_NAME: &str = "protoPayload.serviceName";
/// Names in rules, with the fields that they stand for.
const ALIASES: [(&str, &str); 8] = [
    ("gcp.audit.method_name", "protoPayload.methodName"),
    ("gcp.audit.service_name", SERVICE_NAME),
    ("data.protoPayload.methodName", "protoPayload.methodName"),
    ("data.protoPayload.serviceName", SERVICE_NAME),
    ("data.protoPayload.authorizationInfo.permission", "protoPayload.authorizationInfo.permission"),
    ("data.protoPayload.authorizationInfo.granted", "protoPayload.authorizationInfo.granted"),
    ("data.protoPayload.resource.type", "resource.type"),
    ("data.protoPayload.authenticationInfo.principalEmail", "protoPayload.authenticationInfo.principalEmail"),
];

/// Reads an entry of Cloud Logging.
pub(super) fn parse_cloud_logging(draft: &mut EventDraft) -> bool {
    let principal_fields =
        ["protoPayload.authenticationInfo.principalEmail", "protoPayload.authenticationInfo.principalSubject"];
    let action = UserAction {
        user: first_text(draft, &principal_fields),
        address: first_text(draft, &["protoPayload.requestMetadata.callerIp"]),
        operation: first_text(draft, &["protoPayload.methodName"]),
        resource: first_text(draft, &["protoPayload.resourceName"]),
        has_succeeded: Some(first_text(draft, &["protoPayload.status.code"]).is_none_or(|code| code == "0")),
        detail: first_text(draft, &["protoPayload.status.message"]),
    };
    match draft.get_text(SERVICE_NAME) {
        Some("login.googleapis.com") => {
            write_workspace_event(draft, action, "login", "protoPayload.metadata.event.parameter")
        }
        Some("admin.googleapis.com") => {
            write_workspace_event(draft, action, "admin", "protoPayload.metadata.event.parameter")
        }
        _ => action.write_api_call(draft),
    }
    set_event_uid(draft, &["insertId", "logName"]);
    set_product(draft, "gcp", None, &["gcp.audit"]);
    add_aliases(draft, &ALIASES);
    if let Some(log) =
        draft.get_text("logName").and_then(|name| name.split_once("/logs/")).map(|(_, log)| log.to_owned())
    {
        draft.add_optional("data.protoPayload.logName", log);
    }
    true
}

/// Reads an activity from Workspace's reports API.
pub(super) fn parse_workspace_report(draft: &mut EventDraft) -> bool {
    let (Some(application), Some(name)) =
        (first_text(draft, &["id.applicationName"]), first_text(draft, &["events.name"]))
    else {
        return false;
    };
    let action = UserAction {
        user: first_text(draft, &["actor.email", "actor.key"]),
        address: first_text(draft, &["ipAddress"]),
        operation: Some(name),
        has_succeeded: Some(true),
        ..UserAction::default()
    };
    set_event_uid(draft, &["id.uniqueQualifier", "id.applicationName"]);
    draft.add_optional(SERVICE_NAME, format!("{application}.googleapis.com"));
    add_aliases(draft, &[(EVENT_NAME, "events.name")]);
    write_workspace_event(draft, action, &application, "events.parameters");
    true
}

/// Reports an event of one of Workspace's applications. `parameters` is the list of its names and values.
fn write_workspace_event(draft: &mut EventDraft, action: UserAction, application: &str, parameters: &str) {
    let name = first_text(draft, &[EVENT_NAME, "protoPayload.methodName"]).unwrap_or_default();
    match name.rsplit('.').next().unwrap_or_default() {
        "login_success" | "loginSuccess" => action.write_login(draft, "google", true),
        "login_failure" | "loginFailure" => {
            let reasons = field_values(draft, &format!("{parameters}.value"));
            let is_refusal = |reason: &str| {
                matches!(reason, "login_failure_access_code_disallowed" | "login_failure_account_disabled")
            };
            let is_guess = !reasons.iter().filter_map(|reason| reason.as_str()).any(is_refusal);
            UserAction { has_succeeded: Some(false), ..action }.write_login(draft, "google", is_guess);
        }
        "login_challenge" | "loginChallenge" | "login_verification" | "loginVerification" => {
            let is_wrong = field_values(draft, &format!("{parameters}.value"))
                .iter()
                .any(|value| value == "incorrect_answer_entered");
            UserAction { has_succeeded: is_wrong.then_some(false), ..action }.write_login(draft, "google", is_wrong);
        }
        _ => action.write_api_call(draft),
    }
    set_product(draft, "gcp", None, &[&format!("google_workspace.{application}")]);
    add_aliases(
        draft,
        &[("eventService", SERVICE_NAME), ("protoPayload.Servicename", SERVICE_NAME), ("eventName", EVENT_NAME)],
    );
    for parameter in ["SETTING_NAME", "NEW_VALUE"] {
        let list = |part: &str| field_values(draft, &format!("{parameters}.{part}")).to_vec();
        let parameter_values = lookup_by_name(&list("name"), &list("value"), parameter);
        add_values(draft, &parameter.to_ascii_lowercase(), parameter_values);
    }
}
