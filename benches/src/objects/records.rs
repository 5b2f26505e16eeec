//! Measures the latency of a tenant's records at a fixed rate, alone and beside its uploads.
//!
//! A request counts from the time at which it is due, so that waiting behind an earlier one counts too.

use super::client::Endpoint;
use super::transfers::{Direction, Load};
use crate::holdfast::{Holdfast, HoldfastClient};
use crate::load::{Client as _, middle, rest, value};
use crate::wire::Protocol;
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
const EVERY: Duration = Duration::from_millis(5);
const UPLOAD_BYTES: u64 = 2 << 20;

const READ: &str = "read";

/// The latencies of writes and of reads, in milliseconds.
type Samples = [Vec<f64>; 2];

#[derive(Clone, Copy, Debug, Serialize)]
pub struct Records {
    /// The 99th percentiles of writes and of reads, over all rounds.
    alone_p99_ms: [f64; 2],
    beside_p99_ms: [f64; 2],
    uploads_mb_per_second: f64,
}

/// A round ends early once it has uploaded its share of `bytes_max`.
pub async fn run(
    store: &Holdfast,
    endpoint: &Endpoint,
    rounds: usize,
    lasting: Duration,
    bytes_max: u64,
) -> Result<Records> {
    store.client(0, 0, Protocol::Http1).await?.write(READ, &value(0)).await?;
    let mut alone = Samples::default();
    let mut beside = Samples::default();
    let mut rates = Vec::new();
    for round in 0..rounds {
        rest(&endpoint.processes).await?;
        let pause = tokio::time::sleep(lasting);
        measure(store, &format!("alone{round}"), &mut alone, pause).await?;
        let uploads = Load::new(UPLOAD_BYTES, bytes_max / rounds as u64).run(endpoint, Direction::Put, lasting);
        let done = measure(store, &format!("beside{round}"), &mut beside, uploads).await??;
        rates.push((done.count * UPLOAD_BYTES) as f64 / 1e6 / done.seconds);
    }
    let uploads_mb_per_second = middle(rates.into_iter());
    Ok(Records { alone_p99_ms: alone.map(p99), beside_p99_ms: beside.map(p99), uploads_mb_per_second })
}

/// Sends requests until `during` has ended.
async fn measure<T>(
    store: &Holdfast,
    label: &str,
    samples: &mut Samples,
    during: impl Future<Output = T>,
) -> Result<T> {
    let mut clients = Vec::new();
    for number in 0..CLIENTS {
        clients.push((number, store.client(number as usize, 0, Protocol::Http1).await?));
    }
    let began = Instant::now();
    let has_ended = Arc::new(AtomicBool::new(false));
    let mut tasks = JoinSet::new();
    for (number, client) in clients {
        let prefix = number.is_multiple_of(2).then(|| format!("{label}-{number}"));
        let times = send(client, prefix, began + EVERY * number, Arc::clone(&has_ended));
        tasks.spawn(async move { (number as usize % 2, times.await) });
    }
    let result = during.await;
    has_ended.store(true, Ordering::Relaxed);
    for (kind, times) in tasks.join_all().await {
        samples[kind].extend(times?);
    }
    Ok(result)
}

/// Writes new keys with a prefix, or reads without one.
async fn send(
    mut client: HoldfastClient,
    prefix: Option<String>,
    mut due: Instant,
    has_ended: Arc<AtomicBool>,
) -> Result<Vec<f64>> {
    let mut times = Vec::new();
    loop {
        tokio::time::sleep_until(due).await;
        if has_ended.load(Ordering::Relaxed) {
            return Ok(times);
        }
        match &prefix {
            Some(prefix) => client.write(&format!("{prefix}-{}", times.len()), &value(times.len())).await?,
            None => client.read(READ, false).await?,
        }
        times.push(due.elapsed().as_secs_f64() * 1_000.0);
        due += EVERY * CLIENTS;
    }
}

fn p99(mut times: Vec<f64>) -> f64 {
    times.sort_by(f64::total_cmp);
    times.get(times.len() * 99 / 100).copied().unwrap_or_default()
}

impl Records {
    pub fn write_table(&self, out: &mut impl std::fmt::Write) -> std::fmt::Result {
        writeln!(out, "\n### Records beside uploads of {:.0} MB/s\n", self.uploads_mb_per_second)?;
        writeln!(out, "| request | p99 alone, ms | p99 beside uploads, ms | ratio | target |\n|---|--:|--:|--:|--:|")?;
        for (kind, name) in ["write", "linearizable read"].into_iter().enumerate() {
            let alone = self.alone_p99_ms[kind];
            let beside = self.beside_p99_ms[kind];
            writeln!(out, "| {name} | {alone:.1} | {beside:.1} | {:.1} | ≤ 3 |", beside / alone)?;
        }
        Ok(())
    }
}
