//! The events of badge readers and sensors, read from the region's event log. Events of tenants never count.

use detection::normalise::normalise;
use detection::{Event, SourceKind};
use serde::Serialize;
use serde_json::Value;
use siem::ingest::event_log::LoggedEvent;

/// Longer texts are cut, so that they fit into keys.
const TEXT_CHARACTERS_MAX: usize = 64;

#[derive(Debug, PartialEq)]
pub(super) enum Signal {
    Swipe(Swipe),
    Reading { sensor: String, value: f64, at_ms: u64 },
}

/// An event of a badge reader. Without badge and person it only says that the reader works.
#[derive(Debug, Default, PartialEq, Eq, Serialize)]
pub(super) struct Swipe {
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

impl Signal {
    pub fn of(taken: &LoggedEvent) -> Option<Self> {
        // Most events are of other systems, and are not parsed a second time.
        let may_count = || {
            let text = String::from_utf8_lossy(&taken.raw.bytes).to_ascii_lowercase();
            taken.raw.source == SourceKind::Badge || text.contains("badge") || text.contains("sensor")
        };
        if taken.tenant.as_deref().is_some_and(|tenant| tenant != "platform") || !may_count() {
            return None;
        }
        let event = normalise(&taken.raw).ok()?;
        match event.logsource.product.as_deref()?.to_ascii_lowercase().as_str() {
            "badge" => Some(Self::Swipe(swipe(&event))),
            "sensor" => {
                let value = number(event.fields.get("value")?)?;
                Some(Self::Reading { sensor: text(&event, &["sensor"])?, value, at_ms: event.time_ms })
            }
            _ => None,
        }
    }
}

/// Reads the names of the source `badge_csv`, or else the plain ones.
fn swipe(event: &Event) -> Swipe {
    let outcome = text(event, &["outcome", "status"]).unwrap_or_default().to_lowercase();
    let is_refused = ["denied", "refused", "failure"].contains(&outcome.as_str());
    Swipe {
        at_ms: event.time_ms,
        site: text(event, &["device.location.desc", "site"]).unwrap_or_default(),
        badge: text(event, &["unmapped.badge", "badge"]),
        person: text(event, &["user.name", "person", "user"]),
        door: text(event, &["device.name", "door"]),
        direction: text(event, &["unmapped.direction", "direction"]),
        is_refused,
        is_unclear: !is_refused && !["", "granted", "success", "allowed", "opened"].contains(&outcome.as_str()),
    }
}

fn text(event: &Event, names: &[&str]) -> Option<String> {
    names.iter().find_map(|name| {
        let text = match event.fields.get(*name)? {
            Value::String(text) => text.clone(),
            Value::Number(number) => number.to_string(),
            _ => return None,
        };
        let text: String = text.trim().chars().filter(|one| !one.is_control()).take(TEXT_CHARACTERS_MAX).collect();
        (!text.is_empty()).then_some(text)
    })
}

fn number(value: &Value) -> Option<f64> {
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

    fn read(source: SourceKind, tenant: &str, event: &Value) -> Option<Signal> {
        let raw = RawEvent { source, received_ms: AT_MS + 5, position: None, bytes: event.to_string().into() };
        Signal::of(&LoggedEvent { raw, tenant: Some(tenant.to_owned()) })
    }

    #[test]
    fn a_swipe_is_the_same_from_the_badge_source_and_from_the_api() {
        let mut event = json!({"time_ms": AT_MS, "site": "fra1", "badge": "17", "door": "D1", "outcome": "denied"});
        let site = "fra1".to_owned();
        let badge = Some("17".to_owned());
        let door = Some("D1".to_owned());
        let swipe = Swipe { at_ms: AT_MS, site, badge, door, is_refused: true, ..Swipe::default() };
        let expected = Some(Signal::Swipe(swipe));
        assert_eq!(read(SourceKind::Badge, "platform", &event), expected);
        event["product"] = json!("badge");
        event["badge"] = json!(17);
        assert_eq!(read(SourceKind::Ndjson, "platform", &event), expected);
        assert_eq!(read(SourceKind::Ndjson, "acme", &event), None, "events of tenants are ignored");
    }

    #[test]
    fn a_reading_is_a_finite_number_or_a_flag() {
        let cases =
            [(json!(21.5), Some(21.5)), (json!("7"), Some(7.0)), (json!(true), Some(1.0)), (json!("NaN"), None)];
        for (given, value) in cases {
            let event = json!({"product": "sensor", "sensor": "t1", "value": given, "time_ms": AT_MS});
            let expected = value.map(|value| Signal::Reading { sensor: "t1".into(), value, at_ms: AT_MS });
            assert_eq!(read(SourceKind::Ndjson, "platform", &event), expected, "{event}");
        }
    }

    proptest! {
        #[test]
        fn arbitrary_texts_are_bounded(door in ".{0,200}", time in ".{0,30}") {
            let event = json!({"product": "badge", "door": door, "time": time});
            if let Some(Signal::Swipe(swipe)) = read(SourceKind::Ndjson, "platform", &event) {
                prop_assert!(swipe.door.unwrap_or_default().chars().count() <= TEXT_CHARACTERS_MAX);
            }
        }
    }
}
