//! Fetches the topology from peers, for a node that was away so long that it rejects the current leader as unknown.

use machine::state::known_topology::KnownTopology;
use model::{NodeId, Topology};
use replica::Node;
use replica::call::{Call, CallRegistry, send};
use serde::{Deserialize, Serialize};
use std::sync::Arc;
use std::time::Duration;
use transport::{Link, Peer};

const POLL_INTERVAL: Duration = Duration::from_secs(3);
/// The number of peers that are asked in one round. All nodes ask at once if the control group has no leader.
const PEERS_MAX: usize = 8;

/// Asks for the topology, if it is later than this epoch.
#[derive(Serialize, Deserialize)]
struct GetNewerTopology(u64);

impl Call for GetNewerTopology {
    const NAME: &'static str = "topology.later";
    const TIMEOUT: Duration = Duration::from_secs(1);
    const CROSSES_REGIONS: bool = true;
    type Response = Option<Topology>;
}

pub(crate) fn register(calls: &mut CallRegistry, node: &Arc<Node>) {
    calls.register(node, |node, _: Peer, GetNewerTopology(epoch)| async move {
        Some(node.known_topology.with(|topology| (topology.epoch > epoch).then(|| topology.clone())))
    });
}

/// Asks all known peers once. It works before the node has started.
pub async fn fetch(link: &dyn Link, known_topology: &KnownTopology, local_id: NodeId) {
    let peers: Vec<NodeId> = known_topology.get().members.keys().copied().filter(|peer| *peer != local_id).collect();
    fetch_from(link, known_topology, &peers).await;
}

async fn fetch_from(link: &dyn Link, known_topology: &KnownTopology, peers: &[NodeId]) {
    let request = GetNewerTopology(known_topology.get().epoch);
    let mut requests = Vec::new();
    for peer in peers {
        requests.push(send(link, *peer, &request));
    }
    for newer in futures::future::join_all(requests).await.into_iter().flatten().flatten() {
        known_topology.update(&Arc::new(newer));
    }
}

/// Fetches the topology while the control group has no leader here. Runs until the node stops.
pub async fn run(node: Arc<Node>) {
    for round in node.local.id.get() as usize.. {
        tokio::time::sleep(node.world.until_next_tick(POLL_INTERVAL)).await;
        if !node.control.group.has_live_leader() {
            let peers: Vec<NodeId> =
                node.topology().members.keys().copied().filter(|id| *id != node.local.id).collect();
            let chunk_index = round % peers.len().div_ceil(PEERS_MAX).max(1);
            fetch_from(
                &*node.world.link,
                &node.known_topology,
                peers.chunks(PEERS_MAX).nth(chunk_index).unwrap_or_default(),
            )
            .await;
        }
    }
}
