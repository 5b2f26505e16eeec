//! Decides how a node that lost its disk rejoins a group, based on the states that the other nodes report.
//!
//! Invariant: a group that lost its majority regains one with as few empty logs as possible, so that the majority needs
//! every node that has kept its log. The most complete log then wins the election, and no survivor's entries are lost.

use model::NodeId;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// The next step.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum RejoinPlan {
    /// The group has a majority. It removes this node and adds it again.
    Rejoin,
    /// The group has no majority, and this node's empty log is one of those that restore it.
    LendVote,
    /// The group has no majority, and the empty logs of other nodes restore it.
    OthersLend,
    /// The group has a majority that has not elected a leader yet.
    AwaitElection,
    /// These nodes must first report whether they have kept their logs.
    WaitFor(BTreeSet<NodeId>),
    /// No node has kept its log.
    NoSurvivor,
}

/// Returns the next step of this node. `reported` has the states of those `others` that respond.
pub(super) fn plan_rejoin(
    local_id: NodeId,
    others: &BTreeSet<NodeId>,
    reported: &BTreeMap<NodeId, MemberStatus>,
) -> RejoinPlan {
    let survivors = || reported.iter().filter(|(_, status)| !status.has_lost_log);
    if survivors().any(|(_, status)| status.is_led) {
        return RejoinPlan::Rejoin;
    }
    let silent_among = |ids: &BTreeSet<NodeId>| -> BTreeSet<NodeId> {
        ids.iter().filter(|id| **id != local_id && !reported.contains_key(*id)).copied().collect()
    };
    if survivors().next().is_none() {
        let silent = silent_among(others);
        return if silent.is_empty() { RejoinPlan::NoSurvivor } else { RejoinPlan::WaitFor(silent) };
    }
    // A node that has just started does not know the voters.
    let starting: BTreeSet<NodeId> =
        survivors().filter(|(_, status)| status.voters.is_empty()).map(|(id, _)| *id).collect();
    let voters: BTreeSet<NodeId> = survivors().flat_map(|(_, status)| &status.voters).copied().collect();
    let unreported: BTreeSet<NodeId> = silent_among(&voters).union(&starting).copied().collect();
    if !unreported.is_empty() {
        return RejoinPlan::WaitFor(unreported);
    }
    let has_log = |id: &&NodeId| reported.get(*id).is_some_and(|status| !status.has_lost_log);
    // The votes that the surviving logs need for a majority. The empty voters with the lowest ids lend theirs.
    let votes_needed = (voters.len() / 2 + 1).saturating_sub(voters.iter().filter(has_log).count());
    let mut lenders = voters.iter().filter(|id| !has_log(id)).take(votes_needed);
    match votes_needed {
        0 => RejoinPlan::AwaitElection,
        _ if lenders.any(|id| *id == local_id) => RejoinPlan::LendVote,
        _ => RejoinPlan::OthersLend,
    }
}

/// The state of a node in a group.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct MemberStatus {
    /// Whether the node lost its data of the group with its disk and has not rejoined the group yet.
    pub(super) has_lost_log: bool,
    /// Whether the node leads and reaches a majority. Followers do not know whether their leader reaches one.
    pub(super) is_led: bool,
    /// The voters, as far as the node knows.
    pub(super) voters: BTreeSet<NodeId>,
    /// The incarnation of the region that the node's data belongs to.
    pub(super) incarnation: Option<u16>,
}

#[cfg(test)]
mod tests {
    use super::*;

    fn node_ids(ids: impl IntoIterator<Item = u64>) -> BTreeSet<NodeId> {
        ids.into_iter().map(NodeId::new).collect()
    }

    /// Returns the plans of the nodes in `lost`. Of the voters `1..=count`, those in `intact` have kept their logs,
    /// those in `lost` have not, and the others do not respond.
    fn plans_for(count: u64, intact: &[u64], lost: &[u64]) -> Vec<RejoinPlan> {
        let voters = node_ids(1..=count);
        let status = |has_lost_log| MemberStatus {
            has_lost_log,
            voters: if has_lost_log { BTreeSet::new() } else { voters.clone() },
            ..MemberStatus::default()
        };
        let plan_for = |local_id: &u64| {
            let others = node_ids((1..=count).filter(|id| id != local_id));
            let states = intact.iter().map(|id| (id, false)).chain(lost.iter().map(|id| (id, true)));
            let reported = states
                .filter(|(id, _)| *id != local_id)
                .map(|(id, has_lost_log)| (NodeId::new(*id), status(has_lost_log)));
            plan_rejoin(NodeId::new(*local_id), &others, &reported.collect())
        };
        lost.iter().map(plan_for).collect()
    }

    #[test]
    fn node_with_lost_disk_rejoins_group_that_has_leader() {
        let leader = MemberStatus { is_led: true, voters: node_ids(1..=3), ..MemberStatus::default() };
        let reported = BTreeMap::from([(NodeId::new(2), leader)]);
        assert_eq!(plan_rejoin(NodeId::new(1), &node_ids(2..=3), &reported), RejoinPlan::Rejoin);
    }

    #[test]
    fn one_wiped_node_may_vote_when_half_the_voters_lost_their_disks() {
        assert_eq!(
            plans_for(6, &[1, 2, 3], &[4, 5, 6]),
            [RejoinPlan::LendVote, RejoinPlan::OthersLend, RejoinPlan::OthersLend]
        );
        assert_eq!(plans_for(2, &[1], &[2]), [RejoinPlan::LendVote]);
    }

    #[test]
    fn rejoin_restores_majority_with_fewest_possible_empty_voters() {
        assert_eq!(
            plans_for(4, &[4], &[1, 2, 3]),
            [RejoinPlan::LendVote, RejoinPlan::LendVote, RejoinPlan::OthersLend]
        );
        assert_eq!(
            plans_for(5, &[1, 2], &[3, 4, 5]),
            [RejoinPlan::LendVote, RejoinPlan::OthersLend, RejoinPlan::OthersLend]
        );
    }

    #[test]
    fn rejoin_waits_for_unresponsive_voter_when_majority_is_lost() {
        assert_eq!(plans_for(6, &[1, 2], &[4, 5, 6]), vec![RejoinPlan::WaitFor(node_ids([3])); 3]);
        assert_eq!(plans_for(3, &[], &[1, 2]), vec![RejoinPlan::WaitFor(node_ids([3])); 2]);
    }

    #[test]
    fn node_with_lost_disk_awaits_election_if_majority_still_has_raft_log() {
        assert_eq!(plans_for(3, &[1, 2], &[3]), [RejoinPlan::AwaitElection]);
    }

    #[test]
    fn rejoin_waits_for_surviving_node_that_is_still_starting() {
        let reported = BTreeMap::from([(NodeId::new(2), MemberStatus::default())]);
        assert_eq!(plan_rejoin(NodeId::new(1), &node_ids([2]), &reported), RejoinPlan::WaitFor(node_ids([2])));
    }

    #[test]
    fn rejoin_fails_if_every_node_lost_its_raft_log() {
        assert_eq!(plans_for(3, &[], &[1, 2, 3]), vec![RejoinPlan::NoSurvivor; 3]);
        assert_eq!(plan_rejoin(NodeId::new(1), &BTreeSet::new(), &BTreeMap::new()), RejoinPlan::NoSurvivor);
    }

    /// Empty logs and kept logs together are just a majority, so no leader is elected without all of them.
    #[test]
    fn rejoin_adds_only_enough_empty_voters_to_restore_quorum() {
        for count in 1..=9_u64 {
            for intact_count in 1..=count {
                let (intact, lost): (Vec<u64>, Vec<u64>) = (1..=count).partition(|id| *id <= intact_count);
                let lent =
                    plans_for(count, &intact, &lost).iter().filter(|plan| **plan == RejoinPlan::LendVote).count();
                let majority = usize::try_from(count / 2 + 1).unwrap();
                assert!(lent == 0 || lent + intact.len() == majority, "{count} voters, {lost:?} lost");
                assert!(intact.len() + lent >= majority, "{count} voters, {lost:?} lost");
            }
        }
    }
}
