//! Aborts the open multipart uploads that an erasure covers.
//!
//! Invariant: an upload is aborted in the region that started it, where a completion could otherwise give it a lock
//! meanwhile. The home region takes over only if the tenant has left that region.

use super::purge;
use crate::error::Result;
use crate::row::{Row, RowKind};
use crate::rows::BucketRows;
use blobs::Id;
use machine::draft::AuditDraft;
use model::{TableId, TenantId};
use replica::Node;
use replica::call::{Call, CallRegistry};
use serde::{Deserialize, Serialize};
use std::sync::Arc;
use store::replication::home;
use store::retention::RecordingSelector;
use transport::Peer;

#[derive(Serialize, Deserialize)]
struct AbortUpload {
    tenant: TenantId,
    bucket: TableId,
    id: Id,
    draft: AuditDraft,
}

impl Call for AbortUpload {
    const NAME: &'static str = "recordings.abort";
    const CROSSES_REGIONS: bool = true;
    type Response = ();
}

pub(crate) fn register(calls: &mut CallRegistry, node: &Arc<Node>) {
    calls.register(node, |node, peer: Peer, AbortUpload { tenant, bucket, id, draft }| async move {
        let rows =
            BucketRows::for_tenant_id(&node, tenant, bucket).filter(|rows| rows.tenant.allows_region(peer.region))?;
        purge::abort_upload(&rows, &rows.get(id).await.ok()??, draft).await.ok().map(drop)
    });
}

/// Tries to abort each selected upload, and returns their ids. Their rows show the outcome.
pub(crate) async fn abort_matching(
    rows: &BucketRows<'_>,
    selection: &RecordingSelector,
    draft: &AuditDraft,
) -> Result<Vec<String>> {
    let node = rows.node;
    let mut scan = rows.scan(RowKind::Upload.prefix_span(""));
    let mut ids = Vec::new();
    while let Some(Row::Upload(upload)) = scan.next().await?.map(|stored| stored.row) {
        let key = upload.id.to_string();
        let matches = selection.names.contains(&upload.name)
            || upload.metadata.subjects().any(|subject| selection.subjects.contains(subject));
        if selection.versions.contains(&key) || matches && !rows.is_upload_restricted(upload.id) {
            let region = if rows.tenant.allows_region(upload.region) {
                upload.region
            } else {
                home::home_region(node, &rows.tenant)
            };
            let draft = AuditDraft { resource: Some(rows.audit_resource(&key)), ..draft.clone() };
            let request = AbortUpload { tenant: rows.tenant.id, bucket: rows.table, id: upload.id, draft };
            node.call_region(region, node.tenant_group_id(request.tenant), &request).await;
            ids.push(key);
        }
    }
    Ok(ids)
}
