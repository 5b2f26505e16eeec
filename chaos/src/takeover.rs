//! The takeover drill: repeatedly kills the nodes that detect, group alerts and notify, while events arrive.

use crate::client::api_request;
use crate::cluster::{LocalCluster, READY_TIMEOUT};
use crate::doors::{AlertReport, DetectionFixture, DoorLoad};
use crate::setup::ClusterApi;
use anyhow::{Context as _, Result, bail};
use clap::Parser;
use holdfast_client::Method;
use serde::Serialize;
use serde_json::Value;
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};

/// The minimum number of kills, even if `--seconds` has passed.
const KILLS_MIN: u32 = 3;
/// The time limit for another node to take a task over.
const TAKEOVER_TIMEOUT: Duration = Duration::from_secs(60);
const POLL_INTERVAL: Duration = Duration::from_millis(250);

/// Options of the drill.
#[derive(Parser, Debug)]
pub struct TakeoverOptions {
    /// Number of times that a node with a leased task is killed (SIGKILL).
    #[arg(long, default_value_t = 50)]
    kills: u32,
    /// Number of seconds after which three kills are enough.
    #[arg(long)]
    seconds: Option<u64>,
    /// Keep the nodes' files and logs even if all is well.
    #[arg(long)]
    keep: bool,
    /// Write the report to this file as JSON.
    #[arg(long, value_name = "FILE")]
    report: Option<PathBuf>,
}

/// The result of the drill.
#[derive(Debug, Default, Serialize)]
struct TakeoverReport {
    kills: u32,
    #[serde(rename = "kills_by_duty")]
    kills_by_task: BTreeMap<String, u32>,
    seconds: f64,
    takeover_ms_max: u128,
    #[serde(flatten)]
    alerts: AlertReport,
}

/// Runs the drill. Returns whether it passed.
pub async fn run(binary: &Path, options: &TakeoverOptions) -> Result<bool> {
    let directory = std::env::temp_dir().join(format!("holdfast-takeovers-{}", std::process::id()));
    let mut fixture = DetectionFixture::create(binary, &directory, "takeovers").await?;
    let report = run_kills(&mut fixture, options).await;
    let passed = report.as_ref().is_ok_and(|report| report.alerts.findings.is_empty());
    if options.keep || !passed {
        fixture.cluster.keep_files();
        println!("  the nodes' files and logs are kept in {}", directory.display());
    }
    let report = report?;
    println!(
        "  {} of {} kills in {:.0} s, {}, longest takeover {} ms",
        report.kills, options.kills, report.seconds, report.alerts, report.takeover_ms_max
    );
    report.alerts.findings.iter().for_each(|finding| println!("  VIOLATION {finding}"));
    if let Some(path) = &options.report {
        let json = serde_json::to_vec_pretty(&report).context("cannot encode the report as JSON")?;
        std::fs::write(path, json).with_context(|| format!("{}: cannot be written", path.display()))?;
    }
    Ok(passed)
}

async fn run_kills(fixture: &mut DetectionFixture, options: &TakeoverOptions) -> Result<TakeoverReport> {
    fixture.cluster.start_first_time().await?;
    let api = Arc::new(ClusterApi::connect(&fixture.cluster).await?);
    let door_load = DoorLoad::start(&api);
    let started = Instant::now();
    let mut report = TakeoverReport::default();
    let is_out_of_time =
        |kills| kills >= KILLS_MIN && options.seconds.is_some_and(|limit_s| started.elapsed().as_secs() >= limit_s);
    for kill in 0..options.kills {
        if is_out_of_time(kill) {
            break;
        }
        let task = kill_leaseholder(&mut fixture.cluster, &api, kill, &mut report).await?;
        report.kills += 1;
        *report.kills_by_task.entry(task).or_default() += 1;
    }
    report.alerts = door_load.stop_and_verify(fixture).await?;
    report.seconds = started.elapsed().as_secs_f64();
    Ok(report)
}

/// Kills the node with a leased task, waits until another one has taken it over, and starts the node again. Returns the
/// task.
async fn kill_leaseholder(
    cluster: &mut LocalCluster,
    api: &ClusterApi,
    round: u32,
    report: &mut TakeoverReport,
) -> Result<String> {
    let (task, node, epoch) = pick_lease(api, round).await?;
    cluster.kill(std::slice::from_ref(&node))?;
    let killed_at = Instant::now();
    wait_for_takeover(api, &node, &task, epoch).await?;
    report.takeover_ms_max = report.takeover_ms_max.max(killed_at.elapsed().as_millis());
    cluster.restart(&[node])?;
    cluster.wait_until_ready(READY_TIMEOUT).await?;
    Ok(task)
}

/// Returns the leased tasks with their leaseholders and epochs, from the first node that responds.
async fn list_leases(api: &ClusterApi) -> Result<Vec<(String, String, u64)>> {
    let started = Instant::now();
    loop {
        for endpoint in &api.endpoints {
            let request =
                api_request(Method::GET, "/v1/cluster/status", &api.admin.token).within(Duration::from_secs(2));
            let Ok(response) = api.client.send(endpoint, &request).await else { continue };
            let leases = response.body["duties"].as_array().cloned().unwrap_or_default();
            let text = |lease: &Value, name: &str| lease[name].as_str().unwrap_or_default().to_owned();
            if !leases.is_empty() {
                let to_lease =
                    |lease: &Value| (text(lease, "duty"), text(lease, "node"), lease["epoch"].as_u64().unwrap_or(0));
                return Ok(leases.iter().map(to_lease).collect());
            }
        }
        if started.elapsed() > TAKEOVER_TIMEOUT {
            bail!("no node reports its leased tasks");
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

/// Returns a leased task with its leaseholder, a different task each turn.
async fn pick_lease(api: &ClusterApi, round: u32) -> Result<(String, String, u64)> {
    let leases = list_leases(api).await?;
    Ok(leases[round as usize % leases.len()].clone())
}

/// Waits until another node holds the lease.
async fn wait_for_takeover(api: &ClusterApi, old_holder: &str, task: &str, epoch: u64) -> Result<()> {
    let started = Instant::now();
    loop {
        let leases = list_leases(api).await?;
        if leases.iter().any(|(name, node, current_epoch)| name == task && node != old_holder && *current_epoch > epoch)
        {
            return Ok(());
        }
        if started.elapsed() > TAKEOVER_TIMEOUT {
            bail!("{task} of {old_holder} is not taken over");
        }
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
}
