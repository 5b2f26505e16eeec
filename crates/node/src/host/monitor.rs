//! Logs changes that matter to the operator, one line each: leaders of groups, nodes and regions that stop or resume to
//! answer, and a disk that is nearly full.

use consensus::Group;
use model::{GroupId, NodeId, RegionId};
use replica::Node;
use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;
use store::replication::links::Links;
use tokio::time::Instant;

/// The interval between checks.
const LOOK_EVERY: Duration = Duration::from_millis(600);
/// The time without a heartbeat after which a member counts as silent. Heartbeats come several times a second.
const QUIET_AFTER: Duration = Duration::from_millis(1_500);
/// The duration of a silence before it is logged. It is longer than a busy moment or an election.
const SILENT_AFTER: Duration = Duration::from_secs(4);
/// The interval between checks of the disk.
const DISK_EVERY: Duration = Duration::from_secs(60);
/// The share of free disk space, in percent, below which a warning is logged.
const FREE_PERCENT_MIN: u64 = 10;

/// Watches groups, nodes, regions and the disk until the node stops.
pub(crate) async fn run(node: Arc<Node>, links: Arc<Links>, data: PathBuf) {
    let mut groups: Vec<Led> = node
        .data
        .values()
        .map(|data| data.group.clone())
        .chain([node.control.group.clone()])
        .map(|group| Led { name: group.id().name(), group, leads: None, lost: None, is_told: false })
        .collect();
    let (mut nodes, mut regions) = (Silence::default(), Silence::default());
    let (mut looked, mut is_full) = (None::<Instant>, false);
    // The counters start at 0, because a first value of 1 would not show as an increase.
    groups.iter().for_each(|led| node.metrics.leader_changes.with_label_values(&[&led.name]).inc_by(0));
    loop {
        groups.iter_mut().for_each(|led| led.look(&node));
        // The leader of the home group sees the nodes of its region. The leader of the control group sees all others.
        for led in groups.iter().filter(|led| [node.cluster.home(), GroupId::CONTROL].contains(&led.group.id())) {
            let is_near = |id: &NodeId| node.region.nodes.iter().any(|near| near.id == *id);
            let is_judged = |id: &NodeId| is_near(id) == (led.group.id() != GroupId::CONTROL);
            nodes.look(led.silent(&node), is_judged, |id| node.node_name(*id), "node");
        }
        regions.look(silent_regions(&links), |_| true, |id| node.region_name(*id), "region");
        if looked.is_none_or(|looked| looked.elapsed() >= DISK_EVERY) {
            looked = Some(Instant::now());
            if let Ok(disk) = rustix::fs::statvfs(&data) {
                let was_full = std::mem::replace(&mut is_full, disk.f_bavail * 100 < disk.f_blocks * FREE_PERCENT_MIN);
                if is_full && !was_full {
                    let free_mb = disk.f_bavail.saturating_mul(disk.f_frsize) >> 20;
                    tracing::warn!(data = %data.display(), free_mb, "disk nearly full: a full disk stops this node");
                }
            }
        }
        tokio::time::sleep(node.world.until_beat(LOOK_EVERY)).await;
    }
}

/// The leadership of a group at the last check.
struct Led {
    name: String,
    group: Group,
    /// The term in which this node leads the group, and when it was first seen to lead.
    leads: Option<(u64, Instant)>,
    /// The time since which the group has no leader.
    lost: Option<Instant>,
    is_told: bool,
}

impl Led {
    fn look(&mut self, node: &Node) {
        let status = self.group.status();
        if !self.group.is_leader() {
            self.leads = None;
        } else if self.leads.is_none_or(|(term, _)| term != status.term) {
            self.leads = Some((status.term, Instant::now()));
            node.metrics.leader_changes.with_label_values(&[&self.name]).inc();
            tracing::info!(group = self.name, term = status.term, "this node leads the group");
        }
        if !status.is_led {
            let lost = *self.lost.get_or_insert_with(Instant::now);
            if !self.is_told && lost.elapsed() >= SILENT_AFTER {
                self.is_told = true;
                tracing::warn!(group = self.name, "the group has no leader with a majority");
            }
            return;
        }
        if let Some(lost) = self.lost.take()
            && std::mem::take(&mut self.is_told)
        {
            let leader = status.leader.map(|id| node.node_name(id));
            tracing::info!(group = self.name, leader, after = ?lost.elapsed(), "the group has a leader again");
        }
    }

    /// Returns the members that do not answer this node as their leader, or `None` if it does not lead.
    fn silent(&self, node: &Node) -> Option<BTreeSet<NodeId>> {
        let (_, since) = self.leads?;
        let status = self.group.status();
        let members = status.voters.union(&status.learners).filter(|id| **id != node.local.id);
        // A member that has never answered is silent for as long as this node leads.
        let quiet = |id: &NodeId| status.heard_ms.get(id).map_or(since.elapsed(), |ms| Duration::from_millis(*ms));
        Some(members.filter(|id| quiet(id) >= QUIET_AFTER).copied().collect())
    }
}

/// Returns the regions to which no link is connected, or `None` if this node leads no group with links.
fn silent_regions(links: &Links) -> Option<BTreeSet<RegionId>> {
    let links = links.views.lock();
    let mut connected: BTreeMap<RegionId, bool> = BTreeMap::new();
    for ((_, region), link) in links.iter() {
        *connected.entry(*region).or_default() |= link.connected;
    }
    (!connected.is_empty()).then(|| connected.into_iter().filter(|(_, is)| !is).map(|(region, _)| region).collect())
}

/// The nodes or regions that do not respond, each with the start of its silence and whether it was logged.
struct Silence<T> {
    since: BTreeMap<T, (Instant, bool)>,
}

impl<T> Default for Silence<T> {
    fn default() -> Self {
        Self { since: BTreeMap::new() }
    }
}

impl<T: Ord + Copy> Silence<T> {
    /// Compares the silent ones with those of the last check, among those that this node judges. Logs changes.
    fn look(
        &mut self,
        silent: Option<BTreeSet<T>>,
        is_judged: impl Fn(&T) -> bool,
        name: impl Fn(&T) -> String,
        what: &str,
    ) {
        let Some(silent) = silent else {
            // Another node watches them from now on.
            self.since.retain(|id, _| !is_judged(id));
            return;
        };
        for id in silent.iter().filter(|id| is_judged(id)) {
            let (since, is_told) = self.since.entry(*id).or_insert((Instant::now(), false));
            if !*is_told && since.elapsed() >= SILENT_AFTER {
                *is_told = true;
                tracing::warn!(name = name(id), "the {what} does not respond");
            }
        }
        let back: Vec<T> = self.since.keys().filter(|id| is_judged(id) && !silent.contains(id)).copied().collect();
        for id in back {
            if let Some((since, true)) = self.since.remove(&id) {
                tracing::info!(name = name(&id), after = ?since.elapsed(), "the {what} responds again");
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_silence_is_told_once_it_lasts_and_ends_with_an_answer() {
        let mut silence = Silence::default();
        let mut look = |silent: Option<&[u64]>| {
            silence.look(silent.map(|ids| ids.iter().copied().collect()), |_| true, u64::to_string, "node");
            silence.since.iter().map(|(id, (_, is_told))| (*id, *is_told)).collect::<Vec<_>>()
        };
        assert_eq!(look(Some(&[1, 2])), [(1, false), (2, false)]);
        tokio::time::advance(Duration::from_secs(1)).await;
        assert_eq!(look(Some(&[1])), [(1, false)], "a busy moment is not told");
        tokio::time::advance(SILENT_AFTER).await;
        assert_eq!(look(Some(&[1])), [(1, true)]);
        assert_eq!(look(Some(&[])), []);
        look(Some(&[1]));
        assert_eq!(look(None), [], "who leads now sees it");
    }
}
