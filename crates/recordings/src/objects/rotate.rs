//! Rotates a tenant's key of recordings. The client repeats its request until all buckets are rewrapped.

use crate::Recordings;
use crate::error::{Error, Result};
use crate::keys::TenantKey;
use crate::lifecycle::home::{self, HomeCommand};
use crate::rows::{BucketRows, RowWrite, contention_error};
use api::types::Requester;
use identity::Action;
use machine::draft::AuditDraft;
use std::sync::Arc;

impl Recordings {
    /// Creates a new key, or resumes rewrapping at a position `BUCKET:KEY`. Returns the next position.
    pub async fn rotate_key(&self, requester: &Requester, position: Option<&str>) -> Result<Option<String>> {
        let tenant = self.session_tenant(requester).await?;
        let resource = format!("tenants/{}/recording-key", tenant.name);
        self.node.authorize(requester, Action::BucketManage, tenant.id, &resource).await?;
        self.node.check_residency(&tenant)?;
        let parsed =
            position.unwrap_or("0:").split_once(':').and_then(|(bucket, key)| Some((bucket.parse::<u32>().ok()?, key)));
        let (first_bucket, after) =
            parsed.ok_or_else(|| Error::Invalid("`resume` must be that of the last response".into()))?;
        let mut buckets = tenant.tables.iter().filter(|table| table.is_bucket() && table.id.get() >= first_bucket);
        let Some(bucket) = buckets.next() else { return position.map(|_| None).ok_or(Error::NoSuchBucket) };
        let rows = BucketRows::new(&self.node, Arc::clone(&tenant), bucket.id);
        self.node.require_data(Action::RecordWrite, &tenant, bucket.id)?;
        let draft = AuditDraft {
            resource: Some(resource),
            ..self.node.caller_draft(requester, audit::Action::RecordingKeyRotate)
        };
        if position.is_none() {
            let write = RowWrite {
                ops: vec![TenantKey::rotation_op(&rows).await?],
                drafts: vec![draft],
                ..RowWrite::default()
            };
            rows.write(write).await?.ok_or_else(contention_error)?;
            return Ok(Some("0:".into()));
        }
        self.node.audit_view(requester, draft.resource.as_deref().unwrap_or_default()).await?;
        let after = (bucket.id.get() == first_bucket && !after.is_empty()).then(|| after.to_owned());
        Ok(match home::run_at_home(&rows, HomeCommand::Rewrap(after), draft).await?.next {
            Some(key) => Some(format!("{}:{key}", bucket.id.get())),
            None => buckets.next().map(|next| format!("{}:", next.id.get())),
        })
    }
}
