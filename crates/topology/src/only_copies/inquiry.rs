//! The state of one round of questions to the nodes.

use super::answer::Answer;
use crate::plan::Facts;
use futures::future::join_all;
use model::RegionId;
use replica::Node;
use replica::call::Call;

pub(crate) struct Inquiry<'a> {
    pub(super) node: &'a Node,
    pub(super) facts: Facts<'a>,
    /// Whether it precedes a step, and so has the missing backups made. A plan changes nothing.
    pub(super) is_for_step: bool,
    pub(super) answer: Answer,
}

impl<'a> Inquiry<'a> {
    pub fn for_plan(node: &'a Node, facts: Facts<'a>) -> Self {
        Self { node, facts, is_for_step: false, answer: Answer::default() }
    }

    pub fn for_step(node: &'a Node, facts: Facts<'a>) -> Self {
        Self { is_for_step: true, ..Self::for_plan(node, facts) }
    }

    pub(super) fn has(&self, defect: model::Defect) -> bool {
        self.node.home().machine.has(defect)
    }

    /// Returns the responses of the running nodes of a region.
    pub(super) async fn ask_all<C: Call>(&self, region: RegionId, request: &C) -> Vec<C::Response> {
        let mut calls = Vec::new();
        for to in self.facts.reachable(region) {
            calls.push(self.node.call(to, request));
        }
        join_all(calls).await.into_iter().flatten().collect()
    }
}
