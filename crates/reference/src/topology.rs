//! The operations that change a cluster's topology, and the machines that they need.

use crate::swarm::FIRST_MIXED_SEED;
use crate::{Node, Random};

/// A change of the topology. One that is impossible in the current cluster first makes the changes that it needs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TopologyOperation {
    Adopt,
    AddNode,
    Drain,
    Undrain,
    /// A new node replaces one that runs, or one that is destroyed.
    Replace,
    Remove,
    /// A node is destroyed and removed, and its destruction is recorded.
    RemoveDead,
    SetRack,
    Rebalance,
    MovePartition,
    /// A tenant gets one more region.
    ExtendTenant,
    /// A tenant leaves a region.
    ShrinkTenant,
    MoveHome,
    AddRegion,
    /// A region that runs is fenced, and unfenced again.
    Fence,
    /// A region is destroyed, fenced and forgotten.
    Forget,
    RemoveRegion,
    /// A change is cancelled soon after it has started.
    Cancel,
    /// The regions lose each other while a partition moves, and each has to serve.
    LoseControl,
}

/// Every operation with its name.
pub const OPERATIONS: [(TopologyOperation, &str); 19] = [
    (TopologyOperation::Adopt, "adopt"),
    (TopologyOperation::AddNode, "add-node"),
    (TopologyOperation::Drain, "drain"),
    (TopologyOperation::Undrain, "undrain"),
    (TopologyOperation::Replace, "replace"),
    (TopologyOperation::Remove, "remove"),
    (TopologyOperation::RemoveDead, "remove-dead"),
    (TopologyOperation::SetRack, "set-rack"),
    (TopologyOperation::Rebalance, "rebalance"),
    (TopologyOperation::MovePartition, "move-partition"),
    (TopologyOperation::ExtendTenant, "extend-tenant"),
    (TopologyOperation::ShrinkTenant, "shrink-tenant"),
    (TopologyOperation::MoveHome, "move-home"),
    (TopologyOperation::AddRegion, "add-region"),
    (TopologyOperation::Fence, "fence"),
    (TopologyOperation::Forget, "forget"),
    (TopologyOperation::RemoveRegion, "remove-region"),
    (TopologyOperation::Cancel, "cancel"),
    (TopologyOperation::LoseControl, "lose-control"),
];

/// The topology changes of a run.
#[derive(Clone, Debug)]
pub enum ChangeSequence {
    Operations(Vec<TopologyOperation>),
    /// Operations with hazards, moves of the idle tenant, and disks that are lost just after a change.
    Mixed(Vec<MixedRound>),
    /// One node becomes three and then five, two regions join, the tenants move, and the first region is removed.
    Tour,
    /// With a short healing timeout: a node is cut off from a minority, dies or stops; others join; operations follow.
    Healing(Vec<TopologyOperation>),
    /// The cluster grows to this many regions with this many nodes each, and is rebalanced.
    Grow {
        regions: usize,
        nodes: usize,
    },
}

/// An operation of a mixed seed, and the events that follow it in the idle tenant's region.
#[derive(Clone, Copy, Debug)]
pub struct MixedRound(pub TopologyOperation, pub Option<FollowUp>, pub Option<LossRecovery>);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FollowUp {
    MoveTenant,
    RemoveNode,
    SlowFollower,
}

/// The way in which a region comes back after the loss of all its disks.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LossRecovery {
    Restored,
    Empty,
}

impl ChangeSequence {
    fn mixed(operations: Vec<TopologyOperation>, may_lose: bool, random: &mut Random) -> Self {
        // The model knows only that one other region has a confirmed write, so a run loses one at most.
        let loses_region = may_lose && !operations.contains(&TopologyOperation::Forget) && random.chance(60);
        let loss_round = random.index(operations.len());
        let recovery = if random.chance(60) { LossRecovery::Restored } else { LossRecovery::Empty };
        let round = |(index, operation)| {
            let follow_up = match random.below(10) {
                0..4 => Some(FollowUp::MoveTenant),
                4 | 5 => Some(FollowUp::RemoveNode),
                6 => Some(FollowUp::SlowFollower),
                _ => None,
            };
            MixedRound(operation, follow_up, (loses_region && index == loss_round).then_some(recovery))
        };
        Self::Mixed(operations.into_iter().enumerate().map(round).collect())
    }

    /// Returns the change that follows the restore of the whole cluster, in a third of the mixed seeds.
    pub fn after_restore(seed: u64) -> Option<Self> {
        let mut random = Random::new(seed, 0x70b3);
        random.chance(33).then(|| Self::mixed(vec![OPERATIONS[random.index(OPERATIONS.len())].0], false, &mut random))
    }

    /// Draws four operations, or two for a mixed seed.
    ///
    /// One is chosen by the seed's number, so that consecutive seeds have all of them.
    pub fn generate(seed: u64, candidates: &[TopologyOperation]) -> Self {
        let mut random = Random::new(seed, 0x70b0);
        let mut operations: Vec<TopologyOperation> = (0..if seed >= FIRST_MIXED_SEED { 1 } else { 3 })
            .filter_map(|_| random.pick(candidates).copied())
            .collect();
        let required = candidates.iter().cycle().nth((seed % candidates.len().max(1) as u64) as usize);
        required.into_iter().for_each(|required| operations.insert(random.index(operations.len() + 1), *required));
        if seed >= FIRST_MIXED_SEED { Self::mixed(operations, true, &mut random) } else { Self::Operations(operations) }
    }
}

/// The faults that may be injected at present.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AllowedFaults {
    /// None: all machines run, and reach each other.
    None,
    /// Any, for a few seconds of the change that comes next.
    Any,
    /// No region reaches another one.
    RegionsCutOff,
}

/// A state in which a change could delete an only copy, or never end. Files are named by their ids.
#[derive(Clone, Debug)]
pub enum Hazard {
    /// No node can read these files.
    Unreadable(Vec<String>),
    /// Only this node has those of these files that it has, and cannot read them.
    LastCopies(Vec<String>, Node),
    /// A node is stopped.
    NodeStopped(Node),
    /// The leader of the control group does not reach one of these nodes, which all others do.
    HiddenFromLeader(Vec<Node>),
    /// A node runs behind a slow link.
    SlowLink(Node),
    /// A node reports that its disk is nearly full.
    FullDisk(Node),
    /// All nodes have acknowledged events for a sink that is down.
    SinkDown,
}

/// Creates and destroys machines, and injects faults. The simulator and the drills implement it.
#[async_trait::async_trait]
pub trait MachineProvider: Send + Sync {
    /// Presents a token for a new machine, and starts it once the cluster accepts. May be repeated after an error.
    async fn provision(&self, node: Node, token: &str) -> Result<(), String>;
    /// Destroys machines with their disks.
    async fn destroy(&self, nodes: &[Node]);
    /// Ends the current faults, and allows these.
    async fn allow_faults(&self, faults: AllowedFaults);
    async fn inject_hazard(&self, hazard: Hazard) -> Result<(), String>;
    /// Ends all hazards. Fails if acknowledged events do not arrive then.
    async fn clear_hazards(&self) -> Result<(), String>;
    /// Destroys all disks of a region, and brings it back with or without its backups. `token` is an operator's, and
    /// `on_loss` is called while its nodes are down.
    async fn lose_region(
        &self,
        region: usize,
        restores_backups: bool,
        token: &str,
        on_loss: &(dyn Fn() + Sync),
    ) -> Result<(), String>;
    /// Restores a tenant from the backups of its region, or returns `None` if that needs a program that cannot run.
    async fn restore_tenant(&self, _tenant: &str, _region: usize, _token: &str) -> Option<Result<(), String>> {
        None
    }
}

/// Returns the name of the region at a position.
pub fn region_name(position: usize) -> String {
    ["eu", "us", "ap"].get(position).map_or_else(|| format!("r{}", position + 1), |name| (*name).to_owned())
}
