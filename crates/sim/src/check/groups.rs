//! Checks moves of replicas and partitions throughout a run, on the applied state of the leaders.
//!
//! The caller runs the checks before each crash, so no crash hides a state from them.
//!
//! Invariant: at most one group of a region serves a partition, a new voter has a complete copy, and a replica is
//! deleted only after the group's members exclude it.

use super::evidence::Violations;
use crate::world::{SimWorld, raft_groups};
use consensus::{GroupStatus, Members, RaftGroup, RaftRole};
use machine::partitions::OwnershipStage;
use model::{GroupId, NodeId, PartitionId, RegionId, Topology};
use replica::Node;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

/// A copy counts as complete if it has everything that its group had applied this long ago. No step of a move is
/// decided on older information.
const STEP_AGE_MAX: Duration = Duration::from_secs(15);
/// The interval at which a group's progress is sampled.
const SAMPLE_INTERVAL: Duration = Duration::from_millis(500);
/// The longest time for which a partition of a healthy region may be open in no group.
const CLOSED_MAX: Duration = Duration::from_secs(10);

struct ReplicaView {
    node: Arc<Node>,
    group: RaftGroup,
    status: GroupStatus,
}

/// A leader that is not behind any state that was ever seen of its group.
struct LeaderView {
    node: Arc<Node>,
    group: GroupId,
    /// Whether no running replica has an entry that it has not applied.
    is_at_rest: bool,
}

/// The observations of one group so far.
#[derive(Default)]
struct GroupHistory {
    applied: Option<u64>,
    term: u64,
    /// The applied index and the number of wanted voters, as they were within [`STEP_AGE_MAX`] and once before.
    samples: VecDeque<(Instant, Option<u64>, usize)>,
    /// Every node that was a voter since the members were last settled; empty before the first leader.
    voters: BTreeSet<NodeId>,
    /// The number of voters when they were last settled.
    settled_voter_count: usize,
    /// The last entry that each node had, and the number of times that it has deleted its replica since its start.
    replicas: BTreeMap<NodeId, (Option<u64>, u64)>,
    /// The nodes whose deletion of a replica is not checked yet.
    unchecked_deletions: BTreeSet<NodeId>,
}

#[derive(Default)]
pub struct GroupChecker {
    /// By region, which the control group does not have.
    histories: BTreeMap<(Option<RegionId>, GroupId), GroupHistory>,
    /// The times since which no group has had a partition open.
    closed_since: BTreeMap<(RegionId, PartitionId), Instant>,
    lost_disks: u64,
}

impl GroupChecker {
    /// Checks all groups. `calm_since` is the time since which there has been no fault.
    pub fn check(&mut self, world: &SimWorld, calm_since: Option<Instant>, violations: &mut Violations) {
        let Some(topology) = world.topology() else { return };
        // The loss of a disk is not a planned move, so the history starts again.
        if std::mem::replace(&mut self.lost_disks, world.lost_disks) != world.lost_disks {
            self.histories.clear();
        }
        let mut leaders = BTreeMap::<RegionId, Vec<LeaderView>>::new();
        for ((region, id), replicas) in replicas_by_group(world) {
            let wanted_voters = topology.voters(region.unwrap_or_default(), id);
            let history = self.histories.entry((region, id)).or_default();
            history.record(&replicas, wanted_voters.len());
            let is_current = |replica: &&ReplicaView| {
                replica.status.role == RaftRole::Leader
                    && replica.status.term >= history.term
                    && replica.status.applied >= history.applied
            };
            let Some(leader) = replicas.iter().find(is_current) else { continue };
            let members = leader.group.members();
            let region_name = region.map_or_else(|| "the cluster".to_owned(), |region| topology.region_name(region));
            let with_location = |violation: String| {
                format!("{violation} in group {} of {region_name}, which {} leads", id.name(), leader.status.node)
            };
            violations.extend(history.copies_are_never_reduced(&members).map(with_location));
            violations.extend(history.only_excluded_replicas_are_deleted(&members, wanted_voters).map(with_location));
            if let Some(region) = region {
                let is_at_rest = replicas.iter().all(|replica| replica.status.last_log_index <= leader.status.applied);
                leaders.entry(region).or_default().push(LeaderView {
                    node: Arc::clone(&leader.node),
                    group: id,
                    is_at_rest,
                });
            }
        }
        for (region, leaders) in leaders {
            for partition in (0..topology.cluster.partitions).map(PartitionId::new) {
                violations.extend(partition_has_one_owner(&leaders, partition));
                violations.extend(self.no_partition_stays_sealed(&topology, &leaders, (region, partition), calm_since));
            }
        }
    }

    fn no_partition_stays_sealed(
        &mut self,
        topology: &Topology,
        leaders: &[LeaderView],
        (region, partition): (RegionId, PartitionId),
        calm_since: Option<Instant>,
    ) -> Option<String> {
        if leaders.iter().any(|leader| leader.owns(partition)) {
            self.closed_since.remove(&(region, partition));
            return None;
        }
        (leaders.len() == usize::from(topology.group_count())).then_some(())?;
        let since = *self.closed_since.entry((region, partition)).or_insert_with(Instant::now);
        (since.max(calm_since?).elapsed() > CLOSED_MAX).then(|| {
            let stages: Vec<_> = leaders.iter().map(|leader| (leader.group, leader.stage(partition))).collect();
            let region = topology.region_name(region);
            format!("progress: no group of {region} has opened {partition} for {CLOSED_MAX:?}: {stages:?}")
        })
    }
}

impl LeaderView {
    fn owns(&self, partition: PartitionId) -> bool {
        self.node.data_groups[&self.group].machine.owns(partition)
    }

    fn stage(&self, partition: PartitionId) -> OwnershipStage {
        self.node.data_groups[&self.group].machine.ownership(partition).stage
    }
}

/// Checks that at most one group of a region serves a partition. A new leader may not have applied a seal yet.
// Invariant (topology): At most one group of a region serves a partition.
fn partition_has_one_owner(leaders: &[LeaderView], partition: PartitionId) -> Option<String> {
    let owners: Vec<&LeaderView> = leaders.iter().filter(|leader| leader.owns(partition)).collect();
    (owners.len() > 1).then_some(())?;
    let has_sealed = owners.iter().any(|owner| matches!(owner.stage(partition), OwnershipStage::Sealed(_)));
    (has_sealed || owners.iter().all(|owner| owner.is_at_rest)).then(|| {
        let describe = |owner: &&LeaderView| (owner.group, owner.node.local.name.clone(), owner.stage(partition));
        format!("ownership: several groups serve {partition}: {:?}", owners.iter().map(describe).collect::<Vec<_>>())
    })
}

fn replicas_by_group(world: &SimWorld) -> BTreeMap<(Option<RegionId>, GroupId), Vec<ReplicaView>> {
    let mut by_group = BTreeMap::<(Option<RegionId>, GroupId), Vec<ReplicaView>>::new();
    for node in world.running_nodes() {
        for group in raft_groups(&node) {
            let key = ((group.id() != GroupId::CONTROL).then_some(node.region.id), group.id());
            by_group.entry(key).or_default().push(ReplicaView {
                node: Arc::clone(&node),
                status: group.status(),
                group,
            });
        }
    }
    by_group
}

impl GroupHistory {
    fn record(&mut self, replicas: &[ReplicaView], wanted_count: usize) {
        for ReplicaView { group, status, .. } in replicas {
            self.applied = self.applied.max(status.applied);
            if status.role == RaftRole::Leader {
                self.term = self.term.max(status.term);
            }
            let last_index = status.last_log_index.max(status.applied);
            let deletions = group.deletion_count();
            if self.replicas.insert(status.node, (last_index, deletions)).is_some_and(|(_, before)| deletions > before)
            {
                self.unchecked_deletions.insert(status.node);
            }
        }
        if self
            .samples
            .back()
            .is_none_or(|(sampled_at, _, count)| *count != wanted_count || sampled_at.elapsed() >= SAMPLE_INTERVAL)
        {
            self.samples.push_back((Instant::now(), self.applied, wanted_count));
        }
        while self.samples.get(1).is_some_and(|(sampled_at, ..)| sampled_at.elapsed() >= STEP_AGE_MAX) {
            self.samples.pop_front();
        }
    }

    /// Checks that each new voter has a complete copy, and that no fewer vote than before unless the layout says so.
    // Invariant (topology): Planned moves never reduce the number of complete copies.
    fn copies_are_never_reduced(&mut self, members: &Members) -> Option<String> {
        let old_sample = self.samples.front().filter(|(sampled_at, ..)| sampled_at.elapsed() >= STEP_AGE_MAX);
        let required_index = old_sample.and_then(|(_, applied, _)| *applied).unwrap_or(0);
        let last_index_of = |node: &NodeId| self.replicas.get(node).and_then(|(last_index, _)| *last_index);
        let mut promoted = members.voters.difference(&self.voters).filter(|_| !self.voters.is_empty());
        let mut violation = promoted.find(|node| last_index_of(node) < Some(required_index)).map(|node| {
            format!(
                "copies: {node} has become a voter with the entries up to {:?} of {:?}",
                last_index_of(node),
                self.applied
            )
        });
        if members.is_settled {
            let voters_min =
                self.samples.iter().map(|(.., wanted_count)| *wanted_count).fold(self.settled_voter_count, usize::min);
            if members.voters.len() < voters_min {
                violation =
                    Some(format!("copies: {:?} are left of {} voters", members.voters, self.settled_voter_count));
            }
            self.voters.clear();
            self.settled_voter_count = members.voters.len();
        }
        self.voters.extend(&members.voters);
        violation
    }

    /// Checks that no node that deleted its replica is still a member. A wanted node may be a learner again.
    // Invariant (topology): A replica is deleted only after its group's committed members exclude it.
    fn only_excluded_replicas_are_deleted(&mut self, members: &Members, wanted_voters: &[NodeId]) -> Option<String> {
        let is_needed =
            |node: &NodeId| members.voters.contains(node) || members.contains(*node) && !wanted_voters.contains(node);
        let node = std::mem::take(&mut self.unchecked_deletions).into_iter().find(is_needed)?;
        let Members { voters, learners, .. } = members;
        Some(format!("deletion: {node} has deleted its replica, though {voters:?} vote and {learners:?} learn"))
    }
}
