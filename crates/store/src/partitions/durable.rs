//! Continues a write's wait for remote durability after its partition has moved to another group or node.
//!
//! Invariant: a region counts only if a holder of the partition reports a version vector of it that covers the write.

use model::{PartitionId, RegionId, Stamp, VersionVector};
use replica::Node;
use replica::call::{Call, CallRegistry};
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, timeout_at};
use transport::Peer;

const POLL_INTERVAL: Duration = Duration::from_millis(25);

/// Asks a node that has a partition for the regions in which a change is durable.
#[derive(Serialize, Deserialize)]
struct GetDurableRegions(PartitionId, Stamp);

impl Call for GetDurableRegions {
    const NAME: &'static str = "partitions.durable_in";
    type Response = BTreeSet<RegionId>;
}

pub(super) fn register(calls: &mut CallRegistry, node: &Arc<Node>) {
    calls.register(node, |node, _: Peer, GetDurableRegions(partition, stamp)| async move {
        Some(durable_regions(&node, partition, stamp))
    });
}

/// Returns the regions that are known to have a change. On a node without the partition, there are none.
fn durable_regions(node: &Node, partition: PartitionId, stamp: Stamp) -> BTreeSet<RegionId> {
    let machine = &node.data_groups[&node.partition_group_id(partition)].machine;
    let has_change = |vector: &VersionVector| vector.get(stamp.origin) >= stamp.sequence;
    let confirmed =
        machine.region_progress().into_iter().filter(|(_, vectors)| vectors.get(&partition).is_some_and(has_change));
    confirmed
        .map(|(region, _)| region)
        .chain(has_change(&machine.vector(partition)).then_some(node.region.id))
        .collect()
}

/// Waits until a change is durable in `count` of `regions`. Returns `false` if the deadline passes first.
pub(crate) async fn wait_durable(
    node: &Node,
    (partition, stamp): (PartitionId, Stamp),
    (regions, count): (BTreeSet<RegionId>, usize),
    deadline: Instant,
) -> bool {
    let poll = async {
        loop {
            let durable =
                node.call_holder(node.partition_group_id(partition), &GetDurableRegions(partition, stamp)).await;
            if durable.is_ok_and(|durable| durable.intersection(&regions).count() >= count) {
                return;
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    };
    timeout_at(deadline, poll).await.is_ok()
}
