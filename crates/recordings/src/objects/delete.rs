//! Deletions. One without a version id only adds a marker, which any region can do; the home region purges versions.

use super::buckets::Bucket;
use super::listen::resolve_version;
use super::put::{NewVersion, Precondition};
use crate::Recordings;
use crate::error::Result;
use crate::lifecycle::home::{self, HomeCommand};
use crate::metadata::check_name;
use crate::row::{Lock, VersionBody};
use crate::rows::{ATTEMPTS_MAX, RowWrite, contention_error};
use api::types::Requester;
use blobs::Id;
use identity::Action;
use machine::draft::AuditDraft;
use model::bucket::Versioning;

/// The result of a deletion.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct DeleteOutcome {
    /// The id in S3 of the marker that was added, or of the version that was purged.
    pub version_id: Option<String>,
    /// Whether that version is a delete marker.
    pub is_marker: bool,
}

impl Recordings {
    /// Hides the current version of a name. It is no error if there is none.
    pub async fn delete_object(&self, requester: &Requester, bucket: &Bucket, name: &str) -> Result<DeleteOutcome> {
        check_name(name)?;
        let rows = self.bucket_rows(bucket, Action::RecordDelete)?;
        let id = Id::generate(&*self.node.world.entropy);
        let is_marker = bucket.settings.versioning != Versioning::Off;
        // Another region's deletion is not enough: the home may purge it before it has the versions that it hides here.
        if !is_marker && resolve_version(&rows, name, None).await?.is_none() {
            let draft = self.audit_draft(requester, audit::Action::RecordingDelete, &rows, "*");
            self.node.write_audit(bucket.tenant.id, AuditDraft { refused: Some("not found".into()), ..draft }).await?;
            return Ok(DeleteOutcome::default());
        }
        for _ in 0..ATTEMPTS_MAX {
            let body = if is_marker { VersionBody::Marker } else { VersionBody::Deletion };
            let mut write = RowWrite::default();
            let new_version =
                NewVersion { id, name, body, lock: Lock::default(), precondition: &Precondition::Unconditional };
            let (marker, has_earlier) =
                self.add_version(requester, (bucket, &rows), new_version, None, &mut write).await?;
            if rows.write(write).await?.is_some() {
                self.queue_replaced(bucket, &marker, has_earlier);
                return Ok(DeleteOutcome { version_id: is_marker.then(|| marker.version_id()), is_marker });
            }
        }
        Err(contention_error())
    }

    /// Removes a version or a marker for good, unless a hold or a retention protects it. It is no error if it is gone.
    /// `bypass_governance` ignores a governance retention, and needs the permission `lock.bypass`.
    pub async fn purge_version(
        &self,
        requester: &Requester,
        bucket: &Bucket,
        name: &str,
        version_id: &str,
        bypass_governance: bool,
    ) -> Result<DeleteOutcome> {
        let rows = self.bucket_rows(bucket, Action::RecordDelete)?;
        let outcome = |is_marker| DeleteOutcome { version_id: Some(version_id.into()), is_marker };
        let Some(version) = resolve_version(&rows, name, Some(version_id)).await? else {
            let draft = self.audit_draft(requester, audit::Action::RecordingPurge, &rows, "*");
            self.node.write_audit(bucket.tenant.id, AuditDraft { refused: Some("not found".into()), ..draft }).await?;
            return Ok(outcome(false));
        };
        let command = HomeCommand::Purge {
            id: version.id,
            bypass_governance: bypass_governance && self.may_bypass_locks(requester),
        };
        home::run_at_home(&rows, command, self.audit_draft(requester, audit::Action::RecordingPurge, &rows, "*"))
            .await?;
        Ok(outcome(version.body == VersionBody::Marker))
    }
}
