//! The conditions under which a version is read or copied, in the order of RFC 9110.

use super::metadata::content;
use crate::time;
use recordings::row::Version;
use s3s::dto::{ETagCondition, Timestamp};

pub struct Conditions<'a> {
    pub if_match: Option<&'a ETagCondition>,
    pub if_none_match: Option<&'a ETagCondition>,
    pub if_modified_since: Option<&'a Timestamp>,
    pub if_unmodified_since: Option<&'a Timestamp>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Verdict {
    Holds,
    Fails,
    NotModified,
}

impl Conditions<'_> {
    pub fn judge(&self, version: &Version) -> Verdict {
        let etag = content(version).etag.as_str();
        let is_match = |condition: &ETagCondition| condition.as_etag().is_none_or(|wanted| wanted.value() == etag);
        // `Last-Modified` has whole seconds.
        let is_modified = |since: &Timestamp| version.created_ms / 1_000 > time::unix_ms(since) / 1_000;
        let is_expected = self.if_match.map_or(!self.if_unmodified_since.is_some_and(is_modified), is_match);
        let is_known = self.if_none_match.map_or(!self.if_modified_since.is_none_or(is_modified), is_match);
        match (is_expected, is_known) {
            (false, _) => Verdict::Fails,
            (true, true) => Verdict::NotModified,
            (true, false) => Verdict::Holds,
        }
    }
}
