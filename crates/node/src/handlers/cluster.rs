//! The status of the whole cluster, from any node, and the comparison of regions. Some facts are known only to leaders,
//! so that the node asks them.

use super::availability::link_state;
use crate::driver::replication::pull::LinkView;
use crate::driver::report::{Heard, Report, ask_all};
use crate::node::Node;
use crate::problems::internal;
use crate::telemetry::reading::read_all;
use api::core::Answer;
use api::types::{
    Backups, Caller, ClusterMetrics, ClusterStatus, Convergence, DutyStatus, GroupStatus, LinkStatus, NodeStatus,
    PartitionHash, Stuck,
};
use consensus::Role;
use identity::{Action, Session};
use machine::command::Lease;
use model::{GroupId, NodeId, PartitionId, RegionId, TenantId};
use replication::inbox::State;
use std::collections::{BTreeMap, BTreeSet};

/// The number of missing entries from which on a member of a group is reported.
const BEHIND_MAX: u64 = 1_000;
/// The age of changes, in milliseconds, from which on missing durability in another region is reported.
const EXPOSED_MS_MAX: u64 = 30_000;

#[async_trait::async_trait]
impl api::core::Cluster for Node {
    async fn cluster_status(&self, caller: &Caller, session: &Session) -> Answer<ClusterStatus> {
        self.permit(caller, session, Action::ClusterRead, TenantId::PLATFORM, "cluster").await?;
        self.whole_status().await
    }

    async fn cluster_metrics(&self, caller: &Caller, session: &Session, minutes: u64) -> Answer<ClusterMetrics> {
        self.permit(caller, session, Action::ClusterRead, TenantId::PLATFORM, "cluster/metrics").await?;
        let from_ms = self.world.clock.wall_ms().saturating_sub(minutes.saturating_mul(60_000));
        Ok(self.history.lock().since(&self.cluster, from_ms))
    }

    async fn convergence(&self, caller: &Caller, session: &Session) -> Answer<Convergence> {
        self.permit(caller, session, Action::ClusterRead, TenantId::PLATFORM, "convergence").await?;
        let control = self.control();
        let elsewhere = control.tenants.values().filter(|tenant| !tenant.allows(self.region.id));
        let in_part: BTreeSet<PartitionId> = elsewhere.map(|tenant| self.cluster.partition(tenant.id)).collect();
        let mut partitions = Vec::new();
        for data in self.data.values() {
            for (partition, vector, hash) in
                data.machine.digests().map_err(|error| internal("the hashes cannot be read", &error))?
            {
                partitions.push(PartitionHash {
                    partition: partition.get(),
                    hash: hex::encode(hash),
                    vector: vector.iter().map(|(origin, sequence)| (origin.to_string(), sequence)).collect(),
                    whole: !in_part.contains(&partition),
                });
            }
        }
        partitions.sort_by_key(|partition| partition.partition);
        Ok(Convergence { region: self.region.name.clone(), partitions })
    }

    async fn backups(&self, caller: &Caller, session: &Session) -> Answer<Backups> {
        self.permit(caller, session, Action::ClusterRead, TenantId::PLATFORM, "backups").await?;
        self.backups_view()
    }

    async fn back_up(&self, caller: &Caller, session: &Session, is_full: bool) -> Answer<Backups> {
        self.request_backup(caller, session, is_full).await
    }
}

impl Node {
    /// Queries all nodes and combines their reports.
    pub(crate) async fn whole_status(&self) -> Answer<ClusterStatus> {
        let (mut heard, readings) = futures::future::join(ask_all(self), read_all(self)).await;
        heard.insert(self.place.id, Heard::Says(Report::own(self)));
        let mut raft: Vec<consensus::GroupStatus> =
            self.data.values().map(|data| data.group.status()).chain([self.control.group.status()]).collect();
        // A follower does not know whether its leader reaches a majority. Use the leader's own report.
        for status in &mut raft {
            if let Some(Heard::Says(report)) = status.leader.and_then(|leader| heard.get(&leader)) {
                status.is_led &= report.leads.iter().all(|led| led.group != status.group || led.is_led);
            }
        }
        let links = self.links_of(&heard);
        let mut stuck: Vec<Stuck> = raft.iter().filter_map(|status| self.stuck_group(status)).collect();
        stuck.extend(self.stuck_nodes(&heard));
        stuck.extend(self.stuck_members(&heard));
        stuck.extend(self.stuck_backups(&heard).await);
        let silent = self.silent_regions(&heard);
        // If a whole region does not answer, report it once instead of each of its links.
        stuck.extend(
            links
                .iter()
                .filter(|((_, from), _)| !silent.contains(from))
                .filter_map(|(key, link)| self.stuck_link(*key, link)),
        );
        stuck.extend(self.clocks.fault().map(|why| Stuck { what: "clock".into(), why, since_ms: None }));
        let exposed = self.exposed();
        stuck.extend(exposed.iter().filter(|(_, ms)| **ms > EXPOSED_MS_MAX).map(|((group, to), ms)| Stuck {
            what: format!("group {} in {}", group.name(), self.region_name(*to)),
            why: format!("it lacks what was written here {} s ago", ms / 1_000),
            since_ms: Some(self.world.clock.wall_ms().saturating_sub(*ms)),
        }));
        Ok(ClusterStatus {
            cluster: self.cluster.name.clone(),
            region: self.region.name.clone(),
            node: self.place.name.clone(),
            version: env!("CARGO_PKG_VERSION").into(),
            nodes: self.cluster.nodes().map(|(region, node)| node_view(region, node, heard.get(&node.id))).collect(),
            groups: raft.iter().map(|status| self.group_view(status)).collect(),
            duties: self.tasks()?,
            links: links
                .iter()
                .map(|((group, region), link)| LinkStatus {
                    region: self.region_name(*region),
                    group: group.get().to_string(),
                    state: link_state(link.state).into(),
                    behind: link.behind,
                    lag_ms: None,
                    exposed_ms: exposed.get(&(*group, *region)).copied().unwrap_or(0),
                })
                .collect(),
            region_links: self.region_links(&heard, &readings),
            stuck,
        })
    }

    fn tasks(&self) -> Answer<Vec<DutyStatus>> {
        let leases = self.home().machine.leases().map_err(|error| internal("the duties cannot be read", &error))?;
        let view = |(task, lease): (String, Lease)| DutyStatus {
            node: self.node_name(lease.holder),
            epoch: lease.epoch,
            duty: task,
        };
        Ok(leases.into_iter().map(view).collect())
    }

    fn group_view(&self, status: &consensus::GroupStatus) -> GroupStatus {
        GroupStatus {
            group: status.group.name(),
            // Without a current leader, do not name the previous one.
            leader: status.leader.filter(|_| status.is_led).map(|leader| self.node_name(leader)),
            role: role_name(status.role).into(),
            term: status.term,
            committed: status.committed.unwrap_or(0),
            applied: status.applied.unwrap_or(0),
            voters: status.voters.iter().map(|voter| self.node_name(*voter)).collect(),
        }
    }

    /// Returns the links from other regions, as reported by the leaders of this region's groups.
    fn links_of(&self, heard: &BTreeMap<NodeId, Heard>) -> BTreeMap<(GroupId, RegionId), LinkView> {
        let near = self.region.nodes.iter().filter_map(|node| match heard.get(&node.id) {
            Some(Heard::Says(report)) => Some(&report.links),
            _ => None,
        });
        near.flatten().map(|(group, region, link)| ((*group, *region), *link)).collect()
    }

    /// Returns the age of the oldest change of this region that others have not made durable, by group and region.
    fn exposed(&self) -> BTreeMap<(GroupId, RegionId), u64> {
        let of = |(group, data): (&GroupId, &crate::node::DataGroup)| {
            let group = *group;
            self.exposure_ms(data).into_iter().map(move |(region, ms)| ((group, region), ms))
        };
        self.data.iter().flat_map(of).collect()
    }

    fn silent_regions(&self, heard: &BTreeMap<NodeId, Heard>) -> Vec<RegionId> {
        let is_silent = |id: &NodeId| matches!(heard.get(id), Some(Heard::Silent));
        let regions = self.cluster.regions.iter().filter(|region| region.nodes.iter().all(|node| is_silent(&node.id)));
        regions.map(|region| region.id).collect()
    }

    fn stuck_group(&self, status: &consensus::GroupStatus) -> Option<Stuck> {
        let what = format!("group {}", status.group.name());
        let stuck = |why: String| Some(Stuck { what: what.clone(), why, since_ms: None });
        if let Some(fault) = &status.fault {
            return stuck(format!("stopped on this node: {fault}"));
        }
        if status.voters.is_empty() {
            return stuck("it has not begun: not all nodes of the new cluster have been started".into());
        }
        if !status.is_led {
            return stuck("no leader with a majority: a majority of its voters cannot be reached from here".into());
        }
        let (applied, committed) = (status.applied.unwrap_or(0), status.committed.unwrap_or(0));
        (applied + BEHIND_MAX < committed)
            .then(|| stuck(format!("{} entries are committed and not applied here yet", committed - applied)))?
    }

    /// Reports nodes that do not answer or take no requests.
    fn stuck_nodes(&self, heard: &BTreeMap<NodeId, Heard>) -> Vec<Stuck> {
        let silent = self.silent_regions(heard);
        let mut stuck: Vec<Stuck> = silent
            .iter()
            .map(|region| Stuck {
                what: format!("region {}", self.region_name(*region)),
                why: "none of its nodes answers".into(),
                since_ms: None,
            })
            .collect();
        let others = self.cluster.nodes().filter(|(region, _)| !silent.contains(&region.id));
        stuck.extend(others.filter_map(|(_, node)| {
            let what = format!("node {}", node.name);
            match heard.get(&node.id) {
                Some(Heard::Silent) => {
                    Some(Stuck { what, why: "does not answer".into(), since_ms: self.silent_since_ms(heard, node.id) })
                }
                Some(Heard::Says(Report { not_ready: Some(why), .. })) => {
                    Some(Stuck { what, why: format!("takes no requests: {why}"), since_ms: None })
                }
                _ => None,
            }
        }));
        stuck
    }

    /// Returns the time at which a leader last received a message from a node.
    fn silent_since_ms(&self, heard: &BTreeMap<NodeId, Heard>, id: NodeId) -> Option<u64> {
        let leads = heard.values().filter_map(|heard| match heard {
            Heard::Says(report) => Some(&report.leads),
            _ => None,
        });
        let ages = leads.flatten().filter_map(|status| status.heard_ms.get(&id));
        ages.min().map(|ms| self.world.clock.wall_ms().saturating_sub(*ms))
    }

    /// Reports members that answer but lack many log entries, according to the leaders of their groups.
    fn stuck_members(&self, heard: &BTreeMap<NodeId, Heard>) -> Vec<Stuck> {
        let mut stuck = Vec::new();
        for (leader, heard_of) in heard {
            let Heard::Says(report) = heard_of else { continue };
            for status in &report.leads {
                let last = status.last_log.unwrap_or(0);
                for (id, matched) in &status.matched {
                    // A new leader does not know the progress of its followers yet.
                    let Some(matched) = matched.filter(|matched| matched + BEHIND_MAX < last) else { continue };
                    if matches!(heard.get(id), Some(Heard::Silent)) {
                        continue;
                    }
                    let region = self.cluster.node(*leader).map_or("", |(region, _)| region.name.as_str());
                    stuck.push(Stuck {
                        what: format!("node {}", self.node_name(*id)),
                        why: format!("lacks {} entries of group {} in {region}", last - matched, status.group.name()),
                        since_ms: None,
                    });
                }
            }
        }
        stuck
    }

    fn stuck_link(&self, (group, from): (GroupId, RegionId), link: &LinkView) -> Option<Stuck> {
        let why = match link.state {
            State::Live => return None,
            State::Lagging if !link.connected => "no stream: none of the region's nodes gives one".into(),
            State::Lagging => format!("{} changes behind", link.behind.unwrap_or(0)),
            State::NeedsSnapshot => "the other region no longer keeps what is missing here".into(),
            State::Bootstrapping => "merging a snapshot".into(),
            State::ClockQuarantine => "its changes are stamped in the future: compare the regions' clocks".into(),
            State::Fenced => "fenced".into(),
        };
        let what = format!("link from {} for group {}", self.region_name(from), group.get());
        Some(Stuck { what, why, since_ms: Some(link.since_ms) })
    }
}

fn node_view(region: &model::cluster::Region, node: &model::cluster::Node, heard: Option<&Heard>) -> NodeStatus {
    let (not_ready, leads) = match heard {
        Some(Heard::Says(report)) => (report.not_ready.clone(), &report.leads[..]),
        _ => (None, &[][..]),
    };
    NodeStatus {
        node: node.name.clone(),
        region: region.name.clone(),
        answers: !matches!(heard, Some(Heard::Silent) | None),
        not_ready,
        leads: leads.iter().filter(|status| status.is_led).map(|status| status.group.name()).collect(),
    }
}

const fn role_name(role: Role) -> &'static str {
    match role {
        Role::Leader => "leader",
        Role::Follower => "follower",
        Role::Candidate => "candidate",
        Role::Learner => "learner",
        Role::Stopped => "stopped",
    }
}
