//! The metadata of an object: parsed from the headers of an upload, and written to those of a response.

use crate::error::{Failure, Result};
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

const MODE: &str = "x-amz-object-lock-mode";
const UNTIL: &str = "x-amz-object-lock-retain-until-date";
const HOLD: &str = "x-amz-object-lock-legal-hold";

/// Returns the object that a request describes, without a checksum. `user` is its decoded `x-amz-meta-*`.
pub fn new_object(name: &str, sent: &HeaderMap, user: Option<dto::Metadata>) -> Result<NewObject> {
    let stored = |name: &str| {
        let value = headers::text(sent, name)?;
        let value = if name == "content-encoding" { without_framing(value) } else { value.to_owned() };
        (!value.is_empty()).then(|| (name.to_owned(), value))
    };
    let headers = STORED_HEADERS.into_iter().filter_map(stored).collect();
    let mut metadata = Metadata { headers, user: user.into_iter().flatten().collect() };
    let tags = form_urlencoded::parse(headers::text(sent, "x-amz-tagging").unwrap_or_default().as_bytes());
    metadata.set_tags(&distinct(tags.into_owned().collect())?);
    Ok(NewObject { name: name.into(), metadata, lock: lock(sent)?, checksum: None })
}

/// Removes `aws-chunked`, which describes the request and not the object.
fn without_framing(encodings: &str) -> String {
    let others: Vec<&str> = encodings.split(',').filter(|one| one.trim() != "aws-chunked").collect();
    others.join(",").trim().to_owned()
}

fn lock(sent: &HeaderMap) -> Result<Lock> {
    let invalid = |message: String| Failure::new(Code::InvalidArgument, message);
    let retention = match (headers::text(sent, MODE).map(parse_mode), headers::text(sent, UNTIL).map(time::parse)) {
        (None, None) => None,
        (Some(Some(mode)), Some(Some(until_ms))) => Some(Retention { mode, until_ms }),
        _ => return Err(invalid(format!("a retention needs both {MODE}, as GOVERNANCE or COMPLIANCE, and {UNTIL}"))),
    };
    let is_held = headers::text(sent, HOLD).map_or(Some(false), parse_hold);
    Ok(Lock { retention, is_held: is_held.ok_or_else(|| invalid(format!("{HOLD} must be ON or OFF")))? })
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

/// Returns whether the user's metadata in `requested` adds nothing to that in `existing`.
pub fn has_user_metadata(own: &Metadata, given: &Metadata) -> bool {
    given.subjects().all(|subject| own.subjects().any(|own| own == subject))
        && given.user.iter().all(|(name, value)| name == Metadata::SUBJECT || own.user.get(name) == Some(value))
}

/// Returns whether the standard headers in `requested` add nothing to those in `existing`. Tools send a guessed
/// `Content-Type` with each copy, and browsers a `Cache-Control` that is about the request, so those are ignored.
pub fn has_headers(own: &Metadata, given: &Metadata) -> bool {
    let is_unmeant = |name: &str, value: &str| {
        name == "content-type" || (name == "cache-control" && ["no-cache", "max-age=0"].contains(&value))
    };
    let mut sent = STORED_HEADERS.into_iter().filter_map(|name| Some((name, given.headers.get(name)?)));
    sent.all(|(name, value)| is_unmeant(name, value) || own.headers.get(name) == Some(value))
}

/// Returns whether `requested` has no tags, or the same as `existing`.
pub fn has_tags(own: &Metadata, given: &Metadata) -> bool {
    given.tags().is_empty() || given.tags() == own.tags()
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
pub fn own_id(version: &Version) -> Option<String> {
    (!version.is_null).then(|| version.version_id())
}

pub fn encryption() -> ServerSideEncryption {
    ServerSideEncryption::from_static(ServerSideEncryption::AES256)
}

/// Returns the headers that show a checksum.
pub fn checksum_headers(checksum: Option<&Checksum>) -> HeaderMap {
    let mut all = HeaderMap::new();
    if let Some(checksum) = checksum {
        checksum::set_header(&mut all, checksum);
        headers::set(&mut all, "x-amz-checksum-type", checksum::kind(checksum).as_str());
    }
    all
}

/// Sets the headers that describe a version, except for the user's metadata, which `s3s` encodes.
pub fn describe(all: &mut HeaderMap, version: &Version) {
    let Content { etag, metadata, .. } = content(version);
    headers::set(all, "content-type", "binary/octet-stream");
    for name in STORED_HEADERS {
        if let Some(value) = metadata.headers.get(name) {
            headers::set(all, name, value);
        }
    }
    headers::set(all, "etag", &format!("\"{etag}\""));
    headers::set(all, "last-modified", &time::http_date(version.created_ms));
    headers::set(all, "accept-ranges", "bytes");
    if let count @ 1.. = metadata.tags().len() {
        headers::set(all, "x-amz-tagging-count", &count.to_string());
    }
    headers::set(all, "x-amz-server-side-encryption", ServerSideEncryption::AES256);
    if let Some(Retention { mode, until_ms }) = version.lock.retention {
        headers::set(all, MODE, mode_name(mode));
        headers::set(all, UNTIL, &time::text(&time::timestamp(until_ms), TimestampFormat::DateTime));
    }
    if version.lock.is_held {
        headers::set(all, HOLD, hold_name(true));
    }
}

pub fn distinct(pairs: Vec<(String, String)>) -> Result<Tags> {
    let count = pairs.len();
    let tags = Tags::from_iter(pairs);
    if tags.len() == count { Ok(tags) } else { Err(recordings::Error::InvalidTag.into()) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_framing_of_a_request_is_no_encoding_of_its_object() {
        let sent = ["aws-chunked", "aws-chunked, gzip", "deflate, gzip,aws-chunked"];
        assert_eq!(sent.map(without_framing), ["", "gzip", "deflate, gzip"]);
    }
}
