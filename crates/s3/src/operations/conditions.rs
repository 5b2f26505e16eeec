//! The conditions under which a version is read, copied or written, by RFC 9110.

use super::metadata::content;
use crate::error::{Failure, Result};
use crate::{headers, time};
use http::HeaderMap;
use recordings::objects::Precondition;
use recordings::row::Version;
use s3s::S3ErrorCode as Code;
use s3s::dto::ETag;

pub struct Conditions {
    if_match: Option<Tags>,
    if_none_match: Option<Tags>,
    /// In Unix seconds, like `Last-Modified`.
    if_modified_since: Option<u64>,
    if_unmodified_since: Option<u64>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Verdict {
    Holds,
    Fails,
    NotModified,
}

#[derive(Debug, PartialEq, Eq)]
enum Tags {
    Any,
    /// Entity tags without their quotes.
    These(Vec<String>),
}

impl Conditions {
    /// Parses the conditions of a download. HTTP requires a server to ignore an invalid date.
    pub fn of_read(sent: &HeaderMap) -> Result<Self> {
        Self::parse(sent, "", |_| Ok(None))
    }

    pub fn of_source(sent: &HeaderMap) -> Result<Self> {
        Self::parse(sent, "x-amz-copy-source-", |name| Err(invalid(name, "an HTTP date")))
    }

    fn parse(sent: &HeaderMap, prefix: &str, undated: fn(&str) -> Result<Option<u64>>) -> Result<Self> {
        let date = |name: String| match headers::text(sent, &name).map(time::parse_http_date) {
            Some(None) => undated(&name),
            ms => Ok(ms.flatten().map(|ms| ms / 1_000)),
        };
        Ok(Self {
            if_match: Tags::parse(sent, &format!("{prefix}if-match"), false)?,
            if_none_match: Tags::parse(sent, &format!("{prefix}if-none-match"), true)?,
            if_modified_since: date(format!("{prefix}if-modified-since"))?,
            if_unmodified_since: date(format!("{prefix}if-unmodified-since"))?,
        })
    }

    pub fn judge(&self, version: &Version) -> Verdict {
        let is_match = |tags: &Tags| match tags {
            Tags::Any => true,
            Tags::These(all) => all.contains(&content(version).etag),
        };
        let is_modified = |since: u64| version.created_ms / 1_000 > since;
        let is_expected = self.if_match.as_ref().map_or(!self.if_unmodified_since.is_some_and(is_modified), is_match);
        let is_known = self.if_none_match.as_ref().map_or(!self.if_modified_since.is_none_or(is_modified), is_match);
        match (is_expected, is_known) {
            (false, _) => Verdict::Fails,
            (true, true) => Verdict::NotModified,
            (true, false) => Verdict::Holds,
        }
    }

    /// Fails unless a version is to be sent.
    pub fn check(&self, version: &Version) -> Result<()> {
        match self.judge(version) {
            Verdict::Holds => Ok(()),
            Verdict::Fails => Err(recordings::Error::PreconditionFailed.into()),
            Verdict::NotModified => Err(Failure::new(Code::NotModified, "Not Modified")
                .with_header("etag", &format!("\"{}\"", content(version).etag))
                .with_header("last-modified", &time::http_date(version.created_ms))),
        }
    }
}

/// Returns the condition of a write.
pub fn precondition(sent: &HeaderMap) -> Result<Precondition> {
    Ok(match (Tags::parse(sent, "if-match", false)?, Tags::parse(sent, "if-none-match", true)?) {
        (None, None) => Precondition::Unconditional,
        (Some(Tags::Any), None) => Precondition::Exists,
        (Some(Tags::These(all)), None) => Precondition::Match(all),
        (None, Some(Tags::Any)) => Precondition::Absent,
        (None, Some(Tags::These(all))) => Precondition::NoneMatch(all),
        (Some(_), Some(_)) => {
            return Err(Failure::new(Code::NotImplemented, "an upload takes If-Match or If-None-Match, not both"));
        }
    })
}

impl Tags {
    /// Leaves weak tags out, unless the comparison is weak.
    fn parse(sent: &HeaderMap, name: &str, is_weak: bool) -> Result<Option<Self>> {
        let Some(list) = sent.get(name).map(|value| value.as_bytes()).filter(|list| !list.is_empty()) else {
            return Ok(None);
        };
        let mut is_quoted = false;
        let mut all = Vec::new();
        let items = list.split(|byte| {
            is_quoted ^= *byte == b'"';
            *byte == b',' && !is_quoted
        });
        for item in items.map(<[u8]>::trim_ascii).filter(|item| !item.is_empty()) {
            // Some clients quote whatever they are given.
            if matches!(item, b"*" | b"\"*\"") {
                return Ok(Some(Self::Any));
            }
            match ETag::parse_http_header(item).map_err(|_| invalid(name, "* or a list of entity tags"))? {
                ETag::Weak(_) if !is_weak => {}
                tag => all.push(tag.into_value()),
            }
        }
        Ok(Some(Self::These(all)))
    }
}

fn invalid(name: &str, form: &str) -> Failure {
    Failure::new(Code::InvalidArgument, format!("{name} must be {form}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_write_takes_a_list_of_tags_and_compares_weak_ones_only_for_a_difference() {
        let of = |name: &'static str, value: &str| {
            precondition(&HeaderMap::from_iter([(name.parse().unwrap(), value.parse().unwrap())])).ok()
        };
        let tags = |all: &[&str]| all.iter().map(|tag| (*tag).to_owned()).collect();
        let list = r#""a,b", W/"c",, d-2"#;
        assert_eq!(of("if-match", list), Some(Precondition::Match(tags(&["a,b", "d-2"]))));
        assert_eq!(of("if-none-match", list), Some(Precondition::NoneMatch(tags(&["a,b", "c", "d-2"]))));
        assert_eq!(of("if-none-match", "\"*\""), Some(Precondition::Absent));
        assert_eq!(of("if-none-match", "\"a"), None);
    }
}
