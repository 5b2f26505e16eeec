//! Checks that all nodes have applied an erasure. An erasure ends once a majority has, and the other nodes still have
//! the data until they catch up.
//!
//! Invariant: a node that does not respond counts as lagging.

use futures::future::join_all;
use machine::control::erasure::Erasure;
use replica::Node;
use replica::call::{Call, CallRegistry};
use replica::wait::wait_caught_up;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

/// Asks whether all replicas on a node have applied what their groups had committed before the request.
#[derive(Serialize, Deserialize)]
struct IsCurrent;

impl Call for IsCurrent {
    const NAME: &'static str = "erasure.is_current";
    const TIMEOUT: Duration = Duration::from_secs(2);
    const CROSSES_REGIONS: bool = true;
    type Response = bool;
}

/// Registers the handler of the requests of other nodes.
pub(super) fn register(calls: &mut CallRegistry, node: &Arc<Node>) {
    calls.register(node, |node, _, IsCurrent| async move {
        // Also replicas that wait for their deletion, and those of groups that the tenant has left.
        let groups = node.data_groups.values().map(|data| &data.group).chain([&node.control.group]);
        let stored = groups.filter(|group| group.status().last_log_index.is_some());
        Some(join_all(stored.map(wait_caught_up)).await.into_iter().all(|is_current| is_current))
    });
}

/// Describes the nodes that may not have applied erasures which have ended. After a move, their regions differ.
pub(super) async fn lagging_nodes(node: &Node, erasures: &[(u64, &Erasure)]) -> BTreeSet<String> {
    let topology = node.topology();
    let check_node = |id| async move {
        let reason = match node.call(id, &IsCurrent).await {
            Ok(true) => return None,
            Ok(false) => "has not caught up",
            Err(_) => "does not respond: start it, or remove it",
        };
        Some(format!("the disk of node {}, which {reason}", node.node_name(id)))
    };
    let regions: BTreeSet<_> = erasures.iter().flat_map(|(_, erasure)| erasure.regions.keys().copied()).collect();
    let nodes = regions.into_iter().flat_map(|region| topology.nodes_in(region));
    join_all(nodes.map(check_node)).await.into_iter().flatten().collect()
}
