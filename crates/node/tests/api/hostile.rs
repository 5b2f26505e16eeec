//! Tests that no input makes the server fail: the worst result is a client error.

use crate::fixture::Client;
use crate::for_each_value;
use axum::body::Body;
use http::request::Builder;
use http::{HeaderValue, Request, Uri};
use proptest::collection::vec;
use proptest::prelude::*;

const CASES: u32 = 400;

const ROUTES: [(&str, &str); 49] = [
    ("POST", "/v1/sessions"),
    ("PUT", "/v1/me/password"),
    ("POST", "/v1/tenants"),
    ("POST", "/v1/users"),
    ("POST", "/v1/tenants/acme/tables"),
    ("PUT", "/v1/tenants/acme/tables/calls/records/k"),
    ("PATCH", "/v1/tenants/acme/tables/calls/records/k"),
    ("DELETE", "/v1/tenants/acme/tables/calls/records/k"),
    ("GET", "/v1/tenants/acme/tables/calls/records"),
    ("POST", "/v1/tenants/acme/transactions"),
    ("POST", "/v1/tenants/acme/buckets"),
    ("PATCH", "/v1/tenants/acme/buckets/sound"),
    ("POST", "/v1/tenants/acme/buckets/sound/recordings"),
    ("GET", "/v1/tenants/acme/buckets/sound/recordings"),
    ("PUT", "/v1/tenants/acme/buckets/sound/recording/lock?name=k"),
    ("PUT", "/v1/tenants/acme/buckets/sound/recording/tags?name=k"),
    ("POST", "/v1/tenants/acme/buckets/sound/recording/subjects?name=k"),
    ("POST", "/v1/tenants/acme/recording-key"),
    ("GET", "/v1/listen"),
    ("POST", "/v1/events"),
    ("POST", "/v1/events/search"),
    ("POST", "/v1/events/hunt"),
    ("GET", "/v1/events/jobs/00000000000000000000000000000001"),
    ("DELETE", "/v1/events/jobs/00000000000000000000000000000001"),
    ("GET", "/v1/incidents"),
    ("POST", "/v1/incidents/i1/close"),
    ("POST", "/v1/incidents/i1/split"),
    ("POST", "/v1/mutes"),
    ("POST", "/v1/blocks"),
    ("PUT", "/v1/escalation/policy"),
    ("POST", "/v1/tickets"),
    ("PATCH", "/v1/tickets/t1"),
    ("GET", "/v1/notices/refused"),
    ("POST", "/v1/notices/refused/replay"),
    ("POST", "/v1/notices/refused/drop"),
    ("POST", "/v1/join"),
    ("PUT", "/v1/restores/acme/sound"),
    ("GET", "/v1/restores/events"),
    ("PUT", "/v1/restores/events/00000000000000000000000000000001/content"),
    ("POST", "/v1/tenants/acme/missing"),
    ("POST", "/v1/topology/plans"),
    ("POST", "/v1/topology/changes"),
    ("POST", "/v1/topology/cancellation"),
    ("POST", "/v1/topology/tokens"),
    ("POST", "/v1/topology/destructions"),
    ("POST", "/v1/trust/revocations"),
    ("POST", "/v1/trust/signatures"),
    ("GET", "/v1/audit/entries"),
    ("GET", "/v1/audit/logs/eu-0/tile/0/000"),
];

const HEADERS: [&str; 8] = [
    "if-match",
    "if-none-match",
    "holdfast-durability",
    "holdfast-session",
    "idempotency-key",
    "traceparent",
    "content-encoding",
    "content-length",
];

/// Generates JSON of any shape, with the member names of real requests.
fn any_json() -> impl Strategy<Value = serde_json::Value> {
    let leaf = prop_oneof![
        Just(serde_json::Value::Null),
        any::<bool>().prop_map(Into::into),
        any::<i64>().prop_map(Into::into),
        any::<f64>().prop_map(Into::into),
        ".{0,8}".prop_map(Into::into),
        prop_oneof![Just("put"), Just("patch"), Just("*"), Just("lww")].prop_map(Into::into),
    ];
    let name = prop_oneof![
        Just("fields"),
        Just("set"),
        Just("increment"),
        Just("operations"),
        Just("op"),
        Just("table"),
        Just("key"),
        Just("login"),
        Just("name"),
        Just("password"),
        Just("if_match"),
        Just("grants"),
        Just("kind"),
        Just("other"),
    ];
    leaf.prop_recursive(4, 24, 5, move |inner| {
        let members = vec((name.clone(), inner.clone()), 0..5);
        prop_oneof![
            vec(inner, 0..4).prop_map(serde_json::Value::from),
            members.prop_map(|members| members.into_iter().map(|(name, value)| (name.to_owned(), value)).collect()),
        ]
    })
}

/// Sends a request as an authorised user, and checks that the response is a success or a 4xx problem.
async fn assert_no_server_error(client: &Client, request: Builder, body: impl Into<Body>) {
    let request = request.body(body.into()).unwrap();
    let response = client.authorised_for(request.uri().path()).request(request).await;
    assert!(response.status.as_u16() < 500, "{} {}", response.status, response.text());
    if response.status.is_client_error() {
        response.problem_type();
    }
}

/// Starts building a request to one of [`ROUTES`].
fn request_to(route: usize, content_type: &str) -> Builder {
    Request::builder().method(ROUTES[route].0).uri(ROUTES[route].1).header("content-type", content_type)
}

#[test]
fn arbitrary_body_causes_no_server_error() {
    for_each_value(CASES, (0..ROUTES.len(), vec(any::<u8>(), 0..200)), async |client, (route, bytes)| {
        let content_type = if ROUTES[route].1 == "/v1/events" { "application/x-ndjson" } else { "application/json" };
        assert_no_server_error(&client, request_to(route, content_type), bytes).await;
    });
}

#[test]
fn arbitrary_json_causes_no_server_error() {
    for_each_value(CASES, (0..ROUTES.len(), any_json()), async |client, (route, value)| {
        assert_no_server_error(
            &client,
            request_to(route, "application/json").header("if-match", "*"),
            value.to_string(),
        )
        .await;
    });
}

#[test]
fn arbitrary_uri_causes_no_server_error() {
    let values = (0..ROUTES.len(), "[ -~]{0,40}", "([a-z_]{0,10}=?[ -~]{0,20}&?){0,3}", any::<bool>());
    for_each_value(CASES, values, async |client, (route, rest, query, is_subpath)| {
        let (method, path) = ROUTES[route];
        let text = if is_subpath { format!("{path}/{rest}?{query}") } else { format!("/{rest}?{query}") };
        let Ok(uri) = text.parse::<Uri>() else { return };
        assert_no_server_error(&client, Request::builder().method(method).uri(uri), "").await;
    });
}

#[test]
fn arbitrary_header_causes_no_server_error() {
    let values = (0..ROUTES.len(), 0..HEADERS.len(), vec(any::<u8>(), 0..60));
    for_each_value(CASES, values, async |client, (route, name, bytes)| {
        let Ok(value) = HeaderValue::from_bytes(&bytes) else { return };
        assert_no_server_error(
            &client,
            request_to(route, "application/json").header(HEADERS[name], &value),
            r#"{"fields":{"a":1}}"#,
        )
        .await;
        assert_no_server_error(&client, Request::get("/v1/me").header("authorization", value), "").await;
    });
}
