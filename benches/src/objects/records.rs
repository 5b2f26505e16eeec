//! Measures the latency of a tenant's records at a fixed rate, alone and beside its uploads.
//!
//! A request counts from the time at which it is due, so that waiting behind an earlier one counts too.

use super::client::S3Endpoint;
use super::transfers::{Direction, ObjectSet};
use crate::holdfast::{Holdfast, HoldfastClient};
use crate::http_connection::Protocol;
use crate::load::{KeyValueClient as _, generate_value, median, wait_until_idle};
use anyhow::Result;
use serde::Serialize;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use tokio::task::JoinSet;
use tokio::time::Instant;

/// The number of clients. Every other one writes, and the others read.
const CLIENTS: u32 = 24;
/// The interval between two requests of all clients together.
const REQUEST_INTERVAL: Duration = Duration::from_millis(5);
const UPLOAD_BYTES: u64 = 2 << 20;

const READ_KEY: &str = "read";

/// The latencies of writes and of reads, in milliseconds.
type LatencySamples = [Vec<f64>; 2];

#[derive(Clone, Copy, Debug, Serialize)]
pub struct RecordLatency {
    /// The 99th percentiles of writes and of reads, over all rounds.
    alone_p99_ms: [f64; 2],
    beside_p99_ms: [f64; 2],
    uploads_mb_per_second: f64,
}

/// A round ends early once it has uploaded its share of `bytes_max`.
pub async fn run(
    holdfast: &Holdfast,
    endpoint: &S3Endpoint,
    rounds: usize,
    duration: Duration,
    bytes_max: u64,
) -> Result<RecordLatency> {
    holdfast.connect(0, 0, Protocol::Http1).await?.write(READ_KEY, &generate_value(0)).await?;
    let mut alone = LatencySamples::default();
    let mut with_uploads = LatencySamples::default();
    let mut rates = Vec::new();
    for round in 0..rounds {
        wait_until_idle(&endpoint.pids).await?;
        let pause = tokio::time::sleep(duration);
        measure(holdfast, &format!("alone{round}"), &mut alone, pause).await?;
        let uploads =
            ObjectSet::new(UPLOAD_BYTES, bytes_max / rounds as u64).transfer(endpoint, Direction::Put, duration);
        let uploaded = measure(holdfast, &format!("beside{round}"), &mut with_uploads, uploads).await??;
        rates.push((uploaded.count * UPLOAD_BYTES) as f64 / 1e6 / uploaded.seconds);
    }
    let uploads_mb_per_second = median(rates.into_iter());
    Ok(RecordLatency { alone_p99_ms: alone.map(p99), beside_p99_ms: with_uploads.map(p99), uploads_mb_per_second })
}

/// Sends requests until `background` has ended.
async fn measure<T>(
    holdfast: &Holdfast,
    label: &str,
    samples: &mut LatencySamples,
    background: impl Future<Output = T>,
) -> Result<T> {
    let mut clients = Vec::new();
    for number in 0..CLIENTS {
        clients.push((number, holdfast.connect(number as usize, 0, Protocol::Http1).await?));
    }
    let started = Instant::now();
    let has_ended = Arc::new(AtomicBool::new(false));
    let mut tasks = JoinSet::new();
    for (number, client) in clients {
        let prefix = number.is_multiple_of(2).then(|| format!("{label}-{number}"));
        let latencies_ms = run_client(client, prefix, started + REQUEST_INTERVAL * number, Arc::clone(&has_ended));
        tasks.spawn(async move { (number as usize % 2, latencies_ms.await) });
    }
    let result = background.await;
    has_ended.store(true, Ordering::Relaxed);
    for (kind, latencies_ms) in tasks.join_all().await {
        samples[kind].extend(latencies_ms?);
    }
    Ok(result)
}

/// Writes new keys with a prefix, or reads without one.
async fn run_client(
    mut client: HoldfastClient,
    prefix: Option<String>,
    mut due: Instant,
    has_ended: Arc<AtomicBool>,
) -> Result<Vec<f64>> {
    let mut latencies_ms = Vec::new();
    loop {
        tokio::time::sleep_until(due).await;
        if has_ended.load(Ordering::Relaxed) {
            return Ok(latencies_ms);
        }
        match &prefix {
            Some(prefix) => {
                client.write(&format!("{prefix}-{}", latencies_ms.len()), &generate_value(latencies_ms.len())).await?
            }
            None => client.read(READ_KEY, false).await?,
        }
        latencies_ms.push(due.elapsed().as_secs_f64() * 1_000.0);
        due += REQUEST_INTERVAL * CLIENTS;
    }
}

fn p99(mut latencies_ms: Vec<f64>) -> f64 {
    latencies_ms.sort_by(f64::total_cmp);
    latencies_ms.get(latencies_ms.len() * 99 / 100).copied().unwrap_or_default()
}

impl RecordLatency {
    pub fn write_table(&self, out: &mut impl std::fmt::Write) -> std::fmt::Result {
        writeln!(out, "\n### Records beside uploads of {:.0} MB/s\n", self.uploads_mb_per_second)?;
        writeln!(out, "| request | p99 alone, ms | p99 beside uploads, ms | ratio | target |\n|---|--:|--:|--:|--:|")?;
        for (kind, name) in ["write", "linearizable read"].into_iter().enumerate() {
            let alone = self.alone_p99_ms[kind];
            let with_uploads = self.beside_p99_ms[kind];
            writeln!(out, "| {name} | {alone:.1} | {with_uploads:.1} | {:.1} | ≤ 3 |", with_uploads / alone)?;
        }
        Ok(())
    }
}
