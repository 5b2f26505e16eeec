//! The faults of one seed. Kills, pauses and cuts overlap; disks are lost in a cluster that is healthy otherwise.

use crate::cluster::LocalCluster;
use crate::network::LinkCut;
use anyhow::{Context as _, Result};
use reference::{Cluster, Random, Workload};
use std::collections::BTreeMap;
use std::time::{Duration, Instant};

/// The largest error of a wall clock, after drifting for some minutes.
pub const SKEW_MAX: Duration = Duration::from_millis(1_500);
/// The time that nodes have to become ready once all faults have ended.
pub const RECOVERY_TIMEOUT: Duration = Duration::from_secs(120);

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum NemesisFault {
    KillNode,
    KillRegion,
    Pause,
    CutNode,
    CutRegion,
    LostDisk,
    LostRegion,
    /// Each wall clock begins wrong, and runs fast or slow.
    ClockDrift,
}

/// Every fault, with the percentage of seeds that have it.
const FAULT_PERCENTAGES: [(NemesisFault, u64); 8] = [
    (NemesisFault::KillNode, 60),
    (NemesisFault::KillRegion, 40),
    (NemesisFault::Pause, 50),
    (NemesisFault::CutNode, 30),
    (NemesisFault::CutRegion, 70),
    (NemesisFault::LostDisk, 30),
    (NemesisFault::LostRegion, 25),
    (NemesisFault::ClockDrift, 40),
];

/// The faults of one seed.
pub struct Nemesis {
    random: Random,
    faults: Vec<NemesisFault>,
    /// The nodes of each region, with the ports of their links.
    regions: Vec<Vec<(String, u16)>>,
    /// For each node that is down: whether it was killed rather than paused, and when it comes back.
    down_nodes: BTreeMap<String, (bool, Instant)>,
    cut: Option<(LinkCut, Instant)>,
    counts: BTreeMap<NemesisFault, u64>,
}

/// Returns the environment of a process whose wall clock is wrong, in the notation of libfaketime.
pub fn faketime_environment(offset: String) -> Result<Vec<(&'static str, String)>> {
    let folders = std::fs::read_dir("/usr/lib")?.flatten();
    let mut libraries = folders.map(|folder| folder.path().join("faketime/libfaketimeMT.so.1"));
    let library =
        libraries.find(|path| path.exists()).context("cannot fake clocks: install the package libfaketime")?;
    Ok(vec![
        ("LD_PRELOAD", library.display().to_string()),
        ("FAKETIME", offset),
        ("FAKETIME_DONT_FAKE_MONOTONIC", "1".into()),
        ("NO_FAKE_STAT", "1".into()),
    ])
}

impl Nemesis {
    /// Chooses the faults, and sets the clocks of nodes that have not started yet.
    pub fn new(seed: u64, cluster: &mut LocalCluster) -> Result<Self> {
        let mut random = Random::new(seed, 0x4e3e);
        let faults = FAULT_PERCENTAGES
            .into_iter()
            .filter(|(_, percent)| random.chance(*percent))
            .map(|(fault, _)| fault)
            .collect();
        let regions = cluster.description().regions.iter();
        let regions =
            regions.map(|region| region.nodes.iter().map(|node| (node.name.clone(), node.link.port)).collect());
        let regions = regions.collect();
        let mut nemesis =
            Self { random, faults, regions, down_nodes: BTreeMap::new(), cut: None, counts: BTreeMap::new() };
        if nemesis.faults.pop_if(|last| *last == NemesisFault::ClockDrift).is_some() {
            for node in nemesis.nodes() {
                let [offset_s, drift] = [400.0, 3.0].map(|max| (nemesis.random.below(2_001) as f64 - 1e3) * max / 1e6);
                cluster.node(&node)?.environment = faketime_environment(format!("{offset_s:+.3} x{:.5}", 1.0 + drift))?;
                *nemesis.counts.entry(NemesisFault::ClockDrift).or_default() += 1;
            }
        }
        Ok(nemesis)
    }

    /// Injects nothing from now on.
    pub fn disable_faults(&mut self) {
        self.faults.clear();
    }

    /// Returns the names of all nodes.
    pub fn nodes(&self) -> Vec<String> {
        self.regions.iter().flatten().map(|(name, _)| name.clone()).collect()
    }

    /// Lists the faults that were injected.
    pub fn describe(&self) -> String {
        format!("faults {:?}", self.counts)
    }

    /// Waits for a random time, ends the faults that are due, and injects one.
    pub async fn step(&mut self, cluster: &mut LocalCluster, workload: &Workload, logger: &dyn Cluster) -> Result<()> {
        tokio::time::sleep(self.random.millis(500, 3_500)).await;
        self.end_due_faults(cluster, |until| until <= Instant::now())?;
        cluster.check_no_exits()?;
        let Some(fault) = self.random.pick(&self.faults).copied() else { return Ok(()) };
        let region = self.random.index(self.regions.len());
        let mut victims = self.regions[region].clone();
        if matches!(
            fault,
            NemesisFault::KillNode | NemesisFault::Pause | NemesisFault::CutNode | NemesisFault::LostDisk
        ) {
            victims = vec![victims.swap_remove(self.random.index(victims.len()))];
        }
        let names: Vec<String> = victims.iter().map(|(name, _)| name.clone()).collect();
        let duration = self.random.millis(200, if fault == NemesisFault::CutRegion { 12_000 } else { 4_000 });
        match fault {
            NemesisFault::CutNode | NemesisFault::CutRegion if self.cut.is_none() => {
                self.cut = Some((self.isolate(&victims)?, Instant::now() + duration));
            }
            NemesisFault::KillNode | NemesisFault::KillRegion | NemesisFault::Pause
                if names.iter().all(|name| !self.down_nodes.contains_key(name)) =>
            {
                match fault {
                    NemesisFault::Pause => cluster.node(&names[0])?.pause()?,
                    _ => drop(cluster.kill(&names)?),
                }
                self.down_nodes.extend(
                    names.iter().map(|name| (name.clone(), (fault != NemesisFault::Pause, Instant::now() + duration))),
                );
            }
            NemesisFault::LostDisk | NemesisFault::LostRegion => {
                self.faults.retain(|other| *other != fault);
                self.heal(cluster).await?;
                // The cut gives the victims changes that no other region has.
                let cut = self.isolate(&victims)?;
                tokio::time::sleep(duration / 8).await;
                cluster.kill(&names)?;
                if victims.len() == self.regions[region].len() {
                    workload.lose_region(region);
                }
                drop(cut);
                logger.log(&format!("{names:?} lose their disks"));
                names.iter().try_for_each(|name| cluster.node(name)?.wipe())?;
                cluster.rejoin(&names)?;
                cluster.wait_until_ready(RECOVERY_TIMEOUT).await?;
            }
            _ => return Ok(()),
        }
        logger.log(&format!("{fault:?} {names:?} {duration:.1?}"));
        *self.counts.entry(fault).or_default() += 1;
        Ok(())
    }

    fn isolate(&mut self, nodes: &[(String, u16)]) -> Result<LinkCut> {
        let ports = self.regions.iter().flatten().map(|(_, port)| *port);
        let (inside, outside): (Vec<u16>, Vec<u16>) =
            ports.partition(|port| nodes.iter().any(|(_, node_port)| node_port == port));
        LinkCut::between(&outside, &inside, self.random.chance(70))
    }

    fn end_due_faults(&mut self, cluster: &mut LocalCluster, is_due: impl Fn(Instant) -> bool) -> Result<()> {
        self.cut.take_if(|(_, until)| is_due(*until));
        for (name, (is_killed, _)) in self.down_nodes.extract_if(.., |_, (_, until)| is_due(*until)) {
            if is_killed { cluster.restart(&[name])? } else { cluster.node(&name)?.resume()? }
        }
        Ok(())
    }

    /// Ends all faults, and waits until every node is ready.
    pub async fn heal(&mut self, cluster: &mut LocalCluster) -> Result<()> {
        self.end_due_faults(cluster, |_| true)?;
        cluster.wait_until_ready(RECOVERY_TIMEOUT).await
    }
}
