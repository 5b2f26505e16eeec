//! The topology as `GET /v1/topology` has shown it.

use super::run::RunState;
use crate::Node;
use serde_json::Value;
use std::collections::BTreeSet;

const HEALING_AUTHOR: &str = "(healing)";

/// A node of a region that serves.
pub struct Member {
    pub node: Node,
    pub is_active: bool,
    pub votes_in_control: bool,
    /// The data groups in which it shall vote.
    pub groups: Vec<u64>,
}

#[derive(Default)]
pub struct TopologyView {
    pub epoch: u64,
    /// The nodes that are active or drained.
    pub members: Vec<Member>,
    body: Value,
}

fn as_slice(value: &Value) -> &[Value] {
    value.as_array().map_or(&[], Vec::as_slice)
}

impl TopologyView {
    pub(super) fn from_json(run: &RunState, body: Value) -> Self {
        let member = |node: &Value| {
            (node["state"] == "active" || node["state"] == "draining").then_some(())?;
            Some(Member {
                node: run.parse_node(node["name"].as_str()?)?,
                is_active: node["state"] == "active",
                votes_in_control: node["votes_in_control"] == true,
                groups: as_slice(&node["groups"]).iter().filter_map(Value::as_u64).collect(),
            })
        };
        let serving = as_slice(&body["regions"]).iter().filter(|region| region["state"] == "serving");
        let members = serving.flat_map(|region| as_slice(&region["nodes"])).filter_map(member).collect();
        Self { epoch: body["epoch"].as_u64().unwrap_or(0), members, body }
    }

    /// Returns the regions that serve.
    pub fn regions(&self) -> Vec<usize> {
        self.members.iter().map(|member| member.node.region).collect::<BTreeSet<_>>().into_iter().collect()
    }

    pub fn nodes(&self, predicate: impl Fn(&Member) -> bool) -> Vec<Node> {
        self.members.iter().filter(|member| predicate(member)).map(|member| member.node).collect()
    }

    pub fn active_nodes(&self, region: usize) -> Vec<Node> {
        self.nodes(|member| member.is_active && member.node.region == region)
    }

    /// Returns the number of data groups in each region.
    pub fn group_count(&self) -> u64 {
        self.members.iter().flat_map(|member| &member.groups).max().map_or(1, |last| last + 1)
    }

    /// Returns the titles of the latest changes that the cluster has started by itself.
    pub fn healing_titles(&self) -> Vec<&str> {
        let changes = as_slice(&self.body["finished"]).iter().chain([&self.body["running"]]);
        changes.filter(|change| change["by"] == HEALING_AUTHOR).filter_map(|change| change["title"].as_str()).collect()
    }

    pub fn is_idle(&self) -> bool {
        self.body["running"].is_null()
    }

    /// Returns the number of the operator's running change.
    pub fn running_change_id(&self) -> Option<u64> {
        self.body["running"]["id"].as_u64().filter(|_| self.body["running"]["by"] != HEALING_AUTHOR)
    }

    /// Returns the change that has started after an epoch, once it has ended.
    pub fn finished_change_after(&self, epoch: u64) -> Option<&Value> {
        as_slice(&self.body["finished"])
            .iter()
            .find(|change| change["id"].as_u64() > Some(epoch) && change["by"] != HEALING_AUTHOR)
    }

    /// Describes the running change and the things that it waits for.
    pub fn describe_progress(&self) -> String {
        let title = self.body["running"]["title"].as_str().unwrap_or("no change");
        format!(
            "'{title}' at epoch {} waits for {}, and healing for {}",
            self.epoch, self.body["waiting"], self.body["healing"]["waiting"]
        )
    }
}
