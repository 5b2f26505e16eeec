//! Changes the tags and the subjects of a version in place. Searches and erasures find it by both.

use super::buckets::Bucket;
use super::listen::{require_content, resolve_version};
use crate::Recordings;
use crate::error::{Error, Result};
use crate::lifecycle::home::{self, HomeCommand};
use crate::metadata::check_metadata;
use crate::row::Version;
use crate::tags::{Tags, check};
use api::types::Requester;
use identity::Action;
use machine::compat::since;
use replica::control::UPGRADE_REQUIRED;

impl Recordings {
    /// Replaces the tags of a version, by its id or else the current one, and returns it as it was.
    pub async fn set_tags(
        &self,
        requester: &Requester,
        bucket: &Bucket,
        (name, id): (&str, Option<&str>),
        tags: Tags,
    ) -> Result<Version> {
        check(&tags)?;
        let rows = self.bucket_rows(bucket, Action::RecordWrite)?;
        let version = require_content(resolve_version(&rows, name, id).await?, id.is_some())?;
        if rows.is_restricted(&version) {
            return Err(rows.deny_restricted(requester, version.id).await);
        }
        let draft = self.audit_draft(requester, audit::Action::RecordingTag, &rows, &version.id.to_string());
        home::run_at_home(&rows, HomeCommand::SetTags(version.id, tags), draft).await.map(|_| version)
    }

    /// Adds subjects to a version. None can be removed, or a writer could hide a recording from an erasure.
    pub async fn add_subjects(
        &self,
        requester: &Requester,
        bucket: &Bucket,
        (name, id): (&str, Option<&str>),
        subjects: Vec<String>,
    ) -> Result<()> {
        if self.node.control().feature_version < since::ADDED_SUBJECTS {
            return Err(Error::InvalidBucketState(UPGRADE_REQUIRED.into()));
        }
        let rows = self.bucket_rows(bucket, Action::RecordWrite)?;
        let version = require_content(resolve_version(&rows, name, id).await?, id.is_some())?;
        if rows.is_restricted(&version) {
            return Err(rows.deny_restricted(requester, version.id).await);
        }
        // The home region checks again, but could only report a generic failure to another region.
        let mut metadata = version.content().map(|content| content.metadata.clone()).unwrap_or_default();
        metadata.add_subjects(&subjects);
        check_metadata(&metadata)?;
        let draft = self.audit_draft(requester, audit::Action::RecordingTag, &rows, &version.id.to_string());
        home::run_at_home(&rows, HomeCommand::AddSubjects(version.id, subjects), draft).await.map(drop)
    }
}
