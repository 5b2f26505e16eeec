//! Measures what an index costs writes: the same writes into a table without an index and into one with an index.

use crate::holdfast::{Holdfast, HoldfastClient, INDEXED_TABLE};
use crate::load::{self, LoadOperation, LoadPlan, LoadReading, Product};
use anyhow::Result;
use serde::Serialize;

/// The tables of a cluster that have an index.
struct IndexedTables<'a>(&'a Holdfast);

impl Product for IndexedTables<'_> {
    type Client = HoldfastClient;

    fn name(&self) -> &'static str {
        "Holdfast, with an index"
    }

    async fn open_clients(&self, count: usize, sharing: usize) -> Result<Vec<HoldfastClient>> {
        let mut clients = self.0.open_clients(count, sharing).await?;
        clients.iter_mut().for_each(|client| client.use_table(INDEXED_TABLE));
        Ok(clients)
    }

    fn keyspace_count(&self) -> usize {
        self.0.keyspace_count()
    }

    fn keyspace_for_client(&self, client: usize) -> usize {
        self.0.keyspace_for_client(client)
    }

    fn pids(&self) -> Vec<u32> {
        self.0.pids()
    }

    async fn sync_count(&self) -> Result<f64> {
        self.0.sync_count().await
    }
}

/// The medians for one number of clients.
#[derive(Clone, Debug, Serialize)]
pub struct IndexCost {
    /// The number of clients.
    pub clients: usize,
    /// Writes into the table without an index.
    pub plain: LoadReading,
    /// Writes into the table with an index.
    pub indexed: LoadReading,
}

/// Measures both tables in turn.
pub async fn run(holdfast: &Holdfast, plan: &LoadPlan) -> Result<Vec<IndexCost>> {
    let mut costs = Vec::new();
    for &clients in &plan.clients {
        let mut plain = Vec::new();
        let mut indexed = Vec::new();
        for round in 1..=plan.rounds {
            let label = format!("i{clients}r{round}");
            plain.push(load::run(holdfast, LoadOperation::Write, clients, plan, &label).await?);
            indexed.push(load::run(&IndexedTables(holdfast), LoadOperation::Write, clients, plan, &label).await?);
            let [plain_rate, indexed_rate] = [&plain, &indexed].map(|readings| readings[readings.len() - 1].per_second);
            eprintln!("    {clients:>4} clients: {plain_rate:.0}/s without an index, {indexed_rate:.0}/s with one");
        }
        costs.push(IndexCost { clients, plain: load::median_reading(&plain), indexed: load::median_reading(&indexed) });
    }
    Ok(costs)
}

/// Writes the costs as a table.
pub fn write_table(out: &mut impl std::fmt::Write, costs: &[IndexCost]) -> std::fmt::Result {
    writeln!(out, "\n### The cost of an index\n")?;
    writeln!(
        out,
        "Writes of new keys into a table without an index, and into one with an index on the written field.\n"
    )?;
    writeln!(
        out,
        "| clients | without: per second | with: per second | cost | target | per CPU-second, without | with |"
    )?;
    writeln!(out, "|--:|--:|--:|--:|--:|--:|--:|")?;
    for IndexCost { clients, plain, indexed } in costs {
        writeln!(
            out,
            "| {clients} | {:.0} | {:.0} | {:.0} % | < 20 % | {:.0} | {:.0} |",
            plain.per_second,
            indexed.per_second,
            100.0 * (1.0 - indexed.per_second / plain.per_second),
            plain.per_cpu_second,
            indexed.per_cpu_second
        )?;
    }
    Ok(())
}
