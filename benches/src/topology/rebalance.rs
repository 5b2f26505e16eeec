//! Measures the share of the records that each node holds after three nodes have become six.

use super::operator::{NodeView, Operator};
use crate::disk::folder_size_bytes;
use anyhow::{Context as _, Result};
use serde::Serialize;
use serde_json::json;
use std::path::Path;

const TENANTS: usize = 100;
/// Every node holds the home group. The three copies of the other four groups are two for each of six nodes.
const GROUPS: u16 = 5;

/// One measurement.
#[derive(Clone, Debug, Serialize)]
pub struct RebalanceResult {
    /// The size of all values.
    pub size_mb: f64,
    /// The duration of the rebalance.
    pub seconds: f64,
    /// The three nodes before it, and the six after it.
    pub before: Vec<NodeUsage>,
    pub after: Vec<NodeUsage>,
}

/// The data of one node.
#[derive(Clone, Debug, Serialize)]
pub struct NodeUsage {
    pub node: String,
    /// The node's own estimate for the tenants' records.
    pub records_mb: f64,
    /// The data folder, which also has the Raft log, the changes and the audit log.
    pub folder_mb: f64,
}

pub async fn run(binary: &Path, folder: &Path, rules: Option<&Path>, size_mb: f64) -> Result<RebalanceResult> {
    eprintln!("    {TENANTS} tenants with {size_mb} MB");
    let mut operator = Operator::start(binary, folder, rules, ("eu", GROUPS), TENANTS).await?;
    for tenant in &operator.tenants {
        operator.fill(tenant, size_mb / TENANTS as f64).await?;
    }
    let before = measure_nodes(&mut operator).await?;
    eprintln!("    three more nodes, and a rebalance");
    for name in ["eu-4", "eu-5", "eu-6"] {
        operator.add_node(name).await?;
    }
    let seconds = operator.apply_change(&json!({"type": "rebalance"})).await?.elapsed().as_secs_f64();
    operator.alerts.check_no_false_alerts().await?;
    Ok(RebalanceResult { size_mb, seconds, before, after: measure_nodes(&mut operator).await? })
}

async fn measure_nodes(operator: &mut Operator) -> Result<Vec<NodeUsage>> {
    let nodes = operator.wait_until_settled().await?;
    let to_usage = |node: NodeView| -> Result<NodeUsage> {
        let records_mb = node.record_bytes.with_context(|| format!("{} does not respond", node.name))? as f64 / 1e6;
        let folder_mb = folder_size_bytes(&operator.cluster.node_folder(&node.name).join("data")) as f64 / 1e6;
        Ok(NodeUsage { node: node.name, records_mb, folder_mb })
    };
    nodes.into_iter().map(to_usage).collect()
}

impl RebalanceResult {
    pub fn write_table(&self, out: &mut impl std::fmt::Write) -> std::fmt::Result {
        let mean = |field: fn(&NodeUsage) -> f64| self.before.iter().map(field).sum::<f64>() / self.before.len() as f64;
        let records_mb = mean(|usage| usage.records_mb);
        let folder_mb = mean(|usage| usage.folder_mb);
        writeln!(out, "\n### Three nodes become six\n")?;
        writeln!(
            out,
            "{TENANTS} tenants of equal size with {} MB of values, in {GROUPS} groups; the rebalance took {:.0} s.\n",
            self.size_mb, self.seconds
        )?;
        writeln!(out, "| node | records MB | share of before | target | data folder MB | share of before |")?;
        writeln!(out, "|---|--:|--:|--:|--:|--:|")?;
        writeln!(out, "| mean of three, before | {records_mb:.1} | | | {folder_mb:.0} | |")?;
        for usage in &self.after {
            let records_percent = 100.0 * usage.records_mb / records_mb;
            let folder_percent = 100.0 * usage.folder_mb / folder_mb;
            writeln!(
                out,
                "| {} | {:.1} | {records_percent:.0} % | ≤ 60 % | {:.0} | {folder_percent:.0} % |",
                usage.node, usage.records_mb, usage.folder_mb
            )?;
        }
        Ok(())
    }
}
