//! Provisions machines and injects faults and hazards for the reference workload while it changes the topology.

use super::deployment::Deployment;
use super::endpoints::node_name;
use crate::network::LinkCut;
use anyhow::{Context as _, Result};
use reference::topology::{AllowedFaults, Hazard, MachineProvider, region_name};
use reference::{Cluster as _, Node, Random};
use std::fs;
use std::path::PathBuf;
use tokio::sync::Mutex;

/// The limit of faults during one change of the topology.
const FAULTS_MAX: u32 = 2;

pub struct Fleet(pub Mutex<FleetState>);

pub struct FleetState {
    pub deployment: Deployment,
    faults_left: u32,
    cuts: Vec<LinkCut>,
    rate_limit: Option<LinkCut>,
    /// The paths and contents of blobs that were removed temporarily.
    hidden_files: Vec<(PathBuf, Vec<u8>)>,
}

fn stringify_error(result: Result<()>) -> Result<(), String> {
    result.map_err(|error| format!("{error:#}"))
}

impl Fleet {
    pub fn new(deployment: Deployment) -> Self {
        Self(Mutex::new(FleetState {
            deployment,
            faults_left: 0,
            cuts: Vec::new(),
            rate_limit: None,
            hidden_files: Vec::new(),
        }))
    }

    /// Kills, pauses and cuts off nodes while faults are allowed. Returns only after an error.
    pub async fn inject_faults(&self, mut random: Random) -> Result<()> {
        loop {
            tokio::time::sleep(random.millis(100, 2_500)).await;
            let mut state = self.0.lock().await;
            let Some(node) = random.pick(&state.deployment.running_nodes()).cloned().filter(|_| state.faults_left > 0)
            else {
                continue;
            };
            state.faults_left -= 1;
            let fault = random.below(4);
            let delay = tokio::time::sleep(random.millis(0, 2_000));
            let names = [node];
            state
                .deployment
                .endpoints
                .log(&format!("{names:?} is {}", ["paused", "cut off", "killed", "killed"][fault as usize]));
            let _cut = (fault == 1).then(|| state.isolate(&names)).transpose()?;
            let cluster = &mut state.deployment.cluster;
            match fault {
                0 => {
                    cluster.node(&names[0])?.pause()?;
                    delay.await;
                    cluster.node(&names[0])?.resume()?;
                }
                1 => delay.await,
                _ => {
                    cluster.kill(&names)?;
                    delay.await;
                    cluster.restart(&names)?;
                }
            }
        }
    }
}

impl FleetState {
    fn isolate(&self, names: &[String]) -> Result<Option<LinkCut>> {
        let ports = |is_inside: bool| -> Vec<u16> {
            let nodes = self
                .deployment
                .cluster
                .description()
                .nodes()
                .filter(|(_, node)| names.contains(&node.name) == is_inside);
            nodes.map(|(_, node)| node.link.port).collect()
        };
        (!ports(false).is_empty()).then(|| LinkCut::between(&ports(true), &ports(false), true)).transpose()
    }

    /// Removes blobs from all nodes until the hazards are cleared. With `last_holder`, affects only blobs that this node has,
    /// and only its copies come back.
    fn hide_blobs(&mut self, ids: &[String], last_holder: Option<&str>) -> Result<()> {
        for id in ids {
            let blob_path = |node: &str| {
                let mut files =
                    fs::read_dir(self.deployment.node_path(node, "data/recordings").join(&id[..2])).ok()?.flatten();
                files
                    .find(|blob_path| blob_path.file_name().to_string_lossy().contains(id))
                    .map(|blob_path| blob_path.path())
            };
            if last_holder.is_some_and(|node| blob_path(node).is_none()) {
                continue;
            }
            for (path, node) in self.deployment.node_names().iter().filter_map(|node| Some((blob_path(node)?, node))) {
                // The node may just have handed the blob over to another node.
                let Ok(bytes) = fs::read(&path) else { continue };
                fs::remove_file(&path)?;
                self.hidden_files
                    .extend(last_holder.is_none_or(|last_holder| last_holder == node).then_some((path, bytes)));
            }
        }
        Ok(())
    }

    fn throttle_link(&mut self, node: String) -> Result<()> {
        let (_, description) =
            self.deployment.cluster.description().node_by_name(&node).context("the node is not described")?;
        self.rate_limit = Some(LinkCut::rate_limit(description.link.port)?);
        if self.deployment.running_nodes().contains(&node) { Ok(()) } else { self.deployment.cluster.restart(&[node]) }
    }
}

#[async_trait::async_trait]
impl MachineProvider for Fleet {
    async fn provision(&self, node: Node, token: &str) -> Result<(), String> {
        stringify_error(self.0.lock().await.deployment.join(&node_name(node), token).await)
    }

    async fn destroy(&self, nodes: &[Node]) {
        let deployment = &mut self.0.lock().await.deployment;
        let mut victims = deployment.running_nodes();
        victims.retain(|running| nodes.iter().any(|node| node_name(*node) == *running));
        deployment.cluster.kill(&victims).expect("running child processes can be killed");
    }

    async fn allow_faults(&self, faults: AllowedFaults) {
        let mut state = self.0.lock().await;
        state.cuts.clear();
        state.faults_left = if faults == AllowedFaults::Any { FAULTS_MAX } else { 0 };
        for region in state
            .deployment
            .cluster
            .description()
            .regions
            .clone()
            .iter()
            .filter(|_| faults == AllowedFaults::RegionsCutOff)
        {
            let cut = state
                .isolate(&state.deployment.cluster.nodes_in_region(&region.name))
                .expect("this machine can cut links");
            state.cuts.extend(cut);
        }
    }

    async fn inject_hazard(&self, hazard: Hazard) -> Result<(), String> {
        let mut state = self.0.lock().await;
        stringify_error(match hazard {
            Hazard::Unreadable(files) => state.hide_blobs(&files, None),
            Hazard::LastCopies(files, node) => state.hide_blobs(&files, Some(&node_name(node))),
            Hazard::NodeStopped(node) => state.deployment.cluster.kill(&[node_name(node)]).map(drop),
            Hazard::HiddenFromLeader(_) => Err(anyhow::anyhow!("only the simulator cuts single links")),
            Hazard::FullDisk(_) => Err(anyhow::anyhow!("only the simulator gives each node a disk")),
            Hazard::SlowLink(node) => state.throttle_link(node_name(node)),
            Hazard::SinkDown => state.deployment.collector.go_down().await,
        })
    }

    async fn clear_hazards(&self) -> Result<(), String> {
        let mut state = self.0.lock().await;
        state.rate_limit = None;
        for (path, bytes) in std::mem::take(&mut state.hidden_files) {
            // The folder of a removed node is gone.
            let temporary_path = state.deployment.cluster.directory().join("unhidden");
            let _ = fs::write(&temporary_path, bytes).and_then(|()| fs::rename(&temporary_path, path));
        }
        stringify_error(state.deployment.collector.recover().await)
    }

    async fn lose_region(
        &self,
        region: usize,
        from_backup: bool,
        token: &str,
        on_loss: &(dyn Fn() + Sync),
    ) -> Result<(), String> {
        let deployment = &mut self.0.lock().await.deployment;
        let region = region_name(region);
        stringify_error(deployment.stop_region(&region, token).await)?;
        on_loss();
        stringify_error(deployment.replace_region(&region, from_backup).await)
    }

    async fn restore_tenant(&self, tenant: &str, region: usize, token: &str) -> Option<Result<(), String>> {
        Some(stringify_error(self.0.lock().await.deployment.restore_tenant(tenant, &region_name(region), token).await))
    }
}
