//! Asks the regions of a tenant whether they enforce a new restriction.

use futures::future::join_all;
use model::Tenant;
use model::cluster::Region;
use replica::Node;
use replica::call::{Call, CallRegistry};
use serde::{Deserialize, Serialize};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, sleep};
use transport::Peer;

const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// Waits until the audit log of a node's control plane has this size.
#[derive(Serialize, Deserialize)]
struct ConfirmRequest(u64);

impl Call for ConfirmRequest {
    const NAME: &'static str = "subjects.confirm";
    const TIMEOUT: Duration = Duration::from_secs(3);
    const CROSSES_REGIONS: bool = true;
    type Response = ();
}

pub(super) fn register_calls(calls: &mut CallRegistry, node: &Arc<Node>) {
    calls.register(node, |node, _: Peer, ConfirmRequest(size)| async move {
        let deadline = Instant::now() + ConfirmRequest::TIMEOUT;
        while node.control.machine.audit_head().0 < size {
            (Instant::now() < deadline).then_some(())?;
            sleep(POLL_INTERVAL).await;
        }
        Some(())
    });
}

/// Returns the regions in which no majority has this node's control plane. A minority serves nothing by itself.
pub(super) async fn lagging_regions(node: &Node, tenant: &Tenant) -> Vec<String> {
    let cluster = node.cluster();
    let request = ConfirmRequest(node.control.machine.audit_head().0);
    let regions = cluster.regions.iter().filter(|region| tenant.allows_region(region.id));
    let pending: Vec<_> = regions.map(|region| name_if_lagging(node, region, &request)).collect();
    join_all(pending).await.into_iter().flatten().collect()
}

async fn name_if_lagging(node: &Node, region: &Region, request: &ConfirmRequest) -> Option<String> {
    let pending: Vec<_> = region.nodes.iter().map(|member| node.call(member.id, request)).collect();
    let confirmed = join_all(pending).await.into_iter().flatten().count();
    (2 * confirmed <= region.nodes.len()).then(|| region.name.clone())
}
