//! Measures what an index costs writes: the same writes into a table without an index and into one with an index.

use crate::holdfast::{Holdfast, HoldfastClient, INDEXED};
use crate::load::{self, Operation, Plan, Product, Reading};
use anyhow::Result;
use serde::Serialize;

/// The tables of a cluster that have an index.
struct Indexed<'a>(&'a Holdfast);

impl Product for Indexed<'_> {
    type Client = HoldfastClient;

    fn name(&self) -> &'static str {
        "Holdfast, with an index"
    }

    async fn clients(&self, count: usize, sharing: usize) -> Result<Vec<HoldfastClient>> {
        let mut clients = self.0.clients(count, sharing).await?;
        clients.iter_mut().for_each(|client| client.use_table(INDEXED));
        Ok(clients)
    }

    fn stores(&self) -> usize {
        self.0.stores()
    }

    fn store_of(&self, client: usize) -> usize {
        self.0.store_of(client)
    }

    fn processes(&self) -> Vec<u32> {
        self.0.processes()
    }

    async fn syncs(&self) -> Result<f64> {
        self.0.syncs().await
    }
}

/// The medians for one number of clients.
#[derive(Clone, Debug, Serialize)]
pub struct IndexCost {
    /// The number of clients.
    pub clients: usize,
    /// Writes into the table without an index.
    pub plain: Reading,
    /// Writes into the table with an index.
    pub indexed: Reading,
}

/// Measures both tables in turn.
pub async fn run(store: &Holdfast, plan: &Plan) -> Result<Vec<IndexCost>> {
    let mut costs = Vec::new();
    for &clients in &plan.clients {
        let mut plain = Vec::new();
        let mut indexed = Vec::new();
        for round in 1..=plan.rounds {
            let label = format!("i{clients}r{round}");
            plain.push(load::run(store, Operation::Write, clients, plan, &label).await?);
            indexed.push(load::run(&Indexed(store), Operation::Write, clients, plan, &label).await?);
            let [one, other] = [&plain, &indexed].map(|readings| readings[readings.len() - 1].per_second);
            eprintln!("    {clients:>4} clients: {one:.0}/s without an index, {other:.0}/s with one");
        }
        costs.push(IndexCost { clients, plain: load::median(&plain), indexed: load::median(&indexed) });
    }
    Ok(costs)
}

/// Writes the costs as a table.
pub fn write(out: &mut impl std::fmt::Write, costs: &[IndexCost]) -> std::fmt::Result {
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
