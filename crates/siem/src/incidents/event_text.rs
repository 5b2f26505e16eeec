//! The line by which a timeline shows an event. Alerts keep no text of a tenant's events, unless `alerts_show_text`.

use detection::EventSummary;

/// Returns an event's text, or else its kind and the reason why there is no more.
pub(super) fn event_text(event: &EventSummary) -> String {
    if !event.text.is_empty() {
        return event.text.clone();
    }
    format!("{} (the text of a tenant's event is withheld)", activity_name(event.class_uid, event.activity_id))
}

/// Names an OCSF class and activity.
const fn activity_name(class_uid: u32, activity_id: u32) -> &'static str {
    match (class_uid, activity_id) {
        (1007, _) => "Process activity",
        (3001, 1) => "Account created",
        (3001, 3 | 4) => "Credentials changed",
        (3001, 9) => "Account locked",
        (3001, _) => "Account changed",
        (3002, 1) => "Login attempt",
        (3002, 2) => "Logout",
        (3002, _) => "Authentication",
        (3005, 1) => "Role granted",
        (3005, 2) => "Role revoked",
        (4001, _) => "Network activity",
        (6003, _) => "API request",
        (6005, 1 | 4 | 8) => "Data read",
        (6005, 2 | 5) => "Data written",
        (6005, 7) => "Data deleted",
        _ => "Event",
    }
}
