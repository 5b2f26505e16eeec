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
struct Later(u64);

impl Call for Later {
    const NAME: &'static str = "topology.later";
    const TIMEOUT: Duration = Duration::from_secs(1);
    const CROSSES_REGIONS: bool = true;
    type Response = Option<Topology>;
}

pub(crate) fn register(calls: &mut CallRegistry, node: &Arc<Node>) {
    calls.register(node, |node, _: Peer, Later(epoch)| async move {
        Some(node.known_topology.with(|topology| (topology.epoch > epoch).then(|| topology.clone())))
    });
}

/// Asks all known peers once. It works before the node has started.
pub async fn fetch(link: &dyn Link, known: &KnownTopology, own: NodeId) {
    let peers: Vec<NodeId> = known.get().members.keys().copied().filter(|peer| *peer != own).collect();
    fetch_from(link, known, &peers).await;
}

async fn fetch_from(link: &dyn Link, known: &KnownTopology, peers: &[NodeId]) {
    let request = Later(known.get().epoch);
    let mut asked = Vec::new();
    for peer in peers {
        asked.push(send(link, *peer, &request));
    }
    for later in futures::future::join_all(asked).await.into_iter().flatten().flatten() {
        known.update(&Arc::new(later));
    }
}

/// Fetches the topology while the control group has no leader here. Runs until the node stops.
pub async fn run(node: Arc<Node>) {
    for round in node.local.id.get() as usize.. {
        tokio::time::sleep(node.world.until_next_tick(POLL_INTERVAL)).await;
        if !node.control.group.has_live_leader() {
            let peers: Vec<NodeId> =
                node.topology().members.keys().copied().filter(|id| *id != node.local.id).collect();
            let turn = round % peers.len().div_ceil(PEERS_MAX).max(1);
            fetch_from(&*node.world.link, &node.known_topology, peers.chunks(PEERS_MAX).nth(turn).unwrap_or_default())
                .await;
        }
    }
}
