//! Provisions machines and injects faults and hazards for the reference workload while it changes the topology.

use super::endpoints::name;
use super::site::Site;
use crate::network::Cut;
use anyhow::{Context as _, Result};
use reference::topology::{AllowedFaults, Hazard, MachineProvider, region_name};
use reference::{Cluster as _, Node, Random};
use std::fs;
use std::path::PathBuf;
use tokio::sync::Mutex;

/// The limit of faults during one change of the topology.
const STRIKES: u32 = 2;

pub struct Fleet(pub Mutex<State>);

pub struct State {
    pub site: Site,
    strikes: u32,
    cuts: Vec<Cut>,
    slow: Option<Cut>,
    /// The paths and contents of blobs that were removed temporarily.
    hidden: Vec<(PathBuf, Vec<u8>)>,
}

fn text(result: Result<()>) -> Result<(), String> {
    result.map_err(|error| format!("{error:#}"))
}

impl Fleet {
    pub fn new(site: Site) -> Self {
        Self(Mutex::new(State { site, strikes: 0, cuts: Vec::new(), slow: None, hidden: Vec::new() }))
    }

    /// Kills, pauses and cuts off nodes while faults are allowed. Returns only after an error.
    pub async fn disturb(&self, mut random: Random) -> Result<()> {
        loop {
            tokio::time::sleep(random.millis(100, 2_500)).await;
            let mut state = self.0.lock().await;
            let Some(node) = random.pick(&state.site.running()).cloned().filter(|_| state.strikes > 0) else {
                continue;
            };
            state.strikes -= 1;
            let fault = random.below(4);
            let time = tokio::time::sleep(random.millis(0, 2_000));
            let names = [node];
            state
                .site
                .endpoints
                .log(&format!("{names:?} is {}", ["paused", "cut off", "killed", "killed"][fault as usize]));
            let _cut = (fault == 1).then(|| state.isolate(&names)).transpose()?;
            let lab = &mut state.site.lab;
            match fault {
                0 => {
                    lab.node(&names[0])?.pause()?;
                    time.await;
                    lab.node(&names[0])?.resume()?;
                }
                1 => time.await,
                _ => {
                    lab.kill(&names)?;
                    time.await;
                    lab.restart(&names)?;
                }
            }
        }
    }
}

impl State {
    fn isolate(&self, names: &[String]) -> Result<Option<Cut>> {
        let ports = |is_inside: bool| -> Vec<u16> {
            let nodes = self.site.lab.description().nodes().filter(|(_, node)| names.contains(&node.name) == is_inside);
            nodes.map(|(_, node)| node.link.port).collect()
        };
        (!ports(false).is_empty()).then(|| Cut::between(&ports(true), &ports(false), true)).transpose()
    }

    /// Removes blobs from all nodes until the hazards are cleared. With `last`, affects only blobs that this node has,
    /// and only its copies come back.
    fn hide(&mut self, ids: &[String], last: Option<&str>) -> Result<()> {
        for id in ids {
            let file = |node: &str| {
                let mut files = fs::read_dir(self.site.path(node, "data/recordings").join(&id[..2])).ok()?.flatten();
                files.find(|file| file.file_name().to_string_lossy().contains(id)).map(|file| file.path())
            };
            if last.is_some_and(|node| file(node).is_none()) {
                continue;
            }
            for (path, node) in self.site.names().iter().filter_map(|node| Some((file(node)?, node))) {
                // A node may just have handed it over.
                let Ok(bytes) = fs::read(&path) else { continue };
                fs::remove_file(&path)?;
                self.hidden.extend(last.is_none_or(|last| last == node).then_some((path, bytes)));
            }
        }
        Ok(())
    }

    fn slow_down(&mut self, node: String) -> Result<()> {
        let (_, described) = self.site.lab.description().node_by_name(&node).context("the node is not described")?;
        self.slow = Some(Cut::beyond_rate(described.link.port)?);
        if self.site.running().contains(&node) { Ok(()) } else { self.site.lab.restart(&[node]) }
    }
}

#[async_trait::async_trait]
impl MachineProvider for Fleet {
    async fn provision(&self, node: Node, token: &str) -> Result<(), String> {
        text(self.0.lock().await.site.join(&name(node), token).await)
    }

    async fn destroy(&self, nodes: &[Node]) {
        let site = &mut self.0.lock().await.site;
        let mut doomed = site.running();
        doomed.retain(|one| nodes.iter().any(|node| name(*node) == *one));
        site.lab.kill(&doomed).expect("running child processes can be killed");
    }

    async fn allow_faults(&self, faults: AllowedFaults) {
        let mut state = self.0.lock().await;
        state.cuts.clear();
        state.strikes = if faults == AllowedFaults::Any { STRIKES } else { 0 };
        for region in
            state.site.lab.description().regions.clone().iter().filter(|_| faults == AllowedFaults::RegionsCutOff)
        {
            let cut = state.isolate(&state.site.lab.nodes_of(&region.name)).expect("this machine can cut links");
            state.cuts.extend(cut);
        }
    }

    async fn inject_hazard(&self, hazard: Hazard) -> Result<(), String> {
        let mut state = self.0.lock().await;
        text(match hazard {
            Hazard::Unreadable(files) => state.hide(&files, None),
            Hazard::LastCopies(files, node) => state.hide(&files, Some(&name(node))),
            Hazard::NodeStopped(node) => state.site.lab.kill(&[name(node)]).map(drop),
            Hazard::HiddenFromLeader(_) => Err(anyhow::anyhow!("only the simulator cuts single links")),
            Hazard::FullDisk(_) => Err(anyhow::anyhow!("only the simulator gives each node a disk")),
            Hazard::SlowLink(node) => state.slow_down(name(node)),
            Hazard::SinkDown => state.site.collector.fail().await,
        })
    }

    async fn clear_hazards(&self) -> Result<(), String> {
        let mut state = self.0.lock().await;
        state.slow = None;
        for (path, bytes) in std::mem::take(&mut state.hidden) {
            // The folder of a removed node is gone.
            let whole = state.site.lab.directory().join("unhidden");
            let _ = fs::write(&whole, bytes).and_then(|()| fs::rename(&whole, path));
        }
        text(state.site.collector.recover().await)
    }

    async fn lose_region(
        &self,
        region: usize,
        restores: bool,
        token: &str,
        on_loss: &(dyn Fn() + Sync),
    ) -> Result<(), String> {
        let site = &mut self.0.lock().await.site;
        let region = region_name(region);
        text(site.stop_region(&region, token).await)?;
        on_loss();
        text(site.replace_region(&region, restores).await)
    }

    async fn restore_tenant(&self, tenant: &str, region: usize, token: &str) -> Option<Result<(), String>> {
        Some(text(self.0.lock().await.site.restore_tenant(tenant, &region_name(region), token).await))
    }
}
