//! Raises a fence in all regions of a tenant, in two steps: each region commits the fence and returns the changes that
//! preceded it; then each confirms that it has those changes of all the others.
//!
//! Invariant: a region counts as confirmed only once it has committed the fence, and has applied every change that the
//! other responding regions made before theirs.

use super::home::{self, ForwardError};
use futures::future::join_all;
use machine::command::{Command, Outcome};
use machine::retention::fence::Fence;
use model::{RegionId, Tenant, TenantId, VersionVector};
use replica::Node;
use replica::call::{Call, CallRegistry};
use serde::{Deserialize, Serialize};
use std::sync::Arc;
use std::time::Duration;
use transport::Peer;

/// The time that the regions have for each of the two steps.
const STEP_TIMEOUT: Duration = Duration::from_secs(3);
const RETRY_INTERVAL: Duration = Duration::from_millis(200);

/// Asks a node of this region that has the tenant to raise a fence, once it has the changes `seen`.
#[derive(Serialize, Deserialize)]
struct RaiseFence {
    fence: Command,
    seen: VersionVector,
}

impl Call for RaiseFence {
    const NAME: &'static str = "fence.raise";
    type Response = Result<Outcome, ForwardError>;
}

pub(crate) fn register(calls: &mut CallRegistry, node: &Arc<Node>) {
    calls.register(node, handle_raise_fence);
}

async fn handle_raise_fence(
    node: Arc<Node>,
    _: Peer,
    RaiseFence { fence, seen }: RaiseFence,
) -> Option<Result<Outcome, ForwardError>> {
    if !matches!(fence, Command::Fence(..)) || !node.serves(fence.tenant()) {
        return None;
    }
    Some(home::execute(&node, fence, &seen).await)
}

/// Raises a fence in all regions of a tenant. Returns the regions that have not confirmed it in time.
pub async fn raise(node: &Node, tenant: &Tenant, fence: Fence) -> Vec<RegionId> {
    let is_expiry = matches!(fence, Fence::Expiry(..));
    let mut pending = tenant.allowed_regions.clone();
    add_new_regions(node, tenant.id, is_expiry, &mut pending);
    let command = Command::Fence(tenant.id, fence);
    let mut raised = send_to_all(node, &pending, &command, &VersionVector::new()).await;
    if raised.len() > 1 {
        let regions = raised.iter().map(|(region, _)| *region).collect::<Vec<_>>();
        let mut preceding_changes = VersionVector::new();
        raised.iter().for_each(|(_, changes)| preceding_changes.join(changes));
        raised = send_to_all(node, &regions, &command, &preceding_changes).await;
    }
    add_new_regions(node, tenant.id, is_expiry, &mut pending);
    pending.retain(|region| raised.iter().all(|(confirmed, _)| confirmed != region));
    pending
}

/// Adds the tenant's current regions to `regions`. Those that are still copying the tenant need only expiry fences:
/// they learn all other decisions from the control plane before they take writes.
fn add_new_regions(node: &Node, tenant: TenantId, is_expiry: bool, regions: &mut Vec<RegionId>) {
    let control = node.control();
    let Some((tenant_info, residence)) = control.tenants.get(&tenant).zip(control.topology.residences.get(&tenant))
    else {
        return;
    };
    for region in tenant_info.allowed_regions.iter().chain(residence.filling.iter().filter(|_| is_expiry)) {
        if !regions.contains(region) {
            regions.push(*region);
        }
    }
}

async fn raise_locally(node: &Node, fence: Command, seen: &VersionVector) -> Result<Outcome, ForwardError> {
    let tenant = fence.tenant();
    if node.serves(tenant) {
        return home::execute(node, fence, seen).await;
    }
    let request = RaiseFence { fence, seen: seen.clone() };
    node.call_holder(node.tenant_group_id(tenant), &request).await.unwrap_or(Err(ForwardError::Unreachable))
}

/// Returns the regions that have the fence and the changes `seen`, each with its own changes before the fence.
async fn send_to_all(
    node: &Node,
    regions: &[RegionId],
    command: &Command,
    seen: &VersionVector,
) -> Vec<(RegionId, VersionVector)> {
    let send = async |region: RegionId| {
        loop {
            let outcome = match region == node.region.id {
                true => raise_locally(node, command.clone(), seen).await,
                false => home::forward(node, region, command.clone(), seen.clone()).await.map(|(_, outcome)| outcome),
            };
            if let Ok(Outcome::FenceRaised(changes)) = outcome {
                return (region, changes);
            }
            tokio::time::sleep(RETRY_INTERVAL).await;
        }
    };
    let responses = join_all(regions.iter().map(|region| tokio::time::timeout(STEP_TIMEOUT, send(*region)))).await;
    responses.into_iter().flatten().collect()
}
