//! Deletions. One without a version id only adds a marker, which any region can do; the home region purges versions.

use super::buckets::Bucket;
use super::listen::resolve;
use super::put::{Addition, Precondition};
use crate::Recordings;
use crate::error::Result;
use crate::lifecycle::home::{self, Act};
use crate::metadata::check_name;
use crate::row::{Body, Lock};
use crate::rows::{ATTEMPTS_MAX, Write, contended};
use api::types::Requester;
use blobs::Id;
use identity::Action;
use machine::draft::AuditDraft;
use model::bucket::Versioning;

/// The result of a deletion.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Deleted {
    /// The id in S3 of the marker that was added, or of the version that was purged.
    pub version_id: Option<String>,
    /// Whether that version is a delete marker.
    pub is_marker: bool,
}

impl Recordings {
    /// Hides the current version of a name. It is no error if there is none.
    pub async fn delete(&self, who: &Requester, bucket: &Bucket, name: &str) -> Result<Deleted> {
        check_name(name)?;
        let rows = self.rows(bucket, Action::RecordDelete)?;
        let id = Id::generate(&*self.node.world.entropy);
        let is_marker = bucket.settings.versioning != Versioning::Off;
        // Another region's deletion is not enough: the home may purge it before it has the versions that it hides here.
        if !is_marker && resolve(&rows, name, None).await?.is_none() {
            let draft = self.draft(who, audit::Action::RecordingDelete, &rows, "*");
            self.node.write_audit(bucket.tenant.id, AuditDraft { refused: Some("not found".into()), ..draft }).await?;
            return Ok(Deleted::default());
        }
        for _ in 0..ATTEMPTS_MAX {
            let body = if is_marker { Body::Marker } else { Body::Deletion };
            let mut write = Write::default();
            let addition = Addition { id, name, body, lock: Lock::default(), precondition: &Precondition::Nothing };
            let (marker, replaces) = self.add_version(who, (bucket, &rows), addition, None, &mut write).await?;
            if rows.write(write).await?.is_some() {
                self.note_replaced(bucket, &marker, replaces);
                return Ok(Deleted { version_id: is_marker.then(|| marker.version_id()), is_marker });
            }
        }
        Err(contended())
    }

    /// Removes a version or a marker for good, unless a hold or a retention protects it. It is no error if it is gone.
    /// `bypass_governance` ignores a governance retention, and needs the permission `lock.bypass`.
    pub async fn purge(
        &self,
        who: &Requester,
        bucket: &Bucket,
        name: &str,
        version_id: &str,
        bypasses: bool,
    ) -> Result<Deleted> {
        let rows = self.rows(bucket, Action::RecordDelete)?;
        let deleted = |is_marker| Deleted { version_id: Some(version_id.into()), is_marker };
        let Some(version) = resolve(&rows, name, Some(version_id)).await? else {
            let draft = self.draft(who, audit::Action::RecordingPurge, &rows, "*");
            self.node.write_audit(bucket.tenant.id, AuditDraft { refused: Some("not found".into()), ..draft }).await?;
            return Ok(deleted(false));
        };
        let act = Act::Purge { id: version.id, bypasses: bypasses && self.may_unlock(who) };
        home::decide(&rows, act, self.draft(who, audit::Action::RecordingPurge, &rows, "*")).await?;
        Ok(deleted(version.body == Body::Marker))
    }
}
