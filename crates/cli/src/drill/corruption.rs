//! The drill of logical corruption: overwrites its own records, and restores them from the backups.
//!
//! It reads the backups as `holdfast restore tables` does. Its service account cannot create tables, so it writes the
//! restored values over the damaged ones.
//!
//! Invariant: only records with the key prefix of this run are damaged and restored.

use super::load::Load;
use super::outcome::{Measured, Outcome, clients};
use super::stage::{Intact, Stage, put, within};
use crate::backups::options::{Backups, Opening};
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
struct Options {
    #[command(flatten)]
    backups: Backups,
    #[command(flatten)]
    opening: Opening,
}

pub async fn run(stage: &Stage<'_>) -> Result<Outcome> {
    let Options { backups, opening } = Options::try_parse_from(&stage.drill.backups).context("`backups`")?;
    let mut source = block_in_place(|| opening.check_place(&backups).and_then(|_| opening.source(&backups)))?;
    let node = &stage.struck[0];
    ensure!(source.catalog.region == node.region, "`backups`: these are not the backups of {}", node.region);
    let mut load = Load::start(stage).await?;
    let prefix = load.prefix().to_owned();

    let Intact { keys, latest_ms } = stage.intact(node, &prefix).await?;
    let fault_us = load.mark(format!("fault: {} records are overwritten", keys.len()));
    write(stage, keys.iter().map(|key| (key.clone(), Value::from("damaged"))).collect()).await?;
    let is_damaged = !keys.is_empty() && stage.intact(node, &prefix).await?.keys.is_disjoint(&keys);
    let bite = is_damaged.then(|| format!("{} returns the wrong values", node.name));

    // The point in time before the damage can be restored once a later backup exists.
    source.at_ms = Some(latest_ms);
    stage.admin.at(&node.url)?.trigger("/v1/backups").await?;
    within(stage.drill.limit.0, async || block_in_place(|| source.chain().map(drop))).await?;
    load.mark("a backup reaches the moment before the damage".into());
    let mut restored = block_in_place(|| read(stage, &source, opening.scratch(), &prefix))?;
    restored.retain(|(key, _)| keys.contains(key));
    load.mark(format!("{} records are read from the backups", restored.len()));
    write(stage, restored).await?;
    let kept = stage.intact(node, &prefix).await?.keys;
    let outage_ms = (load.now_us() - fault_us) / 1_000;
    let (history, timeline) = load.stop().await;

    let (baseline, _) = clients(fault_us).measure(&history, &MeasurementWindow::after_event(fault_us, fault_us, 0));
    let recovery = Recovery { rto_slo_ms: Some(outage_ms), outage_ms, ..Recovery::default() };
    let healing = Recovery { rto_slo_ms: Some(0), ..Recovery::default() };
    let mut measured = Measured { bite, baseline, recovery, healing, ..Measured::default() };
    measured.loss =
        measured.lose(&history, |one| kept.contains(one.act.key()) || !keys.contains(one.act.key()), fault_us);
    Ok(measured.judge(stage.target, &history, timeline, fault_us))
}

async fn write(stage: &Stage<'_>, records: Vec<(String, Value)>) -> Result<()> {
    let client = stage.writer(&stage.struck[0])?.retrying();
    for batch in records.chunks(BATCH_RECORDS) {
        client.cluster().send(put(&stage.access, batch)).await?;
    }
    Ok(())
}

/// Restores the tenant into a temporary store, and returns the values of the keys that begin with `prefix`.
fn read(stage: &Stage<'_>, source: &RestoreSource, folder: &Path, prefix: &str) -> Result<Vec<(String, Value)>> {
    let scratch = RestoredTenant::restore(source, &stage.access.tenant, folder, &|_| {})?;
    let table = scratch.tenant.table(&stage.access.table).context("the backups lack the table of the drills")?;
    let mut found = Vec::new();
    let mut after = Some(prefix.to_owned());
    while after.is_some() {
        let (records, next) = scratch.records(table, after)?;
        for (key, record) in records.into_iter().filter(|(key, _)| key.starts_with(prefix)) {
            let value = record.visible_fields().next().map(|(_, state)| state.value().to_json());
            found.extend(value.map(|value| (key, value)));
        }
        after = next;
    }
    Ok(found)
}
