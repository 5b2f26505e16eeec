//! The routes for events of other systems, the pipeline and its dead letters.

use super::Ingestion;
use crate::types::{
    DeadLetterFilter, DeadLetterList, DeadLetterSelection, DeadLettersAffected, IngestResponse, PipelineStatus,
};
use api::ApiResult;
use api::extract::{Json, NoQuery, Query, State, has_content_type, read_body};
use api::headers::{IdempotencyDoc, IdempotencyKey};
use api::limit::{EVENT_BYTES_MAX, EVENTS_MAX, VIOLATIONS_MAX};
use api::list::{check_name_length, parse_page, seal_next_position};
use api::openapi::parameters::EventListDoc;
use api::page::PageSealer;
use api::problem::{Problem, Violation};
use api::response::json;
use api::types::Requester;
use axum::extract::{FromRequest, Request};
use axum::response::Response;
use bytes::Bytes;
use http::StatusCode;
use serde::Deserialize;
use serde_json::value::RawValue;
use std::sync::Arc;
use utoipa::IntoParams;
use utoipa_axum::router::OpenApiRouter;
use utoipa_axum::routes;

/// The highest number of ids in one request.
const IDS_MAX: usize = 500;
/// The byte order mark that Windows programs write before UTF-8 text.
const BOM: &[u8] = b"\xef\xbb\xbf";

pub fn router() -> OpenApiRouter<Arc<Ingestion>> {
    OpenApiRouter::new()
        .routes(routes!(ingest))
        .routes(routes!(pipeline))
        .routes(routes!(dead_letters))
        .routes(routes!(replay_letters))
        .routes(routes!(drop_letters))
}

/// The parameters of a list of dead letters.
#[derive(Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
#[serde(deny_unknown_fields)]
pub(crate) struct DeadLetterQuery {
    /// Return only dead letters of this component.
    #[param(min_length = 1, max_length = 512)]
    component: Option<String>,
    /// Return only dead letters with this reason code.
    #[param(min_length = 1, max_length = 512)]
    code: Option<String>,
    /// The highest number of dead letters to return: 1 to 500, default 100.
    #[serde(default, deserialize_with = "api::number::optional_integer")]
    #[param(minimum = 1, maximum = 500)]
    limit: Option<usize>,
    /// The `next_page_token` of the previous page. All other parameters must be the same.
    #[param(max_length = 4096)]
    page_token: Option<String>,
}

/// Get the status of the responding node's pipeline
#[utoipa::path(get, path = "/v1/pipeline", tag = "pipeline", responses((status = 200, body = PipelineStatus)))]
async fn pipeline(topic: State<Ingestion>, requester: Requester, _: NoQuery) -> ApiResult<Response> {
    json(StatusCode::OK, &topic.pipeline_status(&requester).await?)
}

/// List events that the responding node could not process, oldest first
#[utoipa::path(get, path = "/v1/pipeline/dead-letters", tag = "pipeline", params(DeadLetterQuery),
    responses((status = 200, body = DeadLetterList)))]
async fn dead_letters(
    topic: State<Ingestion>,
    requester: Requester,
    Query(query): Query<DeadLetterQuery>,
) -> ApiResult<Response> {
    check_name_length("component", query.component.as_deref())?;
    check_name_length("code", query.code.as_deref())?;
    let parameters = [query.component.as_deref(), query.code.as_deref()];
    let seal = PageSealer::new(topic.node.page_secrets(), &requester.session, "pipeline/dead-letters", &parameters);
    let page = parse_page(&seal, query.limit, query.page_token.as_deref())?;
    let filter = DeadLetterFilter { component: query.component, code: query.code, page };
    let mut list = topic.list_dead_letters(&requester, &filter).await?;
    seal_next_position(&seal, &mut list.next);
    json(StatusCode::OK, &list)
}

/// Process dead letters again, in the component that failed
#[utoipa::path(post, path = "/v1/pipeline/dead-letters/replay", tag = "pipeline", request_body = DeadLetterSelection,
    responses((status = 200, body = DeadLettersAffected)))]
async fn replay_letters(
    topic: State<Ingestion>,
    requester: Requester,
    _: NoQuery,
    request: Json<DeadLetterSelection>,
) -> ApiResult<Response> {
    check_selection(&request.value)?;
    json(StatusCode::OK, &topic.replay_letters(&requester, request.value).await?)
}

/// Delete dead letters
#[utoipa::path(post, path = "/v1/pipeline/dead-letters/drop", tag = "pipeline", request_body = DeadLetterSelection,
    responses((status = 200, body = DeadLettersAffected)))]
async fn drop_letters(
    topic: State<Ingestion>,
    requester: Requester,
    _: NoQuery,
    request: Json<DeadLetterSelection>,
) -> ApiResult<Response> {
    check_selection(&request.value)?;
    json(StatusCode::OK, &topic.drop_letters(&requester, request.value).await?)
}

fn check_selection(selection: &DeadLetterSelection) -> Result<(), Problem> {
    check_name_length("node", Some(&selection.node))?;
    check_name_length("component", selection.component.as_deref())?;
    check_name_length("code", selection.code.as_deref())?;
    if let Some(ids) = &selection.ids {
        if ids.is_empty() || ids.len() > IDS_MAX {
            return Err(Problem::invalid("ids", format!("1 to {IDS_MAX} names")));
        }
        ids.iter().try_for_each(|id| check_name_length("ids", Some(id)))?;
    }
    let is_narrowed = selection.ids.is_some() || selection.component.is_some() || selection.code.is_some();
    match is_narrowed != selection.all {
        true => Ok(()),
        false => Err(Problem::invalid("all", "specify either `all`, or a selection by `ids`, `component` or `code`")),
    }
}

/// The parameters of a request with events.
#[derive(Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
#[serde(deny_unknown_fields)]
pub(crate) struct SourceQuery {
    /// The name of the event source, which rules can refer to; `http` if absent.
    #[param(pattern = "^[a-z][a-z0-9_-]{0,63}$", example = "firewall")]
    source: Option<String>,
}

/// The JSON objects of a body, one per line or in lists. If one of them is malformed, all are refused.
pub(crate) struct EventLines(Vec<Bytes>);

impl<S: Send + Sync> FromRequest<S> for EventLines {
    type Rejection = Problem;
    async fn from_request(request: Request, _: &S) -> Result<Self, Problem> {
        let is_json = has_content_type(request.headers(), "application/json");
        let expected = if is_json { "application/json" } else { "application/x-ndjson" };
        parse_events(&read_body(request, expected).await?).map(Self)
    }
}

fn parse_events(bytes: &Bytes) -> Result<Vec<Bytes>, Problem> {
    let bytes = &bytes.slice(if bytes.starts_with(BOM) { BOM.len() } else { 0 }..);
    let result = parse_ndjson(bytes);
    // The body is not one event per line. Accept lists of events, and events that span several lines, but nothing else.
    if matches!(result, Err(Problem::Invalid { .. }))
        && let Some(events) = parse_json_objects(bytes).filter(|events| (1..=EVENTS_MAX).contains(&events.len()))
    {
        return Ok(events);
    }
    if result.is_err() && std::str::from_utf8(bytes).is_err() {
        return Err(Problem::invalid("body", "not UTF-8, as JSON must be: save it as UTF-8"));
    }
    result
}

/// Returns the JSON objects of a body, concatenated or in lists, or `None` if it contains anything else.
fn parse_json_objects(bytes: &Bytes) -> Option<Vec<Bytes>> {
    let mut events = Vec::new();
    for value in serde_json::Deserializer::from_slice(bytes).into_iter::<&RawValue>() {
        let value = value.ok()?.get();
        match value.starts_with('[') {
            true => events.extend(serde_json::from_str::<Vec<&RawValue>>(value).ok()?.iter().map(|event| event.get())),
            false => events.push(value),
        }
    }
    let is_event = |event: &&str| event.starts_with('{') && event.len() <= EVENT_BYTES_MAX;
    events.iter().all(is_event).then(|| events.iter().map(|event| bytes.slice_ref(event.as_bytes())).collect())
}

fn parse_ndjson(bytes: &Bytes) -> Result<Vec<Bytes>, Problem> {
    let mut events = Vec::new();
    let mut violations = Vec::new();
    for (index, line) in bytes.split(|byte| *byte == b'\n').enumerate() {
        let line = line.trim_ascii();
        if line.is_empty() {
            continue;
        }
        match check_line(line) {
            Ok(()) => events.push(bytes.slice_ref(line)),
            Err(message) => violations.push(Violation { at: format!("line {}", index + 1), message }),
        }
        if violations.len() >= VIOLATIONS_MAX {
            break;
        }
        if events.len() > EVENTS_MAX {
            return Err(Problem::invalid("body", format!("more than {EVENTS_MAX} events")));
        }
    }
    match (violations.is_empty(), events.is_empty()) {
        (false, _) => Err(Problem::Invalid { violations }),
        (true, true) => Err(Problem::invalid("body", "no events")),
        (true, false) => Ok(events),
    }
}

fn check_line(line: &[u8]) -> Result<(), String> {
    if line.len() > EVENT_BYTES_MAX {
        return Err(format!("{} bytes; {EVENT_BYTES_MAX} are allowed", line.len()));
    }
    if line[0] != b'{' {
        return Err("not a JSON object".into());
    }
    serde_json::from_slice::<&RawValue>(line).map(|_| ()).map_err(|error| format!("not JSON: {error}"))
}

/// Send events to the detection pipeline
///
/// The body contains one JSON object per line, or a list of them. The response is sent after the events are stored
/// durably. If there is no response, send the same request again: with the same `Idempotency-Key`, it is processed
/// once. Without a key, only events that contain a time are recognised as repeated.
#[utoipa::path(post, path = "/v1/events", tag = "detection", params(SourceQuery, IdempotencyDoc),
    request_body(content((String = "application/x-ndjson"), (EventListDoc = "application/json"))),
    responses((status = 202, body = IngestResponse)))]
async fn ingest(
    topic: State<Ingestion>,
    requester: Requester,
    Query(query): Query<SourceQuery>,
    IdempotencyKey(key): IdempotencyKey,
    EventLines(lines): EventLines,
) -> ApiResult<Response> {
    let source = query.source.as_deref().unwrap_or("http");
    model::schema::check_name(source).map_err(|error| Problem::invalid("source", error.to_string()))?;
    json(StatusCode::ACCEPTED, &topic.ingest(&requester, source, lines, key.as_deref()).await?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ingest_body_parser_accepts_only_json_objects_and_lists() {
        for body in [
            "{\"a\":1}\r\n\n{\"b\":2}",
            "\u{feff}{\"a\":1}\n{\"b\":2}\n",
            "[{\"a\":1},{\"b\":2}]",
            "[\n{\"a\":1},\n{\"b\":2}\n]\n",
        ] {
            assert_eq!(parse_events(&Bytes::from(body)).unwrap(), ["{\"a\":1}", "{\"b\":2}"], "{body}");
        }
        assert_eq!(parse_events(&Bytes::from("{\n\"a\": 1\n}")).unwrap().len(), 1);
        for body in ["", "[]", "[1]", "{\"a\":1}\nx", "[{\"a\":1},", "7"] {
            assert!(parse_events(&Bytes::from(body)).is_err(), "{body}");
        }
        let latin = parse_events(&Bytes::from_static(b"{\"user\":\"M\xfcller\"}")).unwrap_err();
        assert!(format!("{latin:?}").contains("not UTF-8"), "{latin:?}");
    }
}
