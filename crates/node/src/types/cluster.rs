//! The cluster: its endpoints, its status and the comparison of regions.

use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use utoipa::ToSchema;

/// The API addresses of the cluster.
#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
pub struct Endpoints {
    /// The cluster's name.
    pub cluster: String,
    /// The region that answered this request.
    pub region: String,
    /// The regions, by id.
    pub regions: Vec<RegionEndpoints>,
}

/// The API addresses of a region.
#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
pub struct RegionEndpoints {
    /// The region's name.
    pub name: String,
    /// The `https://…` address of each of its nodes.
    pub api: Vec<String>,
}

/// The status of the cluster, as seen by this node.
#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
pub struct ClusterStatus {
    /// The cluster's name.
    pub cluster: String,
    /// The region's name.
    pub region: String,
    /// This node's name.
    pub node: String,
    /// The cluster's environment: `development`, `qa`, `staging` or `production`. Earlier releases do not state it.
    #[serde(default)]
    pub environment: Option<String>,
    /// This node's version.
    pub version: String,
    /// All nodes of the cluster.
    #[serde(default)]
    #[schema(required = true)]
    pub nodes: Vec<NodeStatus>,
    /// The title of the change of the topology that is in progress, if any.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub change: Option<String>,
    /// The Raft groups of this node's region; the control group's name is `control`.
    pub groups: Vec<GroupStatus>,
    /// The holders of this region's leased tasks: each task runs on one node at a time.
    pub duties: Vec<LeasedTaskStatus>,
    /// The replication links from other regions, one for each region and group.
    pub links: Vec<LinkStatus>,
    /// The replication between all regions, one link for each direction.
    #[serde(default)]
    #[schema(required = true)]
    pub region_links: Vec<RegionLink>,
    /// The faults and delays that were found, with their reasons; empty if all is well.
    pub stuck: Vec<StuckItem>,
}

/// A node, queried for this response.
#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
pub struct NodeStatus {
    /// The node's name.
    pub node: String,
    /// Its region.
    pub region: String,
    /// Whether it answers this node.
    pub answers: bool,
    /// The reason why it takes no requests, if it reports one.
    pub not_ready: Option<String>,
    /// The groups that it leads with a majority.
    pub leads: Vec<String>,
}

/// A Raft group, as seen by this node.
#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
pub struct GroupStatus {
    /// The name: `0`, `1`, … or `control`.
    pub group: String,
    /// The name of the leader's node, if known.
    pub leader: Option<String>,
    /// The role of this node: `leader`, `follower`, `candidate`, `learner` or `stopped`. It is `none` if the node does
    /// not hold the group; the other members are then those of a node that does.
    pub role: String,
    /// The Raft term.
    pub term: u64,
    /// The highest log index known to be committed.
    pub committed: u64,
    /// The highest log index applied here.
    pub applied: u64,
    /// The names of the voting nodes.
    pub voters: Vec<String>,
    /// The names of the nodes that follow the group without a vote.
    #[serde(default)]
    pub learners: Vec<String>,
}

/// A leased task: work that one node of the region does at a time.
#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
#[schema(as = DutyStatus)]
pub struct LeasedTaskStatus {
    /// The task's name: `detect/0`, `desk`, `sink/webhook`, …
    pub duty: String,
    /// The node that holds the lease.
    pub node: String,
    /// The lease's epoch, which increases each time a node acquires the task.
    pub epoch: u64,
}

/// The replication of a group from another region.
#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
pub struct LinkStatus {
    /// The other region's name.
    pub region: String,
    /// The group.
    pub group: String,
    /// The state: `live`, `lagging`, `needs_snapshot`, `bootstrapping`, `clock_quarantine` or `fenced`.
    pub state: String,
    /// The number of changes not yet received from the other region; `null` while it does not respond.
    pub behind: Option<u64>,
    /// Reserved for the age of the oldest change not yet received, in milliseconds; currently always `null`.
    pub lag_ms: Option<u64>,
    /// The age of the oldest change of this region that the other region has not made durable, in milliseconds; 0 if
    /// none. A recording counts until its bytes are there too.
    #[serde(default)]
    #[schema(required = true)]
    pub exposed_ms: u64,
}

/// The replication from one region to another, over all groups.
#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
pub struct RegionLink {
    /// The region that writes the changes.
    pub from: String,
    /// The region that receives them.
    pub to: String,
    /// `live`, the state of a group's link that is not live, or `unreachable` if one end does not report.
    pub state: String,
    /// The number of changes not yet received, if known.
    pub behind: Option<u64>,
    /// The mean time from the commit of a change to its commit in the receiving region, over a recent ten seconds;
    /// `null` if no change arrived in them.
    pub lag_ms: Option<u64>,
    /// The age of the oldest change that the receiving region has not made durable: the data at risk. `null` if no
    /// leader of the writing region answers. A recording counts until its bytes are there too.
    pub exposed_ms: Option<u64>,
    /// The target for `exposed_ms`: the strictest recovery point objective for a destroyed region among the tenants of
    /// both regions. `null` if they share none.
    pub target_ms: Option<u64>,
}

/// Something that is faulty or makes no progress.
#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
#[schema(as = Stuck)]
pub struct StuckItem {
    /// The affected node, region, group, link, clock, backups or recordings.
    pub what: String,
    /// The reason.
    pub why: String,
    /// The time since when it has lasted, in Unix milliseconds, if known.
    pub since_ms: Option<u64>,
}

/// Hashes for comparing the data of regions.
#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
pub struct Convergence {
    /// The region that responded.
    pub region: String,
    /// The partitions that contain data, by number.
    pub partitions: Vec<PartitionHash>,
    /// The reasons why the region is not known to have all files of its recordings.
    #[serde(default)]
    pub lacking: Vec<String>,
    /// The comparison of the region's replicas, if it was requested.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub replicas: Option<ReplicaComparison>,
}

/// The result of comparing the replicas of a region. They are equal if both lists are empty.
#[derive(Clone, Debug, Default, Serialize, Deserialize, ToSchema)]
pub struct ReplicaComparison {
    /// The groups whose replicas differ, each with its nodes.
    pub different: Vec<String>,
    /// The groups that were not compared in full, each with the reason.
    pub unchecked: Vec<String>,
}

/// The hash of a partition's contents.
#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
pub struct PartitionHash {
    /// The partition's number.
    pub partition: u16,
    /// The hash of all records with their merge state, in hexadecimal.
    pub hash: String,
    /// The last applied change from each origin. Regions with equal vectors must have equal hashes.
    pub vector: BTreeMap<String, u64>,
    /// Whether this region may store all data of the partition. If not, the hash covers only a part.
    #[serde(default = "default_true")]
    #[schema(required = true)]
    pub whole: bool,
}

const fn default_true() -> bool {
    true
}

/// The data of a tenant that its regions lack after a loss.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct MissingData {
    /// The tables and buckets that no region has.
    pub lost: Vec<String>,
    /// The tables and buckets for which a region waits for another one.
    pub waiting: Vec<String>,
    /// The ids of the files of recordings that no running node can read; at most 10,000.
    pub files: Vec<String>,
    /// The number of further such files.
    #[serde(default)]
    pub more_files: u64,
    /// The regions that are silent or have not finished checking their files. More files may be lost there.
    #[serde(default)]
    pub unchecked_regions: Vec<String>,
}

/// The missing data that is to be served as it is from now on.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields, default)]
pub struct NewRecovery {
    /// The names of tables and buckets.
    pub tables: Vec<String>,
    /// The ids of files of recordings.
    pub files: Vec<String>,
    /// The time of the backup from which they were restored, in Unix milliseconds. Without it, their loss is accepted.
    pub restored_ms: Option<u64>,
}
