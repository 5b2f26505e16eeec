//! A cluster with backups and a pipeline, whose nodes join, lose their disks and are restored with the commands that
//! the manual describes.

use super::collector::Collector;
use super::endpoints::Endpoints;
use crate::cluster::LocalCluster;
use crate::process::StartMode;
use anyhow::{Context as _, Result, ensure};
use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use tokio::process::Command;

pub struct Deployment {
    pub cluster: LocalCluster,
    pub collector: Collector,
    pub endpoints: Arc<Endpoints>,
    pub binary: PathBuf,
    /// Whether a node has started with a clock that was far off.
    pub had_wrong_clock: bool,
    planted_bug: Option<String>,
    recipient: String,
}

impl Deployment {
    /// Gives the nodes of a new cluster backups and a pipeline.
    pub async fn new(
        cluster: LocalCluster,
        endpoints: Arc<Endpoints>,
        binary: &Path,
        planted_bug: Option<&str>,
    ) -> Result<Self> {
        let keys =
            Command::new("age-keygen").output().await.context("age-keygen cannot be run: install the package age")?;
        let keys = String::from_utf8(keys.stdout)?;
        let recipient =
            keys.split_whitespace().find(|word| word.starts_with("age1")).context("no public key")?.to_owned();
        fs::write(cluster.directory().join("backup.key"), keys)?;
        fs::create_dir(cluster.directory().join("backups"))?;
        fs::write(cluster.directory().join("bundle.pem"), cluster.read_ca_certificate()?)?;
        let binary = binary.canonicalize()?;
        let planted_bug = planted_bug.map(str::to_owned);
        let collector = Collector::start().await?;
        let mut deployment =
            Self { cluster, collector, endpoints, binary, had_wrong_clock: false, planted_bug, recipient };
        deployment.node_names().iter().try_for_each(|name| deployment.configure(name))?;
        Ok(deployment)
    }

    pub fn node_names(&self) -> Vec<String> {
        self.cluster.description().nodes().map(|(_, node)| node.name.clone()).collect()
    }

    pub fn node_path(&self, node: &str, file: &str) -> PathBuf {
        self.cluster.directory().join("nodes").join(node).join(file)
    }

    /// Changes the description in the files of all nodes.
    pub fn edit_description(&mut self, change: impl Fn(&str) -> String) -> Result<()> {
        let text = fs::read_to_string(self.cluster.directory().join("cluster.toml"))?;
        self.cluster.set_description(&self.binary, &change(&text))
    }

    /// Returns the nodes whose processes run. One that has left the cluster has ended by itself.
    pub fn running_nodes(&mut self) -> Vec<String> {
        let mut names = self.node_names();
        names.retain(|name| self.cluster.node(name).is_ok_and(|node| node.check_running().unwrap_or(false)));
        names
    }

    fn configure(&mut self, name: &str) -> Result<()> {
        let (_, node) = self.cluster.description().node_by_name(name).context("the node is not described")?;
        fs::write(self.node_path(name, "pipeline.toml"), self.collector.pipeline_config(node))?;
        let mut config: toml::Table = toml::from_str(&fs::read_to_string(self.node_path(name, "node.toml"))?)?;
        // The initial nodes share the `ca.pem` of `holdfast init`, which must not change, so each gets a copy.
        fs::copy(self.cluster.directory().join("bundle.pem"), self.node_path(name, "ca.pem"))?;
        config["tls"]["authority"] = "ca.pem".into();
        config.extend(toml::from_str::<toml::Table>(&format!(
            "backup = {{ to = '../../backups', recipients = ['{}'] }}\ndetection.pipeline = 'pipeline.toml'\n\
             recordings.reserve_mib = 64",
            self.recipient
        ))?);
        fs::write(self.node_path(name, "node.toml"), toml::to_string(&config)?)?;
        if let Some(planted_bug) = &self.planted_bug {
            self.cluster.node(name)?.install(&self.binary.with_file_name("sim"))?;
            self.cluster.node(name)?.arguments.push(format!("--plant={planted_bug}"));
        }
        Ok(())
    }

    async fn run_holdfast(&self, arguments: &str) -> Result<String> {
        let output = Command::new(&self.binary)
            .args(arguments.split_whitespace())
            .current_dir(self.cluster.directory())
            .output()
            .await?;
        ensure!(output.status.success(), "holdfast {arguments:.40}: {}", String::from_utf8_lossy(&output.stderr));
        Ok(String::from_utf8(output.stdout)?)
    }

    fn session_arguments(&self, node: &str, token: &str) -> Result<String> {
        let (_, node) = self.cluster.description().node_by_name(node).context("the node is not described")?;
        Ok(format!("--api https://{} --ca bundle.pem --token={token}", node.api))
    }

    pub async fn join(&mut self, name: &str, token: &str) -> Result<()> {
        self.run_holdfast(&format!("join {token} --folder nodes/{name}")).await?;
        self.cluster.set_description(&self.binary, &fs::read_to_string(self.node_path(name, "cluster.toml"))?)?;
        let bundle = fs::read(self.node_path(name, "ca.pem"))?;
        fs::write(self.cluster.directory().join("bundle.pem"), &bundle)?;
        self.endpoints.refresh(&self.cluster, &bundle)?;
        self.configure(name)?;
        self.cluster.node(name)?.start(StartMode::Restart)
    }

    /// Saves the cluster's current description, and then kills the nodes of a region.
    pub async fn stop_region(&mut self, region: &str, token: &str) -> Result<()> {
        let running = self.running_nodes();
        let mut text = Err(anyhow::anyhow!("no node runs"));
        // A node that was just removed may be ending.
        for node in self.cluster.nodes_in_region(region).iter().rev().filter(|name| running.contains(name)) {
            text = self.run_holdfast(&format!("cluster describe {}", self.session_arguments(node, token)?)).await;
            if text.is_ok() {
                break;
            }
        }
        self.cluster.set_description(&self.binary, &text?)?;
        self.cluster.kill(&self.cluster.nodes_in_region(region)).map(drop)
    }

    /// Wipes the data of a region's nodes, and installs the file `authorities` as their `ca.pem`.
    fn wipe_region(&mut self, region: &str, authorities: &str) -> Result<()> {
        for name in self.cluster.nodes_in_region(region) {
            if self.node_path(&name, "data").exists() {
                self.cluster.node(&name)?.wipe()?;
            }
            fs::copy(self.cluster.directory().join(authorities), self.node_path(&name, "ca.pem"))?;
        }
        Ok(())
    }

    fn backup_arguments(&self, region: &str) -> String {
        format!("--config nodes/{}/node.toml --identity backup.key", self.cluster.nodes_in_region(region)[0])
    }

    pub async fn replace_region(&mut self, region: &str, from_backup: bool) -> Result<()> {
        self.wipe_region(region, "bundle.pem")?;
        if from_backup {
            self.run_holdfast(&format!("restore region {}", self.backup_arguments(region))).await?;
        }
        self.cluster.rejoin(&self.cluster.nodes_in_region(region))
    }

    pub async fn restore_tenant(&self, tenant: &str, region: &str, token: &str) -> Result<()> {
        let session = self.session_arguments(&self.cluster.nodes_in_region(region)[0], token)?;
        self.run_holdfast(&format!("restore tenant {tenant} --yes {} {session}", self.backup_arguments(region)))
            .await
            .map(drop)
    }

    /// Returns whether a restore was refused because of a wrong clock, or of a full backup that no earlier chain leads to.
    async fn is_expected_refusal(&self, region: &str, error: &anyhow::Error) -> Result<bool> {
        let message = format!("{error:#}");
        if message.contains("a clock was wrong") {
            return Ok(self.had_wrong_clock);
        }
        let Some((before, _)) = message.split_once(" was being taken then") else { return Ok(false) };
        let number: u64 = before.rsplit(' ').next().unwrap_or_default().parse()?;
        let arguments =
            format!("backups list --json --config nodes/{}/node.toml", self.cluster.nodes_in_region(region)[0]);
        let backups: Vec<serde_json::Value> = serde_json::from_str(&self.run_holdfast(&arguments).await?)?;
        Ok(backups.iter().any(|backup| backup["number"] == number && backup["continues"] == false))
    }

    /// Destroys the cluster, and restores it to a point in time, or else to its last backups. Returns the point in
    /// time, or `None` if it used the last backups.
    pub async fn restore(&mut self, mut restore_point_ms: Option<u64>) -> Result<Option<u64>> {
        let running = self.running_nodes();
        self.cluster.kill(&running)?;
        let last_node = running.last().context("no node runs")?;
        let text = self
            .run_holdfast(&format!("backups describe --config nodes/{last_node}/node.toml --identity backup.key"))
            .await?;
        self.cluster.set_description(&self.binary, &text)?;
        self.run_holdfast("certificates renew . --replace-foreign").await?;
        let first_node = loop {
            let time_arguments = restore_point_ms.map(|restore_point_ms| {
                format!("--accept-gap --at {}", model::Value::Time(restore_point_ms.cast_signed()).to_text_json())
                    .replace('"', "")
            });
            let mut restored = Vec::new();
            let mut has_gap = false;
            for region in self.cluster.description().regions.clone() {
                self.wipe_region(&region.name, "ca.pem")?;
                let arguments = format!(
                    "restore region {} {}",
                    self.backup_arguments(&region.name),
                    time_arguments.as_deref().unwrap_or_default()
                );
                let output = match self.run_holdfast(&arguments).await {
                    Err(error) if self.is_expected_refusal(&region.name, &error).await? => {
                        has_gap = true;
                        break;
                    }
                    output => output?,
                };
                let entries =
                    output.split_once(", entries ").and_then(|(_, rest)| rest.split('.').next()?.parse::<u64>().ok());
                has_gap |= output.contains("have a gap");
                restored.push((entries, region.nodes[0].name.clone()));
            }
            // The model cannot know which writes a gap has lost, so after a gap the last backups are restored instead.
            if restore_point_ms.take_if(|_| has_gap).is_none() {
                break restored.into_iter().max().context("there is no region")?.1;
            }
        };
        for name in self.node_names() {
            self.cluster.node(&name)?.start(if name == first_node { StartMode::Restart } else { StartMode::Rejoin })?;
        }
        self.cluster.wait_until_ready(super::nemesis::RECOVERY_TIMEOUT).await.map(|()| restore_point_ms)
    }
}
