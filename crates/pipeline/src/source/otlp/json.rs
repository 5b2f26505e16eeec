//! OTLP requests in protobuf's JSON mapping, which allows fields with default values to be missing or null.
//!
//! Pure. The protocol's crate requires some of these fields. If it rejects a request, the missing fields are added and
//! the request is decoded again.

use opentelemetry_proto::tonic::collector::logs::v1::ExportLogsServiceRequest;
use opentelemetry_proto::tonic::logs::v1::SeverityNumber;
use serde_json::{Map, Value, json};

/// The lists of attributes, whose elements need a key, even an empty one.
const ATTRIBUTE_LISTS: [&str; 2] = ["attributes", "values"];
/// The numbers that may be written as strings.
const NUMERIC_FIELDS: [&str; 3] = ["droppedAttributesCount", "flags", "severityNumber"];

/// Decodes a request.
///
/// # Errors
/// The request is invalid even with the missing fields.
pub(super) fn decode(body: &[u8]) -> serde_json::Result<ExportLogsServiceRequest> {
    serde_json::from_slice(body).or_else(|_| {
        let mut request = serde_json::from_slice(body)?;
        fill_defaults(&mut request);
        serde_json::from_value(request)
    })
}

fn fill_defaults(value: &mut Value) {
    match value {
        Value::Array(values) => values.iter_mut().for_each(fill_defaults),
        Value::Object(fields) => {
            fields.retain(|_, value| !value.is_null());
            if let Some(text) = parse_double(fields) {
                *fields = Map::from_iter([("stringValue".to_owned(), text)]);
            }
            for (name, value) in fields.iter_mut() {
                fill_field(name, value);
                fill_defaults(value);
            }
        }
        _ => {}
    }
}

/// Converts a `doubleValue` written as a string into a number, in place. Returns the string instead if JSON has no such
/// number, as for `NaN`.
fn parse_double(fields: &mut Map<String, Value>) -> Option<Value> {
    let value = fields.get_mut("doubleValue")?;
    match value.as_str()?.parse::<f64>() {
        Ok(number) if number.is_finite() => *value = number.into(),
        _ => return Some(value.take()),
    }
    None
}

fn fill_field(name: &str, value: &mut Value) {
    let fill = |value: &mut Value, defaults: Value| {
        if let (Value::Object(fields), Value::Object(defaults)) = (value, defaults) {
            for (name, default) in defaults {
                fields.entry(name).or_insert(default);
            }
        }
    };
    match (name, &mut *value) {
        ("arrayValue" | "kvlistValue", value) => fill(value, json!({ "values": [] })),
        ("entityRefs", Value::Array(references)) => {
            let defaults = json!({ "schemaUrl": "", "type": "", "idKeys": [], "descriptionKeys": [] });
            references.iter_mut().for_each(|reference| fill(reference, defaults.clone()));
        }
        (name, Value::Array(pairs)) if ATTRIBUTE_LISTS.contains(&name) => {
            let is_pair = |pair: &&mut Value| pair.get("value").is_some();
            pairs.iter_mut().filter(is_pair).for_each(|pair| fill(pair, json!({ "key": "" })));
        }
        (name, Value::String(text)) if NUMERIC_FIELDS.contains(&name) => {
            let by_name = || SeverityNumber::from_str_name(text).map(|number| number as i64);
            if let Some(number) = text.parse().ok().or_else(by_name) {
                *value = number.into();
            }
        }
        _ => {}
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the only record of a request as the line that is passed on.
    fn decode_single_record(record: &str) -> Value {
        let body = format!(
            r#"{{"resourceLogs":[{{"resource":{{"attributes":null,"entityRefs":[{{"type":"host","idKeys":["host.id"]}}]}},
            "scopeLogs":[{{"logRecords":[{record}]}}]}}]}}"#
        );
        let request = decode(body.as_bytes()).unwrap();
        let lines = super::super::record::to_lines(&request, 1 << 20);
        serde_json::from_slice::<Value>(lines[0].as_ref().unwrap()).unwrap()
    }

    #[test]
    fn otlp_json_may_omit_fields_with_default_values() {
        let line = decode_single_record(
            r#"{"timeUnixNano":"1781489099000000000","severityNumber":"SEVERITY_NUMBER_ERROR","body":{"arrayValue":{}},
                "attributes":[{"key":"groups","value":{"arrayValue":{}}},{"key":"more","value":{"kvlistValue":{}}},
                {"key":"load","value":{"doubleValue":"NaN"}},{"key":"half","value":{"doubleValue":"0.5"}},
                {"key":"none","value":null},{"key":"user","value":{"stringValue":"ann"}}]}"#,
        );
        let expected = json!({"groups": [], "more": {}, "load": "NaN", "half": 0.5, "none": null, "user": "ann"});
        assert_eq!((&line["attributes"], &line["body"]), (&expected, &json!([])));
        assert_eq!(line["severity_number"], 17);
    }

    #[test]
    fn malformed_otlp_json_request_is_rejected() {
        for body in
            ["", "[]x", "7", r#"{"resourceLogs":7}"#, r#"{"resourceLogs":[{"scopeLogs":[{"logRecords":[7]}]}]}"#]
        {
            assert!(decode(body.as_bytes()).is_err(), "{body}");
        }
    }
}
