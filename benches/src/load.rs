//! Closed-loop load: each client has one request at a time, for a fixed duration after a warm-up.
//!
//! The same code drives every product. While a request hangs, its client sends no others, so a closed loop hides their
//! waiting time (coordinated omission). The percentiles cover only the requests that were sent.

use crate::process::{cpu_seconds, cpu_seconds_of};
use anyhow::Result;
use hdrhistogram::Histogram;
use serde::Serialize;
use std::time::{Duration, Instant};
use tokio::task::JoinSet;

/// The size of a value, in bytes.
pub const VALUE_BYTES: usize = 100;
/// The number of records that reads choose from.
const RECORDS: usize = 1_000;
/// The number of clients that write these records into each keyspace. It is a multiple of the number of servers, so
/// that every keyspace has as many.
const LOADERS: usize = 12;
/// The longest latency that the histogram can record, in microseconds.
pub const LATENCY_US_MAX: u64 = 60_000_000;
/// The number of failures of a client in one measurement after which the measurement is aborted.
pub const FAILURES_MAX: u64 = 100;
/// The pause after a failure, so that a refusing server is not flooded.
pub const FAILURE_PAUSE: Duration = Duration::from_millis(10);
/// The number of requests after which a single client goes to the next server.
const TURN: usize = 50;
/// Servers are idle if they use less than this many cores for [`REST_FOR`].
const REST_CORES: f64 = 0.15;
/// Longer than the pauses of work in the background.
const REST_FOR: Duration = Duration::from_millis(400);
/// The time after which a measurement fails if the servers are still busy.
const REST_WITHIN: Duration = Duration::from_secs(600);

/// A connection to a product.
pub trait Client: Send + 'static {
    /// Writes a new key durably.
    fn write(&mut self, key: &str, value: &str) -> impl Future<Output = Result<()>> + Send;
    /// Reads a key: linearizably, or from the state of one server.
    fn read(&mut self, key: &str, may_be_old: bool) -> impl Future<Output = Result<()>> + Send;
    /// Replaces the value of an existing key durably.
    fn update(&mut self, key: &str, value: &str) -> impl Future<Output = Result<()>> + Send;
    /// Reads up to `count` keys with their values, in order, from this one on: linearizably.
    fn scan(&mut self, from: &str, count: usize) -> impl Future<Output = Result<()>> + Send;
    /// Returns the keys and values of such a scan.
    fn list(&mut self, from: &str, count: usize) -> impl Future<Output = Result<Vec<(String, String)>>> + Send;
}

/// A running product.
pub trait Product {
    type Client: Client;
    /// Returns the product's name in reports.
    fn name(&self) -> &'static str;
    /// Opens `count` clients, spread evenly over the servers. Groups of `sharing` clients share a connection.
    fn clients(&self, count: usize, sharing: usize) -> impl Future<Output = Result<Vec<Self::Client>>>;
    /// Returns the number of separate keyspaces, such as tenants.
    fn stores(&self) -> usize {
        1
    }
    /// Returns the keyspace that a client uses, by the client's number.
    fn store_of(&self, _client: usize) -> usize {
        0
    }
    /// Returns the servers' process ids.
    fn processes(&self) -> Vec<u32>;
    /// Returns the number of log syncs so far, summed over the servers.
    fn syncs(&self) -> impl Future<Output = Result<f64>>;
    /// Returns the seconds for which the servers have delayed requests on purpose so far.
    fn paced_seconds(&self) -> impl Future<Output = Result<f64>> {
        std::future::ready(Ok(0.0))
    }
    /// Fails if the load so far has raised a false alert.
    fn check_alerts(&self) -> impl Future<Output = Result<()>> {
        std::future::ready(Ok(()))
    }
}

/// The operation that clients perform.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Operation {
    /// Durable writes of new keys.
    Write,
    /// Linearizable reads.
    Read,
    /// Reads that may be old, because one server answers them from its own state.
    LocalRead,
    /// The same, with `combine_reads` set on Holdfast's tables.
    CombinedRead,
}

/// The duration and the extent of the measurements.
#[derive(Clone, Debug, Serialize)]
pub struct Plan {
    /// The duration of the warm-up, in seconds.
    pub warm_up_s: f64,
    /// The duration of a measurement, in seconds.
    pub seconds: f64,
    /// The number of rounds, of which the median counts.
    pub rounds: usize,
    /// The numbers of concurrent clients, with one row each.
    pub clients: Vec<usize>,
    /// The number of clients that share a connection. With 1, each has its own.
    pub sharing: usize,
}

/// The result of one measurement, or the median of several.
#[derive(Clone, Copy, Debug, Default, Serialize)]
pub struct Reading {
    /// Operations completed in a second.
    pub per_second: f64,
    /// The median latency.
    pub p50_ms: f64,
    /// The 99th percentile of the latency.
    pub p99_ms: f64,
    /// Operations per second of processor time that the servers used, including work that they did afterwards.
    pub per_cpu_second: f64,
    /// The number of cores that the servers kept busy.
    pub server_cores: f64,
    /// The number of cores that the clients kept busy.
    pub client_cores: f64,
    /// Operations per log sync of one server.
    pub per_sync: Option<f64>,
    /// The number of failed requests.
    pub failures: f64,
}

/// Writes the records that reads choose from, into each of the product's keyspaces.
pub async fn prepare<P: Product>(product: &P) -> Result<()> {
    let mut tasks = JoinSet::new();
    let mut ranks = vec![0; product.stores()];
    for (number, mut client) in product.clients(product.stores() * LOADERS, 1).await?.into_iter().enumerate() {
        let rank = &mut ranks[product.store_of(number)];
        let records = (*rank..RECORDS).step_by(LOADERS);
        *rank += 1;
        tasks.spawn(async move {
            for record in records {
                client.write(&key_of(record), &value(record)).await?;
            }
            anyhow::Ok(())
        });
    }
    while let Some(done) = tasks.join_next().await {
        done??;
    }
    Ok(())
}

fn key_of(record: usize) -> String {
    format!("record{record:06}")
}

/// Returns a printable value that differs for each seed.
pub fn value(seed: usize) -> String {
    let mut state = seed as u64 + 1;
    let letter = |state: &mut u64| {
        // Knuth's multiplier (MMIX). It is random enough that values do not compress to nothing.
        *state = state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        char::from(b'a' + ((*state >> 33) % 26) as u8)
    };
    (0..VALUE_BYTES).map(|_| letter(&mut state)).collect()
}

struct Counts {
    latency_us: Histogram<u64>,
    /// The number of requests, including those of the warm-up.
    sent: u64,
    failures: u64,
    last_failure: Option<String>,
}

/// Runs one measurement. `label` makes the keys of its writes unique.
pub async fn run<P: Product>(
    product: &P,
    operation: Operation,
    clients: usize,
    plan: &Plan,
    label: &str,
) -> Result<Reading> {
    let servers = product.processes();
    // A single client uses the servers in turn, because the leader responds faster than the others.
    let mut opened = product.clients(if clients == 1 { servers.len() } else { clients }, plan.sharing).await?;
    let each = opened.len() / clients;
    let at_rest = rest(&servers).await?;
    let begin = Instant::now() + Duration::from_secs_f64(plan.warm_up_s);
    let end = begin + Duration::from_secs_f64(plan.seconds);
    let mut tasks = JoinSet::new();
    for number in 0..clients {
        tasks.spawn(drive(opened.drain(..each).collect(), operation, format!("{label}-{number}"), number, begin, end));
    }
    tokio::time::sleep_until(begin.into()).await;
    let before = (cpu_seconds_of(&product.processes())?, cpu_seconds("self")?, product.syncs().await?);
    tokio::time::sleep_until(end.into()).await;
    let after = (cpu_seconds_of(&product.processes())?, cpu_seconds("self")?, product.syncs().await?);
    let mut latency_us: Histogram<u64> = Histogram::new_with_bounds(1, LATENCY_US_MAX, 3)?;
    let mut sent = 0;
    let mut failures = 0;
    let mut last_failure = None;
    while let Some(done) = tasks.join_next().await {
        let counts = done??;
        latency_us.add(counts.latency_us)?;
        sent += counts.sent;
        failures += counts.failures;
        last_failure = counts.last_failure.or(last_failure);
    }
    if let Some(why) = last_failure {
        eprintln!("      {} {operation:?} at {clients} clients: {failures} failed, the last: {why}", product.name());
    }
    let count = latency_us.len() as f64;
    let syncs = (after.2 - before.2) / product.processes().len() as f64;
    let used_s = rest(&servers).await? - at_rest;
    product.check_alerts().await?;
    Ok(Reading {
        per_second: count / plan.seconds,
        p50_ms: latency_us.value_at_quantile(0.5) as f64 / 1_000.0,
        p99_ms: latency_us.value_at_quantile(0.99) as f64 / 1_000.0,
        per_cpu_second: (sent - failures) as f64 / used_s.max(0.01),
        server_cores: (after.0 - before.0) / plan.seconds,
        client_cores: (after.1 - before.1) / plan.seconds,
        per_sync: (syncs >= 1.0).then(|| count / syncs),
        failures: failures as f64,
    })
}

/// Waits until the servers have finished their deferred work, and returns the processor seconds that they have used.
pub async fn rest(servers: &[u32]) -> Result<f64> {
    rest_within(servers, REST_WITHIN).await
}

/// Like [`rest`], with another time limit.
pub async fn rest_within(servers: &[u32], limit: Duration) -> Result<f64> {
    let began = Instant::now();
    let mut used = cpu_seconds_of(servers)?;
    while began.elapsed() < limit {
        tokio::time::sleep(REST_FOR).await;
        let before = std::mem::replace(&mut used, cpu_seconds_of(servers)?);
        if used - before < REST_CORES * REST_FOR.as_secs_f64() {
            return Ok(before);
        }
    }
    anyhow::bail!("the servers are still busy {limit:?} after their last request")
}

async fn drive<C: Client>(
    mut connections: Vec<C>,
    operation: Operation,
    label: String,
    number: usize,
    begin: Instant,
    end: Instant,
) -> Result<Counts> {
    let mut counts = Counts {
        latency_us: Histogram::new_with_bounds(1, LATENCY_US_MAX, 3)?,
        sent: 0,
        failures: 0,
        last_failure: None,
    };
    let mut value = value(number);
    for count in 0_usize.. {
        let sent = Instant::now();
        if sent >= end {
            break;
        }
        counts.sent += 1;
        let turn = count / TURN % connections.len();
        let client = &mut connections[turn];
        let done = match operation {
            Operation::Write => {
                value.replace_range(..10, &format!("{count:010}"));
                client.write(&format!("{label}-{count}"), &value).await
            }
            // Each client starts at another record and steps through all of them. 7919 is coprime to their number.
            Operation::Read | Operation::LocalRead | Operation::CombinedRead => {
                let key = key_of((number * 31 + count * 7_919) % RECORDS);
                client.read(&key, operation != Operation::Read).await
            }
        };
        let now = Instant::now();
        if let Err(error) = done {
            counts.failures += 1;
            counts.last_failure = Some(format!("{error:#}"));
            if counts.failures > FAILURES_MAX {
                return Err(error);
            }
            tokio::time::sleep(FAILURE_PAUSE).await;
        } else if sent >= begin && now <= end {
            counts.latency_us.saturating_record(u64::try_from((now - sent).as_micros()).unwrap_or(u64::MAX).max(1));
        }
    }
    Ok(counts)
}

/// Returns the median of some figures, or 0 if there are none.
pub fn middle(figures: impl Iterator<Item = f64>) -> f64 {
    let mut figures: Vec<f64> = figures.collect();
    figures.sort_by(f64::total_cmp);
    let half = figures.len() / 2;
    match figures.len() {
        0 => 0.0,
        even if even % 2 == 0 => f64::midpoint(figures[half - 1], figures[half]),
        _ => figures[half],
    }
}

/// Returns the median of each field separately, and the sum of the failures.
pub fn median(readings: &[Reading]) -> Reading {
    let middle = |figure: &dyn Fn(&Reading) -> f64| middle(readings.iter().map(figure));
    let is_synced = readings.iter().all(|reading| reading.per_sync.is_some());
    Reading {
        per_second: middle(&|reading| reading.per_second),
        p50_ms: middle(&|reading| reading.p50_ms),
        p99_ms: middle(&|reading| reading.p99_ms),
        per_cpu_second: middle(&|reading| reading.per_cpu_second),
        server_cores: middle(&|reading| reading.server_cores),
        client_cores: middle(&|reading| reading.client_cores),
        per_sync: is_synced.then(|| middle(&|reading| reading.per_sync.unwrap_or_default())),
        failures: readings.iter().map(|reading| reading.failures).sum(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_median_is_of_each_figure() {
        let reading = |per_second, p50_ms| Reading { per_second, p50_ms, per_sync: Some(1.0), ..Reading::default() };
        let median = median(&[reading(1.0, 9.0), reading(5.0, 3.0), reading(3.0, 4.0)]);
        assert_eq!((median.per_second, median.p50_ms, median.per_sync), (3.0, 4.0, Some(1.0)));
        assert_eq!(middle([4.0, 1.0, 2.0, 3.0].into_iter()), 2.5);
    }

    #[test]
    fn values_have_their_size_and_differ() {
        assert_eq!(value(7).len(), VALUE_BYTES);
        assert_ne!(value(7), value(8));
    }
}
