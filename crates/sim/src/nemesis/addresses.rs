//! Faults of node identity and addressing: a cloned node, exchanged addresses, and a name server that does not respond.
//!
//! The in-memory network resolves names and admits processes by the same rules as the QUIC links, whose own code runs
//! only in the drills. Here the model checks how the nodes react to these faults.

use super::{Nemesis, other_nodes};
use crate::world::{SPARE_HOST, SimWorld};
use model::NodeId;
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// The time from the first contact within which one of a node's two processes must be refused.
const REFUSAL_TIMEOUT: Duration = Duration::from_secs(10);
/// The time for which clients use one of the two processes.
const SWITCH_INTERVAL: Duration = Duration::from_millis(150);

impl Nemesis {
    /// Starts a clone beside its original, or while that is cut off. Clients reach both, and nothing may be lost.
    pub(super) async fn clone_node(&mut self, world: &mut SimWorld, node: NodeId) {
        let Some(snapshot) = self.snapshots.remove(&node) else { return };
        // A clone that replaces a region's only node is a region that was rolled back.
        let is_cut_off = world.node_ids_in(world.region_of(node)).len() > 1 && self.random.chance(50);
        world.trace.log(format!("{node} is cloned; the original is cut off: {is_cut_off}"));
        let contact_at = Instant::now() + if is_cut_off { self.random.millis(500, 9_000) } else { Duration::ZERO };
        if is_cut_off {
            world.network.partition(&[SPARE_HOST], &world.node_ids());
        } else {
            world.network.set_dns_record(node, SPARE_HOST);
        }
        let mut detached = world.start_clone(node, snapshot).await;
        let [mut original, mut clone] =
            [SPARE_HOST, node].map(|host| world.network.duplicate_signal(host).expect("both processes are up"));
        let keeps_original = loop {
            world.divert_clients(&mut detached);
            if Instant::now() >= contact_at {
                world.network.heal_all();
            }
            if Instant::now() >= contact_at + REFUSAL_TIMEOUT {
                world.trace.record_violation(format!("pasts: {node} still runs twice"));
                break true;
            }
            // The real process exits as soon as a peer refuses it.
            tokio::select! {
                biased;
                _ = clone.wait_for(|is_duplicate| *is_duplicate) => break true,
                _ = original.wait_for(|is_duplicate| *is_duplicate) => break false,
                () = sleep(SWITCH_INTERVAL) => {}
            }
        };
        world.trace.log(format!("a process of {node} exits; the original stays: {keeps_original}"));
        world.network.set_dns_record(node, node);
        match keeps_original {
            true => world.keep_original(detached).await,
            false => world.keep_clone(detached).await,
        }
        self.heal_network(world);
    }

    /// The two nodes reach the others, but not each other, until their names are corrected.
    pub(super) async fn exchange_addresses(&mut self, world: &mut SimWorld, node: NodeId) {
        let other = *self.random.pick(&other_nodes(world, &[node])).expect("the cluster has other nodes");
        world.trace.log(format!("{node} and {other} exchange their addresses"));
        world.network.set_dns_record(node, other);
        world.network.set_dns_record(other, node);
        self.restart_and_wait(world, &[node, other]).await;
        world.network.set_dns_record(node, node);
        world.network.set_dns_record(other, other);
    }

    /// Nodes that restart have no addresses, so they reach only the peers that dial them.
    pub(super) async fn silence_name_server(&mut self, world: &mut SimWorld, node: NodeId) {
        let nodes = if self.random.chance(50) { world.node_ids_in(world.region_of(node)) } else { vec![node] };
        world.trace.log(format!("{nodes:?} restart while the name server is silent"));
        world.network.set_dns_down(true);
        self.restart_and_wait(world, &nodes).await;
        world.network.set_dns_down(false);
    }

    async fn restart_and_wait(&mut self, world: &mut SimWorld, nodes: &[NodeId]) {
        for node in nodes {
            world.crash(*node, 0).await;
        }
        for node in nodes {
            world.start(*node, false).await;
        }
        sleep(self.random.millis(1_000, 8_000)).await;
    }
}
