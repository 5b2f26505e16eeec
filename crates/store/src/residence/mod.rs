//! A region's part in a change of a tenant's regions: it copies the tenant, serves it, or erases it.
//!
//! The leader of the tenant's group compares the topology with the region's [`TenantPresence`], and takes the next step
//! ([`run`]). The coordinator of the change only raises barriers and polls the progress ([`InspectTenant`]).

mod compare;
mod copy;
mod report;
mod task;

pub use compare::compare_tenant;
pub use report::{CoordinatorStep, GetTenantSize, InspectTenant, ResidenceReport, ResidenceState};
pub use task::run;

use machine::regions::residence::{RegionRole, TenantPresence};
use model::TenantId;
use replica::Node;
use replica::call::CallRegistry;
use std::sync::Arc;

/// Registers the handlers of the requests of other nodes.
pub fn register(calls: &mut CallRegistry, node: &Arc<Node>) {
    calls.register(node, copy::handle_fetch_piece);
    calls.register(node, copy::handle_fetch_pieces);
    calls.register(node, compare::handle_get_hashes);
    calls.register(node, report::handle_inspect);
    calls.register(node, report::handle_get_size);
    crate::replication::fence::register(calls, node);
}

/// Returns whether this region copies a tenant, so that rows may still arrive which their source has purged since.
pub(crate) fn is_filling(node: &Node, tenant: TenantId) -> bool {
    let has_moved = node.known_topology.with(|topology| topology.residences.contains_key(&tenant));
    has_moved
        && matches!(
            node.tenant_group(tenant).machine.presence(tenant),
            Ok(Some(TenantPresence { role: RegionRole::Filling(_), .. })) | Err(_)
        )
}
