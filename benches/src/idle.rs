//! Measures the memory and processor time of idle nodes.

use crate::cluster::LocalCluster;
use crate::process::{cpu_seconds, resident_bytes, wake_ups};
use anyhow::Result;
use serde::Serialize;
use std::path::Path;
use std::time::Duration;

/// The time after which a new cluster's elections and first replication are over.
const SETTLE_TIME: Duration = Duration::from_secs(10);

/// The measurements of three regions of three nodes without clients.
#[derive(Clone, Debug, Serialize)]
pub struct IdleUsage {
    /// The number of nodes.
    pub nodes: usize,
    /// The duration of the measurement.
    pub seconds: f64,
    /// The mean memory of a node.
    pub resident_mb_mean: f64,
    /// The memory of the largest node.
    pub resident_mb_max: f64,
    /// The mean share of a core that a node uses.
    pub core_percent_mean: f64,
    /// The share of a core that the busiest node uses.
    pub core_percent_max: f64,
    /// The highest number of wake-ups of a node in a second. It varies less between runs than processor time does.
    pub wake_ups_max: f64,
}

/// Starts a cluster, lets it settle, and measures it.
pub async fn run(binary: &Path, folder: &Path, rules: Option<&Path>, seconds: f64) -> Result<IdleUsage> {
    let mut cluster = LocalCluster::init(binary, folder, "eu,us,ap", 3, rules)?;
    cluster.start().await?;
    tokio::time::sleep(SETTLE_TIME).await;
    let cpu_times = |cluster: &LocalCluster| {
        cluster.pids().iter().map(|pid| cpu_seconds(&pid.to_string())).collect::<Result<Vec<f64>>>()
    };
    let wake_up_counts =
        |cluster: &LocalCluster| cluster.pids().into_iter().map(wake_ups).collect::<Result<Vec<f64>>>();
    let before = (cpu_times(&cluster)?, wake_up_counts(&cluster)?);
    tokio::time::sleep(Duration::from_secs_f64(seconds)).await;
    let rates = |after: Vec<f64>, before: Vec<f64>| -> Vec<f64> {
        after.iter().zip(before).map(|(after, before)| (after - before) / seconds).collect()
    };
    let cores = rates(cpu_times(&cluster)?, before.0);
    let wake_ups = rates(wake_up_counts(&cluster)?, before.1);
    let memory: Vec<f64> =
        cluster.pids().iter().map(|pid| Ok(resident_bytes(*pid)? as f64 / 1e6)).collect::<Result<_>>()?;
    let mean = |values: &[f64]| values.iter().sum::<f64>() / values.len().max(1) as f64;
    let max = |values: &[f64]| values.iter().copied().fold(0.0, f64::max);
    Ok(IdleUsage {
        nodes: memory.len(),
        seconds,
        resident_mb_mean: mean(&memory),
        resident_mb_max: max(&memory),
        core_percent_mean: 100.0 * mean(&cores),
        core_percent_max: 100.0 * max(&cores),
        wake_ups_max: max(&wake_ups),
    })
}
