//! Badge uses as OCSF. OCSF has no class for doors, so they are base events with product `badge` and service `access`.
//!
//! `user.name` is the holder of the badge, `unmapped.badge` its number, `device.name` the door and
//! `device.location.desc` the site. Rules that compare a person's location with the origin of their logins join on
//! `user.name`.

use super::draft::EventDraft;
use super::ocsf::{OCSF_VERSION, UNKNOWN, class};
use crate::event::{LogSource, PARSER_FIELD, RejectReason};
use crate::source::badge::{self, BadgeDirection, BadgeOutcome, BadgeUse};

/// The product of badge events, for rules' `logsource`.
const PRODUCT: &str = "badge";
const SERVICE: &str = "access";

pub(super) fn to_draft(bytes: &[u8]) -> Result<EventDraft, RejectReason> {
    let badge_use = badge::parse(bytes)?;
    let is_denied = badge_use.outcome == Some(BadgeOutcome::Denied);
    let mut draft = EventDraft {
        time_ms: badge_use.time_ms,
        class_uid: class::BASE,
        severity_id: if is_denied { 2 } else { 1 },
        logsource: LogSource { product: Some(PRODUCT.into()), services: vec![SERVICE.into()], ..LogSource::default() },
        ..EventDraft::default()
    };
    draft.set("metadata.version", OCSF_VERSION);
    draft.set(PARSER_FIELD, PRODUCT);
    draft.set("metadata.log_name", PRODUCT);
    draft.set("metadata.product.name", PRODUCT);
    draft.add_text("message", Some(&format_message(&badge_use)));
    if let Some(outcome) = badge_use.outcome {
        let (id, name) = match outcome {
            BadgeOutcome::Granted => (1, "Success"),
            BadgeOutcome::Denied => (2, "Failure"),
        };
        draft.set("status_id", id);
        draft.set("status", name);
    }
    draft.add_text("status_detail", badge_use.reason.as_deref());
    draft.add_text("user.name", badge_use.person.as_deref());
    draft.add_text("user.type", badge_use.person_kind.as_deref());
    draft.add_text("unmapped.badge", badge_use.badge.as_deref());
    draft.add_text("unmapped.visited", badge_use.host.as_deref());
    draft.add_device_field("device.name", badge_use.door.as_deref());
    draft.add_device_field("device.location.desc", badge_use.site.as_deref());
    if badge_use.site.is_some() {
        // OCSF requires a region for each location.
        draft.add_text("device.location.region", Some(badge_use.region.as_deref().unwrap_or(UNKNOWN)));
    }
    draft.add_region(badge_use.region.as_deref());
    draft.add_text("unmapped.direction", badge_use.direction.map(direction_name));
    for (column, value) in &badge_use.other {
        draft.add_text(&format!("unmapped.{column}"), Some(value));
    }
    Ok(draft)
}

fn direction_name(direction: BadgeDirection) -> &'static str {
    match direction {
        BadgeDirection::In => "in",
        BadgeDirection::Out => "out",
    }
}

/// Returns a readable line about the event.
fn format_message(badge_use: &BadgeUse) -> String {
    let holder = badge_use.person.as_deref().or(badge_use.badge.as_deref()).unwrap_or("somebody");
    let outcome = match badge_use.outcome {
        Some(BadgeOutcome::Denied) => "denied",
        _ => "used",
    };
    let location = [badge_use.door.as_deref(), badge_use.site.as_deref(), badge_use.direction.map(direction_name)];
    let location: Vec<&str> = location.into_iter().flatten().collect();
    format!("badge of {holder} {outcome}: {}", location.join(", "))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn denied_badge_swipe_is_normalised_as_failure() {
        let line = br#"{"time_ms":9,"badge":"00-12","person":"ann","person_kind":"visitor","door":"D4","site":"Berlin",
            "region":"eu","direction":"in","outcome":"denied","reason":"expired","other":{"floor":"3"}}"#;
        let draft = to_draft(line).unwrap();
        assert_eq!((draft.time_ms, draft.class_uid, draft.severity_id), (9, 0, 2));
        assert_eq!(draft.logsource.product.as_deref(), Some("badge"));
        for (field, value) in [
            ("user.name", "ann"),
            ("unmapped.badge", "00-12"),
            ("device.location.desc", "Berlin"),
            ("status", "Failure"),
            ("unmapped.floor", "3"),
            ("message", "badge of ann denied: D4, Berlin, in"),
        ] {
            assert_eq!(draft.fields.get(field).and_then(|value| value.as_str()), Some(value), "{field}");
        }
    }

    #[test]
    fn badge_event_without_badge_or_person_is_rejected() {
        assert_eq!(to_draft(br#"{"time_ms":9}"#).unwrap_err(), RejectReason::BadField { field: "badge".into() });
    }
}
