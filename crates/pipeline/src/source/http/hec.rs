//! Splunk's HTTP Event Collector (HEC): events in envelopes or as raw lines, with Splunk's response codes.
//!
//! A request gets its `ackId` only when its events are durable, so acknowledgements need no state: any node confirms
//! any id. The content type is ignored, because clients send all kinds.

use super::super::handover::Framed;
use super::super::net::Peer;
use super::intake::{Intake, Posted, Refusal, json_response};
use super::object::{bad, members, with_envelope};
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
const DEFAULTS: [&str; 5] = ["time", "host", "source", "sourcetype", "index"];

/// A code of Splunk with its text.
type Code = (u8, &'static str);

const SUCCESS: Code = (0, "Success");
const NO_DATA: Code = (5, "No data");
const BAD_FORMAT: Code = (6, "Invalid data format");
const NO_EVENT: Code = (12, "Event field is required");
const BLANK_EVENT: Code = (13, "Event field cannot be blank");
const HEALTHY: Code = (17, "HEC is healthy");
const FULL: Code = (18, "HEC is unhealthy, queues are full");

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Route {
    Event,
    Raw,
    Ack,
    Health,
}

impl Route {
    pub(super) fn of(path: &str) -> Option<Self> {
        match path.strip_prefix("/services/collector")?.trim_end_matches('/').trim_end_matches("/1.0") {
            "" | "/event" => Some(Self::Event),
            "/raw" => Some(Self::Raw),
            "/ack" => Some(Self::Ack),
            "/health" => Some(Self::Health),
            _ => None,
        }
    }
}

pub(super) async fn respond(intake: &Intake, peer: Peer, route: Route, request: Request<Incoming>) -> Response<Body> {
    // Load balancers ask for the health, and Docker's driver sends OPTIONS first, both without the token.
    match route {
        Route::Health if intake.is_full() => json_response(StatusCode::SERVICE_UNAVAILABLE, &reply(FULL)),
        Route::Health => json_response(StatusCode::OK, &reply(HEALTHY)),
        _ if request.method() == Method::OPTIONS => json_response(StatusCode::OK, &reply(SUCCESS)),
        _ => handle(intake, peer, route, request).await.unwrap_or_else(|refusal| refuse(intake, &refusal)),
    }
}

async fn handle(
    intake: &Intake,
    peer: Peer,
    route: Route,
    request: Request<Incoming>,
) -> Result<Response<Body>, Refusal> {
    intake.authorize(request.headers())?;
    if request.method() != Method::POST {
        return Err(Refusal::Method);
    }
    let mut defaults = parameters(request.uri().query().unwrap_or_default());
    let has_channel = defaults.contains_key("channel") || request.headers().contains_key(CHANNEL_HEADER);
    defaults.retain(|name, _| DEFAULTS.contains(&name.as_str()));
    let posted = intake.read(peer, request).await?;
    if route == Route::Ack {
        return acknowledge(&posted.body);
    }
    let (frames, invalid) = split(intake, &posted, route, &defaults)?;
    if frames.is_empty() {
        return Ok(intake.refuse(StatusCode::BAD_REQUEST, "Splunk", &reply(NO_DATA)));
    }
    // After 400, clients send the events behind the invalid one again, so it is an error only if none of them is stored.
    let invalid = invalid.filter(|(number, _)| frames[*number..].iter().all(Result::is_err));
    let scope = Value::Object(defaults).to_string();
    intake.submit(&posted, Some(&scope), frames).await?;
    let mut body = reply(invalid.map_or(SUCCESS, |(_, code)| code));
    if let Some((number, _)) = invalid {
        body["invalid-event-number"] = number.into();
        return Ok(json_response(StatusCode::BAD_REQUEST, &body));
    }
    if has_channel {
        body["ackId"] = intake.receipt().into();
    }
    Ok(json_response(StatusCode::OK, &body))
}

fn reply((code, text): Code) -> Value {
    json!({ "text": text, "code": code })
}

fn refuse(intake: &Intake, refusal: &Refusal) -> Response<Body> {
    let (status, code) = match (refusal, refusal.status()) {
        (Refusal::NoToken, status) => (status, (2, "Token is required")),
        (Refusal::Scheme, status) => (status, (3, "Invalid authorization")),
        (Refusal::WrongToken, _) => (StatusCode::FORBIDDEN, (4, "Invalid token")),
        (_, status) if status == StatusCode::SERVICE_UNAVAILABLE => (status, (9, "Server is busy")),
        (_, status) => (status, BAD_FORMAT),
    };
    let mut body = reply(code);
    body["detail"] = refusal.to_string().into();
    intake.refuse(status, "Splunk", &body)
}

fn acknowledge(body: &[u8]) -> Result<Response<Body>, Refusal> {
    #[derive(Deserialize)]
    struct Asked {
        acks: Vec<u64>,
    }
    let asked: Asked = serde_json::from_slice(body).map_err(|error| Refusal::Malformed(error.to_string()))?;
    let acks: BTreeMap<u64, bool> = asked.acks.into_iter().map(|id| (id, true)).collect();
    Ok(json_response(StatusCode::OK, &BTreeMap::from([("acks", acks)])))
}

fn parameters(query: &str) -> Map<String, Value> {
    let Ok(url) = reqwest::Url::parse(&format!("http://source/?{query}")) else { return Map::new() };
    url.query_pairs().map(|(name, value)| (name.into_owned(), Value::from(value.into_owned()))).collect()
}

/// Returns the events of a body, and the number and code of the first invalid one.
fn split(
    intake: &Intake,
    posted: &Posted,
    route: Route,
    defaults: &Map<String, Value>,
) -> Result<(Vec<Framed>, Option<(usize, Code)>), Refusal> {
    let body = text::decode_line(&posted.body);
    let frames = match route {
        Route::Raw => intake.collect(posted, raw_events(&body, defaults).map(Ok))?,
        _ => intake.collect(posted, values(&body).map(|envelope| Ok(unwrap_event(envelope, defaults))))?,
    };
    let invalid = frames.iter().enumerate().find_map(|(number, frame)| match &frame.as_ref().err()?.reason {
        RejectReason::BadField { .. } => Some((number, NO_EVENT)),
        RejectReason::Empty => Some((number, BLANK_EVENT)),
        _ => Some((number, BAD_FORMAT)),
    });
    Ok((frames, invalid))
}

/// Returns JSON values that follow each other or are in a list. After a syntax error the rest is one value.
fn values(mut rest: &str) -> impl Iterator<Item = &str> {
    std::iter::from_fn(move || {
        rest = rest.trim_start_matches([' ', '\t', '\r', '\n', '[', ']', ',']);
        let size = ndjson::first_value_len(rest.as_bytes()).unwrap_or(rest.len());
        let (value, after) = rest.split_at_checked(size)?;
        rest = after;
        (!value.is_empty()).then_some(value)
    })
}

/// Converts an envelope into its event. The members of `fields` count as members of the envelope.
fn unwrap_event(envelope: &str, defaults: &Map<String, Value>) -> Framed {
    let mut all = members(envelope).map_err(|reason| bad(reason, envelope))?;
    let Some(event) = all.remove("event").map(RawValue::get) else {
        return Err(bad(RejectReason::BadField { field: "event".to_owned() }, envelope));
    };
    let mut data = defaults.clone();
    let fields = all.remove("fields").and_then(|fields| members(fields.get()).ok()).unwrap_or_default();
    for (name, value) in fields.into_iter().chain(all) {
        if let Ok(value) = serde_json::from_str::<Value>(value.get())
            && !value.is_null()
            && value != ""
        {
            data.insert(name, value);
        }
    }
    match event {
        "null" | "\"\"" | "{}" => Err(bad(RejectReason::Empty, envelope)),
        _ if event.starts_with('{') => with_envelope(event, &data),
        _ if event.starts_with('"') => with_envelope(&format!("{{\"message\":{event}}}"), &data),
        _ => of_text(event, &data),
    }
}

fn of_text(message: &str, data: &Map<String, Value>) -> Framed {
    with_envelope(&json!({ "message": message }).to_string(), data)
}

/// Returns the events of a raw body: its JSON objects, and each other line as a text.
fn raw_events<'a>(body: &'a str, defaults: &'a Map<String, Value>) -> impl Iterator<Item = Framed> + 'a {
    let has_only_objects = |text: &str| {
        let mut all = values(text).peekable();
        all.peek().is_some() && all.all(|value| members(value).is_ok())
    };
    // Objects may span lines only if the body has nothing else.
    let (whole, mixed) = if has_only_objects(body) { (Some(body), "") } else { (None, body) };
    whole.into_iter().chain(mixed.lines()).filter(|part| !part.trim().is_empty()).flat_map(move |part| {
        let (objects, line) = if has_only_objects(part) { (part, None) } else { ("", Some(part)) };
        let objects = values(objects).map(move |object| with_envelope(object, defaults));
        objects.chain(line.map(|line| of_text(line, defaults)))
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn parsed(frames: impl Iterator<Item = Framed>) -> Value {
        frames.map(|frame| frame.map_or(Value::Null, |event| serde_json::from_slice(&event).unwrap())).collect()
    }

    #[test]
    fn envelopes_give_their_data_to_texts_and_objects() {
        let defaults = parameters("host=relay+1&index=main");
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
            assert_eq!(parsed(values(&body).map(|envelope| unwrap_event(envelope, &defaults))), expected, "{body}");
        }
    }

    #[test]
    fn a_raw_body_has_lines_and_objects() {
        let events = |body: &str| parsed(raw_events(body, &Map::new()));
        let expected = json!([{"message": "[info] one"}, {"a": 1}, {"b": 2}, {"message": "{\"c\":3} and more"}]);
        assert_eq!(events("[info] one\r\n\n{\"a\":1}{\"b\":2}\n{\"c\":3} and more"), expected);
        assert_eq!(events("{\n  \"a\": 1\n}\n"), json!([{"a": 1}]));
    }

    proptest! {
        #[test]
        fn arbitrary_text_never_panics(body in "(\\{\"event\":|[{}\\[\\]\",1é\n]){0,20}|.*") {
            let defaults = parameters(&body);
            values(&body).for_each(|envelope| drop(unwrap_event(envelope, &defaults)));
            raw_events(&body, &defaults).for_each(drop);
        }
    }
}
