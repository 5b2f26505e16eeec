//! Checks the data on a node that no group replicates, and the notifications that only one region would send.
//!
//! Invariant: a running node that does not report its holdings blocks the change, instead of counting as empty.

use super::inquiry::Inquiry;
use machine::compat::since;
use model::{NodeId, RegionId};
use replica::holdings::{HoldingsRequest, NodeHoldings, PipelineEvents};

impl Inquiry<'_> {
    pub(super) async fn holdings_of_node(&mut self, node: NodeId, region: RegionId) {
        if self.facts.survey.is_reachable(node) {
            if self.disk(node).await.is_some_and(|holdings| holdings.has_archive) && self.is_for_step {
                self.archive(node, region).await;
            }
        } else if self.region_has(region, |holdings| holdings.has_buffers).await == Some(true) {
            let detail = "it does not respond, and may have acknowledged events in its buffers".to_owned();
            self.answer.loses(format!("the pipeline of {}", self.facts.topology.node_name(node)), detail);
        }
    }

    /// Waits until a node's local archive exists elsewhere. In a cluster with the previous release, every local archive
    /// has all events, so a second one is enough.
    async fn archive(&mut self, node: NodeId, region: RegionId) {
        let name = format!("the archive of events of {}", self.facts.topology.node_name(node));
        if self.facts.control.feature_version >= since::SHARED_ARCHIVE {
            return self.answer.awaits(name, "its region has not taken it over yet".into());
        }
        let all = self.ask_all(region, &HoldingsRequest(false)).await;
        if all.iter().flatten().filter(|holdings| holdings.has_archive).count() < 2 {
            self.answer.awaits(name, "no other running node of its region has opened one".into());
        }
    }

    pub(super) async fn holdings_of_region(&mut self, region: RegionId) {
        let name = self.facts.topology.region_name(region);
        for node in self.facts.topology.nodes_in(region) {
            for (sink, count) in self.disk(node).await.map(|holdings| holdings.notifications).unwrap_or_default() {
                self.answer.awaits(
                    format!("the notifications of region {name} for {sink}"),
                    format!("{count} are not delivered"),
                );
            }
        }
    }

    /// Returns whether any node of a region has something, or `None` if that is not known. The change then waits.
    pub(super) async fn region_has(&mut self, region: RegionId, has: fn(&NodeHoldings) -> bool) -> Option<bool> {
        let all: Vec<NodeHoldings> =
            self.ask_all(region, &HoldingsRequest(false)).await.into_iter().flatten().collect();
        let is_so = all.iter().any(has);
        if !is_so && all.len() < self.facts.reachable(region).len().max(1) {
            let name = self.facts.topology.region_name(region);
            self.answer
                .pending
                .push(format!("nodes of region {name} do not report their settings: start or upgrade them"));
            return None;
        }
        Some(is_so)
    }

    async fn disk(&mut self, node: NodeId) -> Option<NodeHoldings> {
        if self.has(crate::defects::BUFFERS_IGNORED) {
            return None;
        }
        let name = self.facts.topology.node_name(node);
        let answer = &mut self.answer;
        let holdings = match self.node.call(node, &HoldingsRequest(true)).await {
            Ok(Ok(holdings)) => holdings,
            Ok(Err(reason)) => {
                answer.awaits(format!("the pipeline of {name}"), reason);
                return None;
            }
            Err(_) => {
                answer.awaits(format!("the pipeline of {name}"), "it does not report it: start or upgrade it".into());
                return None;
            }
        };
        // Without `..`, so that a new member cannot be overlooked.
        let NodeHoldings { events, unknown_folders, has_archive: _, has_backups: _, has_buffers: _, notifications: _ } =
            &holdings;
        let PipelineEvents { is_open, undelivered, dead_letters } = events;
        if *is_open && undelivered.is_empty() {
            answer.pending.push(format!("{name} closes the sources of its pipeline"));
        }
        for (component, count) in undelivered {
            answer.awaits(format!("the events for {component} on {name}"), format!("{count} are not delivered"));
        }
        if *dead_letters > 0 {
            let detail = format!("it has {dead_letters}; replay or delete them with `holdfast pipeline dead-letters`");
            answer.loses(format!("the dead letters of {name}"), detail);
        }
        for folder in unknown_folders {
            answer.loses(format!("the folder {folder:?} of {name}"), "move it out of the data folder".into());
        }
        Some(holdings)
    }
}
