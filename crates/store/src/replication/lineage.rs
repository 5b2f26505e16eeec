//! Verifies that this region's history extends the changes that other regions have received from it.
//!
//! A region whose disks were rolled back to a snapshot gives its new changes sequence numbers that it has used before.
//! So it compares hash chains, not numbers: when a node starts, and before it trusts the acknowledgements on a stream.
//!
//! Invariant: a node that finds a fork, or that an up-to-date replica is missing changes which a peer has from it,
//! stops accepting writes.

use futures::StreamExt as _;
use futures::future::join_all;
use futures::stream::FuturesUnordered;
use machine::compat::since;
use machine::reads::internal::HistoryRelation;
use model::{GroupId, NodeId, Origin, PartitionId, RegionId};
use replica::call::{Call, CallRegistry};
use replica::rollback_check::Divergence;
use replica::{DataGroup, Node};
use replication::AppliedPosition;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, timeout_at};
use transport::{LinkError, Peer};

/// The time for which a starting node waits for the other regions. After it the node serves as one that is cut off.
const STARTUP_TIMEOUT: Duration = Duration::from_secs(2);
const RETRY_INTERVAL: Duration = Duration::from_millis(100);
const CONFIRM_INTERVAL: Duration = Duration::from_secs(1);

/// Asks a node for the last changes that it has of the sender's region in these partitions.
#[derive(Serialize, Deserialize)]
struct ReadHeads(BTreeSet<PartitionId>);

#[derive(Default, Serialize, Deserialize)]
struct PeerHeads {
    positions: Vec<(PartitionId, Origin, AppliedPosition)>,
    /// The partitions whose replicas on that node have caught up with a leader.
    up_to_date: Vec<PartitionId>,
    /// The number of that region's changes which the sender's region has confirmed to have.
    confirmed: Vec<(PartitionId, Origin, u64)>,
}

impl Call for ReadHeads {
    const NAME: &'static str = "replication.heads";
    const TIMEOUT: Duration = STARTUP_TIMEOUT;
    const CROSSES_REGIONS: bool = true;
    type Response = PeerHeads;
}

pub fn register(calls: &mut CallRegistry, node: &Arc<Node>) {
    calls.register(node, |node, peer: Peer, ReadHeads(partitions)| async move {
        let mut heads = PeerHeads::default();
        for data in node.held_groups() {
            for (partition, origins) in data.machine.positions().into_iter().filter(|(id, _)| partitions.contains(id)) {
                let peer_origins = origins.into_iter().filter(|(origin, _)| origin.region == peer.region);
                heads.positions.extend(peer_origins.map(|(origin, position)| (partition, origin, position)));
            }
            let origin = node.region.origin();
            let progress = data.machine.region_progress().remove(&peer.region);
            let confirmed = progress.into_iter().flatten().filter(|(id, _)| partitions.contains(id));
            heads.confirmed.extend(confirmed.map(|(partition, vector)| (partition, origin, vector.get(origin))));
            if data.group.has_live_leader() && data.group.has_caught_up() {
                heads.up_to_date.extend(partitions.iter().filter(|partition| data.machine.owns(**partition)));
            }
        }
        Some(heads)
    });
}

/// Compares this node's groups with the regions that respond in time, and lets each take writes once it has passed.
pub async fn verify_at_startup(node: Arc<Node>) {
    let responses = fetch_all_heads(&node).await;
    node.rollback_check.set_unconfirmed(!has_witness(&node, &responses));
    let mut unverified: BTreeSet<GroupId> = node.data_groups.keys().copied().collect();
    // A replica without a quorum stays unverified: it may just be lagging.
    while !unverified.is_empty() && node.divergence().is_none() {
        let results = unverified.iter().map(|group| extends_all_heads(&node, *group, &responses));
        let mut results = join_all(results).await.into_iter();
        unverified.retain(|_| results.next() != Some(true));
        node.rollback_check.set_unchecked_groups(unverified.clone());
        tokio::time::sleep(RETRY_INTERVAL).await;
    }
}

/// Repeats the comparison of a node that started while it was cut off, until another region confirms its history.
pub async fn retry_until_confirmed(node: &Node) -> Infallible {
    loop {
        if node.rollback_check.is_unconfirmed() {
            let responses = fetch_all_heads(node).await;
            let groups = Vec::from_iter(node.data_groups.keys().copied());
            if has_witness(node, &responses)
                && !join_all(groups.into_iter().map(|group| extends_all_heads(node, group, &responses)))
                    .await
                    .contains(&false)
            {
                node.rollback_check.set_unconfirmed(false);
            }
        }
        tokio::time::sleep(node.world.until_next_tick(CONFIRM_INTERVAL)).await;
    }
}

async fn fetch_all_heads(node: &Node) -> Vec<(RegionId, PeerHeads)> {
    let topology = node.topology();
    let deadline = Instant::now() + STARTUP_TIMEOUT;
    let regions = topology.cluster.regions.iter().map(|region| region.id);
    let other_regions = regions.filter(|id| *id != node.region.id && topology.is_serving(*id));
    join_all(other_regions.map(|region| fetch_region_heads(node, region, deadline))).await
}

/// Returns whether a region has responded for all partitions, or there is none to ask.
fn has_witness(node: &Node, responses: &[(RegionId, PeerHeads)]) -> bool {
    responses.is_empty()
        || responses.iter().any(|(_, heads)| heads.up_to_date.len() == usize::from(node.partitioning.partitions))
}

/// Asks all nodes of a region, until a current replica of each partition has responded.
async fn fetch_region_heads(node: &Node, region: RegionId, deadline: Instant) -> (RegionId, PeerHeads) {
    let request = ReadHeads((0..node.partitioning.partitions).map(PartitionId::new).collect());
    let request_heads = |target_node: NodeId, delay: Duration| {
        let request = &request;
        async move {
            tokio::time::sleep(delay).await;
            (target_node, node.call(target_node, request).await.unwrap_or_default())
        }
    };
    let nodes = node.topology().nodes_in(region);
    let mut calls: FuturesUnordered<_> =
        nodes.into_iter().map(|target_node| request_heads(target_node, Duration::ZERO)).collect();
    let mut merged = PeerHeads::default();
    let mut pending = request.0.clone();
    while !pending.is_empty()
        && let Ok(Some((from, heads))) = timeout_at(deadline, calls.next()).await
    {
        merged.up_to_date.extend(heads.up_to_date.into_iter().filter(|partition| pending.remove(partition)));
        merged.positions.extend(heads.positions);
        merged.confirmed.extend(heads.confirmed);
        calls.push(request_heads(from, RETRY_INTERVAL));
    }
    (region, merged)
}

async fn extends_all_heads(node: &Node, group: GroupId, responses: &[(RegionId, PeerHeads)]) -> bool {
    for (region, heads) in responses {
        if !extends_heads(node, group, *region, heads).await {
            return false;
        }
    }
    true
}

/// Returns whether a group is known to extend all of its changes that a peer has in these partitions.
pub(super) async fn verify_against_peer(
    node: &Node,
    group: GroupId,
    peer: &Peer,
    partitions: &BTreeSet<PartitionId>,
) -> bool {
    match node.call(peer.node, &ReadHeads(partitions.clone())).await {
        Ok(heads) => extends_heads(node, group, peer.region, &heads).await,
        Err(error) => {
            matches!(error, LinkError::Refused(_)) && node.control().feature_version < since::COMPARED_HISTORIES
        }
    }
}

/// Returns whether a group is known to extend the heads of another region. Stops this node's writes if it diverges.
async fn extends_heads(node: &Node, group: GroupId, region: RegionId, heads: &PeerHeads) -> bool {
    let compare =
        || node.read_held(group, |data| compare_with_heads(node, data, heads)).unwrap_or(HistoryRelation::Consistent);
    let mut result = compare();
    // The heads were committed here before they were read, so a replica that has caught up since must have them.
    if result == HistoryRelation::Behind {
        if !replica::wait::wait_caught_up(&node.data_groups[&group].group).await {
            return false;
        }
        result = compare();
    }
    let is_continued = result == HistoryRelation::Consistent;
    if !is_continued {
        node.rollback_check.mark_diverged(Divergence::Region(node.region_name(region)));
    }
    is_continued
}

/// Returns the worst result for the partitions of a replica.
fn compare_with_heads(node: &Node, data: &DataGroup, heads: &PeerHeads) -> HistoryRelation {
    let local_origin = node.region.origin();
    let owned = heads.positions.iter().filter(|(partition, ..)| data.machine.owns(*partition));
    let results = owned.filter_map(|(partition, origin, position)| {
        // The region has got a new incarnation since this data was written.
        if origin.incarnation > local_origin.incarnation {
            return Some(HistoryRelation::Diverged);
        }
        // A partition that has just moved away cannot be read.
        let result = data.machine.compare_history(*partition, *origin, *position).ok()?;
        // Changes of earlier incarnations are pulled like those of another region.
        (*origin == local_origin || result == HistoryRelation::Diverged).then_some(result)
    });
    // A rolled-back region that had no changes of its own may still have lost changes of other regions, and its fences
    // with them. A region with a new incarnation is expected to lack changes that it had confirmed before.
    let is_missing = |(partition, origin, sequence): &(PartitionId, Origin, u64)| {
        local_origin.incarnation == 0
            && !data.machine.has_defect(machine::defects::CHAINS_UNCOMPARED)
            && data.machine.owns(*partition)
            && data.machine.vector(*partition).get(*origin) < *sequence
    };
    results
        .chain(heads.confirmed.iter().any(is_missing).then_some(HistoryRelation::Behind))
        .max()
        .unwrap_or(HistoryRelation::Consistent)
}
