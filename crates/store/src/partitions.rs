//! Moves partitions between the groups of this region until each is in the group that the topology assigns it to.
//!
//! The leader of a partition's group copies it and hands it over (`mover`), and any leader finishes a move that another
//! has abandoned (`recover`).
//!
//! Invariant: these tasks only drive progress. The protocol in [`machine::partitions`] keeps a partition open in at
//! most one group, whatever they do.

mod durable;
mod mover;
mod propose;
mod recover;

pub(crate) use durable::wait_durable;

use model::PartitionId;
use replica::Node;
use replica::call::CallRegistry;
use std::sync::Arc;

/// Registers the handlers of the requests of other nodes.
pub fn register(calls: &mut CallRegistry, node: &Arc<Node>) {
    mover::register(calls, node);
    durable::register(calls, node);
}

/// Runs until the node stops.
pub async fn run(node: Arc<Node>) {
    let recovery = node.data_groups.run_each(|group| recover::run(&node, &node.data_groups[&group]));
    futures::future::join(recovery, mover::run(&node)).await;
}

/// Waits until the routes of this region are those of the topology.
pub async fn wait_until_placed(node: &Node) {
    loop {
        let change = propose::next_change(node, node.home_group());
        let topology = node.topology();
        let is_placed =
            |partition: PartitionId| node.partition_group_id(partition) == topology.partition_group(partition);
        if (0..node.partitioning.partitions).map(PartitionId::new).all(is_placed) {
            return;
        }
        change.await;
    }
}
