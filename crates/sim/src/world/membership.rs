//! Machines that join a cluster, leave it, or are destroyed.

use super::{SimWorld, SimulatedMachine};
use crate::logging;
use machine::state::known_topology::KnownTopology;
use model::{NodeId, Topology};
use replica::Node;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use transport::Peer;

/// The pause between two reports of a destroyed key.
const REPORT_INTERVAL: Duration = Duration::from_millis(500);

impl SimWorld {
    /// Returns the running node with the newest topology in its control plane.
    pub fn newest_node(&self) -> Option<Arc<Node>> {
        self.running_nodes().min_by_key(|node| std::cmp::Reverse(node.control().topology.epoch))
    }

    /// Returns the newest topology that a running node knows.
    pub fn topology(&self) -> Option<Arc<Topology>> {
        self.running_nodes().map(|node| node.topology()).max_by_key(|topology| topology.epoch)
    }

    /// Returns whether a node takes the requests of clients.
    pub fn is_serving(&self, id: NodeId) -> bool {
        self.handles.lock().contains_key(&id)
    }

    /// Starts a machine that has redeemed its token for this id and this topology.
    pub async fn install(&mut self, id: NodeId, location: reference::Node, topology: &Topology) {
        self.trace.log(format!("{} joins as {id}", topology.node_name(id)));
        self.conditions.set_location(id, location);
        let known_topology = Some(KnownTopology::new(topology.clone()));
        self.machines.insert(
            id,
            SimulatedMachine {
                known_topology,
                is_joining: Arc::new(AtomicBool::new(true)),
                ..SimulatedMachine::new(self.started_at)
            },
        );
        // A real node gets its region's incarnation with the description, in `holdfast join`.
        let (region, _) = topology.cluster.node(id).expect("the token was redeemed");
        let peers = region.nodes.iter().filter_map(|node| Some(self.machines.get(&node.id)?.incarnation));
        self.machine_mut(id).incarnation = peers.max().unwrap_or(0);
        self.start(id, false).await;
    }

    /// Destroys a machine with its disk.
    pub async fn destroy(&mut self, id: NodeId) {
        self.crash(id, 0).await;
        self.machines.remove(&id);
    }

    /// Destroys the machines whose nodes have to leave, and lets them report that.
    pub async fn destroy_leaving_nodes(&mut self) {
        let leaving = self.processes.values().filter(|process| process.is_ready_to_leave.load(Ordering::Relaxed));
        let leaving: Vec<Arc<Node>> = leaving.map(|process| Arc::clone(&process.node)).collect();
        for node in leaving {
            let id = node.local.id;
            let known_topology = node.known_topology.clone();
            self.trace.log(format!("{} destroys its key, and stops", node.local.name));
            self.destroy(id).await;
            let link = self.network.join(Peer { node: id, region: node.region.id, zone: node.local.zone.clone() });
            self.key_destruction_reporters.spawn(logging::in_node(id, async move {
                let keys = [format!("store key of {id}")];
                loop {
                    let latest = known_topology.get();
                    let is_recorded = latest.members.get(&id).is_none_or(|member| member.destruction.is_some());
                    if is_recorded || topology::leave::report_destroyed_keys(&*link, &latest, id, &keys).await {
                        return;
                    }
                    tokio::time::sleep(REPORT_INTERVAL).await;
                    topology::follow::fetch(&*link, &known_topology, id).await;
                }
            }));
        }
    }
}
