//! The part of the topology that decides a region's copies. Other changes of the topology cause no work.

use blobs::placement::holders;
use model::topology::ChangeKind;
use model::{NodeId, RegionId, TableId, TenantId, Topology};

pub(super) type BucketId = (TenantId, TableId);

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct SlotPlacement {
    /// The holders of each slot.
    slots: Vec<Vec<NodeId>>,
    /// The node that is being removed. It may be a holder until the end, if no other can take its place.
    pub(super) leaving: Option<NodeId>,
}

impl SlotPlacement {
    pub(super) fn from_topology(topology: &Topology, region: RegionId) -> Self {
        let leaving = match topology.running.as_ref().map(|running| &running.change) {
            Some(ChangeKind::RemoveNode { node, .. }) if topology.node_region(*node) == Some(region) => Some(*node),
            _ => None,
        };
        Self { slots: (0..=u8::MAX).map(|slot| holders(topology, region, slot)).collect(), leaving }
    }

    /// Returns whether a node has to hand over its files of a slot.
    pub(super) fn must_hand_over(&self, node: NodeId, slot: u8) -> bool {
        self.leaving == Some(node)
            || self.slots.get(usize::from(slot)).is_some_and(|slot_holders| !slot_holders.contains(&node))
    }
}
