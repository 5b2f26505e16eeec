//! The tags of a version. They are among its stored headers, where searches and erasures find them.

use super::buckets::Bucket;
use super::listen::{resolve, with_content};
use crate::Recordings;
use crate::error::{Error, Result};
use crate::lifecycle::home::{self, Act};
use crate::row::{Metadata, Version};
use api::types::Who;
use identity::Action;
use std::collections::BTreeMap;

/// The beginning of a tag's name among the headers. No real header has a colon.
pub(super) const PREFIX: &str = "tag:";

pub type Tags = BTreeMap<String, String>;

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

/// The limits are those of S3.
pub(super) fn check(tags: &Tags) -> Result<()> {
    let fits = |text: &str, most| text.chars().count() <= most && !text.contains(char::is_control);
    let is_valid =
        tags.len() <= 10 && tags.iter().all(|(key, value)| !key.is_empty() && fits(key, 128) && fits(value, 256));
    is_valid.then_some(()).ok_or(Error::InvalidTag)
}

impl Recordings {
    /// Replaces the tags of a version, by its id or else the current one, and returns it as it was.
    pub async fn tag(
        &self,
        who: &Who,
        bucket: &Bucket,
        (name, id): (&str, Option<&str>),
        tags: Tags,
    ) -> Result<Version> {
        check(&tags)?;
        self.require_upgraded()?;
        let rows = self.rows(bucket, Action::RecordWrite)?;
        let version = with_content(resolve(&rows, name, id).await?, id.is_some())?;
        if rows.restricts(&version) {
            return Err(rows.refusal(who, version.id).await);
        }
        let draft = self.draft(who, audit::Action::RecordingTag, &rows, &version.id.to_string());
        home::decide(&rows, Act::Tag(version.id, tags), draft).await.map(|_| version)
    }
}
