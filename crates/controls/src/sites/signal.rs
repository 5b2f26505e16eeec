//! The events of badge readers and sensors, read from the region's event log. Events of tenants never count.

use detection::normalise::normalise;
use detection::{Event, SourceKind};
use serde::Serialize;
use serde_json::Value;
use siem::ingest::event_log::LoggedEvent;

/// Longer texts are cut, so that they fit into keys.
const TEXT_CHARACTERS_MAX: usize = 64;

#[derive(Debug, PartialEq)]
pub(super) enum SiteSignal {
    Swipe(BadgeSwipe),
    Reading { sensor: String, value: f64, at_ms: u64 },
}

/// An event of a badge reader. Without badge and person it only says that the reader works.
#[derive(Debug, Default, PartialEq, Eq, Serialize)]
pub(super) struct BadgeSwipe {
    pub at_ms: u64,
    pub site: String,
    pub badge: Option<String>,
    pub person: Option<String>,
    pub door: Option<String>,
    pub direction: Option<String>,
    pub is_refused: bool,
    /// Whether the reader has named an outcome that means neither an open door nor a shut one. It is no part of the
    /// visit's key, which earlier releases have stored.
    #[serde(skip)]
    pub is_unclear: bool,
}

impl SiteSignal {
    pub fn from_event(logged: &LoggedEvent) -> Option<Self> {
        // Most events are of other systems, and are not parsed a second time.
        let may_be_relevant = || {
            let text = String::from_utf8_lossy(&logged.raw.bytes).to_ascii_lowercase();
            logged.raw.source == SourceKind::Badge || text.contains("badge") || text.contains("sensor")
        };
        if logged.tenant.as_deref().is_some_and(|tenant| tenant != "platform") || !may_be_relevant() {
            return None;
        }
        let event = normalise(&logged.raw).ok()?;
        match event.logsource.product.as_deref()?.to_ascii_lowercase().as_str() {
            "badge" => Some(Self::Swipe(parse_swipe(&event))),
            "sensor" => {
                let value = parse_reading(event.fields.get("value")?)?;
                Some(Self::Reading { sensor: first_text_field(&event, &["sensor"])?, value, at_ms: event.time_ms })
            }
            _ => None,
        }
    }
}

/// Reads the names of the source `badge_csv`, or else the plain ones.
fn parse_swipe(event: &Event) -> BadgeSwipe {
    let outcome = first_text_field(event, &["outcome", "status"]).unwrap_or_default().to_lowercase();
    let is_refused = ["denied", "refused", "failure"].contains(&outcome.as_str());
    BadgeSwipe {
        at_ms: event.time_ms,
        site: first_text_field(event, &["device.location.desc", "site"]).unwrap_or_default(),
        badge: first_text_field(event, &["unmapped.badge", "badge"]),
        person: first_text_field(event, &["user.name", "person", "user"]),
        door: first_text_field(event, &["device.name", "door"]),
        direction: first_text_field(event, &["unmapped.direction", "direction"]),
        is_refused,
        is_unclear: !is_refused && !["", "granted", "success", "allowed", "opened"].contains(&outcome.as_str()),
    }
}

fn first_text_field(event: &Event, names: &[&str]) -> Option<String> {
    names.iter().find_map(|name| {
        let text = match event.fields.get(*name)? {
            Value::String(text) => text.clone(),
            Value::Number(number) => number.to_string(),
            _ => return None,
        };
        let text: String =
            text.trim().chars().filter(|character| !character.is_control()).take(TEXT_CHARACTERS_MAX).collect();
        (!text.is_empty()).then_some(text)
    })
}

fn parse_reading(value: &Value) -> Option<f64> {
    let number = match value {
        Value::Bool(is_on) => f64::from(u8::from(*is_on)),
        Value::String(text) => text.trim().parse().ok()?,
        other => other.as_f64()?,
    };
    number.is_finite().then_some(number)
}

#[cfg(test)]
mod tests {
    use super::*;
    use detection::RawEvent;
    use proptest::prelude::*;
    use serde_json::json;

    const AT_MS: u64 = 1_797_552_000_000;

    fn read_signal(source: SourceKind, tenant: &str, event: &Value) -> Option<SiteSignal> {
        let raw = RawEvent { source, received_ms: AT_MS + 5, position: None, bytes: event.to_string().into() };
        SiteSignal::from_event(&LoggedEvent { raw, tenant: Some(tenant.to_owned()) })
    }

    #[test]
    fn badge_swipe_is_parsed_identically_from_badge_reader_and_api() {
        let mut event = json!({"time_ms": AT_MS, "site": "fra1", "badge": "17", "door": "D1", "outcome": "denied"});
        let site = "fra1".to_owned();
        let badge = Some("17".to_owned());
        let door = Some("D1".to_owned());
        let swipe = BadgeSwipe { at_ms: AT_MS, site, badge, door, is_refused: true, ..BadgeSwipe::default() };
        let expected = Some(SiteSignal::Swipe(swipe));
        assert_eq!(read_signal(SourceKind::Badge, "platform", &event), expected);
        event["product"] = json!("badge");
        event["badge"] = json!(17);
        assert_eq!(read_signal(SourceKind::Ndjson, "platform", &event), expected);
        assert_eq!(read_signal(SourceKind::Ndjson, "acme", &event), None, "events of tenants are ignored");
    }

    #[test]
    fn sensor_reading_must_be_finite_number_or_boolean() {
        let cases =
            [(json!(21.5), Some(21.5)), (json!("7"), Some(7.0)), (json!(true), Some(1.0)), (json!("NaN"), None)];
        for (input, value) in cases {
            let event = json!({"product": "sensor", "sensor": "t1", "value": input, "time_ms": AT_MS});
            let expected = value.map(|value| SiteSignal::Reading { sensor: "t1".into(), value, at_ms: AT_MS });
            assert_eq!(read_signal(SourceKind::Ndjson, "platform", &event), expected, "{event}");
        }
    }

    proptest! {
        #[test]
        fn badge_swipe_door_name_is_truncated_to_limit(door in ".{0,200}", time in ".{0,30}") {
            let event = json!({"product": "badge", "door": door, "time": time});
            if let Some(SiteSignal::Swipe(swipe)) = read_signal(SourceKind::Ndjson, "platform", &event) {
                prop_assert!(swipe.door.unwrap_or_default().chars().count() <= TEXT_CHARACTERS_MAX);
            }
        }
    }
}
