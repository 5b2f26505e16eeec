//! The JSON form of a notification, for webhooks and files.
//!
//! Pure. The notification's own object is included unchanged as `body`.

use super::{Notification, SinkError, Topic};
use detection::Severity;
use serde::Serialize;
use serde_json::value::RawValue;

/// The version of this format.
pub const VERSION: u32 = 1;

#[derive(Serialize)]
struct JsonMessage<'a> {
    version: u32,
    key: &'a str,
    topic: Topic,
    tenant: &'a str,
    at_ms: u64,
    severity: Severity,
    subject: &'a str,
    body: &'a RawValue,
}

/// Returns the JSON object on one line. A notification whose body is not JSON is rejected permanently.
pub(super) fn to_json(notification: &Notification) -> Result<String, SinkError> {
    let invalid_body = |error: serde_json::Error| SinkError::Permanent(format!("the body is not JSON: {error}"));
    // A body with line breaks would break files of JSON lines.
    let compact = match notification.body.contains(['\n', '\r']) {
        false => None,
        true => Some(serde_json::from_str::<serde_json::Value>(&notification.body).map_err(invalid_body)?.to_string()),
    };
    let body: &RawValue = serde_json::from_str(compact.as_ref().unwrap_or(&notification.body)).map_err(invalid_body)?;
    let Notification { key, topic, tenant, at_ms, severity, subject, .. } = notification;
    let message =
        JsonMessage { version: VERSION, key, topic: *topic, tenant, at_ms: *at_ms, severity: *severity, subject, body };
    serde_json::to_string(&message).map_err(invalid_body)
}
