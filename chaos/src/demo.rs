//! The demonstration: seven timed steps through the whole platform.

mod controls;
mod detect;
mod log;
mod outage;
mod proof;
mod recording;
mod store;
mod summary;
mod telephony;
mod tour;
mod transfers;

use crate::cluster::Lab;
use crate::place;
use crate::tenancy::Site;
use anyhow::{Context as _, Result, bail};
use std::net::{SocketAddr, TcpListener};
use std::path::{Path, PathBuf};
use std::time::{Instant, SystemTime};
use tour::Tour;

/// Options of the demonstration.
#[derive(clap::Args, Debug)]
pub struct Options {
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
pub async fn run(binary: &Path, options: &Options) -> Result<()> {
    if let Some(log) = &options.log
        && !log.is_file()
    {
        bail!("{}: no such log file", log.display());
    }
    let began = Instant::now();
    let directory = place::scratch("demo")?;
    let mut lab = Lab::create(binary, &directory, "demo")?;
    match tour(&mut lab).await {
        Ok((syslog, site, from_ms)) => {
            let tour = Tour {
                bia: place::analysis()?,
                rate: options.rate,
                group: String::new(),
                agents: Vec::new(),
                kept: Vec::new(),
                outages: Vec::new(),
                transfers: None,
                steps: Vec::new(),
                count: None,
                log: options.log.clone(),
                shortfalls: Vec::new(),
                lab,
                site,
                from_ms,
                syslog,
            };
            walk(tour, binary, options, began).await
        }
        Err(error) => {
            lab.keep_files();
            Err(error.context(format!("the nodes' logs are in {}", directory.join("logs").display())))
        }
    }
}

/// Starts the cluster and logs the administrator in.
async fn tour(lab: &mut Lab) -> Result<(SocketAddr, Site, u64)> {
    let syslog = listen_for_syslog(lab.directory())?;
    println!("Holdfast: three regions of three nodes, as processes on this machine");
    println!("   {}", lab.directory().display());
    let from_ms = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH).map_or(0, |since| since.as_millis());
    let ready = lab.found().await?;
    println!("   nine nodes ready after {:.1} s", ready.as_secs_f64());
    let site = Site::enter(lab).await?;
    println!("   before anybody has set anything up, {}", controls::count(&site).await?);
    Ok((syslog, site, u64::try_from(from_ms).unwrap_or(0)))
}

/// Configures the first node to receive syslog over TCP, as an operator would.
fn listen_for_syslog(directory: &Path) -> Result<SocketAddr> {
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

async fn walk(mut tour: Tour, binary: &Path, options: &Options, began: Instant) -> Result<()> {
    let outcome = steps(&mut tour, binary, options, began).await;
    if let Some(path) = &options.report {
        summary::write(&tour, path, began.elapsed())?;
        println!("   report: {}", path.display());
    }
    let is_sound = outcome.is_ok() && tour.shortfalls.is_empty();
    if options.keep {
        let pids = tour.lab.release()?;
        println!("   the cluster is still running; stop it with: xargs kill < {}", pids.display());
    } else if !is_sound {
        tour.lab.keep_files();
        println!("   the nodes' logs are kept in {}", tour.lab.directory().join("logs").display());
    }
    if let Some(count) = &tour.count {
        println!("\n{count}");
    }
    outcome?;
    if is_sound { Ok(()) } else { bail!("expectations not met:\n- {}", tour.shortfalls.join("\n- ")) }
}

async fn steps(tour: &mut Tour, binary: &Path, options: &Options, began: Instant) -> Result<()> {
    let step = tour.begin("A tenant, a table, users; writes in each region, read in the others");
    let manager = store::step(tour).await?;
    let mut bank = transfers::open(tour, &manager).await?;
    tour.end(step);
    let step = tour.begin("A node that leads is killed while clients write");
    outage::leader(tour, &mut bank).await?;
    tour.end(step);
    let step = tour.begin("A whole region is killed, and returns; a call that it recorded is played meanwhile");
    recording::upload(tour, &manager).await?;
    outage::region(tour, &mut bank).await?;
    recording::listeners(tour).await?;
    transfers::judge(tour, &bank).await?;
    tour.end(step);
    let step = tour.begin("Attacks: failed logins here, a log of another machine, and toll fraud");
    detect::step(tour).await?;
    tour.end(step);
    let step = tour.begin("The audit log is intact and complete");
    proof::step(tour).await?;
    tour.end(step);
    let step = tour.begin("Measured recovery against its targets (cluster/bia.toml)");
    summary::step(tour, began.elapsed());
    tour.end(step);
    let step = tour.begin("The measures of the specification, with a sample company (cluster/controls/sample)");
    controls::step(tour, binary, options.keep).await?;
    tour.end(step);
    Ok(())
}
