//! The state of one check for only copies. The sibling modules add its methods.

use super::findings::OnlyCopyFindings;
use crate::plan::ClusterFacts;
use futures::future::join_all;
use model::RegionId;
use replica::Node;
use replica::call::Call;

pub(crate) struct OnlyCopyCheck<'a> {
    pub(super) node: &'a Node,
    pub(super) facts: ClusterFacts<'a>,
    /// Whether the check precedes a step, and so may request missing backups. A check for a plan changes nothing.
    pub(super) is_for_step: bool,
    pub(super) findings: OnlyCopyFindings,
}

impl<'a> OnlyCopyCheck<'a> {
    pub fn for_plan(node: &'a Node, facts: ClusterFacts<'a>) -> Self {
        Self { node, facts, is_for_step: false, findings: OnlyCopyFindings::default() }
    }

    pub fn for_step(node: &'a Node, facts: ClusterFacts<'a>) -> Self {
        Self { is_for_step: true, ..Self::for_plan(node, facts) }
    }

    pub(super) fn has_defect(&self, defect: model::Defect) -> bool {
        self.node.home_group().machine.has_defect(defect)
    }

    /// Returns the responses of the running nodes of a region.
    pub(super) async fn call_all<C: Call>(&self, region: RegionId, request: &C) -> Vec<C::Response> {
        let mut calls = Vec::new();
        for target in self.facts.reachable_nodes(region) {
            calls.push(self.node.call(target, request));
        }
        join_all(calls).await.into_iter().flatten().collect()
    }
}
