//! The metadata of an object: parsed from the headers of an upload, and written to those of a response.

use crate::error::{EndpointError, Result};
use crate::{checksum, headers, time};
use http::HeaderMap;
use model::bucket::LockMode;
use recordings::objects::{NewObject, Tags};
use recordings::row::{Checksum, Content, Lock, Metadata, Retention, Version};
use s3s::S3ErrorCode as Code;
use s3s::dto::{self, ETag, ServerSideEncryption, TimestampFormat};

/// The standard headers that are stored with an object.
const STORED_HEADERS: [&str; 6] =
    ["cache-control", "content-disposition", "content-encoding", "content-language", "content-type", "expires"];

const LOCK_MODE_HEADER: &str = "x-amz-object-lock-mode";
const RETAIN_UNTIL_HEADER: &str = "x-amz-object-lock-retain-until-date";
const LEGAL_HOLD_HEADER: &str = "x-amz-object-lock-legal-hold";

/// Returns the object that a request describes, without a checksum. `user` is its decoded `x-amz-meta-*`.
pub fn new_object(name: &str, request_headers: &HeaderMap, user: Option<dto::Metadata>) -> Result<NewObject> {
    let stored_header = |name: &str| {
        let value = headers::text(request_headers, name)?;
        let value = if name == "content-encoding" { without_framing(value) } else { value.to_owned() };
        (!value.is_empty()).then(|| (name.to_owned(), value))
    };
    let headers = STORED_HEADERS.into_iter().filter_map(stored_header).collect();
    let mut metadata = Metadata { headers, user: user.into_iter().flatten().collect() };
    let tags = form_urlencoded::parse(headers::text(request_headers, "x-amz-tagging").unwrap_or_default().as_bytes());
    metadata.set_tags(&distinct_tags(tags.into_owned().collect())?);
    Ok(NewObject { name: name.into(), metadata, lock: parse_lock(request_headers)?, checksum: None })
}

/// Removes `aws-chunked`, which describes the request and not the object.
fn without_framing(encodings: &str) -> String {
    let others: Vec<&str> = encodings.split(',').filter(|encoding| encoding.trim() != "aws-chunked").collect();
    others.join(",").trim().to_owned()
}

fn parse_lock(request_headers: &HeaderMap) -> Result<Lock> {
    let invalid = |message: String| EndpointError::new(Code::InvalidArgument, message);
    let retention = match (
        headers::text(request_headers, LOCK_MODE_HEADER).map(parse_mode),
        headers::text(request_headers, RETAIN_UNTIL_HEADER).map(time::parse_rfc3339),
    ) {
        (None, None) => None,
        (Some(Some(mode)), Some(Some(until_ms))) => Some(Retention { mode, until_ms }),
        _ => {
            return Err(invalid(format!(
                "a retention needs both {LOCK_MODE_HEADER}, as GOVERNANCE or COMPLIANCE, and {RETAIN_UNTIL_HEADER}"
            )));
        }
    };
    let is_held = headers::text(request_headers, LEGAL_HOLD_HEADER).map_or(Some(false), parse_hold);
    Ok(Lock { retention, is_held: is_held.ok_or_else(|| invalid(format!("{LEGAL_HOLD_HEADER} must be ON or OFF")))? })
}

pub const fn mode_name(mode: LockMode) -> &'static str {
    match mode {
        LockMode::Governance => "GOVERNANCE",
        LockMode::Compliance => "COMPLIANCE",
    }
}

pub fn parse_mode(text: &str) -> Option<LockMode> {
    [LockMode::Governance, LockMode::Compliance].into_iter().find(|mode| mode_name(*mode) == text)
}

pub const fn hold_name(is_held: bool) -> &'static str {
    if is_held { "ON" } else { "OFF" }
}

pub fn parse_hold(text: &str) -> Option<bool> {
    [true, false].into_iter().find(|is_held| hold_name(*is_held) == text)
}

/// Returns whether `existing` already has all of the user metadata in `requested`.
pub fn includes_user_metadata(existing: &Metadata, requested: &Metadata) -> bool {
    requested.subjects().all(|subject| existing.subjects().any(|existing| existing == subject))
        && requested
            .user
            .iter()
            .all(|(name, value)| name == Metadata::SUBJECT || existing.user.get(name) == Some(value))
}

/// Returns whether `existing` already has all of the standard headers in `requested`. Two are ignored: the guessed
/// `Content-Type` that tools send with each copy, and a `Cache-Control` that browsers send about the request itself.
pub fn includes_headers(existing: &Metadata, requested: &Metadata) -> bool {
    let is_incidental = |name: &str, value: &str| {
        name == "content-type" || (name == "cache-control" && ["no-cache", "max-age=0"].contains(&value))
    };
    let mut sent = STORED_HEADERS.into_iter().filter_map(|name| Some((name, requested.headers.get(name)?)));
    sent.all(|(name, value)| is_incidental(name, value) || existing.headers.get(name) == Some(value))
}

/// Returns whether `requested` has no tags, or the same as `existing`.
pub fn includes_tags(existing: &Metadata, requested: &Metadata) -> bool {
    requested.tags().is_empty() || requested.tags() == existing.tags()
}

/// Returns the content of a version that was found, listed as an object or just written.
pub fn content(version: &Version) -> &Content {
    version.content().expect("only deletions and lists of versions return markers")
}

pub fn etag(version: &Version) -> ETag {
    ETag::Strong(content(version).etag.clone())
}

pub fn part_etag(md5: [u8; 16]) -> ETag {
    ETag::Strong(hex::encode(md5))
}

/// Returns the id of a version, unless it was written without versioning.
pub fn version_id_if_versioned(version: &Version) -> Option<String> {
    (!version.is_null).then(|| version.version_id())
}

pub fn encryption() -> ServerSideEncryption {
    ServerSideEncryption::from_static(ServerSideEncryption::AES256)
}

/// Returns the headers that show a checksum.
pub fn checksum_headers(checksum: Option<&Checksum>) -> HeaderMap {
    let mut response_headers = HeaderMap::new();
    if let Some(checksum) = checksum {
        checksum::set_header(&mut response_headers, checksum);
        headers::set(&mut response_headers, "x-amz-checksum-type", checksum::checksum_type(checksum).as_str());
    }
    response_headers
}

/// Sets the headers that describe a version, except for the user's metadata, which `s3s` encodes.
pub fn set_version_headers(response_headers: &mut HeaderMap, version: &Version) {
    let Content { etag, metadata, .. } = content(version);
    headers::set(response_headers, "content-type", "binary/octet-stream");
    for name in STORED_HEADERS {
        if let Some(value) = metadata.headers.get(name) {
            headers::set(response_headers, name, value);
        }
    }
    headers::set(response_headers, "etag", &format!("\"{etag}\""));
    headers::set(response_headers, "last-modified", &time::http_date(version.created_ms));
    headers::set(response_headers, "accept-ranges", "bytes");
    if let count @ 1.. = metadata.tags().len() {
        headers::set(response_headers, "x-amz-tagging-count", &count.to_string());
    }
    headers::set(response_headers, "x-amz-server-side-encryption", ServerSideEncryption::AES256);
    if let Some(Retention { mode, until_ms }) = version.lock.retention {
        headers::set(response_headers, LOCK_MODE_HEADER, mode_name(mode));
        headers::set(
            response_headers,
            RETAIN_UNTIL_HEADER,
            &time::format_timestamp(&time::timestamp(until_ms), TimestampFormat::DateTime),
        );
    }
    if version.lock.is_held {
        headers::set(response_headers, LEGAL_HOLD_HEADER, hold_name(true));
    }
}

pub fn distinct_tags(pairs: Vec<(String, String)>) -> Result<Tags> {
    let count = pairs.len();
    let tags = Tags::from_iter(pairs);
    if tags.len() == count { Ok(tags) } else { Err(recordings::Error::InvalidTag.into()) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn aws_chunked_is_stripped_from_content_encoding() {
        let encodings = ["aws-chunked", "aws-chunked, gzip", "deflate, gzip,aws-chunked"];
        assert_eq!(encodings.map(without_framing), ["", "gzip", "deflate, gzip"]);
    }
}
