//! Checks moves of replicas and partitions throughout a run, on the applied state of the leaders.
//!
//! The caller runs the checks before each crash, so no crash hides a state from them.
//!
//! Invariant: at most one group of a region serves a partition, a new voter has a complete copy, and a replica is
//! deleted only after the group's members exclude it.

use super::evidence::Findings;
use crate::world::{World, groups_of};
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
const PAST_INTERVAL: Duration = Duration::from_millis(500);
/// The longest time for which a partition of a healthy region may be open in no group.
const CLOSED_MAX: Duration = Duration::from_secs(10);

struct Replica {
    node: Arc<Node>,
    group: RaftGroup,
    status: GroupStatus,
}

/// A leader that is not behind any state that was ever seen of its group.
struct Leader {
    node: Arc<Node>,
    group: GroupId,
    /// Whether no running replica has an entry that it has not applied.
    is_at_rest: bool,
}

/// The observations of one group so far.
#[derive(Default)]
struct Seen {
    applied: Option<u64>,
    term: u64,
    /// The applied index and the number of wanted voters, as they were within [`STEP_AGE_MAX`] and once before.
    past: VecDeque<(Instant, Option<u64>, usize)>,
    /// Every node that was a voter since the members were last settled; empty before the first leader.
    voters: BTreeSet<NodeId>,
    /// The number of voters when they were last settled.
    copies: usize,
    /// The last entry that each node had, and the number of times that it has deleted its replica since its start.
    replicas: BTreeMap<NodeId, (Option<u64>, u64)>,
    /// The nodes whose deletion of a replica is not checked yet.
    deleters: BTreeSet<NodeId>,
}

#[derive(Default)]
pub struct Groups {
    /// By region, which the control group does not have.
    seen: BTreeMap<(Option<RegionId>, GroupId), Seen>,
    /// The times since which no group has had a partition open.
    closed: BTreeMap<(RegionId, PartitionId), Instant>,
    lost_disks: u64,
}

impl Groups {
    /// Checks all groups. `calm_since` is the time since which there has been no fault.
    pub fn look(&mut self, world: &World, calm_since: Option<Instant>, findings: &mut Findings) {
        let Some(topology) = world.topology() else { return };
        // The loss of a disk is not a planned move, so the history starts again.
        if std::mem::replace(&mut self.lost_disks, world.lost_disks) != world.lost_disks {
            self.seen.clear();
        }
        let mut leaders = BTreeMap::<RegionId, Vec<Leader>>::new();
        for ((region, id), replicas) in replicas(world) {
            let wanted = topology.voters(region.unwrap_or_default(), id);
            let seen = self.seen.entry((region, id)).or_default();
            seen.note(&replicas, wanted.len());
            let is_current = |one: &&Replica| {
                one.status.role == RaftRole::Leader
                    && one.status.term >= seen.term
                    && one.status.applied >= seen.applied
            };
            let Some(leader) = replicas.iter().find(is_current) else { continue };
            let members = leader.group.members();
            let of = region.map_or_else(|| "the cluster".to_owned(), |region| topology.region_name(region));
            let at = |why: String| format!("{why} in group {} of {of}, which {} leads", id.name(), leader.status.node);
            findings.extend(seen.copies_are_kept(&members).map(at));
            findings.extend(seen.only_excluded_replicas_are_deleted(&members, wanted).map(at));
            if let Some(region) = region {
                let is_at_rest = replicas.iter().all(|one| one.status.last_log_index <= leader.status.applied);
                leaders.entry(region).or_default().push(Leader {
                    node: Arc::clone(&leader.node),
                    group: id,
                    is_at_rest,
                });
            }
        }
        for (region, leaders) in leaders {
            for partition in (0..topology.cluster.partitions).map(PartitionId::new) {
                findings.extend(one_group_has_a_partition(&leaders, partition));
                findings.extend(self.no_partition_stays_sealed(&topology, &leaders, (region, partition), calm_since));
            }
        }
    }

    fn no_partition_stays_sealed(
        &mut self,
        topology: &Topology,
        leaders: &[Leader],
        (region, partition): (RegionId, PartitionId),
        calm_since: Option<Instant>,
    ) -> Option<String> {
        if leaders.iter().any(|leader| leader.owns(partition)) {
            self.closed.remove(&(region, partition));
            return None;
        }
        (leaders.len() == usize::from(topology.group_count())).then_some(())?;
        let since = *self.closed.entry((region, partition)).or_insert_with(Instant::now);
        (since.max(calm_since?).elapsed() > CLOSED_MAX).then(|| {
            let stages: Vec<_> = leaders.iter().map(|leader| (leader.group, leader.stage(partition))).collect();
            let region = topology.region_name(region);
            format!("progress: no group of {region} has opened {partition} for {CLOSED_MAX:?}: {stages:?}")
        })
    }
}

impl Leader {
    fn owns(&self, partition: PartitionId) -> bool {
        self.node.data_groups[&self.group].machine.owns(partition)
    }

    fn stage(&self, partition: PartitionId) -> OwnershipStage {
        self.node.data_groups[&self.group].machine.ownership(partition).stage
    }
}

/// Checks that at most one group of a region serves a partition. A new leader may not have applied a seal yet.
// Invariant (topology): At most one group of a region serves a partition.
fn one_group_has_a_partition(leaders: &[Leader], partition: PartitionId) -> Option<String> {
    let owners: Vec<&Leader> = leaders.iter().filter(|leader| leader.owns(partition)).collect();
    (owners.len() > 1).then_some(())?;
    let has_sealed = owners.iter().any(|owner| matches!(owner.stage(partition), OwnershipStage::Sealed(_)));
    (has_sealed || owners.iter().all(|owner| owner.is_at_rest)).then(|| {
        let describe = |owner: &&Leader| (owner.group, owner.node.local.name.clone(), owner.stage(partition));
        format!("ownership: several groups serve {partition}: {:?}", owners.iter().map(describe).collect::<Vec<_>>())
    })
}

fn replicas(world: &World) -> BTreeMap<(Option<RegionId>, GroupId), Vec<Replica>> {
    let mut all = BTreeMap::<(Option<RegionId>, GroupId), Vec<Replica>>::new();
    for node in world.nodes() {
        for group in groups_of(&node) {
            let key = ((group.id() != GroupId::CONTROL).then_some(node.region.id), group.id());
            all.entry(key).or_default().push(Replica { node: Arc::clone(&node), status: group.status(), group });
        }
    }
    all
}

impl Seen {
    fn note(&mut self, replicas: &[Replica], wanted: usize) {
        for Replica { group, status, .. } in replicas {
            self.applied = self.applied.max(status.applied);
            if status.role == RaftRole::Leader {
                self.term = self.term.max(status.term);
            }
            let last = status.last_log_index.max(status.applied);
            let deletions = group.deletion_count();
            if self.replicas.insert(status.node, (last, deletions)).is_some_and(|(_, before)| deletions > before) {
                self.deleters.insert(status.node);
            }
        }
        if self.past.back().is_none_or(|(at, _, count)| *count != wanted || at.elapsed() >= PAST_INTERVAL) {
            self.past.push_back((Instant::now(), self.applied, wanted));
        }
        while self.past.get(1).is_some_and(|(at, ..)| at.elapsed() >= STEP_AGE_MAX) {
            self.past.pop_front();
        }
    }

    /// Checks that each new voter has a complete copy, and that no fewer vote than before unless the layout says so.
    // Invariant (topology): Planned moves never reduce the number of complete copies.
    fn copies_are_kept(&mut self, members: &Members) -> Option<String> {
        let old = self.past.front().filter(|(at, ..)| at.elapsed() >= STEP_AGE_MAX);
        let needed = old.and_then(|(_, applied, _)| *applied).unwrap_or(0);
        let last_of = |node: &NodeId| self.replicas.get(node).and_then(|(last, _)| *last);
        let mut promoted = members.voters.difference(&self.voters).filter(|_| !self.voters.is_empty());
        let mut why = promoted.find(|node| last_of(node) < Some(needed)).map(|node| {
            format!(
                "copies: {node} has become a voter with the entries up to {:?} of {:?}",
                last_of(node),
                self.applied
            )
        });
        if members.is_settled {
            let least = self.past.iter().map(|(.., wanted)| *wanted).fold(self.copies, usize::min);
            if members.voters.len() < least {
                why = Some(format!("copies: {:?} are left of {} voters", members.voters, self.copies));
            }
            self.voters.clear();
            self.copies = members.voters.len();
        }
        self.voters.extend(&members.voters);
        why
    }

    /// Checks that no node that deleted its replica is still a member. A wanted node may be a learner again.
    // Invariant (topology): A replica is deleted only after its group's committed members exclude it.
    fn only_excluded_replicas_are_deleted(&mut self, members: &Members, wanted: &[NodeId]) -> Option<String> {
        let is_needed =
            |node: &NodeId| members.voters.contains(node) || members.contains(*node) && !wanted.contains(node);
        let node = std::mem::take(&mut self.deleters).into_iter().find(is_needed)?;
        let Members { voters, learners, .. } = members;
        Some(format!("deletion: {node} has deleted its replica, though {voters:?} vote and {learners:?} learn"))
    }
}
