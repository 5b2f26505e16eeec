//! The unified audit log of Microsoft 365.

use super::azure;
use crate::normalise::draft::EventDraft;
use crate::normalise::products::action::{UserAction, set_event_uid, set_product};
use crate::normalise::products::fields::{
    add_aliases, add_values, collect_values, field_values, first_text, lookup_by_name, parse_outcome,
};

pub(super) fn parse(draft: &mut EventDraft) -> bool {
    let Some(operation) = first_text(draft, &["Operation"]) else { return false };
    let mut action = UserAction {
        user: first_text(draft, &["UserId"]).filter(|user| !matches!(user.as_str(), "Not Available" | "Unknown")),
        address: first_text(draft, &["ClientIP", "ClientIPAddress", "ActorIpAddress"]),
        operation: Some(operation.clone()),
        resource: first_text(draft, &["ObjectId"]),
        // SharePoint and Teams record only what has happened, and write no status.
        has_succeeded: first_text(draft, &["ResultStatus"]).map_or(Some(true), |status| parse_outcome(&status)),
        detail: first_text(draft, &["LogonError"]).filter(|error| error != "None"),
    };
    if matches!(operation.as_str(), "UserLoggedIn" | "UserLoginFailed") {
        // The status of a login says only that the request was answered.
        let has_succeeded = operation == "UserLoggedIn" && action.detail.is_none();
        let code = first_text(draft, &["ErrorNumber"]).filter(|code| code != "0");
        action.has_succeeded = code.as_deref().map_or(Some(has_succeeded), azure::sign_in_outcome);
        let is_wrong_secret = |error: &str| matches!(error, "InvalidUserNameOrPassword" | "UserAccountNotFound");
        if code.is_some() || action.detail.as_deref().is_none_or(is_wrong_secret) {
            azure::write_sign_in(draft, &action, "microsoft 365", code.as_deref());
        } else {
            action.write_login(draft, "microsoft 365", false);
        }
    } else if operation.starts_with("PasswordLogon") {
        let is_wrong_secret = |value: &str| value.contains("PP_E_BAD_PASSWORD");
        let is_guess = field_values(draft, "ExtendedProperties.Value")
            .iter()
            .filter_map(|property| property.as_str())
            .any(is_wrong_secret);
        action.write_login(draft, "microsoft 365", is_guess || action.has_succeeded == Some(true));
    } else {
        action.write_api_call(draft);
    }
    let services: &[&str] = match draft.get_text("Workload") {
        Some("Exchange") => &["audit", "exchange"],
        Some("SecurityComplianceCenter") => &["audit", "threat_management", "threat_detection"],
        _ => &["audit"],
    };
    set_event_uid(draft, &["Id"]);
    set_product(draft, "m365", None, services);
    let name_field = if operation.starts_with("Alert") { "Name" } else { "Operation" };
    add_aliases(draft, &[("eventSource", "Workload"), ("eventName", name_field)]);
    // Rules search these lists as a whole, for the names in them.
    add_aliases(draft, &[("Parameters", "Parameters.Name")]);
    let properties = collect_values(draft, "OperationProperties.", "");
    add_values(draft, "OperationProperties", properties);
    if services.contains(&"threat_management") {
        let payload = [field_values(draft, "Operation"), field_values(draft, "Parameters")].concat();
        add_values(draft, "Payload", payload);
    }
    let request_type = lookup_by_name(
        field_values(draft, "ExtendedProperties.Name"),
        field_values(draft, "ExtendedProperties.Value"),
        "RequestType",
    );
    add_values(draft, "RequestType", request_type);
    true
}
