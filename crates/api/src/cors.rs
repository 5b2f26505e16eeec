//! CORS, as the Fetch standard defines it. A web page has access only if the configuration names its origin.

use crate::problem::Problem;
use axum::response::{IntoResponse as _, Response};
use http::header::{
    ACCESS_CONTROL_ALLOW_HEADERS, ACCESS_CONTROL_ALLOW_METHODS, ACCESS_CONTROL_ALLOW_ORIGIN,
    ACCESS_CONTROL_EXPOSE_HEADERS, ACCESS_CONTROL_MAX_AGE, ACCESS_CONTROL_REQUEST_HEADERS,
    ACCESS_CONTROL_REQUEST_METHOD, ORIGIN, VARY,
};
use http::{HeaderMap, HeaderValue, Method, StatusCode, Uri};
use std::sync::Arc;

/// The origins of web pages that may call the API.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct AllowedOrigins(Arc<[HeaderValue]>);

/// Response headers that pages may read, in addition to those that are always readable.
const EXPOSED_HEADERS: &str = "etag, location, retry-after, www-authenticate, holdfast-session, holdfast-request, idempotency-replayed, \
     holdfast-warning, holdfast-topology, holdfast-leader, preference-applied";
const ALLOWED_METHODS: &str = "GET, HEAD, POST, PUT, PATCH, DELETE";
/// The time in seconds for which a browser may cache the permission: the longest that browsers accept.
const MAX_AGE_SECONDS: &str = "7200";

impl AllowedOrigins {
    /// Reads origins such as `https://app.example.com`. The error names the invalid one and the reason.
    pub fn parse<T: AsRef<str>>(origins: &[T]) -> Result<Self, String> {
        origins.iter().map(|origin| parse_origin(origin.as_ref())).collect::<Result<_, _>>().map(Self)
    }

    /// Returns them as browsers send them.
    pub fn to_strings(&self) -> Vec<String> {
        self.0.iter().filter_map(|origin| Some(origin.to_str().ok()?.to_owned())).collect()
    }

    /// Returns the origin of a request if it is one of these.
    pub fn allowed_origin(&self, headers: &HeaderMap) -> Option<HeaderValue> {
        let origin = headers.get(ORIGIN).filter(|_| !self.0.is_empty())?;
        self.0.iter().find(|allowed| *allowed == origin).cloned()
    }

    /// Returns the response to a preflight request, or `None` if the request is not one.
    pub fn preflight(&self, method: &Method, headers: &HeaderMap) -> Option<Response> {
        let origin = headers.get(ORIGIN)?;
        if method != Method::OPTIONS || !headers.contains_key(ACCESS_CONTROL_REQUEST_METHOD) {
            return None;
        }
        if self.allowed_origin(headers).is_none() {
            let origin = String::from_utf8_lossy(origin.as_bytes()).into_owned();
            let detail = format!("origin {origin} is not allowed: add it to `api.origins` in the node's configuration");
            return Some(Problem::forbidden(detail).into_response());
        }
        let mut response = StatusCode::NO_CONTENT.into_response();
        let response_headers = response.headers_mut();
        response_headers.insert(ACCESS_CONTROL_ALLOW_METHODS, HeaderValue::from_static(ALLOWED_METHODS));
        response_headers.insert(ACCESS_CONTROL_MAX_AGE, HeaderValue::from_static(MAX_AGE_SECONDS));
        // Any requested header is allowed: headers of pages are processed like those of other clients.
        if let Some(requested) = headers.get(ACCESS_CONTROL_REQUEST_HEADERS) {
            response_headers.insert(ACCESS_CONTROL_ALLOW_HEADERS, requested.clone());
        }
        Some(response)
    }

    /// Adds the CORS headers to a response. `origin` is the result of [`Self::allowed_origin`] for its request.
    pub fn add_headers(&self, headers: &mut HeaderMap, origin: Option<HeaderValue>) {
        if self.0.is_empty() {
            return;
        }
        headers.append(VARY, HeaderValue::from_static("origin"));
        if let Some(origin) = origin {
            headers.insert(ACCESS_CONTROL_ALLOW_ORIGIN, origin);
            headers.insert(ACCESS_CONTROL_EXPOSE_HEADERS, HeaderValue::from_static(EXPOSED_HEADERS));
        }
    }
}

/// Returns an origin in the form that browsers send: lower case, without a path and without the default port.
fn parse_origin(text: &str) -> Result<HeaderValue, String> {
    let invalid = |reason: &str| format!("'{text}' is not an origin such as https://app.example.com: {reason}");
    if text == "*" {
        return Err(invalid("list each origin, because an allowed page acts with its user's permissions"));
    }
    let uri = text.parse::<Uri>().map_err(|error| invalid(&error.to_string()))?;
    let default_port = match uri.scheme_str() {
        Some("https") => 443,
        Some("http") => 80,
        _ => return Err(invalid("it must begin with https:// or http://")),
    };
    let (Some(scheme), Some(authority)) = (uri.scheme_str(), uri.authority()) else { return Err(invalid("no host")) };
    if authority.as_str().contains('@') || !matches!(uri.path_and_query().map(|path| path.as_str()), None | Some("/")) {
        return Err(invalid("it must have only a host and an optional port"));
    }
    let host = authority.host().to_ascii_lowercase();
    let origin = match authority.port_u16().filter(|port| *port != default_port) {
        Some(port) => format!("{scheme}://{host}:{port}"),
        None => format!("{scheme}://{host}"),
    };
    HeaderValue::from_str(&origin).map_err(|error| invalid(&error.to_string()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn cors_origins_are_normalised_as_browsers_send_them() {
        for (text, origin) in [
            ("https://app.example.com", "https://app.example.com"),
            ("HTTPS://App.Example.com:443/", "https://app.example.com"),
            ("http://localhost:5173", "http://localhost:5173"),
            ("http://[::1]:80", "http://[::1]"),
            ("https://a.example:8443", "https://a.example:8443"),
        ] {
            assert_eq!(parse_origin(text).as_ref().map(HeaderValue::as_bytes), Ok(origin.as_bytes()), "{text}");
        }
        for invalid in
            ["*", "app.example.com", "null", "https://a/b", "https://a?b", "https://u@a", "ftp://a", "https://", ""]
        {
            assert!(parse_origin(invalid).is_err(), "{invalid}");
        }
    }
}
