//! Tests that each kind of error has its status, type and members.

use crate::routes::{FakeGateway, test_router};
use api::{AuthFailure, MissingSequence, Problem, UnavailableReason, Violation};
use axum::body::{Body, to_bytes};
use http::{HeaderMap, Request};
use serde_json::{Value, json};
use std::sync::Arc;
use std::time::Duration;
use tower::ServiceExt as _;

/// Reads a record, checks the status and type of the problem, and returns its headers and document.
async fn expect_problem(router: &api::Router, key: &str, status: u16, kind: &str) -> (HeaderMap, Value) {
    let request = Request::get(format!("/v1/tenants/acme/tables/calls/records/{key}"))
        .header("authorization", "Bearer open-sesame")
        .header("traceparent", "00-4bf92f3577b34da6a3ce929d0e0e4736-00f067aa0ba902b7-01")
        .extension(api::ClientAddress([192, 0, 2, 1].into()));
    let (parts, body) = router.clone().oneshot(request.body(Body::empty()).unwrap()).await.unwrap().into_parts();
    let document: Value = serde_json::from_slice(&to_bytes(body, usize::MAX).await.unwrap()).unwrap();
    assert_eq!(parts.headers["content-type"], "application/problem+json");
    assert_eq!((parts.status.as_u16(), &document["status"]), (status, &json!(status)), "{kind}");
    assert_eq!(document["type"], format!("{}{kind}", api::TYPE_BASE));
    (parts.headers, document)
}

fn problem_cases() -> Vec<(Problem, u16, &'static str)> {
    let delay = Duration::from_millis(1500);
    let missing = vec![MissingSequence { origin: "r1.0".into(), wanted: 5, known: 3 }];
    let violations = vec![Violation { at: "a".into(), message: "b".into() }];
    let unavailable = |reason| Problem::unavailable(reason, "why", delay);
    vec![
        (Problem::malformed("x"), 400, "malformed"),
        (Problem::unauthenticated(), 401, "session-missing"),
        (Problem::Unauthenticated(AuthFailure::SessionInvalid), 401, "session-invalid"),
        (Problem::Unauthenticated(AuthFailure::SessionExpired), 401, "session-expired"),
        (Problem::Unauthenticated(AuthFailure::SessionIpMismatch), 401, "session-ip-mismatch"),
        (Problem::Unauthenticated(AuthFailure::SessionRevoked), 401, "session-revoked"),
        (Problem::Unauthenticated(AuthFailure::CredentialsRefused), 401, "credentials-refused"),
        (Problem::Unauthenticated(AuthFailure::MfaRequired), 401, "mfa-required"),
        (Problem::Unauthenticated(AuthFailure::CodeWrong { now_ms: 5 }), 401, "mfa-required"),
        (Problem::Unauthenticated(AuthFailure::CodeLate { seconds: 30 }), 401, "mfa-required"),
        (Problem::Unauthenticated(AuthFailure::CodeUsed), 401, "mfa-required"),
        (Problem::forbidden("x"), 403, "forbidden"),
        (Problem::MustChangePassword, 403, "must-change-password"),
        (Problem::not_found("tenant"), 404, "not-found"),
        (Problem::conflict("x"), 409, "conflict"),
        (Problem::IdempotencyReuse, 422, "idempotency-reuse"),
        (Problem::LostWrites { region: "us".into(), repaired: "t".into() }, 410, "lost-writes"),
        (Problem::ChangesGone, 410, "changes-gone"),
        (Problem::PreconditionFailed { operation: Some(2) }, 412, "precondition-failed"),
        (Problem::TooLarge { max_bytes: 7 }, 413, "too-large"),
        (Problem::UnsupportedCoding, 415, "unsupported-media-type"),
        (Problem::Invalid { violations }, 422, "invalid"),
        (Problem::Behind { missing, retry_after: delay }, 425, "behind"),
        (Problem::PreconditionRequired, 428, "precondition-required"),
        (Problem::PreconditionMissing, 428, "precondition-required"),
        (Problem::TooManyRequests { retry_after: delay }, 429, "too-many-requests"),
        (Problem::Internal, 500, "internal"),
        (unavailable(UnavailableReason::NoQuorum), 503, "no-quorum"),
        (unavailable(UnavailableReason::RpoGuard), 503, "rpo-guard"),
        (unavailable(UnavailableReason::ShuttingDown), 503, "shutting-down"),
        (unavailable(UnavailableReason::Starting), 503, "starting"),
        (unavailable(UnavailableReason::Timeout), 503, "timeout"),
    ]
}

#[tokio::test]
async fn error_responses_have_stable_status_type_and_fields() {
    let gateway = Arc::new(FakeGateway::default());
    let router = test_router(&gateway);
    for (problem, status, kind) in problem_cases() {
        *gateway.problem.lock().unwrap() = Some(problem.clone());
        let (headers, document) = expect_problem(&router, "k", status, kind).await;
        for member in ["title", "detail"] {
            assert!(document[member].as_str().is_some_and(|text| !text.is_empty()), "{kind} {member}");
        }
        let instance = document["instance"].as_str().unwrap();
        assert_eq!(instance.strip_prefix("urn:holdfast:request:").unwrap(), headers["holdfast-request"]);
        assert_eq!(problem.retry_after().is_some(), headers.contains_key("retry-after"), "{kind}");
        match kind {
            "behind" => {
                assert_eq!(headers["retry-after"], "2", "rounded up");
                assert_eq!(document["retry_after_ms"], 1500);
                assert_eq!(document["missing"], json!([{"origin": "r1.0", "wanted": 5, "known": 3}]));
            }
            "invalid" => assert_eq!(document["violations"], json!([{"at": "a", "message": "b"}])),
            "precondition-failed" => assert_eq!(document["operation"], 2),
            "lost-writes" => assert_eq!(document["repaired"], "t"),
            "too-large" => assert_eq!(document["max_bytes"], 7),
            _ => {}
        }
    }
}

#[tokio::test]
async fn handler_panic_returns_500_and_server_continues() {
    let router = test_router(&Arc::default());
    let (_, document) = expect_problem(&router, "panic", 500, "internal").await;
    assert!(!document.to_string().contains("as the test asked"), "the panic message is not exposed");
    expect_problem(&router, "k", 404, "not-found").await;
}

#[tokio::test(start_paused = true)]
async fn request_exceeding_time_limit_returns_503() {
    expect_problem(&test_router(&Arc::default()), "held", 503, "timeout").await;
}

#[tokio::test]
async fn debug_output_of_caller_omits_bearer_token() {
    let gateway = Arc::new(FakeGateway::default());
    expect_problem(&test_router(&gateway), "k", 404, "not-found").await;
    let caller = gateway.caller.lock().unwrap().take().unwrap();
    assert_eq!((caller.trace.unwrap().span_id, caller.bearer.as_deref()), (0x00f0_67aa_0ba9_02b7, Some("open-sesame")));
    assert!(!format!("{caller:?}").contains("open-sesame"));
}
