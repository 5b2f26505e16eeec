//! The description of a cluster, used by nodes, simulations, chaos drills and deployment.

use crate::address::Address;
use crate::{GroupId, NodeId, Origin, PartitionId, RegionId, TenantId};
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;

/// The security zone of the nodes, unless their description names another.
pub const PROTECTED_ZONE: &str = "protected";

/// The kind of environment. Part of the cluster's identity; chaos drills refuse to run in production.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Environment {
    /// A developer's machine or a demonstration.
    Development,
    Qa,
    /// Drills and rehearsals.
    Staging,
    /// A cluster with customers' data.
    Production,
}

/// A cluster: its regions, their nodes, and the distribution of tenants.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Cluster {
    /// The unique name. Nodes reject certificates of other clusters.
    pub name: String,
    /// One of `development`, `qa`, `staging` and `production`. Drills refuse production.
    pub environment: Environment,
    /// The number of partitions of the tenants' data, 1 to 4096. It never changes.
    #[serde(default = "default_partitions")]
    pub partitions: u16,
    /// The first number of Raft groups in each region, 1 to 64 and at most `partitions`. Partition `p` begins in group
    /// `p mod groups`.
    #[serde(default = "default_groups")]
    pub groups: u16,
    /// The number of detection shards, 1 to 64, which the nodes of a region divide among themselves.
    #[serde(default = "default_detection_shards")]
    pub detection_shards: u16,
    /// The regions, in order of their ids.
    pub regions: Vec<Region>,
    /// Expected latencies between regions. Pairs that are not listed have no known latency.
    #[serde(default)]
    pub links: Vec<ExpectedLink>,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, expecting = "a table: [[regions]] with id, name and nodes")]
pub struct Region {
    /// The id, never reused.
    pub id: RegionId,
    /// The short name, such as `eu`.
    pub name: String,
    /// A number that the cluster raises when the region starts over without its disks. Keep the default, 0.
    #[serde(default)]
    pub incarnation: u16,
    /// The nodes, in order of their ids.
    pub nodes: Vec<Node>,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, expecting = "a table: [[regions.nodes]] with id, name, link, api and metrics")]
pub struct Node {
    /// The id, unique in the cluster.
    pub id: NodeId,
    /// The short name, such as `eu-1`.
    pub name: String,
    /// The security zone, which is part of the node's certificate; `protected` by default.
    #[serde(default = "default_zone")]
    pub zone: String,
    /// The address for other nodes (QUIC over UDP), such as `10.1.0.11:7400`, or a name with a port.
    pub link: Address,
    /// The address for clients (HTTPS).
    pub api: Address,
    /// The address for metrics and health checks (HTTP and HTTPS).
    pub metrics: Address,
}

/// The expected latency between two regions, which are given by name.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, expecting = "a table: [[links]] with from, to and round_trip_ms")]
pub struct ExpectedLink {
    /// The name of one region.
    pub from: String,
    /// The name of the other.
    pub to: String,
    /// The round-trip time between them.
    pub round_trip_ms: u32,
}

fn default_partitions() -> u16 {
    256
}
fn default_groups() -> u16 {
    4
}
fn default_detection_shards() -> u16 {
    2
}
fn default_zone() -> String {
    PROTECTED_ZONE.to_owned()
}

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ClusterError {
    /// The text is not valid TOML or has unexpected fields or types. The message names line and column.
    #[error("{0}")]
    Syntax(String),
    /// The description violates a rule that spans regions or nodes.
    #[error("{0}")]
    Invalid(String),
}

impl Cluster {
    /// Parses and checks a description in TOML.
    pub fn parse(text: &str) -> Result<Self, ClusterError> {
        let cluster: Self = toml::from_str(text).map_err(|error| ClusterError::Syntax(error.to_string()))?;
        cluster.check()?;
        Ok(cluster)
    }

    pub fn to_toml(&self) -> String {
        toml::to_string_pretty(self).expect("cluster description serialises as TOML")
    }

    /// Checks the rules that span regions and nodes.
    pub fn check(&self) -> Result<(), ClusterError> {
        let invalid = |message: String| Err(ClusterError::Invalid(message));
        if crate::schema::check_name(&self.name).is_err() {
            return invalid(format!("cluster name '{}' must be lower-case letters, digits, '_' or '-'", self.name));
        }
        if self.regions.is_empty() {
            return invalid("a cluster needs at least one region".into());
        }
        if !(1..=4096).contains(&self.partitions) {
            return invalid(format!("partitions = {}: between 1 and 4096", self.partitions));
        }
        if !(1..=64).contains(&self.groups) || self.groups > self.partitions {
            return invalid(format!("groups = {}: between 1 and 64, and at most partitions", self.groups));
        }
        if !(1..=64).contains(&self.detection_shards) {
            return invalid(format!("detection_shards = {}: between 1 and 64", self.detection_shards));
        }
        let mut regions = BTreeSet::new();
        let mut names = BTreeSet::new();
        let mut ids = BTreeSet::new();
        let mut addresses = BTreeSet::new();
        for region in &self.regions {
            if crate::schema::check_name(&region.name).is_err() {
                return invalid(format!(
                    "region name '{}' must be lower-case letters, digits, '_' or '-'",
                    region.name
                ));
            }
            if !regions.insert(region.id) || !names.insert(region.name.clone()) {
                return invalid(format!("region '{}' ({}) is given twice", region.name, region.id));
            }
            if region.nodes.is_empty() {
                return invalid(format!("region '{}' has no nodes", region.name));
            }
            for node in &region.nodes {
                if !ids.insert(node.id) || !names.insert(node.name.clone()) {
                    return invalid(format!("node '{}' ({}) is given twice", node.name, node.id));
                }
                if !addresses.insert(("udp", &node.link))
                    || !addresses.insert(("tcp", &node.api))
                    || !addresses.insert(("tcp", &node.metrics))
                {
                    return invalid(format!("node '{}' shares an address with another", node.name));
                }
            }
        }
        for link in &self.links {
            for end in [&link.from, &link.to] {
                if self.region_by_name(end).is_none() {
                    return invalid(format!("link names unknown region '{end}'"));
                }
            }
        }
        Ok(())
    }

    pub fn region(&self, id: RegionId) -> Option<&Region> {
        self.regions.iter().find(|region| region.id == id)
    }
    pub fn region_by_name(&self, name: &str) -> Option<&Region> {
        self.regions.iter().find(|region| region.name == name)
    }
    pub fn node(&self, id: NodeId) -> Option<(&Region, &Node)> {
        self.nodes().find(|(_, node)| node.id == id)
    }
    pub fn node_by_name(&self, name: &str) -> Option<(&Region, &Node)> {
        self.nodes().find(|(_, node)| node.name == name)
    }
    pub fn nodes(&self) -> impl Iterator<Item = (&Region, &Node)> {
        self.regions.iter().flat_map(|region| region.nodes.iter().map(move |node| (region, node)))
    }
    pub fn partition(&self, tenant: TenantId) -> PartitionId {
        tenant.partition(self.partitions)
    }
    /// Returns the data group of the platform's own tenant, which holds a region's alerts, incidents and leased tasks.
    pub fn home_group(&self) -> GroupId {
        self.group(TenantId::PLATFORM)
    }
    /// Returns the data group that holds a tenant in every region.
    pub fn group(&self, tenant: TenantId) -> GroupId {
        self.partition(tenant).group(self.groups)
    }
}

impl Region {
    /// Returns the origin of this region's new changes.
    pub fn origin(&self) -> Origin {
        Origin::new(self.id, self.incarnation)
    }
}
