//! The tags of a version. They are among its stored headers, where searches and erasures find them.

use super::buckets::Bucket;
use super::listen::{resolve, with_content};
use crate::Recordings;
use crate::error::Result;
use crate::lifecycle::home::{self, Act};
use crate::row::Version;
use crate::tags::{Tags, check};
use api::types::Who;
use identity::Action;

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
