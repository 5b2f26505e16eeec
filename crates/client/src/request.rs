//! Requests to any path of the API.

use crate::finite;
use bytes::Bytes;
use http::{HeaderMap, HeaderName, HeaderValue, Method};
use serde::Serialize;
use serde_json::{Value, json};
use std::fmt::{self, Write as _};
use std::time::Duration;

/// The time limit of a request, unless another one is set.
pub(crate) const DEFAULT_TIMEOUT: Duration = Duration::from_secs(10);
/// The time limit of a request that may read whole tables: enough for two nodes to try.
pub(crate) const SCAN_TIMEOUT: Duration = Duration::from_secs(60);
/// The header with the key of a request that is carried out once.
pub(crate) const IDEMPOTENCY_KEY: HeaderName = HeaderName::from_static("idempotency-key");

/// A request.
#[derive(Clone, Debug)]
#[must_use]
pub struct Request {
    pub(crate) method: Method,
    /// The path with the query.
    pub(crate) path: String,
    pub(crate) headers: HeaderMap,
    pub(crate) body: Bytes,
    pub(crate) timeout: Option<Duration>,
    /// The time limit of an attempt, if the node is to wait.
    pub(crate) attempt_timeout: Option<Duration>,
    /// The reason why it cannot be sent.
    pub(crate) error: Option<String>,
}

impl Request {
    /// Creates a request for a path, such as `/v1/me`.
    pub fn new(method: Method, path: impl Into<String>) -> Self {
        let headers = HeaderMap::new();
        let body = Bytes::new();
        Self { method, path: path.into(), headers, body, timeout: None, attempt_timeout: None, error: None }
    }

    /// Creates a GET request.
    pub fn get(path: impl Into<String>) -> Self {
        Self::new(Method::GET, path)
    }

    /// Adds a parameter to the query.
    pub fn query(mut self, name: &str, value: impl ToString) -> Self {
        let separator = if self.path.contains('?') { '&' } else { '?' };
        write!(self.path, "{separator}{name}={}", encode(&value.to_string())).expect("writing to a text never fails");
        self
    }

    /// Sets a header, whose name has small letters only.
    pub fn header(mut self, name: &'static str, value: impl AsRef<str>) -> Self {
        match HeaderValue::from_str(value.as_ref()) {
            Ok(value) => drop(self.headers.insert(HeaderName::from_static(name), value)),
            Err(_) => self.error = Some(format!("the header {name} has characters that cannot be sent")),
        }
        self
    }

    /// Sets the token of the session.
    pub fn bearer(self, token: &str) -> Self {
        // A token from a file often ends with a line end.
        self.header("authorization", format!("Bearer {}", token.trim()))
    }

    /// Sets a JSON body. The request fails if JSON cannot hold a value, such as NaN.
    pub fn json(self, body: &impl Serialize) -> Self {
        match finite::check(body).and_then(|()| serde_json::to_vec(body)) {
            Ok(body) => self.body("application/json", body),
            Err(error) => self.with_error(Some(error.to_string())),
        }
    }

    /// Makes the request fail without being sent, if there is a reason.
    pub(crate) fn with_error(self, error: Option<String>) -> Self {
        Self { error: self.error.or(error), ..self }
    }

    /// Sets a body of another media type.
    pub fn body(self, kind: &str, body: impl Into<Bytes>) -> Self {
        Self { body: body.into(), ..self.header("content-type", kind) }
    }

    /// Sets the time limit of this request, overriding the cluster's limit.
    pub fn within(self, limit: Duration) -> Self {
        Self { timeout: Some(limit), ..self }
    }

    /// Whether the request changes nothing.
    pub(crate) fn is_read(&self) -> bool {
        self.method.is_safe()
            || matches!(
                self.path_segments()[..],
                ["v1", "tenants", _, "sql"] | ["v1", "tenants", _, "tables", _, "lookup"]
            )
    }

    /// Returns the segments of the path.
    fn path_segments(&self) -> Vec<&str> {
        self.path.split('?').next().unwrap_or_default().split('/').skip(1).collect()
    }

    /// Returns whether the route of a change takes an `Idempotency-Key`.
    fn takes_idempotency_key(&self) -> bool {
        matches!(
            self.path_segments()[..],
            ["v1", "events"] | ["v1", "tenants", _, "transactions"] | ["v1", "tenants", _, "tables", _, "records", ..]
        )
    }

    /// Returns a request that tests whether a region knows this write's idempotency key. It is a transaction whose only
    /// precondition always fails, so it changes nothing, and succeeds only as a replay.
    pub(crate) fn replay_check(&self) -> Option<Self> {
        let (tenant, table) = match self.path_segments()[..] {
            ["v1", "tenants", tenant, "tables", table, "records", ..] => (tenant, Value::from(table)),
            ["v1", "tenants", tenant, "transactions"] => {
                let body: Value = serde_json::from_slice(&self.body).ok()?;
                (tenant, body.pointer("/operations/0/table")?.clone())
            }
            _ => return None,
        };
        let body = json!({"operations": [{"op": "check", "table": table, "key": "-", "if_match": "-"}]});
        let mut check = Self::new(Method::POST, format!("/v1/tenants/{tenant}/transactions")).json(&body);
        for name in [http::header::AUTHORIZATION, IDEMPOTENCY_KEY] {
            let value = self.headers.get(&name)?.clone();
            check.headers.insert(name, value);
        }
        Some(check)
    }

    /// Whether the nodes of a region carry the request out once, however often they get it.
    pub(crate) fn has_idempotency_key(&self) -> bool {
        self.headers.contains_key(IDEMPOTENCY_KEY)
    }

    /// Gives the request a random idempotency key, if it changes something and its route takes one.
    pub(crate) fn with_idempotency_key(mut self) -> Self {
        if !self.is_read() && !self.has_idempotency_key() && self.takes_idempotency_key() {
            let key = format!("{:032x}", rand::random::<u128>());
            self = self.header("idempotency-key", key);
        }
        self
    }
}

impl fmt::Display for Request {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {}", self.method, self.path)
    }
}

/// Returns a text as it stands in a path or query, for example the key of a record.
pub fn encode(text: &str) -> String {
    let mut encoded = String::with_capacity(text.len());
    for byte in text.bytes() {
        match byte {
            b'A'..=b'Z' | b'a'..=b'z' | b'0'..=b'9' | b'-' | b'.' | b'_' | b'~' => encoded.push(char::from(byte)),
            _ => write!(encoded, "%{byte:02X}").expect("writing to a text never fails"),
        }
    }
    encoded
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn request_query_values_are_percent_encoded() {
        let request = Request::get("/v1/x").query("filter", "a = \"ü&\"").query("limit", 5);
        assert_eq!(request.path, "/v1/x?filter=a%20%3D%20%22%C3%BC%26%22&limit=5");
    }

    #[test]
    fn client_sends_idempotency_key_exactly_where_openapi_declares_it() {
        let document = std::fs::read_to_string("../api/openapi.json").unwrap();
        let document: serde_json::Value = serde_json::from_str(&document).unwrap();
        let mut keyed_count = 0;
        for (path, operations) in document["paths"].as_object().unwrap() {
            for (method, operation) in operations.as_object().unwrap() {
                let parameters = operation["parameters"].as_array().into_iter().flatten();
                let takes_key = parameters.into_iter().any(|parameter| parameter["name"] == "Idempotency-Key");
                let Ok(method) = Method::from_bytes(method.to_uppercase().as_bytes()) else { continue };
                assert_eq!(
                    Request::new(method.clone(), path).with_idempotency_key().has_idempotency_key(),
                    takes_key,
                    "{method} {path}"
                );
                keyed_count += usize::from(takes_key);
            }
        }
        assert!(keyed_count > 3, "{keyed_count} routes take a key");
    }
}
