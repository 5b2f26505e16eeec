//! The faults of one seed. Kills, pauses and cuts overlap; disks are lost in a cluster that is healthy otherwise.

use crate::cluster::Lab;
use crate::network::Cut;
use anyhow::{Context as _, Result};
use reference::{Cluster, Random, Workload};
use std::collections::BTreeMap;
use std::time::{Duration, Instant};

/// The largest error of a wall clock, after drifting for some minutes.
pub const SKEW_MAX: Duration = Duration::from_millis(1_500);
/// The time that nodes have to become ready once all faults have ended.
pub const BACK_WITHIN: Duration = Duration::from_secs(120);

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Fault {
    KillNode,
    KillRegion,
    Pause,
    CutNode,
    CutRegion,
    LostDisk,
    LostRegion,
    /// Each wall clock begins wrong, and runs fast or slow.
    Drift,
}

/// Every fault, with the percentage of seeds that have it.
const ALL: [(Fault, u64); 8] = [
    (Fault::KillNode, 60),
    (Fault::KillRegion, 40),
    (Fault::Pause, 50),
    (Fault::CutNode, 30),
    (Fault::CutRegion, 70),
    (Fault::LostDisk, 30),
    (Fault::LostRegion, 25),
    (Fault::Drift, 40),
];

/// The faults of one seed.
pub struct Nemesis {
    random: Random,
    faults: Vec<Fault>,
    /// The nodes of each region, with the ports of their links.
    regions: Vec<Vec<(String, u16)>>,
    /// For each node that is down: whether it was killed rather than paused, and when it comes back.
    away: BTreeMap<String, (bool, Instant)>,
    cut: Option<(Cut, Instant)>,
    counts: BTreeMap<Fault, u64>,
}

/// Returns the environment of a process whose wall clock is wrong, in the notation of libfaketime.
pub fn wrong_clock(error: String) -> Result<Vec<(&'static str, String)>> {
    let folders = std::fs::read_dir("/usr/lib")?.flatten();
    let mut libraries = folders.map(|folder| folder.path().join("faketime/libfaketimeMT.so.1"));
    let library = libraries.find(|one| one.exists()).context("cannot fake clocks: install the package libfaketime")?;
    Ok(vec![
        ("LD_PRELOAD", library.display().to_string()),
        ("FAKETIME", error),
        ("FAKETIME_DONT_FAKE_MONOTONIC", "1".into()),
        ("NO_FAKE_STAT", "1".into()),
    ])
}

impl Nemesis {
    /// Chooses the faults, and sets the clocks of nodes that have not started yet.
    pub fn new(seed: u64, lab: &mut Lab) -> Result<Self> {
        let mut random = Random::new(seed, 0x4e3e);
        let faults = ALL.into_iter().filter(|(_, percent)| random.chance(*percent)).map(|(fault, _)| fault).collect();
        let regions = lab.description().regions.iter();
        let regions =
            regions.map(|region| region.nodes.iter().map(|node| (node.name.clone(), node.link.port)).collect());
        let regions = regions.collect();
        let mut nemesis = Self { random, faults, regions, away: BTreeMap::new(), cut: None, counts: BTreeMap::new() };
        if nemesis.faults.pop_if(|last| *last == Fault::Drift).is_some() {
            for node in nemesis.nodes() {
                let [off, gain] = [400.0, 3.0].map(|most| (nemesis.random.below(2_001) as f64 - 1e3) * most / 1e6);
                lab.node(&node)?.environment = wrong_clock(format!("{off:+.3} x{:.5}", 1.0 + gain))?;
                *nemesis.counts.entry(Fault::Drift).or_default() += 1;
            }
        }
        Ok(nemesis)
    }

    /// Injects nothing from now on.
    pub fn rest(&mut self) {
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
    pub async fn step(&mut self, lab: &mut Lab, workload: &Workload, notes: &dyn Cluster) -> Result<()> {
        tokio::time::sleep(self.random.millis(500, 3_500)).await;
        self.end(lab, |until| until <= Instant::now())?;
        lab.check()?;
        let Some(fault) = self.random.pick(&self.faults).copied() else { return Ok(()) };
        let region = self.random.index(self.regions.len());
        let mut hit = self.regions[region].clone();
        if matches!(fault, Fault::KillNode | Fault::Pause | Fault::CutNode | Fault::LostDisk) {
            hit = vec![hit.swap_remove(self.random.index(hit.len()))];
        }
        let names: Vec<String> = hit.iter().map(|(name, _)| name.clone()).collect();
        let time = self.random.millis(200, if fault == Fault::CutRegion { 12_000 } else { 4_000 });
        match fault {
            Fault::CutNode | Fault::CutRegion if self.cut.is_none() => {
                self.cut = Some((self.isolate(&hit)?, Instant::now() + time));
            }
            Fault::KillNode | Fault::KillRegion | Fault::Pause
                if names.iter().all(|name| !self.away.contains_key(name)) =>
            {
                match fault {
                    Fault::Pause => lab.node(&names[0])?.pause()?,
                    _ => drop(lab.kill(&names)?),
                }
                self.away
                    .extend(names.iter().map(|name| (name.clone(), (fault != Fault::Pause, Instant::now() + time))));
            }
            Fault::LostDisk | Fault::LostRegion => {
                self.faults.retain(|other| *other != fault);
                self.heal(lab).await?;
                // The cut gives the victims changes that no other region has.
                let cut = self.isolate(&hit)?;
                tokio::time::sleep(time / 8).await;
                lab.kill(&names)?;
                if hit.len() == self.regions[region].len() {
                    workload.lose_region(region);
                }
                drop(cut);
                notes.log(&format!("{names:?} lose their disks"));
                names.iter().try_for_each(|name| lab.node(name)?.wipe())?;
                lab.rejoin(&names)?;
                lab.ready(BACK_WITHIN).await?;
            }
            _ => return Ok(()),
        }
        notes.log(&format!("{fault:?} {names:?} {time:.1?}"));
        *self.counts.entry(fault).or_default() += 1;
        Ok(())
    }

    fn isolate(&mut self, nodes: &[(String, u16)]) -> Result<Cut> {
        let ports = self.regions.iter().flatten().map(|(_, port)| *port);
        let (inside, outside): (Vec<u16>, Vec<u16>) = ports.partition(|port| nodes.iter().any(|(_, of)| of == port));
        Cut::between(&outside, &inside, self.random.chance(70))
    }

    fn end(&mut self, lab: &mut Lab, is_due: impl Fn(Instant) -> bool) -> Result<()> {
        self.cut.take_if(|(_, until)| is_due(*until));
        for (name, (is_killed, _)) in self.away.extract_if(.., |_, (_, until)| is_due(*until)) {
            if is_killed { lab.restart(&[name])? } else { lab.node(&name)?.resume()? }
        }
        Ok(())
    }

    /// Ends all faults, and waits until every node is ready.
    pub async fn heal(&mut self, lab: &mut Lab) -> Result<()> {
        self.end(lab, |_| true)?;
        lab.ready(BACK_WITHIN).await
    }
}
