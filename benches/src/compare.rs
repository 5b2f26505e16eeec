//! Measures writes and reads, with the products in turn.

use crate::etcd::Etcd;
use crate::holdfast::Holdfast;
use crate::lineup::{Lineup, say};
use crate::load::{self, Operation, Plan, Product, Reading};
use crate::report::{Report, Row};
use anyhow::{Context as _, Result};
use std::path::Path;

pub async fn run(
    lineup: &Lineup<'_>,
    home: &Path,
    operation: Operation,
    plan: &Plan,
    report: &mut Report,
) -> Result<()> {
    let (builds, postgres) = lineup.start(home, report.tenants).await?;
    report.groups = builds.first().map_or(0, Holdfast::groups_used);
    if operation != Operation::Write {
        say("writing the records that will be read");
        for holdfast in &builds {
            load::prepare(holdfast).await?;
        }
        if let Some(postgres) = &postgres {
            load::prepare(postgres).await?;
        }
    }

    let mut etcd_clusters = Vec::new();
    for &wire in &lineup.wires {
        say(&format!("starting three members of etcd, {wire:?}"));
        let etcd = Etcd::start(lineup.etcd, &home.join(format!("{wire:?}")), wire).await?;
        if operation != Operation::Write {
            load::prepare(&etcd).await?;
        }
        etcd_clusters.push(etcd);
    }
    for holdfast in &builds {
        holdfast.set_up_for(operation).await?;
    }
    for &clients in &plan.clients {
        let mut readings = Vec::new();
        for round in 1..=plan.rounds {
            let label = format!("w{clients}r{round}");
            for holdfast in &builds {
                readings.push(measured(holdfast, operation, clients, plan, &label).await?);
            }
            if let Some(postgres) = &postgres {
                readings.push(measured(postgres, operation, clients, plan, &label).await?);
            }
            for etcd in &etcd_clusters {
                readings.push(measured(etcd, operation, clients, plan, &label).await?);
            }
        }
        report.load.push(Row::new(operation, clients, plan, readings));
    }
    Ok(())
}

async fn measured<P: Product>(
    product: &P,
    operation: Operation,
    clients: usize,
    plan: &Plan,
    label: &str,
) -> Result<(&'static str, Reading)> {
    let reading = load::run(product, operation, clients, plan, label).await.with_context(|| product.name())?;
    eprintln!(
        "    {:?} {clients:>4} clients  {:<12}  {:>8.0}/s  p50 {:>7.2} ms  p99 {:>7.2} ms  {:>7.0} per CPU-second  servers {:.2} cores, clients {:.2}",
        operation,
        product.name(),
        reading.per_second,
        reading.p50_ms,
        reading.p99_ms,
        reading.per_cpu_second,
        reading.server_cores,
        reading.client_cores
    );
    Ok((product.name(), reading))
}
