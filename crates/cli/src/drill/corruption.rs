//! The drill of logical corruption: overwrites its own records, and restores them from the backups.
//!
//! It reads the backups as `holdfast restore tables` does. Its service account cannot create tables, so it writes the
//! restored values over the damaged ones.
//!
//! Invariant: only records with the key prefix of this run are damaged and restored.

use super::context::{DrillContext, IntactRecords, put_request, retry_for};
use super::load::LoadGenerator;
use super::outcome::{DrillOutcome, Measurements, all_clients};
use crate::backups::options::{DecryptionArgs, LocationArgs};
use anyhow::{Context as _, Result, ensure};
use backup::restore::RestoreSource;
use backup::restore::scratch::RestoredTenant;
use bia::recovery::measure::{MeasurementWindow, Recovery};
use clap::Parser;
use serde_json::Value;
use std::path::Path;
use tokio::task::block_in_place;

/// The number of records in a transaction.
const BATCH_RECORDS: usize = 100;

#[derive(Parser)]
#[command(name = "backups", no_binary_name = true)]
struct BackupArgs {
    #[command(flatten)]
    backups: LocationArgs,
    #[command(flatten)]
    decryption: DecryptionArgs,
}

pub async fn run(context: &DrillContext<'_>) -> Result<DrillOutcome> {
    let BackupArgs { backups, decryption } = BackupArgs::try_parse_from(&context.drill.backups).context("`backups`")?;
    let mut source =
        block_in_place(|| decryption.check_key_location(&backups).and_then(|_| decryption.open_source(&backups)))?;
    let node = &context.faulted_nodes[0];
    ensure!(source.catalog.region == node.region, "`backups`: these are not the backups of {}", node.region);
    let mut load = LoadGenerator::start(context).await?;
    let prefix = load.prefix().to_owned();

    let IntactRecords { keys, latest_ms } = context.read_intact(node, &prefix).await?;
    let fault_us = load.mark(format!("fault: {} records are overwritten", keys.len()));
    write_records(context, keys.iter().map(|key| (key.clone(), Value::from("damaged"))).collect()).await?;
    let is_damaged = !keys.is_empty() && context.read_intact(node, &prefix).await?.keys.is_disjoint(&keys);
    let effect = is_damaged.then(|| format!("{} returns the wrong values", node.name));

    // The point in time before the damage can be restored once a later backup exists.
    source.at_ms = Some(latest_ms);
    context.admin.with_nodes(&node.url)?.post_empty("/v1/backups").await?;
    retry_for(context.drill.limit.0, async || block_in_place(|| source.chain().map(drop))).await?;
    load.mark("a backup reaches the moment before the damage".into());
    let mut restored = block_in_place(|| read_from_backups(context, &source, decryption.scratch_folder(), &prefix))?;
    restored.retain(|(key, _)| keys.contains(key));
    load.mark(format!("{} records are read from the backups", restored.len()));
    write_records(context, restored).await?;
    let intact = context.read_intact(node, &prefix).await?.keys;
    let outage_ms = (load.now_us() - fault_us) / 1_000;
    let (history, timeline) = load.stop().await;

    let (baseline, _) = all_clients(fault_us).measure(&history, &MeasurementWindow::after_event(fault_us, fault_us, 0));
    let recovery = Recovery { rto_slo_ms: Some(outage_ms), outage_ms, ..Recovery::default() };
    let healing = Recovery { rto_slo_ms: Some(0), ..Recovery::default() };
    let mut measurements = Measurements { bite: effect, baseline, recovery, healing, ..Measurements::default() };
    measurements.loss = measurements.measure_loss(
        &history,
        |operation| intact.contains(operation.act.key()) || !keys.contains(operation.act.key()),
        fault_us,
    );
    Ok(measurements.judge(context.target, &history, timeline, fault_us))
}

async fn write_records(context: &DrillContext<'_>, records: Vec<(String, Value)>) -> Result<()> {
    let client = context.node_client(&context.faulted_nodes[0])?.with_retries();
    for batch in records.chunks(BATCH_RECORDS) {
        client.cluster().send(put_request(&context.access, batch)).await?;
    }
    Ok(())
}

/// Restores the tenant into a temporary store, and returns the values of the keys that begin with `prefix`.
fn read_from_backups(
    context: &DrillContext<'_>,
    source: &RestoreSource,
    folder: &Path,
    prefix: &str,
) -> Result<Vec<(String, Value)>> {
    let scratch = RestoredTenant::restore(source, &context.access.tenant, folder, &|_| {})?;
    let table = scratch.tenant.table(&context.access.table).context("the backups lack the table of the drills")?;
    let mut values = Vec::new();
    let mut after = Some(prefix.to_owned());
    while after.is_some() {
        let (records, next) = scratch.records(table, after)?;
        for (key, record) in records.into_iter().filter(|(key, _)| key.starts_with(prefix)) {
            let value = record.visible_fields().next().map(|(_, state)| state.value().to_json());
            values.extend(value.map(|value| (key, value)));
        }
        after = next;
    }
    Ok(values)
}
