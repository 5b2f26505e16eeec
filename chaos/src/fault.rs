//! Injects faults, proves that they had an effect, and heals them.

use crate::cluster::LocalCluster;
use crate::network::LinkCut;
use crate::probe::{Leader, find_leader};
use crate::setup::ClusterApi;
use anyhow::{Context as _, Result};
use serde::{Deserialize, Serialize};
use std::time::{Duration, Instant};

/// A fault. Regions are given by their names.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "kind", rename_all = "snake_case", deny_unknown_fields)]
pub enum Fault {
    /// Kills the leader of the tenant's Raft group, and starts it again.
    KillLeader { region: String },
    /// Kills a node that does not lead the tenant's Raft group, and starts it again.
    KillFollower { region: String },
    /// Kills all nodes of a region at once, and starts them again.
    KillRegion { region: String },
    /// Drops all packets between a region and the others.
    CutRegion {
        region: String,
        /// Whether packets from the region still arrive at the others.
        one_way: bool,
    },
    /// Stops the leader of the tenant's Raft group, while its connections stay open.
    PauseLeader { region: String },
    /// Kills a node and deletes everything it stored. It starts again without data.
    LoseDisk { region: String },
}

/// A fault that was injected.
pub struct InjectedFault {
    /// The time of the injection.
    pub injected_at: Instant,
    /// The description of what was hit.
    pub description: String,
    /// Nodes that do not run and must be started again.
    pub killed_nodes: Vec<String>,
    is_wiped: bool,
    paused_node: Option<String>,
    cut: Option<LinkCut>,
    previous_leader: Option<Leader>,
}

/// The evidence that a fault had an effect.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct FaultEffect {
    /// Whether it had an effect.
    #[serde(rename = "did_bite")]
    pub had_effect: bool,
    /// The observation.
    pub evidence: String,
}

/// The cluster into which a fault is injected.
pub struct FaultContext<'a> {
    /// The processes.
    pub cluster: &'a mut LocalCluster,
    /// The client of the cluster's API.
    pub api: &'a ClusterApi,
    /// The tenant's Raft group.
    pub group: String,
}

impl Fault {
    /// Returns the region that is hit.
    pub fn region(&self) -> &str {
        match self {
            Self::KillLeader { region }
            | Self::KillFollower { region }
            | Self::KillRegion { region }
            | Self::CutRegion { region, .. }
            | Self::PauseLeader { region }
            | Self::LoseDisk { region } => region,
        }
    }

    /// Returns the reason why this machine cannot inject the fault, if there is one.
    pub fn unsupported_reason(&self) -> Option<String> {
        match self {
            Self::CutRegion { .. } => crate::network::check_nftables().err(),
            _ => None,
        }
    }

    pub async fn inject(&self, ctx: &mut FaultContext<'_>) -> Result<InjectedFault> {
        let region = ctx.region_index(self.region())?;
        let previous_leader = find_leader(ctx.api, region, &ctx.group, None).await;
        let leader = previous_leader
            .clone()
            .with_context(|| format!("group {} of {} has no leader", ctx.group, self.region()))?;
        let nodes = ctx.cluster.nodes_in_region(self.region());
        let follower = nodes.iter().find(|name| **name != leader.node).context("the region has no follower")?.clone();
        let mut injected = InjectedFault {
            injected_at: Instant::now(),
            description: String::new(),
            killed_nodes: Vec::new(),
            is_wiped: false,
            paused_node: None,
            cut: None,
            previous_leader,
        };
        match self {
            Self::KillLeader { .. } => injected.kill(ctx.cluster, &[leader.node], "leader")?,
            Self::KillFollower { .. } => injected.kill(ctx.cluster, &[follower], "follower")?,
            Self::KillRegion { .. } => injected.kill(ctx.cluster, &nodes, "region")?,
            Self::LoseDisk { .. } => {
                injected.kill(ctx.cluster, std::slice::from_ref(&follower), "node and its disk")?;
                ctx.cluster.node(&follower)?.wipe()?;
                injected.is_wiped = true;
            }
            Self::PauseLeader { .. } => {
                injected.injected_at = Instant::now();
                ctx.cluster.node(&leader.node)?.pause()?;
                injected.description = format!("stopped the leader {}", leader.node);
                injected.paused_node = Some(leader.node);
            }
            Self::CutRegion { one_way, .. } => {
                let (inside, outside) = ctx.link_ports(self.region());
                // With a one-way cut, packets to the region are dropped, and those from it arrive.
                injected.injected_at = Instant::now();
                injected.cut = Some(LinkCut::between(&outside, &inside, !one_way)?);
                let direction = if *one_way { "nothing arrives in it" } else { "nothing passes" };
                injected.description = format!("cut region {} off: {direction}", self.region());
            }
        }
        Ok(injected)
    }
}

impl FaultContext<'_> {
    fn region_index(&self, name: &str) -> Result<usize> {
        let mut names = self.api.regions.iter();
        names.position(|region| region == name).with_context(|| format!("the cluster has no region '{name}'"))
    }

    /// Returns the UDP link ports of a region's nodes, and the ports of all other nodes.
    fn link_ports(&self, region: &str) -> (Vec<u16>, Vec<u16>) {
        let description = self.cluster.description();
        let (inside, outside): (Vec<_>, Vec<_>) =
            description.nodes().partition(|(node_region, _)| node_region.name == region);
        let ports = |nodes: Vec<(&model::cluster::Region, &model::cluster::Node)>| {
            nodes.into_iter().map(|(_, node)| node.link.port).collect()
        };
        (ports(inside), ports(outside))
    }
}

impl InjectedFault {
    fn kill(&mut self, cluster: &mut LocalCluster, names: &[String], role: &str) -> Result<()> {
        self.injected_at = cluster.kill(names)?;
        self.description = format!("killed the {role}: {}", names.join(", "));
        self.killed_nodes = names.to_vec();
        Ok(())
    }

    /// Checks during the fault whether it has an effect.
    pub async fn check_effect(&self, fault: &Fault, ctx: &FaultContext<'_>) -> Result<FaultEffect> {
        let region = ctx.region_index(fault.region())?;
        match fault {
            Fault::KillLeader { .. } | Fault::PauseLeader { .. } => {
                let previous_leader =
                    self.previous_leader.as_ref().context("no leader was recorded before the fault")?;
                let new_leader = find_leader(ctx.api, region, &ctx.group, Some(&previous_leader.node)).await;
                let had_effect = new_leader.as_ref().is_some_and(|new_leader| {
                    new_leader.node != previous_leader.node && new_leader.term > previous_leader.term
                });
                let format_leader = |leader: &Leader| format!("{} in term {}", leader.node, leader.term);
                let new_leader_text = new_leader.as_ref().map_or("nobody".to_owned(), format_leader);
                Ok(FaultEffect {
                    had_effect,
                    evidence: format!(
                        "group {} was led by {}, then by {new_leader_text}",
                        ctx.group,
                        format_leader(previous_leader)
                    ),
                })
            }
            Fault::KillFollower { .. } | Fault::LoseDisk { .. } | Fault::KillRegion { .. } => {
                let mut unreachable = Vec::new();
                for endpoint in ctx.api.endpoints.iter().filter(|endpoint| self.killed_nodes.contains(&endpoint.node)) {
                    let request = crate::client::api_request(holdfast_client::Method::GET, "/healthz", "");
                    if ctx.api.client.send(endpoint, &request.within(Duration::from_secs(1))).await.is_err() {
                        unreachable.push(endpoint.node.as_str());
                    }
                }
                let had_effect = unreachable.len() == self.killed_nodes.len();
                Ok(FaultEffect { had_effect, evidence: format!("no response from {}", unreachable.join(", ")) })
            }
            Fault::CutRegion { .. } => {
                let dropped = self.cut.as_ref().context("no link cut is active")?.dropped_packets()?;
                let had_effect = !dropped.is_empty() && dropped.iter().all(|count| *count > 0);
                Ok(FaultEffect { had_effect, evidence: format!("packets dropped in each direction: {dropped:?}") })
            }
        }
    }

    /// Heals the fault and returns the time.
    pub fn heal(&mut self, ctx: &mut FaultContext<'_>) -> Result<Instant> {
        let healed_at = Instant::now();
        self.cut = None;
        if let Some(name) = self.paused_node.take() {
            ctx.cluster.node(&name)?.resume()?;
        }
        let killed_nodes = std::mem::take(&mut self.killed_nodes);
        if self.is_wiped {
            ctx.cluster.rejoin(&killed_nodes)?;
        } else {
            ctx.cluster.restart(&killed_nodes)?;
        }
        Ok(healed_at)
    }
}
