//! An operator who only provides machines, and watches the cluster heal.

use super::operator::Operator;
use super::verify::Verdict;
use super::view::View;
use crate::topology::{Faults, Hazard, Operation};
use crate::{Check, Node};
use serde_json::json;
use std::time::Duration;

const DEAD_AFTER: Duration = Duration::from_secs(10);
const POLL_INTERVAL: Duration = Duration::from_millis(800);

impl Operator {
    pub(super) async fn heal(&mut self, operations: Vec<Operation>) -> Verdict {
        self.change(json!({"type": "set_healing", "enabled": true, "dead_after_ms": DEAD_AFTER.as_millis()})).await?;
        self.grow(0, 4).await?;
        match self.run.swarm.seed % 3 {
            1 => self.hide_from_leader().await?,
            2 => self.stop_for_a_while().await?,
            _ => self.fill_a_disk().await?,
        }
        // The failure may coincide with the addition of groups, or with the rebalance.
        tokio::time::sleep(self.random.millis(0, 8_000)).await;
        let victim = self.any(&self.view.active(0));
        self.destroy(&[victim]).await?;
        let is_empty = |view: &View| view.nodes(|one| !one.is_active && one.groups.is_empty()).contains(&victim);
        self.watch("the dead node keeps its votes", is_empty).await?;
        self.machines.lift().await.map_err(|why| (Check::Service, why))?;
        self.add_node(0, None).await?;
        let is_spread =
            |view: &View| view.groups() > 4 && view.nodes(|one| one.is_active && one.groups.is_empty()).is_empty();
        self.watch("the new node gets no groups", is_spread).await?;
        self.change(json!({"type": "remove_node", "node": self.run.name(victim), "dead": true})).await?;
        for operation in operations {
            Box::pin(self.perform(operation)).await?;
        }
        Ok(())
    }

    /// Checks that a node is not drained if only the leader of the control group cannot reach it.
    async fn hide_from_leader(&mut self) -> Verdict {
        let nodes: Vec<Node> = self.view.active(0);
        self.machines.impose(Hazard::Unseen(nodes)).await.map_err(|why| (Check::Service, why))?;
        tokio::time::sleep(5 * DEAD_AFTER / 2).await;
        self.machines.lift().await.map_err(|why| (Check::Service, why))?;
        self.watch("a change does not end", |_| true).await?;
        match self.view.healed().into_iter().find(|title| title.starts_with("drain")) {
            Some(title) => Err((Check::Control, format!("healing started '{title}' for a reachable node"))),
            None => Ok(()),
        }
    }

    /// Checks that a node which was drained as dead is undrained when it returns.
    async fn stop_for_a_while(&mut self) -> Verdict {
        let node = self.any(&self.view.active(0));
        let failed = |why| (Check::Service, why);
        self.machines.impose(Hazard::Away(node)).await.map_err(failed)?;
        self.until("the stopped node is not drained", |view| !view.active(0).contains(&node)).await?;
        self.machines.impose(Hazard::SlowLink(node)).await.map_err(failed)?;
        self.machines.lift().await.map_err(failed)?;
        self.watch("the node that is back stays drained", |view| view.active(0).contains(&node)).await
    }

    /// Checks that a node whose disk stays full gives up all its votes. The caller clears the hazard.
    async fn fill_a_disk(&mut self) -> Verdict {
        let node = self.any(&self.view.active(0));
        self.machines.impose(Hazard::FullDisk(node)).await.map_err(|why| (Check::Service, why))?;
        let is_relieved = |view: &View| view.nodes(|one| one.groups.is_empty()).contains(&node);
        self.watch("the full node keeps its votes", is_relieved).await
    }

    /// Allows faults during the next change, and waits until no change runs and the condition holds.
    async fn watch(&mut self, otherwise: &str, is_met: impl Fn(&View) -> bool + Send) -> Verdict {
        self.machines.allow(Faults::Any).await;
        self.until(otherwise, is_met).await?;
        self.spread().await
    }

    async fn until(&mut self, otherwise: &str, is_met: impl Fn(&View) -> bool + Send) -> Verdict {
        let until = self.deadline() + 6 * DEAD_AFTER;
        loop {
            let node = self.node();
            if self.look(node).await.is_ok() && self.view.is_idle() && is_met(&self.view) {
                return Ok(());
            }
            self.pause(until, format!("{otherwise}: {}", self.view.progress())).await?;
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }
}
