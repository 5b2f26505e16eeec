//! Responses with JSON, with bytes, and without a body.

use crate::problem::Problem;
use crate::types::{Etag, RecordList, RecordView};
use axum::body::Body;
use axum::response::Response;
use bytes::Bytes;
use http::header::CONTENT_TYPE;
use http::{HeaderValue, StatusCode};
use serde::Serialize;
use serde_json::Value;

/// The size limit of the member `why` of a request, in bytes.
pub const REASON_BYTES_MAX: usize = 2 * 1024;
/// The initial capacity of a JSON body, in bytes.
const BODY_CAPACITY_BYTES: usize = 512;
/// The usual size of a record in JSON without its key and fields, and of a field without its name and text, in bytes.
const RECORD_OVERHEAD_BYTES: usize = 96;
const FIELD_OVERHEAD_BYTES: usize = 20;
/// The initial capacity for headers.
const HEADER_CAPACITY: usize = 12;

/// Refuses a reason that is too long. An empty one is allowed.
pub fn check_reason_size(reason: Option<&String>) -> Result<(), Problem> {
    match reason {
        Some(reason) if reason.len() > REASON_BYTES_MAX => {
            Err(Problem::invalid("why", format!("at most {REASON_BYTES_MAX} bytes")))
        }
        _ => Ok(()),
    }
}

/// Serialises a response.
pub fn to_json_bytes(value: &impl Serialize) -> Result<Bytes, Problem> {
    write_json(Vec::with_capacity(BODY_CAPACITY_BYTES), value)
}

fn write_json(mut bytes: Vec<u8>, value: &impl Serialize) -> Result<Bytes, Problem> {
    serde_json::to_writer(&mut bytes, value).map_err(|error| {
        tracing::error!(%error, "a response could not be serialised");
        Problem::Internal
    })?;
    Ok(bytes.into())
}

/// Returns a JSON response.
pub fn json(status: StatusCode, value: &impl Serialize) -> Result<Response, Problem> {
    Ok(raw(status, "application/json", to_json_bytes(value)?))
}

/// Returns a page of records as a response. Its size is estimated first, because a growing buffer is copied repeatedly.
pub fn record_page(list: &RecordList) -> Result<Response, Problem> {
    let field_bytes =
        |(name, value): (&String, &Value)| name.len() + value.as_str().map_or(0, str::len) + FIELD_OVERHEAD_BYTES;
    let record_bytes = |record: &RecordView| {
        record.key.len() + record.fields.iter().map(field_bytes).sum::<usize>() + RECORD_OVERHEAD_BYTES
    };
    let bytes = Vec::with_capacity(BODY_CAPACITY_BYTES + list.records.iter().map(record_bytes).sum::<usize>());
    Ok(raw(StatusCode::OK, "application/json", write_json(bytes, list)?))
}

/// Returns a response with a body of bytes.
pub fn raw(status: StatusCode, content_type: &'static str, bytes: Bytes) -> Response {
    let mut response = Response::new(Body::from(bytes));
    *response.status_mut() = status;
    response.headers_mut().reserve(HEADER_CAPACITY);
    response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static(content_type));
    response
}

/// Returns a response without a body.
pub fn empty(status: StatusCode) -> Response {
    let mut response = Response::new(Body::empty());
    *response.status_mut() = status;
    response
}

/// Converts text that the server produced to a header value. Invalid text is a bug, and gives a 500.
pub fn header_value(text: &str) -> Result<HeaderValue, Problem> {
    HeaderValue::from_str(text).map_err(|_| {
        tracing::error!("a response header is not visible ASCII");
        Problem::Internal
    })
}

/// Returns an entity tag as the value of a header.
pub fn etag_header(etag: &Etag) -> Result<HeaderValue, Problem> {
    header_value(&["\"", etag.as_str(), "\""].concat())
}
