//! Mistakes of operators and their machines: rolled-back disks, cloned nodes, wrong clocks, swapped addresses, and an
//! unresponsive name server.
//!
//! They are injected one at a time into an otherwise healthy cluster, and repaired as the manual describes.

use super::deployment::Deployment;
use super::nemesis::{RECOVERY_TIMEOUT, faketime_environment};
use crate::network::LinkCut;
use crate::process::{NodeProcess, POLL_INTERVAL, StartMode};
use anyhow::{Context as _, Result, ensure};
use reference::{Cluster as _, Random, Workload};
use std::fs;
use std::net::{Ipv4Addr, UdpSocket};
use std::path::Path;
use std::process::Command;
use std::time::{Duration, Instant};

/// The exit code of a node whose history has diverged from the cluster's.
const DIVERGED_EXIT_CODE: i32 = 78;
const EXIT_TIMEOUT: Duration = Duration::from_secs(60);
const ALARM_TIMEOUT: Duration = Duration::from_secs(300);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Mishap {
    RolledBackNode,
    RolledBackRegion,
    ClonedNode,
    WrongClockAtStart,
    SwappedAddresses,
    SilentNameServer,
}

/// Returns the regions of a seed's cluster, the number of nodes in each, and its mishaps. Two consecutive seeds cover
/// all mishaps.
pub const fn plan(seed: u64) -> (&'static str, &'static str, [Mishap; 4]) {
    use Mishap::*;
    match seed % 2 {
        1 => ("eu,us,ap", "1", [RolledBackRegion, WrongClockAtStart, ClonedNode, SwappedAddresses]),
        _ => ("eu", "3", [RolledBackNode, SilentNameServer, WrongClockAtStart, SwappedAddresses]),
    }
}

/// The address of the nodes' name server. Except during `SilentNameServer` nothing listens there, so look-ups fail at
/// once and fall back to `/etc/hosts`.
fn name_server_address() -> Ipv4Addr {
    let [_, _, high, low] = std::process::id().to_be_bytes();
    Ipv4Addr::new(127, 53, high, low)
}

/// Configures the nodes of a new cluster to reach each other by host name.
pub fn use_host_names(deployment: &mut Deployment) -> Result<()> {
    let etc = deployment.cluster.directory().join("etc");
    fs::create_dir(&etc)?;
    fs::write(
        etc.join("resolv.conf"),
        format!("nameserver {}\noptions timeout:5 attempts:1\n", name_server_address()),
    )?;
    fs::write(etc.join("nsswitch.conf"), "hosts: dns files\n")?;
    deployment.edit_description(|text| text.replace("link = \"127.0.0.1:", "link = \"localhost:"))?;
    deployment
        .node_names()
        .iter()
        .try_for_each(|name| deployment.cluster.node(name).map(|node| node.etc_overlay = Some(etc.clone())))
}

/// Injects a mishap, and returns once the cluster is healthy again.
pub async fn inject(
    deployment: &mut Deployment,
    workload: &Workload,
    random: &mut Random,
    mishap: Mishap,
) -> Result<()> {
    let mut names = deployment.node_names();
    let victim = [names.swap_remove(random.index(names.len()))];
    deployment.endpoints.log(&format!("{mishap:?} {victim:?}"));
    match mishap {
        Mishap::RolledBackNode | Mishap::RolledBackRegion => {
            let data = deployment.node_path(&victim[0], "data");
            let snapshot = deployment.cluster.directory().join("image");
            copy_while_paused(deployment, &victim[0], &data, &snapshot)?;
            tokio::time::sleep(random.millis(3_000, 6_000)).await;
            deployment.cluster.kill(&victim)?;
            deployment.cluster.node(&victim[0])?.wipe()?;
            fs::rename(snapshot, data)?;
            match mishap {
                Mishap::RolledBackNode => deployment.cluster.restart(&victim)?,
                _ => start_rolled_back(deployment, workload, &victim, &names[0]).await?,
            }
        }
        Mishap::ClonedNode => start_clone(deployment, &victim[0]).await?,
        Mishap::WrongClockAtStart => {
            let minutes: i64 = [10, 8 * 1_440, 400 * 1_440, -10, -8 * 1_440][random.index(5)];
            let offset = format!("{minutes:+}m");
            deployment.endpoints.log(&format!("its clock is off by {offset}"));
            workload.record_clock_ahead(minutes * 60_000);
            deployment.had_wrong_clock = true;
            deployment.cluster.kill(&victim)?;
            let cut = isolate(deployment, &victim[0])?;
            deployment.cluster.node(&victim[0])?.environment = faketime_environment(offset)?;
            deployment.cluster.restart(&victim)?;
            tokio::time::sleep(random.millis(4_000, 7_000)).await;
            // A node may refuse to start with certificates that are not valid by its clock.
            if deployment.cluster.node(&victim[0])?.exit_code().is_none() {
                deployment.cluster.kill(&victim)?;
            }
            drop(cut);
            deployment.cluster.node(&victim[0])?.environment.clear();
            deployment.cluster.restart(&victim)?;
        }
        Mishap::SwappedAddresses => {
            let pair = [victim[0].clone(), names.swap_remove(0)];
            let [first, second] =
                [&pair[0], &pair[1]].map(|name| link_port(deployment, name).map(|port| format!(":{port}\"")));
            let first = first?;
            let second = second?;
            deployment.cluster.kill(&pair)?;
            deployment
                .edit_description(|text| text.replace(&first, "\0").replace(&second, &first).replace('\0', &second))?;
            deployment.cluster.restart(&pair)?;
        }
        Mishap::SilentNameServer => {
            let _silent =
                UdpSocket::bind((name_server_address(), 53)).context("cannot bind the name server's address")?;
            deployment.cluster.kill(&victim)?;
            deployment.cluster.restart(&victim)?;
            deployment.cluster.wait_until_ready(RECOVERY_TIMEOUT).await?;
            names.iter().try_for_each(|name| deployment.cluster.node(name)?.pause())?;
            tokio::time::sleep(Duration::from_secs(8)).await;
            names.iter().try_for_each(|name| deployment.cluster.node(name)?.resume())?;
            deployment.cluster.wait_until_ready(RECOVERY_TIMEOUT).await?;
        }
    }
    deployment.cluster.wait_until_ready(RECOVERY_TIMEOUT).await
}

/// Starts a rolled-back region of one node, checks that it exits as diverged and raises an alarm, and rebuilds it.
async fn start_rolled_back(
    deployment: &mut Deployment,
    workload: &Workload,
    victim: &[String; 1],
    observer: &str,
) -> Result<()> {
    let regions = &deployment.cluster.description().regions;
    let region = regions.iter().position(|region| region.nodes[0].name == victim[0]).context("no such node")?;
    let name = regions[region].name.clone();
    workload.lose_region(region);
    deployment.cluster.restart(victim)?;
    let code = wait_for_exit(deployment.cluster.node(&victim[0])?).await?;
    ensure!(code == DIVERGED_EXIT_CODE, "pasts: a region that was rolled back has ended with {code}");
    wait_for_alarm(deployment, observer, &name).await?;
    deployment.cluster.node(&victim[0])?.wipe()?;
    deployment.cluster.rejoin(victim)
}

/// Starts a copy of a running node on another address of this machine.
async fn start_clone(deployment: &mut Deployment, original: &str) -> Result<()> {
    copy_while_paused(deployment, original, &deployment.node_path(original, ""), &deployment.node_path("clone", ""))?;
    let mut config: toml::Table = toml::from_str(&fs::read_to_string(deployment.node_path("clone", "node.toml"))?)?;
    let listen = ["link", "api", "metrics"].map(|name| (name.to_owned(), "127.0.0.2:0".into()));
    config.insert("listen".into(), toml::Table::from_iter(listen).into());
    config["s3"]["listen"] = "127.0.0.3:0".into();
    fs::write(deployment.node_path("clone", "node.toml"), toml::to_string(&config)?)?;
    let mut clone = NodeProcess::new(&deployment.binary, deployment.cluster.directory(), "clone");
    clone.start(StartMode::Restart)?;
    wait_for_exit(&mut clone).await?;
    ensure!(clone.log_tail().contains("runs already"), "pasts: the clone has ended with {}", clone.log_tail());
    Ok(fs::remove_dir_all(deployment.node_path("clone", ""))?)
}

fn copy_while_paused(deployment: &mut Deployment, name: &str, from: &Path, to: &Path) -> Result<()> {
    deployment.cluster.node(name)?.pause()?;
    let status = Command::new("cp").arg("-a").args([from, to]).status()?;
    ensure!(status.success(), "{} cannot be copied", from.display());
    deployment.cluster.node(name)?.resume()
}

fn link_port(deployment: &Deployment, name: &str) -> Result<u16> {
    Ok(deployment.cluster.description().node_by_name(name).context("no such node")?.1.link.port)
}

fn isolate(deployment: &Deployment, name: &str) -> Result<LinkCut> {
    let own_port = link_port(deployment, name)?;
    let ports = deployment.cluster.description().nodes().map(|(_, node)| node.link.port);
    LinkCut::between(&Vec::from_iter(ports.filter(|port| *port != own_port)), &[own_port], true)
}

async fn wait_for_exit(node: &mut NodeProcess) -> Result<i32> {
    let deadline = Instant::now() + EXIT_TIMEOUT;
    loop {
        if let Some(code) = node.exit_code() {
            return Ok(code);
        }
        ensure!(Instant::now() < deadline, "pasts: the node of {} does not stop", node.log_path().display());
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

/// Waits until the status, as a node shows it to Prometheus, is critical about a region that does not respond.
async fn wait_for_alarm(deployment: &Deployment, observer: &str, region: &str) -> Result<()> {
    let (_, node) = deployment.cluster.description().node_by_name(observer).context("no such node")?;
    let client = reqwest::Client::builder().no_proxy().build()?;
    let deadline = Instant::now() + ALARM_TIMEOUT;
    let series = format!("holdfast_status{{area=\"nodes\",place=\"{region}\"}} 3");
    while !client.get(format!("http://{}/metrics", node.metrics)).send().await?.text().await?.contains(&series) {
        ensure!(Instant::now() < deadline, "status: it stays OK although region {region} has stopped");
        tokio::time::sleep(20 * POLL_INTERVAL).await;
    }
    Ok(())
}
