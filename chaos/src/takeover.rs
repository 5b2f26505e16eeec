//! The takeover drill: repeatedly kills the nodes that detect, group alerts and notify, while events arrive.

use crate::client::call;
use crate::cluster::{Lab, READY_WITHIN};
use crate::doors::{Forcing, House, Judged};
use crate::tenancy::Site;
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
const TAKEN_WITHIN: Duration = Duration::from_secs(60);
const POLL: Duration = Duration::from_millis(250);

/// Options of the drill.
#[derive(Parser, Debug)]
pub struct Takeovers {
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
struct Outcome {
    kills: u32,
    kills_by_duty: BTreeMap<String, u32>,
    seconds: f64,
    takeover_ms_max: u128,
    #[serde(flatten)]
    judged: Judged,
}

/// Runs the drill. Returns whether it passed.
pub async fn run(binary: &Path, options: &Takeovers) -> Result<bool> {
    let directory = std::env::temp_dir().join(format!("holdfast-takeovers-{}", std::process::id()));
    let mut house = House::create(binary, &directory, "takeovers").await?;
    let outcome = perform(&mut house, options).await;
    let is_good = outcome.as_ref().is_ok_and(|outcome| outcome.judged.findings.is_empty());
    if options.keep || !is_good {
        house.lab.keep_files();
        println!("  the nodes' files and logs are kept in {}", directory.display());
    }
    let outcome = outcome?;
    println!(
        "  {} of {} kills in {:.0} s, {}, longest takeover {} ms",
        outcome.kills, options.kills, outcome.seconds, outcome.judged, outcome.takeover_ms_max
    );
    outcome.judged.findings.iter().for_each(|finding| println!("  VIOLATION {finding}"));
    if let Some(path) = &options.report {
        let json = serde_json::to_vec_pretty(&outcome).context("cannot encode the report as JSON")?;
        std::fs::write(path, json).with_context(|| format!("{}: cannot be written", path.display()))?;
    }
    Ok(is_good)
}

async fn perform(house: &mut House, options: &Takeovers) -> Result<Outcome> {
    house.lab.found().await?;
    let site = Arc::new(Site::enter(&house.lab).await?);
    let forcing = Forcing::start(&site);
    let began = Instant::now();
    let mut outcome = Outcome::default();
    let is_spent = |kills| kills >= KILLS_MIN && options.seconds.is_some_and(|most| began.elapsed().as_secs() >= most);
    for kill in 0..options.kills {
        if is_spent(kill) {
            break;
        }
        let duty = strike(&mut house.lab, &site, kill, &mut outcome).await?;
        outcome.kills += 1;
        *outcome.kills_by_duty.entry(duty).or_default() += 1;
    }
    outcome.judged = forcing.judge(house).await?;
    outcome.seconds = began.elapsed().as_secs_f64();
    Ok(outcome)
}

/// Kills the node with a leased task, waits until another one has taken it over, and starts the node again. Returns the
/// task.
async fn strike(lab: &mut Lab, site: &Site, turn: u32, outcome: &mut Outcome) -> Result<String> {
    let (duty, node, epoch) = holder(site, turn).await?;
    lab.kill(std::slice::from_ref(&node))?;
    let struck = Instant::now();
    taken_over(site, &node, &duty, epoch).await?;
    outcome.takeover_ms_max = outcome.takeover_ms_max.max(struck.elapsed().as_millis());
    lab.restart(&[node])?;
    lab.ready(READY_WITHIN).await?;
    Ok(duty)
}

/// Returns the leased tasks with their leaseholders and epochs, from the first node that responds.
async fn duties(site: &Site) -> Result<Vec<(String, String, u64)>> {
    let began = Instant::now();
    loop {
        for endpoint in &site.endpoints {
            let call = call(Method::GET, "/v1/cluster/status", &site.admin.token).within(Duration::from_secs(2));
            let Ok(answer) = site.client.send(endpoint, &call).await else { continue };
            let list = answer.body["duties"].as_array().cloned().unwrap_or_default();
            let text = |one: &Value, name: &str| one[name].as_str().unwrap_or_default().to_owned();
            if !list.is_empty() {
                let duty = |one: &Value| (text(one, "duty"), text(one, "node"), one["epoch"].as_u64().unwrap_or(0));
                return Ok(list.iter().map(duty).collect());
            }
        }
        if began.elapsed() > TAKEN_WITHIN {
            bail!("no node reports its leased tasks");
        }
        tokio::time::sleep(POLL).await;
    }
}

/// Returns a leased task with its leaseholder, a different task each turn.
async fn holder(site: &Site, turn: u32) -> Result<(String, String, u64)> {
    let duties = duties(site).await?;
    Ok(duties[turn as usize % duties.len()].clone())
}

/// Waits until another node holds the lease.
async fn taken_over(site: &Site, from: &str, duty: &str, epoch: u64) -> Result<()> {
    let began = Instant::now();
    loop {
        let now = duties(site).await?;
        if now.iter().any(|(name, node, at)| name == duty && node != from && *at > epoch) {
            return Ok(());
        }
        if began.elapsed() > TAKEN_WITHIN {
            bail!("{duty} of {from} is not taken over");
        }
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
}
