//! Runs the demonstration's cluster under the rule sets of `holdfast bia firewall`, each node in a network namespace.
//!
//! The drill first moves itself into network and mount namespaces of its own. So it never changes this machine's
//! network, and everything that it has set up ends with it.

use crate::client::call;
use crate::cluster::Lab;
use crate::lock::MachineLock;
use crate::process::POLL;
use crate::tenancy::{AGENT, MANAGER, Site};
use crate::{network, place};
use anyhow::{Context as _, Result, bail, ensure};
use clap::Args;
use holdfast_client::Method;
use serde_json::json;
use std::io::ErrorKind;
use std::net::{Ipv4Addr, SocketAddr};
use std::os::unix::process::CommandExt as _;
use std::path::Path;
use std::process::{Command, ExitCode};
use std::time::{Duration, Instant};
use tokio::net::TcpSocket;

/// Addresses in the zones `management` and `applications` of `cluster/bia.toml`, and in none.
const MANAGEMENT: Ipv4Addr = Ipv4Addr::new(10, 30, 0, 1);
const APPLICATION: Ipv4Addr = Ipv4Addr::new(10, 20, 0, 1);
const OUTSIDE: Ipv4Addr = Ipv4Addr::new(10, 99, 0, 1);
/// The first three bytes of the nodes' addresses. The last is the node's id.
const NODES: &str = "10.77.0";
/// A port that no flow has, and on which nothing listens.
const UNUSED_PORT: u16 = 8080;
/// The time after which a connection counts as dropped. The kernel answers without the node's help.
const ANSWER_WITHIN: Duration = Duration::from_millis(1_500);
const REPLICATED_WITHIN: Duration = Duration::from_secs(20);
const UNSHARE: [&str; 2] = ["--net", "--mount"];

#[derive(Args, Debug)]
pub struct Firewall {
    /// Keep the nodes' files, their logs and the rule sets.
    #[arg(long)]
    keep: bool,
    /// Set by the drill when it runs itself in new namespaces.
    #[arg(long, hide = true)]
    unshared: bool,
}

/// The result of an attempt to connect.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Attempt {
    Accepted,
    /// The packet arrived, and nothing listens.
    Refused,
    Dropped,
}

/// Runs the drill. The status is 3 if this machine cannot do it.
pub async fn run(binary: &Path, options: &Firewall) -> Result<ExitCode> {
    if !options.unshared {
        let trial = output(Command::new("unshare").args(UNSHARE).args(["ip", "link", "set", "lo", "up"]));
        if let Some(reason) = trial.err().map(|error| format!("{error:#}")).or(network::can_cut().err()) {
            println!("firewall: skipped, this machine cannot do it (it needs root, iproute2 and nftables): {reason}");
            return Ok(ExitCode::from(3));
        }
        let mut again = Command::new("unshare");
        again.args(UNSHARE).arg(std::env::current_exe()?).args(std::env::args_os().skip(1)).arg("--unshared");
        return Err(anyhow::Error::new(again.exec()).context("unshare cannot be run"));
    }
    ensure!(ip("-o address")?.is_empty(), "--unshared: this is not a new network namespace");
    let _lock = MachineLock::take()?;
    let mut lab = create(binary)?;
    let outcome = drill(binary, &mut lab).await;
    if options.keep || outcome.is_err() {
        lab.keep_files();
        println!("the files are in {}", lab.directory().display());
    }
    outcome?;
    println!("verdict: met");
    Ok(ExitCode::SUCCESS)
}

async fn drill(binary: &Path, lab: &mut Lab) -> Result<()> {
    connect_machines(lab)?;
    let (_, first) = lab.description().nodes().next().context("the cluster has no nodes")?;
    let api = first.api.socket_address().context("the node's API address is not an IP address")?;
    let metrics = first.metrics.socket_address().context("the node's metrics address is not an IP address")?;
    let unused = SocketAddr::new(api.ip(), UNUSED_PORT);
    println!("without rules:");
    expect(&[(MANAGEMENT, unused), (APPLICATION, metrics), (OUTSIDE, api)], Attempt::Refused).await?;
    load_rules(binary, lab)?;
    println!("with the rules of cluster/bia.toml on every node:");
    lab.found().await?;
    replicate(lab).await?;
    let scraper = reqwest::Client::builder().no_proxy().timeout(REPLICATED_WITHIN).build()?;
    for (_, node) in lab.description().nodes() {
        let text = scraper.get(format!("http://{}/metrics", node.metrics)).send().await?.text().await?;
        ensure!(text.contains("# TYPE holdfast_"), "{} has no metrics: {text}", node.name);
    }
    println!("  the metrics of every node were read");
    expect(&[(APPLICATION, api), (MANAGEMENT, metrics)], Attempt::Accepted).await?;
    expect(&[(MANAGEMENT, unused), (APPLICATION, metrics), (OUTSIDE, api)], Attempt::Dropped).await?;
    lab.check()
}

/// Creates the folder of three regions of three nodes, each with an address of its own.
fn create(binary: &Path) -> Result<Lab> {
    let directory = place::scratch("firewall")?;
    let mut text = String::new();
    for (index, region) in ["eu", "us", "ap"].into_iter().enumerate() {
        text += &format!("[[regions]]\nname = '{region}'\n");
        for id in index * 3 + 1..=index * 3 + 3 {
            text += &format!("[[regions.nodes]]\naddress = '{NODES}.{id}'\nport = 7400\ndata = 'data'\n");
        }
    }
    let machines = directory.with_extension("toml");
    std::fs::write(&machines, text).with_context(|| format!("{}: cannot be written", machines.display()))?;
    let path = machines.to_str().context("the path of temporary files is not UTF-8")?;
    let lab = Lab::init(binary, &directory, &["--name", "firewall", "--machines", path]);
    let _ = std::fs::remove_file(&machines);
    lab
}

/// Gives each node a namespace, and joins them by a bridge that has this program's addresses.
fn connect_machines(lab: &mut Lab) -> Result<()> {
    // `ip` keeps the names of namespaces in this folder.
    std::fs::create_dir_all("/run/netns").context("/run/netns cannot be created")?;
    output(Command::new("mount").args(["-t", "tmpfs", "tmpfs", "/run/netns"]))?;
    let mut lines = ["link set lo up", "link add switch type bridge", "link set switch up"].map(String::from).to_vec();
    lines.extend([MANAGEMENT, APPLICATION, OUTSIDE].map(|address| format!("address add {address}/32 dev switch")));
    lines.push(format!("route add {NODES}.0/24 dev switch src {MANAGEMENT}"));
    let description = lab.description().clone();
    for (_, node) in description.nodes() {
        let name = &node.name;
        let address = &node.link.host;
        lines.extend([
            format!("netns add {name}"),
            format!("link add to-{name} type veth peer name eth0 netns {name}"),
            format!("link set to-{name} master switch up"),
            format!("-n {name} address add {address}/24 dev eth0"),
            format!("-n {name} link set eth0 up"),
            format!("-n {name} link set lo up"),
            format!("-n {name} route add default dev eth0"),
        ]);
        lab.node(name)?.namespace = Some(name.clone());
    }
    lines.iter().try_for_each(|line| ip(line).map(drop))
}

fn load_rules(binary: &Path, lab: &Lab) -> Result<()> {
    let bia = place::data("cluster/bia.toml")?;
    let cluster = lab.directory().join("cluster.toml");
    for (_, node) in lab.description().nodes() {
        let mut generate = Command::new(binary);
        generate.args(["bia", "firewall", "--node"]).arg(&node.name).arg("--cluster").arg(&cluster);
        let path = lab.directory().join(format!("{}.nft", node.name));
        std::fs::write(&path, output(generate.arg("--bia").arg(&bia))?)?;
        output(Command::new("ip").args(["netns", "exec"]).arg(&node.name).args(["nft", "-f"]).arg(&path))?;
    }
    Ok(())
}

/// Writes a record in one region, and reads it at every node.
async fn replicate(lab: &Lab) -> Result<()> {
    let site = Site::enter(lab).await?;
    site.create_tenant("acme", 1).await?;
    let manager = site.enrol(&site.admin, MANAGER, "acme").await?.pass;
    site.create_table(&manager, "acme", "orders", &json!([{"name": "note", "kind": "text"}])).await?;
    let agent = site.enrol(&manager, AGENT, "acme").await?.pass;
    site.everywhere(&agent, "acme", "orders").await?;
    let path = "/v1/tenants/acme/tables/orders/records/k";
    let body = json!({"fields": {"note": "passed"}});
    site.client.must(site.front(), &call(Method::PUT, path, &agent.token).json(&body)).await?;
    let read = call(Method::GET, path, &agent.token);
    let deadline = Instant::now() + REPLICATED_WITHIN;
    for endpoint in &site.endpoints {
        while !site.client.send(endpoint, &read).await.is_ok_and(|answer| answer.body["fields"] == body["fields"]) {
            ensure!(Instant::now() < deadline, "{} lacks the record after {REPLICATED_WITHIN:?}", endpoint.node);
            tokio::time::sleep(POLL).await;
        }
    }
    println!("  a record that was written at {} was read at all {} nodes", site.front().node, site.endpoints.len());
    Ok(())
}

/// Connects from each address to its target, and fails unless all attempts have the expected outcome.
async fn expect(connections: &[(Ipv4Addr, SocketAddr)], expected: Attempt) -> Result<()> {
    for &(from, to) in connections {
        let socket = TcpSocket::new_v4()?;
        socket.bind(SocketAddr::new(from.into(), 0))?;
        let found = match tokio::time::timeout(ANSWER_WITHIN, socket.connect(to)).await {
            Ok(Ok(_)) => Attempt::Accepted,
            Ok(Err(error)) if error.kind() == ErrorKind::ConnectionRefused => Attempt::Refused,
            Ok(Err(error)) => bail!("from {from} to {to}: {error}"),
            Err(_) => Attempt::Dropped,
        };
        println!("  from {from} to {to}: {found:?}");
        ensure!(found == expected, "from {from} to {to}: expected {expected:?}, found {found:?}");
    }
    Ok(())
}

fn ip(line: &str) -> Result<String> {
    output(Command::new("ip").args(line.split(' ')))
}

/// Runs a command that must succeed, and returns its output.
fn output(command: &mut Command) -> Result<String> {
    let done = command.output().with_context(|| format!("{command:?} cannot be run"))?;
    ensure!(done.status.success(), "{command:?}: {}", String::from_utf8_lossy(&done.stderr).trim());
    Ok(String::from_utf8_lossy(&done.stdout).into_owned())
}
