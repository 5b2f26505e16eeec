//! Faults that change a machine's past: a rollback to a snapshot, and a start with a clock that is far off.
//!
//! All other faults end first, so the nodes that can detect the rollback are up. The simulated operator follows
//! `docs/operate/snapshots.md`.
//!
//! Invariant: rolling back one of a region's three nodes loses nothing, and a rolled-back region whose changes differ
//! from those that other regions have from it stops once it reaches them.

use super::{Fault, Nemesis, others};
use crate::world::{World, groups_of};
use model::duration::{DAY_MS, MINUTE_MS};
use model::{NodeId, Origin, PartitionId};
use reference::Workload;
use reference::topology::region_name;
use replication::AppliedPosition;
use std::time::Duration;
use tokio::time::Instant;

/// The time that a healthy cluster has to refill a node, or to get its leaders.
const WELL_WITHIN: Duration = Duration::from_secs(30);
/// The time from the first contact within which a region that was rolled back must stop.
const STOP_WITHIN: Duration = Duration::from_secs(8);
const POLL_INTERVAL: Duration = Duration::from_millis(10);

/// The last changes that a region has from another one.
type Heads = Vec<(PartitionId, Origin, AppliedPosition)>;

impl Nemesis {
    /// Takes snapshots of all machines at the first call, and injects the fault at a later one.
    pub(super) async fn change_past(&mut self, world: &mut World, fault: Fault, model: Option<&Workload>) {
        if matches!(fault, Fault::RolledBackNode | Fault::RolledBackRegion | Fault::Cloned) && self.images.is_empty() {
            world.trace.log("snapshots of all machines are taken".into());
            self.images = world.all().into_iter().filter_map(|id| Some((id, world.image(id)?))).collect();
            self.backups = world.regions().into_iter().map(|region| world.last_backup(region)).collect();
            return;
        }
        self.pasts.retain(|other| *other != fault);
        self.heal(world).await;
        await_well(world).await;
        let node = self.pick_node(world);
        match fault {
            Fault::WrongStart => self.start_wrongly(world, node, model).await,
            Fault::Cloned => self.clone_node(world, node).await,
            Fault::ExchangedAddresses => self.exchange_addresses(world, node).await,
            Fault::SilentNameServer => self.silence_name_server(world, node).await,
            Fault::RolledBackNode if world.of_region(0).len() > 1 => self.roll_node_back(world, node).await,
            _ => self.roll_region_back(world, world.region_of(node), model).await,
        }
        await_well(world).await;
        self.images.clear();
    }

    /// Nothing may be lost, although another node is missing the same entries.
    async fn roll_node_back(&mut self, world: &mut World, node: NodeId) {
        let mut near = world.of_region(world.region_of(node));
        near.retain(|other| *other != node);
        let lagging = *self.random.pick(&near).expect("the region has other nodes");
        world.network.partition(&[lagging], &others(world, &[lagging]));
        tokio::time::sleep(self.random.millis(0, 2_000)).await;
        world.trace.log(format!("{node} is rolled back while {lagging} lags"));
        self.roll_back(world, &[node]).await;
        // The third node responds, and is too slow to win an election.
        near.retain(|other| *other != lagging);
        world.slow_disk(near[0], Duration::from_secs(1));
        world.start(node, false).await;
        tokio::time::sleep(self.random.millis(0, 600)).await;
        self.heal_network(world);
    }

    async fn roll_region_back(&mut self, world: &mut World, region: usize, model: Option<&Workload>) {
        let nodes = world.of_region(region);
        let is_cut_off = self.random.chance(50);
        world.trace.log(format!("{} is rolled back; cut off: {is_cut_off}", region_name(region)));
        world.network.partition(&nodes, &others(world, &nodes));
        tokio::time::sleep(self.random.millis(0, 500)).await;
        model.inspect(|model| model.lose_region(region));
        model.inspect(|model| model.set_forked_region(is_cut_off.then_some(region)));
        world.lost_disks += 1;
        self.roll_back(world, &nodes).await;
        let heads = heads_elsewhere(world, region);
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
            // The backup that was under way at the snapshot may have nothing new. Each later one has that one's entry.
            if !has_stopped && last_backup > self.backups[region] + 2 {
                world.trace.finding(format!("pasts: {} keeps running behind its last backup", region_name(region)));
            }
            self.heal_network(world);
        }
        if !has_stopped && !stops_within(world, STOP_WITHIN).await {
            if world.node_in(region).is_some_and(|node| !continues(&node, &heads)) {
                world.trace.finding(format!("pasts: {} keeps running after its rollback", region_name(region)));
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
        world.replace(&nodes).await;
        world.trace.log(format!("{} is back", region_name(region)));
    }

    async fn roll_back(&mut self, world: &mut World, nodes: &[NodeId]) {
        for node in nodes {
            world.crash(*node, 0).await;
            if let Some(image) = self.images.remove(node) {
                world.roll_back(*node, image);
            }
        }
    }

    /// Restarts a node with its clock ahead or behind, and a little later with the right one.
    async fn start_wrongly(&mut self, world: &mut World, node: NodeId, model: Option<&Workload>) {
        let sizes = [10 * MINUTE_MS, 8 * DAY_MS, 400 * DAY_MS].map(u64::cast_signed);
        let off_ms = sizes[self.random.index(sizes.len())] * if self.random.chance(60) { 1 } else { -1 };
        let is_cut_off = self.random.chance(50);
        world.trace.log(format!("{node} starts with its clock off by {off_ms} ms; cut off: {is_cut_off}"));
        world.crash(node, 0).await;
        if is_cut_off {
            world.network.partition(&[node], &others(world, &[node]));
        }
        model.inspect(|model| model.record_clock_ahead(off_ms));
        world.clock(node).set_off(off_ms);
        world.start(node, false).await;
        tokio::time::sleep(self.random.millis(1_000, 6_000)).await;
        world.crash(node, 0).await;
        self.heal(world).await;
    }
}

/// Waits until every node serves, and every replica has caught up with its leader.
async fn await_well(world: &World) {
    let until = Instant::now() + WELL_WITHIN;
    for node in Vec::from_iter(world.nodes()) {
        for group in groups_of(&node) {
            while !(world.is_serving(node.local.id) && replica::wait::wait_caught_up(&group).await) {
                if Instant::now() >= until || world.fault().is_some() {
                    let stuck = || format!("recovery: {} does not catch up in {}", node.local.name, group.id());
                    return world.trace.finding(world.fault().unwrap_or_else(stuck));
                }
                tokio::time::sleep(10 * POLL_INTERVAL).await;
            }
        }
    }
}

async fn stops_within(world: &mut World, time: Duration) -> bool {
    let until = Instant::now() + time;
    while Instant::now() < until {
        if !world.stop_diverged().await.is_empty() {
            return true;
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
    false
}

fn heads_elsewhere(world: &World, region: usize) -> Heads {
    let mut heads = Heads::new();
    for node in world.nodes() {
        for (partition, origins) in node.data_groups.values().flat_map(|data| data.machine.positions()) {
            let own = origins.into_iter().filter(|(origin, _)| origin.region == crate::setup::region_id(region));
            heads.extend(own.map(|(origin, position)| (partition, origin, position)));
        }
    }
    heads
}

/// Returns whether a node has these changes, as far as it has not purged them.
fn continues(node: &replica::Node, heads: &Heads) -> bool {
    heads.iter().all(|(partition, origin, head)| {
        let own = node
            .data_groups
            .values()
            .find_map(|data| data.machine.position_at(*partition, *origin, head.sequence).ok()?);
        own.is_none_or(|own| own == *head)
    })
}
