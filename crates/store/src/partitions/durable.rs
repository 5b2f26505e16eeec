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
struct DurableIn(PartitionId, Stamp);

impl Call for DurableIn {
    const NAME: &'static str = "partitions.durable_in";
    type Response = BTreeSet<RegionId>;
}

pub(super) fn register(calls: &mut CallRegistry, node: &Arc<Node>) {
    calls.register(node, |node, _: Peer, DurableIn(partition, stamp)| async move {
        Some(durable_in(&node, partition, stamp))
    });
}

/// Returns the regions that are known to have a change. On a node without the partition, there are none.
fn durable_in(node: &Node, partition: PartitionId, stamp: Stamp) -> BTreeSet<RegionId> {
    let machine = &node.data_groups[&node.partition_group_id(partition)].machine;
    let has = |vector: &VersionVector| vector.get(stamp.origin) >= stamp.sequence;
    let others = machine.region_progress().into_iter().filter(|(_, all)| all.get(&partition).is_some_and(has));
    others.map(|(region, _)| region).chain(has(&machine.vector(partition)).then_some(node.region.id)).collect()
}

/// Waits until a change is durable in `count` of `regions`. Returns `false` if the deadline passes first.
pub(crate) async fn is_durable(
    node: &Node,
    (partition, stamp): (PartitionId, Stamp),
    (regions, count): (BTreeSet<RegionId>, usize),
    deadline: Instant,
) -> bool {
    let waiting = async {
        loop {
            let found = node.call_holder(node.partition_group_id(partition), &DurableIn(partition, stamp)).await;
            if found.is_ok_and(|found| found.intersection(&regions).count() >= count) {
                return;
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    };
    timeout_at(deadline, waiting).await.is_ok()
}
