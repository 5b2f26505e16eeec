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
struct Confirm(u64);

impl Call for Confirm {
    const NAME: &'static str = "subjects.confirm";
    const TIMEOUT: Duration = Duration::from_secs(3);
    const CROSSES_REGIONS: bool = true;
    type Response = ();
}

pub(super) fn register(calls: &mut CallRegistry, node: &Arc<Node>) {
    calls.register(node, |node, _: Peer, Confirm(size)| async move {
        let until = Instant::now() + Confirm::TIMEOUT;
        while node.control.machine.audit_head().0 < size {
            (Instant::now() < until).then_some(())?;
            sleep(POLL_INTERVAL).await;
        }
        Some(())
    });
}

/// Returns the regions in which no majority has this node's control plane. A minority serves nothing by itself.
pub(super) async fn lagging_regions(node: &Node, tenant: &Tenant) -> Vec<String> {
    let cluster = node.cluster();
    let request = Confirm(node.control.machine.audit_head().0);
    let regions = cluster.regions.iter().filter(|region| tenant.allows_region(region.id));
    let asked: Vec<_> = regions.map(|region| lagging(node, region, &request)).collect();
    join_all(asked).await.into_iter().flatten().collect()
}

async fn lagging(node: &Node, region: &Region, request: &Confirm) -> Option<String> {
    let asked: Vec<_> = region.nodes.iter().map(|one| node.call(one.id, request)).collect();
    let confirmed = join_all(asked).await.into_iter().flatten().count();
    (2 * confirmed <= region.nodes.len()).then(|| region.name.clone())
}
