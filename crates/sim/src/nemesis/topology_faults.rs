//! The faults of a run that changes the topology: for a few seconds of each change, and aimed at the groups that move.

use super::{Fault, Nemesis, other_nodes};
use crate::world::{SimWorld, raft_groups};
use machine::partitions::OwnershipStage;
use model::topology::{ChangeKind, NodeState, REPLICATION_FACTOR};
use model::{GroupId, NodeId, Topology};
use reference::topology::AllowedFaults;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

/// The number of times in one change that a leader crashes while it has a sealed partition.
const SEAL_CRASHES_PER_CHANGE: u64 = 2;

/// The target of the faults.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FaultTarget {
    Nothing,
    /// The seed's ordinary faults, and sometimes also the faults of `Seals` and `Learners`.
    Anything,
    /// A leader crashes as soon as it has sealed a partition.
    Seals,
    /// Nodes get no messages of the groups of which they have no replica yet.
    Learners,
}

#[derive(Clone, Copy)]
enum FaultPhase {
    /// No node has had a fault since then.
    Calm(Instant),
    /// The faults start with the next change.
    Armed,
    Active {
        until: Instant,
        next_at: Instant,
    },
}

pub struct TopologyNemesis {
    nemesis: Nemesis,
    target: FaultTarget,
    phase: FaultPhase,
    are_regions_isolated: bool,
    /// The remaining crashes of leaders with a sealed partition; none if this change has no such faults.
    seal_crashes_left: Option<u64>,
}

impl Nemesis {
    /// Leaves out wrong clocks, and the faults that outlast a change. A damaged copy could become the only one.
    #[must_use]
    pub fn for_topology_changes(mut self) -> Self {
        self.faults.retain(|fault| {
            !matches!(fault, Fault::ClockJump | Fault::ClockDrift | Fault::LongPartition | Fault::LostRegion)
        });
        self.faults.retain(|fault| *fault != Fault::DamagedBlob);
        self.faults.extend([Fault::LeaderRestart, Fault::NodeCrash]);
        self.faults.extend(self.random.chance(30).then_some(Fault::LostDisk));
        self
    }
}

impl TopologyNemesis {
    pub fn new(nemesis: Nemesis, target: FaultTarget) -> Self {
        Self {
            nemesis,
            target,
            phase: FaultPhase::Calm(Instant::now()),
            are_regions_isolated: false,
            seal_crashes_left: None,
        }
    }

    /// Returns the time since which each region has been free of faults of its own.
    pub const fn calm_since(&self) -> Option<Instant> {
        if let FaultPhase::Calm(since) = self.phase { Some(since) } else { None }
    }

    /// Returns whether [`TopologyNemesis::poll`] has to run each millisecond: a partition is sealed for only a few.
    pub const fn needs_fast_polling(&self) -> bool {
        self.seal_crashes_left.is_some()
    }

    /// Ends the current faults, and prepares `faults` for the next change.
    pub async fn allow(&mut self, world: &mut SimWorld, faults: AllowedFaults) {
        self.stop(world).await;
        self.seal_crashes_left = None;
        if self.target == FaultTarget::Nothing || faults == AllowedFaults::None {
            return;
        }
        if faults == AllowedFaults::RegionsCutOff {
            world.trace.log("no region reaches another".into());
            for nodes in world.regions().into_iter().map(|region| world.node_ids_in(region)) {
                world.network.partition(&nodes, &other_nodes(world, &nodes));
            }
            self.are_regions_isolated = true;
            return;
        }
        let mut is_targeted = |target: FaultTarget, percent: u64| {
            self.target == target || self.target == FaultTarget::Anything && self.nemesis.random.chance(percent)
        };
        let hits_seals = is_targeted(FaultTarget::Seals, 50);
        let hits_learners = is_targeted(FaultTarget::Learners, 25);
        self.seal_crashes_left = hits_seals.then_some(SEAL_CRASHES_PER_CHANGE);
        if hits_learners {
            withhold_from_new_replicas(world);
        }
        self.phase = FaultPhase::Armed;
        if self.target == FaultTarget::Anything && self.nemesis.random.chance(20) {
            self.start();
        }
    }

    fn start(&mut self) {
        let now = Instant::now();
        let random = &mut self.nemesis.random;
        self.phase =
            FaultPhase::Active { until: now + random.millis(2_500, 6_000), next_at: now + random.millis(0, 300) };
    }

    async fn stop(&mut self, world: &mut SimWorld) {
        world.monitor.iter().for_each(|monitor| monitor.withheld.lock().clear());
        if std::mem::take(&mut self.are_regions_isolated) || matches!(self.phase, FaultPhase::Active { .. }) {
            self.nemesis.heal(world).await;
        }
        self.phase = FaultPhase::Calm(self.calm_since().unwrap_or_else(Instant::now));
    }

    /// Injects a fault, or repairs some, if that is due. A crash comes first, so the caller has seen the node's state.
    pub async fn poll(&mut self, world: &mut SimWorld) {
        let is_changing = |topology: Arc<Topology>| {
            topology.running.is_some() || topology.members.values().any(|member| member.state == NodeState::Joining)
        };
        if matches!(self.phase, FaultPhase::Armed) && world.topology().is_some_and(is_changing) {
            self.start();
        }
        let (FaultPhase::Active { until, next_at }, now) = (self.phase, Instant::now()) else { return };
        if now >= until {
            return self.stop(world).await;
        }
        if let Some(remaining) = self.seal_crashes_left.filter(|remaining| *remaining > 0)
            && let Some(leader) = sealing_leader(world)
        {
            self.seal_crashes_left = Some(remaining - 1);
            world.trace.log(format!("{leader}, which has sealed a partition, crashes"));
            self.nemesis.crash(world, &[leader], 0, 30).await;
        } else if self.target == FaultTarget::Anything && now >= next_at {
            self.phase =
                FaultPhase::Active { until, next_at: now + self.nemesis.random.millis(100, self.nemesis.interval_ms) };
            self.inject_fault(world).await;
        }
        self.nemesis.restart_due(world, Duration::ZERO).await;
    }

    async fn inject_fault(&mut self, world: &mut SimWorld) {
        let nemesis = &mut self.nemesis;
        if nemesis.heal_at.take_if(|heal_at| *heal_at <= Instant::now()).is_some() {
            nemesis.degraded_region = None;
            nemesis.heal_network(world);
        }
        let involved = nemesis.random.pick(&nodes_in_change(world)).copied();
        let fault = nemesis.random.pick(&nemesis.faults).copied().unwrap_or(Fault::LeaderRestart);
        match (involved, nemesis.random.below(8)) {
            (Some(node), roll @ 0..3) => {
                world.trace.log(format!("{node}, which takes part in the change, crashes"));
                nemesis.crash(world, &[node], 0, if roll == 0 { 3_000 } else { 30 }).await;
            }
            (Some(node), 3) => {
                let direction = nemesis.random.below(3);
                world.trace.log(format!("{node}, which takes part in the change, is cut off ({direction})"));
                nemesis.cut_links(world, &[node], &other_nodes(world, &[node]), direction);
            }
            _ if fault == Fault::LostDisk => {
                let node = nemesis.pick_node(world);
                if may_lose_disk(world, node) {
                    world.trace.log(format!("{node} loses its disk"));
                    world.crash(node, 0).await;
                    world.monitor.iter().for_each(|monitor| monitor.withheld.lock().clear());
                    nemesis.heal_network(world);
                    world.replace_disks(&[node]).await;
                    world.trace.log(format!("{node} is back"));
                }
            }
            _ => nemesis.inject(world, fault).await,
        }
    }
}

/// Keeps all messages of data groups from the nodes that have no replica of them.
fn withhold_from_new_replicas(world: &SimWorld) {
    let Some(monitor) = &world.monitor else { return };
    for node in world.running_nodes() {
        for (id, _) in node.data_groups.iter().filter(|(_, data)| data.group.status().last_log_index.is_none()) {
            world.trace.log(format!("{} gets no messages of {id}", node.local.id));
            monitor.withheld.lock().insert((node.local.id, *id));
        }
    }
}

/// Returns a node that leads a group with a sealed partition.
fn sealing_leader(world: &SimWorld) -> Option<NodeId> {
    let has_sealed = |data: &replica::node::DataGroup| {
        let is_sealed = |partition| matches!(data.machine.ownership(partition).stage, OwnershipStage::Sealed(_));
        data.group.is_leader() && data.machine.moving_partitions().into_iter().any(is_sealed)
    };
    world.running_nodes().find(|node| node.data_groups.values().any(has_sealed)).map(|node| node.local.id)
}

/// Returns the coordinator, and the leaders and new members of the groups that move.
fn nodes_in_change(world: &SimWorld) -> Vec<NodeId> {
    let mut involved = Vec::new();
    for node in world.running_nodes() {
        let topology = node.topology();
        for group in raft_groups(&node).into_iter().filter(|group| group.is_leader()) {
            let id = group.id();
            let members = group.members();
            let wanted = topology.voters(node.region.id, id);
            let new_voters: Vec<NodeId> =
                wanted.iter().copied().filter(|voter| !members.voters.contains(voter)).collect();
            let has_moves = node.data_groups.get(&id).is_some_and(|data| !data.machine.moving_partitions().is_empty());
            if id == GroupId::CONTROL || has_moves || !members.is_settled || !new_voters.is_empty() {
                involved.extend(new_voters.into_iter().chain([node.local.id]));
            }
        }
    }
    involved
}

/// Returns whether all groups of a node keep a majority without its disk, and go on doing so in the running change.
fn may_lose_disk(world: &SimWorld, id: NodeId) -> bool {
    let Some(topology) = world.topology() else { return false };
    let keeps_nodes = topology.running.as_ref().is_some_and(|running| {
        matches!(
            running.change,
            ChangeKind::Drain(_) | ChangeKind::Rebalance | ChangeKind::MovePartition(..) | ChangeKind::MoveTenant(..)
        )
    });
    let has_spare_voters = |node: Arc<replica::Node>| {
        let is_safe = |group: &consensus::RaftGroup| group.members().voters.len() >= REPLICATION_FACTOR;
        let is_same_region = world.region_of(node.local.id) == world.region_of(id);
        !is_same_region || raft_groups(&node).iter().filter(|group| node.holds(group.id())).all(is_safe)
    };
    // The recordings of an earlier lost disk may still have one copy only.
    let is_repaired =
        world.lost_disks == 0 || world.node_ids().into_iter().all(|node| world.blob_names(node).is_empty());
    keeps_nodes
        && is_repaired
        && topology.members.keys().all(|node| world.is_serving(*node))
        && world.running_nodes().all(has_spare_voters)
}
