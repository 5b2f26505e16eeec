//! Measures how far detection falls behind while clients read as fast as they can, and the rate that they then reach.

use crate::cluster::LocalCluster;
use crate::holdfast::Holdfast;
use crate::load::{self, LoadOperation, LoadPlan};
use crate::process::fetch_metrics;
use anyhow::{Result, ensure};
use serde::Serialize;
use std::path::Path;
use std::time::Duration;

const CLIENTS: usize = 64;
const POLL_INTERVAL: Duration = Duration::from_millis(500);
const LAG_METRIC_PREFIX: &str = "holdfast_detection_lag_seconds{";

/// One measurement.
#[derive(Clone, Debug, Serialize)]
pub struct DetectionLag {
    /// The duration of the load.
    pub seconds: f64,
    /// The reads in a second.
    pub per_second: f64,
    /// The 99th percentile of their latency.
    pub p99_ms: f64,
    /// The median age of the oldest event that detection had not read.
    pub median_lag_s: f64,
    /// The highest such age.
    pub highest_lag_s: f64,
}

/// Reads for a number of seconds. Each read matches the rules about bulk reads.
pub async fn run(binary: &Path, folder: &Path, rules: &Path, plan: &LoadPlan, seconds: f64) -> Result<DetectionLag> {
    let mut cluster = LocalCluster::init(binary, folder, "eu", 3, Some(rules))?;
    cluster.start().await?;
    let holdfast = Holdfast::from_cluster(cluster, 4).await?;
    load::write_read_records(&holdfast).await?;
    let plan = LoadPlan { seconds, ..plan.clone() };
    let mut lags = Vec::new();
    let reading = tokio::select! {
        biased;
        reading = load::run(&holdfast, LoadOperation::Read, CLIENTS, &plan, "lag") => reading?,
        Err(error) = sample_lag(&holdfast, &mut lags) => return Err(error),
    };
    ensure!(!lags.is_empty(), "no node reports the lag of detection");
    let highest_lag_s = lags.iter().copied().fold(0.0, f64::max);
    let per_second = reading.per_second;
    let p99_ms = reading.p99_ms;
    Ok(DetectionLag { seconds, per_second, p99_ms, median_lag_s: load::median(lags.into_iter()), highest_lag_s })
}

/// Records the highest lag of all shards and streams, again and again.
async fn sample_lag(holdfast: &Holdfast, lags: &mut Vec<f64>) -> Result<std::convert::Infallible> {
    loop {
        let mut metrics_text = String::new();
        for node in holdfast.cluster().nodes() {
            metrics_text += &fetch_metrics(&node.metrics.to_string()).await?;
        }
        let samples = metrics_text.lines().filter(|line| line.starts_with(LAG_METRIC_PREFIX));
        lags.extend(samples.filter_map(|line| line.rsplit(' ').next()?.parse().ok()).reduce(f64::max));
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

impl DetectionLag {
    /// Writes the measurement as a table.
    pub fn write_table(&self, out: &mut impl std::fmt::Write) -> std::fmt::Result {
        let Self { seconds, per_second, p99_ms, median_lag_s, highest_lag_s } = self;
        writeln!(out, "\n### Reads while detection keeps up\n")?;
        writeln!(out, "{CLIENTS} clients of 4 tenants send linearizable reads to three nodes as fast as they can.\n")?;
        writeln!(out, "| seconds | reads a second | p99 ms | lag of detection in s: median | highest | target |")?;
        writeln!(out, "|--:|--:|--:|--:|--:|--:|")?;
        writeln!(out, "| {seconds:.0} | {per_second:.0} | {p99_ms:.1} | {median_lag_s:.1} | {highest_lag_s:.1} | < 5 |")
    }
}
