//! Tests for CORS: only pages of configured origins may call.

use crate::fixture::{Client, TestResponse};

const APP_ORIGIN: &str = "https://app.example.com";

async fn preflight(client: &Client, path: &str, origin: &str) -> TestResponse {
    let headers = [
        ("origin", origin),
        ("access-control-request-method", "PUT"),
        ("access-control-request-headers", "authorization,content-type,if-match"),
    ];
    client.send("OPTIONS", path, &headers, "").await
}

#[tokio::test(start_paused = true)]
async fn cors_allows_configured_origin() {
    let mut client = Client::start("alice").await.with_origins(&["https://APP.example.com/", "http://localhost:5173"]);
    let response = client.send("GET", "/v1/me", &[("origin", APP_ORIGIN)], "").await;
    assert_eq!((response.status.as_u16(), response.header("access-control-allow-origin")), (200, APP_ORIGIN));
    assert!(response.header("access-control-expose-headers").contains("etag"));
    assert_eq!(response.header("vary"), "origin");
    client.bearer = None;
    for path in ["/v1/me", "/v1/tenants/acme/tables/calls/records/k"] {
        let response = preflight(&client, path, APP_ORIGIN).await;
        assert_eq!((response.status.as_u16(), response.bytes.len()), (204, 0));
        assert_eq!(response.header("access-control-allow-origin"), APP_ORIGIN);
        assert!(response.header("access-control-allow-methods").contains("PUT"));
        assert_eq!(response.header("access-control-allow-headers"), "authorization,content-type,if-match");
    }
    let refused = client.send("GET", "/v1/me", &[("origin", APP_ORIGIN)], "").await;
    assert_eq!(
        (refused.status.as_u16(), refused.header("access-control-allow-origin")),
        (401, APP_ORIGIN),
        "also for errors"
    );
}

#[tokio::test(start_paused = true)]
async fn cors_refuses_unknown_origin_with_reason() {
    let client = Client::start("alice").await;
    for client in [client.clone(), client.with_origins(&[APP_ORIGIN])] {
        let response = preflight(&client, "/v1/me", "https://evil.example").await;
        assert_eq!(response.problem_type(), "forbidden");
        assert!(response.json()["detail"].as_str().unwrap().contains("api.origins"));
        assert!(!response.headers.contains_key("access-control-allow-origin"));
        let response = client.send("GET", "/v1/me", &[("origin", "https://evil.example")], "").await;
        assert!(!response.headers.contains_key("access-control-allow-origin"));
    }
    let without_origin = client.send("OPTIONS", "/v1/me", &[], "").await;
    assert_eq!(without_origin.problem_type(), "method-not-allowed", "OPTIONS without Origin is no preflight");
}
