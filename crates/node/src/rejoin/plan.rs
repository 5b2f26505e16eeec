//! Decides how a node that lost its disk rejoins a group, based on the states that the other nodes report.
//!
//! Invariant: a group that lost its majority regains one with as few empty logs as possible, so that the majority needs
//! every node that has kept its log. The most complete log then wins the election, and no survivor's entries are lost.

use model::NodeId;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// The next step.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Plan {
    /// The group has a majority. It removes this node and adds it again.
    Return,
    /// The group has no majority, and this node's empty log is one of those that restore it.
    Lend,
    /// The group has no majority, and the empty logs of other nodes restore it.
    Spare,
    /// The group has a majority that has not elected a leader yet.
    Elect,
    /// These nodes must first report whether they have kept their logs.
    WaitFor(BTreeSet<NodeId>),
    /// No node has kept its log.
    Nothing,
}

/// Returns the next step of this node. `reported` has the states of those `others` that respond.
pub(super) fn plan(me: NodeId, others: &BTreeSet<NodeId>, reported: &BTreeMap<NodeId, MemberStatus>) -> Plan {
    let kept = || reported.iter().filter(|(_, status)| !status.has_lost);
    if kept().any(|(_, status)| status.is_led) {
        return Plan::Return;
    }
    let silent_among = |of: &BTreeSet<NodeId>| -> BTreeSet<NodeId> {
        of.iter().filter(|id| **id != me && !reported.contains_key(*id)).copied().collect()
    };
    if kept().next().is_none() {
        let silent = silent_among(others);
        return if silent.is_empty() { Plan::Nothing } else { Plan::WaitFor(silent) };
    }
    // A node that has just started does not know the voters.
    let starting: BTreeSet<NodeId> = kept().filter(|(_, status)| status.voters.is_empty()).map(|(id, _)| *id).collect();
    let voters: BTreeSet<NodeId> = kept().flat_map(|(_, status)| &status.voters).copied().collect();
    let unreported: BTreeSet<NodeId> = silent_among(&voters).union(&starting).copied().collect();
    if !unreported.is_empty() {
        return Plan::WaitFor(unreported);
    }
    let has_kept = |id: &&NodeId| reported.get(*id).is_some_and(|status| !status.has_lost);
    // The votes that the surviving logs need for a majority. The empty voters with the lowest ids lend theirs.
    let lacking = (voters.len() / 2 + 1).saturating_sub(voters.iter().filter(has_kept).count());
    let mut lending = voters.iter().filter(|id| !has_kept(id)).take(lacking);
    match lacking {
        0 => Plan::Elect,
        _ if lending.any(|id| *id == me) => Plan::Lend,
        _ => Plan::Spare,
    }
}

/// The state of a node in a group.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct MemberStatus {
    /// Whether the node lost its data of the group with its disk and has not rejoined the group yet.
    pub(super) has_lost: bool,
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

    fn nodes(ids: impl IntoIterator<Item = u64>) -> BTreeSet<NodeId> {
        ids.into_iter().map(NodeId::new).collect()
    }

    /// Returns the plans of the nodes in `lost`. Of the voters `1..=count`, those in `intact` have kept their logs,
    /// those in `lost` have not, and the others do not respond.
    fn plans(count: u64, kept: &[u64], lost: &[u64]) -> Vec<Plan> {
        let voters = nodes(1..=count);
        let status = |has_lost| MemberStatus {
            has_lost,
            voters: if has_lost { BTreeSet::new() } else { voters.clone() },
            ..MemberStatus::default()
        };
        let plan_of = |me: &u64| {
            let others = nodes((1..=count).filter(|id| id != me));
            let all = kept.iter().map(|id| (id, false)).chain(lost.iter().map(|id| (id, true)));
            let reported = all.filter(|(id, _)| *id != me).map(|(id, has_lost)| (NodeId::new(*id), status(has_lost)));
            plan(NodeId::new(*me), &others, &reported.collect())
        };
        lost.iter().map(plan_of).collect()
    }

    #[test]
    fn a_group_with_a_leader_takes_the_node_in_again() {
        let led = MemberStatus { is_led: true, voters: nodes(1..=3), ..MemberStatus::default() };
        let reported = BTreeMap::from([(NodeId::new(2), led)]);
        assert_eq!(plan(NodeId::new(1), &nodes(2..=3), &reported), Plan::Return);
    }

    #[test]
    fn half_of_a_group_that_is_lost_is_made_up_for_by_one_empty_log() {
        assert_eq!(plans(6, &[1, 2, 3], &[4, 5, 6]), [Plan::Lend, Plan::Spare, Plan::Spare]);
        assert_eq!(plans(2, &[1], &[2]), [Plan::Lend]);
    }

    #[test]
    fn a_lost_majority_is_made_up_for_by_as_many_as_it_takes() {
        assert_eq!(plans(4, &[4], &[1, 2, 3]), [Plan::Lend, Plan::Lend, Plan::Spare]);
        assert_eq!(plans(5, &[1, 2], &[3, 4, 5]), [Plan::Lend, Plan::Spare, Plan::Spare]);
    }

    #[test]
    fn nobody_lends_while_a_voter_might_have_what_the_others_lack() {
        assert_eq!(plans(6, &[1, 2], &[4, 5, 6]), vec![Plan::WaitFor(nodes([3])); 3]);
        assert_eq!(plans(3, &[], &[1, 2]), vec![Plan::WaitFor(nodes([3])); 2]);
    }

    #[test]
    fn a_majority_that_has_no_leader_yet_is_waited_for() {
        assert_eq!(plans(3, &[1, 2], &[3]), [Plan::Elect]);
    }

    #[test]
    fn who_has_kept_its_log_and_starts_is_waited_for() {
        let reported = BTreeMap::from([(NodeId::new(2), MemberStatus::default())]);
        assert_eq!(plan(NodeId::new(1), &nodes([2]), &reported), Plan::WaitFor(nodes([2])));
    }

    #[test]
    fn without_any_log_there_is_nothing_to_come_back_to() {
        assert_eq!(plans(3, &[], &[1, 2, 3]), vec![Plan::Nothing; 3]);
        assert_eq!(plan(NodeId::new(1), &BTreeSet::new(), &BTreeMap::new()), Plan::Nothing);
    }

    /// Empty logs and kept logs together are just a majority, so no leader is elected without all of them.
    #[test]
    fn every_majority_with_lent_logs_holds_every_log_that_was_kept() {
        for count in 1..=9_u64 {
            for intact_count in 1..=count {
                let (kept, lost): (Vec<u64>, Vec<u64>) = (1..=count).partition(|id| *id <= intact_count);
                let lent = plans(count, &kept, &lost).iter().filter(|plan| **plan == Plan::Lend).count();
                let majority = usize::try_from(count / 2 + 1).unwrap();
                assert!(lent == 0 || lent + kept.len() == majority, "{count} voters, {lost:?} lost");
                assert!(kept.len() + lent >= majority, "{count} voters, {lost:?} lost");
            }
        }
    }
}
