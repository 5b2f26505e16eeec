//! The demonstration: seven timed steps through the whole platform.

mod audit_log;
mod controls;
mod detect;
mod log;
mod outage;
mod recording;
mod state;
mod store;
mod summary;
mod telephony;
mod transfers;

use crate::cluster::LocalCluster;
use crate::paths;
use crate::setup::ClusterApi;
use anyhow::{Context as _, Result, bail};
use state::Demo;
use std::net::{SocketAddr, TcpListener};
use std::path::{Path, PathBuf};
use std::time::{Instant, SystemTime};

/// Options of the demonstration.
#[derive(clap::Args, Debug)]
pub struct DemoOptions {
    /// Leave the clusters running afterwards.
    #[arg(long)]
    pub keep: bool,
    /// Replay this syslog file into the detector; by default a generated one.
    #[arg(long, value_name = "FILE")]
    pub log: Option<PathBuf>,
    /// Write all measurements to this file as JSON.
    #[arg(long, value_name = "FILE")]
    pub report: Option<PathBuf>,
    /// Operations per second of the writers and readers in steps 2 and 3, over all regions.
    #[arg(long, default_value_t = 240, value_parser = clap::value_parser!(u32).range(3..=5_000))]
    pub rate: u32,
}

/// Runs all seven steps. Fails if an expectation was not met.
pub async fn run(binary: &Path, options: &DemoOptions) -> Result<()> {
    if let Some(log) = &options.log
        && !log.is_file()
    {
        bail!("{}: no such log file", log.display());
    }
    let started = Instant::now();
    let directory = paths::scratch_directory("demo")?;
    let mut cluster = LocalCluster::create(binary, &directory, "demo")?;
    match start_cluster(&mut cluster).await {
        Ok((syslog, api, start_ms)) => {
            let demo = Demo {
                bia: paths::load_bia()?,
                rate: options.rate,
                group: String::new(),
                agents: Vec::new(),
                expected_audit: Vec::new(),
                outages: Vec::new(),
                transfers: None,
                steps: Vec::new(),
                measures_summary: None,
                log: options.log.clone(),
                failures: Vec::new(),
                cluster,
                api,
                start_ms,
                syslog,
            };
            run_and_report(demo, binary, options, started).await
        }
        Err(error) => {
            cluster.keep_files();
            Err(error.context(format!("the nodes' logs are in {}", directory.join("logs").display())))
        }
    }
}

/// Starts the cluster and logs the administrator in.
async fn start_cluster(cluster: &mut LocalCluster) -> Result<(SocketAddr, ClusterApi, u64)> {
    let syslog = configure_syslog(cluster.directory())?;
    println!("Holdfast: three regions of three nodes, as processes on this machine");
    println!("   {}", cluster.directory().display());
    let start_ms = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH).map_or(0, |since| since.as_millis());
    let startup_time = cluster.start_first_time().await?;
    println!("   nine nodes ready after {:.1} s", startup_time.as_secs_f64());
    let api = ClusterApi::connect(cluster).await?;
    println!("   before anybody has set anything up, {}", controls::summarise_measures(&api).await?);
    Ok((syslog, api, u64::try_from(start_ms).unwrap_or(0)))
}

/// Configures the first node to receive syslog over TCP, as an operator would.
fn configure_syslog(directory: &Path) -> Result<SocketAddr> {
    let path = directory.join("nodes/eu-1/node.toml");
    let text = std::fs::read_to_string(&path).with_context(|| format!("{}: cannot be read", path.display()))?;
    let mut config: toml::Table = toml::from_str(&text)?;
    let address = TcpListener::bind("127.0.0.1:0")?.local_addr()?;
    let detection = config.entry("detection").or_insert_with(|| toml::Value::Table(toml::Table::new()));
    let detection = detection.as_table_mut().context("[detection] is not a table")?;
    detection.insert("syslog_tcp".into(), address.to_string().into());
    std::fs::write(&path, toml::to_string_pretty(&config)?)
        .with_context(|| format!("{}: cannot be written", path.display()))?;
    Ok(address)
}

async fn run_and_report(mut demo: Demo, binary: &Path, options: &DemoOptions, started: Instant) -> Result<()> {
    let outcome = run_steps(&mut demo, binary, options, started).await;
    if let Some(path) = &options.report {
        summary::write_report(&demo, path, started.elapsed())?;
        println!("   report: {}", path.display());
    }
    let passed = outcome.is_ok() && demo.failures.is_empty();
    if options.keep {
        let pids = demo.cluster.detach()?;
        println!("   the cluster is still running; stop it with: xargs kill < {}", pids.display());
    } else if !passed {
        demo.cluster.keep_files();
        println!("   the nodes' logs are kept in {}", demo.cluster.directory().join("logs").display());
    }
    if let Some(measures_summary) = &demo.measures_summary {
        println!("\n{measures_summary}");
    }
    outcome?;
    if passed { Ok(()) } else { bail!("expectations not met:\n- {}", demo.failures.join("\n- ")) }
}

async fn run_steps(demo: &mut Demo, binary: &Path, options: &DemoOptions, started: Instant) -> Result<()> {
    let step_start = demo.start_step("A tenant, a table, users; writes in each region, read in the others");
    let manager = store::run(demo).await?;
    let mut bank = transfers::open_bank(demo, &manager).await?;
    demo.end_step(step_start);
    let step_start = demo.start_step("A node that leads is killed while clients write");
    outage::kill_leader(demo, &mut bank).await?;
    demo.end_step(step_start);
    let step_start =
        demo.start_step("A whole region is killed, and returns; a call that it recorded is played meanwhile");
    recording::upload(demo, &manager).await?;
    outage::kill_region(demo, &mut bank).await?;
    recording::check_listens(demo).await?;
    transfers::verify(demo, &bank).await?;
    demo.end_step(step_start);
    let step_start = demo.start_step("Attacks: failed logins here, a log of another machine, and toll fraud");
    detect::run(demo).await?;
    demo.end_step(step_start);
    let step_start = demo.start_step("The audit log is intact and complete");
    audit_log::run(demo).await?;
    demo.end_step(step_start);
    let step_start = demo.start_step("Measured recovery against its targets (cluster/bia.toml)");
    summary::run(demo, started.elapsed());
    demo.end_step(step_start);
    let step_start =
        demo.start_step("The measures of the specification, with a sample company (cluster/controls/sample)");
    controls::run(demo, binary, options.keep).await?;
    demo.end_step(step_start);
    Ok(())
}
