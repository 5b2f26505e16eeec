//! The conditions under which a version is read, copied or written, by RFC 9110.

use super::metadata::content;
use crate::error::{EndpointError, Result};
use crate::{headers, time};
use http::HeaderMap;
use recordings::objects::Precondition;
use recordings::row::Version;
use s3s::S3ErrorCode as Code;
use s3s::dto::ETag;

pub struct Conditions {
    if_match: Option<ETagList>,
    if_none_match: Option<ETagList>,
    /// In Unix seconds, like `Last-Modified`.
    if_modified_since: Option<u64>,
    if_unmodified_since: Option<u64>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ConditionOutcome {
    Satisfied,
    Failed,
    NotModified,
}

#[derive(Debug, PartialEq, Eq)]
enum ETagList {
    Any,
    /// Entity tags without their quotes.
    Listed(Vec<String>),
}

impl Conditions {
    /// Parses the conditions of a download. HTTP requires a server to ignore an invalid date.
    pub fn for_read(request_headers: &HeaderMap) -> Result<Self> {
        Self::parse(request_headers, "", |_| Ok(None))
    }

    pub fn for_copy_source(request_headers: &HeaderMap) -> Result<Self> {
        Self::parse(request_headers, "x-amz-copy-source-", |name| Err(invalid_header(name, "an HTTP date")))
    }

    fn parse(
        request_headers: &HeaderMap,
        prefix: &str,
        on_invalid_date: fn(&str) -> Result<Option<u64>>,
    ) -> Result<Self> {
        let date = |name: String| match headers::text(request_headers, &name).map(time::parse_http_date) {
            Some(None) => on_invalid_date(&name),
            date_ms => Ok(date_ms.flatten().map(|date_ms| date_ms / 1_000)),
        };
        Ok(Self {
            if_match: ETagList::parse(request_headers, &format!("{prefix}if-match"), false)?,
            if_none_match: ETagList::parse(request_headers, &format!("{prefix}if-none-match"), true)?,
            if_modified_since: date(format!("{prefix}if-modified-since"))?,
            if_unmodified_since: date(format!("{prefix}if-unmodified-since"))?,
        })
    }

    pub fn evaluate(&self, version: &Version) -> ConditionOutcome {
        let is_match = |tags: &ETagList| match tags {
            ETagList::Any => true,
            ETagList::Listed(etags) => etags.contains(&content(version).etag),
        };
        let is_modified = |since: u64| version.created_ms / 1_000 > since;
        let is_expected = self.if_match.as_ref().map_or(!self.if_unmodified_since.is_some_and(is_modified), is_match);
        let is_cached = self.if_none_match.as_ref().map_or(!self.if_modified_since.is_none_or(is_modified), is_match);
        match (is_expected, is_cached) {
            (false, _) => ConditionOutcome::Failed,
            (true, true) => ConditionOutcome::NotModified,
            (true, false) => ConditionOutcome::Satisfied,
        }
    }

    /// Fails unless a version is to be sent.
    pub fn check(&self, version: &Version) -> Result<()> {
        match self.evaluate(version) {
            ConditionOutcome::Satisfied => Ok(()),
            ConditionOutcome::Failed => Err(recordings::Error::PreconditionFailed.into()),
            ConditionOutcome::NotModified => Err(EndpointError::new(Code::NotModified, "Not Modified")
                .with_header("etag", &format!("\"{}\"", content(version).etag))
                .with_header("last-modified", &time::http_date(version.created_ms))),
        }
    }
}

/// Returns the condition of a write.
pub fn write_precondition(request_headers: &HeaderMap) -> Result<Precondition> {
    Ok(
        match (
            ETagList::parse(request_headers, "if-match", false)?,
            ETagList::parse(request_headers, "if-none-match", true)?,
        ) {
            (None, None) => Precondition::Unconditional,
            (Some(ETagList::Any), None) => Precondition::Exists,
            (Some(ETagList::Listed(etags)), None) => Precondition::Match(etags),
            (None, Some(ETagList::Any)) => Precondition::Absent,
            (None, Some(ETagList::Listed(etags))) => Precondition::NoneMatch(etags),
            (Some(_), Some(_)) => {
                return Err(EndpointError::new(
                    Code::NotImplemented,
                    "an upload takes If-Match or If-None-Match, not both",
                ));
            }
        },
    )
}

impl ETagList {
    /// Leaves weak tags out, unless the comparison is weak.
    fn parse(request_headers: &HeaderMap, name: &str, is_weak: bool) -> Result<Option<Self>> {
        let Some(list) = request_headers.get(name).map(|value| value.as_bytes()).filter(|list| !list.is_empty()) else {
            return Ok(None);
        };
        let mut is_quoted = false;
        let mut etags = Vec::new();
        let items = list.split(|byte| {
            is_quoted ^= *byte == b'"';
            *byte == b',' && !is_quoted
        });
        for item in items.map(<[u8]>::trim_ascii).filter(|item| !item.is_empty()) {
            // Some clients quote whatever they are given.
            if matches!(item, b"*" | b"\"*\"") {
                return Ok(Some(Self::Any));
            }
            match ETag::parse_http_header(item).map_err(|_| invalid_header(name, "* or a list of entity tags"))? {
                ETag::Weak(_) if !is_weak => {}
                tag => etags.push(tag.into_value()),
            }
        }
        Ok(Some(Self::Listed(etags)))
    }
}

fn invalid_header(name: &str, expected: &str) -> EndpointError {
    EndpointError::new(Code::InvalidArgument, format!("{name} must be {expected}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn weak_etags_are_used_for_if_none_match_only() {
        let parse_header = |name: &'static str, value: &str| {
            write_precondition(&HeaderMap::from_iter([(name.parse().unwrap(), value.parse().unwrap())])).ok()
        };
        let tags = |etags: &[&str]| etags.iter().map(|tag| (*tag).to_owned()).collect();
        let list = r#""a,b", W/"c",, d-2"#;
        assert_eq!(parse_header("if-match", list), Some(Precondition::Match(tags(&["a,b", "d-2"]))));
        assert_eq!(parse_header("if-none-match", list), Some(Precondition::NoneMatch(tags(&["a,b", "c", "d-2"]))));
        assert_eq!(parse_header("if-none-match", "\"*\""), Some(Precondition::Absent));
        assert_eq!(parse_header("if-none-match", "\"a"), None);
    }
}
