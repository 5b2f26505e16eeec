//! Normalises a verified request, and passes it on: each header becomes one line, even if it was repeated or sent in
//! the query.
//!
//! `s3s` does not allow a request to be changed between verification and parsing, so there are two services. The first
//! only verifies, and has this relay as its only route. The second parses the request, which no longer has its
//! signature.

use super::signature::{check_value, malformed_value};
use crate::checksum::Algorithm;
use crate::error::{EndpointError, Result};
use api::Problem;
use http::{Extensions, HeaderMap, HeaderName, HeaderValue, Method, Uri};
use s3s::service::S3Service;
use s3s::{Body, S3ErrorCode as Code, S3Request, S3Response, S3Result, TrailingHeaders};

/// The parameters of a link's signature, which stand for no header.
const SIGNATURE_PARAMETERS: [&str; 7] = [
    "x-amz-algorithm",
    "x-amz-content-sha256",
    "x-amz-credential",
    "x-amz-date",
    "x-amz-expires",
    "x-amz-signature",
    "x-amz-signedheaders",
];
/// The prefixes of the headers that may be in a query. Other parameters are the application's.
const HOISTED_PREFIXES: [&str; 11] = [
    "x-amz-",
    "cache-control",
    "content-disposition",
    "content-encoding",
    "content-language",
    "content-md5",
    "content-range",
    "content-type",
    "if-match",
    "if-none-match",
    "if-unmodified-since",
];
/// The prefixes of the headers whose lines make up a list.
const LIST_HEADER_PREFIXES: [&str; 11] = [
    "cache-control",
    "content-encoding",
    "content-language",
    "if-",
    "x-amz-copy-source-if-",
    "x-amz-meta-",
    "x-amz-object-attributes",
    "x-amz-optional-object-attributes",
    "x-amz-sdk-",
    "x-amz-te",
    "x-amz-user-agent",
];
/// The prefixes of the other headers that are read.
const SINGLE_HEADER_PREFIXES: [&str; 4] = ["x-amz-", "content-", "expires", "range"];
/// The prefixes of the headers that `s3s` does not get, because it would misread or refuse values that HTTP allows.
const WITHHELD_PREFIXES: [&str; 3] = ["if-", "x-amz-copy-source-if-", "expires"];

pub struct Relay(pub S3Service);

/// The extension of a request whose signature is verified.
#[derive(Clone)]
pub struct VerifiedRequest {
    pub(super) access_key: String,
    /// Set if the body is in `aws-chunked`.
    pub(super) trailers: Option<TrailingHeaders>,
    /// The headers that only the handlers read.
    pub withheld_headers: HeaderMap,
}

#[async_trait::async_trait]
impl s3s::route::S3Route for Relay {
    fn is_match(&self, _: &Method, _: &Uri, _: &HeaderMap, _: &mut Extensions) -> bool {
        true
    }

    async fn call(&self, request: S3Request<Body>) -> S3Result<S3Response<Body>> {
        let response =
            self.0.call(normalize_request(request)?).await.map_err(|_| EndpointError::from(Problem::Internal))?;
        let (head, output) = response.into_parts();
        Ok(S3Response { output, status: Some(head.status), headers: head.headers, extensions: head.extensions })
    }
}

fn normalize_request(request: S3Request<Body>) -> Result<http::Request<Body>> {
    let S3Request { input, method, uri, mut headers, mut extensions, credentials, trailing_headers, .. } = request;
    let access_key = credentials.expect("s3s calls a route only with credentials").access_key;
    let mut query: Vec<_> = form_urlencoded::parse(uri.query().unwrap_or_default().as_bytes()).into_owned().collect();
    query.retain(|(name, _)| name != "X-Amz-Signature");
    headers.remove(http::header::AUTHORIZATION);
    join_repeated_headers(&mut headers)?;
    hoist_query_headers(&query, &method, &mut headers)?;
    let names: Vec<_> =
        headers.keys().filter(|name| starts_with_any(name.as_str(), &WITHHELD_PREFIXES)).cloned().collect();
    let withheld = names.into_iter().filter_map(|name| headers.remove(&name).map(|value| (name, value))).collect();
    extensions.insert(VerifiedRequest { access_key, trailers: trailing_headers, withheld_headers: withheld });
    let query = form_urlencoded::Serializer::new(String::new()).extend_pairs(query).finish();
    let uri = format!("{}?{query}", uri.path()).parse().map_err(|_| EndpointError(Code::InvalidURI.into()))?;
    let (mut head, body) = http::Request::new(input).into_parts();
    head.method = method;
    head.uri = uri;
    head.headers = headers;
    head.extensions = extensions;
    Ok(http::Request::from_parts(head, body))
}

fn join_repeated_headers(headers: &mut HeaderMap) -> Result<()> {
    let repeated: Vec<_> = headers.keys().filter(|name| headers.get_all(*name).iter().count() > 1).cloned().collect();
    for name in repeated.into_iter().filter(|name| {
        starts_with_any(name.as_str(), &LIST_HEADER_PREFIXES) || starts_with_any(name.as_str(), &SINGLE_HEADER_PREFIXES)
    }) {
        let mut lines: Vec<_> = headers.get_all(&name).iter().map(HeaderValue::as_bytes).collect();
        lines.retain(|line| !line.is_empty());
        lines.dedup();
        if lines.len() > 1 && !starts_with_any(name.as_str(), &LIST_HEADER_PREFIXES) {
            return Err(conflicting_values_error(name.as_str()));
        }
        let line = HeaderValue::from_bytes(&lines.join(&b',')).map_err(|_| malformed_value(name.as_str()))?;
        headers.insert(name, line);
    }
    Ok(())
}

/// Turns query parameters into the headers that they stand for. The signature covers the whole query, so a parameter
/// replaces a header that the signature need not cover.
fn hoist_query_headers(query: &[(String, String)], method: &Method, headers: &mut HeaderMap) -> Result<()> {
    let is_by_sdk = query.iter().any(|(name, _)| name.eq_ignore_ascii_case("x-amz-sdk-checksum-algorithm"));
    for (name, value) in query {
        let name = name.to_ascii_lowercase();
        // With another type, `s3s` could take a POST for a form.
        let is_header = starts_with_any(&name, &HOISTED_PREFIXES) && (name != "content-type" || method != Method::POST);
        if !is_header
            || SIGNATURE_PARAMETERS.contains(&&*name)
            || value.is_empty()
            || is_placeholder_checksum(&name, value, is_by_sdk)
        {
            continue;
        }
        check_value(&name, value.as_bytes())?;
        let (Ok(header), Ok(value)) = (HeaderName::try_from(&name), HeaderValue::try_from(value)) else {
            return Err(malformed_value(&name));
        };
        if headers.insert(header, value.clone()).is_some_and(|other| other != value) && name.starts_with("x-amz-") {
            return Err(conflicting_values_error(&name));
        }
    }
    Ok(())
}

/// Returns whether this is the checksum of an empty body, which the SDK for JavaScript puts into every link that it
/// signs. Its default is CRC32.
fn is_placeholder_checksum(name: &str, value: &str, is_by_sdk: bool) -> bool {
    let algorithm = Algorithm::ALL.into_iter().find(|algorithm| algorithm.header() == name);
    algorithm.is_some_and(|named| (is_by_sdk || named == Algorithm::Crc32) && named.hasher().finish().value == value)
}

fn starts_with_any(name: &str, prefixes: &[&str]) -> bool {
    prefixes.iter().any(|prefix| name.starts_with(prefix))
}

fn conflicting_values_error(name: &str) -> EndpointError {
    EndpointError::new(Code::InvalidArgument, format!("{name} has two different values"))
}
