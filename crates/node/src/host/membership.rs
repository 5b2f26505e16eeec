//! Keeps a node's membership current while the cluster changes: announces its addresses, follows the topology, and
//! reports the progress of a join.

use super::metrics_server::MetricsServer;
use machine::state::known_topology::KnownTopology;
use model::cluster::Cluster;
use model::topology::{ChangeKind, NodeState, RegionState};
use model::{GroupId, NodeId};
use replica::Node;
use std::collections::BTreeSet;
use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;
use tokio::task::JoinSet;
use topology::TopologyService;
use topology::join::NodeAddresses;
use transport::QuicLink;

const RETRY_INTERVAL: Duration = Duration::from_secs(3);
const POLL_INTERVAL: Duration = Duration::from_millis(250);
/// The interval between two checks whether any peer is connected.
const ISOLATION_INTERVAL: Duration = Duration::from_secs(10);

/// Starts the tasks that run from a node's start on, also while it joins or leaves.
pub(super) fn spawn(tasks: &mut JoinSet<()>, service: &Arc<TopologyService>, link: &Arc<QuicLink>) {
    tasks.spawn(announce_addresses(Arc::clone(service)));
    tasks.spawn(topology::follow::run(Arc::clone(&service.node)));
    tasks.spawn(warn_of_isolation(Arc::clone(&service.node), Arc::clone(link)));
}

/// Keeps this node's addresses in the topology.
async fn announce_addresses(service: Arc<TopologyService>) {
    let mut changes = service.node.known_topology.subscribe();
    let addresses = NodeAddresses::from_config(&service.node.local);
    let mut logged = String::new();
    loop {
        let Err(problem) = service.announce_addresses(&addresses).await.map_err(|problem| problem.to_string()) else {
            let _ = changes.changed().await;
            continue;
        };
        if problem != logged {
            tracing::warn!(problem, "the new addresses of this node are not announced yet");
            logged = problem;
        }
        tokio::time::sleep(RETRY_INTERVAL).await;
    }
}

/// Warns when no peer is connected. A node that was removed as dead learns that only from a peer that it can reach.
async fn warn_of_isolation(node: Arc<Node>, link: Arc<QuicLink>) {
    let mut was_isolated = false;
    loop {
        tokio::time::sleep(ISOLATION_INTERVAL).await;
        let peers = link.status().peers;
        let may_be_removed = node.is_adopted() || !node.control().session_keys.is_empty();
        let is_isolated = may_be_removed && !peers.is_empty() && peers.values().all(|peer| peer.rtt.is_none());
        if is_isolated && !was_isolated {
            let last_error = peers.into_values().find_map(|peer| peer.error);
            tracing::warn!(
                last_error,
                "no other node is connected: they are down or unreachable, or they refuse this node because it was \
                 removed; `holdfast cluster nodes` lists removed nodes"
            );
        }
        was_isolated = is_isolated;
    }
}

/// Fetches the topology for a node that lost its disk, while it waits for the control group. Returns only if the node
/// started with a description whose nodes turn out to be wrong: the founders are needed to apply the group's log.
pub(super) async fn wait_for_outdated_description(
    link: &QuicLink,
    known_topology: &KnownTopology,
    local_id: NodeId,
) -> anyhow::Error {
    let ids = |cluster: &Cluster| cluster.nodes().map(|(_, node)| node.id).collect::<BTreeSet<_>>();
    let initial = known_topology.get();
    loop {
        tokio::time::sleep(RETRY_INTERVAL).await;
        topology::follow::fetch(link, known_topology, local_id).await;
        let current = known_topology.get();
        let described = ids(&initial.cluster);
        if !initial.is_adopted() && (ids(&current.cluster) != described || ids(&current.founding) != described) {
            return anyhow::anyhow!(
                "a peer has responded now, with other nodes than cluster.toml: start this node again"
            );
        }
    }
}

/// Reports in the log and in `/readyz` what a joining node is waiting for.
pub(super) async fn report_join_progress(node: &Node, server: &MetricsServer) -> Infallible {
    let mut logged = String::new();
    loop {
        let reason = format!("this node is joining: {}", join_wait_reason(node));
        if reason != logged {
            tracing::info!("{reason}");
            server.set_starting_message(reason.clone());
            logged = reason;
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

fn join_wait_reason(node: &Node) -> String {
    let topology = node.topology();
    let local_id = node.local.id;
    let founder = match topology.regions.get(&node.region.id) {
        Some(RegionState::Joining { founder }) => Some(*founder),
        _ => None,
    };
    if topology.node_state(local_id) == Some(NodeState::Joining) {
        let other_change = topology.running.as_ref().filter(|running| running.change != ChangeKind::Admit(local_id));
        return match (other_change, founder.filter(|founder| *founder != local_id)) {
            (Some(running), _) => format!("it waits for the end of change {} ({})", running.id, running.title),
            (None, Some(founder)) => format!("it waits for {}, which founds its region", topology.node_name(founder)),
            (None, None) => "it waits for its admission; `holdfast cluster nodes` shows what is missing".into(),
        };
    }
    let is_missing =
        |id: GroupId, is_member: bool| !is_member && topology.target_members(node.region.id, id).contains(&local_id);
    let groups = node.data_groups.values().map(|data_group| &data_group.group).chain([&node.control.group]);
    let missing: Vec<String> =
        groups.filter(|group| is_missing(group.id(), group.is_member())).map(|group| group.id().name()).collect();
    match missing.is_empty() {
        true => "its region copies the platform's data from the other regions".into(),
        false => format!("it waits for its replicas of the groups {}", missing.join(", ")),
    }
}
