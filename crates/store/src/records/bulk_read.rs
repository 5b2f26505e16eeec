//! The common parts of SQL queries and exports: long reads of one snapshot, at a low priority.

use super::Records;
use api::ApiResult;
use api::types::Requester;
use machine::reads::reader::PartitionReader;
use model::Tenant;
use replica::auth::authorize::AuthorizedTable;
use replica::problems::internal_problem;
use replica::wait::wait_for_index;
use tokio::runtime::{Handle, RuntimeFlavor};

impl Records {
    /// Returns a snapshot with the changes in `token` and all writes that this region has acknowledged. `resource` is
    /// for the audit entry that takes the place of a read index while there is none.
    pub(super) async fn bulk_read_snapshot(
        &self,
        requester: &Requester,
        tenant: &Tenant,
        token: Option<&str>,
        resource: String,
    ) -> ApiResult<PartitionReader> {
        self.catch_up(tenant.id, token).await?;
        let data = self.node.tenant_group(tenant.id);
        match data.group.read_index().await {
            Some(index) => wait_for_index(data, index).await?,
            None => {
                let draft = self.read_draft(requester, audit::Action::RecordQuery, resource, &[]);
                self.audit_and_sync(tenant.id, draft).await?;
            }
        }
        let reader = self.reader(tenant.id)?;
        // The region may have handed the tenant over, or begun to erase it, while the read waited.
        self.node.check_residency(tenant)?;
        Ok(reader)
    }

    /// Runs blocking work on a thread of low priority; a child process that it starts inherits the priority. In the
    /// simulator it runs inline, to stay deterministic.
    pub(super) async fn run_low_priority<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> ApiResult<T> {
        if Handle::current().runtime_flavor() == RuntimeFlavor::CurrentThread {
            return Ok(work());
        }
        self.node
            .world
            .background
            .spawn_blocking(work)
            .await
            .map_err(|error| internal_problem("a bulk read failed", &error))
    }
}

/// Copies a target for another thread.
pub(super) fn clone_target(target: &AuthorizedTable) -> AuthorizedTable {
    let AuthorizedTable { tenant, table, mask, details, restricted, control } = target;
    AuthorizedTable {
        tenant: tenant.clone(),
        table: table.clone(),
        mask: mask.clone(),
        details: details.clone(),
        restricted: restricted.clone(),
        control: control.clone(),
    }
}
