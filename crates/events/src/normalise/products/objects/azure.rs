//! The logs of Entra and Azure: sign-ins, audit, risk detections and activity.
//!
//! A value has three spellings: `properties.riskState` from diagnostic settings, `riskState` from Graph, `RiskState`
//! from Log Analytics. The tables here use Graph's. Public rules use all three, and some of their own.

use crate::normalise::draft::EventDraft;
use crate::normalise::flat::flatten;
use crate::normalise::products::action::{UserAction, mark_push_prompt, set_event_uid, set_product};
use crate::normalise::products::fields::{
    add_aliases, add_values, collect_values, field_values, first_text, has_any, lookup_by_name, parse_outcome,
};
use crate::source::time;
use serde_json::{Map, Value};

pub(super) const MARKERS: &[&str] = &[
    "operationName",
    "OperationName",
    "OperationNameValue",
    "operationName.value",
    "resultType",
    "ResultType",
    "status.errorCode",
    "activityDisplayName",
    "riskEventType",
    "RiskEventType",
];

/// The results of sign-ins that ask the user for another step, or say that a session or a token has expired.
const INTERRUPT_CODES: [u32; 22] = [
    16_000, 16_001, 50_055, 50_058, 50_072, 50_074, 50_076, 50_078, 50_079, 50_097, 50_125, 50_133, 50_140, 50_144,
    50_158, 50_173, 50_199, 65_001, 70_008, 70_043, 70_044, 700_082,
];
/// The results that mean a wrong password, name or secret of an application. A policy's refusal is no guess.
const WRONG_SECRET_CODES: [&str; 5] = ["50034", "50056", "50064", "50126", "7000215"];
/// The result of a second factor that was denied or not answered.
const PROMPT_FAILED_CODE: &str = "500121";
/// The columns that Log Analytics may export as JSON inside a text.
const JSON_COLUMNS: [&str; 5] = ["Status", "DeviceDetail", "InitiatedBy", "TargetResources", "AdditionalDetails"];

/// Names in rules, each with the value that it stands for. The first that exists counts.
type Aliases = &'static [(&'static str, &'static str)];

const SIGN_IN_ALIASES: Aliases = &[
    ("ResultType", "resultType"),
    ("ResultType", "status.errorCode"),
    ("resultType", "ResultType"),
    ("ResultDescription", "resultDescription"),
    ("ResultDescription", "status.failureReason"),
    ("Resultdescription", "resultDescription"),
    ("AuthenticationRequirement", "authenticationRequirement"),
    ("properties.authenticationRequirement", "authenticationRequirement"),
    ("properties.appId", "appId"),
    ("properties.deviceDetail.deviceId", "deviceDetail.deviceId"),
    ("DeviceDetail.deviceId", "deviceDetail.deviceId"),
    ("DeviceDetail.isCompliant", "deviceDetail.isCompliant"),
    ("DeviceDetail.trusttype", "deviceDetail.trustType"),
    ("RiskState", "riskState"),
    ("ResourceDisplayName", "resourceDisplayName"),
    ("conditionalAccessStatus", "conditionalAccessStatus"),
    ("ClientApp", "clientAppUsed"),
    ("Username", "userPrincipalName"),
    ("userAgent", "userAgent"),
    ("homeTenantId", "homeTenantId"),
    ("resourceTenantId", "resourceTenantId"),
    ("callerIpAddress", "src_endpoint.ip"),
    ("location", "location"),
    ("location", "location.countryOrRegion"),
];
const AUDIT_ALIASES: Aliases = &[
    ("operationName", "api.operation"),
    ("OperationName", "api.operation"),
    ("ActivityDisplayName", "api.operation"),
    ("ActivityType", "api.operation"),
    ("activityType", "api.operation"),
    ("Category", "category"),
    ("LoggedByService", "loggedByService"),
    ("properties.result", "result"),
    ("failure_status_reason", "resultReason"),
    ("Initiatedby", "user.name"),
    ("Initiatied.By", "user.name"),
    ("properties.initiatedBy", "user.name"),
    ("Target", "targetResources.userPrincipalName"),
    ("targetResources.type", "targetResources.type"),
    ("TargetResources.modifiedProperties.newValue", "targetResources.modifiedProperties.newValue"),
    ("TargetResources.ModifiedProperties.NewValue", "targetResources.modifiedProperties.newValue"),
    ("TargetResources.ModifiedProperties.DisplayName", "targetResources.modifiedProperties.displayName"),
    ("additionalDetails.additionalInfo", "additionalDetails.value"),
];
const ACTIVITY_ALIASES: Aliases = &[
    ("operationName", "api.operation"),
    ("OperationNameValue", "api.operation"),
    ("CategoryValue", "eventCategory"),
    ("CategoryValue", "category"),
    ("CategoryValue", "category.value"),
    ("ResourceId", "resources.name"),
];

pub(super) fn parse(draft: &mut EventDraft) -> bool {
    let kind = first_text(draft, &["category", "Category", "Type"]).unwrap_or_default().to_ascii_lowercase();
    let operation = first_text(draft, &["OperationNameValue", "operationName.value", "operationName", "OperationName"]);
    let operation = operation.unwrap_or_default();
    let has_value = |name: &str| find_spelling(draft, name).is_some();
    let parse_log: fn(&mut EventDraft, String) = if has_value("riskEventType") {
        parse_risk_detection
    } else if kind.ends_with("signinlogs")
        || operation == "Sign-in activity"
        || (has_value("status.errorCode") || has_value("resultType")) && has_value("userPrincipalName")
    {
        parse_sign_in
    } else if kind == "auditlogs" || has_value("activityDisplayName") || has_value("loggedByService") {
        parse_audit
    } else if operation.to_ascii_lowercase().starts_with("microsoft.") && operation.contains('/')
        || has_any(draft, &["callerIpAddress"]) && has_any(draft, &["resourceId"])
    {
        parse_activity
    } else {
        return false;
    };
    expand_json_columns(draft);
    // Some exports write their own time with the month first, which could be read in two ways.
    let time_text = lookup_text(draft, &["createdDateTime", "activityDateTime"]).filter(|_| draft.missing.time);
    if let Some(time_ms) = time_text.and_then(|time_text| time::parse_text(&time_text, draft.received_ms.into())) {
        draft.set_time(time_ms);
    }
    parse_log(draft, operation);
    // The steps of one sign-in share its id.
    if let Some(id) = ["eventDataId", "id"].into_iter().find_map(|name| find_spelling(draft, name)) {
        set_event_uid(draft, &[&id, "ResultType"]);
    }
    true
}

/// Returns whether a sign-in with this result has succeeded. An interrupt has no outcome.
pub(super) fn sign_in_outcome(code: &str) -> Option<bool> {
    let Ok(code) = code.parse::<u32>() else { return parse_outcome(code) };
    (!INTERRUPT_CODES.contains(&code)).then_some(code == 0)
}

/// Writes a sign-in, with its result code if the log has one.
pub(super) fn write_sign_in(draft: &mut EventDraft, action: &UserAction, service: &str, code: Option<&str>) {
    let is_guess = code.is_none_or(|code| WRONG_SECRET_CODES.contains(&code) || code.parse::<u32>().is_err());
    action.write_login(draft, service, is_guess || action.has_succeeded == Some(true));
    if code == Some(PROMPT_FAILED_CODE) {
        mark_push_prompt(draft);
    }
}

fn parse_sign_in(draft: &mut EventDraft, _operation: String) {
    let code = lookup_text(draft, &["resultType", "status.errorCode"]);
    let action = UserAction {
        user: lookup_text(draft, &["userPrincipalName", "servicePrincipalName", "identity", "userId"]),
        address: lookup_text(draft, &["ipAddress", "IPAddress", "callerIpAddress"]),
        operation: Some("sign-in".to_owned()),
        has_succeeded: code.as_deref().and_then(sign_in_outcome),
        detail: lookup_text(draft, &["resultDescription", "status.failureReason"]),
        resource: None,
    };
    write_sign_in(draft, &action, "entra", code.as_deref());
    let country = lookup_text(draft, &["location.countryOrRegion", "location"]).filter(|code| code.len() == 2);
    draft.add_text("src_endpoint.location.country", country.as_deref());
    set_product(draft, "azure", None, &["signinlogs"]);
    copy_aliases(draft, SIGN_IN_ALIASES);
    let status = [field_values(draft, "status"), lookup_values(draft, "status.additionalDetails")].concat();
    add_values(draft, "Status", status);
    draft.add_optional("ActivityDetails", "Sign-ins");
    match lookup_text(draft, &["authenticationProtocol"]).as_deref() {
        Some("deviceCode") => draft.add_optional("properties.message", "Device Code"),
        Some("ropc") => draft.add_optional("properties.message", "ROPC"),
        _ => {}
    }
    if find_spelling(draft, "networkLocationDetails").is_some()
        && lookup_values(draft, "networkLocationDetails").is_empty()
    {
        draft.set("NetworkLocationDetails", "[]");
    }
}

fn parse_audit(draft: &mut EventDraft, operation: String) {
    // Some names of activities end in a space.
    let operation = lookup_text(draft, &["activityDisplayName"]).unwrap_or(operation).trim().to_owned();
    let action = UserAction {
        user: lookup_text(draft, &["initiatedBy.user.userPrincipalName", "initiatedBy.app.displayName", "identity"]),
        address: lookup_text(draft, &["initiatedBy.user.ipAddress", "callerIpAddress"])
            .filter(|address| address != "<null>"),
        operation: Some(operation.clone()).filter(|operation| !operation.is_empty()),
        resource: lookup_text(draft, &["targetResources.userPrincipalName", "targetResources.displayName"]),
        has_succeeded: lookup_text(draft, &["result"]).and_then(|result| parse_outcome(&result)),
        detail: lookup_text(draft, &["resultReason"]),
    };
    action.write_api_call(draft);
    // A public rule looks for changes to devices in the activity log.
    let is_device = lookup_text(draft, &["category"]).as_deref() == Some("Device");
    let services: &[&str] = if is_device { &["auditlogs", "activitylogs"] } else { &["auditlogs"] };
    set_product(draft, "azure", None, services);
    // The name of the log and the category of the activity share one name.
    let mut categories = [field_values(draft, "category"), lookup_values(draft, "category")].concat();
    categories.dedup();
    draft.fields.remove("category");
    add_values(draft, "category", categories);
    let status = [lookup_values(draft, "result"), lookup_values(draft, "resultReason")].concat();
    add_values(draft, "Status", status);
    add_target_aliases(draft, operation);
    copy_aliases(draft, AUDIT_ALIASES);
}

/// Adds the names under which rules search the targets of an activity and their changed properties.
fn add_target_aliases(draft: &mut EventDraft, operation: String) {
    let values_below =
        |name: &str| spellings(name).iter().flat_map(|name| collect_values(draft, name, "")).collect::<Vec<_>>();
    let target_values = values_below("targetResources.");
    let changes = values_below("targetResources.modifiedProperties.");
    let changed_value = |part: &str, property: &str| {
        let column = |part: &str| lookup_values(draft, &format!("targetResources.modifiedProperties.{part}")).to_vec();
        lookup_by_name(&column("displayName"), &column(part), property).into_iter().next()
    };
    let mut messages = vec![Value::from(operation)];
    if let (Some(old), Some(new)) = (changed_value("oldValue", "UserType"), changed_value("newValue", "UserType")) {
        messages.push(format!(r#""displayName":"UserType","oldValue":{old},"newValue":{new}"#).into());
    }
    let consent = changed_value("newValue", "ConsentContext.IsAdminConsent");
    if let Some(consent) = consent.as_ref().and_then(Value::as_str) {
        draft.add_optional("ConsentContext.IsAdminConsent", consent.trim_matches('"'));
    }
    // Rules write this type with a space.
    let mut types = lookup_values(draft, "targetResources.type").to_vec();
    if types.iter().any(|kind| kind.as_str() == Some("ServicePrincipal")) {
        types.push("Service Principal".into());
        draft.set("targetResources.type", types);
    }
    add_values(draft, "properties.message", messages);
    add_values(draft, "TargetResources.modifiedProperties", changes);
    add_values(draft, "properties.targetResources", target_values.clone());
    add_values(draft, "TargetResources", target_values);
}

fn parse_risk_detection(draft: &mut EventDraft, _operation: String) {
    let action = UserAction {
        user: lookup_text(draft, &["userPrincipalName", "servicePrincipalDisplayName", "identity"]),
        address: lookup_text(draft, &["ipAddress", "callerIpAddress"]),
        operation: lookup_text(draft, &["riskEventType"]),
        ..UserAction::default()
    };
    action.write_fields(draft);
    // Rules for the alerts of Privileged Identity Management use the same field.
    set_product(draft, "azure", None, &["riskdetection", "pim"]);
    copy_aliases(draft, &[("riskEventType", "riskEventType")]);
}

fn parse_activity(draft: &mut EventDraft, operation: String) {
    let user_fields = [
        "caller",
        "identity.claims.http://schemas.xmlsoap.org/ws/2005/05/identity/claims/upn",
        "identity.claims.http://schemas.xmlsoap.org/ws/2005/05/identity/claims/name",
        "identity.claim.upn",
        "identity.claims.appid",
    ];
    let status = lookup_text(draft, &["activityStatusValue", "status.value", "resultType", "activityStatus"]);
    let action = UserAction {
        user: lookup_text(draft, &user_fields),
        address: lookup_text(draft, &["callerIpAddress", "httpRequest.clientIpAddress", "identity.claims.ipaddr"]),
        operation: Some(operation.clone()).filter(|operation| !operation.is_empty()),
        resource: lookup_text(draft, &["resourceId", "_ResourceId"]),
        has_succeeded: status.and_then(|status| parse_outcome(&status)),
        detail: lookup_text(draft, &["statusCode", "activitySubstatusValue"]),
    };
    action.write_api_call(draft);
    set_product(draft, "azure", None, &["activitylogs"]);
    copy_aliases(draft, ACTIVITY_ALIASES);
    if let Some((provider, _)) = operation.split_once('/') {
        draft.add_optional("ResourceProviderValue", provider);
    }
    add_aliases(draft, &[("properties.message", "api.operation")]);
}

/// Replaces each text that holds an object or a list by its fields.
fn expand_json_columns(draft: &mut EventDraft) {
    for name in JSON_COLUMNS {
        let encoded = draft.get_text(name).filter(|text| text.starts_with(['{', '[']));
        let Some(value) = encoded.and_then(|text| serde_json::from_str::<Value>(text).ok()) else { continue };
        draft.fields.remove(name);
        draft.missing.field |= !flatten(&Map::from_iter([(name.to_owned(), value)]), &mut draft.fields);
    }
}

fn spellings(name: &str) -> [String; 3] {
    let mut capitalised = name.to_owned();
    if let Some(initial) = capitalised.get_mut(..1) {
        initial.make_ascii_uppercase();
    }
    [format!("properties.{name}"), name.to_owned(), capitalised]
}

/// Returns the spelling of a name that the event has.
fn find_spelling(draft: &EventDraft, name: &str) -> Option<String> {
    spellings(name).into_iter().find(|field| draft.fields.contains_key(field))
}

fn lookup_values<'a>(draft: &'a EventDraft, name: &str) -> &'a [Value] {
    find_spelling(draft, name).map(|field| field_values(draft, &field)).unwrap_or_default()
}

fn lookup_text(draft: &EventDraft, names: &[&str]) -> Option<String> {
    names.iter().flat_map(|name| spellings(name)).find_map(|field| first_text(draft, &[&field]))
}

fn copy_aliases(draft: &mut EventDraft, aliases: Aliases) {
    for (name, source) in aliases {
        let copied = lookup_values(draft, source).to_vec();
        add_values(draft, name, copied);
    }
}
