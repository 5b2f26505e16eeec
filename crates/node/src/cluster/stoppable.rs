//! Checks whether the cluster keeps serving without this node. Readiness does not show that: the survivors of a failure
//! are ready, but must not be stopped.

use super::Overview;
use super::report::{Probe, probe_all};
use crate::health::Report;
use consensus::GroupStatus;
use model::topology::NodeState;
use model::{GroupId, NodeId};
use std::collections::BTreeMap;
use std::time::Duration;

/// The time that a voter has to reach the commit index. Under load, one of them always lacks the latest entries.
const CATCH_UP_WAIT: Duration = Duration::from_millis(250);

type Probes = BTreeMap<NodeId, Probe>;

impl Overview {
    /// Fails, with the reason, if a group would have no majority of up-to-date voters without this node.
    pub(crate) async fn may_stop(&self) -> Result<(), String> {
        let before = self.probe_cluster().await;
        if self.check_majorities(&before, &before).is_ok() {
            return Ok(());
        }
        tokio::time::sleep(CATCH_UP_WAIT).await;
        self.check_majorities(&before, &self.probe_cluster().await)
    }

    async fn probe_cluster(&self) -> Probes {
        let mut probes = probe_all(&self.node).await;
        probes.insert(self.node.local.id, Probe::Reported(Report::own(&self.node, &self.links)));
        probes
    }

    /// A voter is up to date if it has, in `now`, the entries that were committed in `before`.
    fn check_majorities(&self, before: &Probes, now: &Probes) -> Result<(), String> {
        let own = self.node.local.id;
        for group in self.node.held_groups().map(|data| data.group.id()).chain([GroupId::CONTROL]) {
            let (Some(earlier), Some(led)) = (self.led(before, group), self.led(now, group)) else {
                return Err(format!("no leader of group {} reports a majority", group.name()));
            };
            let has_log = |id: NodeId| id == led.node || led.matched.get(&id).copied().flatten() >= earlier.committed;
            let others = led.voters.iter().filter(|id| **id != own);
            let (current, absent): (Vec<NodeId>, _) = others.partition(|id| self.runs(now, **id) && has_log(**id));
            if led.voters.contains(&own) && current.len() <= led.voters.len() / 2 {
                let absent: Vec<String> = absent.into_iter().map(|id| self.node.node_name(id)).collect();
                let why = match absent.is_empty() {
                    true => "it has fewer than three voters".to_owned(),
                    false => format!("down or behind: {}", absent.join(", ")),
                };
                return Err(format!("group {} has no majority without this node; {why}", group.name()));
            }
        }
        Ok(())
    }

    /// Returns the status of one of this node's groups, as its leader reports it.
    fn led<'a>(&self, probes: &'a Probes, group: GroupId) -> Option<&'a GroupStatus> {
        let nodes = self.node.topology().nodes_in(self.node.region.id);
        let leads = probes.iter().filter_map(|(id, probe)| match probe {
            Probe::Reported(report) if group == GroupId::CONTROL || nodes.contains(id) => Some(&report.leads),
            _ => None,
        });
        leads
            .flatten()
            .filter(|status| status.group == group && status.has_live_leader)
            .max_by_key(|status| status.term)
    }

    /// Returns whether a node can vote. A draining node is never ready, but still votes.
    fn runs(&self, probes: &Probes, id: NodeId) -> bool {
        match probes.get(&id) {
            Some(Probe::Reported(report)) => {
                report.not_ready.is_none() || self.node.topology().node_state(id) == Some(NodeState::Draining)
            }
            Some(Probe::Alive) => true,
            Some(Probe::Silent) | None => false,
        }
    }
}
