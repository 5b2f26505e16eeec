//! A Holdfast cluster of real processes in its own folder, created by `holdfast init` on free ports.

use crate::process::ServerProcess;
use crate::proxy::DelayProxy;
use anyhow::{Context as _, Result, bail, ensure};
use model::address::Address;
use model::cluster::{Cluster, Node};
use serde::Deserialize;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, Instant};

const READY_TIMEOUT: Duration = Duration::from_secs(60);
const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// The number of partitions in the cluster.
pub const PARTITIONS: u16 = 64;
/// The number of Raft groups in each region.
pub const GROUPS: u16 = 2;

/// The first administrator's credentials, from `bootstrap.toml`.
#[derive(Deserialize)]
pub struct BootstrapCredentials {
    pub login: String,
    pub password: String,
    /// The secret of the second factor in base32.
    pub totp: String,
}

/// Returns a node's socket address. Clusters on this machine use no host names.
pub fn socket_address(address: &Address) -> Result<SocketAddr> {
    address.socket_address().with_context(|| format!("{address} is not an IP address"))
}

/// A cluster's folder and processes.
pub struct LocalCluster {
    binary: PathBuf,
    folder: PathBuf,
    /// The cluster description from `holdfast init`.
    pub description: Cluster,
    servers: Vec<ServerProcess>,
}

impl LocalCluster {
    /// Creates a cluster in `folder`, without starting it.
    pub fn init(binary: &Path, folder: &Path, regions: &str, nodes: u16, rules: Option<&Path>) -> Result<Self> {
        Self::init_with_groups(binary, folder, regions, nodes, rules, GROUPS)
    }

    /// Like [`LocalCluster::init`], with another number of Raft groups.
    pub fn init_with_groups(
        binary: &Path,
        folder: &Path,
        regions: &str,
        nodes: u16,
        rules: Option<&Path>,
        groups: u16,
    ) -> Result<Self> {
        let mut init = Command::new(binary);
        init.arg("init").arg(folder).args(["--name", "bench", "--environment", "development", "--base-port", "0"]);
        init.args(["--regions", regions, "--nodes", &nodes.to_string()]);
        init.args(["--groups", &groups.to_string(), "--partitions", &PARTITIONS.to_string(), "--json"]);
        match rules {
            Some(rules) => init.arg("--rules").arg(rules),
            None => init.arg("--no-rules"),
        };
        let output = init.output().with_context(|| binary.display().to_string())?;
        if !output.status.success() {
            bail!("holdfast init: {}", String::from_utf8_lossy(&output.stderr));
        }
        let text = std::fs::read_to_string(folder.join("cluster.toml"))?;
        let description = Cluster::parse(&text)?;
        Ok(Self { binary: binary.to_owned(), folder: folder.to_owned(), description, servers: Vec::new() })
    }

    /// Puts each node behind a proxy that delays traffic from other regions. Does nothing if the round trip is zero.
    pub async fn delay_regions(&mut self, round_trip: Duration) -> Result<Vec<DelayProxy>> {
        let mut proxies = Vec::new();
        if round_trip.is_zero() {
            return Ok(proxies);
        }
        for region in &mut self.description.regions {
            let region_links =
                region.nodes.iter().map(|node| socket_address(&node.link)).collect::<Result<Vec<_>>>()?;
            for (node, link) in region.nodes.iter_mut().zip(&region_links) {
                let path = self.folder.join("nodes").join(&node.name).join("node.toml");
                std::fs::write(&path, format!("{}\n[listen]\nlink = \"{link}\"\n", std::fs::read_to_string(&path)?))?;
                let proxy = DelayProxy::start(*link, round_trip / 2, region_links.clone()).await?;
                node.link = proxy.address.into();
                proxies.push(proxy);
            }
        }
        std::fs::write(self.folder.join("cluster.toml"), self.description.to_toml())?;
        Ok(proxies)
    }

    /// Turns encryption at rest off on every node, by removing its root key from the configuration.
    pub fn disable_disk_encryption(&self) -> Result<()> {
        for (_, node) in self.description.nodes() {
            let path = self.folder.join("nodes").join(&node.name).join("node.toml");
            let config = std::fs::read_to_string(&path)?;
            std::fs::write(&path, config.replace("root = \"root.key\"\n", ""))?;
        }
        Ok(())
    }

    /// Returns a path in the folder of the first node.
    pub fn first_node_path(&self, name: &str) -> PathBuf {
        self.folder.join("nodes").join(self.nodes().first().map_or("", |node| &node.name)).join(name)
    }

    /// Appends a section to the configuration of every node.
    pub fn append_config(&self, section: &str) -> Result<()> {
        self.nodes().iter().try_for_each(|node| {
            let path = self.folder.join("nodes").join(&node.name).join("node.toml");
            Ok(std::fs::write(&path, format!("{}\n{section}\n", std::fs::read_to_string(&path)?))?)
        })
    }

    /// Kills every node.
    pub fn kill_all(&mut self) {
        self.servers.clear();
    }

    /// Kills the last node.
    pub fn kill_last(&mut self) {
        self.servers.pop();
    }

    /// Starts the last node again, and does not wait for it.
    pub fn start_last(&mut self) -> Result<()> {
        let name = self.nodes().last().context("the cluster has no nodes")?.name.clone();
        let config = self.node_folder(&name).join("node.toml").display().to_string();
        let arguments = ["start".into(), "--config".into(), config];
        let log = self.folder.join(format!("{name}.log"));
        self.servers.push(ServerProcess::start(&name, &self.binary, &arguments, &log)?);
        Ok(())
    }

    /// Starts every node and waits until all are ready.
    pub async fn start(&mut self) -> Result<()> {
        let is_new = !self.first_node_path("data").exists();
        for (_, node) in self.description.nodes() {
            let path = |path: PathBuf| path.display().to_string();
            let config = path(self.folder.join("nodes").join(&node.name).join("node.toml"));
            let mut arguments = vec!["start".to_owned(), "--config".to_owned(), config];
            if is_new {
                arguments.extend(["--first".into(), "--bootstrap".into(), path(self.folder.join("bootstrap.toml"))]);
            }
            let log = self.folder.join(format!("{}.log", node.name));
            self.servers.push(ServerProcess::start(&node.name, &self.binary, &arguments, &log)?);
        }
        self.wait_until_ready().await
    }

    /// Writes the folder of a new node with its token, and starts it.
    pub fn join(&mut self, name: &str, token: &str) -> Result<()> {
        let folder = self.node_folder(name);
        let mut join = Command::new(&self.binary);
        join.args(["join", token, "--folder"]).arg(&folder).arg("--like").arg(self.first_node_path("node.toml"));
        let output = join.output().with_context(|| self.binary.display().to_string())?;
        ensure!(output.status.success(), "holdfast join: {}", String::from_utf8_lossy(&output.stderr));
        self.description = Cluster::parse(&std::fs::read_to_string(folder.join("cluster.toml"))?)?;
        let arguments = ["start".to_owned(), "--config".to_owned(), folder.join("node.toml").display().to_string()];
        self.servers.push(ServerProcess::start(
            name,
            &self.binary,
            &arguments,
            &self.folder.join(format!("{name}.log")),
        )?);
        Ok(())
    }

    /// Returns the folder of a node.
    pub fn node_folder(&self, node: &str) -> PathBuf {
        self.folder.join("nodes").join(node)
    }

    /// Fails if a node has exited unexpectedly.
    pub fn check_no_exits(&mut self) -> Result<()> {
        self.servers.iter_mut().try_for_each(ServerProcess::check_running)
    }

    /// Waits until all nodes are ready.
    pub async fn wait_until_ready(&mut self) -> Result<()> {
        let deadline = Instant::now() + READY_TIMEOUT;
        for (_, node) in self.description.nodes() {
            let url = format!("http://{}/readyz", node.metrics);
            loop {
                self.servers.iter_mut().try_for_each(ServerProcess::check_running)?;
                let reason = match reqwest::get(&url).await {
                    Ok(response) if response.status().is_success() => break,
                    Ok(response) => response.text().await.unwrap_or_default(),
                    Err(error) => error.to_string(),
                };
                if Instant::now() > deadline {
                    bail!("{} is not ready within {READY_TIMEOUT:?}: {reason}", node.name);
                }
                tokio::time::sleep(POLL_INTERVAL).await;
            }
        }
        Ok(())
    }

    /// Returns every node, in order.
    pub fn nodes(&self) -> Vec<&Node> {
        self.description.nodes().map(|(_, node)| node).collect()
    }

    /// Returns the process id of every node, in order.
    pub fn pids(&self) -> Vec<u32> {
        self.servers.iter().map(ServerProcess::pid).collect()
    }

    /// Returns the file with the certificate of the authority that clients trust.
    pub fn ca_path(&self) -> PathBuf {
        self.folder.join("ca.pem")
    }

    /// Returns the certificate of the authority that clients trust.
    pub fn read_ca_certificate(&self) -> Result<Vec<u8>> {
        std::fs::read(self.ca_path()).context("ca.pem")
    }

    /// Reads the first administrator's credentials.
    pub fn read_bootstrap(&self) -> Result<BootstrapCredentials> {
        let text = std::fs::read_to_string(self.folder.join("bootstrap.toml")).context("bootstrap.toml")?;
        toml::from_str(&text).context("bootstrap.toml")
    }
}
