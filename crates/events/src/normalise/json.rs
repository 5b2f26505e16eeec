//! JSON events. They are flattened, and time, class and log source are read from their fields.
//!
//! A field with an invalid value is treated as missing, and reported in [`super::MissingParts`].

pub use super::names::TIME_FIELDS;

use super::draft::EventDraft;
use super::ocsf::class;
use super::timestamp::find_time_ms;
use super::{containers, flat, log_source, products};
use crate::event::RejectReason;
use crate::source::text;
use crate::source::time;
use serde_json::value::RawValue;
use serde_json::{Map, Value};
use std::borrow::Cow;
use std::collections::BTreeMap;

/// Parses a JSON object.
pub(super) fn parse_object(bytes: &[u8]) -> Result<Map<String, Value>, RejectReason> {
    if bytes.iter().all(u8::is_ascii_whitespace) {
        return Err(RejectReason::Empty);
    }
    let value: Value = serde_json::from_str(&text::decode_line(bytes))
        .map_err(|error| RejectReason::NotJson { column: error.column() as u64 })?;
    match value {
        Value::Object(object) => Ok(object),
        _ => Err(RejectReason::NotAnObject),
    }
}

/// Returns a draft with the fields of an object. If `has_dotted_names`, dots in its names stand for nested objects. The
/// draft records whether values were dropped or invalid, and whether the time of receipt replaces a missing time.
pub(super) fn object_to_draft(
    object: &Map<String, Value>,
    received_ms: u64,
    has_dotted_names: bool,
) -> Result<EventDraft, RejectReason> {
    let mut draft = EventDraft::new(received_ms);
    draft.missing.field = !flat::flatten(object, &mut draft.fields);
    if draft.missing.field {
        products::restore_call_fields(object, &mut draft);
    }
    let time_ms = find_time_ms(&draft.fields, received_ms);
    draft.time_ms = time_ms.unwrap_or(received_ms);
    draft.missing.time = time_ms.is_none();
    draft.class_uid = normalise_number(&mut draft, "class_uid", class::BASE);
    draft.activity_id = normalise_number(&mut draft, "activity_id", 0);
    draft.severity_id = normalise_number(&mut draft, "severity_id", 0);
    super::ocsf::add_registry_target(draft.class_uid, &mut draft.fields);
    let mut containers = containers::names_in_object(object);
    if has_dotted_names {
        containers.extend(containers::names_from_fields(&draft.fields).map(str::to_owned));
    }
    let class = log_source::OcsfClass {
        class_uid: draft.class_uid,
        activity_id: draft.activity_id,
        os_type_id: draft.fields.get(log_source::OS_FIELD).and_then(Value::as_u64).unwrap_or(0),
    };
    (draft.logsource, draft.is_windows) = log_source::from_object(object, &containers, class, &mut draft.fields);
    draft.containers = Some(containers);
    // Only the audit stream may claim to be the platform, so that other sources cannot forge events for its rules.
    if draft.logsource.product.as_deref().is_some_and(log_source::is_own_product) {
        return Err(RejectReason::BadField { field: "product".to_owned() });
    }
    Ok(draft)
}

/// Reads a number from 0 to a million, which may be a text. An invalid value is moved to `unmapped`.
fn normalise_number(draft: &mut EventDraft, field: &str, default: u32) -> u32 {
    let Some(value) = draft.fields.get(field) else { return default };
    let parsed = match value {
        Value::Number(number) => number.as_f64(),
        Value::String(text) => text.trim().parse().ok(),
        _ => None,
    };
    // `type_uid` is the class times a hundred plus the activity, and must fit.
    let parsed =
        parsed.filter(|number| (0.0..=1e6).contains(number) && number.fract() == 0.0).map(|number| number as u32);
    if parsed.is_none()
        && let Some(value) = draft.fields.remove(field)
    {
        draft.fields.insert(format!("unmapped.{field}"), value);
        draft.missing.field = true;
    } else if let Some(number) = parsed {
        draft.set(field, number);
    }
    parsed.unwrap_or(default)
}

/// Returns whether an object contains its own time.
pub fn has_timestamp(bytes: &[u8]) -> bool {
    let fields: BTreeMap<Cow<'_, str>, &RawValue> = serde_json::from_slice(bytes).unwrap_or_default();
    let is_time = |value: &&RawValue| {
        let value = serde_json::from_str(value.get()).unwrap_or(Value::Null);
        // A counter distinguishes events as well as a time does.
        value.is_u64() || time::parse_value(&value, time::ANY_RECEIVED_MS.into()).is_some()
    };
    TIME_FIELDS.iter().any(|field| fields.get(*field).is_some_and(is_time))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn timestamp_field_list_agrees_with_documentation() {
        let page = std::fs::read_to_string("../../docs/reference/pipeline.md").unwrap();
        let list = TIME_FIELDS.map(|name| format!("`{name}`")).join(", ");
        assert!(page.contains(&format!("In this order: {list}.")), "{list}");
    }
}
