//! Splunk's HTTP Event Collector (HEC): events in envelopes or as raw lines, with Splunk's response codes.
//!
//! A request gets its `ackId` only when its events are durable, so acknowledgements need no state: any node confirms
//! any id. The content type is ignored, because clients send all kinds.

use super::super::batcher::FrameResult;
use super::super::net::Peer;
use super::intake::{HttpIntake, HttpIntakeError, ReceivedRequest, json_response};
use super::object::{parse_members, reject, with_envelope};
use events::RejectReason;
use events::source::{ndjson, text};
use hyper::body::Incoming;
use hyper::{Method, Request, Response, StatusCode};
use serde::Deserialize;
use serde_json::value::RawValue;
use serde_json::{Map, Value, json};
use std::collections::BTreeMap;
use tonic::body::Body;

const CHANNEL_HEADER: &str = "x-splunk-request-channel";
/// The parameters of the address that apply to all events of a request.
const DEFAULT_PARAMETERS: [&str; 5] = ["time", "host", "source", "sourcetype", "index"];

/// A code of Splunk with its text.
type HecCode = (u8, &'static str);

const SUCCESS: HecCode = (0, "Success");
const NO_DATA: HecCode = (5, "No data");
const BAD_FORMAT: HecCode = (6, "Invalid data format");
const NO_EVENT: HecCode = (12, "Event field is required");
const BLANK_EVENT: HecCode = (13, "Event field cannot be blank");
const HEALTHY: HecCode = (17, "HEC is healthy");
const QUEUES_FULL: HecCode = (18, "HEC is unhealthy, queues are full");

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum HecRoute {
    Event,
    Raw,
    Ack,
    Health,
}

impl HecRoute {
    pub(super) fn parse(path: &str) -> Option<Self> {
        match path.strip_prefix("/services/collector")?.trim_end_matches('/').trim_end_matches("/1.0") {
            "" | "/event" => Some(Self::Event),
            "/raw" => Some(Self::Raw),
            "/ack" => Some(Self::Ack),
            "/health" => Some(Self::Health),
            _ => None,
        }
    }
}

pub(super) async fn respond(
    intake: &HttpIntake,
    peer: Peer,
    route: HecRoute,
    request: Request<Incoming>,
) -> Response<Body> {
    // Load balancers ask for the health, and Docker's driver sends OPTIONS first, both without the token.
    match route {
        HecRoute::Health if intake.is_full() => {
            json_response(StatusCode::SERVICE_UNAVAILABLE, &response_body(QUEUES_FULL))
        }
        HecRoute::Health => json_response(StatusCode::OK, &response_body(HEALTHY)),
        _ if request.method() == Method::OPTIONS => json_response(StatusCode::OK, &response_body(SUCCESS)),
        _ => handle(intake, peer, route, request).await.unwrap_or_else(|error| error_response(intake, &error)),
    }
}

async fn handle(
    intake: &HttpIntake,
    peer: Peer,
    route: HecRoute,
    request: Request<Incoming>,
) -> Result<Response<Body>, HttpIntakeError> {
    intake.authorize(request.headers())?;
    if request.method() != Method::POST {
        return Err(HttpIntakeError::WrongMethod);
    }
    let mut defaults = parse_query(request.uri().query().unwrap_or_default());
    let has_channel = defaults.contains_key("channel") || request.headers().contains_key(CHANNEL_HEADER);
    defaults.retain(|name, _| DEFAULT_PARAMETERS.contains(&name.as_str()));
    let received = intake.read_request(peer, request).await?;
    if route == HecRoute::Ack {
        return acknowledge(&received.body);
    }
    let (frames, invalid) = parse_body(intake, &received, route, &defaults)?;
    if frames.is_empty() {
        return Ok(intake.error_response(StatusCode::BAD_REQUEST, "Splunk", &response_body(NO_DATA)));
    }
    // After 400, clients send the events behind the invalid one again, so it is an error only if none of them is stored.
    let invalid = invalid.filter(|(number, _)| frames[*number..].iter().all(Result::is_err));
    let scope = Value::Object(defaults).to_string();
    intake.submit(&received, Some(&scope), frames).await?;
    let mut body = response_body(invalid.map_or(SUCCESS, |(_, code)| code));
    if let Some((number, _)) = invalid {
        body["invalid-event-number"] = number.into();
        return Ok(json_response(StatusCode::BAD_REQUEST, &body));
    }
    if has_channel {
        body["ackId"] = intake.new_ack_id().into();
    }
    Ok(json_response(StatusCode::OK, &body))
}

fn response_body((code, text): HecCode) -> Value {
    json!({ "text": text, "code": code })
}

fn error_response(intake: &HttpIntake, error: &HttpIntakeError) -> Response<Body> {
    let (status, code) = match (error, error.status()) {
        (HttpIntakeError::MissingToken, status) => (status, (2, "Token is required")),
        (HttpIntakeError::UnknownScheme, status) => (status, (3, "Invalid authorization")),
        (HttpIntakeError::WrongToken, _) => (StatusCode::FORBIDDEN, (4, "Invalid token")),
        (_, status) if status == StatusCode::SERVICE_UNAVAILABLE => (status, (9, "Server is busy")),
        (_, status) => (status, BAD_FORMAT),
    };
    let mut body = response_body(code);
    body["detail"] = error.to_string().into();
    intake.error_response(status, "Splunk", &body)
}

fn acknowledge(body: &[u8]) -> Result<Response<Body>, HttpIntakeError> {
    #[derive(Deserialize)]
    struct AckRequest {
        acks: Vec<u64>,
    }
    let request: AckRequest =
        serde_json::from_slice(body).map_err(|error| HttpIntakeError::Malformed(error.to_string()))?;
    let acks: BTreeMap<u64, bool> = request.acks.into_iter().map(|id| (id, true)).collect();
    Ok(json_response(StatusCode::OK, &BTreeMap::from([("acks", acks)])))
}

fn parse_query(query: &str) -> Map<String, Value> {
    let Ok(url) = reqwest::Url::parse(&format!("http://source/?{query}")) else { return Map::new() };
    url.query_pairs().map(|(name, value)| (name.into_owned(), Value::from(value.into_owned()))).collect()
}

/// Returns the events of a body, and the number and code of the first invalid one.
fn parse_body(
    intake: &HttpIntake,
    received: &ReceivedRequest,
    route: HecRoute,
    defaults: &Map<String, Value>,
) -> Result<(Vec<FrameResult>, Option<(usize, HecCode)>), HttpIntakeError> {
    let body = text::decode_line(&received.body);
    let frames = match route {
        HecRoute::Raw => intake.collect_frames(received, raw_events(&body, defaults).map(Ok))?,
        _ => intake
            .collect_frames(received, split_json_values(&body).map(|envelope| Ok(unwrap_event(envelope, defaults))))?,
    };
    let invalid = frames.iter().enumerate().find_map(|(number, frame)| match &frame.as_ref().err()?.reason {
        RejectReason::BadField { .. } => Some((number, NO_EVENT)),
        RejectReason::Empty => Some((number, BLANK_EVENT)),
        _ => Some((number, BAD_FORMAT)),
    });
    Ok((frames, invalid))
}

/// Returns JSON values that follow each other or are in a list. After a syntax error the rest is one value.
fn split_json_values(mut rest: &str) -> impl Iterator<Item = &str> {
    std::iter::from_fn(move || {
        rest = rest.trim_start_matches([' ', '\t', '\r', '\n', '[', ']', ',']);
        let size = ndjson::first_value_len(rest.as_bytes()).unwrap_or(rest.len());
        let (value, after) = rest.split_at_checked(size)?;
        rest = after;
        (!value.is_empty()).then_some(value)
    })
}

/// Converts an envelope into its event. The members of `fields` count as members of the envelope.
fn unwrap_event(envelope: &str, defaults: &Map<String, Value>) -> FrameResult {
    let mut envelope_members = parse_members(envelope).map_err(|reason| reject(reason, envelope))?;
    let Some(event) = envelope_members.remove("event").map(RawValue::get) else {
        return Err(reject(RejectReason::BadField { field: "event".to_owned() }, envelope));
    };
    let mut metadata = defaults.clone();
    let fields =
        envelope_members.remove("fields").and_then(|fields| parse_members(fields.get()).ok()).unwrap_or_default();
    for (name, value) in fields.into_iter().chain(envelope_members) {
        if let Ok(value) = serde_json::from_str::<Value>(value.get())
            && !value.is_null()
            && value != ""
        {
            metadata.insert(name, value);
        }
    }
    match event {
        "null" | "\"\"" | "{}" => Err(reject(RejectReason::Empty, envelope)),
        _ if event.starts_with('{') => with_envelope(event, &metadata),
        _ if event.starts_with('"') => with_envelope(&format!("{{\"message\":{event}}}"), &metadata),
        _ => text_event(event, &metadata),
    }
}

fn text_event(message: &str, metadata: &Map<String, Value>) -> FrameResult {
    with_envelope(&json!({ "message": message }).to_string(), metadata)
}

/// Returns the events of a raw body: its JSON objects, and each other line as a text.
fn raw_events<'a>(body: &'a str, defaults: &'a Map<String, Value>) -> impl Iterator<Item = FrameResult> + 'a {
    let has_only_objects = |text: &str| {
        let mut json_values = split_json_values(text).peekable();
        json_values.peek().is_some() && json_values.all(|value| parse_members(value).is_ok())
    };
    // Objects may span lines only if the body has nothing else.
    let (whole, mixed) = if has_only_objects(body) { (Some(body), "") } else { (None, body) };
    whole.into_iter().chain(mixed.lines()).filter(|part| !part.trim().is_empty()).flat_map(move |part| {
        let (objects, line) = if has_only_objects(part) { (part, None) } else { ("", Some(part)) };
        let objects = split_json_values(objects).map(move |object| with_envelope(object, defaults));
        objects.chain(line.map(|line| text_event(line, defaults)))
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn parse_frames(frames: impl Iterator<Item = FrameResult>) -> Value {
        frames.map(|frame| frame.map_or(Value::Null, |event| serde_json::from_slice(&event).unwrap())).collect()
    }

    #[test]
    fn splunk_envelope_metadata_is_merged_into_events() {
        let defaults = parse_query("host=relay+1&index=main");
        let envelopes = [
            r#"{"time":1781489099.5,"host":"web1","event":"a \"text\"","fields":{"site":"eu"}}"#,
            r#"{"event":{"index":7},"source":"app","time":null}"#,
            r#"{"event":42}"#,
            r#"{"event":""}"#,
        ];
        let expected = json!([
            {"message": "a \"text\"", "time": 1_781_489_099.5, "host": "web1", "index": "main", "site": "eu"},
            {"index": 7, "source": "app", "host": "relay 1"},
            {"message": "42", "host": "relay 1", "index": "main"},
            null,
        ]);
        for body in [envelopes.concat(), envelopes.join("\r\n"), format!("[{}]", envelopes.join(", "))] {
            assert_eq!(
                parse_frames(split_json_values(&body).map(|envelope| unwrap_event(envelope, &defaults))),
                expected,
                "{body}"
            );
        }
    }

    #[test]
    fn splunk_raw_body_is_split_into_lines_and_objects() {
        let events = |body: &str| parse_frames(raw_events(body, &Map::new()));
        let expected = json!([{"message": "[info] one"}, {"a": 1}, {"b": 2}, {"message": "{\"c\":3} and more"}]);
        assert_eq!(events("[info] one\r\n\n{\"a\":1}{\"b\":2}\n{\"c\":3} and more"), expected);
        assert_eq!(events("{\n  \"a\": 1\n}\n"), json!([{"a": 1}]));
    }

    proptest! {
        #[test]
        fn splunk_hec_parser_never_panics_on_arbitrary_text(body in "(\\{\"event\":|[{}\\[\\]\",1é\n]){0,20}|.*") {
            let defaults = parse_query(&body);
            split_json_values(&body).for_each(|envelope| drop(unwrap_event(envelope, &defaults)));
            raw_events(&body, &defaults).for_each(drop);
        }
    }
}
