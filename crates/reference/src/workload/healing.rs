//! An operator who only provides machines, and watches the cluster heal.

use super::operator::Operator;
use super::verify::CheckResult;
use super::view::TopologyView;
use crate::topology::{AllowedFaults, Hazard, TopologyOperation};
use crate::{Check, Node};
use serde_json::json;
use std::time::Duration;

const DEAD_AFTER: Duration = Duration::from_secs(10);
const POLL_INTERVAL: Duration = Duration::from_millis(800);

impl Operator {
    pub(super) async fn run_healing(&mut self, operations: Vec<TopologyOperation>) -> CheckResult {
        self.apply_change(json!({"type": "set_healing", "enabled": true, "dead_after_ms": DEAD_AFTER.as_millis()}))
            .await?;
        self.grow_region(0, 4).await?;
        match self.run.swarm.seed % 3 {
            1 => self.check_node_hidden_from_leader().await?,
            2 => self.check_temporary_outage().await?,
            _ => self.check_full_disk().await?,
        }
        // The failure may coincide with the addition of groups, or with the rebalance.
        tokio::time::sleep(self.random.millis(0, 8_000)).await;
        let victim = self.pick(&self.view.active_nodes(0));
        self.destroy(&[victim]).await?;
        let is_empty =
            |view: &TopologyView| view.nodes(|member| !member.is_active && member.groups.is_empty()).contains(&victim);
        self.wait_under_faults("the dead node keeps its votes", is_empty).await?;
        self.machines.clear_hazards().await.map_err(|error| (Check::Service, error))?;
        self.add_node(0, None).await?;
        let is_balanced = |view: &TopologyView| {
            view.group_count() > 4 && view.nodes(|member| member.is_active && member.groups.is_empty()).is_empty()
        };
        self.wait_under_faults("the new node gets no groups", is_balanced).await?;
        self.apply_change(json!({"type": "remove_node", "node": self.run.node_name(victim), "dead": true})).await?;
        for operation in operations {
            Box::pin(self.perform(operation)).await?;
        }
        Ok(())
    }

    /// Checks that a node is not drained if only the leader of the control group cannot reach it.
    async fn check_node_hidden_from_leader(&mut self) -> CheckResult {
        let nodes: Vec<Node> = self.view.active_nodes(0);
        self.machines.inject_hazard(Hazard::HiddenFromLeader(nodes)).await.map_err(|error| (Check::Service, error))?;
        tokio::time::sleep(5 * DEAD_AFTER / 2).await;
        self.machines.clear_hazards().await.map_err(|error| (Check::Service, error))?;
        self.wait_under_faults("a change does not end", |_| true).await?;
        match self.view.healing_titles().into_iter().find(|title| title.starts_with("drain")) {
            Some(title) => Err((Check::Control, format!("healing started '{title}' for a reachable node"))),
            None => Ok(()),
        }
    }

    /// Checks that a node which was drained as dead is undrained when it returns.
    async fn check_temporary_outage(&mut self) -> CheckResult {
        let node = self.pick(&self.view.active_nodes(0));
        let to_violation = |error| (Check::Service, error);
        self.machines.inject_hazard(Hazard::NodeStopped(node)).await.map_err(to_violation)?;
        self.wait_until("the stopped node is not drained", |view| !view.active_nodes(0).contains(&node)).await?;
        self.machines.inject_hazard(Hazard::SlowLink(node)).await.map_err(to_violation)?;
        self.machines.clear_hazards().await.map_err(to_violation)?;
        self.wait_under_faults("the node that is back stays drained", |view| view.active_nodes(0).contains(&node)).await
    }

    /// Checks that a node whose disk stays full gives up all its votes. The caller clears the hazard.
    async fn check_full_disk(&mut self) -> CheckResult {
        let node = self.pick(&self.view.active_nodes(0));
        self.machines.inject_hazard(Hazard::FullDisk(node)).await.map_err(|error| (Check::Service, error))?;
        let has_no_groups = |view: &TopologyView| view.nodes(|member| member.groups.is_empty()).contains(&node);
        self.wait_under_faults("the full node keeps its votes", has_no_groups).await
    }

    /// Allows faults during the next change, and waits until no change runs and the condition holds.
    async fn wait_under_faults(
        &mut self,
        timeout_message: &str,
        condition: impl Fn(&TopologyView) -> bool + Send,
    ) -> CheckResult {
        self.machines.allow_faults(AllowedFaults::Any).await;
        self.wait_until(timeout_message, condition).await?;
        self.wait_for_all_nodes().await
    }

    async fn wait_until(
        &mut self,
        timeout_message: &str,
        condition: impl Fn(&TopologyView) -> bool + Send,
    ) -> CheckResult {
        let deadline = self.deadline() + 6 * DEAD_AFTER;
        loop {
            let node = self.random_node();
            if self.refresh_view(node).await.is_ok() && self.view.is_idle() && condition(&self.view) {
                return Ok(());
            }
            self.back_off(deadline, format!("{timeout_message}: {}", self.view.describe_progress())).await?;
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }
}
