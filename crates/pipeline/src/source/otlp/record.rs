//! Conversion of log records into lines. Each line is a JSON object with the record, its resource and its scope.
//!
//! Pure. Equal records give equal lines, so that duplicates can be detected. The content is validated later.

use super::super::batcher::{FrameResult, RejectedFrame};
use events::RejectReason;
use events::event::RAW_SIZE_BYTES_MAX;
use opentelemetry_proto::tonic::collector::logs::v1::ExportLogsServiceRequest;
use opentelemetry_proto::tonic::common::v1::{AnyValue, KeyValue, any_value};
use opentelemetry_proto::tonic::logs::v1::LogRecord;
use serde_json::{Map, Value};

/// Returns the lines of a request's records. Rejects those that exceed a total of `size_bytes_max`.
pub(super) fn to_lines(request: &ExportLogsServiceRequest, size_bytes_max: usize) -> Vec<FrameResult> {
    let mut lines = Vec::new();
    let mut remaining = size_bytes_max;
    for group in &request.resource_logs {
        let resource = group.resource.as_ref().map(|resource| to_map(&resource.attributes)).unwrap_or_default();
        for scope in &group.scope_logs {
            let mut scope_fields = Map::new();
            if let Some(scope) = &scope.scope {
                insert_text(&mut scope_fields, "name", &scope.name);
                insert_text(&mut scope_fields, "version", &scope.version);
                insert_object(&mut scope_fields, "attributes", to_map(&scope.attributes));
            }
            // Equal for all records of the group, so it is serialised only once.
            let mut shared = Map::new();
            insert_object(&mut shared, "resource", resource.clone());
            insert_object(&mut shared, "scope", scope_fields);
            let shared = Value::Object(shared).to_string();
            for record in &scope.log_records {
                let limit = RAW_SIZE_BYTES_MAX.min(remaining);
                let too_large = RejectReason::TooLarge { limit_bytes: limit as u64 };
                // If the shared part alone is too large, the line is only needed as a sample for the dead letter.
                let line = if shared.len() > limit { format_line(record, "{}") } else { format_line(record, &shared) };
                lines.push(match shared.len() <= limit && line.len() <= limit {
                    true => {
                        remaining -= line.len();
                        Ok(line.into())
                    }
                    false => Err(RejectedFrame::new(too_large, &line.into())),
                });
            }
        }
    }
    lines
}

/// Merges a record with the object that its group shares.
fn format_line(record: &LogRecord, shared: &str) -> String {
    let mut fields = Map::new();
    for (name, number) in [
        ("time_unix_nano", record.time_unix_nano),
        ("observed_time_unix_nano", record.observed_time_unix_nano),
        ("severity_number", u64::try_from(record.severity_number).unwrap_or(0)),
    ] {
        if number > 0 {
            fields.insert(name.to_owned(), number.into());
        }
    }
    insert_text(&mut fields, "severity_text", &record.severity_text);
    insert_text(&mut fields, "event_name", &record.event_name);
    insert_text(&mut fields, "trace_id", &hex::encode(&record.trace_id));
    insert_text(&mut fields, "span_id", &hex::encode(&record.span_id));
    if let Some(body) = &record.body {
        fields.insert("body".to_owned(), to_json(body));
    }
    insert_object(&mut fields, "attributes", to_map(&record.attributes));
    let record_json = Value::Object(fields).to_string();
    // Joins the texts of two JSON objects: `{a}` and `{b}` give `{a,b}`.
    match (record_json.as_str(), shared) {
        (record_json, "{}") => record_json.to_owned(),
        ("{}", shared) => shared.to_owned(),
        (record_json, shared) => format!("{},{}", &record_json[..record_json.len() - 1], &shared[1..]),
    }
}

fn insert_text(fields: &mut Map<String, Value>, name: &str, value: &str) {
    if !value.is_empty() {
        fields.insert(name.to_owned(), value.into());
    }
}

fn insert_object(fields: &mut Map<String, Value>, name: &str, value: Map<String, Value>) {
    if !value.is_empty() {
        fields.insert(name.to_owned(), Value::Object(value));
    }
}

fn to_map(attributes: &[KeyValue]) -> Map<String, Value> {
    let pair = |attribute: &KeyValue| {
        let value = attribute.value.as_ref().map_or(Value::Null, to_json);
        (attribute.key.clone(), value)
    };
    attributes.iter().map(pair).collect()
}

/// Converts a value into JSON. The decoders limit its nesting (100 in protobuf, 128 in JSON).
fn to_json(any: &AnyValue) -> Value {
    match &any.value {
        None => Value::Null,
        Some(any_value::Value::StringValue(text)) => text.as_str().into(),
        Some(any_value::Value::BoolValue(bool)) => (*bool).into(),
        Some(any_value::Value::IntValue(number)) => (*number).into(),
        // NaN and infinity become null, because JSON cannot express them.
        Some(any_value::Value::DoubleValue(number)) => (*number).into(),
        Some(any_value::Value::ArrayValue(array)) => array.values.iter().map(to_json).collect(),
        Some(any_value::Value::KvlistValue(list)) => Value::Object(to_map(&list.values)),
        Some(any_value::Value::BytesValue(bytes)) => hex::encode(bytes).into(),
        // Only profiles use tables of strings.
        Some(any_value::Value::StringValueStrindex(index)) => (*index).into(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use bytes::Bytes;
    use opentelemetry_proto::tonic::logs::v1::{ResourceLogs, ScopeLogs};
    use opentelemetry_proto::tonic::resource::v1::Resource;
    use proptest::prelude::*;
    use prost::Message;
    use serde_json::json;

    fn attribute(key: &str, text: &str) -> KeyValue {
        let value = Some(any_value::Value::StringValue(text.to_owned()));
        KeyValue { key: key.to_owned(), value: Some(AnyValue { value }), ..KeyValue::default() }
    }

    fn request(resource: Vec<KeyValue>, log_records: Vec<LogRecord>) -> ExportLogsServiceRequest {
        let resource = Some(Resource { attributes: resource, ..Resource::default() });
        let scope_logs = vec![ScopeLogs { log_records, ..ScopeLogs::default() }];
        let resource_logs = vec![ResourceLogs { resource, scope_logs, schema_url: String::new() }];
        ExportLogsServiceRequest { resource_logs }
    }

    #[test]
    fn otlp_conversion_merges_resource_into_each_record() {
        let record = LogRecord {
            time_unix_nano: 1_795_467_600_000_000_001,
            severity_number: 9,
            attributes: vec![attribute("user.name", "ann")],
            ..LogRecord::default()
        };
        let lines = to_lines(&request(vec![attribute("host.name", "h1")], vec![record, LogRecord::default()]), 1 << 20);
        // Parsed, so that the order of fields does not matter.
        let parse = |line: &Result<Bytes, _>| serde_json::from_slice::<Value>(line.as_ref().ok()?).ok();
        assert_eq!(
            lines.iter().map(parse).collect::<Vec<_>>(),
            [
                Some(json!({"attributes": {"user.name": "ann"}, "severity_number": 9,
                    "time_unix_nano": 1_795_467_600_000_000_001_u64, "resource": {"host.name": "h1"}})),
                Some(json!({"resource": {"host.name": "h1"}}))
            ]
        );
    }

    #[test]
    fn otlp_resource_attributes_count_towards_size_of_every_record() {
        let resource = vec![attribute("a", &"x".repeat(1_000))];
        let lines = to_lines(&request(resource, vec![LogRecord::default(); 100]), 10_240);
        assert_eq!(lines.iter().filter(|line| line.is_ok()).count(), 10);
        assert!(lines.iter().flatten().map(Bytes::len).sum::<usize>() <= 10_240);
    }

    proptest! {
        #[test]
        fn otlp_conversion_never_panics_on_arbitrary_bytes(bytes: Vec<u8>) {
            if let Ok(request) = ExportLogsServiceRequest::decode(bytes.as_slice()) {
                to_lines(&request, 1 << 20);
            }
            if let Ok(request) = serde_json::from_slice::<ExportLogsServiceRequest>(&bytes) {
                to_lines(&request, 1 << 20);
            }
        }
        #[test]
        fn otlp_conversion_never_panics_on_mutated_request(index: prop::sample::Index, byte: u8) {
            let mut record = LogRecord { attributes: vec![attribute("a", "b"); 3], ..LogRecord::default() };
            record.body = attribute("", "x").value;
            let mut bytes = request(vec![attribute("h", "i")], vec![record; 3]).encode_to_vec();
            let index = index.index(bytes.len());
            bytes[index] = byte;
            if let Ok(request) = ExportLogsServiceRequest::decode(bytes.as_slice()) {
                for line in to_lines(&request, 1 << 20) {
                    let line: Value = serde_json::from_slice(&line.unwrap()).unwrap();
                    prop_assert!(line.is_object());
                }
            }
        }
    }
}
