//! OpenTelemetry log records. Body and attributes become the event's fields, like those of a JSON line.
//!
//! Attributes take precedence over the body, and both over the resource. Fields that have another name in OCSF are
//! added under that name. The resource and the scope are kept under `unmapped`.

use super::draft::EventDraft;
use super::ocsf::{OCSF_VERSION, UNKNOWN};
use super::{json, log_source, shipper};
use crate::event::RejectReason;
use crate::source::time;
use serde_json::{Map, Value};

const NANOS_PER_MS: u64 = 1_000_000;

/// Names in OpenTelemetry's semantic conventions with the corresponding OCSF names.
const ATTRIBUTE_NAMES: [(&str, &str); 9] = [
    ("client.address", "src_endpoint.ip"),
    ("source.address", "src_endpoint.ip"),
    ("network.peer.address", "src_endpoint.ip"),
    ("server.address", "dst_endpoint.name"),
    ("destination.address", "dst_endpoint.name"),
    ("enduser.id", "user.name"),
    ("session.id", "session.uid"),
    ("process.executable.name", "process.name"),
    ("url.path", "http_request.url.path"),
];
/// Resource attributes with the corresponding OCSF names.
const RESOURCE_NAMES: [(&str, &str); 2] =
    [("service.name", "metadata.product.name"), ("cloud.provider", "cloud.provider")];

pub(super) fn to_draft(bytes: &[u8], received_ms: u64) -> Result<EventDraft, RejectReason> {
    let mut record = json::parse_object(bytes)?;
    let mut take_object = |field: &str| match record.remove(field) {
        Some(Value::Object(object)) => Ok(object),
        None => Ok(Map::new()),
        Some(_) => Err(RejectReason::BadField { field: field.to_owned() }),
    };
    let attributes = take_object("attributes")?;
    let resource = take_object("resource")?;
    let scope = take_object("scope")?;
    let mut fields = match record.remove("body") {
        Some(Value::Object(body)) => body,
        None | Some(Value::Null) => Map::new(),
        Some(body) => Map::from_iter([("message".to_owned(), body)]),
    };
    fields.extend(attributes);
    // `time` is reserved for OCSF's numeric time. The application's value is used only if the record has no timestamp.
    let application_time = fields.remove("time");
    let time_ms = ["time_unix_nano", "observed_time_unix_nano"]
        .iter()
        .find_map(|field| record.get(*field).and_then(Value::as_u64).filter(|nanoseconds| *nanoseconds > 0))
        .map(|nanoseconds| nanoseconds / NANOS_PER_MS)
        .or_else(|| time::parse_value(&application_time?, received_ms.into()));
    let text = |fields: &Map<String, Value>, name: &str| fields.get(name).and_then(Value::as_str).map(str::to_owned);
    // These two fields label the log source for rules. The resource supplies them unless the record does.
    for (target, otel_name) in [("product", "os.type"), ("service", "service.name")] {
        if let Some(value) = text(&resource, otel_name) {
            let value = if target == "product" { log_source::otel_os_product(&value) } else { &value };
            fields.entry(target).or_insert_with(|| value.into());
        }
    }
    let mut draft = json::object_to_draft(&fields, received_ms, true)?;
    // Dots stand for nesting (`true`), also in the names added below, so the list of nested objects is dropped and
    // rules derive it from the names. From here on, the `add_*` methods never overwrite a field; `set` does.
    draft.containers = None;
    if let Some(time_ms) = time_ms {
        draft.time_ms = time_ms;
        draft.missing.time = false;
    }
    for (otel_name, target) in ATTRIBUTE_NAMES {
        let value = text(&fields, otel_name);
        let is_host_name = target == "src_endpoint.ip"
            && value.as_deref().is_some_and(|value| value.parse::<std::net::IpAddr>().is_err());
        draft.add_text(if is_host_name { "src_endpoint.name" } else { target }, value.as_deref());
    }
    let process = draft.fields.get("process.name").and_then(Value::as_str).map(str::to_owned);
    if !draft.fields.contains_key("process.pid") {
        // OCSF requires an identification of the process.
        draft.add_text("process.uid", process.as_deref());
    }
    for (otel_name, target) in RESOURCE_NAMES {
        draft.add_text(target, text(&resource, otel_name).as_deref());
    }
    draft.add_region(text(&resource, "cloud.region").as_deref());
    draft.add_device_field("device.hostname", text(&resource, "host.name").as_deref());
    if let Some(os_type) = text(&resource, "os.type") {
        draft.add_device_field("device.os.type", Some(&os_type));
        draft.add_text("device.os.name", Some(&os_type));
        let os_type_id = match os_type.as_str() {
            "windows" => 100,
            "linux" => 200,
            "darwin" => 300,
            _ => 0,
        };
        draft.set("device.os.type_id", os_type_id);
    }
    if draft.severity_id == 0 {
        draft.severity_id = ocsf_severity(record.get("severity_number").and_then(Value::as_u64).unwrap_or(0));
    }
    draft.set("metadata.version", OCSF_VERSION);
    draft.add_text("metadata.product.name", Some(UNKNOWN));
    draft.set("metadata.log_name", "otlp");
    for (otel_name, target) in [
        ("event_name", "metadata.event_code"),
        ("trace_id", "metadata.correlation_uid"),
        ("span_id", "unmapped.span_id"),
        ("severity_text", "severity"),
    ] {
        draft.add_text(target, text(&record, otel_name).as_deref());
    }
    let unmapped = Map::from_iter([("resource".to_owned(), resource.into()), ("scope".to_owned(), scope.into())]);
    let unmapped = Map::from_iter([("unmapped".to_owned(), Value::Object(unmapped))]);
    draft.missing.field |= !super::flat::flatten(&unmapped, &mut draft.fields);
    Ok(shipper::apply_parsers(draft))
}

/// Returns the OCSF severity of a severity number: TRACE 1, DEBUG 5, INFO 9, WARN 13, ERROR 17, FATAL 21.
fn ocsf_severity(number: u64) -> u32 {
    match number {
        1..=12 => 1,
        13..=16 => 3,
        17..=20 => 4,
        21..=24 => 6,
        _ => 0,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    fn record_to_draft(record: &Value) -> Result<EventDraft, RejectReason> {
        to_draft(record.to_string().as_bytes(), 7)
    }

    #[test]
    fn otlp_event_combines_body_attributes_and_resource() {
        let draft = record_to_draft(&json!({
            "time_unix_nano": 1_795_467_600_123_456_789_u64, "severity_number": 17, "severity_text": "ERROR",
            "body": "login failed", "trace_id": "5b8a", "event_name": "login",
            "attributes": {"enduser.id": "ann", "client.address": "203.0.113.9", "time": "not ours"},
            "resource": {"service.name": "shop", "host.name": "h1", "os.type": "linux", "k8s": {"pod": "p"}},
            "scope": {"name": "auth"},
        }))
        .unwrap();
        assert_eq!((draft.time_ms, draft.severity_id, draft.class_uid), (1_795_467_600_123, 4, 0));
        assert_eq!(draft.logsource.product.as_deref(), Some("linux"));
        assert_eq!(draft.logsource.services, ["shop".into()]);
        for (field, value) in [
            ("message", "login failed"),
            ("user.name", "ann"),
            ("enduser.id", "ann"),
            ("src_endpoint.ip", "203.0.113.9"),
            ("device.hostname", "h1"),
            ("unmapped.resource.k8s.pod", "p"),
            ("unmapped.scope.name", "auth"),
            ("metadata.correlation_uid", "5b8a"),
        ] {
            assert_eq!(draft.fields.get(field), Some(&value.into()), "{field}");
        }
    }

    #[test]
    fn structured_otlp_body_is_parsed_like_json_line() {
        let body = json!({"EventID": 4625, "product": "windows", "service": "security", "class_uid": 3002});
        let draft = record_to_draft(&json!({"body": body, "resource": {"os.type": "linux"}})).unwrap();
        assert_eq!((draft.time_ms, draft.class_uid), (7, 3002));
        assert_eq!((draft.logsource.product.as_deref(), &draft.fields["EventID"]), (Some("windows"), &4625.into()));
    }

    #[test]
    fn otlp_record_claiming_holdfast_as_product_is_rejected() {
        for forged in [
            json!({"body": {"product": "holdfast"}}),
            json!({"attributes": {"product": "holdfast"}}),
            json!({"resource": {"os.type": "holdfast"}}),
            json!({"body": {"logsource": {"product": "holdfast"}}}),
        ] {
            assert_eq!(
                record_to_draft(&forged).unwrap_err(),
                RejectReason::BadField { field: "product".into() },
                "{forged}"
            );
        }
        assert_eq!(
            record_to_draft(&json!({"attributes": 1})).unwrap_err(),
            RejectReason::BadField { field: "attributes".into() }
        );
    }
}
