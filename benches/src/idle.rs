//! Measures the memory and processor time of idle nodes.

use crate::cluster::Lab;
use crate::process::{cpu_seconds, resident_bytes, wake_ups};
use anyhow::Result;
use serde::Serialize;
use std::path::Path;
use std::time::Duration;

/// The time after which a new cluster's elections and first replication are over.
const SETTLE: Duration = Duration::from_secs(10);

/// The measurements of three regions of three nodes without clients.
#[derive(Clone, Debug, Serialize)]
pub struct Idle {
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
pub async fn run(binary: &Path, folder: &Path, rules: Option<&Path>, seconds: f64) -> Result<Idle> {
    let mut lab = Lab::init(binary, folder, "eu,us,ap", 3, rules)?;
    lab.start().await?;
    tokio::time::sleep(SETTLE).await;
    let used = |lab: &Lab| lab.processes().iter().map(|id| cpu_seconds(&id.to_string())).collect::<Result<Vec<f64>>>();
    let woken = |lab: &Lab| lab.processes().into_iter().map(wake_ups).collect::<Result<Vec<f64>>>();
    let before = (used(&lab)?, woken(&lab)?);
    tokio::time::sleep(Duration::from_secs_f64(seconds)).await;
    let rates = |after: Vec<f64>, before: Vec<f64>| -> Vec<f64> {
        after.iter().zip(before).map(|(after, before)| (after - before) / seconds).collect()
    };
    let cores = rates(used(&lab)?, before.0);
    let wake_ups = rates(woken(&lab)?, before.1);
    let memory: Vec<f64> =
        lab.processes().iter().map(|id| Ok(resident_bytes(*id)? as f64 / 1e6)).collect::<Result<_>>()?;
    let mean = |figures: &[f64]| figures.iter().sum::<f64>() / figures.len().max(1) as f64;
    let largest = |figures: &[f64]| figures.iter().copied().fold(0.0, f64::max);
    Ok(Idle {
        nodes: memory.len(),
        seconds,
        resident_mb_mean: mean(&memory),
        resident_mb_max: largest(&memory),
        core_percent_mean: 100.0 * mean(&cores),
        core_percent_max: 100.0 * largest(&cores),
        wake_ups_max: largest(&wake_ups),
    })
}
