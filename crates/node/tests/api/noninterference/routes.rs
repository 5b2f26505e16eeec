//! The routes of the OpenAPI document, the callers who drive each, and sample requests for those without data.

use crate::fixture::DOCUMENT;
use serde_json::{Value, json};

/// An agent and a reader with the visible fields, the tenant's SOC, an agent of another tenant, and a
/// `tenant-admin`, who comes last because tables change in the background after its requests.
pub const CALLERS: [&str; 5] = ["anton", "rita", "sven", "olga", "tara"];
/// A `tenant-admin` who may read the visible fields, and sends only dry runs.
pub const CHECKER: &str = "tom";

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
pub const OF_OTHER_ROLES: &[&str] = &[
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
        for (path, item) in DOCUMENT["paths"].as_object().unwrap() {
            for (method, operation) in item.as_object().unwrap() {
                routes.push(Self { method: method.to_uppercase(), path: path.as_str(), operation });
            }
        }
        routes.sort_by_key(|route| (route.method != "GET", !route.is_of_data(), route.path, route.method.clone()));
        routes
    }

    pub fn is_of_data(&self) -> bool {
        let tag = &self.operation["tags"][0];
        tag == "records" || tag == "tables" || self.path.ends_with("}/erasures")
    }

    /// Returns the number of requests that a caller sends to the route, which has this number among all.
    pub fn rounds(&self, number: usize, caller: &str) -> usize {
        let is_excepted = EXCEPTIONS
            .iter()
            .any(|(start, only, _)| self.path.starts_with(start) && only.is_none_or(|one| one == caller));
        let is_left_to_other = OF_OTHER_ROLES.iter().any(|start| self.path.starts_with(start))
            && CALLERS[number % CALLERS.len()] != caller;
        let may_read = ["anton", "rita", "bob"].contains(&caller);
        match self.operation["tags"][0].as_str() {
            _ if is_excepted || is_left_to_other => 0,
            _ if caller == CHECKER => 5 * usize::from(self.method == "PATCH" && self.path.ends_with("/{table}")),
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
    pub fn sample(&self) -> Request {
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
        let needs_query = query.is_empty() && parameters.any(|one| one["in"] == "query" && one["required"] == true);
        assert!(!needs_query, "{}: add a request with its parameters, or an exception", self.path);
        let path = self.path.split('/').map(part).collect::<Vec<_>>().join("/") + query;
        Request { body: instance(&self.operation["requestBody"]["content"]["application/json"]), ..Request::to(path) }
    }
}

/// Returns a value of a schema or of a media type: its example, or one with only what is required.
fn instance(schema: &Value) -> Value {
    if let Some(pointer) = schema["$ref"].as_str() {
        return instance(DOCUMENT.pointer(&pointer[1..]).unwrap());
    }
    if let Some(given) = [&schema["example"], &schema["enum"][0]].into_iter().find(|one| !one.is_null()) {
        return given.clone();
    }
    if let Some(inner) = [&schema["schema"], &schema["oneOf"][0]].into_iter().find(|one| !one.is_null()) {
        return instance(inner);
    }
    let required = schema["required"].as_array().into_iter().flatten().filter_map(Value::as_str);
    match schema["type"].as_str() {
        Some("object") => required.map(|name| (name.to_owned(), instance(&schema["properties"][name]))).collect(),
        Some("array") => json!([instance(&schema["items"])]),
        Some("string") => json!("x"),
        Some("integer" | "number") => json!(1),
        Some("boolean") => json!(true),
        _ => Value::Null,
    }
}

#[derive(Debug)]
pub struct Request {
    pub path: String,
    pub headers: Vec<(&'static str, &'static str)>,
    /// The body; null for none.
    pub body: Value,
}

impl Request {
    pub fn to(path: impl Into<String>) -> Self {
        Self { path: path.into(), headers: Vec::new(), body: Value::Null }
    }

    pub fn with(path: impl Into<String>, body: Value) -> Self {
        Self { body, ..Self::to(path) }
    }
}
