//! Events that come in an envelope. Pure: the text of the event stays as it was sent, and members are only added.

use super::super::batcher::{FrameResult, RejectedFrame};
use bytes::Bytes;
use events::RejectReason;
use events::event::{RAW_SIZE_BYTES_MAX, REJECT_SAMPLE_BYTES_MAX};
use events::normalise::has_timestamp;
use serde_json::value::RawValue;
use serde_json::{Map, Value};
use std::collections::BTreeMap;

/// Returns the members of a JSON object.
pub(super) fn parse_members(text: &str) -> Result<BTreeMap<String, &RawValue>, RejectReason> {
    serde_json::from_str(text).map_err(|error| match error.is_data() {
        true => RejectReason::NotAnObject,
        false => RejectReason::NotJson { column: error.column() as u64 },
    })
}

/// Returns a JSON object with those members of its envelope that it does not have itself.
pub(super) fn with_envelope(object: &str, envelope: &Map<String, Value>) -> FrameResult {
    let existing = parse_members(object).map_err(|reason| reject(reason, object))?;
    let object = object.trim();
    let mut event = object.strip_suffix('}').unwrap_or(object).to_owned();
    // `time` would take precedence over the object's own time under any other name.
    let has_member = |name: &str| existing.contains_key(name) || (name == "time" && has_timestamp(object.as_bytes()));
    let mut is_empty = existing.is_empty();
    for (name, value) in envelope.iter().filter(|(name, value)| !value.is_null() && !has_member(name.as_str())) {
        let comma = if std::mem::take(&mut is_empty) { "" } else { "," };
        event.push_str(&format!("{comma}{}:{value}", Value::from(name.as_str())));
    }
    event.push('}');
    if event.len() > RAW_SIZE_BYTES_MAX {
        return Err(reject(RejectReason::TooLarge { limit_bytes: RAW_SIZE_BYTES_MAX as u64 }, object));
    }
    Ok(event.into())
}

/// Returns the dead letter for a text.
pub(super) fn reject(reason: RejectReason, text: &str) -> RejectedFrame {
    RejectedFrame::new(reason, &Bytes::copy_from_slice(&text.as_bytes()[..text.len().min(REJECT_SAMPLE_BYTES_MAX)]))
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;
    use serde_json::json;

    #[test]
    fn envelope_metadata_never_overrides_event_fields() {
        let envelope = json!({"host": "relay", "index": null, "time": 1_781_489_099});
        let event = |object: &str| with_envelope(object, envelope.as_object().unwrap()).unwrap();
        assert_eq!(event("{ }\r"), r#"{ "host":"relay","time":1781489099}"#);
        assert_eq!(event(r#"{"z":1.50,"host":"web1"}"#), r#"{"z":1.50,"host":"web1","time":1781489099}"#);
        let expected = r#"{"eventTime":"2026-06-15T02:04:00Z","host":"relay"}"#;
        assert_eq!(event(r#"{"eventTime":"2026-06-15T02:04:00Z"}"#), expected);
    }

    proptest! {
        #[test]
        fn adding_envelope_metadata_never_produces_invalid_json(object in "[{}\":,a1 \n]{0,12}|.*", name: String, value: String) {
            if let Ok(event) = with_envelope(&object, &Map::from_iter([(name, Value::from(value))])) {
                let parsed = serde_json::from_slice::<Map<String, Value>>(&event);
                prop_assert!(parsed.is_ok());
            }
        }
    }
}
