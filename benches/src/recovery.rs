//! Measures how long writes stay without a backup while a node is filled, and how long it takes to restore that node.
//!
//! The node is restored twice from a bucket with added latency: from increments alone, and from a full backup.
//!
//! Invariant: a time is reported only for a correct restore, because the restore compares its result with the hashes of
//! the original node and fails if they differ.

use crate::cluster::Lab;
use crate::disk::size_bytes;
use crate::holdfast::Holdfast;
use crate::load::{Client as _, value};
use crate::process::{metrics, sample};
use crate::wire::Protocol;
use anyhow::{Result, bail, ensure};
use http::Method;
use std::path::Path;
use std::process::{Command, Stdio};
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
/// The time that each response of the bucket takes.
const DISTANCE: Duration = Duration::from_millis(20);
/// The time in which the last write must be in a backup.
const COVERED_WITHIN: Duration = Duration::from_secs(900);

/// Prints a row for each size.
pub async fn run(binary: &Path, home: &Path, gigabytes: &[f64], increments: usize) -> Result<()> {
    println!(
        "| values GB | backups | their GB | at risk with 500 writes/s, s | full backup, s | start after a crash, s \
         | restore from increments, s | its memory MB | from the full backup, s | its memory MB |"
    );
    println!("|{}", "--:|".repeat(10));
    for gigabytes in gigabytes {
        measure(binary, &tempfile::tempdir_in(home)?.path().join("cluster"), *gigabytes, increments).await?;
    }
    Ok(())
}

async fn measure(binary: &Path, folder: &Path, gigabytes: f64, increments: usize) -> Result<()> {
    let mut lab = Lab::init(binary, folder, "eu", 1, None)?;
    let backups = folder.join("backups");
    let identity = folder.join("backup.key");
    std::fs::create_dir(&backups)?;
    std::fs::write(&identity, IDENTITY)?;
    lab.configure(&format!("[backup]\nto = {backups:?}\nrecipients = [{RECIPIENT:?}]"))?;
    lab.start().await?;
    let store = Holdfast::over(lab, 1).await?;
    at_risk(&store, fill(&store, (gigabytes * 1e9) as usize / RECORD_BYTES, increments)).await?;
    let steady_s = at_risk(&store, write_steadily(&store, "steady")).await?;
    let (count, at_ms) = last_backup(&store).await?;
    let stored = size_bytes(&backups) as f64 / 1e9;
    let began = Instant::now();
    back_up(&store, true).await?;
    let full_s = began.elapsed().as_secs_f64();
    let full_ms = last_backup(&store).await?.1;
    // The backup has flushed everything, so there would be no log to replay.
    write_steadily(&store, "late").await?;
    let mut lab = store.into_lab();
    lab.kill();
    let began = Instant::now();
    lab.start().await?;
    let mut row = format!(
        "| {gigabytes} | {count} | {stored:.1} | {steady_s:.1} | {full_s:.0} | {:.1} |",
        began.elapsed().as_secs_f64()
    );
    for at_ms in [at_ms, full_ms] {
        row += &restore(binary, folder, &mut lab, at_ms).await?;
    }
    println!("{row}");
    Ok(())
}

/// Restores the node to a point in time. Returns two table cells: the time until it is ready, and the restore's peak
/// memory.
async fn restore(binary: &Path, folder: &Path, lab: &mut Lab, at_ms: u64) -> Result<String> {
    let backups = folder.join("backups");
    let identity = folder.join("backup.key");
    lab.kill();
    std::fs::remove_dir_all(lab.first("data"))?;
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await?;
    let credentials = folder.join("s3.credentials");
    std::fs::write(&credentials, "aws_access_key_id = key\naws_secret_access_key = secret\n")?;
    let began = Instant::now();
    let mut restore = Command::new(binary);
    restore.args(["restore", "region", "--config"]).arg(lab.first("node.toml")).arg("--identity").arg(identity);
    restore.args(["--from", "s3://backups", "--endpoint", &format!("http://{}", listener.local_addr()?)]);
    restore.args(["--at", &jiff::Timestamp::from_millisecond(at_ms.try_into()?)?.to_string()]);
    let memory_mb = tokio::select! {
        served = crate::bucket::serve(listener, &backups, DISTANCE) => bail!("the bucket has stopped: {served:?}"),
        memory_mb = peak_memory_mb(restore.arg("--credentials").arg(credentials)) => memory_mb?,
    };
    lab.start().await?;
    Ok(format!(" {:.0} | {memory_mb} |", began.elapsed().as_secs_f64()))
}

/// Runs a command to its end, and returns the most memory that it had.
async fn peak_memory_mb(command: &mut Command) -> Result<u64> {
    let mut child = command.stdout(Stdio::null()).spawn()?;
    let mut peak_kb = 0;
    loop {
        let status = std::fs::read_to_string(format!("/proc/{}/status", child.id())).unwrap_or_default();
        let line = status.lines().find_map(|line| line.strip_prefix("VmHWM:")?.split_whitespace().next()?.parse().ok());
        peak_kb = line.unwrap_or(peak_kb);
        if let Some(status) = child.try_wait()? {
            ensure!(status.success(), "the restore has failed");
            return Ok(peak_kb / 1_000);
        }
        tokio::time::sleep(POLL).await;
    }
}

/// Returns the number of the last backup, and its point in time.
async fn last_backup(store: &Holdfast) -> Result<(u64, u64)> {
    let found = store.ask(Method::GET, "/v1/backups").await?;
    Ok((found["last"]["number"].as_u64().unwrap_or(0), found["last"]["moment_ms"].as_u64().unwrap_or(0)))
}

async fn back_up(store: &Holdfast, is_full: bool) -> Result<()> {
    let requested = store.ask(Method::POST, &format!("/v1/backups?full={is_full}")).await?;
    while Some(last_backup(store).await?.1) < requested["requested_ms"].as_u64() {
        tokio::time::sleep(Duration::from_millis(3)).await;
    }
    Ok(())
}

/// Runs a load, and waits until all of it is in a backup. Returns the longest time for which a write was in no backup.
async fn at_risk(store: &Holdfast, load: impl Future<Output = Result<()>>) -> Result<f64> {
    let now_s = || UNIX_EPOCH.elapsed().unwrap_or_default().as_secs_f64();
    let mut load = std::pin::pin!(load);
    let began_s = now_s();
    let mut ended_s = None;
    let mut longest_s = 0.0_f64;
    loop {
        if ended_s.is_some() {
            tokio::time::sleep(POLL).await;
        } else if let Ok(done) = tokio::time::timeout(POLL, &mut load).await {
            ended_s = Some(done.map(|()| now_s())?);
        }
        let text = metrics(&store.lab().nodes()[0].metrics.to_string()).await?;
        let covered_s = sample(&text, "holdfast_backup_seconds", "covered_until");
        if ended_s.is_some_and(|ended_s| covered_s >= ended_s) {
            return Ok(longest_s);
        }
        longest_s = longest_s.max(now_s() - covered_s.max(began_s));
        ensure!(longest_s < COVERED_WITHIN.as_secs_f64(), "there was no backup for {COVERED_WITHIN:?}");
    }
}

async fn fill(store: &Holdfast, records: usize, increments: usize) -> Result<()> {
    let phrases: Vec<String> = (0..PHRASES as usize).map(|seed| value(seed)[..24].to_owned()).collect();
    let mut text = String::new();
    let mut state = 1_u64;
    while text.len() < TEXT_BYTES + RECORD_BYTES {
        state = state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
        text += &phrases[((state >> 33) % PHRASES) as usize];
    }
    let record = |number: usize| (format!("{number:010}"), &text[number * RECORD_BYTES % TEXT_BYTES..][..RECORD_BYTES]);
    let mut client = store.client(0, 0, Protocol::Http1).await?;
    for increment in 0..increments {
        let numbers: Vec<usize> = (increment * records / increments..(increment + 1) * records / increments).collect();
        for numbers in numbers.chunks(RECORDS) {
            client.create_all(&numbers.iter().copied().map(record).collect::<Vec<_>>()).await?;
        }
        back_up(store, false).await?;
    }
    Ok(())
}

async fn write_steadily(store: &Holdfast, prefix: &str) -> Result<()> {
    let mut client = store.client(0, 0, Protocol::Http1).await?;
    let mut ticks = tokio::time::interval(STEADY.0);
    for number in 0..STEADY.1 {
        ticks.tick().await;
        client.write(&format!("{prefix}-{number}"), &value(number)).await?;
    }
    Ok(())
}
