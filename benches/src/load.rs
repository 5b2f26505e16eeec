//! Closed-loop load: each client has one request at a time, for a fixed duration after a warm-up.
//!
//! The same code drives every product. While a request hangs, its client sends no others, so a closed loop hides their
//! waiting time (coordinated omission). The percentiles cover only the requests that were sent.

use crate::process::{cpu_seconds, cpu_seconds_with_children};
use anyhow::Result;
use hdrhistogram::Histogram;
use serde::Serialize;
use std::time::{Duration, Instant};
use tokio::task::JoinSet;

/// The size of a value, in bytes.
pub const VALUE_BYTES: usize = 100;
/// The number of records that reads choose from.
const READ_RECORDS: usize = 1_000;
/// The number of clients that write these records into each keyspace. It is a multiple of the number of servers, so
/// that every keyspace has as many.
const LOADERS: usize = 12;
/// The longest latency that the histogram can record, in microseconds.
pub const LATENCY_US_MAX: u64 = 60_000_000;
/// The number of failures of a client in one measurement after which the measurement is aborted.
pub const FAILURES_MAX: u64 = 100;
/// The pause after a failure, so that a refusing server is not flooded.
pub const FAILURE_BACKOFF: Duration = Duration::from_millis(10);
/// The number of requests after which a single client goes to the next server.
const REQUESTS_PER_SERVER: usize = 50;
/// Servers are idle if they use less than this many cores for [`IDLE_PERIOD`].
const IDLE_CORES_MAX: f64 = 0.15;
/// Longer than the pauses of work in the background.
const IDLE_PERIOD: Duration = Duration::from_millis(400);
/// The time after which a measurement fails if the servers are still busy.
const IDLE_TIMEOUT: Duration = Duration::from_secs(600);

/// A connection to a product.
pub trait KeyValueClient: Send + 'static {
    /// Writes a new key durably.
    fn write(&mut self, key: &str, value: &str) -> impl Future<Output = Result<()>> + Send;
    /// Reads a key: linearizably, or from the state of one server.
    fn read(&mut self, key: &str, allow_stale: bool) -> impl Future<Output = Result<()>> + Send;
    /// Replaces the value of an existing key durably.
    fn update(&mut self, key: &str, value: &str) -> impl Future<Output = Result<()>> + Send;
    /// Reads up to `count` keys with their values, in order, from this one on: linearizably.
    fn scan(&mut self, from: &str, count: usize) -> impl Future<Output = Result<()>> + Send;
    /// Returns the keys and values of such a scan.
    fn list(&mut self, from: &str, count: usize) -> impl Future<Output = Result<Vec<(String, String)>>> + Send;
}

/// A running product.
pub trait Product {
    type Client: KeyValueClient;
    /// Returns the product's name in reports.
    fn name(&self) -> &'static str;
    /// Opens `count` clients, spread evenly over the servers. Groups of `sharing` clients share a connection.
    fn open_clients(&self, count: usize, sharing: usize) -> impl Future<Output = Result<Vec<Self::Client>>>;
    /// Returns the number of separate keyspaces, such as tenants.
    fn keyspace_count(&self) -> usize {
        1
    }
    /// Returns the keyspace that a client uses, by the client's number.
    fn keyspace_for_client(&self, _client: usize) -> usize {
        0
    }
    /// Returns the servers' process ids.
    fn pids(&self) -> Vec<u32>;
    /// Returns the number of log syncs so far, summed over the servers.
    fn sync_count(&self) -> impl Future<Output = Result<f64>>;
    /// Returns the seconds for which the servers have delayed requests on purpose so far.
    fn backpressure_seconds(&self) -> impl Future<Output = Result<f64>> {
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
pub enum LoadOperation {
    /// Durable writes of new keys.
    Write,
    /// Linearizable reads.
    Read,
    /// Reads that may be old, because one server answers them from its own state.
    LocalRead,
    /// Like `LocalRead`, with `combine_reads` set on Holdfast's tables.
    CombinedRead,
}

/// The duration and the extent of the measurements.
#[derive(Clone, Debug, Serialize)]
pub struct LoadPlan {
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
pub struct LoadReading {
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
pub async fn write_read_records<P: Product>(product: &P) -> Result<()> {
    let mut tasks = JoinSet::new();
    let mut ranks = vec![0; product.keyspace_count()];
    for (number, mut client) in
        product.open_clients(product.keyspace_count() * LOADERS, 1).await?.into_iter().enumerate()
    {
        let rank = &mut ranks[product.keyspace_for_client(number)];
        let records = (*rank..READ_RECORDS).step_by(LOADERS);
        *rank += 1;
        tasks.spawn(async move {
            for record in records {
                client.write(&record_key(record), &generate_value(record)).await?;
            }
            anyhow::Ok(())
        });
    }
    while let Some(result) = tasks.join_next().await {
        result??;
    }
    Ok(())
}

fn record_key(record: usize) -> String {
    format!("record{record:06}")
}

/// Returns a printable value that differs for each seed.
pub fn generate_value(seed: usize) -> String {
    let mut state = seed as u64 + 1;
    let letter = |state: &mut u64| {
        // Knuth's multiplier (MMIX). It is random enough that values do not compress to nothing.
        *state = state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        char::from(b'a' + ((*state >> 33) % 26) as u8)
    };
    (0..VALUE_BYTES).map(|_| letter(&mut state)).collect()
}

struct ClientStats {
    latency_us: Histogram<u64>,
    /// The number of requests, including those of the warm-up.
    sent: u64,
    failures: u64,
    last_failure: Option<String>,
}

/// Runs one measurement. `label` makes the keys of its writes unique.
pub async fn run<P: Product>(
    product: &P,
    operation: LoadOperation,
    clients: usize,
    plan: &LoadPlan,
    label: &str,
) -> Result<LoadReading> {
    let pids = product.pids();
    // A single client uses the servers in turn, because the leader responds faster than the others.
    let mut connections = product.open_clients(if clients == 1 { pids.len() } else { clients }, plan.sharing).await?;
    let connections_per_client = connections.len() / clients;
    let cpu_before_s = wait_until_idle(&pids).await?;
    let start = Instant::now() + Duration::from_secs_f64(plan.warm_up_s);
    let end = start + Duration::from_secs_f64(plan.seconds);
    let mut tasks = JoinSet::new();
    for number in 0..clients {
        tasks.spawn(run_client(
            connections.drain(..connections_per_client).collect(),
            operation,
            format!("{label}-{number}"),
            number,
            start,
            end,
        ));
    }
    tokio::time::sleep_until(start.into()).await;
    let before = (cpu_seconds_with_children(&product.pids())?, cpu_seconds("self")?, product.sync_count().await?);
    tokio::time::sleep_until(end.into()).await;
    let after = (cpu_seconds_with_children(&product.pids())?, cpu_seconds("self")?, product.sync_count().await?);
    let mut latency_us: Histogram<u64> = Histogram::new_with_bounds(1, LATENCY_US_MAX, 3)?;
    let mut sent = 0;
    let mut failures = 0;
    let mut last_failure = None;
    while let Some(result) = tasks.join_next().await {
        let stats = result??;
        latency_us.add(stats.latency_us)?;
        sent += stats.sent;
        failures += stats.failures;
        last_failure = stats.last_failure.or(last_failure);
    }
    if let Some(error) = last_failure {
        eprintln!("      {} {operation:?} at {clients} clients: {failures} failed, the last: {error}", product.name());
    }
    let count = latency_us.len() as f64;
    let syncs = (after.2 - before.2) / product.pids().len() as f64;
    let cpu_used_s = wait_until_idle(&pids).await? - cpu_before_s;
    product.check_alerts().await?;
    Ok(LoadReading {
        per_second: count / plan.seconds,
        p50_ms: latency_us.value_at_quantile(0.5) as f64 / 1_000.0,
        p99_ms: latency_us.value_at_quantile(0.99) as f64 / 1_000.0,
        per_cpu_second: (sent - failures) as f64 / cpu_used_s.max(0.01),
        server_cores: (after.0 - before.0) / plan.seconds,
        client_cores: (after.1 - before.1) / plan.seconds,
        per_sync: (syncs >= 1.0).then(|| count / syncs),
        failures: failures as f64,
    })
}

/// Waits until the servers have finished their deferred work, and returns the processor seconds that they have used.
pub async fn wait_until_idle(pids: &[u32]) -> Result<f64> {
    wait_until_idle_with_timeout(pids, IDLE_TIMEOUT).await
}

/// Like [`wait_until_idle`], with another time limit.
pub async fn wait_until_idle_with_timeout(pids: &[u32], timeout: Duration) -> Result<f64> {
    let started = Instant::now();
    let mut cpu_s = cpu_seconds_with_children(pids)?;
    while started.elapsed() < timeout {
        tokio::time::sleep(IDLE_PERIOD).await;
        let before = std::mem::replace(&mut cpu_s, cpu_seconds_with_children(pids)?);
        if cpu_s - before < IDLE_CORES_MAX * IDLE_PERIOD.as_secs_f64() {
            return Ok(before);
        }
    }
    anyhow::bail!("the servers are still busy {timeout:?} after their last request")
}

async fn run_client<C: KeyValueClient>(
    mut connections: Vec<C>,
    operation: LoadOperation,
    label: String,
    number: usize,
    start: Instant,
    end: Instant,
) -> Result<ClientStats> {
    let mut stats = ClientStats {
        latency_us: Histogram::new_with_bounds(1, LATENCY_US_MAX, 3)?,
        sent: 0,
        failures: 0,
        last_failure: None,
    };
    let mut value = generate_value(number);
    for count in 0_usize.. {
        let sent_at = Instant::now();
        if sent_at >= end {
            break;
        }
        stats.sent += 1;
        let server = count / REQUESTS_PER_SERVER % connections.len();
        let client = &mut connections[server];
        let result = match operation {
            LoadOperation::Write => {
                value.replace_range(..10, &format!("{count:010}"));
                client.write(&format!("{label}-{count}"), &value).await
            }
            // Each client starts at another record and steps through all of them. 7919 is coprime to their number.
            LoadOperation::Read | LoadOperation::LocalRead | LoadOperation::CombinedRead => {
                let key = record_key((number * 31 + count * 7_919) % READ_RECORDS);
                client.read(&key, operation != LoadOperation::Read).await
            }
        };
        let now = Instant::now();
        if let Err(error) = result {
            stats.failures += 1;
            stats.last_failure = Some(format!("{error:#}"));
            if stats.failures > FAILURES_MAX {
                return Err(error);
            }
            tokio::time::sleep(FAILURE_BACKOFF).await;
        } else if sent_at >= start && now <= end {
            stats.latency_us.saturating_record(u64::try_from((now - sent_at).as_micros()).unwrap_or(u64::MAX).max(1));
        }
    }
    Ok(stats)
}

/// Returns the median of some figures, or 0 if there are none.
pub fn median(values: impl Iterator<Item = f64>) -> f64 {
    let mut values: Vec<f64> = values.collect();
    values.sort_by(f64::total_cmp);
    let half = values.len() / 2;
    match values.len() {
        0 => 0.0,
        even if even % 2 == 0 => f64::midpoint(values[half - 1], values[half]),
        _ => values[half],
    }
}

/// Returns the median of each field separately, and the sum of the failures.
pub fn median_reading(readings: &[LoadReading]) -> LoadReading {
    let median_of = |field: &dyn Fn(&LoadReading) -> f64| median(readings.iter().map(field));
    let is_synced = readings.iter().all(|reading| reading.per_sync.is_some());
    LoadReading {
        per_second: median_of(&|reading| reading.per_second),
        p50_ms: median_of(&|reading| reading.p50_ms),
        p99_ms: median_of(&|reading| reading.p99_ms),
        per_cpu_second: median_of(&|reading| reading.per_cpu_second),
        server_cores: median_of(&|reading| reading.server_cores),
        client_cores: median_of(&|reading| reading.client_cores),
        per_sync: is_synced.then(|| median_of(&|reading| reading.per_sync.unwrap_or_default())),
        failures: readings.iter().map(|reading| reading.failures).sum(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn benchmark_median_is_computed_separately_for_each_metric() {
        let reading =
            |per_second, p50_ms| LoadReading { per_second, p50_ms, per_sync: Some(1.0), ..LoadReading::default() };
        let medians = median_reading(&[reading(1.0, 9.0), reading(5.0, 3.0), reading(3.0, 4.0)]);
        assert_eq!((medians.per_second, medians.p50_ms, medians.per_sync), (3.0, 4.0, Some(1.0)));
        assert_eq!(median([4.0, 1.0, 2.0, 3.0].into_iter()), 2.5);
    }

    #[test]
    fn generated_benchmark_values_have_fixed_size_and_differ_by_seed() {
        assert_eq!(generate_value(7).len(), VALUE_BYTES);
        assert_ne!(generate_value(7), generate_value(8));
    }
}
