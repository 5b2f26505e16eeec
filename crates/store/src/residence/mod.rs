//! A region's part in a change of a tenant's regions: it copies the tenant, serves it, or erases it.
//!
//! The leader of the tenant's group compares the topology with the region's [`TenantPresence`], and takes the next step
//! ([`run`]). The coordinator of the change only raises barriers and polls the progress ([`InspectTenant`]).

mod compare;
mod copy;
mod report;
mod task;

pub use compare::compare;
pub use report::{Inspect, Measure, Order, Report, State};
pub use task::run;

use machine::regions::residence::{RegionRole, TenantPresence};
use model::TenantId;
use replica::Node;
use replica::call::CallRegistry;
use std::sync::Arc;

/// Registers the handlers of the requests of other nodes.
pub fn register(calls: &mut CallRegistry, node: &Arc<Node>) {
    calls.register(node, copy::serve);
    calls.register(node, copy::serve_many);
    calls.register(node, compare::serve);
    calls.register(node, report::serve);
    calls.register(node, report::measure);
    crate::replication::fence::register(calls, node);
}

/// Returns whether this region copies a tenant, so that rows may still arrive which their source has purged since.
pub(crate) fn is_filling(node: &Node, tenant: TenantId) -> bool {
    let is_moved = node.known_topology.with(|topology| topology.residences.contains_key(&tenant));
    is_moved
        && matches!(
            node.tenant_group(tenant).machine.presence(tenant),
            Ok(Some(TenantPresence { role: RegionRole::Filling(_), .. })) | Err(_)
        )
}
