//! The core workloads of YCSB (A to F), with the same code for all products.
//!
//! As in YCSB, some records are much more popular than others (Zipf's law with an exponent of 0.99), a record has 1,000
//! bytes, and a scan reads 1 to 100 records. A record has a single value here, since etcd has no fields.

use crate::load::{Client, Product};
use anyhow::{Context as _, Result};
use hdrhistogram::Histogram;
use serde::Serialize;
use std::sync::Arc;
use std::time::Duration;
use tokio::task::JoinSet;
use tokio::time::Instant;

/// The number of records before the first workload.
const RECORDS: usize = 10_000;
const VALUE_BYTES: usize = 1_000;
/// The number of clients that write these records.
const LOADERS: usize = 24;
/// The exponent of the popularity of records.
const EXPONENT: f64 = 0.99;
/// The longest scan.
const SCANNED_MAX: usize = 100;
/// Spreads popular records over all keys. It has no common divisor with their number.
const SPREAD: usize = 7_919;
const LATENCY_US_MAX: u64 = 60_000_000;
/// The number of failures of a client after which a workload is aborted.
const FAILURES_MAX: u64 = 100;

/// A workload: percentages of operations.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Workload {
    pub name: &'static str,
    /// The application that it is like.
    pub like: &'static str,
    updates: u64,
    inserts: u64,
    scans: u64,
    /// Reads that are followed by a write of the same record.
    changes: u64,
}

/// All workloads; what is missing to 100 are reads.
pub const ALL: [Workload; 6] = [
    Workload { name: "A", like: "half updates", updates: 50, inserts: 0, scans: 0, changes: 0 },
    Workload { name: "B", like: "mostly reads", updates: 5, inserts: 0, scans: 0, changes: 0 },
    Workload { name: "C", like: "reads only", updates: 0, inserts: 0, scans: 0, changes: 0 },
    Workload { name: "D", like: "reads of the latest", updates: 0, inserts: 5, scans: 0, changes: 0 },
    Workload { name: "E", like: "short scans", updates: 0, inserts: 5, scans: 95, changes: 0 },
    Workload { name: "F", like: "half reads, half read and write", updates: 0, inserts: 0, scans: 0, changes: 50 },
];

/// The result of one workload on one product.
#[derive(Clone, Debug, Serialize)]
pub struct Outcome {
    pub workload: &'static str,
    pub product: &'static str,
    /// Operations in a second.
    pub per_second: f64,
    /// The median latency.
    pub p50_ms: f64,
    /// The 99th percentile of the latency.
    pub p99_ms: f64,
    /// The number of failed operations.
    pub failures: u64,
}

/// Draws records by their popularity.
struct Popularity(Vec<f64>);

impl Popularity {
    fn new() -> Self {
        let mut sum = 0.0;
        let cumulative = (1..=RECORDS).map(|rank| {
            sum += (rank as f64).powf(-EXPONENT);
            sum
        });
        Self(cumulative.collect())
    }

    /// Returns the rank of a record, from 0.
    fn draw(&self, random: &mut Random) -> usize {
        let at = random.share() * self.0.last().copied().unwrap_or_default();
        self.0.partition_point(|sum| *sum < at).min(RECORDS - 1)
    }
}

/// SplitMix64.
struct Random(u64);

impl Random {
    fn next(&mut self) -> u64 {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mixed = (self.0 ^ (self.0 >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        let mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        mixed ^ (mixed >> 31)
    }
    fn below(&mut self, end: usize) -> usize {
        (self.next() % end as u64) as usize
    }
    fn share(&mut self) -> f64 {
        (self.next() >> 11) as f64 / (1_u64 << 53) as f64
    }
    fn value(&mut self) -> String {
        (0..VALUE_BYTES).map(|_| char::from(b'a' + self.below(26) as u8)).collect()
    }
}

fn key_of(rank: usize) -> String {
    format!("user{:06}", rank * SPREAD % RECORDS)
}

/// Writes the records that all workloads use.
pub async fn prepare<P: Product>(product: &P) -> Result<()> {
    let mut tasks = JoinSet::new();
    for (number, mut client) in product.clients(LOADERS, 1).await?.into_iter().enumerate() {
        tasks.spawn(async move {
            let mut random = Random(number as u64);
            for record in (number..RECORDS).step_by(LOADERS) {
                client.write(&key_of(record), &random.value()).await?;
            }
            anyhow::Ok(())
        });
    }
    while let Some(done) = tasks.join_next().await {
        done??;
    }
    Ok(())
}

/// Runs one workload. `label` makes the keys of new records unique.
pub async fn run<P: Product>(
    product: &P,
    workload: Workload,
    clients: usize,
    seconds: f64,
    label: &str,
) -> Result<Outcome> {
    let popularity = Arc::new(Popularity::new());
    let opened = product.clients(clients, 1).await?;
    let begin = Instant::now() + Duration::from_secs(1);
    let end = begin + Duration::from_secs_f64(seconds);
    let mut tasks = JoinSet::new();
    for (number, client) in opened.into_iter().enumerate() {
        let worker = Worker {
            client,
            workload,
            popularity: Arc::clone(&popularity),
            random: Random(number as u64 * 1_000 + 7),
            label: format!("new-{label}-{number}"),
            inserted: 0,
        };
        tasks.spawn(worker.run(begin, end));
    }
    let (mut latency_us, mut failures): (Histogram<u64>, u64) = (Histogram::new_with_bounds(1, LATENCY_US_MAX, 3)?, 0);
    while let Some(done) = tasks.join_next().await {
        let (latencies, failed) =
            done?.with_context(|| format!("{} with workload {}", product.name(), workload.name))?;
        latency_us.add(latencies)?;
        failures += failed;
    }
    crate::load::rest(&product.processes()).await?;
    let ms = |quantile| latency_us.value_at_quantile(quantile) as f64 / 1_000.0;
    Ok(Outcome {
        workload: workload.name,
        product: product.name(),
        per_second: latency_us.len() as f64 / seconds,
        p50_ms: ms(0.5),
        p99_ms: ms(0.99),
        failures,
    })
}

struct Worker<C> {
    client: C,
    workload: Workload,
    popularity: Arc<Popularity>,
    random: Random,
    label: String,
    /// The number of records that this worker has added.
    inserted: usize,
}

impl<C: Client> Worker<C> {
    async fn run(mut self, begin: Instant, end: Instant) -> Result<(Histogram<u64>, u64)> {
        let (mut latency_us, mut failures) = (Histogram::new_with_bounds(1, LATENCY_US_MAX, 3)?, 0);
        loop {
            let sent = Instant::now();
            if sent >= end {
                return Ok((latency_us, failures));
            }
            let done = self.one().await;
            let now = Instant::now();
            match done {
                Err(error) if failures >= FAILURES_MAX => return Err(error),
                Err(_) => failures += 1,
                Ok(()) if sent >= begin && now <= end => {
                    let took = u64::try_from((now - sent).as_micros()).unwrap_or(u64::MAX);
                    latency_us.saturating_record(took.max(1));
                }
                Ok(()) => {}
            }
        }
    }

    async fn one(&mut self) -> Result<()> {
        let Workload { updates, inserts, scans, changes, .. } = self.workload;
        let dice = self.random.next() % 100;
        let rank = self.popularity.draw(&mut self.random);
        if dice < updates {
            let value = self.random.value();
            self.client.update(&key_of(rank), &value).await
        } else if dice < updates + inserts {
            let value = self.random.value();
            self.client.write(&format!("{}-{}", self.label, self.inserted), &value).await?;
            self.inserted += 1;
            Ok(())
        } else if dice < updates + inserts + scans {
            let count = 1 + self.random.below(SCANNED_MAX);
            self.client.scan(&key_of(rank), count).await
        } else {
            // With inserts, the latest records are the most popular. Each client knows its own.
            let key = match self.inserted.checked_sub(rank + 1) {
                Some(latest) if inserts > 0 => format!("{}-{latest}", self.label),
                _ => key_of(rank),
            };
            self.client.read(&key, false).await?;
            if dice >= 100 - changes {
                let value = self.random.value();
                self.client.update(&key, &value).await?;
            }
            Ok(())
        }
    }
}

/// Writes the medians of several rounds as a table.
pub fn write(out: &mut impl std::fmt::Write, outcomes: &[Outcome], clients: usize) -> std::fmt::Result {
    writeln!(out, "\n### YCSB\n")?;
    writeln!(
        out,
        "{RECORDS} records of {VALUE_BYTES} bytes, {clients} clients, one tenant; every read is linearizable. Medians of \
         all rounds.\n"
    )?;
    writeln!(out, "| workload | product | per second | Holdfast ÷ this | p50 ms | p99 ms | failed |")?;
    writeln!(out, "|---|---|--:|--:|--:|--:|--:|")?;
    for workload in ALL {
        let all: Vec<&Outcome> = outcomes.iter().filter(|one| one.workload == workload.name).collect();
        let mut products: Vec<&str> = Vec::new();
        all.iter().for_each(|one| {
            if !products.contains(&one.product) {
                products.push(one.product)
            }
        });
        let middle = |product: &str, of: fn(&Outcome) -> f64| {
            crate::load::middle(all.iter().filter(|one| one.product == product).map(|one| of(one)))
        };
        for product in &products {
            let per_second = middle(product, |one| one.per_second);
            let ratio = match *product == crate::holdfast::NAME || !products.contains(&crate::holdfast::NAME) {
                true => String::new(),
                false => format!("**{:.2}**", middle(crate::holdfast::NAME, |one| one.per_second) / per_second),
            };
            let failures: u64 = all.iter().filter(|one| one.product == *product).map(|one| one.failures).sum();
            writeln!(
                out,
                "| {}: {} | {product} | {per_second:.0} | {ratio} | {:.2} | {:.2} | {failures} |",
                workload.name,
                workload.like,
                middle(product, |one| one.p50_ms),
                middle(product, |one| one.p99_ms)
            )?;
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::BTreeSet;

    #[test]
    fn few_records_get_most_requests_and_every_rank_has_its_own_key() {
        let (popularity, mut random) = (Popularity::new(), Random(1));
        let ranks: Vec<usize> = (0..20_000).map(|_| popularity.draw(&mut random)).collect();
        let popular = ranks.iter().filter(|rank| **rank < RECORDS / 100).count();
        assert!((9_000..13_000).contains(&popular), "{popular} of 20000 for a hundredth of the records");
        assert_eq!((0..RECORDS).map(key_of).collect::<BTreeSet<_>>().len(), RECORDS);
    }
}
