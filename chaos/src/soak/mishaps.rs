//! Mistakes of operators and their machines: rolled-back disks, cloned nodes, wrong clocks, swapped addresses, and an
//! unresponsive name server.
//!
//! They are injected one at a time into an otherwise healthy cluster, and repaired as the manual describes.

use super::nemesis::{BACK_WITHIN, wrong_clock};
use super::site::Site;
use crate::network::Cut;
use crate::process::{Birth, NodeProcess, POLL};
use anyhow::{Context as _, Result, ensure};
use reference::{Cluster as _, Random, Workload};
use std::fs;
use std::net::{Ipv4Addr, UdpSocket};
use std::path::Path;
use std::process::Command;
use std::time::{Duration, Instant};

/// The exit code of a node whose history has diverged from the cluster's.
const DIVERGED: i32 = 78;
const STOP_WITHIN: Duration = Duration::from_secs(60);
const ALARM_WITHIN: Duration = Duration::from_secs(300);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Mishap {
    RolledBackNode,
    RolledBackRegion,
    Clone,
    WrongStart,
    ExchangedAddresses,
    SilentNameServer,
}

/// Returns the regions of a seed's cluster, the number of nodes in each, and its mishaps. Two consecutive seeds cover
/// all mishaps.
pub const fn plan(seed: u64) -> (&'static str, &'static str, [Mishap; 4]) {
    use Mishap::*;
    match seed % 2 {
        1 => ("eu,us,ap", "1", [RolledBackRegion, WrongStart, Clone, ExchangedAddresses]),
        _ => ("eu", "3", [RolledBackNode, SilentNameServer, WrongStart, ExchangedAddresses]),
    }
}

/// The address of the nodes' name server. Except during `SilentNameServer` nothing listens there, so look-ups fail at
/// once and fall back to `/etc/hosts`.
fn name_server() -> Ipv4Addr {
    let [_, _, high, low] = std::process::id().to_be_bytes();
    Ipv4Addr::new(127, 53, high, low)
}

/// Configures the nodes of a new cluster to reach each other by host name.
pub fn use_names(site: &mut Site) -> Result<()> {
    let etc = site.lab.directory().join("etc");
    fs::create_dir(&etc)?;
    fs::write(etc.join("resolv.conf"), format!("nameserver {}\noptions timeout:5 attempts:1\n", name_server()))?;
    fs::write(etc.join("nsswitch.conf"), "hosts: dns files\n")?;
    site.describe(|text| text.replace("link = \"127.0.0.1:", "link = \"localhost:"))?;
    site.names().iter().try_for_each(|name| site.lab.node(name).map(|node| node.etc = Some(etc.clone())))
}

/// Injects a mishap, and returns once the cluster is healthy again.
pub async fn inject(site: &mut Site, workload: &Workload, random: &mut Random, mishap: Mishap) -> Result<()> {
    let mut names = site.names();
    let one = [names.swap_remove(random.index(names.len()))];
    site.endpoints.log(&format!("{mishap:?} {one:?}"));
    match mishap {
        Mishap::RolledBackNode | Mishap::RolledBackRegion => {
            let data = site.path(&one[0], "data");
            let image = site.lab.directory().join("image");
            copy_paused(site, &one[0], &data, &image)?;
            tokio::time::sleep(random.millis(3_000, 6_000)).await;
            site.lab.kill(&one)?;
            site.lab.node(&one[0])?.wipe()?;
            fs::rename(image, data)?;
            match mishap {
                Mishap::RolledBackNode => site.lab.restart(&one)?,
                _ => start_rolled_back(site, workload, &one, &names[0]).await?,
            }
        }
        Mishap::Clone => start_clone(site, &one[0]).await?,
        Mishap::WrongStart => {
            let minutes: i64 = [10, 8 * 1_440, 400 * 1_440, -10, -8 * 1_440][random.index(5)];
            let error = format!("{minutes:+}m");
            site.endpoints.log(&format!("its clock is off by {error}"));
            workload.record_clock_ahead(minutes * 60_000);
            site.had_wrong_clock = true;
            site.lab.kill(&one)?;
            let cut = isolate(site, &one[0])?;
            site.lab.node(&one[0])?.environment = wrong_clock(error)?;
            site.lab.restart(&one)?;
            tokio::time::sleep(random.millis(4_000, 7_000)).await;
            // A node may refuse to start with certificates that are not valid by its clock.
            if site.lab.node(&one[0])?.ended().is_none() {
                site.lab.kill(&one)?;
            }
            drop(cut);
            site.lab.node(&one[0])?.environment.clear();
            site.lab.restart(&one)?;
        }
        Mishap::ExchangedAddresses => {
            let both = [one[0].clone(), names.swap_remove(0)];
            let [first, second] = [&both[0], &both[1]].map(|name| port(site, name).map(|port| format!(":{port}\"")));
            let first = first?;
            let second = second?;
            site.lab.kill(&both)?;
            site.describe(|text| text.replace(&first, "\0").replace(&second, &first).replace('\0', &second))?;
            site.lab.restart(&both)?;
        }
        Mishap::SilentNameServer => {
            let _silent = UdpSocket::bind((name_server(), 53)).context("cannot bind the name server's address")?;
            site.lab.kill(&one)?;
            site.lab.restart(&one)?;
            site.lab.ready(BACK_WITHIN).await?;
            names.iter().try_for_each(|name| site.lab.node(name)?.pause())?;
            tokio::time::sleep(Duration::from_secs(8)).await;
            names.iter().try_for_each(|name| site.lab.node(name)?.resume())?;
            site.lab.ready(BACK_WITHIN).await?;
        }
    }
    site.lab.ready(BACK_WITHIN).await
}

/// Starts a rolled-back region of one node, checks that it exits as diverged and raises an alarm, and rebuilds it.
async fn start_rolled_back(site: &mut Site, workload: &Workload, one: &[String; 1], other: &str) -> Result<()> {
    let regions = &site.lab.description().regions;
    let region = regions.iter().position(|region| region.nodes[0].name == one[0]).context("no such node")?;
    let name = regions[region].name.clone();
    workload.lose_region(region);
    site.lab.restart(one)?;
    let code = await_end(site.lab.node(&one[0])?).await?;
    ensure!(code == DIVERGED, "pasts: a region that was rolled back has ended with {code}");
    await_alarm(site, other, &name).await?;
    site.lab.node(&one[0])?.wipe()?;
    site.lab.rejoin(one)
}

/// Starts a copy of a running node on another address of this machine.
async fn start_clone(site: &mut Site, original: &str) -> Result<()> {
    copy_paused(site, original, &site.path(original, ""), &site.path("clone", ""))?;
    let mut config: toml::Table = toml::from_str(&fs::read_to_string(site.path("clone", "node.toml"))?)?;
    let listen = ["link", "api", "metrics"].map(|name| (name.to_owned(), "127.0.0.2:0".into()));
    config.insert("listen".into(), toml::Table::from_iter(listen).into());
    config["s3"]["listen"] = "127.0.0.3:0".into();
    fs::write(site.path("clone", "node.toml"), toml::to_string(&config)?)?;
    let mut clone = NodeProcess::new(&site.binary, site.lab.directory(), "clone");
    clone.start(Birth::Again)?;
    await_end(&mut clone).await?;
    ensure!(clone.tail().contains("runs already"), "pasts: the clone has ended with {}", clone.tail());
    Ok(fs::remove_dir_all(site.path("clone", ""))?)
}

fn copy_paused(site: &mut Site, name: &str, from: &Path, to: &Path) -> Result<()> {
    site.lab.node(name)?.pause()?;
    let status = Command::new("cp").arg("-a").args([from, to]).status()?;
    ensure!(status.success(), "{} cannot be copied", from.display());
    site.lab.node(name)?.resume()
}

fn port(site: &Site, name: &str) -> Result<u16> {
    Ok(site.lab.description().node_by_name(name).context("no such node")?.1.link.port)
}

fn isolate(site: &Site, name: &str) -> Result<Cut> {
    let own = port(site, name)?;
    let all = site.lab.description().nodes().map(|(_, node)| node.link.port);
    Cut::between(&Vec::from_iter(all.filter(|port| *port != own)), &[own], true)
}

async fn await_end(node: &mut NodeProcess) -> Result<i32> {
    let until = Instant::now() + STOP_WITHIN;
    loop {
        if let Some(code) = node.ended() {
            return Ok(code);
        }
        ensure!(Instant::now() < until, "pasts: the node of {} does not stop", node.log().display());
        tokio::time::sleep(POLL).await;
    }
}

/// Waits until the status, as a node shows it to Prometheus, is critical about a region that does not respond.
async fn await_alarm(site: &Site, asked: &str, region: &str) -> Result<()> {
    let (_, node) = site.lab.description().node_by_name(asked).context("no such node")?;
    let client = reqwest::Client::builder().no_proxy().build()?;
    let until = Instant::now() + ALARM_WITHIN;
    let series = format!("holdfast_status{{area=\"nodes\",place=\"{region}\"}} 3");
    while !client.get(format!("http://{}/metrics", node.metrics)).send().await?.text().await?.contains(&series) {
        ensure!(Instant::now() < until, "status: it stays OK although region {region} has stopped");
        tokio::time::sleep(20 * POLL).await;
    }
    Ok(())
}
