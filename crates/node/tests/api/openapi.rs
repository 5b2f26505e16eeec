//! Tests for the OpenAPI document: it is up to date, complete, and every operation declares its security.

use crate::fixture::{Client, DOCUMENT};
use serde_json::Value;
use std::collections::BTreeSet;

/// The operations that need no session. Each entry is a deliberate decision.
const OPEN: [(&str, &str); 12] = [
    ("get", "/healthz"),
    ("get", "/readyz"),
    ("get", "/v1/endpoints"),
    ("get", "/v1/listen/{ticket}"),
    ("get", "/v1/openapi.json"),
    ("get", "/v1/sessions/oidc/providers"),
    ("post", "/v1/join"),
    ("post", "/v1/sessions"),
    ("post", "/v1/sessions/oidc"),
    ("post", "/v1/sessions/oidc/options"),
    ("post", "/v1/sessions/passkey"),
    ("post", "/v1/sessions/passkey/options"),
];

fn operations() -> Vec<(String, String, Value)> {
    let mut found = Vec::new();
    for (path, item) in DOCUMENT["paths"].as_object().unwrap() {
        for (method, operation) in item.as_object().unwrap() {
            found.push((method.clone(), path.clone(), operation.clone()));
        }
    }
    found
}

#[test]
fn the_document_is_the_committed_one() {
    let path = "../api/openapi.json";
    let text = format!("{}\n", serde_json::to_string_pretty(&*DOCUMENT).unwrap());
    if std::env::var_os("UPDATE_OPENAPI").is_some() {
        std::fs::write(path, &text).unwrap();
    }
    let committed = std::fs::read_to_string(path).unwrap_or_default();
    assert!(committed == text, "the API changed: if that is intended, run ./dev generate");
}

#[test]
fn every_operation_says_who_may_call_it() {
    assert!(DOCUMENT["openapi"].as_str().unwrap().starts_with("3.1"));
    for (method, path, operation) in operations() {
        let security = operation["security"].as_array().unwrap_or_else(|| panic!("{method} {path} says nothing"));
        let is_open = OPEN.contains(&(method.as_str(), path.as_str()));
        let wanted = if is_open { serde_json::json!([{}]) } else { serde_json::json!([{"session": []}]) };
        assert_eq!(Value::from(security.clone()), wanted, "{method} {path}");
        assert!(operation["responses"]["default"].is_object(), "{method} {path} has problems");
        assert!(operation["summary"].is_string(), "{method} {path} has a summary");
    }
}

#[test]
fn the_document_is_whole() {
    for (method, path, operation) in operations() {
        let parameters = operation["parameters"].as_array().cloned().unwrap_or_default();
        let named: BTreeSet<&str> = parameters
            .iter()
            .filter(|parameter| parameter["in"] == "path")
            .map(|parameter| parameter["name"].as_str().unwrap())
            .collect();
        let wanted: BTreeSet<&str> = path.split(['{', '}']).skip(1).step_by(2).collect();
        assert_eq!(named, wanted, "{method} {path}");
        for (status, response) in operation["responses"].as_object().unwrap() {
            assert!(response["description"].is_string() || response["$ref"].is_string(), "{method} {path} {status}");
        }
        for parameter in &parameters {
            assert!(parameter["description"].is_string(), "{method} {path}: {parameter}");
            assert_ne!(parameter["schema"]["type"].as_array().map(Vec::len), Some(2), "{method} {path}: {parameter}");
        }
    }
}

#[test]
fn operations_have_names_of_their_own() {
    let names: Vec<_> = operations().into_iter().map(|(_, _, o)| o["operationId"].to_string()).collect();
    assert_eq!(names.iter().collect::<BTreeSet<_>>().len(), names.len());
}

#[tokio::test(start_paused = true)]
async fn every_operation_but_the_open_ones_refuses_callers_without_a_session() {
    let client = Client::start("alice").await.anonymous();
    for (method, path, _) in operations() {
        let place = path.replace("{path}", "0/000").replace(['{', '}'], "");
        let response = client.send(&method.to_uppercase(), &place, &[], "").await;
        if OPEN.contains(&(method.as_str(), path.as_str())) {
            assert_ne!(response.status, 401, "{method} {path}");
        } else {
            assert_eq!(
                (response.status.as_u16(), response.kind().as_str()),
                (401, "session-missing"),
                "{method} {path}"
            );
            assert_eq!(response.header("www-authenticate"), "Bearer");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn the_document_is_served() {
    let client = Client::start("alice").await.anonymous();
    let response = client.get("/v1/openapi.json").await;
    assert_eq!(response.json(), *DOCUMENT);
}
