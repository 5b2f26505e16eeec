//! Logs changes that matter to the operator: leaders, nodes or regions that stop or resume responding, and a full disk.

use consensus::RaftGroup;
use model::{GroupId, NodeId, RegionId};
use replica::Node;
use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;
use store::replication::links::ReplicationLinks;
use tokio::time::Instant;

const POLL_INTERVAL: Duration = Duration::from_millis(600);
/// The time without a heartbeat after which a member counts as silent. Heartbeats come several times a second.
const SILENT_AFTER: Duration = Duration::from_millis(1_500);
/// The duration of a silence before it is logged. It is longer than a load spike or an election.
const LOG_AFTER: Duration = Duration::from_secs(4);
const DISK_INTERVAL: Duration = Duration::from_secs(60);
/// The share of free disk space, in percent, below which a warning is logged.
const FREE_PERCENT_MIN: u64 = 10;

/// Watches groups, nodes, regions and the disk until the node stops.
pub(crate) async fn run(node: Arc<Node>, links: Arc<ReplicationLinks>, data_dir: PathBuf) {
    let mut groups = vec![LeadershipTracker::new(&node, &node.control.group)];
    let mut nodes = SilenceTracker::<NodeId>::default();
    let mut regions = SilenceTracker::<RegionId>::default();
    let mut disk_checked_at = None::<Instant>;
    let mut is_full = false;
    loop {
        groups.extend(
            node.data_groups.values().skip(groups.len() - 1).map(|held| LeadershipTracker::new(&node, &held.group)),
        );
        groups.iter_mut().for_each(|tracker| tracker.check(&node));
        // A node or region that was removed does not respond again.
        let topology = node.topology();
        nodes.since.retain(|id, _| topology.members.contains_key(id));
        regions.since.retain(|id, _| topology.cluster.region(*id).is_some());
        // The leader of the home group sees the nodes of its region. The leader of the control group sees all others.
        for tracker in
            groups.iter().filter(|tracker| [node.home_group_id(), GroupId::CONTROL].contains(&tracker.group.id()))
        {
            let is_local = |id: &NodeId| node.region_nodes().iter().any(|local| local.id == *id);
            let is_watched = |id: &NodeId| is_local(id) == (tracker.group.id() != GroupId::CONTROL);
            nodes.check(tracker.silent_members(&node), is_watched, |id| node.node_name(*id), "node");
        }
        regions.check(silent_regions(&links), |_| true, |id| node.region_name(*id), "region");
        if disk_checked_at.is_none_or(|disk_checked_at| disk_checked_at.elapsed() >= DISK_INTERVAL) {
            disk_checked_at = Some(Instant::now());
            if let Ok(disk) = rustix::fs::statvfs(&data_dir) {
                let was_full = std::mem::replace(&mut is_full, disk.f_bavail * 100 < disk.f_blocks * FREE_PERCENT_MIN);
                if is_full && !was_full {
                    let free_mb = disk.f_bavail.saturating_mul(disk.f_frsize) >> 20;
                    tracing::warn!(data = %data_dir.display(), free_mb, "disk nearly full: a full disk stops this node");
                }
            }
        }
        tokio::time::sleep(node.world.until_next_tick(POLL_INTERVAL)).await;
    }
}

/// The leadership of a group at the last check.
struct LeadershipTracker {
    name: String,
    group: RaftGroup,
    /// The term in which this node leads the group, and when it was first seen to lead.
    leading_since: Option<(u64, Instant)>,
    /// The time since which the group has no leader.
    leaderless_since: Option<Instant>,
    is_logged: bool,
}

impl LeadershipTracker {
    fn new(node: &Node, group: &RaftGroup) -> Self {
        let name = group.id().name();
        // The counter starts at 0, because a first value of 1 would not show as an increase.
        node.metrics.leader_changes.with_label_values(&[&name]).inc_by(0);
        Self { name, group: group.clone(), leading_since: None, leaderless_since: None, is_logged: false }
    }

    fn check(&mut self, node: &Node) {
        let status = self.group.status();
        if !self.group.is_leader() {
            self.leading_since = None;
        } else if self.leading_since.is_none_or(|(term, _)| term != status.term) {
            self.leading_since = Some((status.term, Instant::now()));
            node.metrics.leader_changes.with_label_values(&[&self.name]).inc();
            tracing::info!(group = self.name, term = status.term, "this node leads the group");
        }
        if !node.holds(self.group.id()) {
            self.leaderless_since = None;
            self.is_logged = false;
            return;
        }
        if !status.has_live_leader {
            let since = *self.leaderless_since.get_or_insert_with(Instant::now);
            if !self.is_logged && since.elapsed() >= LOG_AFTER {
                self.is_logged = true;
                tracing::warn!(group = self.name, "the group has no leader with a majority");
            }
            return;
        }
        if let Some(since) = self.leaderless_since.take()
            && std::mem::take(&mut self.is_logged)
        {
            let leader = status.leader.map(|id| node.node_name(id));
            tracing::info!(group = self.name, leader, after = ?since.elapsed(), "the group has a leader again");
        }
    }

    /// Returns the members that do not respond to this node as their leader, or `None` if it does not lead.
    fn silent_members(&self, node: &Node) -> Option<BTreeSet<NodeId>> {
        let (_, since) = self.leading_since?;
        let status = self.group.status();
        let members = status.voters.union(&status.learners).filter(|id| **id != node.local.id);
        // A member that has never responded counts as silent since this node became the leader.
        let silent_for =
            |id: &NodeId| status.ack_age_ms.get(id).map_or(since.elapsed(), |ms| Duration::from_millis(*ms));
        Some(members.filter(|id| silent_for(id) >= SILENT_AFTER).copied().collect())
    }
}

/// Returns the regions to which no link is connected, or `None` if this node leads no group with links.
fn silent_regions(links: &ReplicationLinks) -> Option<BTreeSet<RegionId>> {
    let links = links.views.lock();
    let mut connected: BTreeMap<RegionId, bool> = BTreeMap::new();
    for ((_, region), link) in links.iter() {
        *connected.entry(*region).or_default() |= link.connected;
    }
    (!connected.is_empty())
        .then(|| connected.into_iter().filter(|(_, is_connected)| !is_connected).map(|(region, _)| region).collect())
}

/// The nodes or regions that do not respond, each with the start of its silence and whether it was logged.
struct SilenceTracker<T> {
    since: BTreeMap<T, (Instant, bool)>,
}

impl<T> Default for SilenceTracker<T> {
    fn default() -> Self {
        Self { since: BTreeMap::new() }
    }
}

impl<T: Ord + Copy> SilenceTracker<T> {
    /// Logs which of the ids that `is_watched` selects have stopped or resumed responding. `silent` is `None` if this
    /// node cannot observe them.
    fn check(
        &mut self,
        silent: Option<BTreeSet<T>>,
        is_watched: impl Fn(&T) -> bool,
        name: impl Fn(&T) -> String,
        kind: &str,
    ) {
        let Some(silent) = silent else {
            // Another node watches them from now on.
            self.since.retain(|id, _| !is_watched(id));
            return;
        };
        for id in silent.iter().filter(|id| is_watched(id)) {
            let (since, is_logged) = self.since.entry(*id).or_insert((Instant::now(), false));
            if !*is_logged && since.elapsed() >= LOG_AFTER {
                *is_logged = true;
                tracing::warn!(name = name(id), "the {kind} does not respond");
            }
        }
        let recovered: Vec<T> =
            self.since.keys().filter(|id| is_watched(id) && !silent.contains(id)).copied().collect();
        for id in recovered {
            if let Some((since, true)) = self.since.remove(&id) {
                tracing::info!(name = name(&id), after = ?since.elapsed(), "the {kind} responds again");
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn unresponsive_node_is_logged_only_after_lasting_silence() {
        let mut silence = SilenceTracker::default();
        let mut check = |silent: Option<&[u64]>| {
            silence.check(silent.map(|ids| ids.iter().copied().collect()), |_| true, u64::to_string, "node");
            silence.since.iter().map(|(id, (_, is_logged))| (*id, *is_logged)).collect::<Vec<_>>()
        };
        assert_eq!(check(Some(&[1, 2])), [(1, false), (2, false)]);
        tokio::time::advance(Duration::from_secs(1)).await;
        assert_eq!(check(Some(&[1])), [(1, false)], "a short silence is not logged");
        tokio::time::advance(LOG_AFTER).await;
        assert_eq!(check(Some(&[1])), [(1, true)]);
        assert_eq!(check(Some(&[])), []);
        check(Some(&[1]));
        assert_eq!(check(None), [], "the new leader tracks it");
    }
}
