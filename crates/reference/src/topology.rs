//! The operations that change a cluster's topology, and the machines that they need.

use crate::{Node, Random};

/// A change of the topology. One that is impossible in the present cluster first makes the changes that it needs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Operation {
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
    /// A change is cancelled soon after it has begun.
    Cancel,
    /// The regions lose each other while a partition moves, and each has to serve.
    LoseControl,
}

/// Every operation with its name.
pub const OPERATIONS: [(Operation, &str); 19] = [
    (Operation::Adopt, "adopt"),
    (Operation::AddNode, "add-node"),
    (Operation::Drain, "drain"),
    (Operation::Undrain, "undrain"),
    (Operation::Replace, "replace"),
    (Operation::Remove, "remove"),
    (Operation::RemoveDead, "remove-dead"),
    (Operation::SetRack, "set-rack"),
    (Operation::Rebalance, "rebalance"),
    (Operation::MovePartition, "move-partition"),
    (Operation::ExtendTenant, "extend-tenant"),
    (Operation::ShrinkTenant, "shrink-tenant"),
    (Operation::MoveHome, "move-home"),
    (Operation::AddRegion, "add-region"),
    (Operation::Fence, "fence"),
    (Operation::Forget, "forget"),
    (Operation::RemoveRegion, "remove-region"),
    (Operation::Cancel, "cancel"),
    (Operation::LoseControl, "lose-control"),
];

/// The changes of a run.
#[derive(Clone, Debug)]
pub enum Course {
    Operations(Vec<Operation>),
    /// One node becomes three and then five, two regions join, the tenants move, and the first region is removed.
    Walk,
    /// The cluster grows to this many regions with this many nodes each, and is rebalanced.
    Grow {
        regions: usize,
        nodes: usize,
    },
}

impl Course {
    /// Draws four operations. One is chosen by the seed's number, so that consecutive seeds have all of them.
    pub fn draw(seed: u64, from: &[Operation]) -> Self {
        let mut random = Random::new(seed, 0x70b0);
        let mut operations: Vec<Operation> = (0..3).filter_map(|_| random.pick(from).copied()).collect();
        let due = from.iter().cycle().nth((seed % from.len().max(1) as u64) as usize);
        due.into_iter().for_each(|due| operations.insert(random.index(operations.len() + 1), *due));
        Self::Operations(operations)
    }
}

/// The faults that the workload is ready for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Faults {
    /// None: all machines run, and reach each other.
    None,
    /// Any, for a few seconds of the change that comes next.
    Any,
    /// No region reaches another one.
    Divided,
}

/// The provider of machines and faults.
#[async_trait::async_trait]
pub trait Machines: Send + Sync {
    /// Presents a token for a new machine, and starts it once the cluster accepts. May be repeated after an error.
    async fn provide(&self, node: Node, token: &str) -> Result<(), String>;
    /// Destroys machines with their disks.
    async fn destroy(&self, nodes: &[Node]);
    /// Ends the present faults, and allows these.
    async fn allow(&self, faults: Faults);
}

/// Returns the name of the region at a position.
pub fn region_name(position: usize) -> String {
    ["eu", "us", "ap"].get(position).map_or_else(|| format!("r{}", position + 1), |name| (*name).to_owned())
}
