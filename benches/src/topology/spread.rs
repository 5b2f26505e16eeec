//! Measures the share of the records that each node holds after three nodes have become six.

use super::operator::{Node, Operator};
use crate::disk::size_bytes;
use anyhow::{Context as _, Result};
use serde::Serialize;
use serde_json::json;
use std::path::Path;

const TENANTS: usize = 100;
/// Every node holds the home group. The three copies of the other four groups are two for each of six nodes.
const GROUPS: u16 = 5;

/// One measurement.
#[derive(Clone, Debug, Serialize)]
pub struct Spread {
    /// The size of all values.
    pub size_mb: f64,
    /// The duration of the rebalance.
    pub seconds: f64,
    /// The three nodes before it, and the six after it.
    pub before: Vec<Holding>,
    pub after: Vec<Holding>,
}

/// The data of one node.
#[derive(Clone, Debug, Serialize)]
pub struct Holding {
    pub node: String,
    /// The node's own estimate for the tenants' records.
    pub records_mb: f64,
    /// The data folder, which also has the Raft log, the changes and the audit log.
    pub folder_mb: f64,
}

pub async fn run(binary: &Path, folder: &Path, rules: Option<&Path>, size_mb: f64) -> Result<Spread> {
    eprintln!("    {TENANTS} tenants with {size_mb} MB");
    let mut operator = Operator::start(binary, folder, rules, ("eu", GROUPS), TENANTS).await?;
    for tenancy in &operator.tenancies {
        operator.fill(tenancy, size_mb / TENANTS as f64).await?;
    }
    let before = holdings(&mut operator).await?;
    eprintln!("    three more nodes, and a rebalance");
    for name in ["eu-4", "eu-5", "eu-6"] {
        operator.add_node(name).await?;
    }
    let seconds = operator.change(&json!({"type": "rebalance"})).await?.elapsed().as_secs_f64();
    operator.alerts.check().await?;
    Ok(Spread { size_mb, seconds, before, after: holdings(&mut operator).await? })
}

async fn holdings(operator: &mut Operator) -> Result<Vec<Holding>> {
    let nodes = operator.settled().await?;
    let holding = |node: Node| -> Result<Holding> {
        let records_mb = node.record_bytes.with_context(|| format!("{} does not respond", node.name))? as f64 / 1e6;
        let folder_mb = size_bytes(&operator.lab.folder_of(&node.name).join("data")) as f64 / 1e6;
        Ok(Holding { node: node.name, records_mb, folder_mb })
    };
    nodes.into_iter().map(holding).collect()
}

impl Spread {
    pub fn write_table(&self, out: &mut impl std::fmt::Write) -> std::fmt::Result {
        let mean = |of: fn(&Holding) -> f64| self.before.iter().map(of).sum::<f64>() / self.before.len() as f64;
        let records_mb = mean(|one| one.records_mb);
        let folder_mb = mean(|one| one.folder_mb);
        writeln!(out, "\n### Three nodes become six\n")?;
        writeln!(
            out,
            "{TENANTS} tenants of equal size with {} MB of values, in {GROUPS} groups; the rebalance took {:.0} s.\n",
            self.size_mb, self.seconds
        )?;
        writeln!(out, "| node | records MB | share of before | target | data folder MB | share of before |")?;
        writeln!(out, "|---|--:|--:|--:|--:|--:|")?;
        writeln!(out, "| mean of three, before | {records_mb:.1} | | | {folder_mb:.0} | |")?;
        for one in &self.after {
            let records = 100.0 * one.records_mb / records_mb;
            let folder = 100.0 * one.folder_mb / folder_mb;
            writeln!(
                out,
                "| {} | {:.1} | {records:.0} % | ≤ 60 % | {:.0} | {folder:.0} % |",
                one.node, one.records_mb, one.folder_mb
            )?;
        }
        Ok(())
    }
}
