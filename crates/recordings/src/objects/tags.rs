//! Changes the tags and the subjects of a version in place. Searches and erasures find it by both.

use super::buckets::Bucket;
use super::listen::{resolve, with_content};
use crate::Recordings;
use crate::error::{Error, Result};
use crate::lifecycle::home::{self, Act};
use crate::metadata::check_metadata;
use crate::row::Version;
use crate::tags::{Tags, check};
use api::types::Requester;
use identity::Action;
use machine::compat::since;
use replica::control::UPGRADE_REQUIRED;

impl Recordings {
    /// Replaces the tags of a version, by its id or else the current one, and returns it as it was.
    pub async fn tag(
        &self,
        who: &Requester,
        bucket: &Bucket,
        (name, id): (&str, Option<&str>),
        tags: Tags,
    ) -> Result<Version> {
        check(&tags)?;
        let rows = self.rows(bucket, Action::RecordWrite)?;
        let version = with_content(resolve(&rows, name, id).await?, id.is_some())?;
        if rows.restricts(&version) {
            return Err(rows.refusal(who, version.id).await);
        }
        let draft = self.draft(who, audit::Action::RecordingTag, &rows, &version.id.to_string());
        home::decide(&rows, Act::Tag(version.id, tags), draft).await.map(|_| version)
    }

    /// Adds subjects to a version. None can be removed, or a writer could hide a recording from an erasure.
    pub async fn add_subjects(
        &self,
        who: &Requester,
        bucket: &Bucket,
        (name, id): (&str, Option<&str>),
        subjects: Vec<String>,
    ) -> Result<()> {
        if self.node.control().feature_version < since::ADDED_SUBJECTS {
            return Err(Error::BucketState(UPGRADE_REQUIRED.into()));
        }
        let rows = self.rows(bucket, Action::RecordWrite)?;
        let version = with_content(resolve(&rows, name, id).await?, id.is_some())?;
        if rows.restricts(&version) {
            return Err(rows.refusal(who, version.id).await);
        }
        // The home region checks again, but could only report a generic failure to another region.
        let mut metadata = version.content().map(|content| content.metadata.clone()).unwrap_or_default();
        metadata.add_subjects(&subjects);
        check_metadata(&metadata)?;
        let draft = self.draft(who, audit::Action::RecordingTag, &rows, &version.id.to_string());
        home::decide(&rows, Act::AddSubjects(version.id, subjects), draft).await.map(drop)
    }
}
