//! The common parts of queries in SQL and exports: long reads of one snapshot, at a low priority.

use super::Records;
use api::ApiResult;
use api::relay::Place;
use api::types::Who;
use machine::compat::since;
use machine::control::erasure::Subject;
use machine::draft::AuditDraft;
use machine::reader::Reader;
use model::{TableId, Tenant, TenantId};
use replica::Node;
use replica::auth::authorize::Target;
use replica::problems::internal;
use replica::wait::reach;
use tokio::runtime::{Handle, RuntimeFlavor};

/// The facts that must stay as they are for as long as a snapshot is read. Otherwise it could show erased records.
#[derive(Clone, PartialEq, Eq)]
pub(super) struct Standing {
    /// Differs after each move or deletion of the tenant's data on this node.
    place: Option<(u16, u64, u64)>,
    /// The erasures in the tables, each with whether this region has finished it.
    erasures: Vec<(u64, bool)>,
}

impl Standing {
    pub(super) fn of(node: &Node, tenant: TenantId, tables: &[TableId]) -> Self {
        let place = if let Place::Here { version, .. } = node.place(tenant) { Some(version) } else { None };
        let concerns = |subject: &Subject| match subject {
            Subject::Tenant => true,
            Subject::Records(records) => tables.iter().any(|table| records.contains_key(table)),
        };
        let control = node.control();
        let erasures = control.erasures.iter().filter(|(_, one)| one.tenant == tenant && concerns(&one.subject));
        Self { place, erasures: erasures.map(|(id, one)| (*id, one.regions.contains_key(&node.region.id))).collect() }
    }
}

impl Records {
    /// Returns a snapshot with the changes in `token` and all writes that this region has acknowledged. `resource` is
    /// for the audit entry that takes the place of a read index while there is none.
    pub(super) async fn report_snapshot(
        &self,
        who: &Who,
        tenant: &Tenant,
        token: Option<&str>,
        resource: String,
    ) -> ApiResult<Reader> {
        self.catch_up(tenant.id, token).await?;
        let data = self.node.data_of(tenant.id);
        match if self.node.edition() >= since::READ_INDEX { data.group.read_index().await } else { None } {
            Some(index) => reach(data, index).await?,
            None => {
                let draft = self.read_draft(who, audit::Action::RecordQuery, resource, &[]);
                self.audit_and_sync(tenant.id, draft).await?;
            }
        }
        let reader = self.reader(tenant.id)?;
        // The region may have handed the tenant over, or begun to erase it, while the read waited.
        self.node.resident(tenant)?;
        Ok(reader)
    }

    /// Audits a read of a table. The response may be sent when this returns.
    pub(super) async fn audit_report(&self, target: &Target, draft: AuditDraft) -> ApiResult<()> {
        if self.node.edition() >= since::READ_INDEX {
            self.node.record_read(target.tenant.id, target.table.id, draft).await
        } else {
            self.node.record(target.tenant.id, draft).await
        }
    }

    /// Runs blocking work on a thread of low priority, which a program that it starts inherits. In the simulator it
    /// runs inline, to stay deterministic.
    pub(super) async fn in_background<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> ApiResult<T> {
        if Handle::current().runtime_flavor() == RuntimeFlavor::CurrentThread {
            return Ok(work());
        }
        self.node.world.background.spawn_blocking(work).await.map_err(|error| internal("a report ended", &error))
    }
}

/// Copies a target for another thread.
pub(super) fn copy_target(target: &Target) -> Target {
    let Target { tenant, table, mask, details } = target;
    Target { tenant: tenant.clone(), table: table.clone(), mask: mask.clone(), details: details.clone() }
}
