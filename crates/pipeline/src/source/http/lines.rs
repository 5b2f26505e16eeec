//! `POST /v1/events` with JSON, as one object a line (NDJSON) or in lists.
//!
//! Lines that are not objects are listed in the response. Equal lines within one request count separately.

use super::super::batcher::{FrameResult, RejectedFrame};
use super::super::net::Peer;
use super::elastic::is_bulk;
use super::intake::{HttpIntake, HttpIntakeError, json_response};
use bytes::Bytes;
use events::source::ndjson;
use hyper::body::Incoming;
use hyper::header::{CONTENT_TYPE, HeaderValue};
use hyper::{Method, Request, Response, StatusCode};
use serde::Serialize;
use serde_json::json;
use tonic::body::Body;

/// The maximum number of bad lines in a response. The total count is included.
pub const BAD_LINES_MAX: usize = 1_000;
const PATH: &str = "/v1/events";
/// The accepted content types. All of them may contain one object a line.
const CONTENT_TYPES: [&str; 4] =
    ["application/x-ndjson", "application/ndjson", "application/jsonl", "application/json"];

/// The body of a successful response.
#[derive(Debug, Default, PartialEq, Eq, Serialize)]
struct IngestSummary {
    /// The number of accepted events, which are durable when the response is sent.
    taken: usize,
    /// The number of lines that became dead letters.
    rejected: usize,
    /// The first of these lines, by line number.
    lines: Vec<BadLine>,
}

#[derive(Debug, PartialEq, Eq, Serialize)]
struct BadLine {
    line: u64,
    reason: String,
}

pub(super) async fn respond(intake: &HttpIntake, peer: Peer, request: Request<Incoming>) -> Response<Body> {
    match handle(intake, peer, request).await {
        Ok(summary) => json_response(StatusCode::OK, &summary),
        Err(error) => {
            let status = error.status();
            let problem = json!({ "type": "about:blank", "status": status.as_u16(), "title": error.to_string() });
            let mut response = intake.error_response(status, "Bearer", &problem);
            response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static("application/problem+json"));
            response
        }
    }
}

async fn handle(intake: &HttpIntake, peer: Peer, request: Request<Incoming>) -> Result<IngestSummary, HttpIntakeError> {
    // First, so that clients without the token learn nothing else.
    intake.authorize(request.headers())?;
    if request.uri().path() != PATH {
        return Err(HttpIntakeError::UnknownPath);
    }
    if request.method() != Method::POST {
        return Err(HttpIntakeError::WrongMethod);
    }
    let content_type =
        request.headers().get(CONTENT_TYPE).and_then(|content_type| content_type.to_str().ok()).unwrap_or_default();
    if !CONTENT_TYPES.iter().any(|name| {
        content_type.split(';').next().is_some_and(|content_type| content_type.trim().eq_ignore_ascii_case(name))
    }) {
        return Err(HttpIntakeError::UnsupportedFormat);
    }
    let received = intake.read_request(peer, request).await?;
    if is_bulk(&received.body) {
        return Err(HttpIntakeError::Malformed(
            "this is a bulk request of Elasticsearch: send it to /_bulk".to_owned(),
        ));
    }
    let (frames, summary) = split_body(&received.body);
    intake.submit(&received, None, frames).await?;
    Ok(summary)
}

/// Splits a body into events and bad lines.
fn split_body(body: &Bytes) -> (Vec<FrameResult>, IngestSummary) {
    let mut summary = IngestSummary::default();
    let mut frames: Vec<FrameResult> = Vec::new();
    for ndjson::BodyItem { line, bytes, reason } in ndjson::parse_body(body, ndjson::LINES_MAX) {
        let Some(reason) = reason else {
            summary.taken += 1;
            frames.push(Ok(bytes));
            continue;
        };
        summary.rejected += 1;
        if summary.lines.len() < BAD_LINES_MAX {
            summary.lines.push(BadLine { line, reason: reason.to_string() });
        }
        frames.push(Err(RejectedFrame::new(reason, &bytes)));
    }
    (frames, summary)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn invalid_ndjson_lines_are_reported_with_number_and_sample() {
        let body = Bytes::from_static(b"{\"n\":1}\r\n\nno json\n[7]\n{\"n\":2}");
        let (frames, summary) = split_body(&body);
        assert_eq!((summary.taken, summary.rejected), (2, 2));
        assert_eq!(summary.lines.iter().map(|bad_line| bad_line.line).collect::<Vec<_>>(), [3, 4]);
        assert_eq!(summary.lines[1].reason, "not a JSON object");
        assert_eq!(frames.iter().flatten().count(), 2);
        let rejected = frames[1].clone().unwrap_err();
        assert_eq!(rejected, RejectedFrame::new(rejected.reason.clone(), &Bytes::from_static(b"no json")));
    }
}
