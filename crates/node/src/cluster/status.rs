//! The status of the whole cluster, and the convergence hashes. Only leaders know some facts, so all nodes are queried.

use super::ClusterOverview;
use super::groups::{self, GroupReport};
use super::peer_health::{PeerHealth, poll_peers};
use super::recordings::RecordingBacklogs;
use super::sampler::read_all_counters;
use crate::health::HealthReport;
use crate::types::{
    ClusterMetrics, ClusterStatus, Convergence, GroupStatus, LeasedTaskStatus, LinkStatus, NodeStatus, PartitionHash,
    StuckItem,
};
use api::ApiResult;
use api::types::Requester;
use backup::schedule::status::BackupStatus;
use consensus::RaftRole;
use futures::future::join_all;
use identity::Action;
use machine::command::Lease;
use model::cluster::Region;
use model::topology::{NodeState, Outage};
use model::{GroupId, NodeId, PartitionId, RegionId, TenantId, Topology};
use replica::problems::internal_problem;
use replication::inbox::LinkState;
use std::collections::{BTreeMap, BTreeSet};
use store::replication::links::{LinkView, link_state_name};

/// A member of a group is reported as stuck if it lacks more entries than this.
const ENTRIES_BEHIND_MAX: u64 = 1_000;
/// Another region is reported as stuck if it lacks changes that are older than this.
const EXPOSED_MS_MAX: u64 = 30_000;

impl ClusterOverview {
    /// Returns the state of nodes, groups and links, and everything that is stuck.
    pub async fn cluster_status(&self, requester: &Requester) -> ApiResult<ClusterStatus> {
        self.node.authorize(requester, Action::ClusterRead, TenantId::PLATFORM, "cluster").await?;
        self.collect_status().await
    }

    /// Returns the main metrics of all nodes for the last minutes.
    pub async fn cluster_metrics(&self, requester: &Requester, minutes: u64) -> ApiResult<ClusterMetrics> {
        self.node.authorize(requester, Action::ClusterRead, TenantId::PLATFORM, "cluster/metrics").await?;
        let from_ms = self.node.world.clock.wall_ms().saturating_sub(minutes.saturating_mul(60_000));
        Ok(self.history.lock().metrics_since(&self.node.cluster(), from_ms))
    }

    /// Returns the hash and version vector of each partition in this region. Equal vectors must have equal hashes.
    pub async fn convergence(&self, requester: &Requester) -> ApiResult<Convergence> {
        self.node.authorize(requester, Action::ClusterRead, TenantId::PLATFORM, "convergence").await?;
        let control = self.node.control();
        // A partition is partial if one of its tenants is not stored in this region, so its hash may differ.
        let elsewhere = control.tenants.values().filter(|tenant| !tenant.allows_region(self.node.region.id));
        let partial: BTreeSet<PartitionId> = elsewhere.map(|tenant| self.node.tenant_partition(tenant.id)).collect();
        let mut partitions = Vec::new();
        for group in self.node.data_groups.keys() {
            for (partition, vector, hash) in groups::fetch_digests(&self.node, *group).await? {
                partitions.push(PartitionHash {
                    partition: partition.get(),
                    hash: hex::encode(hash),
                    vector: vector.iter().map(|(origin, sequence)| (origin.to_string(), sequence)).collect(),
                    whole: !partial.contains(&partition),
                });
            }
        }
        partitions.sort_by_key(|partition| partition.partition);
        let mut incomplete = super::recordings::describe_missing_files(&self.node).await;
        let missing = super::missing::describe_missing(&self.node, |region| region == self.node.region.id);
        incomplete.extend(missing.into_iter().map(|(subject, reason)| format!("{subject}: {reason}")));
        Ok(Convergence { region: self.node.region.name.clone(), partitions, lacking: incomplete, replicas: None })
    }

    /// Queries all nodes and combines their reports. A link pulls one group's changes from another region; `stuck`
    /// lists everything that makes no progress.
    pub(crate) async fn collect_status(&self) -> ApiResult<ClusterStatus> {
        let (mut peers, counters) = futures::future::join(poll_peers(&self.node), read_all_counters(self)).await;
        peers.insert(self.node.local.id, PeerHealth::Reported(HealthReport::local(&self.node, &self.links)));
        let reports = groups::fetch_reports(&self.node).await;
        let backlogs = RecordingBacklogs::fetch(&self.node, &peers).await;
        let mut group_statuses: Vec<consensus::GroupStatus> =
            reports.values().flatten().map(|report| report.status.clone()).collect();
        group_statuses.push(self.node.control.group.status());
        // A follower does not know whether its leader reaches a majority. Use the leader's own report.
        for status in &mut group_statuses {
            if let Some(PeerHealth::Reported(report)) = status.leader.and_then(|leader| peers.get(&leader)) {
                status.has_live_leader &= report
                    .led_groups
                    .iter()
                    .all(|leader_status| leader_status.group != status.group || leader_status.has_live_leader);
            }
        }
        let links = self.inbound_links(&peers);
        let mut stuck: Vec<StuckItem> = group_statuses.iter().filter_map(|status| self.stuck_group(status)).collect();
        stuck.extend(reports.iter().filter(|(_, report)| report.is_none()).map(|(group, _)| unreachable_group(*group)));
        stuck.extend(self.stuck_change().await);
        stuck.extend(self.stuck_nodes(&peers));
        stuck.extend(self.stuck_members(&peers));
        stuck.extend(self.stuck_replicas());
        stuck.extend(self.stuck_exposures()?.into_iter().chain(self.stuck_pipeline()));
        stuck.extend(self.stuck_backups(&peers).await);
        stuck.extend(backlogs.stuck_items(&self.node, EXPOSED_MS_MAX));
        let missing = super::missing::describe_missing(&self.node, |region| !self.is_fenced(region));
        stuck.extend(missing.into_iter().map(|(subject, reason)| StuckItem {
            what: subject,
            why: reason,
            since_ms: None,
        }));
        let unreachable = self.unreachable_regions(&peers);
        // If a whole region does not respond, report it once instead of each of its links.
        stuck.extend(
            links
                .iter()
                .filter(|((_, from), _)| !unreachable.contains(from) && !self.is_fenced(*from))
                .filter_map(|(key, link)| self.stuck_link(*key, link)),
        );
        stuck.extend(self.node.clocks.skew_warning().map(|reason| StuckItem {
            what: "clock".into(),
            why: reason,
            since_ms: None,
        }));
        let exposure_ms = exposure_by_link(&reports);
        let cluster = self.node.cluster();
        let lagging_links =
            exposure_ms.iter().filter(|((_, to), age_ms)| **age_ms > EXPOSED_MS_MAX && !self.is_fenced(*to));
        stuck.extend(lagging_links.map(|((group, to), age_ms)| StuckItem {
            what: format!("group {} in {}", group.name(), self.node.region_name(*to)),
            why: format!("it lacks writes made here {} s ago", age_ms / 1_000),
            since_ms: Some(self.node.world.clock.wall_ms().saturating_sub(*age_ms)),
        }));
        Ok(ClusterStatus {
            cluster: cluster.name.clone(),
            region: self.node.region.name.clone(),
            node: self.node.local.name.clone(),
            environment: Some(replica::platform::variant_name(&cluster.environment)),
            version: env!("CARGO_PKG_VERSION").into(),
            nodes: cluster.nodes().map(|(region, node)| node_view(region, node, peers.get(&node.id))).collect(),
            groups: group_statuses.iter().map(|status| self.group_view(status)).collect(),
            duties: self.leased_tasks()?,
            links: links.iter().map(|(key, link)| self.link_view(*key, link, &exposure_ms, &backlogs)).collect(),
            region_links: self.region_links(&peers, &counters, &backlogs),
            change: self.node.topology().running.as_ref().map(|running| running.title.clone()),
            stuck,
        })
    }

    fn link_view(
        &self,
        (group, region): (GroupId, RegionId),
        link: &LinkView,
        exposure_ms: &BTreeMap<(GroupId, RegionId), u64>,
        backlogs: &RecordingBacklogs,
    ) -> LinkStatus {
        let recordings_exposed_ms = backlogs.exposed_ms(&self.node, (self.node.region.id, region), Some(group));
        LinkStatus {
            region: self.node.region_name(region),
            group: group.get().to_string(),
            state: link_state_name(link.state).into(),
            behind: link.behind,
            lag_ms: None,
            exposed_ms: exposure_ms.get(&(group, region)).copied().max(recordings_exposed_ms).unwrap_or(0),
        }
    }

    fn leased_tasks(&self) -> ApiResult<Vec<LeasedTaskStatus>> {
        let leases = self
            .node
            .home_group()
            .machine
            .leases()
            .map_err(|error| internal_problem("the leased tasks cannot be read", &error))?;
        let view = |(task, lease): (String, Lease)| LeasedTaskStatus {
            node: self.node.node_name(lease.holder),
            epoch: lease.epoch,
            duty: task,
        };
        Ok(leases.into_iter().map(view).collect())
    }

    fn group_view(&self, status: &consensus::GroupStatus) -> GroupStatus {
        GroupStatus {
            group: status.group.name(),
            // Without a current leader, do not name the previous one.
            leader: status.leader.filter(|_| status.has_live_leader).map(|leader| self.node.node_name(leader)),
            role: if status.node == self.node.local.id { role_name(status.role) } else { "none" }.into(),
            term: status.term,
            committed: status.committed.unwrap_or(0),
            applied: status.applied.unwrap_or(0),
            voters: status.voters.iter().map(|voter| self.node.node_name(*voter)).collect(),
            learners: status.learners.iter().map(|learner| self.node.node_name(*learner)).collect(),
        }
    }

    /// Returns the links from other regions, as reported by the leaders of this region's groups.
    fn inbound_links(&self, peers: &BTreeMap<NodeId, PeerHealth>) -> BTreeMap<(GroupId, RegionId), LinkView> {
        let members = self.node.region_nodes();
        let reported = members.iter().filter_map(|node| match peers.get(&node.id) {
            Some(PeerHealth::Reported(report)) => Some(&report.links),
            _ => None,
        });
        reported.flatten().map(|(group, region, link)| ((*group, *region), *link)).collect()
    }

    /// Returns whether another region is fenced, so that nothing is expected of it.
    fn is_fenced(&self, region: RegionId) -> bool {
        region != self.node.region.id && !self.node.topology().is_replication_source(region)
    }

    fn unreachable_regions(&self, peers: &BTreeMap<NodeId, PeerHealth>) -> Vec<RegionId> {
        let is_unreachable = |id: &NodeId| matches!(peers.get(id), Some(PeerHealth::Unreachable));
        let cluster = self.node.cluster();
        let regions = cluster.regions.iter().filter(|region| region.nodes.iter().all(|node| is_unreachable(&node.id)));
        regions.map(|region| region.id).collect()
    }

    fn stuck_group(&self, status: &consensus::GroupStatus) -> Option<StuckItem> {
        let subject = format!("group {}", status.group.name());
        let stuck = |reason: String| Some(StuckItem { what: subject.clone(), why: reason, since_ms: None });
        if let Some(fault) = &status.fatal_error {
            let is_local = status.node == self.node.local.id;
            let location = if is_local { "this node".to_owned() } else { self.node.node_name(status.node) };
            return stuck(format!("stopped on {location}: {fault}"));
        }
        if status.voters.is_empty() {
            return stuck("not initialised: not all nodes of the new cluster have been started".into());
        }
        if !status.has_live_leader {
            return stuck("no leader with a majority: a majority of its voters cannot be reached from here".into());
        }
        let applied = status.applied.unwrap_or(0);
        let committed = status.committed.unwrap_or(0);
        (applied + ENTRIES_BEHIND_MAX < committed)
            .then(|| stuck(format!("{} entries are committed and not applied here yet", committed - applied)))?
    }

    /// Reports a change of the topology that has stalled.
    async fn stuck_change(&self) -> Option<StuckItem> {
        let change = self.node.topology().running.clone()?;
        let waiting = topology::stall_reasons(&self.node).await?;
        let reason = format!("has stalled: {}", waiting.join("; "));
        Some(StuckItem { what: format!("change {} ({})", change.id, change.title), why: reason, since_ms: None })
    }

    /// Reports the files of the pipeline and of rules that this node has refused.
    fn stuck_pipeline(&self) -> Vec<StuckItem> {
        let stuck = |subject, reason| StuckItem {
            what: format!("{subject} of {}", self.node.local.name),
            why: reason,
            since_ms: None,
        };
        let pipeline_errors = self.ingestion.config_errors().into_iter().map(|reason| stuck("pipeline", reason));
        pipeline_errors.chain(self.ingestion.rules_error().map(|reason| stuck("rules", reason))).collect()
    }

    /// Reports the listeners and sinks that strict mode refuses.
    fn stuck_exposures(&self) -> ApiResult<Vec<StuckItem>> {
        if !self.node.control().is_strict(TenantId::PLATFORM) {
            return Ok(Vec::new());
        }
        let stuck = |(node, exposure): (String, String)| StuckItem {
            what: format!("node {node}"),
            why: format!("strict mode refuses {exposure}"),
            since_ms: None,
        };
        Ok(self.node.exposures()?.into_iter().map(stuck).collect())
    }

    /// Reports nodes that do not respond or are not ready, unless that is intended.
    fn stuck_nodes(&self, peers: &BTreeMap<NodeId, PeerHealth>) -> Vec<StuckItem> {
        let unreachable = self.unreachable_regions(peers);
        let mut stuck: Vec<StuckItem> = unreachable
            .iter()
            .filter(|region| !self.is_fenced(**region))
            .map(|region| StuckItem {
                what: format!("region {}", self.node.region_name(*region)),
                why: "none of its nodes responds".into(),
                since_ms: None,
            })
            .collect();
        let topology = self.node.topology();
        let others = topology
            .cluster
            .nodes()
            .filter(|(region, _)| !unreachable.contains(&region.id) && !self.is_fenced(region.id));
        stuck.extend(others.filter_map(|(region, node)| {
            let subject = format!("node {}", node.name);
            let is_active = topology.node_state(node.id) == Some(NodeState::Active);
            match peers.get(&node.id) {
                _ if topology.trust.revoked.contains(&node.id) => {
                    Some(StuckItem { what: subject, why: "is revoked: remove it as dead".into(), since_ms: None })
                }
                Some(PeerHealth::Reported(_)) if topology.is_evacuated(node.id) => {
                    let cause = match topology.extension.outages.get(&node.id) {
                        Some(Outage::Repeated) => "has failed twice within a day",
                        _ if !self.node.control().is_healing_enabled() => "healing is off",
                        _ => return None,
                    };
                    let reason = format!("runs, but {cause}, and stays drained until `cluster undrain`");
                    Some(StuckItem { what: subject, why: reason, since_ms: None })
                }
                _ if topology.is_evacuated(node.id) => Some(StuckItem {
                    what: subject,
                    why: "was drained as dead; its disk keeps erased data until it is back or destroyed".into(),
                    since_ms: None,
                }),
                Some(PeerHealth::Unreachable) if is_active || is_voter(&topology, node.id) => Some(StuckItem {
                    what: subject,
                    why: "does not respond".into(),
                    since_ms: self.last_contact_ms(peers, node.id),
                }),
                Some(PeerHealth::Reported(HealthReport { not_ready: Some(reason), .. }))
                    if is_active && topology.is_serving(region.id) =>
                {
                    Some(StuckItem { what: subject, why: format!("is not ready: {reason}"), since_ms: None })
                }
                _ => None,
            }
        }));
        stuck
    }

    /// Returns the time at which a leader last received a message from a node.
    fn last_contact_ms(&self, peers: &BTreeMap<NodeId, PeerHealth>, id: NodeId) -> Option<u64> {
        let led_groups = peers.values().filter_map(|health| match health {
            PeerHealth::Reported(report) => Some(&report.led_groups),
            _ => None,
        });
        let ages = led_groups.flatten().filter_map(|status| status.ack_age_ms.get(&id));
        ages.min().map(|age_ms| self.node.world.clock.wall_ms().saturating_sub(*age_ms))
    }

    /// Reports members that respond but lack many log entries, according to the leaders of their groups.
    fn stuck_members(&self, peers: &BTreeMap<NodeId, PeerHealth>) -> Vec<StuckItem> {
        let topology = self.node.topology();
        let mut stuck = Vec::new();
        for (leader, health) in peers {
            let PeerHealth::Reported(report) = health else { continue };
            for status in &report.led_groups {
                let last_index = status.last_log_index.unwrap_or(0);
                for (id, matched) in &status.matched {
                    // A new leader does not know the progress of its followers yet.
                    let Some(matched) = matched.filter(|matched| matched + ENTRIES_BEHIND_MAX < last_index) else {
                        continue;
                    };
                    // A running topology change itself reports the replicas that it is filling.
                    let is_filling = topology.running.is_some() && status.learners.contains(id);
                    if is_filling || matches!(peers.get(id), Some(PeerHealth::Unreachable)) {
                        continue;
                    }
                    let region = topology.cluster.node(*leader).map_or("", |(region, _)| region.name.as_str());
                    stuck.push(StuckItem {
                        what: format!("node {}", self.node.node_name(*id)),
                        why: format!(
                            "lacks {} entries of group {} in {region}",
                            last_index - matched,
                            status.group.name()
                        ),
                        since_ms: None,
                    });
                }
            }
        }
        stuck
    }

    fn stuck_link(&self, (group, from): (GroupId, RegionId), link: &LinkView) -> Option<StuckItem> {
        let reason = match link.state {
            LinkState::Live => return None,
            LinkState::Lagging if !link.connected => "no replication stream from any node of the region".into(),
            LinkState::Lagging => format!("{} changes behind", link.behind.unwrap_or(0)),
            LinkState::NeedsSnapshot => "the other region has purged changes that are missing here".into(),
            LinkState::Bootstrapping => "merging a snapshot".into(),
            LinkState::ClockQuarantine => "its changes are stamped in the future: compare the regions' clocks".into(),
            LinkState::Fenced => "fenced".into(),
        };
        let subject = format!("link from {} for group {}", self.node.region_name(from), group.get());
        Some(StuckItem { what: subject, why: reason, since_ms: Some(link.since_ms) })
    }

    /// Reports the regions whose latest attempt at a backup has failed.
    pub(super) async fn stuck_backups(&self, peers: &BTreeMap<NodeId, PeerHealth>) -> Vec<StuckItem> {
        let stuck = async |region: &Region| {
            let is_ready =
                |id: &NodeId| matches!(peers.get(id), Some(PeerHealth::Reported(report)) if report.not_ready.is_none());
            // Another region is queried through its first ready node. Only a status with a failure is reported.
            let status = match region.id == self.node.region.id {
                true => BackupStatus::load(&self.node).ok().filter(|_| self.backups.destination().is_some())?,
                false => {
                    BackupStatus::fetch(&self.node, region.nodes.iter().map(|node| node.id).find(is_ready)?).await?
                }
            };
            let since_ms = (status.number > 0).then_some(status.timestamp_ms);
            Some(StuckItem {
                what: format!("backups of region {}", region.name),
                why: status.last_failure?.1,
                since_ms,
            })
        };
        let cluster = self.node.cluster();
        join_all(cluster.regions.iter().map(&stuck)).await.into_iter().flatten().collect()
    }
}

/// Returns the age of the oldest change of this region that others have not made durable, by group and region.
fn exposure_by_link(reports: &BTreeMap<GroupId, Option<GroupReport>>) -> BTreeMap<(GroupId, RegionId), u64> {
    let mut exposure_ms = BTreeMap::new();
    for report in reports.values().flatten() {
        exposure_ms.extend(report.exposed_ms.iter().map(|(region, age_ms)| ((report.status.group, *region), *age_ms)));
    }
    exposure_ms
}

fn unreachable_group(group: GroupId) -> StuckItem {
    StuckItem { what: format!("group {}", group.name()), why: "no node that holds it responds".into(), since_ms: None }
}

/// Returns whether the topology makes a node a voter of any group.
fn is_voter(topology: &Topology, node: NodeId) -> bool {
    topology.layout.control.contains(&node) || topology.layout.replicas.values().any(|voters| voters.contains(&node))
}

fn node_view(region: &model::cluster::Region, node: &model::cluster::Node, health: Option<&PeerHealth>) -> NodeStatus {
    let (not_ready, led_groups) = match health {
        Some(PeerHealth::Reported(report)) => (report.not_ready.clone(), &report.led_groups[..]),
        _ => (None, &[][..]),
    };
    NodeStatus {
        node: node.name.clone(),
        region: region.name.clone(),
        answers: !matches!(health, Some(PeerHealth::Unreachable) | None),
        not_ready,
        leads: led_groups.iter().filter(|status| status.has_live_leader).map(|status| status.group.name()).collect(),
    }
}

const fn role_name(role: RaftRole) -> &'static str {
    match role {
        RaftRole::Leader => "leader",
        RaftRole::Follower => "follower",
        RaftRole::Candidate => "candidate",
        RaftRole::Learner => "learner",
        RaftRole::Stopped => "stopped",
    }
}
