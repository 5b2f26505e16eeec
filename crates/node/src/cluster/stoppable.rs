//! Checks whether the cluster keeps serving without this node. Readiness does not show that: the survivors of a failure
//! are ready, but must not be stopped.

use super::ClusterOverview;
use super::peer_health::{PeerHealth, poll_peers};
use crate::health::HealthReport;
use consensus::GroupStatus;
use model::topology::NodeState;
use model::{GroupId, NodeId};
use std::collections::BTreeMap;
use std::time::Duration;

/// The time that a voter has to reach the commit index. Under load, one of them always lacks the latest entries.
const CATCH_UP_WAIT: Duration = Duration::from_millis(250);

type HealthByNode = BTreeMap<NodeId, PeerHealth>;

impl ClusterOverview {
    /// Fails, with the reason, if a group would have no majority of up-to-date voters without this node.
    pub(crate) async fn check_stoppable(&self) -> Result<(), String> {
        let before = self.poll_cluster().await;
        if self.check_majorities(&before, &before).is_ok() {
            return Ok(());
        }
        tokio::time::sleep(CATCH_UP_WAIT).await;
        self.check_majorities(&before, &self.poll_cluster().await)
    }

    async fn poll_cluster(&self) -> HealthByNode {
        let mut health_by_node = poll_peers(&self.node).await;
        health_by_node.insert(self.node.local.id, PeerHealth::Reported(HealthReport::local(&self.node, &self.links)));
        health_by_node
    }

    /// A voter is up to date if it has, in `now`, the entries that were committed in `before`.
    fn check_majorities(&self, before: &HealthByNode, now: &HealthByNode) -> Result<(), String> {
        let local_id = self.node.local.id;
        for group in self.node.held_groups().map(|data| data.group.id()).chain([GroupId::CONTROL]) {
            let (Some(earlier), Some(status)) = (self.leader_status(before, group), self.leader_status(now, group))
            else {
                return Err(format!("no leader of group {} reports a majority", group.name()));
            };
            let is_caught_up =
                |id: NodeId| id == status.node || status.matched.get(&id).copied().flatten() >= earlier.committed;
            let others = status.voters.iter().filter(|id| **id != local_id);
            let (caught_up, unavailable): (Vec<NodeId>, _) =
                others.partition(|id| self.is_running(now, **id) && is_caught_up(**id));
            if status.voters.contains(&local_id) && caught_up.len() <= status.voters.len() / 2 {
                let unavailable: Vec<String> = unavailable.into_iter().map(|id| self.node.node_name(id)).collect();
                let reason = match unavailable.is_empty() {
                    true => "it has fewer than three voters".to_owned(),
                    false => format!("down or behind: {}", unavailable.join(", ")),
                };
                return Err(format!("group {} has no majority without this node; {reason}", group.name()));
            }
        }
        Ok(())
    }

    /// Returns the status of one of this node's groups, as its leader reports it.
    fn leader_status<'a>(&self, health_by_node: &'a HealthByNode, group: GroupId) -> Option<&'a GroupStatus> {
        let nodes = self.node.topology().nodes_in(self.node.region.id);
        let led_groups = health_by_node.iter().filter_map(|(id, health)| match health {
            PeerHealth::Reported(report) if group == GroupId::CONTROL || nodes.contains(id) => Some(&report.led_groups),
            _ => None,
        });
        led_groups
            .flatten()
            .filter(|status| status.group == group && status.has_live_leader)
            .max_by_key(|status| status.term)
    }

    /// Returns whether a node can vote. A draining node is never ready, but still votes.
    fn is_running(&self, health_by_node: &HealthByNode, id: NodeId) -> bool {
        match health_by_node.get(&id) {
            Some(PeerHealth::Reported(report)) => {
                report.not_ready.is_none() || self.node.topology().node_state(id) == Some(NodeState::Draining)
            }
            Some(PeerHealth::Busy) => true,
            Some(PeerHealth::Unreachable) | None => false,
        }
    }
}
