//! Recovers a region that lost all its disks: one of its nodes restarts it with the data of the other regions. The
//! other nodes then rejoin that one as in any running region.
//!
//! Invariant: a restarted region gets a new incarnation from the control plane before it writes, so it never reuses the
//! sequence numbers that other regions know from the old one.

use super::plan::{RejoinPlan, plan_rejoin};
use super::{RETRY_INTERVAL, Rejoiner, WaitLog};
use bytes::Bytes;
use machine::control::gaps::{GapChange, TableSet};
use machine::control::{ControlCommand, ControlOutcome};
use machine::draft::AuditDraft;
use model::codec::{decode, encode};
use model::topology::RegionState;
use model::{RegionId, TenantId};
use replica::{ControlGroup, Node};
use std::time::Duration;
use store::replication::links::ReplicationLinks;
use tokio::time::Instant;

/// A region that does not respond for this long is no longer waited for, if another one has sent everything it had.
const SILENT_AFTER: Duration = Duration::from_secs(60);
const LOG_INTERVAL: Duration = Duration::from_secs(10);

/// The incarnation in which a node that lost its disk continues.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RegionIncarnation {
    /// Other nodes have kept their data. The region is in this incarnation.
    Existing(u16),
    /// No node has kept its data. This node restarts the region in this incarnation.
    New(u16),
}

impl Rejoiner {
    /// Finds out whether the region has kept data. This node must have rejoined the control group before.
    ///
    /// `restored` lists the tables that were restored on this node. If it is `None`, no gaps are recorded, as in
    /// earlier releases.
    pub async fn resolve_incarnation(&self, control: &ControlGroup, restored: Option<&TableSet>) -> RegionIncarnation {
        // Every node is a member of the home group, so that group represents all groups of the region.
        let region_peers = self.region_peers();
        let group = self.cluster.home_group();
        let mut wait_log = WaitLog::default();
        loop {
            let reported = self.poll_states(group, &region_peers).await;
            match plan_rejoin(self.member.id, &region_peers, &reported) {
                // A node that kept its data leads with a majority.
                RejoinPlan::Rejoin => {
                    let reported_incarnation =
                        reported.values().filter(|status| !status.has_lost_log).find_map(|status| status.incarnation);
                    return RegionIncarnation::Existing(
                        reported_incarnation.unwrap_or_else(|| control.machine.control().incarnation(&self.region)),
                    );
                }
                // No node has kept data. The one with the lowest id restarts the region.
                RejoinPlan::NoSurvivor => match region_peers.first().filter(|first| **first < self.member.id) {
                    Some(first) => wait_log.log(&format!(
                        "no node of region {} has kept its data; {} begins it anew",
                        self.region.name,
                        self.node_names(&[*first].into())
                    )),
                    None => {
                        if let Some(incarnation) = self.request_incarnation(control, restored).await {
                            return RegionIncarnation::New(incarnation);
                        }
                    }
                },
                RejoinPlan::WaitFor(silent) => {
                    wait_log.log(&format!(
                        "region {} waits for {}: a node without data needs --rejoin, also one that was joining",
                        self.region.name,
                        self.node_names(&silent)
                    ));
                }
                RejoinPlan::AwaitElection => wait_log.log(&format!("region {} has no leader yet", self.region.name)),
                // Only a minority has kept data. Unlike the control group, a data group then needs the operator.
                RejoinPlan::OthersLend | RejoinPlan::LendVote => {
                    let survivors =
                        reported.iter().filter(|(_, status)| !status.has_lost_log).map(|(id, _)| *id).collect();
                    wait_log.log(&format!(
                        "{} kept its data, which is no majority of region {}: see 'Most disks of a region' in the manual",
                        self.node_names(&survivors),
                        self.region.name
                    ));
                }
            }
            tokio::time::sleep(RETRY_INTERVAL).await;
        }
    }

    /// Requests an incarnation that the region has never used from the control plane.
    async fn request_incarnation(&self, control: &ControlGroup, restored: Option<&TableSet>) -> Option<u16> {
        let draft = AuditDraft {
            resource: Some(format!("regions/{}", self.region.name)),
            values: Some((Some("\"lost all its disks\"".into()), Some("\"begins anew\"".into()))),
            node: self.member.id,
            ..AuditDraft::new(audit::Action::ClusterMember)
        };
        let region = self.region.id;
        let described = self.region.incarnation;
        let command = match restored.cloned() {
            Some(restored) => ControlCommand::Gaps {
                change: GapChange::StartIncarnation { region, configured: described, restored },
                draft,
            },
            None => ControlCommand::StartIncarnation { region, configured: described, draft },
        };
        let committed = control.proposer.propose(TenantId::PLATFORM, Bytes::from(encode(&command))).await.ok()?;
        control.group.wait_applied(committed.index).await.ok()?;
        match decode(&committed.result) {
            Ok(ControlOutcome::Incarnation(incarnation)) => {
                tracing::warn!(region = self.region.name, incarnation, "all disks lost: the region starts anew");
                Some(incarnation)
            }
            other => {
                tracing::error!(?other, "the region cannot start a new incarnation");
                None
            }
        }
    }
}

/// Returns the regions from which this one can catch up. A region that joins has no changes of its own.
fn source_regions(node: &Node) -> Vec<RegionId> {
    let topology = node.topology();
    let is_joining = |id: &RegionId| matches!(topology.regions.get(id), Some(RegionState::Joining { .. }));
    let regions = topology.cluster.regions.iter().map(|region| region.id);
    regions.filter(|id| *id != node.region.id && topology.is_replication_source(*id) && !is_joining(id)).collect()
}

/// Waits until a restored region has everything that the other regions had when they first connected.
pub async fn wait_caught_up(node: &Node, links: &ReplicationLinks) {
    let started = Instant::now();
    let mut logged_at = Instant::now();
    loop {
        let sources = source_regions(node);
        let links = links.views.lock().clone();
        let links_from =
            |region: RegionId| links.iter().filter(move |((_, from), _)| *from == region).map(|(_, link)| link);
        let is_caught_up = |region: &&RegionId| {
            links_from(**region).filter(|link| link.has_caught_up).count() == node.data_groups.count()
        };
        let is_connected = |region: &&RegionId| links_from(**region).any(|link| link.connected);
        let pending: Vec<&RegionId> = sources.iter().filter(|region| !is_caught_up(region)).collect();
        let are_pending_silent =
            pending.iter().all(|region| !is_connected(region)) && started.elapsed() >= SILENT_AFTER;
        // Ends when all regions have sent everything, or when one has and the rest are disconnected after the wait.
        if pending.is_empty() || pending.len() < sources.len() && are_pending_silent {
            tracing::info!(region = node.region.name, "the region has received the data of the other regions");
            return;
        }
        if logged_at.elapsed() >= LOG_INTERVAL {
            logged_at = Instant::now();
            for region in pending {
                let behind: u64 = links_from(*region).filter_map(|link| link.behind).sum();
                tracing::info!(from = node.region_name(*region), behind, "the region catches up");
            }
        }
        tokio::time::sleep(RETRY_INTERVAL / 5).await;
    }
}
