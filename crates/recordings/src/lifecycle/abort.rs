//! Aborts the open multipart uploads that an erasure covers.
//!
//! Invariant: an upload is aborted in the region that started it, where a completion could otherwise give it a lock
//! meanwhile. The home region takes over only if the tenant has left that region.

use super::purge;
use crate::error::Result;
use crate::row::{Kind, Row};
use crate::rows::Rows;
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
struct Abort {
    tenant: TenantId,
    bucket: TableId,
    id: Id,
    draft: AuditDraft,
}

impl Call for Abort {
    const NAME: &'static str = "recordings.abort";
    const CROSSES_REGIONS: bool = true;
    type Response = ();
}

pub(crate) fn register(calls: &mut CallRegistry, node: &Arc<Node>) {
    calls.register(node, |node, peer: Peer, Abort { tenant, bucket, id, draft }| async move {
        let rows = Rows::of(&node, tenant, bucket).filter(|rows| rows.tenant.allows_region(peer.region))?;
        purge::abort(&rows, &rows.get(id).await.ok()??, draft).await.ok().map(drop)
    });
}

/// Tries to abort each selected upload, and returns their ids. Their rows show the outcome.
pub(crate) async fn wanted(rows: &Rows<'_>, wanted: &RecordingSelector, draft: &AuditDraft) -> Result<Vec<String>> {
    let node = rows.node;
    let mut scan = rows.scan(Kind::Upload.with_prefix(""));
    let mut ids = Vec::new();
    while let Some(Row::Upload(upload)) = scan.next().await?.map(|stored| stored.row) {
        let key = upload.id.to_string();
        let matches =
            wanted.names.contains(&upload.name) || upload.metadata.subjects().any(|one| wanted.subjects.contains(one));
        if wanted.versions.contains(&key) || matches && !rows.restricts_upload(upload.id) {
            let region = if rows.tenant.allows_region(upload.region) {
                upload.region
            } else {
                home::home_region(node, &rows.tenant)
            };
            let draft = AuditDraft { resource: Some(rows.resource(&key)), ..draft.clone() };
            let request = Abort { tenant: rows.tenant.id, bucket: rows.table, id: upload.id, draft };
            node.call_region(region, node.tenant_group_id(request.tenant), &request).await;
            ids.push(key);
        }
    }
    Ok(ids)
}
