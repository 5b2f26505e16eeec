//! Checks the data on a node that no group replicates, and the notifications that only one region would send.
//!
//! Invariant: a running node that does not report its holdings blocks the change, instead of counting as empty.

use super::check::OnlyCopyCheck;
use machine::compat::since;
use model::{NodeId, RegionId};
use replica::holdings::{HoldingsRequest, NodeHoldings, PipelineEvents};

impl OnlyCopyCheck<'_> {
    pub(super) async fn check_node_holdings(&mut self, node: NodeId, region: RegionId) {
        if self.facts.survey.is_reachable(node) {
            if self.check_disk(node).await.is_some_and(|holdings| holdings.has_archive) && self.is_for_step {
                self.check_archive(node, region).await;
            }
        } else if self.any_node_has(region, |holdings| holdings.has_buffers).await == Some(true) {
            let detail = "it does not respond, and may have acknowledged events in its buffers".to_owned();
            self.findings.add_lost(format!("the pipeline of {}", self.facts.topology.node_name(node)), detail);
        }
    }

    /// Waits until a node's local archive exists elsewhere. In a cluster with the previous release, every local archive
    /// has all events, so a second one is enough.
    async fn check_archive(&mut self, node: NodeId, region: RegionId) {
        let name = format!("the archive of events of {}", self.facts.topology.node_name(node));
        if self.facts.control.feature_version >= since::SHARED_ARCHIVE {
            return self.findings.add_awaited(name, "its region has not taken it over yet".into());
        }
        let responses = self.call_all(region, &HoldingsRequest(false)).await;
        if responses.iter().flatten().filter(|holdings| holdings.has_archive).count() < 2 {
            self.findings.add_awaited(name, "no other running node of its region has opened one".into());
        }
    }

    pub(super) async fn check_region_holdings(&mut self, region: RegionId) {
        let name = self.facts.topology.region_name(region);
        for node in self.facts.topology.nodes_in(region) {
            for (sink, count) in self.check_disk(node).await.map(|holdings| holdings.notifications).unwrap_or_default()
            {
                self.findings.add_awaited(
                    format!("the notifications of region {name} for {sink}"),
                    format!("{count} are not delivered"),
                );
            }
        }
    }

    /// Returns whether any node of a region has something, or `None` if that is not known. The change then waits.
    pub(super) async fn any_node_has(
        &mut self,
        region: RegionId,
        predicate: fn(&NodeHoldings) -> bool,
    ) -> Option<bool> {
        let responses: Vec<NodeHoldings> =
            self.call_all(region, &HoldingsRequest(false)).await.into_iter().flatten().collect();
        let any_matches = responses.iter().any(predicate);
        if !any_matches && responses.len() < self.facts.reachable_nodes(region).len().max(1) {
            let name = self.facts.topology.region_name(region);
            self.findings
                .pending
                .push(format!("nodes of region {name} do not report their settings: start or upgrade them"));
            return None;
        }
        Some(any_matches)
    }

    async fn check_disk(&mut self, node: NodeId) -> Option<NodeHoldings> {
        if self.has_defect(crate::defects::BUFFERS_IGNORED) {
            return None;
        }
        let name = self.facts.topology.node_name(node);
        let findings = &mut self.findings;
        let holdings = match self.node.call(node, &HoldingsRequest(true)).await {
            Ok(Ok(holdings)) => holdings,
            Ok(Err(reason)) => {
                findings.add_awaited(format!("the pipeline of {name}"), reason);
                return None;
            }
            Err(_) => {
                findings.add_awaited(
                    format!("the pipeline of {name}"),
                    "it does not report it: start or upgrade it".into(),
                );
                return None;
            }
        };
        // Without `..`, so that a new member cannot be overlooked.
        let NodeHoldings { events, unknown_folders, has_archive: _, has_backups: _, has_buffers: _, notifications: _ } =
            &holdings;
        let PipelineEvents { is_open, undelivered, dead_letters } = events;
        if *is_open && undelivered.is_empty() {
            findings.pending.push(format!("{name} closes the sources of its pipeline"));
        }
        for (component, count) in undelivered {
            findings.add_awaited(format!("the events for {component} on {name}"), format!("{count} are not delivered"));
        }
        if *dead_letters > 0 {
            let detail = format!("it has {dead_letters}; replay or delete them with `holdfast pipeline dead-letters`");
            findings.add_lost(format!("the dead letters of {name}"), detail);
        }
        for folder in unknown_folders {
            findings.add_lost(format!("the folder {folder:?} of {name}"), "move it out of the data folder".into());
        }
        Some(holdings)
    }
}
