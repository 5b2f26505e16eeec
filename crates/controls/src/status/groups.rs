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
    pub is_led: bool,
    /// The age of the oldest change that each other region has not made durable.
    pub exposed_ms: Vec<(RegionId, u64)>,
}

#[derive(Serialize, Deserialize)]
struct ReadHealth(GroupId);

impl Call for ReadHealth {
    const NAME: &'static str = "controls.group";
    type Response = GroupHealth;
}

/// Registers the handler of other nodes' requests.
pub fn register(calls: &mut CallRegistry, node: &Arc<Node>) {
    calls.register(node, |node, _: Peer, ReadHealth(group)| async move { own(&node, group) });
}

/// Returns the state of each group, or `None` for one of which no replica responds.
pub(super) async fn all(node: &Node) -> Vec<(GroupId, Option<GroupHealth>)> {
    let groups: Vec<GroupId> = node.data_groups.keys().copied().collect();
    let mut found = Vec::new();
    for group in groups {
        let health = match own(node, group) {
            Some(health) => Some(health),
            None => node.call_other_holder(group, &ReadHealth(group)).await.ok(),
        };
        found.push((group, health));
    }
    found
}

fn own(node: &Node, group: GroupId) -> Option<GroupHealth> {
    node.read_held(group, |data| GroupHealth {
        is_led: data.group.has_live_leader(),
        exposed_ms: node.replication_lag_ms(data),
    })
}
