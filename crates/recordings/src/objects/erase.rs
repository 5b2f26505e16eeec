//! The part of recordings in the requests of retention, of erasure and of data subjects.

use crate::Recordings;
use crate::lifecycle::home::{self, Act};
use crate::lifecycle::withdraw::matching;
use crate::row::Row;
use crate::rows::Rows;
use api::ApiResult;
use machine::draft::AuditDraft;
use machine::retention::fence::Fence;
use model::{TableId, Tenant};
use std::sync::Arc;
use store::replication::fence;
use store::retention::{Buckets, Located, Wanted, Withdrawn};

/// The number of versions that a search reads at once.
const VERSIONS_AT_ONCE: usize = 100;

#[async_trait::async_trait]
impl Buckets for Recordings {
    async fn withdraw(
        &self,
        tenant: &Arc<Tenant>,
        bucket: TableId,
        wanted: Wanted,
        draft: AuditDraft,
    ) -> ApiResult<Withdrawn> {
        // This fence forbids nothing, but the home region has the others' earlier uploads once it is raised.
        let unreached = fence::raise(&self.node, tenant, Fence::Constraints(bucket, 0)).await;
        let rows = Rows::new(&self.node, Arc::clone(tenant), bucket);
        Ok(Withdrawn { unreached, ..home::decide(&rows, Act::Withdraw(wanted), draft).await?.withdrawn })
    }

    async fn is_locked(&self, tenant: &Arc<Tenant>, bucket: TableId) -> ApiResult<bool> {
        let rows = Rows::new(&self.node, Arc::clone(tenant), bucket);
        Ok(home::decide(&rows, Act::FindLock, AuditDraft::new(audit::Action::View)).await?.has_lock)
    }

    async fn locate(
        &self,
        tenant: &Arc<Tenant>,
        bucket: TableId,
        wanted: &Wanted,
        limit: usize,
    ) -> ApiResult<Vec<Located>> {
        let rows = Rows::new(&self.node, Arc::clone(tenant), bucket);
        let (ids, mut found) = (matching(&rows, wanted).await?, Vec::new());
        for some in ids.chunks(VERSIONS_AT_ONCE) {
            for stored in rows.get_all(some).await?.into_iter().flatten() {
                let Row::Version(version) = stored.row else { continue };
                let Some(size) = version.content().map(|content| content.size) else { continue };
                if found.len() == limit {
                    return Ok(found);
                }
                found.push(Located {
                    id: version.id.to_string(),
                    name: version.name,
                    size,
                    created_ms: version.created_ms,
                });
            }
        }
        Ok(found)
    }
}
