//! A cluster with backups and a pipeline, whose nodes join, lose their disks and are restored with the commands that
//! the manual describes.

use super::collector::Collector;
use super::endpoints::Endpoints;
use crate::cluster::Lab;
use crate::process::Birth;
use anyhow::{Context as _, Result, ensure};
use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use tokio::process::Command;

pub struct Site {
    pub lab: Lab,
    pub collector: Collector,
    pub endpoints: Arc<Endpoints>,
    pub binary: PathBuf,
    /// Whether a node has started with a clock that was far off.
    pub had_wrong_clock: bool,
    plant: Option<String>,
    recipient: String,
}

impl Site {
    /// Gives the nodes of a new cluster backups and a pipeline.
    pub async fn new(lab: Lab, endpoints: Arc<Endpoints>, binary: &Path, plant: Option<&str>) -> Result<Self> {
        let keys =
            Command::new("age-keygen").output().await.context("age-keygen cannot be run: install the package age")?;
        let keys = String::from_utf8(keys.stdout)?;
        let recipient =
            keys.split_whitespace().find(|word| word.starts_with("age1")).context("no public key")?.to_owned();
        fs::write(lab.directory().join("backup.key"), keys)?;
        fs::create_dir(lab.directory().join("backups"))?;
        fs::write(lab.directory().join("bundle.pem"), lab.authority()?)?;
        let binary = binary.canonicalize()?;
        let plant = plant.map(str::to_owned);
        let collector = Collector::start().await?;
        let mut site = Self { lab, collector, endpoints, binary, had_wrong_clock: false, plant, recipient };
        site.names().iter().try_for_each(|name| site.configure(name))?;
        Ok(site)
    }

    pub fn names(&self) -> Vec<String> {
        self.lab.description().nodes().map(|(_, node)| node.name.clone()).collect()
    }

    pub fn path(&self, node: &str, file: &str) -> PathBuf {
        self.lab.directory().join("nodes").join(node).join(file)
    }

    /// Changes the description in the files of all nodes.
    pub fn describe(&mut self, change: impl Fn(&str) -> String) -> Result<()> {
        let text = fs::read_to_string(self.lab.directory().join("cluster.toml"))?;
        self.lab.describe(&self.binary, &change(&text))
    }

    /// Returns the nodes whose processes run. One that has left the cluster has ended by itself.
    pub fn running(&mut self) -> Vec<String> {
        let mut names = self.names();
        names.retain(|name| self.lab.node(name).is_ok_and(|node| node.check().unwrap_or(false)));
        names
    }

    fn configure(&mut self, name: &str) -> Result<()> {
        let (_, node) = self.lab.description().node_by_name(name).context("the node is not described")?;
        fs::write(self.path(name, "pipeline.toml"), self.collector.pipeline(node))?;
        let mut config: toml::Table = toml::from_str(&fs::read_to_string(self.path(name, "node.toml"))?)?;
        // The initial nodes share the `ca.pem` of `holdfast init`, which must not change, so each gets a copy.
        fs::copy(self.lab.directory().join("bundle.pem"), self.path(name, "ca.pem"))?;
        config["tls"]["authority"] = "ca.pem".into();
        config.extend(toml::from_str::<toml::Table>(&format!(
            "backup = {{ to = '../../backups', recipients = ['{}'] }}\ndetection.pipeline = 'pipeline.toml'\n\
             recordings.reserve_mib = 64",
            self.recipient
        ))?);
        fs::write(self.path(name, "node.toml"), toml::to_string(&config)?)?;
        if let Some(plant) = &self.plant {
            self.lab.node(name)?.install(&self.binary.with_file_name("sim"))?;
            self.lab.node(name)?.arguments.push(format!("--plant={plant}"));
        }
        Ok(())
    }

    async fn holdfast(&self, line: &str) -> Result<String> {
        let output =
            Command::new(&self.binary).args(line.split_whitespace()).current_dir(self.lab.directory()).output().await?;
        ensure!(output.status.success(), "holdfast {line:.40}: {}", String::from_utf8_lossy(&output.stderr));
        Ok(String::from_utf8(output.stdout)?)
    }

    fn session(&self, node: &str, token: &str) -> Result<String> {
        let (_, node) = self.lab.description().node_by_name(node).context("the node is not described")?;
        Ok(format!("--api https://{} --ca bundle.pem --token={token}", node.api))
    }

    pub async fn join(&mut self, name: &str, token: &str) -> Result<()> {
        self.holdfast(&format!("join {token} --folder nodes/{name}")).await?;
        self.lab.describe(&self.binary, &fs::read_to_string(self.path(name, "cluster.toml"))?)?;
        let bundle = fs::read(self.path(name, "ca.pem"))?;
        fs::write(self.lab.directory().join("bundle.pem"), &bundle)?;
        self.endpoints.renew(&self.lab, &bundle)?;
        self.configure(name)?;
        self.lab.node(name)?.start(Birth::Again)
    }

    /// Saves the cluster's current description, and then kills the nodes of a region.
    pub async fn stop_region(&mut self, region: &str, token: &str) -> Result<()> {
        let running = self.running();
        let mut text = Err(anyhow::anyhow!("no node runs"));
        // A node that was just removed may be ending.
        for node in self.lab.nodes_of(region).iter().rev().filter(|name| running.contains(name)) {
            text = self.holdfast(&format!("cluster describe {}", self.session(node, token)?)).await;
            if text.is_ok() {
                break;
            }
        }
        self.lab.describe(&self.binary, &text?)?;
        self.lab.kill(&self.lab.nodes_of(region)).map(drop)
    }

    /// Wipes the data of a region's nodes, and installs the file `authorities` as their `ca.pem`.
    fn wipe(&mut self, region: &str, authorities: &str) -> Result<()> {
        for name in self.lab.nodes_of(region) {
            if self.path(&name, "data").exists() {
                self.lab.node(&name)?.wipe()?;
            }
            fs::copy(self.lab.directory().join(authorities), self.path(&name, "ca.pem"))?;
        }
        Ok(())
    }

    fn backups_of(&self, region: &str) -> String {
        format!("--config nodes/{}/node.toml --identity backup.key", self.lab.nodes_of(region)[0])
    }

    pub async fn replace_region(&mut self, region: &str, restores: bool) -> Result<()> {
        self.wipe(region, "bundle.pem")?;
        if restores {
            self.holdfast(&format!("restore region {}", self.backups_of(region))).await?;
        }
        self.lab.rejoin(&self.lab.nodes_of(region))
    }

    pub async fn restore_tenant(&self, tenant: &str, region: &str, token: &str) -> Result<()> {
        let session = self.session(&self.lab.nodes_of(region)[0], token)?;
        self.holdfast(&format!("restore tenant {tenant} --yes {} {session}", self.backups_of(region))).await.map(drop)
    }

    /// Returns whether a restore was refused because of a wrong clock, or of a full backup that no earlier chain leads to.
    async fn is_rightly_refused(&self, region: &str, error: &anyhow::Error) -> Result<bool> {
        let said = format!("{error:#}");
        if said.contains("a clock was wrong") {
            return Ok(self.had_wrong_clock);
        }
        let Some((before, _)) = said.split_once(" was being taken then") else { return Ok(false) };
        let number: u64 = before.rsplit(' ').next().unwrap_or_default().parse()?;
        let line = format!("backups list --json --config nodes/{}/node.toml", self.lab.nodes_of(region)[0]);
        let listed: Vec<serde_json::Value> = serde_json::from_str(&self.holdfast(&line).await?)?;
        Ok(listed.iter().any(|one| one["number"] == number && one["continues"] == false))
    }

    /// Destroys the cluster, and restores it to a point in time, or else to its last backups. Returns the point in
    /// time, or `None` if it used the last backups.
    pub async fn restore(&mut self, mut at_ms: Option<u64>) -> Result<Option<u64>> {
        let running = self.running();
        self.lab.kill(&running)?;
        let last = running.last().context("no node runs")?;
        let text =
            self.holdfast(&format!("backups describe --config nodes/{last}/node.toml --identity backup.key")).await?;
        self.lab.describe(&self.binary, &text)?;
        self.holdfast("certificates renew . --replace-foreign").await?;
        let first = loop {
            let at = at_ms.map(|at_ms| {
                format!("--accept-gap --at {}", model::Value::Time(at_ms.cast_signed()).to_text_json()).replace('"', "")
            });
            let mut restored = Vec::new();
            let mut has_gap = false;
            for region in self.lab.description().regions.clone() {
                self.wipe(&region.name, "ca.pem")?;
                let line =
                    format!("restore region {} {}", self.backups_of(&region.name), at.as_deref().unwrap_or_default());
                let said = match self.holdfast(&line).await {
                    Err(error) if self.is_rightly_refused(&region.name, &error).await? => {
                        has_gap = true;
                        break;
                    }
                    said => said?,
                };
                let entries =
                    said.split_once(", entries ").and_then(|(_, rest)| rest.split('.').next()?.parse::<u64>().ok());
                has_gap |= said.contains("have a gap");
                restored.push((entries, region.nodes[0].name.clone()));
            }
            // The model cannot know which writes a gap has lost, so after a gap the last backups are restored instead.
            if at_ms.take_if(|_| has_gap).is_none() {
                break restored.into_iter().max().context("there is no region")?.1;
            }
        };
        for name in self.names() {
            self.lab.node(&name)?.start(if name == first { Birth::Again } else { Birth::Rejoin })?;
        }
        self.lab.ready(super::nemesis::BACK_WITHIN).await.map(|()| at_ms)
    }
}
