//! Measures how old the last backup is while a node is filled, and how long it takes to bring that node back.
//!
//! Everything is restored from increments, which takes longer than from a full backup. The restore compares its result
//! with the hashes of the living node, and fails otherwise.

use crate::cluster::Lab;
use crate::disk::size_bytes;
use crate::holdfast::Holdfast;
use crate::load::{Client as _, value};
use crate::process::{metrics, sample};
use crate::wire::Protocol;
use anyhow::{Result, ensure};
use std::path::Path;
use std::process::Command;
use std::time::{Duration, Instant, UNIX_EPOCH};

/// The example of the age specification: a private key and its public key.
const IDENTITY: &str = "AGE-SECRET-KEY-1GFPYYSJZGFPYYSJZGFPYYSJZGFPYYSJZGFPYYSJZGFPYYSJZGFPQ4EGAEX";
pub const RECIPIENT: &str = "age1zvkyg2lqzraa2lnjvqej32nkuu0ues2s82hzrye869xeexvn73equnujwj";
/// The size of a record, about that of a call's transcript, and the number of records in a transaction.
const RECORD_BYTES: usize = 10_000;
const RECORDS: usize = 50;
/// The number of phrases that records consist of, and the size of the text that they are cut from.
const PHRASES: u64 = 64;
const TEXT_BYTES: usize = 64 << 20;
/// The steady load after the filling: the interval between two writes, and their number.
const STEADY: (Duration, usize) = (Duration::from_millis(2), 10_000);
const POLL: Duration = Duration::from_millis(250);
/// The time in which the last write must be in a backup.
const COVERED_WITHIN: Duration = Duration::from_secs(900);

/// Prints a row for each size.
pub async fn run(binary: &Path, home: &Path, gigabytes: &[f64]) -> Result<()> {
    println!(
        "| values GB | backups GB | filled MB/s | at risk then, s | with 500 writes/s | restored in s | ready after s |"
    );
    println!("|--:|--:|--:|--:|--:|--:|--:|");
    for gigabytes in gigabytes {
        measure(binary, &tempfile::tempdir_in(home)?.path().join("cluster"), *gigabytes).await?;
    }
    Ok(())
}

async fn measure(binary: &Path, folder: &Path, gigabytes: f64) -> Result<()> {
    let mut lab = Lab::init(binary, folder, "eu", 1, None)?;
    let (backups, identity) = (folder.join("backups"), folder.join("backup.key"));
    std::fs::create_dir(&backups)?;
    std::fs::write(&identity, IDENTITY)?;
    lab.configure(&format!("[backup]\nto = {backups:?}\nrecipients = [{RECIPIENT:?}]"))?;
    lab.start().await?;
    let store = Holdfast::over(lab, 1).await?;
    let (filled_s, full_s) = at_risk(&store, fill(&store, (gigabytes * 1e9) as usize / RECORD_BYTES)).await?;
    let (_, steady_s) = at_risk(&store, write_steadily(&store)).await?;
    let mut lab = store.into_lab();
    lab.kill();
    std::fs::remove_dir_all(lab.first("data"))?;
    let (began, mut restore) = (Instant::now(), Command::new(binary));
    restore.args(["restore", "region", "--config"]).arg(lab.first("node.toml")).arg("--identity").arg(identity);
    let restored = restore.output()?;
    ensure!(restored.status.success(), "{}", String::from_utf8_lossy(&restored.stderr));
    let restored_s = began.elapsed().as_secs_f64();
    let stored = size_bytes(&backups) as f64 / 1e9;
    lab.start().await?;
    let (rate, ready_s) = (gigabytes * 1e3 / filled_s, began.elapsed().as_secs_f64());
    println!(
        "| {gigabytes} | {stored:.1} | {rate:.0} | {full_s:.1} | {steady_s:.1} | {restored_s:.0} | {ready_s:.0} |"
    );
    Ok(())
}

/// Runs a load, and waits until all of it is in a backup. Returns the seconds that the load took, and the longest time
/// for which a write was in no backup.
async fn at_risk(store: &Holdfast, load: impl Future<Output = Result<()>>) -> Result<(f64, f64)> {
    let now_s = || UNIX_EPOCH.elapsed().unwrap_or_default().as_secs_f64();
    let (mut load, began_s, mut ended_s, mut longest_s) = (std::pin::pin!(load), now_s(), None, 0.0_f64);
    loop {
        if ended_s.is_some() {
            tokio::time::sleep(POLL).await;
        } else if let Ok(done) = tokio::time::timeout(POLL, &mut load).await {
            ended_s = Some(done.map(|()| now_s())?);
        }
        let text = metrics(&store.lab().nodes()[0].metrics.to_string()).await?;
        let covered_s = sample(&text, "holdfast_backup_seconds", "covered_until");
        if let Some(ended_s) = ended_s.filter(|ended_s| covered_s >= *ended_s) {
            return Ok((ended_s - began_s, longest_s));
        }
        longest_s = longest_s.max(now_s() - covered_s.max(began_s));
        ensure!(longest_s < COVERED_WITHIN.as_secs_f64(), "there was no backup for {COVERED_WITHIN:?}");
    }
}

async fn fill(store: &Holdfast, records: usize) -> Result<()> {
    let phrases: Vec<String> = (0..PHRASES as usize).map(|seed| value(seed)[..24].to_owned()).collect();
    let (mut text, mut state) = (String::new(), 1_u64);
    while text.len() < TEXT_BYTES + RECORD_BYTES {
        state = state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
        text += &phrases[((state >> 33) % PHRASES) as usize];
    }
    let record = |number: usize| (format!("{number:010}"), &text[number * RECORD_BYTES % TEXT_BYTES..][..RECORD_BYTES]);
    let mut client = store.client(0, 0, Protocol::Http1).await?;
    for first in (0..records).step_by(RECORDS) {
        client.create_all(&(first..first + RECORDS).map(record).collect::<Vec<_>>()).await?;
    }
    Ok(())
}

async fn write_steadily(store: &Holdfast) -> Result<()> {
    let (mut client, mut ticks) = (store.client(0, 0, Protocol::Http1).await?, tokio::time::interval(STEADY.0));
    for number in 0..STEADY.1 {
        ticks.tick().await;
        client.write(&format!("steady-{number}"), &value(number)).await?;
    }
    Ok(())
}
