//! Elasticsearch's bulk API, and the requests with which shippers check and prepare a cluster before they use it.
//!
//! Nothing of an index is kept: templates, policies and pipelines are confirmed and ignored.

use super::super::batcher::FrameResult;
use super::super::net::Peer;
use super::intake::{HttpIntake, HttpIntakeError, ReceivedRequest, json_response};
use super::object::{reject, with_envelope};
use events::RejectReason;
use events::source::text;
use hyper::body::Incoming;
use hyper::header::HeaderValue;
use hyper::{Method, Request, Response, StatusCode};
use serde::de::IgnoredAny;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value, json};
use std::collections::BTreeMap;
use tonic::body::Body;

/// The version reported to shippers: the last of series 8, which those of series 7 to 9 accept.
const REPORTED_VERSION: &str = "8.19.0";
/// The maximum length of an index's name in the path, in bytes, as in Elasticsearch.
const INDEX_BYTES_MAX: usize = 255;
/// The APIs with which shippers prepare their indexes.
const SETUP_APIS: [&str; 8] =
    ["_template", "_index_template", "_component_template", "_ilm", "_ingest", "_data_stream", "_alias", "_cat"];
/// The members of an action that do not begin with an underscore.
const ACTION_OPTIONS: [&str; 6] =
    ["pipeline", "routing", "version", "version_type", "require_alias", "dynamic_templates"];

pub(super) enum ElasticRoute {
    /// A bulk request, with the index of its path.
    Bulk(Option<String>),
    /// A request with a fixed response.
    Handshake(Value),
}

impl ElasticRoute {
    pub(super) fn parse(method: &Method, path: &str) -> Option<Self> {
        let parts: Vec<&str> = path.split('/').filter(|part| !part.is_empty()).collect();
        let is_read = method == Method::GET || method == Method::HEAD;
        let response = match parts[..] {
            ["_bulk"] => return Some(Self::Bulk(None)),
            [index, "_bulk"] | [index, _, "_bulk"] if index.len() <= INDEX_BYTES_MAX => {
                return Some(Self::Bulk(Some(index.to_owned())));
            }
            [] if is_read => json!({
                "name": "holdfast",
                "cluster_name": "holdfast",
                "cluster_uuid": "holdfast",
                "version": { "number": REPORTED_VERSION, "build_flavor": "default" },
                "tagline": "You Know, for Search",
            }),
            ["_license"] => json!({ "license": { "uid": "holdfast", "type": "basic", "status": "active" } }),
            ["_xpack"] => json!({ "features": { "ilm": { "available": true, "enabled": true } } }),
            ["_cluster", "health"] => json!({ "cluster_name": "holdfast", "status": "green" }),
            [api, ..] if SETUP_APIS.contains(&api) => json!({ "acknowledged": true }),
            // Every index and alias exists, so that nobody tries to create one.
            [_] if method == Method::HEAD => json!({}),
            _ => return None,
        };
        Some(Self::Handshake(response))
    }
}

/// An action of the request, or its result in the response.
#[derive(Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
enum BulkAction<T> {
    Index(T),
    Create(T),
    Update(T),
    Delete(T),
}

impl<T> BulkAction<T> {
    fn inner(&self) -> &T {
        let (Self::Index(inner) | Self::Create(inner) | Self::Update(inner) | Self::Delete(inner)) = self;
        inner
    }

    fn with_inner<U>(&self, other: U) -> BulkAction<U> {
        match self {
            Self::Index(_) => BulkAction::Index(other),
            Self::Create(_) => BulkAction::Create(other),
            Self::Update(_) => BulkAction::Update(other),
            Self::Delete(_) => BulkAction::Delete(other),
        }
    }
}

#[derive(Deserialize)]
struct ActionTarget {
    #[serde(rename = "_index")]
    index: Option<String>,
    #[serde(rename = "_id")]
    id: Option<Value>,
}

#[derive(Serialize)]
struct BulkItemResult {
    #[serde(rename = "_index")]
    index: String,
    #[serde(rename = "_id")]
    id: Option<Value>,
    status: u16,
    #[serde(skip_serializing_if = "Option::is_none")]
    result: Option<&'static str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    error: Option<ErrorCause>,
}

#[derive(Serialize)]
struct ErrorCause {
    #[serde(rename = "type")]
    kind: &'static str,
    reason: String,
}

/// The response. The order matters: Fluent Bit looks for `"errors":false,"items":[` in its beginning.
#[derive(Serialize)]
struct BulkResponse {
    took: u64,
    errors: bool,
    items: Vec<BulkAction<BulkItemResult>>,
}

/// Returns whether a body begins with an action of the bulk API.
pub fn is_bulk(body: &[u8]) -> bool {
    let first =
        serde_json::Deserializer::from_slice(body).into_iter::<BulkAction<BTreeMap<String, IgnoredAny>>>().next();
    let is_option = |name: &String| name.starts_with('_') || ACTION_OPTIONS.contains(&name.as_str());
    first.and_then(Result::ok).is_some_and(|action| action.inner().keys().all(is_option))
}

pub(super) async fn respond(
    intake: &HttpIntake,
    peer: Peer,
    route: ElasticRoute,
    request: Request<Incoming>,
) -> Response<Body> {
    let mut response = handle(intake, peer, route, request).await.unwrap_or_else(|error| {
        let status = error.status();
        let cause = ErrorCause { kind: "request_exception", reason: error.to_string() };
        intake.error_response(status, "Basic realm=\"holdfast\"", &json!({ "error": cause, "status": status.as_u16() }))
    });
    // Elastic's clients refuse a server without it.
    response.headers_mut().insert("x-elastic-product", HeaderValue::from_static("Elasticsearch"));
    response
}

async fn handle(
    intake: &HttpIntake,
    peer: Peer,
    route: ElasticRoute,
    request: Request<Incoming>,
) -> Result<Response<Body>, HttpIntakeError> {
    intake.authorize(request.headers())?;
    let is_write = request.method() == Method::POST || request.method() == Method::PUT;
    let index = match route {
        ElasticRoute::Handshake(response) => {
            // An unread body would end the connection.
            if is_write {
                intake.read_request(peer, request).await?;
            }
            return Ok(json_response(StatusCode::OK, &response));
        }
        ElasticRoute::Bulk(_) if !is_write => return Err(HttpIntakeError::WrongMethod),
        ElasticRoute::Bulk(index) => index,
    };
    let received = intake.read_request(peer, request).await?;
    let (frames, items) = parse_bulk_body(intake, &received, index.as_deref())?;
    let errors = frames.iter().any(Result::is_err);
    intake.submit(&received, index.as_deref(), frames).await?;
    Ok(json_response(StatusCode::OK, &BulkResponse { took: 0, errors, items }))
}

fn parse_bulk_body(
    intake: &HttpIntake,
    received: &ReceivedRequest,
    index: Option<&str>,
) -> Result<(Vec<FrameResult>, Vec<BulkAction<BulkItemResult>>), HttpIntakeError> {
    let body = text::decode_line(&received.body);
    let mut lines = (1..).zip(body.lines()).filter(|(_, line)| !line.trim().is_empty());
    let mut items = Vec::new();
    let frames = std::iter::from_fn(|| {
        let next = next_item(&mut lines, index).transpose()?;
        Some(next.map(|(frame, item)| {
            items.push(item);
            frame
        }))
    });
    let frames = intake.collect_frames(received, frames)?;
    Ok((frames, items))
}

/// Reads an action and its document. An invalid action refuses the whole request, because the lines after it cannot be
/// told apart.
fn next_item<'a>(
    lines: &mut impl Iterator<Item = (u64, &'a str)>,
    index: Option<&str>,
) -> Result<Option<(FrameResult, BulkAction<BulkItemResult>)>, HttpIntakeError> {
    let Some((number, line)) = lines.next() else { return Ok(None) };
    let malformed = |detail: &str| HttpIntakeError::Malformed(format!("line {number}: {detail}"));
    let action: BulkAction<ActionTarget> =
        serde_json::from_str(line).map_err(|_| malformed("expected an action such as {\"index\":{}}"))?;
    let document = match action {
        BulkAction::Delete(_) => line,
        _ => lines.next().ok_or_else(|| malformed("the action has no document in the next line"))?.1,
    };
    let index = action.inner().index.as_deref().or(index);
    let id = action.inner().id.clone();
    let (frame, error) = if matches!(action, BulkAction::Index(_) | BulkAction::Create(_)) {
        let envelope = [("_index".to_owned(), json!(index)), ("_id".to_owned(), json!(id))];
        let frame = with_envelope(document, &Map::from_iter(envelope));
        let error = frame.as_ref().err().map(|invalid| invalid.reason.to_string());
        (frame, error.map(|reason| ErrorCause { kind: "document_parsing_exception", reason }))
    } else {
        let reason = "events cannot be updated or deleted: send index or create".to_owned();
        let frame = Err(reject(RejectReason::BadField { field: "index".to_owned() }, document));
        (frame, Some(ErrorCause { kind: "illegal_argument_exception", reason }))
    };
    let (status, result) = if error.is_some() { (400, None) } else { (201, Some("created")) };
    let item = BulkItemResult { index: index.unwrap_or_default().to_owned(), id, status, result, error };
    Ok(Some((frame, action.with_inner(item))))
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    #[test]
    fn ordinary_event_is_not_mistaken_for_elasticsearch_bulk_action() {
        assert!(is_bulk(b"{\"index\":{}}\n{}\n") && is_bulk(br#"{"create":{"_index":"a","pipeline":"p"}}"#));
        for event in [r#"{"delete":{"user":"ann"}}"#, r#"{"index":{},"a":1}"#, r#"{"index":"main"}"#, "{}", ""] {
            assert!(!is_bulk(event.as_bytes()), "{event}");
        }
    }

    proptest! {
        #[test]
        fn elasticsearch_bulk_parser_never_panics_on_arbitrary_text(body in "(\\{\"(index|delete|update)\":\\{\\}\\}\n|.{0,9}\n){0,9}") {
            is_bulk(body.as_bytes());
            let mut lines = (1..).zip(body.lines());
            while let Ok(Some(_)) = next_item(&mut lines, None) {}
        }
    }
}
