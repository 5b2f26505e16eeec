//! Checks how a request is signed, before `s3s` verifies the signature. Both must read a request alike, so whatever
//! could be read in two ways is refused.

use crate::error::{EndpointError, Result};
use crate::time;
use http::header::{AUTHORIZATION, CONTENT_TYPE};
use http::request::Parts;
use http::{HeaderMap, HeaderValue, Method};
use model::duration::MINUTE_MS;
use s3s::S3ErrorCode as Code;

const CONTENT_HASH_HEADER: &str = "x-amz-content-sha256";

/// The extension of a request that is signed in its query.
#[derive(Clone, Copy)]
pub struct PresignedLink;

struct QueryParameters(Vec<(String, String)>);

/// Refuses a request that is not signed with SigV4 for S3, has an unsigned `x-amz-*` header, or is an expired link.
pub fn check(head: &mut Parts, now_ms: u64, link_minutes: u32, options: &crate::S3Options) -> Result<()> {
    let query =
        QueryParameters(form_urlencoded::parse(head.uri.query().unwrap_or_default().as_bytes()).into_owned().collect());
    let authorizations: Vec<&[u8]> = head.headers.get_all(AUTHORIZATION).iter().map(HeaderValue::as_bytes).collect();
    if query.has("Signature") || authorizations.iter().any(|value| value.starts_with(b"AWS ")) {
        return Err(sigv2_error());
    }
    let is_link = query.has("X-Amz-Signature");
    let signed_names = match (&authorizations[..], is_link) {
        ([], false) => {
            let message = "the request is not signed: get an access key with `holdfast s3-credentials`";
            return Err(EndpointError::new(Code::AccessDenied, message));
        }
        ([], true) => check_link(&query, now_ms, link_minutes)?,
        ([value], false) => signed_headers(value).ok_or_else(|| {
            EndpointError::new(Code::AuthorizationHeaderMalformed, "Authorization must use AWS4-HMAC-SHA256 for s3")
        })?,
        _ => return Err(EndpointError::new(Code::InvalidArgument, "a request must have only one signature")),
    };
    check_headers(&head.headers, signed_names)?;
    // s3cmd signs for the region `US`, which `s3s` refuses. Like other clients, it retries with the region that this
    // error names.
    let region = authorizations.first().and_then(|value| value.split(|byte| *byte == b'/').nth(2)).unwrap_or_default();
    if region.iter().any(|byte| byte.is_ascii_uppercase() || *byte == b'_') {
        let failure = EndpointError::new(
            Code::AuthorizationHeaderMalformed,
            format!("the region is wrong; expecting '{}'", options.region),
        );
        return Err(failure.with_header("x-amz-bucket-region", &options.region));
    }
    // HTTP requires a server to ignore a range that it does not understand.
    if !signed_names.split(';').any(|name| name == "range")
        && crate::headers::text(&head.headers, "range").is_some_and(|range| s3s::dto::Range::parse(range).is_err())
    {
        head.headers.remove("range");
    }
    if is_link {
        head.extensions.insert(PresignedLink);
    }
    // `s3s` sets up the check of this hash while it verifies the signature, so the header must be set before that.
    let is_hash =
        |(name, value): &&(String, String)| name.eq_ignore_ascii_case(CONTENT_HASH_HEADER) && value.len() == 64;
    if let Some((_, hash)) = query.0.iter().find(is_hash).filter(|_| is_link) {
        crate::headers::set(&mut head.headers, CONTENT_HASH_HEADER, hash);
    }
    Ok(())
}

impl QueryParameters {
    fn has(&self, name: &str) -> bool {
        self.0.iter().any(|(key, _)| key == name)
    }

    /// Returns `None` also for a parameter that is repeated.
    fn get(&self, name: &str) -> Option<&str> {
        let mut values = self.0.iter().filter(|(key, _)| key == name).map(|(_, value)| value.as_str());
        values.next().filter(|_| values.next().is_none())
    }
}

pub fn sigv2_error() -> EndpointError {
    let message = "Signature Version 2 is not supported: use AWS4-HMAC-SHA256, in boto3 with \
                   Config(signature_version=\"s3v4\")";
    EndpointError::new(Code::InvalidRequest, message)
}

pub fn is_form(head: &Parts) -> bool {
    let is_form =
        |kind: &HeaderValue| kind.as_bytes().trim_ascii().to_ascii_lowercase().starts_with(b"multipart/form-data");
    head.method == Method::POST && head.headers.get_all(CONTENT_TYPE).iter().any(is_form)
}

/// Returns the list of signed headers in an `Authorization` header.
fn signed_headers(authorization: &[u8]) -> Option<&str> {
    let fields = str::from_utf8(authorization).ok()?.strip_prefix("AWS4-HMAC-SHA256 ")?;
    let [credential, signed_names, _] = fields.split(',').map(str::trim_start).collect::<Vec<_>>()[..] else {
        return None;
    };
    signed_names.strip_prefix("SignedHeaders=").filter(|_| is_for_s3(credential))
}

pub fn is_for_s3(credential: &str) -> bool {
    credential.ends_with("/s3/aws4_request")
}

/// Checks the age of a link, and returns its list of signed headers.
fn check_link(query: &QueryParameters, now_ms: u64, link_minutes: u32) -> Result<&str> {
    let parse = || {
        query.get("X-Amz-Credential").filter(|credential| is_for_s3(credential))?;
        let declared_ms = query.get("X-Amz-Expires")?.parse::<i64>().ok()?.saturating_mul(1_000);
        Some((parse_date(query.get("X-Amz-Date")?)?, declared_ms, query.get("X-Amz-SignedHeaders")?))
    };
    let Some((signed_ms, declared_ms, signed_names)) = parse() else {
        return Err(EndpointError::new(
            Code::AuthorizationQueryParametersError,
            "the X-Amz-* parameters are malformed",
        ));
    };
    check_age(signed_ms..signed_ms.saturating_add_signed(declared_ms), now_ms, link_minutes).map(|()| signed_names)
}

/// Checks the age of a link or a form that declares this period of validity.
pub fn check_age(valid_ms: std::ops::Range<u64>, now_ms: u64, link_minutes: u32) -> Result<()> {
    let signed_ms = valid_ms.start;
    if now_ms > valid_ms.end || valid_ms.is_empty() {
        return Err(EndpointError::new(Code::AccessDenied, "Request has expired"));
    }
    // A signer who dates a link ahead would prolong it.
    if signed_ms > now_ms + MINUTE_MS {
        return Err(EndpointError::new(Code::RequestTimeTooSkewed, "the link is dated more than a minute ahead"));
    }
    if now_ms > signed_ms + u64::from(link_minutes) * MINUTE_MS {
        let message = format!("Request has expired: a link is honoured for {link_minutes} minutes after it was signed");
        return Err(EndpointError::new(Code::AccessDenied, message));
    }
    Ok(())
}

/// Parses a time such as `20300101T120000Z` into Unix milliseconds.
pub fn parse_date(text: &str) -> Option<u64> {
    let date = text.get(..8)?;
    let time_of_day = text.get(8..)?;
    let date = format!("{}-{}-{}", date.get(..4)?, date.get(4..6)?, date.get(6..)?);
    time::parse_rfc3339(&format!(
        "{date}{}:{}:{}",
        time_of_day.get(..3)?,
        time_of_day.get(3..5)?,
        time_of_day.get(5..)?
    ))
}

/// Refuses unsigned headers. With `x-amz-copy-source`, the holder of a link for an upload could copy any recording.
fn check_headers(headers: &HeaderMap, signed_names: &str) -> Result<()> {
    for (name, value) in headers {
        let name = name.as_str();
        // The payload's hash asks for nothing but a check, and a signature in a header covers it anyway.
        if name != "host" && (!name.starts_with("x-amz-") || name == CONTENT_HASH_HEADER) {
            continue;
        }
        if !signed_names.split(';').any(|signed_name| signed_name == name) {
            return Err(EndpointError::new(Code::AccessDenied, format!("the header {name} is not signed")));
        }
        check_value(name, value.as_bytes())?;
    }
    Ok(())
}

/// `s3s` leaves a value that is no UTF-8 out of the signature, and panics when it decodes the word `=?=` in metadata.
pub fn check_value(name: &str, value: &[u8]) -> Result<()> {
    match str::from_utf8(value) {
        Ok(text) if !text.split_whitespace().any(|word| word == "=?=") => Ok(()),
        _ => Err(malformed_value(name)),
    }
}

pub fn malformed_value(name: &str) -> EndpointError {
    EndpointError::new(Code::InvalidArgument, format!("the value of {name} is malformed"))
}
