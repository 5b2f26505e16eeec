//! The state of all data groups of the region, also of those that the observing node does not hold.

use model::{GroupId, RegionId};
use replica::Node;
use replica::call::{Call, CallRegistry};
use serde::{Deserialize, Serialize};
use std::sync::Arc;
use transport::Peer;

/// A group, as one of its replicas sees it.
#[derive(Serialize, Deserialize)]
pub(super) struct GroupHealth {
    pub has_leader: bool,
    /// The age of the oldest change that each other region has not made durable.
    pub exposed_ms: Vec<(RegionId, u64)>,
}

#[derive(Serialize, Deserialize)]
struct GroupHealthRequest(GroupId);

impl Call for GroupHealthRequest {
    const NAME: &'static str = "controls.group";
    type Response = GroupHealth;
}

/// Registers the handler of other nodes' requests.
pub fn register_calls(calls: &mut CallRegistry, node: &Arc<Node>) {
    calls.register(node, |node, _: Peer, GroupHealthRequest(group)| async move { local_health(&node, group) });
}

/// Returns the state of each group, or `None` for one of which no replica responds.
pub(super) async fn collect_health(node: &Node) -> Vec<(GroupId, Option<GroupHealth>)> {
    let groups: Vec<GroupId> = node.data_groups.keys().copied().collect();
    let mut results = Vec::new();
    for group in groups {
        let health = match local_health(node, group) {
            Some(health) => Some(health),
            None => node.call_other_holder(group, &GroupHealthRequest(group)).await.ok(),
        };
        results.push((group, health));
    }
    results
}

fn local_health(node: &Node, group: GroupId) -> Option<GroupHealth> {
    node.read_held(group, |data| GroupHealth {
        has_leader: data.group.has_live_leader(),
        exposed_ms: node.replication_lag_ms(data),
    })
}
