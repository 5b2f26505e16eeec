//! The faults of a run that changes the topology: for a few seconds of each change, and aimed at the groups that move.

use super::{Fault, Nemesis, others};
use crate::world::{World, groups_of};
use machine::partitions::OwnershipStage;
use model::topology::{ChangeKind, NodeState, REPLICATION_FACTOR};
use model::{GroupId, NodeId, Topology};
use reference::topology::AllowedFaults;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

/// The number of times in one change that a leader crashes while it has a sealed partition.
const SEAL_STRIKES: u64 = 2;

/// The target of the faults.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Aim {
    Nothing,
    /// The faults of the seed, and sometimes the others.
    Anything,
    /// A leader crashes as soon as it has sealed a partition.
    Seals,
    /// Nodes get no messages of the groups of which they have no replica yet.
    Learners,
}

#[derive(Clone, Copy)]
enum Phase {
    /// No node has had a fault since then.
    Calm(Instant),
    /// The faults start with the next change.
    Armed,
    Raging {
        until: Instant,
        next_at: Instant,
    },
}

pub struct Storm {
    nemesis: Nemesis,
    aim: Aim,
    phase: Phase,
    is_divided: bool,
    /// The remaining crashes of leaders with a sealed partition; none if this change has no such faults.
    seal_strikes: Option<u64>,
}

impl Nemesis {
    /// Leaves out wrong clocks, and the faults that outlast a change. A damaged copy could become the only one.
    #[must_use]
    pub fn for_changes(mut self) -> Self {
        self.faults.retain(|fault| !matches!(fault, Fault::Jump | Fault::Drift | Fault::Sever | Fault::LostRegion));
        self.faults.retain(|fault| *fault != Fault::Damage);
        self.faults.extend([Fault::Bounce, Fault::Crash]);
        self.faults.extend(self.random.chance(30).then_some(Fault::LostDisk));
        self
    }
}

impl Storm {
    pub fn new(nemesis: Nemesis, aim: Aim) -> Self {
        Self { nemesis, aim, phase: Phase::Calm(Instant::now()), is_divided: false, seal_strikes: None }
    }

    /// Returns the time since which each region has been free of faults of its own.
    pub const fn calm_since(&self) -> Option<Instant> {
        if let Phase::Calm(since) = self.phase { Some(since) } else { None }
    }

    /// Returns whether [`Storm::poll`] has to run each millisecond: a partition is sealed for only a few.
    pub const fn is_alert(&self) -> bool {
        self.seal_strikes.is_some()
    }

    /// Ends the current faults, and prepares these.
    pub async fn allow(&mut self, world: &mut World, faults: AllowedFaults) {
        self.end(world).await;
        self.seal_strikes = None;
        if self.aim == Aim::Nothing || faults == AllowedFaults::None {
            return;
        }
        if faults == AllowedFaults::RegionsCutOff {
            world.trace.log("no region reaches another".into());
            for nodes in world.regions().into_iter().map(|region| world.of_region(region)) {
                world.network.partition(&nodes, &others(world, &nodes));
            }
            self.is_divided = true;
            return;
        }
        let mut has = |aim: Aim, percent: u64| {
            self.aim == aim || self.aim == Aim::Anything && self.nemesis.random.chance(percent)
        };
        let hits_seals = has(Aim::Seals, 50);
        let hits_learners = has(Aim::Learners, 25);
        self.seal_strikes = hits_seals.then_some(SEAL_STRIKES);
        if hits_learners {
            withhold(world);
        }
        self.phase = Phase::Armed;
        if self.aim == Aim::Anything && self.nemesis.random.chance(20) {
            self.begin();
        }
    }

    fn begin(&mut self) {
        let now = Instant::now();
        let random = &mut self.nemesis.random;
        self.phase = Phase::Raging { until: now + random.millis(2_500, 6_000), next_at: now + random.millis(0, 300) };
    }

    async fn end(&mut self, world: &mut World) {
        world.monitor.iter().for_each(|monitor| monitor.withheld.lock().clear());
        if std::mem::take(&mut self.is_divided) || matches!(self.phase, Phase::Raging { .. }) {
            self.nemesis.heal(world).await;
        }
        self.phase = Phase::Calm(self.calm_since().unwrap_or_else(Instant::now));
    }

    /// Injects a fault, or repairs some, if that is due. A crash comes first, so the caller has seen the node's state.
    pub async fn poll(&mut self, world: &mut World) {
        let is_changing = |topology: Arc<Topology>| {
            topology.running.is_some() || topology.members.values().any(|member| member.state == NodeState::Joining)
        };
        if matches!(self.phase, Phase::Armed) && world.topology().is_some_and(is_changing) {
            self.begin();
        }
        let (Phase::Raging { until, next_at }, now) = (self.phase, Instant::now()) else { return };
        if now >= until {
            return self.end(world).await;
        }
        if let Some(left) = self.seal_strikes.filter(|left| *left > 0)
            && let Some(leader) = sealing_leader(world)
        {
            self.seal_strikes = Some(left - 1);
            world.trace.log(format!("{leader}, which has sealed a partition, crashes"));
            self.nemesis.crash(world, &[leader], 0, 30).await;
        } else if self.aim == Aim::Anything && now >= next_at {
            self.phase = Phase::Raging { until, next_at: now + self.nemesis.random.millis(100, self.nemesis.pace_ms) };
            self.strike(world).await;
        }
        self.nemesis.restart_due(world, Duration::ZERO).await;
    }

    async fn strike(&mut self, world: &mut World) {
        let nemesis = &mut self.nemesis;
        if nemesis.heal_at.take_if(|at| *at <= Instant::now()).is_some() {
            nemesis.weakened = None;
            nemesis.heal_network(world);
        }
        let busy = nemesis.random.pick(&busy_nodes(world)).copied();
        let fault = nemesis.random.pick(&nemesis.faults).copied().unwrap_or(Fault::Bounce);
        match (busy, nemesis.random.below(8)) {
            (Some(node), roll @ 0..3) => {
                world.trace.log(format!("{node}, which takes part in the change, crashes"));
                nemesis.crash(world, &[node], 0, if roll == 0 { 3_000 } else { 30 }).await;
            }
            (Some(node), 3) => {
                let direction = nemesis.random.below(3);
                world.trace.log(format!("{node}, which takes part in the change, is cut off ({direction})"));
                nemesis.cut(world, &[node], &others(world, &[node]), direction);
            }
            _ if fault == Fault::LostDisk => {
                let node = nemesis.pick_node(world);
                if may_lose_disk(world, node) {
                    world.trace.log(format!("{node} loses its disk"));
                    world.crash(node, 0).await;
                    world.monitor.iter().for_each(|monitor| monitor.withheld.lock().clear());
                    nemesis.heal_network(world);
                    world.replace(&[node]).await;
                    world.trace.log(format!("{node} is back"));
                }
            }
            _ => nemesis.inject(world, fault).await,
        }
    }
}

/// Keeps all messages of data groups from the nodes that have no replica of them.
fn withhold(world: &World) {
    let Some(monitor) = &world.monitor else { return };
    for node in world.nodes() {
        for (id, _) in node.data_groups.iter().filter(|(_, data)| data.group.status().last_log_index.is_none()) {
            world.trace.log(format!("{} gets no messages of {id}", node.local.id));
            monitor.withheld.lock().insert((node.local.id, *id));
        }
    }
}

/// Returns a node that leads a group with a sealed partition.
fn sealing_leader(world: &World) -> Option<NodeId> {
    let has_sealed = |data: &replica::node::DataGroup| {
        let is_sealed = |partition| matches!(data.machine.ownership(partition).stage, OwnershipStage::Sealed(_));
        data.group.is_leader() && data.machine.moving_partitions().into_iter().any(is_sealed)
    };
    world.nodes().find(|node| node.data_groups.values().any(has_sealed)).map(|node| node.local.id)
}

/// Returns the coordinator, and the leaders and new members of the groups that move.
fn busy_nodes(world: &World) -> Vec<NodeId> {
    let mut busy = Vec::new();
    for node in world.nodes() {
        let topology = node.topology();
        for group in groups_of(&node).into_iter().filter(|group| group.is_leader()) {
            let id = group.id();
            let members = group.members();
            let wanted = topology.voters(node.region.id, id);
            let new: Vec<NodeId> = wanted.iter().copied().filter(|voter| !members.voters.contains(voter)).collect();
            let has_moves = node.data_groups.get(&id).is_some_and(|data| !data.machine.moving_partitions().is_empty());
            if id == GroupId::CONTROL || has_moves || !members.is_settled || !new.is_empty() {
                busy.extend(new.into_iter().chain([node.local.id]));
            }
        }
    }
    busy
}

/// Returns whether all groups of a node keep a majority without its disk, and go on doing so in the running change.
fn may_lose_disk(world: &World, id: NodeId) -> bool {
    let Some(topology) = world.topology() else { return false };
    let keeps_nodes = topology.running.as_ref().is_some_and(|running| {
        matches!(
            running.change,
            ChangeKind::Drain(_) | ChangeKind::Rebalance | ChangeKind::MovePartition(..) | ChangeKind::MoveTenant(..)
        )
    });
    let is_whole = |node: Arc<replica::Node>| {
        let is_safe = |group: &consensus::RaftGroup| group.members().voters.len() >= REPLICATION_FACTOR;
        let own = world.region_of(node.local.id) == world.region_of(id);
        !own || groups_of(&node).iter().filter(|group| node.holds(group.id())).all(is_safe)
    };
    // The recordings of an earlier lost disk may still have one copy only.
    let is_repaired = world.lost_disks == 0 || world.all().into_iter().all(|node| world.blobs_of(node).is_empty());
    keeps_nodes
        && is_repaired
        && topology.members.keys().all(|node| world.is_serving(*node))
        && world.nodes().all(is_whole)
}
