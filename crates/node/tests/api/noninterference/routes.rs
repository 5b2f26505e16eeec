//! The routes of the OpenAPI document, the callers who drive each, and sample requests for those without data.

use crate::fixture::OPENAPI;
use serde_json::{Value, json};

/// An agent and a reader with the visible fields, the tenant's SOC, an agent of another tenant, and a
/// `tenant-admin`, who comes last because tables change in the background after its requests.
pub const CALLERS: [&str; 5] = ["anton", "rita", "sven", "olga", "tara"];
/// A `tenant-admin` who may read the visible fields, and sends only dry runs.
pub const DRY_RUN_CALLER: &str = "tom";

/// The routes that get no requests: the prefix of their paths, the caller if only one skips them, and the reason.
pub const EXCEPTIONS: &[(&str, Option<&str>, &str)] = &[
    ("/healthz", None, "has no caller"),
    ("/v1/controls/exports/", None, "has keys and signatures that differ in each cluster, and no values"),
    ("/readyz", None, "has no caller"),
    ("/v1/endpoints", None, "has no caller"),
    ("/v1/join", None, "has no caller"),
    ("/v1/listen/", None, "acts as the caller who has made the link, which none of these may"),
    ("/v1/s3-credentials", None, "is about the caller's own credentials, with random secrets"),
    ("/v1/openapi.json", None, "has no caller"),
    ("/v1/sessions", None, "begins or ends a session, with random challenges and tokens"),
    ("/v1/me/", None, "is about the caller's own credentials, with random challenges and secrets"),
    ("/v1/events/", Some("sven"), "shows the tenant's audit events, which its SOC may see, also for hidden fields"),
];

/// The prefixes of paths that refuse all of these callers. Only one caller tries each, since refusals are slow.
pub const FORBIDDEN_PREFIXES: &[&str] = &[
    "/v1/audit",
    "/v1/backups",
    "/v1/bia",
    "/v1/cluster",
    "/v1/controls/probes",
    "/v1/controls/setup",
    "/v1/detection/exceptions",
    "/v1/escalation",
    "/v1/incidents",
    "/v1/keys",
    "/v1/mutes",
    "/v1/notices",
    "/v1/pipeline",
    "/v1/releases",
    "/v1/retention",
    "/v1/sites",
    "/v1/tickets",
    "/v1/topology",
    "/v1/trust",
];

/// An operation of the OpenAPI document.
pub struct Route {
    pub method: String,
    pub path: &'static str,
    pub operation: &'static Value,
}

impl Route {
    /// Returns all routes in the order in which they are driven: reads first, and those of data before the others.
    pub fn all() -> Vec<Self> {
        let mut routes = Vec::new();
        for (path, item) in OPENAPI["paths"].as_object().unwrap() {
            for (method, operation) in item.as_object().unwrap() {
                routes.push(Self { method: method.to_uppercase(), path: path.as_str(), operation });
            }
        }
        routes.sort_by_key(|route| (route.method != "GET", !route.serves_data(), route.path, route.method.clone()));
        routes
    }

    pub fn serves_data(&self) -> bool {
        let tag = &self.operation["tags"][0];
        tag == "records" || tag == "tables" || self.path.ends_with("}/erasures")
    }

    /// Returns the number of requests that a caller sends to the route. `index` is the route's position in
    /// [`Self::all`].
    pub fn request_count(&self, index: usize, caller: &str) -> usize {
        let is_excepted = EXCEPTIONS.iter().any(|(prefix, only_caller, _)| {
            self.path.starts_with(prefix) && only_caller.is_none_or(|login| login == caller)
        });
        let is_for_other_caller = FORBIDDEN_PREFIXES.iter().any(|prefix| self.path.starts_with(prefix))
            && CALLERS[index % CALLERS.len()] != caller;
        let may_read = ["anton", "rita", "bob"].contains(&caller);
        match self.operation["tags"][0].as_str() {
            _ if is_excepted || is_for_other_caller => 0,
            _ if caller == DRY_RUN_CALLER => 5 * usize::from(self.method == "PATCH" && self.path.ends_with("/{table}")),
            Some("records") if may_read && self.method == "GET" && self.path.ends_with("/records") => 80,
            // Each query in SQL starts a process.
            Some("records") if may_read && self.path.ends_with("/sql") => 8,
            Some("records") if may_read && self.path.ends_with("/records") => 5,
            Some("records") if may_read => 12,
            Some("tables") if caller == "tara" && self.method == "PATCH" => 4,
            _ => 1,
        }
    }

    /// Returns a request from the document: sample parameters, and the body's example or its required members.
    pub fn sample_request(&self) -> TestRequest {
        let part = |part: &'static str| match part {
            "{tenant}" => "acme",
            "{bucket}" => "sound",
            "{login}" => "bob",
            "{program}" => "nobody",
            "{number}" | "{index}" | "{event}" => "1",
            "{id}" | "{file}" => "00000000000000000000000000000001",
            "{kind}" => "access-log",
            "{log}" => "eu-0",
            "{site}" => "fra1",
            "{address}" => "203.0.113.9",
            "{path}" => "0/000",
            _ if part.starts_with('{') => panic!("{}: add a sample for {part}, or an exception", self.path),
            _ => part,
        };
        let mut parameters = self.operation["parameters"].as_array().into_iter().flatten();
        let query = if self.path.contains("{bucket}/recording") && !self.path.ends_with("/recordings") {
            "?name=b"
        } else {
            ""
        };
        let needs_query =
            query.is_empty() && parameters.any(|parameter| parameter["in"] == "query" && parameter["required"] == true);
        assert!(!needs_query, "{}: add a request with its parameters, or an exception", self.path);
        let path = self.path.split('/').map(part).collect::<Vec<_>>().join("/") + query;
        TestRequest {
            body: sample_value(&self.operation["requestBody"]["content"]["application/json"]),
            ..TestRequest::new(path)
        }
    }
}

/// Returns a value of a schema or of a media type: its example, or one with only what is required.
fn sample_value(schema: &Value) -> Value {
    if let Some(pointer) = schema["$ref"].as_str() {
        return sample_value(OPENAPI.pointer(&pointer[1..]).unwrap());
    }
    if let Some(example) = [&schema["example"], &schema["enum"][0]].into_iter().find(|value| !value.is_null()) {
        return example.clone();
    }
    if let Some(inner) = [&schema["schema"], &schema["oneOf"][0]].into_iter().find(|value| !value.is_null()) {
        return sample_value(inner);
    }
    let required = schema["required"].as_array().into_iter().flatten().filter_map(Value::as_str);
    match schema["type"].as_str() {
        Some("object") => required.map(|name| (name.to_owned(), sample_value(&schema["properties"][name]))).collect(),
        Some("array") => json!([sample_value(&schema["items"])]),
        Some("string") => json!("x"),
        Some("integer" | "number") => json!(1),
        Some("boolean") => json!(true),
        _ => Value::Null,
    }
}

#[derive(Debug)]
pub struct TestRequest {
    pub path: String,
    pub headers: Vec<(&'static str, &'static str)>,
    /// The body; null for none.
    pub body: Value,
}

impl TestRequest {
    pub fn new(path: impl Into<String>) -> Self {
        Self { path: path.into(), headers: Vec::new(), body: Value::Null }
    }

    pub fn with_body(path: impl Into<String>, body: Value) -> Self {
        Self { body, ..Self::new(path) }
    }
}
