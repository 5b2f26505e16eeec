//! Faults that change a machine's past: a rollback to a snapshot, and a start with a clock that is far off.
//!
//! All other faults end first, so the nodes that can detect the rollback are up. The simulated operator follows
//! `docs/operate/snapshots.md`.
//!
//! Invariant: rolling back one of a region's three nodes loses nothing, and a rolled-back region whose changes differ
//! from those that other regions have from it stops once it reaches them.

use super::{Fault, Nemesis, other_nodes};
use crate::world::{SimWorld, raft_groups};
use model::duration::{DAY_MS, MINUTE_MS};
use model::{NodeId, Origin, PartitionId};
use reference::Workload;
use reference::topology::region_name;
use replication::AppliedPosition;
use std::time::Duration;
use tokio::time::Instant;

/// The time that a healthy cluster has to refill a node, or to get its leaders.
const RECOVERY_TIMEOUT: Duration = Duration::from_secs(30);
/// The time from the first contact within which a region that was rolled back must stop.
const STOP_TIMEOUT: Duration = Duration::from_secs(8);
const POLL_INTERVAL: Duration = Duration::from_millis(10);

/// The last changes that a region has from another one.
type ChangeHeads = Vec<(PartitionId, Origin, AppliedPosition)>;

impl Nemesis {
    /// Takes snapshots of all machines at the first call, and injects the fault at a later one.
    pub(super) async fn inject_rollback_fault(&mut self, world: &mut SimWorld, fault: Fault, model: Option<&Workload>) {
        if matches!(fault, Fault::RolledBackNode | Fault::RolledBackRegion | Fault::ClonedNode)
            && self.snapshots.is_empty()
        {
            world.trace.log("snapshots of all machines are taken".into());
            self.snapshots =
                world.node_ids().into_iter().filter_map(|id| Some((id, world.snapshot_disk(id)?))).collect();
            self.backups_at_snapshot = world.regions().into_iter().map(|region| world.last_backup(region)).collect();
            return;
        }
        self.pending_rollbacks.retain(|other| *other != fault);
        self.heal(world).await;
        await_healthy(world).await;
        let node = self.pick_node(world);
        match fault {
            Fault::WrongClockAtStart => self.start_with_wrong_clock(world, node, model).await,
            Fault::ClonedNode => self.clone_node(world, node).await,
            Fault::ExchangedAddresses => self.exchange_addresses(world, node).await,
            Fault::SilentNameServer => self.silence_name_server(world, node).await,
            Fault::RolledBackNode if world.node_ids_in(0).len() > 1 => self.roll_node_back(world, node).await,
            _ => self.roll_region_back(world, world.region_of(node), model).await,
        }
        await_healthy(world).await;
        self.snapshots.clear();
    }

    /// Rolls one node back to its snapshot. Nothing may be lost, even though another node lacks the same entries.
    async fn roll_node_back(&mut self, world: &mut SimWorld, node: NodeId) {
        let mut peers = world.node_ids_in(world.region_of(node));
        peers.retain(|other| *other != node);
        let lagging = *self.random.pick(&peers).expect("the region has other nodes");
        world.network.partition(&[lagging], &other_nodes(world, &[lagging]));
        tokio::time::sleep(self.random.millis(0, 2_000)).await;
        world.trace.log(format!("{node} is rolled back while {lagging} lags"));
        self.roll_back(world, &[node]).await;
        // The third node responds, and is too slow to win an election.
        peers.retain(|other| *other != lagging);
        world.slow_disk(peers[0], Duration::from_secs(1));
        world.start(node, false).await;
        tokio::time::sleep(self.random.millis(0, 600)).await;
        self.heal_network(world);
    }

    async fn roll_region_back(&mut self, world: &mut SimWorld, region: usize, model: Option<&Workload>) {
        let nodes = world.node_ids_in(region);
        let is_cut_off = self.random.chance(50);
        world.trace.log(format!("{} is rolled back; cut off: {is_cut_off}", region_name(region)));
        world.network.partition(&nodes, &other_nodes(world, &nodes));
        tokio::time::sleep(self.random.millis(0, 500)).await;
        model.inspect(|model| model.lose_region(region));
        model.inspect(|model| model.set_forked_region(is_cut_off.then_some(region)));
        world.lost_disks += 1;
        self.roll_back(world, &nodes).await;
        let heads = replicated_heads(world, region);
        let last_backup = world.last_backup(region);
        if !is_cut_off {
            self.heal_network(world);
        }
        for node in &nodes {
            world.start(*node, false).await;
        }
        let mut has_stopped = false;
        if is_cut_off {
            has_stopped = stops_within(world, self.random.millis(4_000, 9_000)).await;
            // The backup that was under way at the snapshot may contain nothing new. Each later backup contains that
            // backup's entry.
            if !has_stopped && last_backup > self.backups_at_snapshot[region] + 2 {
                world
                    .trace
                    .record_violation(format!("pasts: {} keeps running behind its last backup", region_name(region)));
            }
            self.heal_network(world);
        }
        if !has_stopped && !stops_within(world, STOP_TIMEOUT).await {
            if world.node_in(region).is_some_and(|node| !has_heads(&node, &heads)) {
                world
                    .trace
                    .record_violation(format!("pasts: {} keeps running after its rollback", region_name(region)));
            }
            model.inspect(|model| model.set_forked_region(None));
            return;
        }
        for node in &nodes {
            world.crash(*node, 0).await;
        }
        // A region that others could have stopped at its start must have acknowledged nothing.
        model.filter(|_| is_cut_off).inspect(|model| model.lose_region(region));
        model.inspect(|model| model.set_forked_region(None));
        world.replace_disks(&nodes).await;
        world.trace.log(format!("{} is back", region_name(region)));
    }

    async fn roll_back(&mut self, world: &mut SimWorld, nodes: &[NodeId]) {
        for node in nodes {
            world.crash(*node, 0).await;
            if let Some(snapshot) = self.snapshots.remove(node) {
                world.roll_back(*node, snapshot);
            }
        }
    }

    /// Restarts a node with its clock ahead or behind, and a little later with the right one.
    async fn start_with_wrong_clock(&mut self, world: &mut SimWorld, node: NodeId, model: Option<&Workload>) {
        let offsets_ms = [10 * MINUTE_MS, 8 * DAY_MS, 400 * DAY_MS].map(u64::cast_signed);
        let offset_ms = offsets_ms[self.random.index(offsets_ms.len())] * if self.random.chance(60) { 1 } else { -1 };
        let is_cut_off = self.random.chance(50);
        world.trace.log(format!("{node} starts with its clock off by {offset_ms} ms; cut off: {is_cut_off}"));
        world.crash(node, 0).await;
        if is_cut_off {
            world.network.partition(&[node], &other_nodes(world, &[node]));
        }
        model.inspect(|model| model.record_clock_ahead(offset_ms));
        world.clock(node).set_offset(offset_ms);
        world.start(node, false).await;
        tokio::time::sleep(self.random.millis(1_000, 6_000)).await;
        world.crash(node, 0).await;
        self.heal(world).await;
    }
}

/// Waits until every node serves, and every replica has caught up with its leader.
async fn await_healthy(world: &SimWorld) {
    let deadline = Instant::now() + RECOVERY_TIMEOUT;
    for node in Vec::from_iter(world.running_nodes()) {
        for group in raft_groups(&node) {
            while !(world.is_serving(node.local.id) && replica::wait::wait_caught_up(&group).await) {
                if Instant::now() >= deadline || world.fatal_error().is_some() {
                    let timeout_message =
                        || format!("recovery: {} does not catch up in {}", node.local.name, group.id());
                    return world.trace.record_violation(world.fatal_error().unwrap_or_else(timeout_message));
                }
                tokio::time::sleep(10 * POLL_INTERVAL).await;
            }
        }
    }
}

async fn stops_within(world: &mut SimWorld, timeout: Duration) -> bool {
    let deadline = Instant::now() + timeout;
    while Instant::now() < deadline {
        if !world.stop_diverged().await.is_empty() {
            return true;
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
    false
}

fn replicated_heads(world: &SimWorld, region: usize) -> ChangeHeads {
    let mut heads = ChangeHeads::new();
    for node in world.running_nodes() {
        for (partition, origins) in node.data_groups.values().flat_map(|data| data.machine.positions()) {
            let from_region =
                origins.into_iter().filter(|(origin, _)| origin.region == crate::setup::region_id(region));
            heads.extend(from_region.map(|(origin, position)| (partition, origin, position)));
        }
    }
    heads
}

/// Returns whether a node has these changes, as far as it has not purged them.
fn has_heads(node: &replica::Node, heads: &ChangeHeads) -> bool {
    heads.iter().all(|(partition, origin, head)| {
        let local = node
            .data_groups
            .values()
            .find_map(|data| data.machine.position_at(*partition, *origin, head.sequence).ok()?);
        local.is_none_or(|local| local == *head)
    })
}
