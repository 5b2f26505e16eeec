//! Measures writes and reads, with the products in turn.

use crate::etcd::Etcd;
use crate::holdfast::Holdfast;
use crate::lineup::{Lineup, print_step};
use crate::load::{self, LoadOperation, LoadPlan, LoadReading, Product};
use crate::report::{BenchReport, ComparisonRow};
use anyhow::{Context as _, Result};
use std::path::Path;

pub async fn run(
    lineup: &Lineup<'_>,
    work_folder: &Path,
    operation: LoadOperation,
    plan: &LoadPlan,
    report: &mut BenchReport,
) -> Result<()> {
    let (builds, postgres) = lineup.start(work_folder, report.tenants).await?;
    report.groups = builds.first().map_or(0, Holdfast::groups_used);
    if operation != LoadOperation::Write {
        print_step("writing the records that will be read");
        for holdfast in &builds {
            load::write_read_records(holdfast).await?;
        }
        if let Some(postgres) = &postgres {
            load::write_read_records(postgres).await?;
        }
    }

    let mut etcd_clusters = Vec::new();
    for &security in &lineup.etcd_variants {
        print_step(&format!("starting three members of etcd, {security:?}"));
        let etcd = Etcd::start(lineup.etcd_binary, &work_folder.join(format!("{security:?}")), security).await?;
        if operation != LoadOperation::Write {
            load::write_read_records(&etcd).await?;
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
                readings.push(measure_and_print(holdfast, operation, clients, plan, &label).await?);
            }
            if let Some(postgres) = &postgres {
                readings.push(measure_and_print(postgres, operation, clients, plan, &label).await?);
            }
            for etcd in &etcd_clusters {
                readings.push(measure_and_print(etcd, operation, clients, plan, &label).await?);
            }
        }
        report.load.push(ComparisonRow::new(operation, clients, plan, readings));
    }
    Ok(())
}

async fn measure_and_print<P: Product>(
    product: &P,
    operation: LoadOperation,
    clients: usize,
    plan: &LoadPlan,
    label: &str,
) -> Result<(&'static str, LoadReading)> {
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
