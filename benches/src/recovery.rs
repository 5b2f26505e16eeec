//! Measures how long writes stay without a backup while a node is filled, and how long it takes to restore that node.
//!
//! The node is restored twice from a bucket with added latency: from increments alone, and from a full backup.
//!
//! Invariant: a time is reported only for a correct restore, because the restore compares its result with the hashes of
//! the original node and fails if they differ.

use crate::cluster::LocalCluster;
use crate::disk::folder_size_bytes;
use crate::holdfast::Holdfast;
use crate::http_connection::Protocol;
use crate::load::{KeyValueClient as _, generate_value};
use crate::process::{fetch_metrics, sum_samples};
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
const RECORDS_PER_TRANSACTION: usize = 50;
/// The number of phrases that records consist of, and the size of the text that they are cut from.
const PHRASES: u64 = 64;
const TEXT_BYTES: usize = 64 << 20;
/// The steady load after the filling: the interval between two writes, and their number.
const STEADY_LOAD: (Duration, usize) = (Duration::from_millis(2), 10_000);
const POLL_INTERVAL: Duration = Duration::from_millis(250);
/// The time that each response of the bucket takes.
const BUCKET_LATENCY: Duration = Duration::from_millis(20);
/// The time in which the last write must be in a backup.
const BACKUP_TIMEOUT: Duration = Duration::from_secs(900);

/// Prints a row for each size.
pub async fn run(binary: &Path, work_folder: &Path, gigabytes: &[f64], increments: usize) -> Result<()> {
    println!(
        "| values GB | backups | their GB | at risk with 500 writes/s, s | full backup, s | start after a crash, s \
         | restore from increments, s | its memory MB | from the full backup, s | its memory MB |"
    );
    println!("|{}", "--:|".repeat(10));
    for gigabytes in gigabytes {
        measure(binary, &tempfile::tempdir_in(work_folder)?.path().join("cluster"), *gigabytes, increments).await?;
    }
    Ok(())
}

async fn measure(binary: &Path, folder: &Path, gigabytes: f64, increments: usize) -> Result<()> {
    let mut cluster = LocalCluster::init(binary, folder, "eu", 1, None)?;
    let backups = folder.join("backups");
    let identity = folder.join("backup.key");
    std::fs::create_dir(&backups)?;
    std::fs::write(&identity, IDENTITY)?;
    cluster.append_config(&format!("[backup]\nto = {backups:?}\nrecipients = [{RECIPIENT:?}]"))?;
    cluster.start().await?;
    let holdfast = Holdfast::from_cluster(cluster, 1).await?;
    measure_time_at_risk(&holdfast, fill(&holdfast, (gigabytes * 1e9) as usize / RECORD_BYTES, increments)).await?;
    let at_risk_s = measure_time_at_risk(&holdfast, write_steadily(&holdfast, "steady")).await?;
    let (backup_count, point_in_time_ms) = last_backup(&holdfast).await?;
    let stored_gb = folder_size_bytes(&backups) as f64 / 1e9;
    let started = Instant::now();
    back_up(&holdfast, true).await?;
    let full_s = started.elapsed().as_secs_f64();
    let full_point_in_time_ms = last_backup(&holdfast).await?.1;
    // The backup has flushed everything, so there would be no log to replay.
    write_steadily(&holdfast, "late").await?;
    let mut cluster = holdfast.into_cluster();
    cluster.kill_all();
    let started = Instant::now();
    cluster.start().await?;
    let mut row = format!(
        "| {gigabytes} | {backup_count} | {stored_gb:.1} | {at_risk_s:.1} | {full_s:.0} | {:.1} |",
        started.elapsed().as_secs_f64()
    );
    for point_in_time_ms in [point_in_time_ms, full_point_in_time_ms] {
        row += &restore(binary, folder, &mut cluster, point_in_time_ms).await?;
    }
    println!("{row}");
    Ok(())
}

/// Restores the node to a point in time. Returns two table cells: the time until it is ready, and the restore's peak
/// memory.
async fn restore(binary: &Path, folder: &Path, cluster: &mut LocalCluster, point_in_time_ms: u64) -> Result<String> {
    let backups = folder.join("backups");
    let identity = folder.join("backup.key");
    cluster.kill_all();
    std::fs::remove_dir_all(cluster.first_node_path("data"))?;
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await?;
    let credentials = folder.join("s3.credentials");
    std::fs::write(&credentials, "aws_access_key_id = key\naws_secret_access_key = secret\n")?;
    let started = Instant::now();
    let mut command = Command::new(binary);
    command
        .args(["restore", "region", "--config"])
        .arg(cluster.first_node_path("node.toml"))
        .arg("--identity")
        .arg(identity);
    command.args(["--from", "s3://backups", "--endpoint", &format!("http://{}", listener.local_addr()?)]);
    command.args(["--at", &jiff::Timestamp::from_millisecond(point_in_time_ms.try_into()?)?.to_string()]);
    let memory_mb = tokio::select! {
        result = crate::bucket::serve(listener, &backups, BUCKET_LATENCY) => bail!("the bucket has stopped: {result:?}"),
        memory_mb = peak_memory_mb(command.arg("--credentials").arg(credentials)) => memory_mb?,
    };
    cluster.start().await?;
    Ok(format!(" {:.0} | {memory_mb} |", started.elapsed().as_secs_f64()))
}

/// Runs a command to its end, and returns the most memory that it had.
async fn peak_memory_mb(command: &mut Command) -> Result<u64> {
    let mut child = command.stdout(Stdio::null()).spawn()?;
    let mut peak_kb = 0;
    loop {
        let status = std::fs::read_to_string(format!("/proc/{}/status", child.id())).unwrap_or_default();
        let reported_kb = status
            .lines()
            .find_map(|reported_kb| reported_kb.strip_prefix("VmHWM:")?.split_whitespace().next()?.parse().ok());
        peak_kb = reported_kb.unwrap_or(peak_kb);
        if let Some(status) = child.try_wait()? {
            ensure!(status.success(), "the restore has failed");
            return Ok(peak_kb / 1_000);
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

/// Returns the number of the last backup, and its point in time.
async fn last_backup(holdfast: &Holdfast) -> Result<(u64, u64)> {
    let status = holdfast.admin_fetch(Method::GET, "/v1/backups").await?;
    Ok((status["last"]["number"].as_u64().unwrap_or(0), status["last"]["moment_ms"].as_u64().unwrap_or(0)))
}

async fn back_up(holdfast: &Holdfast, is_full: bool) -> Result<()> {
    let requested = holdfast.admin_fetch(Method::POST, &format!("/v1/backups?full={is_full}")).await?;
    while Some(last_backup(holdfast).await?.1) < requested["requested_ms"].as_u64() {
        tokio::time::sleep(Duration::from_millis(3)).await;
    }
    Ok(())
}

/// Runs a load, and waits until all of it is in a backup. Returns the longest time for which a write was in no backup.
async fn measure_time_at_risk(holdfast: &Holdfast, load: impl Future<Output = Result<()>>) -> Result<f64> {
    let now_s = || UNIX_EPOCH.elapsed().unwrap_or_default().as_secs_f64();
    let mut load = std::pin::pin!(load);
    let started_s = now_s();
    let mut ended_s = None;
    let mut longest_s = 0.0_f64;
    loop {
        if ended_s.is_some() {
            tokio::time::sleep(POLL_INTERVAL).await;
        } else if let Ok(result) = tokio::time::timeout(POLL_INTERVAL, &mut load).await {
            ended_s = Some(result.map(|()| now_s())?);
        }
        let text = fetch_metrics(&holdfast.cluster().nodes()[0].metrics.to_string()).await?;
        let covered_until_s = sum_samples(&text, "holdfast_backup_seconds", "covered_until");
        if ended_s.is_some_and(|ended_s| covered_until_s >= ended_s) {
            return Ok(longest_s);
        }
        longest_s = longest_s.max(now_s() - covered_until_s.max(started_s));
        ensure!(longest_s < BACKUP_TIMEOUT.as_secs_f64(), "there was no backup for {BACKUP_TIMEOUT:?}");
    }
}

async fn fill(holdfast: &Holdfast, records: usize, increments: usize) -> Result<()> {
    let phrases: Vec<String> = (0..PHRASES as usize).map(|seed| generate_value(seed)[..24].to_owned()).collect();
    let mut text = String::new();
    let mut state = 1_u64;
    while text.len() < TEXT_BYTES + RECORD_BYTES {
        state = state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
        text += &phrases[((state >> 33) % PHRASES) as usize];
    }
    let record = |number: usize| (format!("{number:010}"), &text[number * RECORD_BYTES % TEXT_BYTES..][..RECORD_BYTES]);
    let mut client = holdfast.connect(0, 0, Protocol::Http1).await?;
    for increment in 0..increments {
        let numbers: Vec<usize> = (increment * records / increments..(increment + 1) * records / increments).collect();
        for numbers in numbers.chunks(RECORDS_PER_TRANSACTION) {
            client.create_all(&numbers.iter().copied().map(record).collect::<Vec<_>>()).await?;
        }
        back_up(holdfast, false).await?;
    }
    Ok(())
}

async fn write_steadily(holdfast: &Holdfast, prefix: &str) -> Result<()> {
    let mut client = holdfast.connect(0, 0, Protocol::Http1).await?;
    let mut ticks = tokio::time::interval(STEADY_LOAD.0);
    for number in 0..STEADY_LOAD.1 {
        ticks.tick().await;
        client.write(&format!("{prefix}-{number}"), &generate_value(number)).await?;
    }
    Ok(())
}
