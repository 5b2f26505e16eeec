//! Requests to the API of a node in memory. The input has a line with method and path, headers, an empty line and the
//! body. Whatever the input is, the API responds without a server error.
#![no_main]
#![allow(dead_code, clippy::unwrap_used, reason = "the fixture belongs to the tests of the API, which use more of it")]

#[path = "../../crates/node/tests/api/fixture.rs"]
mod fixture;

use axum::extract::Request;
use axum::http::{HeaderValue, Method};
use fixture::Client;
use libfuzzer_sys::fuzz_target;
use std::cell::RefCell;
use tokio::runtime::Runtime;

/// The number of requests after which a new node starts. Each may add to the audit log, which is in memory.
const REQUESTS_MAX: usize = 1_000;

thread_local! {
    /// The client, the runtime of its node, and the number of its requests.
    static NODE: RefCell<Option<(Client, Runtime, usize)>> = const { RefCell::new(None) };
}

/// Parses a request; `None` if the bytes are not one.
fn parse_request(bytes: &[u8]) -> Option<Request> {
    let end = bytes.windows(2).position(|pair| pair == b"\n\n").unwrap_or(bytes.len());
    let (head, body) = bytes.split_at(end);
    let mut lines = std::str::from_utf8(head).ok()?.lines();
    let (method, path) = lines.next()?.split_once(' ')?;
    let mut request = Request::builder().method(method).uri(path);
    for line in lines {
        let (name, value) = line.split_once(": ")?;
        request = request.header(name, value);
    }
    request.headers_mut()?.entry("content-type").or_insert(HeaderValue::from_static("application/json"));
    request.body(body.get(2..).unwrap_or_default().to_vec().into()).ok()
}

async fn check_response(client: &Client, request: Request) {
    // The response to HEAD has no body, and SCIM has errors of its own.
    let has_problems = request.method() != Method::HEAD && !request.uri().path().starts_with("/scim/");
    let response = client.authorised_for(request.uri().path()).request(request).await;
    // The program that runs searches is not built for fuzzing: they have targets of their own.
    let is_search = response.status == 503 && response.text().contains("holdfast-search");
    assert!(is_search || !response.status.is_server_error(), "{} {}", response.status, response.text());
    if response.status.is_client_error() && has_problems {
        response.problem_type();
    }
}

fuzz_target!(|bytes: &[u8]| {
    let Some(request) = parse_request(bytes) else { return };
    let (client, runtime, count) = NODE.take().unwrap_or_else(|| {
        let runtime = fixture::runtime();
        (runtime.block_on(Client::start("alice")), runtime, 0)
    });
    runtime.block_on(check_response(&client, request));
    // A request may have deleted the tenant with its users.
    let control = client.node.control();
    let has_user =
        control.user("alice").and_then(|alice| control.effective_account(alice.id, fixture::START_MS)).is_some();
    NODE.set((has_user && count < REQUESTS_MAX).then_some((client, runtime, count + 1)));
});
