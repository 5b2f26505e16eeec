//! Decides what each group pulls from each other region while this node leads it, and follows the topology.
//!
//! A link is one group's pull from one region. It has a `Puller` for the same group there, and one for each other
//! group in which that region may have a partition while it moves. They all restart when their `LinkRoute` changes.
//!
//! Invariant: a link's view is removed only after its pullers have stopped, so a link without a view proposes nothing.

use super::inherit;
use super::links::ReplicationLinks;
use super::puller::{PendingPartitions, Puller};
use futures::future::select_all;
use model::{GroupId, PartitionId, RegionId, Topology};
use replica::Node;
use replication::inbox::InboxConfig;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;
use tokio::task::JoinSet;

/// The minimum interval at which a link checks the partitions of its group.
const CHECK_INTERVAL: Duration = Duration::from_millis(20);

/// Starts the links to all other regions. The future owns them, and starts those of later regions and groups.
pub fn run_all(node: Arc<Node>, links: Arc<ReplicationLinks>) -> impl Future<Output = ()> + Send {
    let mut tasks = JoinSet::new();
    let mut started = BTreeSet::new();
    let mut topology_changes = node.known_topology.subscribe();
    async move {
        loop {
            let group_count = node.data_groups.count();
            start_links(&node, &links, &mut started, &mut tasks);
            tokio::select! {
                biased;
                Some(result) = tasks.join_next() => {
                    if let Some(panic) = result.err().and_then(|error| error.try_into_panic().ok()) {
                        std::panic::resume_unwind(panic);
                    }
                }
                Ok(()) = topology_changes.changed() => {}
                () = node.data_groups.wait_for_more_than(group_count) => {}
            }
        }
    }
}

fn start_links(
    node: &Arc<Node>,
    links: &Arc<ReplicationLinks>,
    started: &mut BTreeSet<(GroupId, RegionId)>,
    tasks: &mut JoinSet<()>,
) {
    let cluster = node.cluster();

    for group in node.data_groups.keys() {
        let regions = cluster.regions.iter().map(|region| region.id);
        for peer in regions.filter(|id| *id != node.region.id && started.insert((*group, *id))) {
            tasks.spawn(run_link(Arc::clone(node), Arc::clone(links), *group, peer));
        }
    }
}

/// Runs a link until the node stops, or finds that the peer has left the cluster.
async fn run_link(node: Arc<Node>, links: Arc<ReplicationLinks>, group: GroupId, peer: RegionId) {
    let mut status = node.data_groups[&group].group.watch_leadership();
    let mut topology_changes = node.known_topology.subscribe();
    while node.cluster().region(peer).is_some() {
        let is_leader = node.data_groups[&group].group.is_leader();
        let route = is_leader.then(|| LinkRoute::compute(&node, group, peer)).flatten();
        if let Some(route) = &route {
            let is_outdated = run_pullers(&node, &links, group, peer, route).await;
            // A fence relies on this: without a view, the link proposes nothing any more.
            links.views.lock().remove(&(group, peer));
            if is_outdated || LinkRoute::compute(&node, group, peer).as_ref() != Some(route) {
                continue;
            }
        }
        tokio::select! {
            biased;
            changed = status.changed() => if changed.is_err() { return },
            _ = topology_changes.changed(), if is_leader && route.is_none() => {}
        }
    }
}

/// Pulls until this node no longer leads the group, or the route changes. Returns `true` only in the latter case.
async fn run_pullers(
    node: &Arc<Node>,
    links: &Arc<ReplicationLinks>,
    group: GroupId,
    peer: RegionId,
    route: &LinkRoute,
) -> bool {
    let pending = PendingPartitions::new(route.streams[0].partitions.clone().into());
    let mut pullers = Vec::new();
    for config in &route.streams {
        let node = Arc::clone(node);
        let links = Arc::clone(links);
        pullers.push(Puller::new(node, links, (group, route.incarnation), config.clone(), Arc::clone(&pending)));
    }
    let mut running = Vec::new();
    for puller in &mut pullers {
        running.push(Box::pin(puller.run()));
    }
    let is_outdated = tokio::select! {
        biased;
        () = route.wait_until_outdated(node, group, peer) => true,
        _ = select_all(running) => false,
    };
    for puller in &mut pullers {
        puller.stop().await;
    }
    is_outdated
}

/// Everything that the pullers of a link are started with.
#[derive(PartialEq)]
struct LinkRoute {
    /// The incarnation of the peer.
    incarnation: u16,
    /// The stream from the peer's same group, then those from its other groups.
    streams: Vec<InboxConfig>,
}

impl LinkRoute {
    /// Returns `None` if nothing may be pulled.
    fn compute(node: &Node, group: GroupId, peer: RegionId) -> Option<Self> {
        let topology = node.topology();
        if !topology.is_replication_source(peer)
            || !topology.is_replication_source(node.region.id)
            || topology.nodes_in(peer).is_empty()
        {
            return None;
        }
        let regions = topology.regions.keys().chain(topology.former_regions.keys());
        let absent: BTreeSet<RegionId> =
            regions.copied().filter(|region| !topology.is_replication_source(*region)).collect();
        let stream = |from: GroupId, partitions: BTreeSet<PartitionId>| {
            // The nodes are tried round robin. Leaders of different groups begin with different nodes.
            let mut nodes = topology.candidates(peer, from, from.get().into());
            let voters = topology.voters(peer, from);
            // Other nodes have the group only while it moves, and each refusal increases the backoff.
            if topology.running.is_none() && !voters.is_empty() {
                nodes.truncate(voters.len());
            }
            InboxConfig {
                absent_regions: absent.clone(),
                ..InboxConfig::new(from, partitions, node.region.origin(), peer, nodes)
            }
        };
        let all_partitions = (0..node.partitioning.partitions).map(PartitionId::new);
        let owned: BTreeSet<PartitionId> =
            all_partitions.filter(|partition| node.data_groups[&group].machine.owns(*partition)).collect();
        let other_groups = other_source_groups(&topology, group, &owned);
        let streams = [(group, owned)]
            .into_iter()
            .chain(other_groups)
            .map(|(from, source_partitions)| stream(from, source_partitions));
        Some(Self { incarnation: inherit::known_incarnation(node, peer), streams: streams.collect() })
    }

    async fn wait_until_outdated(&self, node: &Node, group: GroupId, peer: RegionId) {
        let mut topology_changes = node.known_topology.subscribe();
        let mut applied = node.data_groups[&group].machine.subscribe();
        while Self::compute(node, group, peer).as_ref() == Some(self) {
            tokio::select! {
                biased;
                _ = topology_changes.changed() => {}
                Ok(()) = applied.changed() => tokio::time::sleep(CHECK_INTERVAL).await,
            }
        }
    }
}

/// Returns the other groups in which another region may have partitions that `group` has here.
fn other_source_groups(
    topology: &Topology,
    group: GroupId,
    owned: &BTreeSet<PartitionId>,
) -> BTreeMap<GroupId, BTreeSet<PartitionId>> {
    let mut groups = BTreeMap::<GroupId, BTreeSet<PartitionId>>::new();
    for partition in owned {
        let former = topology.unsettled.get(partition).into_iter().flatten().copied();
        for other in former.chain([topology.partition_group(*partition)]).filter(|other| *other != group) {
            groups.entry(other).or_default().insert(*partition);
        }
    }
    groups
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn moving_partition_is_replicated_from_old_and_new_raft_groups() {
        let mut topology = Topology::default();
        let partition = PartitionId::new(0);
        let from = GroupId::new(0);
        let to = GroupId::new(1);
        let owned = BTreeSet::from([partition]);
        assert!(other_source_groups(&topology, from, &owned).is_empty());
        topology.layout.moved_partitions.insert(partition, to);
        topology.unsettled.insert(partition, [from].into());
        assert_eq!(other_source_groups(&topology, from, &owned), BTreeMap::from([(to, owned.clone())]));
        assert_eq!(other_source_groups(&topology, to, &owned), BTreeMap::from([(from, owned.clone())]));
    }
}
