//! Tests that wrong sessions, paths, parameters and bodies are refused with the right problem.

use crate::fixture::{CLIENT_ADDRESS, Client, PASSWORD, RECORD, START_MS, TestResponse};
use serde_json::json;

#[tokio::test(start_paused = true)]
async fn session_is_bound_to_client_address() {
    let mut client = Client::start("alice").await;
    assert_eq!(client.get("/v1/me").await.json()["user"]["login"], "alice");
    client.address = "192.0.2.2".parse().unwrap();
    assert_eq!(client.get("/v1/me").await.problem_type(), "session-ip-mismatch");
    let headers = [("x-forwarded-for", CLIENT_ADDRESS), ("forwarded", "for=192.0.2.1")];
    assert_eq!(client.send("GET", "/v1/me", &headers, "").await.problem_type(), "session-ip-mismatch");
    client.bearer = Some("nonsense".into());
    assert_eq!(client.get("/v1/me").await.problem_type(), "session-invalid");
}

#[tokio::test(start_paused = true)]
async fn login_returns_working_token() {
    let mut client = Client::start("alice").await.anonymous();
    let login = |password: &str| json!({"login": "bob", "password": password});
    let oversized = "x".repeat(api::limit::ANONYMOUS_BODY_BYTES_MAX);
    assert_eq!(client.post("/v1/sessions", login(&oversized)).await.problem_type(), "too-large");
    let refused = client.post("/v1/sessions", login("wrong")).await;
    assert_eq!(refused.problem_type(), "credentials-refused");
    let response = client.post("/v1/sessions", login(PASSWORD)).await;
    assert_eq!(response.status, 201);
    client.bearer = response.json()["token"].as_str().map(str::to_owned);
    assert_eq!(client.get("/v1/me").await.json()["user"]["login"], "bob");
    assert_eq!(client.send("DELETE", "/v1/sessions/current", &[], "").await.status, 204);
}

#[tokio::test(start_paused = true)]
async fn unknown_paths_and_methods_return_problem_json() {
    let client = Client::start("carol").await;
    for path in ["/v1", "/v1/nothing", "/v1/tenants/", "/v1/tenants/acme/tables/calls/records/"] {
        assert_eq!(client.get(path).await.problem_type(), "not-found", "{path}");
    }
    let response = client.send("DELETE", "/v1/tenants", &[], "").await;
    assert_eq!((response.status.as_u16(), response.problem_type().as_str()), (405, "method-not-allowed"));
    assert!(response.header("allow").contains("POST"));
    let invalid_name = client.get("/v1/tenants/NO%20NAME").await.json();
    let unknown = client.get("/v1/tenants/globex").await.json();
    assert_eq!(invalid_name["detail"], unknown["detail"]);
}

#[tokio::test(start_paused = true)]
async fn body_with_wrong_type_shape_or_size_is_refused() {
    let client = Client::start("alice").await;
    let put = async |content_type: &str, body: String| {
        client.send("PUT", RECORD, &[("content-type", content_type)], body).await
    };
    assert_eq!(put("text/plain", "{}".into()).await.status, 415);
    assert_eq!(client.send("PUT", RECORD, &[], "{}").await.status, 415);
    let zipped = [("content-type", "application/json"), ("content-encoding", "deflate")];
    assert_eq!(client.send("PUT", RECORD, &zipped, "{}").await.status, 415);
    assert_eq!(put("application/json", "{".into()).await.problem_type(), "malformed");
    assert_eq!(put("application/json", "{\"fields\":{}} x".into()).await.problem_type(), "malformed");
    assert_eq!(
        put("application/json", format!("{{\"fields\":{{\"a\":{}", "[".repeat(100_000))).await.problem_type(),
        "malformed"
    );
    let unknown = r#"{"fields":{"a":1},"more":1}"#;
    let duplicate_member = r#"{"fields":{"a":1},"fields":{"a":1}}"#;
    for shape in ["[]", r#"[{"a":1}]"#, "{}", r#"{"fields":[]}"#, unknown, duplicate_member] {
        assert_eq!(put("application/json", shape.into()).await.problem_type(), "invalid", "{shape}");
    }
    let body_of_size = |size: usize| format!("{{\"fields\":{{\"a\":1}}}}{}", " ".repeat(size - 18));
    assert_eq!(put("application/json; charset=utf-8", body_of_size(api::limit::BODY_BYTES_MAX)).await.status, 201);
    assert_eq!(put("application/json", body_of_size(api::limit::BODY_BYTES_MAX + 1)).await.problem_type(), "too-large");
    let endless = futures::stream::repeat_with(|| Ok::<_, std::io::Error>(bytes::Bytes::from_static(&[b' '; 65536])));
    let body = axum::body::Body::from_stream(endless);
    let response = client.send("PUT", RECORD, &[("content-type", "application/json")], body).await;
    assert_eq!(response.problem_type(), "too-large", "a streamed body is limited too");
}

#[tokio::test(start_paused = true)]
async fn unknown_query_parameters_are_refused() {
    let client = Client::start("alice").await;
    for path in ["/v1/me", "/v1/tenants", RECORD, "/v1/tenants/acme/conflicts", "/v1/alerts", "/v1/audit/entries"] {
        assert_eq!(client.get(&format!("{path}?surprise=1")).await.problem_type(), "invalid", "{path}");
    }
}

#[tokio::test(start_paused = true)]
async fn request_metric_uses_route_templates() {
    let client = Client::start("alice").await;
    client.node.metrics.requests.reset();
    client.get(RECORD).await;
    client.get("/nowhere/at/all").await;
    client.send("BREW", "/v1/me", &[], "").await;
    let expected = [
        r#"{method="GET",route="/v1/tenants/{tenant}/tables/{table}/records/{key}",status="404"} 1"#,
        r#"{method="GET",route="unmatched",status="404"} 1"#,
        r#"{method="OTHER",route="/v1/me",status="other_4xx"} 1"#,
    ];
    let metrics = client.node.metrics.render();
    let series = metrics.lines().filter_map(|line| line.strip_prefix("holdfast_api_requests_total"));
    assert_eq!(series.collect::<Vec<_>>(), expected);
}

#[tokio::test(start_paused = true)]
async fn forbidden_response_states_required_role_without_revealing_accounts() {
    let bob = Client::start("bob").await;
    let detail = |response: TestResponse| response.json()["detail"].as_str().unwrap().to_owned();
    assert!(detail(bob.get("/v1/incidents").await).ends_with("it needs the role `soc` in the tenant `platform`"));
    let disable = async |client: &Client, login: &str| {
        detail(
            client.send_json("PATCH", &format!("/v1/users/{login}"), &[], serde_json::json!({"disabled": true})).await,
        )
    };
    for login in ["carol", "nobody"] {
        assert!(disable(&bob.as_user("alice"), login).await.ends_with("only the accounts of your own tenant"));
        assert_eq!(disable(&bob, login).await, disable(&bob, "alice").await);
    }
}

#[tokio::test(start_paused = true)]
async fn first_log_review_is_due_immediately_without_access_policy() {
    let carol = Client::start("carol").await;
    let review = carol.get("/v1/access/logs/failed-logins").await.json();
    assert!((START_MS..=carol.node.now_ms()).contains(&review["due_ms"].as_u64().unwrap()), "{review}");
}
