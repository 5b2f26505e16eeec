//! Tests for the OpenAPI document: it is up to date, complete, and every operation declares its security.

use crate::fixture::{Client, OPENAPI};
use serde_json::Value;
use std::collections::BTreeSet;

/// The operations that need no session. Each entry is a deliberate decision.
const PUBLIC_OPERATIONS: [(&str, &str); 12] = [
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
    let mut operations = Vec::new();
    for (path, item) in OPENAPI["paths"].as_object().unwrap() {
        for (method, operation) in item.as_object().unwrap() {
            operations.push((method.clone(), path.clone(), operation.clone()));
        }
    }
    operations
}

#[test]
fn openapi_document_matches_committed_file() {
    let path = "../api/openapi.json";
    let text = format!("{}\n", serde_json::to_string_pretty(&*OPENAPI).unwrap());
    if std::env::var_os("UPDATE_OPENAPI").is_some() {
        std::fs::write(path, &text).unwrap();
    }
    let committed = std::fs::read_to_string(path).unwrap_or_default();
    assert!(committed == text, "the API changed: if that is intended, run ./dev generate");
}

#[test]
fn every_openapi_operation_declares_security() {
    assert!(OPENAPI["openapi"].as_str().unwrap().starts_with("3.1"));
    for (method, path, operation) in operations() {
        let security = operation["security"].as_array().unwrap_or_else(|| panic!("{method} {path} says nothing"));
        let is_public = PUBLIC_OPERATIONS.contains(&(method.as_str(), path.as_str()));
        let expected = if is_public { serde_json::json!([{}]) } else { serde_json::json!([{"session": []}]) };
        assert_eq!(Value::from(security.clone()), expected, "{method} {path}");
        assert!(operation["responses"]["default"].is_object(), "{method} {path} has problems");
        assert!(operation["summary"].is_string(), "{method} {path} has a summary");
    }
}

#[test]
fn openapi_parameters_and_responses_have_descriptions() {
    for (method, path, operation) in operations() {
        let parameters = operation["parameters"].as_array().cloned().unwrap_or_default();
        let declared: BTreeSet<&str> = parameters
            .iter()
            .filter(|parameter| parameter["in"] == "path")
            .map(|parameter| parameter["name"].as_str().unwrap())
            .collect();
        let expected: BTreeSet<&str> = path.split(['{', '}']).skip(1).step_by(2).collect();
        assert_eq!(declared, expected, "{method} {path}");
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
fn openapi_operation_ids_are_unique() {
    let names: Vec<_> =
        operations().into_iter().map(|(_, _, operation)| operation["operationId"].to_string()).collect();
    assert_eq!(names.iter().collect::<BTreeSet<_>>().len(), names.len());
}

#[tokio::test(start_paused = true)]
async fn non_public_operations_return_401_without_session() {
    let client = Client::start("alice").await.anonymous();
    for (method, path, _) in operations() {
        let sample_path = path.replace("{path}", "0/000").replace(['{', '}'], "");
        let response = client.send(&method.to_uppercase(), &sample_path, &[], "").await;
        if PUBLIC_OPERATIONS.contains(&(method.as_str(), path.as_str())) {
            assert_ne!(response.status, 401, "{method} {path}");
        } else {
            assert_eq!(
                (response.status.as_u16(), response.problem_type().as_str()),
                (401, "session-missing"),
                "{method} {path}"
            );
            assert_eq!(response.header("www-authenticate"), "Bearer");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn openapi_document_is_served_without_session() {
    let client = Client::start("alice").await.anonymous();
    let response = client.get("/v1/openapi.json").await;
    assert_eq!(response.json(), *OPENAPI);
}
