//! Runs the demonstration's cluster under the rule sets of `holdfast bia firewall`, each node in a network namespace.
//!
//! The drill first moves itself into network and mount namespaces of its own. So it never changes this machine's
//! network, and everything that it has set up ends with it.

use crate::client::api_request;
use crate::cluster::LocalCluster;
use crate::lock::MachineLock;
use crate::process::POLL_INTERVAL;
use crate::setup::{AGENT, ClusterApi, MANAGER};
use crate::{network, paths};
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
const MANAGEMENT_ADDRESS: Ipv4Addr = Ipv4Addr::new(10, 30, 0, 1);
const APPLICATION_ADDRESS: Ipv4Addr = Ipv4Addr::new(10, 20, 0, 1);
const OUTSIDE_ADDRESS: Ipv4Addr = Ipv4Addr::new(10, 99, 0, 1);
/// The first three bytes of the nodes' addresses. The last is the node's id.
const NODE_SUBNET: &str = "10.77.0";
/// A port that no flow has, and on which nothing listens.
const UNUSED_PORT: u16 = 8080;
/// The time after which a connection counts as dropped. The kernel answers without the node's help.
const CONNECT_TIMEOUT: Duration = Duration::from_millis(1_500);
const REPLICATION_TIMEOUT: Duration = Duration::from_secs(20);
const UNSHARE_FLAGS: [&str; 2] = ["--net", "--mount"];

#[derive(Args, Debug)]
pub struct FirewallOptions {
    /// Keep the nodes' files, their logs and the rule sets.
    #[arg(long)]
    keep: bool,
    /// Set by the drill when it runs itself in new namespaces.
    #[arg(long, hide = true)]
    unshared: bool,
}

/// The result of an attempt to connect.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum ConnectOutcome {
    Accepted,
    /// The packet arrived, and nothing listens.
    Refused,
    Dropped,
}

/// Runs the drill. The status is 3 if this machine cannot do it.
pub async fn run(binary: &Path, options: &FirewallOptions) -> Result<ExitCode> {
    if !options.unshared {
        let unshare_result =
            run_command(Command::new("unshare").args(UNSHARE_FLAGS).args(["ip", "link", "set", "lo", "up"]));
        if let Some(reason) = unshare_result.err().map(|error| format!("{error:#}")).or(network::check_nftables().err())
        {
            println!("firewall: skipped, this machine cannot do it (it needs root, iproute2 and nftables): {reason}");
            return Ok(ExitCode::from(3));
        }
        let mut reexec = Command::new("unshare");
        reexec.args(UNSHARE_FLAGS).arg(std::env::current_exe()?).args(std::env::args_os().skip(1)).arg("--unshared");
        return Err(anyhow::Error::new(reexec.exec()).context("unshare cannot be run"));
    }
    ensure!(run_ip("-o address")?.is_empty(), "--unshared: this is not a new network namespace");
    let _lock = MachineLock::acquire()?;
    let mut cluster = create_cluster(binary)?;
    let outcome = run_checks(binary, &mut cluster).await;
    if options.keep || outcome.is_err() {
        cluster.keep_files();
        println!("the files are in {}", cluster.directory().display());
    }
    outcome?;
    println!("verdict: met");
    Ok(ExitCode::SUCCESS)
}

async fn run_checks(binary: &Path, cluster: &mut LocalCluster) -> Result<()> {
    create_namespaces(cluster)?;
    let (_, first) = cluster.description().nodes().next().context("the cluster has no nodes")?;
    let api = first.api.socket_address().context("the node's API address is not an IP address")?;
    let metrics = first.metrics.socket_address().context("the node's metrics address is not an IP address")?;
    let unused = SocketAddr::new(api.ip(), UNUSED_PORT);
    println!("without rules:");
    expect_connections(
        &[(MANAGEMENT_ADDRESS, unused), (APPLICATION_ADDRESS, metrics), (OUTSIDE_ADDRESS, api)],
        ConnectOutcome::Refused,
    )
    .await?;
    load_rules(binary, cluster)?;
    println!("with the rules of cluster/bia.toml on every node:");
    cluster.start_first_time().await?;
    check_replication(cluster).await?;
    let scraper = reqwest::Client::builder().no_proxy().timeout(REPLICATION_TIMEOUT).build()?;
    for (_, node) in cluster.description().nodes() {
        let text = scraper.get(format!("http://{}/metrics", node.metrics)).send().await?.text().await?;
        ensure!(text.contains("# TYPE holdfast_"), "{} has no metrics: {text}", node.name);
    }
    println!("  the metrics of every node were read");
    expect_connections(&[(APPLICATION_ADDRESS, api), (MANAGEMENT_ADDRESS, metrics)], ConnectOutcome::Accepted).await?;
    expect_connections(
        &[(MANAGEMENT_ADDRESS, unused), (APPLICATION_ADDRESS, metrics), (OUTSIDE_ADDRESS, api)],
        ConnectOutcome::Dropped,
    )
    .await?;
    cluster.check_no_exits()
}

/// Creates the folder of three regions of three nodes, each with an address of its own.
fn create_cluster(binary: &Path) -> Result<LocalCluster> {
    let directory = paths::scratch_directory("firewall")?;
    let mut text = String::new();
    for (index, region) in ["eu", "us", "ap"].into_iter().enumerate() {
        text += &format!("[[regions]]\nname = '{region}'\n");
        for id in index * 3 + 1..=index * 3 + 3 {
            text += &format!("[[regions.nodes]]\naddress = '{NODE_SUBNET}.{id}'\nport = 7400\ndata = 'data'\n");
        }
    }
    let machines_file = directory.with_extension("toml");
    std::fs::write(&machines_file, text).with_context(|| format!("{}: cannot be written", machines_file.display()))?;
    let path = machines_file.to_str().context("the path of temporary files is not UTF-8")?;
    let cluster = LocalCluster::init(binary, &directory, &["--name", "firewall", "--machines", path]);
    let _ = std::fs::remove_file(&machines_file);
    cluster
}

/// Gives each node a namespace, and joins them by a bridge that has this program's addresses.
fn create_namespaces(cluster: &mut LocalCluster) -> Result<()> {
    // `ip` keeps the names of namespaces in this folder.
    std::fs::create_dir_all("/run/netns").context("/run/netns cannot be created")?;
    run_command(Command::new("mount").args(["-t", "tmpfs", "tmpfs", "/run/netns"]))?;
    let mut ip_commands =
        ["link set lo up", "link add switch type bridge", "link set switch up"].map(String::from).to_vec();
    ip_commands.extend(
        [MANAGEMENT_ADDRESS, APPLICATION_ADDRESS, OUTSIDE_ADDRESS]
            .map(|address| format!("address add {address}/32 dev switch")),
    );
    ip_commands.push(format!("route add {NODE_SUBNET}.0/24 dev switch src {MANAGEMENT_ADDRESS}"));
    let description = cluster.description().clone();
    for (_, node) in description.nodes() {
        let name = &node.name;
        let address = &node.link.host;
        ip_commands.extend([
            format!("netns add {name}"),
            format!("link add to-{name} type veth peer name eth0 netns {name}"),
            format!("link set to-{name} master switch up"),
            format!("-n {name} address add {address}/24 dev eth0"),
            format!("-n {name} link set eth0 up"),
            format!("-n {name} link set lo up"),
            format!("-n {name} route add default dev eth0"),
        ]);
        cluster.node(name)?.namespace = Some(name.clone());
    }
    ip_commands.iter().try_for_each(|arguments| run_ip(arguments).map(drop))
}

fn load_rules(binary: &Path, cluster: &LocalCluster) -> Result<()> {
    let bia = paths::find_in_repository("cluster/bia.toml")?;
    let cluster_file = cluster.directory().join("cluster.toml");
    for (_, node) in cluster.description().nodes() {
        let mut generate = Command::new(binary);
        generate.args(["bia", "firewall", "--node"]).arg(&node.name).arg("--cluster").arg(&cluster_file);
        let path = cluster.directory().join(format!("{}.nft", node.name));
        std::fs::write(&path, run_command(generate.arg("--bia").arg(&bia))?)?;
        run_command(Command::new("ip").args(["netns", "exec"]).arg(&node.name).args(["nft", "-f"]).arg(&path))?;
    }
    Ok(())
}

/// Writes a record in one region, and reads it at every node.
async fn check_replication(cluster: &LocalCluster) -> Result<()> {
    let api = ClusterApi::connect(cluster).await?;
    api.create_tenant("acme", 1).await?;
    let manager = api.enrol(&api.admin, MANAGER, "acme").await?.session;
    api.create_table(&manager, "acme", "orders", &json!([{"name": "note", "kind": "text"}])).await?;
    let agent = api.enrol(&manager, AGENT, "acme").await?.session;
    api.wait_for_table(&agent, "acme", "orders").await?;
    let path = "/v1/tenants/acme/tables/orders/records/k";
    let body = json!({"fields": {"note": "passed"}});
    api.client.send_ok(api.admin_endpoint(), &api_request(Method::PUT, path, &agent.token).json(&body)).await?;
    let read = api_request(Method::GET, path, &agent.token);
    let deadline = Instant::now() + REPLICATION_TIMEOUT;
    for endpoint in &api.endpoints {
        while !api.client.send(endpoint, &read).await.is_ok_and(|response| response.body["fields"] == body["fields"]) {
            ensure!(Instant::now() < deadline, "{} lacks the record after {REPLICATION_TIMEOUT:?}", endpoint.node);
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }
    println!(
        "  a record that was written at {} was read at all {} nodes",
        api.admin_endpoint().node,
        api.endpoints.len()
    );
    Ok(())
}

/// Connects from each address to its target, and fails unless all attempts have the expected outcome.
async fn expect_connections(connections: &[(Ipv4Addr, SocketAddr)], expected: ConnectOutcome) -> Result<()> {
    for &(from, to) in connections {
        let socket = TcpSocket::new_v4()?;
        socket.bind(SocketAddr::new(from.into(), 0))?;
        let actual = match tokio::time::timeout(CONNECT_TIMEOUT, socket.connect(to)).await {
            Ok(Ok(_)) => ConnectOutcome::Accepted,
            Ok(Err(error)) if error.kind() == ErrorKind::ConnectionRefused => ConnectOutcome::Refused,
            Ok(Err(error)) => bail!("from {from} to {to}: {error}"),
            Err(_) => ConnectOutcome::Dropped,
        };
        println!("  from {from} to {to}: {actual:?}");
        ensure!(actual == expected, "from {from} to {to}: expected {expected:?}, found {actual:?}");
    }
    Ok(())
}

fn run_ip(arguments: &str) -> Result<String> {
    run_command(Command::new("ip").args(arguments.split(' ')))
}

/// Runs a command that must succeed, and returns its output.
fn run_command(command: &mut Command) -> Result<String> {
    let output = command.output().with_context(|| format!("{command:?} cannot be run"))?;
    ensure!(output.status.success(), "{command:?}: {}", String::from_utf8_lossy(&output.stderr).trim());
    Ok(String::from_utf8_lossy(&output.stdout).into_owned())
}
