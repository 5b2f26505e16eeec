//! Tags, which a version keeps among its headers.

use crate::error::{Error, Result};
use crate::row::Metadata;
use std::collections::BTreeMap;

pub type Tags = BTreeMap<String, String>;

/// The prefix of a tag's name among the headers. No real header has a colon.
pub(crate) const PREFIX: &str = "tag:";

impl Metadata {
    pub fn tags(&self) -> Tags {
        self.headers
            .iter()
            .filter_map(|(name, value)| Some((name.strip_prefix(PREFIX)?.into(), value.clone())))
            .collect()
    }

    pub fn set_tags(&mut self, tags: &Tags) {
        self.headers.retain(|name, _| !name.starts_with(PREFIX));
        self.headers.extend(tags.iter().map(|(key, value)| (format!("{PREFIX}{key}"), value.clone())));
    }
}

/// Checks tags against the limits of S3.
pub(crate) fn check(tags: &Tags) -> Result<()> {
    let fits = |text: &str, chars_max| text.chars().count() <= chars_max && !text.contains(char::is_control);
    let is_valid =
        tags.len() <= 10 && tags.iter().all(|(key, value)| !key.is_empty() && fits(key, 128) && fits(value, 256));
    is_valid.then_some(()).ok_or(Error::InvalidTag)
}
