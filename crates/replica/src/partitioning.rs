//! The facts that stay the same while a node runs: its region, and the numbers of partitions and groups.

use model::{Origin, RegionId};

/// The region of this node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LocalRegion {
    pub id: RegionId,
    pub name: String,
    /// The incarnation that this node's data belongs to.
    pub incarnation: u16,
}

impl LocalRegion {
    /// Returns the origin of this region's new changes.
    pub const fn origin(&self) -> Origin {
        Origin::new(self.id, self.incarnation)
    }
}

/// The numbers of partitions and of the first groups, which determine each partition's initial group.
#[derive(Clone, Copy, Debug)]
pub struct Partitioning {
    pub partitions: u16,
    pub groups: u16,
}
