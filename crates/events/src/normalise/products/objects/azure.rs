//! The logs of Entra and Azure: sign-ins, audit, risk detections and activity.
//!
//! A value has three spellings: `properties.riskState` from diagnostic settings, `riskState` from Graph, `RiskState`
//! from Log Analytics. The tables here use Graph's. Public rules use all three, and some of their own.

use crate::normalise::draft::Draft;
use crate::normalise::flat::flatten;
use crate::normalise::products::action::{Action, identify, label, push_prompt};
use crate::normalise::products::fields::{add, alias, beside, first, gathered, has, outcome_of, values};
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
const INTERRUPTS: [u32; 22] = [
    16_000, 16_001, 50_055, 50_058, 50_072, 50_074, 50_076, 50_078, 50_079, 50_097, 50_125, 50_133, 50_140, 50_144,
    50_158, 50_173, 50_199, 65_001, 70_008, 70_043, 70_044, 700_082,
];
/// The results that mean a wrong password, name or secret of an application. A policy's refusal is no guess.
const WRONG_SECRETS: [&str; 5] = ["50034", "50056", "50064", "50126", "7000215"];
/// The result of a second factor that was denied or not answered.
const PROMPT_FAILED: &str = "500121";
/// The columns that Log Analytics may export as JSON inside a text.
const ENCODED: [&str; 5] = ["Status", "DeviceDetail", "InitiatedBy", "TargetResources", "AdditionalDetails"];

/// Names in rules, each with the value that it stands for. The first that exists counts.
type Aliases = &'static [(&'static str, &'static str)];

const OF_SIGN_INS: Aliases = &[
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
const OF_AUDIT: Aliases = &[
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
const OF_ACTIVITY: Aliases = &[
    ("operationName", "api.operation"),
    ("OperationNameValue", "api.operation"),
    ("CategoryValue", "eventCategory"),
    ("CategoryValue", "category"),
    ("CategoryValue", "category.value"),
    ("ResourceId", "resources.name"),
];

pub(super) fn read(draft: &mut Draft) -> bool {
    let kind = first(draft, &["category", "Category", "Type"]).unwrap_or_default().to_ascii_lowercase();
    let operation = first(draft, &["OperationNameValue", "operationName.value", "operationName", "OperationName"]);
    let operation = operation.unwrap_or_default();
    let has_value = |name: &str| spelling(draft, name).is_some();
    let read: fn(&mut Draft, String) = if has_value("riskEventType") {
        risk
    } else if kind.ends_with("signinlogs")
        || operation == "Sign-in activity"
        || (has_value("status.errorCode") || has_value("resultType")) && has_value("userPrincipalName")
    {
        sign_in
    } else if kind == "auditlogs" || has_value("activityDisplayName") || has_value("loggedByService") {
        audit
    } else if operation.to_ascii_lowercase().starts_with("microsoft.") && operation.contains('/')
        || has(draft, &["callerIpAddress"]) && has(draft, &["resourceId"])
    {
        activity
    } else {
        return false;
    };
    decode(draft);
    // Some exports write their own time with the month first, which could be read in two ways.
    let written = text(draft, &["createdDateTime", "activityDateTime"]).filter(|_| draft.unread.time);
    if let Some(time_ms) = written.and_then(|written| time::of_text(&written, draft.received_ms.into())) {
        draft.time(time_ms);
    }
    read(draft, operation);
    // The steps of one sign-in share its id.
    if let Some(id) = ["eventDataId", "id"].into_iter().find_map(|name| spelling(draft, name)) {
        identify(draft, &[&id, "ResultType"]);
    }
    true
}

/// Returns whether a sign-in with this result has succeeded. An interrupt has no outcome.
pub(super) fn sign_in_outcome(code: &str) -> Option<bool> {
    let Ok(code) = code.parse::<u32>() else { return outcome_of(code) };
    (!INTERRUPTS.contains(&code)).then_some(code == 0)
}

/// Writes a sign-in, with its result code if the log has one.
pub(super) fn report_sign_in(draft: &mut Draft, action: &Action, service: &str, code: Option<&str>) {
    let is_guess = code.is_none_or(|code| WRONG_SECRETS.contains(&code) || code.parse::<u32>().is_err());
    action.login(draft, service, is_guess || action.has_succeeded == Some(true));
    if code == Some(PROMPT_FAILED) {
        push_prompt(draft);
    }
}

fn sign_in(draft: &mut Draft, _operation: String) {
    let code = text(draft, &["resultType", "status.errorCode"]);
    let action = Action {
        user: text(draft, &["userPrincipalName", "servicePrincipalName", "identity", "userId"]),
        address: text(draft, &["ipAddress", "IPAddress", "callerIpAddress"]),
        operation: Some("sign-in".to_owned()),
        has_succeeded: code.as_deref().and_then(sign_in_outcome),
        detail: text(draft, &["resultDescription", "status.failureReason"]),
        resource: None,
    };
    report_sign_in(draft, &action, "entra", code.as_deref());
    let country = text(draft, &["location.countryOrRegion", "location"]).filter(|code| code.len() == 2);
    draft.text("src_endpoint.location.country", country.as_deref());
    label(draft, "azure", None, &["signinlogs"]);
    copy(draft, OF_SIGN_INS);
    let status = [values(draft, "status"), list(draft, "status.additionalDetails")].concat();
    add(draft, "Status", status);
    draft.optional("ActivityDetails", "Sign-ins");
    match text(draft, &["authenticationProtocol"]).as_deref() {
        Some("deviceCode") => draft.optional("properties.message", "Device Code"),
        Some("ropc") => draft.optional("properties.message", "ROPC"),
        _ => {}
    }
    if spelling(draft, "networkLocationDetails").is_some() && list(draft, "networkLocationDetails").is_empty() {
        draft.set("NetworkLocationDetails", "[]");
    }
}

fn audit(draft: &mut Draft, operation: String) {
    // Some names of activities end in a space.
    let operation = text(draft, &["activityDisplayName"]).unwrap_or(operation).trim().to_owned();
    let action = Action {
        user: text(draft, &["initiatedBy.user.userPrincipalName", "initiatedBy.app.displayName", "identity"]),
        address: text(draft, &["initiatedBy.user.ipAddress", "callerIpAddress"]).filter(|address| address != "<null>"),
        operation: Some(operation.clone()).filter(|operation| !operation.is_empty()),
        resource: text(draft, &["targetResources.userPrincipalName", "targetResources.displayName"]),
        has_succeeded: text(draft, &["result"]).and_then(|result| outcome_of(&result)),
        detail: text(draft, &["resultReason"]),
    };
    action.call(draft);
    // A public rule looks for changes to devices in the activity log.
    let is_device = text(draft, &["category"]).as_deref() == Some("Device");
    let services: &[&str] = if is_device { &["auditlogs", "activitylogs"] } else { &["auditlogs"] };
    label(draft, "azure", None, services);
    // The name of the log and the category of the activity share one name.
    let mut categories = [values(draft, "category"), list(draft, "category")].concat();
    categories.dedup();
    draft.fields.remove("category");
    add(draft, "category", categories);
    let status = [list(draft, "result"), list(draft, "resultReason")].concat();
    add(draft, "Status", status);
    targets(draft, operation);
    copy(draft, OF_AUDIT);
}

/// Adds the names under which rules search the targets of an activity and their changed properties.
fn targets(draft: &mut Draft, operation: String) {
    let below = |name: &str| spellings(name).iter().flat_map(|name| gathered(draft, name, "")).collect::<Vec<_>>();
    let all = below("targetResources.");
    let changes = below("targetResources.modifiedProperties.");
    let changed = |part: &str, property: &str| {
        let list = |part: &str| list(draft, &format!("targetResources.modifiedProperties.{part}")).to_vec();
        beside(&list("displayName"), &list(part), property).into_iter().next()
    };
    let mut messages = vec![Value::from(operation)];
    if let (Some(old), Some(new)) = (changed("oldValue", "UserType"), changed("newValue", "UserType")) {
        messages.push(format!(r#""displayName":"UserType","oldValue":{old},"newValue":{new}"#).into());
    }
    let consent = changed("newValue", "ConsentContext.IsAdminConsent");
    if let Some(consent) = consent.as_ref().and_then(Value::as_str) {
        draft.optional("ConsentContext.IsAdminConsent", consent.trim_matches('"'));
    }
    // Rules write this type with a space.
    let mut types = list(draft, "targetResources.type").to_vec();
    if types.iter().any(|kind| kind.as_str() == Some("ServicePrincipal")) {
        types.push("Service Principal".into());
        draft.set("targetResources.type", types);
    }
    add(draft, "properties.message", messages);
    add(draft, "TargetResources.modifiedProperties", changes);
    add(draft, "properties.targetResources", all.clone());
    add(draft, "TargetResources", all);
}

fn risk(draft: &mut Draft, _operation: String) {
    let action = Action {
        user: text(draft, &["userPrincipalName", "servicePrincipalDisplayName", "identity"]),
        address: text(draft, &["ipAddress", "callerIpAddress"]),
        operation: text(draft, &["riskEventType"]),
        ..Action::default()
    };
    action.describe(draft);
    // Rules for the alerts of Privileged Identity Management use the same field.
    label(draft, "azure", None, &["riskdetection", "pim"]);
    copy(draft, &[("riskEventType", "riskEventType")]);
}

fn activity(draft: &mut Draft, operation: String) {
    let claims = [
        "caller",
        "identity.claims.http://schemas.xmlsoap.org/ws/2005/05/identity/claims/upn",
        "identity.claims.http://schemas.xmlsoap.org/ws/2005/05/identity/claims/name",
        "identity.claim.upn",
        "identity.claims.appid",
    ];
    let status = text(draft, &["activityStatusValue", "status.value", "resultType", "activityStatus"]);
    let action = Action {
        user: text(draft, &claims),
        address: text(draft, &["callerIpAddress", "httpRequest.clientIpAddress", "identity.claims.ipaddr"]),
        operation: Some(operation.clone()).filter(|operation| !operation.is_empty()),
        resource: text(draft, &["resourceId", "_ResourceId"]),
        has_succeeded: status.and_then(|status| outcome_of(&status)),
        detail: text(draft, &["statusCode", "activitySubstatusValue"]),
    };
    action.call(draft);
    label(draft, "azure", None, &["activitylogs"]);
    copy(draft, OF_ACTIVITY);
    if let Some((provider, _)) = operation.split_once('/') {
        draft.optional("ResourceProviderValue", provider);
    }
    alias(draft, &[("properties.message", "api.operation")]);
}

/// Replaces each text that holds an object or a list by its fields.
fn decode(draft: &mut Draft) {
    for name in ENCODED {
        let encoded = draft.get(name).filter(|text| text.starts_with(['{', '[']));
        let Some(value) = encoded.and_then(|text| serde_json::from_str::<Value>(text).ok()) else { continue };
        draft.fields.remove(name);
        draft.unread.field |= !flatten(&Map::from_iter([(name.to_owned(), value)]), &mut draft.fields);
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
fn spelling(draft: &Draft, name: &str) -> Option<String> {
    spellings(name).into_iter().find(|field| draft.fields.contains_key(field))
}

fn list<'a>(draft: &'a Draft, name: &str) -> &'a [Value] {
    spelling(draft, name).map(|field| values(draft, &field)).unwrap_or_default()
}

fn text(draft: &Draft, names: &[&str]) -> Option<String> {
    names.iter().flat_map(|name| spellings(name)).find_map(|field| first(draft, &[&field]))
}

fn copy(draft: &mut Draft, aliases: Aliases) {
    for (name, origin) in aliases {
        let found = list(draft, origin).to_vec();
        add(draft, name, found);
    }
}
