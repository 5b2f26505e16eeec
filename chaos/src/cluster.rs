//! A cluster of real processes in its own folder.
//!
//! `holdfast init` creates it on free ports. Dropping the [`LocalCluster`] kills all processes, and removes the folder unless
//! [`LocalCluster::keep_files`] was called.

use crate::process::{NodeProcess, POLL_INTERVAL, StartMode};
use anyhow::{Context as _, Result, bail};
use model::cluster::{Cluster, Environment};
use serde::Deserialize;
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, Instant};

/// The time until a cluster must be ready.
pub const READY_TIMEOUT: Duration = Duration::from_secs(60);
/// The time limit of a health check.
const HEALTH_TIMEOUT: Duration = Duration::from_secs(2);

/// The first administrator, from `bootstrap.toml`.
#[derive(Clone, Deserialize)]
pub struct BootstrapCredentials {
    pub login: String,
    pub password: String,
    /// The secret of the second factor in base32.
    pub totp: String,
}

/// A cluster's folder and its processes.
pub struct LocalCluster {
    directory: PathBuf,
    description: Cluster,
    nodes: BTreeMap<String, NodeProcess>,
    health_client: reqwest::Client,
    keeps_files: bool,
    owns_directory: bool,
}

/// Returns an error for production clusters, in which drills are forbidden.
pub fn refuse_production(cluster: &Cluster) -> Result<()> {
    if cluster.environment == Environment::Production {
        bail!("cluster '{}' is in production: drills are refused", cluster.name);
    }
    Ok(())
}

impl LocalCluster {
    /// Creates a new cluster: three regions of three nodes.
    pub fn create(binary: &Path, directory: &Path, name: &str) -> Result<Self> {
        Self::create_with(binary, directory, name, "eu,us,ap", &crate::paths::find_in_repository("cluster/rules")?)
    }

    /// Creates a new cluster with the given regions, of three nodes each, and detection rules.
    pub fn create_with(binary: &Path, directory: &Path, name: &str, regions: &str, rules: &Path) -> Result<Self> {
        let rules = rules.to_str().context("the path of the rules is not UTF-8")?;
        Self::init(binary, directory, &["--name", name, "--regions", regions, "--nodes", "3", "--rules", rules])
    }

    /// Creates a new cluster with these options of `holdfast init`.
    pub fn init(binary: &Path, directory: &Path, options: &[&str]) -> Result<Self> {
        let mut command = Command::new(binary);
        command.arg("init").arg(directory).args(options).arg("--json");
        command.args(["--base-port", "0", "--groups", "2", "--partitions", "64", "--environment", "development"]);
        let output = command.output().with_context(|| format!("{}: cannot be run", binary.display()))?;
        if !output.status.success() {
            bail!("holdfast init failed:\n{}", String::from_utf8_lossy(&output.stderr));
        }
        let cluster = Self::open(binary, directory, true)?;
        for (_, node) in cluster.description.nodes() {
            let path = directory.join("nodes").join(&node.name).join("node.toml");
            let text = std::fs::read_to_string(&path).with_context(|| format!("{}: cannot be read", path.display()))?;
            // By default, recordings need a tenth of the disk to be free. A release without `[s3]` has no recordings,
            // and would refuse the section.
            let text = text.replacen("[s3]\n", "[recordings]\nreserve_mib = 64\n\n[s3]\n", 1);
            std::fs::write(&path, text).with_context(|| format!("{}: cannot be written", path.display()))?;
        }
        Ok(cluster)
    }

    /// Opens a folder that `holdfast init` created and whose nodes do not run. With `owns_directory` it may be removed
    /// afterwards.
    pub fn open(binary: &Path, directory: &Path, owns_directory: bool) -> Result<Self> {
        let path = directory.join("cluster.toml");
        let text = std::fs::read_to_string(&path).with_context(|| format!("{}: cannot be read", path.display()))?;
        let description = Cluster::parse(&text).map_err(|error| anyhow::anyhow!("{}: {error}", path.display()))?;
        refuse_production(&description)?;
        std::fs::create_dir_all(directory.join("logs")).context("the folder of logs cannot be created")?;
        let process = |name: &str| (name.to_owned(), NodeProcess::new(binary, directory, name));
        let nodes = description.nodes().map(|(_, node)| process(&node.name)).collect();
        let health_client = reqwest::Client::builder().no_proxy().timeout(HEALTH_TIMEOUT).build()?;
        Ok(Self {
            directory: directory.to_owned(),
            description,
            nodes,
            health_client,
            keeps_files: false,
            owns_directory,
        })
    }

    pub fn description(&self) -> &Cluster {
        &self.description
    }

    /// Replaces the cluster's description after its nodes have changed, and writes `cluster.toml` for every node.
    pub fn set_description(&mut self, binary: &Path, text: &str) -> Result<()> {
        self.description = Cluster::parse(text).map_err(|error| anyhow::anyhow!("{error}"))?;
        self.nodes.retain(|name, _| self.description.node_by_name(name).is_some());
        for (_, node) in self.description.nodes() {
            self.nodes
                .entry(node.name.clone())
                .or_insert_with(|| NodeProcess::new(binary, &self.directory, &node.name));
            std::fs::write(self.directory.join("nodes").join(&node.name).join("cluster.toml"), text)?;
        }
        Ok(std::fs::write(self.directory.join("cluster.toml"), text)?)
    }

    /// Returns the cluster's folder.
    pub fn directory(&self) -> &Path {
        &self.directory
    }

    /// Returns the certificate of the cluster's authority as PEM.
    pub fn read_ca_certificate(&self) -> Result<Vec<u8>> {
        let path = self.directory.join("ca.pem");
        std::fs::read(&path).with_context(|| format!("{}: cannot be read", path.display()))
    }

    /// Reads the first administrator's credentials.
    pub fn read_bootstrap(&self) -> Result<BootstrapCredentials> {
        let path = self.bootstrap_path();
        let text = std::fs::read_to_string(&path).with_context(|| format!("{}: cannot be read", path.display()))?;
        toml::from_str(&text).with_context(|| format!("{}: cannot be parsed", path.display()))
    }

    fn bootstrap_path(&self) -> PathBuf {
        self.directory.join("bootstrap.toml")
    }

    /// Starts all nodes for the first time, and waits until they are ready. Returns the time it took.
    pub async fn start_first_time(&mut self) -> Result<Duration> {
        let started = Instant::now();
        let bootstrap = self.bootstrap_path();
        for node in self.nodes.values_mut() {
            node.start(StartMode::Bootstrap(&bootstrap))?;
        }
        self.wait_until_ready(READY_TIMEOUT).await?;
        Ok(started.elapsed())
    }

    /// Starts killed nodes again.
    pub fn restart(&mut self, names: &[String]) -> Result<()> {
        names.iter().try_for_each(|name| self.node(name)?.start(StartMode::Restart))
    }

    /// Starts killed nodes that lost their disks.
    pub fn rejoin(&mut self, names: &[String]) -> Result<()> {
        names.iter().try_for_each(|name| self.node(name)?.start(StartMode::Rejoin))
    }

    /// Waits until every started node reports that it is ready.
    pub async fn wait_until_ready(&mut self, timeout: Duration) -> Result<()> {
        let deadline = Instant::now() + timeout;
        let mut waiting: Vec<String> =
            self.nodes.iter().filter(|(_, node)| node.is_started()).map(|(name, _)| name.clone()).collect();
        loop {
            let mut not_ready = Vec::new();
            let mut reason = String::new();
            for name in waiting {
                self.node(&name)?.check_running()?;
                if let Err(error) = self.check_ready(&name).await {
                    reason = format!("{name}: {error}");
                    not_ready.push(name);
                }
            }
            waiting = not_ready;
            let Some(last) = waiting.last() else { return Ok(()) };
            if Instant::now() >= deadline {
                let tail = self.nodes.get(last).map(NodeProcess::log_tail).unwrap_or_default();
                // The upgrade drill splits this message at "its log".
                bail!("not ready within {timeout:?}: {} ({reason}); the end of its log:\n{tail}", waiting.join(", "));
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    async fn check_ready(&self, name: &str) -> Result<(), String> {
        let (_, node) = self.description.node_by_name(name).ok_or("no such node")?;
        let response = self.health_client.get(format!("http://{}/readyz", node.metrics)).send().await;
        match response {
            Ok(response) if response.status().is_success() => Ok(()),
            Ok(response) => Err(format!("{} {}", response.status(), response.text().await.unwrap_or_default())),
            Err(error) => Err(error.to_string()),
        }
    }

    /// Waits until a node reports that it can be stopped safely.
    pub async fn wait_until_stoppable(&self, name: &str, timeout: Duration) -> Result<()> {
        let (_, node) = self.description.node_by_name(name).context("no such node")?;
        let started = Instant::now();
        loop {
            let reason = match self.health_client.get(format!("http://{}/stoppable", node.metrics)).send().await {
                Ok(response) if response.status().is_success() => return Ok(()),
                Ok(response) => response.text().await.unwrap_or_default(),
                Err(error) => error.to_string(),
            };
            if started.elapsed() > timeout {
                bail!("{name} may not be stopped within {timeout:?}: {reason}");
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    /// Returns the names of a region's nodes.
    pub fn nodes_in_region(&self, region: &str) -> Vec<String> {
        let region = self.description.region_by_name(region);
        region.map(|region| region.nodes.iter().map(|node| node.name.clone()).collect()).unwrap_or_default()
    }

    /// Kills nodes together (SIGKILL), and returns the time of the first signal.
    pub fn kill(&mut self, names: &[String]) -> Result<Instant> {
        let killed_at = Instant::now();
        for name in names {
            self.node(name)?.kill()?;
        }
        for name in names {
            self.node(name)?.reap()?;
        }
        Ok(killed_at)
    }

    pub fn node(&mut self, name: &str) -> Result<&mut NodeProcess> {
        self.nodes.get_mut(name).with_context(|| format!("no node is named '{name}'"))
    }

    /// Returns an error if a node ended without being killed.
    pub fn check_no_exits(&mut self) -> Result<()> {
        self.nodes.values_mut().try_for_each(|node| node.check_running().map(drop))
    }

    /// Keeps the folder after the drop, so that a failure can be analysed.
    pub fn keep_files(&mut self) {
        self.keeps_files = true;
    }

    /// Leaves the cluster running when this process exits. Writes the nodes' process ids to `pids` in its folder.
    pub fn detach(&mut self) -> Result<PathBuf> {
        self.keeps_files = true;
        let pids: Vec<String> =
            self.nodes.values_mut().filter_map(NodeProcess::detach).map(|pid| pid.to_string()).collect();
        let path = self.directory.join("pids");
        std::fs::write(&path, pids.join("\n") + "\n")
            .with_context(|| format!("{}: cannot be written", path.display()))?;
        Ok(path)
    }
}

impl Drop for LocalCluster {
    fn drop(&mut self) {
        for node in self.nodes.values_mut().filter(|node| node.is_started()) {
            let _ = node.kill();
        }
        for node in self.nodes.values_mut().filter(|node| node.is_started()) {
            let _ = node.reap();
        }
        if self.owns_directory && !self.keeps_files {
            let _ = std::fs::remove_dir_all(&self.directory);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const DESCRIPTION: &str = r#"
        name = "demo"
        environment = "production"
        [[regions]]
        id = 1
        name = "eu"
        [[regions.nodes]]
        id = 1
        name = "eu-1"
        link = "127.0.0.1:1"
        api = "127.0.0.1:2"
        metrics = "127.0.0.1:3"
    "#;

    #[test]
    fn chaos_drill_refuses_to_open_production_cluster() {
        let folder = tempfile::tempdir().unwrap();
        std::fs::write(folder.path().join("cluster.toml"), DESCRIPTION).unwrap();
        let error = LocalCluster::open(Path::new("holdfast"), folder.path(), false).err().unwrap();
        assert!(error.to_string().contains("production"), "{error}");
        let staging = Cluster::parse(&DESCRIPTION.replace("production", "staging")).unwrap();
        assert!(refuse_production(&staging).is_ok());
    }
}
