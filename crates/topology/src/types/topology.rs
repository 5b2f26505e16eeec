//! The nodes and regions of a cluster, and their changes.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// A change of the topology.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(tag = "type", rename_all = "snake_case", deny_unknown_fields)]
#[schema(example = json!({"type": "rebalance"}))]
pub enum TopologyChange {
    /// Moves leaders and leased tasks off a node, and its replicas if the region has other nodes for them.
    Drain {
        /// The name of the node.
        node: String,
    },
    /// Undoes a drain.
    Undrain {
        /// The name of the node.
        node: String,
    },
    /// Removes a node for good.
    RemoveNode {
        /// The name of the node.
        node: String,
        /// Whether the node will never run again, and so cannot destroy its key.
        #[serde(default)]
        dead: bool,
        /// Whether the region may be left with fewer copies than it has.
        #[serde(default)]
        fewer_copies: bool,
    },
    /// Names the failure domain of a node. The next rebalance goes by it.
    SetRack {
        /// The name of the node.
        node: String,
        /// The rack; none to remove it.
        #[serde(default)]
        rack: Option<String>,
    },
    /// Spreads replicas and partitions evenly over the nodes.
    Rebalance {},
    /// Adds empty data groups to all regions, for the next rebalance. It cannot be undone.
    AddGroups {
        /// The number of groups afterwards, 64 at most.
        total: u16,
    },
    /// Lets the cluster rebuild the copies of dead nodes, add groups and rebalance by itself, or pauses that.
    SetHealing {
        /// Whether it does.
        enabled: bool,
        /// The time without a response after which a node counts as dead; none to keep it.
        #[serde(default)]
        dead_after_ms: Option<u64>,
    },
    /// Moves the partition of a tenant to another group, in all regions.
    MovePartition {
        /// The name of a tenant in the partition.
        tenant: String,
        /// The number of the group.
        group: u16,
    },
    /// Changes the regions of a tenant.
    MoveTenant {
        /// The name of the tenant.
        tenant: String,
        /// Its new regions, the home first.
        regions: Vec<String>,
    },
    /// Stops taking changes from a region.
    FenceRegion {
        /// The name of the region.
        region: String,
    },
    /// Takes changes from a fenced region again, and merges its late writes.
    UnfenceRegion {
        /// The name of the region.
        region: String,
    },
    /// Gives a fenced region up for good. This states that its nodes are stopped.
    ForgetRegion {
        /// The name of the region.
        region: String,
        /// Whether tenants that are in no other region may lose their records, and recordings their files.
        #[serde(default)]
        accept_loss: bool,
    },
    /// Removes a running region that no tenant uses.
    RemoveRegion {
        /// The name of the region.
        region: String,
    },
}

/// A change to begin.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
#[schema(example = json!({"epoch": 4, "change": {"type": "rebalance"}}))]
pub struct NewTopologyChange {
    /// The epoch of its plan. The request fails if the topology has changed since.
    pub epoch: u64,
    /// The change.
    pub change: TopologyChange,
    /// The names of the plan's `only_copies` that may be lost. With them, a request may repeat the running change.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub accept_losses: Vec<String>,
}

/// The effects that a change would have.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct TopologyPlan {
    /// The epoch of the topology for which it was made.
    pub epoch: u64,
    /// The change in words.
    pub title: String,
    /// The moves and other steps; none if there is nothing to do.
    pub steps: Vec<String>,
    /// An estimate of the bytes to be copied.
    pub bytes: u64,
    /// The failures that each region and the control plane survive afterwards.
    pub tolerance: Vec<String>,
    /// Things to know before it begins.
    pub warnings: Vec<String>,
    /// The things that it would delete, and that have no other copy now. It asks again before it deletes.
    #[serde(default)]
    pub only_copies: Vec<OnlyCopy>,
}

/// Something that a change would delete for good.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct OnlyCopy {
    /// Its name, for `accept_losses`.
    pub name: String,
    /// Its state, or the way to save it.
    pub detail: String,
    /// Whether the change begins, and waits for it. Otherwise it begins only if the loss is accepted.
    pub awaited: bool,
}

impl std::fmt::Display for OnlyCopy {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{} ({})", self.name, self.detail)
    }
}

/// A change to cancel.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
#[schema(example = json!({"id": 5}))]
pub struct TopologyCancellation {
    /// The number of the running change.
    pub id: u64,
}

/// The nodes and regions of the cluster, and the running change.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct TopologyView {
    /// The version; 0 until the cluster is adopted.
    pub epoch: u64,
    /// The regions.
    pub regions: Vec<TopologyRegion>,
    /// The change in progress.
    pub running: Option<TopologyChangeView>,
    /// The things that the running change, or else a node that has joined, waits for.
    pub waiting: Vec<String>,
    /// Whether these have not changed for ten minutes.
    pub stalled: bool,
    /// The latest changes that have ended, newest first.
    pub finished: Vec<TopologyChangeView>,
    /// The tokens that are neither used nor expired.
    pub invitations: Vec<InvitationView>,
    /// The nodes that were removed.
    pub removed_nodes: Vec<RemovedNode>,
    /// The present regions and nodes in the form of `cluster.toml`.
    pub description: String,
    /// The changes that the cluster begins by itself. Earlier releases have none.
    #[serde(default)]
    pub healing: HealingView,
}

/// The settings and the state of healing.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct HealingView {
    /// Whether it is on.
    pub enabled: bool,
    /// The time without a response after which a node counts as dead.
    pub dead_after_ms: u64,
    /// The faults that it does not mend now, each with the reason.
    pub waiting: Vec<String>,
}

/// A region in the topology.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct TopologyRegion {
    /// The name.
    pub name: String,
    /// `joining`, `serving`, `fenced` or `leaving`.
    pub state: String,
    /// Its nodes.
    pub nodes: Vec<TopologyNode>,
}

/// A node in the topology.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct TopologyNode {
    /// The name.
    pub name: String,
    /// `joining`, `active`, `draining` or `leaving`.
    pub state: String,
    /// Its failure domain.
    pub rack: Option<String>,
    /// Its address for other nodes.
    pub link: String,
    /// Its address for clients.
    pub api: String,
    /// Whether it has responded just now.
    pub reachable: bool,
    /// Whether it shall vote in the control group.
    pub votes_in_control: bool,
    /// The data groups in which it shall vote.
    pub groups: Vec<u16>,
    /// The data groups of which it has a replica now.
    pub holds: Vec<u16>,
    /// The data groups that it leads.
    pub leads: Vec<u16>,
    /// An estimate of the bytes of tenants' records that it has.
    pub record_bytes: Option<u64>,
}

/// A running or ended change.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct TopologyChangeView {
    /// The number.
    pub id: u64,
    /// The change in words.
    pub title: String,
    /// The login of the person who began it.
    pub by: String,
    /// The time of its beginning, in Unix milliseconds.
    pub began_ms: u64,
    /// The time of its end.
    pub ended_ms: Option<u64>,
    /// Whether it was cancelled.
    pub cancelled: bool,
}

/// A node that was removed, with the record of its key.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct RemovedNode {
    /// The name.
    pub name: String,
    /// The name of its region.
    pub region: String,
    /// The time of its removal, in Unix milliseconds.
    pub removed_ms: u64,
    /// The time at which its key or disk was destroyed; none while the disk may be readable.
    pub destroyed_ms: Option<u64>,
    /// The keys that the node has reported as destroyed.
    pub keys: Vec<String>,
    /// The login of the person who has stated that its disk is destroyed.
    pub attested_by: Option<String>,
    /// Their reference, such as the number of a certificate.
    pub evidence: Option<String>,
}

/// The statement that the disk of a removed node is destroyed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
#[schema(example = json!({"node": "eu-2", "evidence": "certificate 2026-114"}))]
pub struct NewDestruction {
    /// The name of the node.
    pub node: String,
    /// A reference, such as the number of a certificate of destruction.
    pub evidence: String,
}

/// A node to be added.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
#[schema(example = json!({"name": "eu-4", "region": "eu", "rack": "r2"}))]
pub struct NewInvitation {
    /// Its name, which no node or region has ever had.
    pub name: String,
    /// Its region. A new name founds a region.
    pub region: String,
    /// Its failure domain.
    #[serde(default)]
    pub rack: Option<String>,
    /// A node of the region whose replicas it takes, and which is then removed.
    #[serde(default)]
    pub replaces: Option<String>,
}

/// The permission for one node to join.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct InvitationView {
    /// The name of the node.
    pub name: String,
    /// The name of its region.
    pub region: String,
    /// The time at which it expires, in Unix milliseconds.
    pub expires_ms: u64,
    /// The token. It is shown only once.
    pub token: Option<String>,
    /// The change that begins once the node runs. It is shown with the token.
    pub plan: Option<TopologyPlan>,
}

/// The nodes to which a client can send its requests.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct NodeList {
    /// The epoch of the topology, as in the header `Holdfast-Topology`.
    pub epoch: u64,
    /// The region of the responding node.
    pub region: String,
    /// The active nodes in the regions of the session's tenant; those of the responding node's region first.
    pub nodes: Vec<ListedNode>,
    /// The certificates of the authorities that sign those of the nodes, as PEM.
    pub authorities: Vec<String>,
}

/// A node for clients.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ListedNode {
    /// The name.
    pub name: String,
    /// The name of its region.
    pub region: String,
    /// Its base URL.
    pub url: String,
}
