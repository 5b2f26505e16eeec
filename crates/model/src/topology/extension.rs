//! The fields of a topology that its first stored format does not have. They are stored only once they differ from
//! their defaults, which requires all nodes to be upgraded.

use crate::duration::MINUTE_MS;
use crate::{GroupId, NodeId, RegionId, TenantId};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct TopologyExtension {
    pub healing: HealingSettings,
    /// The nodes that healing has drained, also after their return.
    pub outages: BTreeMap<NodeId, Outage>,
    /// The initial voters of each added group, until it is known to exist. They are fixed here because all of them must
    /// create the group with the same members, even if the layout changes meanwhile.
    pub founders: BTreeMap<(RegionId, GroupId), BTreeSet<NodeId>>,
    /// A tenant that grows faster than it is copied, with the delay of each of its writes in milliseconds.
    pub throttled_tenant: Option<(TenantId, u64)>,
    /// The slots of recordings that a node has given up because its disk was nearly full.
    pub shed_slots: BTreeMap<NodeId, BTreeSet<u8>>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct HealingSettings {
    /// The operator's choice. Without one, it depends on the release that created the cluster.
    pub is_enabled: Option<bool>,
    /// The time without a response after which a node's copies are rebuilt elsewhere.
    pub dead_after_ms: u64,
}

impl Default for HealingSettings {
    fn default() -> Self {
        Self { is_enabled: None, dead_after_ms: 10 * MINUTE_MS }
    }
}

/// The state of a node that healing has drained. New variants go last.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Outage {
    /// The node is undrained once it runs steadily.
    First,
    Ended {
        at_ms: u64,
    },
    /// The node failed again soon after its return, and stays drained.
    Repeated,
}
