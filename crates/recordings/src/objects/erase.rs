//! The part of recordings in the requests of retention and erasure.

use crate::Recordings;
use crate::lifecycle::home::{self, Act};
use crate::rows::Rows;
use api::ApiResult;
use machine::draft::AuditDraft;
use machine::fence::Fence;
use model::{TableId, Tenant};
use std::sync::Arc;
use store::replication::fence;
use store::retention::{Buckets, Wanted, Withdrawn};

#[async_trait::async_trait]
impl Buckets for Recordings {
    async fn withdraw(&self, tenant: &Arc<Tenant>, bucket: TableId, wanted: Wanted, draft: AuditDraft) -> ApiResult<Withdrawn> {
        // This fence forbids nothing, but the home region has the others' earlier uploads once it is raised.
        let unreached = fence::raise(&self.node, tenant, Fence::Constraints(bucket, 0)).await;
        let rows = Rows::new(&self.node, Arc::clone(tenant), bucket);
        Ok(Withdrawn { unreached, ..home::decide(&rows, Act::Withdraw(wanted), draft).await?.withdrawn })
    }

    async fn is_locked(&self, tenant: &Arc<Tenant>, bucket: TableId) -> ApiResult<bool> {
        let rows = Rows::new(&self.node, Arc::clone(tenant), bucket);
        Ok(home::decide(&rows, Act::FindLock, AuditDraft::new(audit::Action::View)).await?.has_lock)
    }
}
