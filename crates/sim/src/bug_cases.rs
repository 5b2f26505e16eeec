//! The planted bugs, each with a run in which a checker has to find it.

use crate::nemesis::Fault;
use crate::planted_bug::PlantedBug;
use crate::run::nodes_per_region;
use crate::run::options::{RunOptions, WorkloadKind};
use crate::scenario::{Script, TopologyScenario};
use model::Defect;
use reference::topology::{ChangeSequence, FollowUp, LossRecovery, MixedRound};
use reference::{FIRST_PROTECTIONS_SEED, FIRST_QUERIES_SEED, Feature, SwarmConfig};

/// A planted bug with the check that must catch it. Any other failure, a crash or a hang included, does not count.
#[derive(Clone, Copy, Debug)]
pub struct BugCase {
    pub name: &'static str,
    pub bug: PlantedBug,
    /// The name of the check, with which its violations start.
    pub check: &'static str,
    /// The workload; none if the bug needs real processes.
    pub workload: Option<WorkloadKind>,
    /// The features that a seed needs for the bug to show. Other seeds are not tried, to save time.
    features: &'static [Feature],
    /// The faults that a seed needs for the bug to show.
    faults: &'static [Fault],
    /// The round with which a mixed seed must begin.
    round_filter: fn(MixedRound) -> bool,
    /// Any other condition on the seed.
    seed_filter: fn(u64) -> bool,
    /// The number of nodes in each region.
    nodes_per_region: u64,
    /// The seed at which the search starts: one that has caught the bug before.
    pub first_seed: u64,
}

/// A bug between regions, which the reference model must catch.
pub(crate) const fn model_case(bug: PlantedBug, check: &'static str, features: &'static [Feature]) -> BugCase {
    BugCase {
        name: bug.name(),
        bug,
        check,
        workload: Some(WorkloadKind::Model),
        features,
        faults: &[],
        round_filter: |_| true,
        seed_filter: |_| true,
        nodes_per_region: 1,
        first_seed: 1,
    }
}

/// A bug that shows in the logs.
pub(crate) const fn logs_case(bug: PlantedBug, check: &'static str) -> BugCase {
    BugCase { workload: Some(WorkloadKind::Logs), ..model_case(bug, check, &[]) }
}

/// A bug in an obligation towards data subjects.
const fn subject_case(defect: Defect, check: &'static str) -> BugCase {
    BugCase { workload: Some(WorkloadKind::Subjects), ..model_case(PlantedBug::InNode(defect), check, &[]) }
}

/// A bug that shows when leaseholders are killed.
pub(crate) const fn takeover_case(bug: PlantedBug, check: &'static str) -> BugCase {
    BugCase { workload: Some(WorkloadKind::KillLeaseholders(20)), ..model_case(bug, check, &[]) }
}

/// A bug in a change of the topology, with the script that provokes it.
const fn topology_case(defect: Defect, check: &'static str, script: Script) -> BugCase {
    BugCase {
        workload: Some(WorkloadKind::Topology(TopologyScenario::new(script))),
        ..model_case(PlantedBug::InNode(defect), check, &[])
    }
}

/// A loss that only the mixed seeds can show.
const fn mixed_case(defect: Defect, round_filter: fn(MixedRound) -> bool, first_seed: u64) -> BugCase {
    BugCase { features: &[Feature::Backups], round_filter, ..topology_case(defect, "losses", Script::Drawn) }
        .starting_at(first_seed)
}

/// A bug of recordings, which only the seeds with buckets can show.
const fn recording_case(defect: Defect, check: &'static str, first_seed: u64) -> BugCase {
    model_case(PlantedBug::InNode(defect), check, &[Feature::Recordings]).starting_at(first_seed)
}

/// A bug in the detection of rollbacks.
const fn rollback_case(defect: Defect, check: &'static str, faults: &'static [Fault], first_seed: u64) -> BugCase {
    model_case(PlantedBug::InNode(defect), check, &[]).with_faults(faults).starting_at(first_seed)
}

/// Every planted bug.
pub const BUG_CASES: &[BugCase] = {
    use Feature::*;
    use PlantedBug::InNode;
    &[
        model_case(InNode(store::defects::DESTROYED_WITHOUT_DECISION), "records", &[TableDrops])
            .with_faults(&[Fault::LongPartition])
            .starting_at(1021),
        model_case(InNode(consensus::defects::COMMIT_FORGOTTEN), "control", &[FieldChanges, Indexes])
            .with_faults(&[Fault::LongPartition, Fault::RegionPowerCycle])
            .starting_at(1101),
        model_case(InNode(machine::defects::SNAPSHOT_SKIPS), "records", &[Snapshots, LargeRecords, Deletes])
            .with_faults(&[Fault::LongPartition])
            .starting_at(1072),
        model_case(InNode(store::defects::ERASED_ONCE), "removal", &[Erasures])
            .with_faults(&[Fault::LongPartition])
            .starting_at(141),
        model_case(InNode(store::defects::EXPIRY_EARLY), "records", &[Expiry])
            .with_faults(&[Fault::LongPartition])
            .starting_at(88),
        model_case(InNode(store::defects::EXPIRY_SKIPPED), "removal", &[Expiry]).starting_at(10),
        BugCase { workload: None, ..model_case(InNode(machine::defects::PAGE_TORN), "atomicity", &[Bank]) },
        model_case(InNode(store::defects::FEED_OUTDATED), "feed", &[Feed, FieldChanges]).starting_at(70),
        model_case(InNode(store::defects::INDEX_RECHOSEN), "pages", &[Pages, Indexes]).starting_at(7),
        model_case(InNode(store::defects::TRANSACTION_MOVED), "uniqueness", &[Stock, Seats]).starting_at(380),
        model_case(InNode(machine::defects::UNIQUE_EARLY), "uniqueness", &[Seats]).starting_at(81),
        model_case(InNode(machine::defects::STOCK_ORPHANED), "stock", &[Stock])
            .with_faults(&[Fault::LostRegion])
            .starting_at(31),
        model_case(InNode(machine::defects::COUNTER_BLIND), "counters", &[Counters, Deletes]).starting_at(84),
        model_case(InNode(machine::defects::INDEX_STALE), "pages", &[Pages]).starting_at(15),
        model_case(InNode(store::defects::HOME_IGNORED), "uniqueness", &[Seats]).starting_at(5),
        model_case(InNode(machine::defects::FLOOR_IGNORED), "stock", &[Stock]).starting_at(4),
        model_case(InNode(machine::defects::VERSION_LOST), "history", &[History]).starting_at(10),
        model_case(InNode(machine::defects::NEW_SLOT_IGNORED), "counters", &[FieldChanges, Counters]).starting_at(114),
        model_case(InNode(machine::defects::COPY_TORN), "atomicity", &[TableCopies, Bank]).starting_at(7),
        model_case(InNode(machine::defects::GAP_IGNORED), "feed", &[Feed]).starting_at(7),
        model_case(InNode(machine::defects::SNAPSHOT_OVERWRITES), "records", &[Snapshots])
            .with_faults(&[Fault::LongPartition])
            .starting_at(45),
        model_case(InNode(store::defects::TOMBSTONE_PURGED_EARLY), "convergence", &[Deletes])
            .with_faults(&[Fault::LongPartition])
            .starting_at(243),
        model_case(InNode(backup::defects::DELETION_NOT_RESTORED), "backups", &[Backups, TenantDeletion])
            .starting_at(1003),
        model_case(InNode(backup::defects::LATE_CHANGES_LOST), "backups", &[Backups]).starting_at(285),
        model_case(InNode(machine::defects::FIRST_FENCE_IGNORED), "records", &[Backups, Erasures]).starting_at(40),
        model_case(InNode(machine::defects::ERASURE_NOT_RESTARTED), "removal", &[Backups, Erasures]).starting_at(97),
        model_case(InNode(backup::defects::VERSIONS_NOT_RESTORED), "history", &[Backups]).starting_at(122),
        model_case(PlantedBug::ValuesLeft, "removal", &[Erasures]).starting_at(4),
        model_case(PlantedBug::TenantMixed, "records", &[]).starting_at(7),
        model_case(PlantedBug::LyingFsync, "records", &[]).with_faults(&[Fault::RegionPowerCycle]).starting_at(15),
        model_case(PlantedBug::StaleRead, "records", &[]).with_three_nodes().starting_at(2),
        model_case(InNode(consensus::defects::LEADER_RESTORED), "replicas", &[])
            .with_faults(&[Fault::LeaderRestart])
            .with_three_nodes()
            .starting_at(465),
        recording_case(recordings::defects::COPIES_UNSYNCED, "bytes", 1_000_002)
            .with_faults(&[Fault::LongPartition, Fault::RegionPowerCycle]),
        recording_case(recordings::defects::BYTES_ABROAD, "files", 1_000_005),
        recording_case(recordings::defects::LISTEN_UNRECORDED, "listens", 1_000_005),
        recording_case(recordings::defects::PURGED_ANYWHERE, "locks", 1_000_005),
        recording_case(recordings::defects::TAGS_DROPPED, "bytes", 1_000_005),
        recording_case(recordings::defects::REWRITE_ANNOUNCED, "feed", 1_000_015),
        recording_case(recordings::defects::OBJECT_UNREAD, "files", 1_500_014)
            .with_faults(&[Fault::FailingObjectStore]),
        recording_case(recordings::defects::OBJECT_KEPT, "files", 1_500_001),
        recording_case(siem::defects::POSITIONS_COMMITTED_LATE, "archive", 1_500_002),
        recording_case(siem::defects::MERGE_LOST, "archive", 1_500_001),
        recording_case(recordings::defects::KEY_NOT_REWRAPPED, "service", 1_000_014),
        model_case(InNode(store::defects::CONDITION_IGNORED), "conditions", &[Conditions])
            .starting_at(FIRST_QUERIES_SEED),
        model_case(InNode(store::defects::EXTENSION_IGNORED), "records", &[ExpiryFields])
            .with_faults(&[Fault::LongPartition])
            .starting_at(2_000_272),
        model_case(InNode(machine::defects::MERGED_TWICE), "pages", &[Queries]).starting_at(FIRST_QUERIES_SEED),
        model_case(PlantedBug::RestrictionForgotten, "protections", &[Protections, Backups])
            .starting_at(FIRST_PROTECTIONS_SEED),
        rollback_case(machine::defects::CHAINS_UNCOMPARED, "service", &[Fault::RolledBackRegion], 800_301),
        BugCase {
            features: &[Backups],
            ..rollback_case(replica::defects::BACKUPS_UNCOMPARED, "pasts", &[Fault::RolledBackRegion], 800_019)
        },
        BugCase {
            features: &[Backups],
            ..rollback_case(backup::defects::BREAK_IGNORED, "backups", &[Fault::RolledBackNode], 800_163)
        },
        rollback_case(consensus::defects::VOTERS_UNASKED, "stop", &[Fault::RolledBackNode], 800_017).with_three_nodes(),
        model_case(InNode(machine::defects::VALUES_UNHASHED), "status", &[]).with_three_nodes().starting_at(9),
        model_case(InNode(replica::defects::REGIONS_UNCOMPARED), "status", &[]).starting_at(10),
        subject_case(store::defects::PAST_UNSEARCHED, "subject"),
        subject_case(store::defects::REFERENCES_UNFOLLOWED, "subject"),
        subject_case(store::defects::ERASURE_ABANDONED, "subject"),
        subject_case(store::defects::VERIFIED_BY_MAJORITY, "subject").starting_at(20),
        subject_case(store::defects::TYPES_IGNORED, "stranger"),
        subject_case(replica::defects::RECIPIENT_IGNORED, "category"),
        subject_case(machine::defects::AGE_RENEWED, "retention"),
        subject_case(store::defects::HOLD_UNVERSIONED, "hold"),
        subject_case(replica::defects::COPY_UNRESTRICTED, "restriction"),
        logs_case(PlantedBug::EarlyAck, "durability"),
        logs_case(PlantedBug::VoteForgotten, "durability"),
        logs_case(PlantedBug::DuplicateApply, "twice"),
        logs_case(InNode(machine::defects::CLOCK_ORDERED), "clock"),
        logs_case(InNode(machine::defects::BASE_IGNORED), "audit").starting_at(9),
        logs_case(InNode(machine::defects::EFFECT_LOST), "replicas").starting_at(6),
        logs_case(PlantedBug::AuditLeafDropped, "audit"),
        logs_case(PlantedBug::ReadsForgotten, "audit"),
        takeover_case(PlantedBug::AlertTwice, "alerts"),
        takeover_case(PlantedBug::StateForgotten, "alerts"),
        takeover_case(InNode(machine::defects::UNFENCED), "alerts").starting_at(5),
        takeover_case(PlantedBug::CursorNotAtomic, "alerts"),
        takeover_case(InNode(machine::defects::DEDUP_SKIPPED), "events"),
        takeover_case(InNode(siem::defects::MATCH_RECORD_LOST), "alerts"),
        topology_case(machine::defects::SEAL_IGNORED, "ownership", Script::Seals),
        topology_case(topology::defects::PROMOTED_EARLY, "copies", Script::Learners),
        topology_case(topology::defects::DELETED_EARLY, "deletion", Script::Learners),
        topology_case(machine::defects::CONTENT_SENT_TO_FORMER_REGION, "residency", Script::Leaver),
        topology_case(topology::defects::HEALED_BY_MINORITY, "control", Script::Healing),
        BugCase {
            features: &[Backups],
            // A node lacks the destination, and there is a group that not all nodes hold.
            seed_filter: |seed| seed % 2 == 1 && TopologyScenario::new(Script::Healing).cluster_size(seed).2 > 1,
            ..topology_case(backup::defects::HOLDER_KEPT, "backups", Script::Healing)
        }
        .starting_at(67),
        topology_case(store::defects::SEAL_ABANDONED, "progress", Script::Seals),
        mixed_case(topology::defects::ABSENT_FILES_IGNORED, |round| round.1 == Some(FollowUp::MoveTenant), 3_000_004),
        mixed_case(
            topology::defects::MOVED_WITHOUT_BACKUP,
            |round| (round.1, round.2) == (Some(FollowUp::MoveTenant), Some(LossRecovery::Restored)),
            3_000_244,
        ),
        mixed_case(topology::defects::LAST_FILES_REMOVED, |round| round.1 == Some(FollowUp::RemoveNode), 3_000_003),
        mixed_case(machine::defects::GAPS_NOT_RECORDED, |round| round.2 == Some(LossRecovery::Empty), 3_000_005),
        BugCase { workload: None, ..mixed_case(topology::defects::BUFFERS_IGNORED, |_| true, 3_000_003) },
        BugCase {
            workload: None,
            check: "progress",
            ..mixed_case(consensus::defects::DEADLINE_ON_SIZE, |_| true, 3_000_002)
        },
    ]
};

impl BugCase {
    const fn with_faults(self, faults: &'static [Fault]) -> Self {
        Self { faults, ..self }
    }

    /// Starts the search at this seed.
    const fn starting_at(self, first_seed: u64) -> Self {
        Self { first_seed, ..self }
    }

    /// Requires regions of three nodes, for a bug that shows only between the nodes of a region.
    const fn with_three_nodes(self) -> Self {
        Self { nodes_per_region: crate::setup::NODES_PER_REGION, ..self }
    }

    /// Finds a bug by its name.
    ///
    /// # Errors
    /// A message that lists the valid names.
    pub fn by_name(name: &str) -> Result<Self, String> {
        let known_names = || BUG_CASES.iter().map(|case| case.name).collect::<Vec<_>>().join(", ");
        let matching = BUG_CASES.iter().find(|case| case.name == name);
        matching.copied().ok_or_else(|| format!("no such planted bug; there are {}", known_names()))
    }

    /// Returns whether the bug can show in a run.
    pub fn can_show_in(&self, options: &RunOptions) -> bool {
        let swarm = SwarmConfig::new(options.seed);
        let nemesis = options.nemesis();
        (options.workload != WorkloadKind::Model || nodes_per_region(options.seed) == self.nodes_per_region)
            && match TopologyScenario::new(Script::Drawn).change_sequence(options.seed) {
                ChangeSequence::Mixed(rounds) => (self.round_filter)(rounds[0]),
                _ => true,
            }
            && (self.seed_filter)(options.seed)
            && self.features.iter().all(|feature| swarm.has(*feature))
            && self.faults.iter().all(|fault| nemesis.has_fault(*fault))
    }
}

impl PlantedBug {
    /// Returns whether the bug shows only with backups.
    pub fn needs_backups(self) -> bool {
        BUG_CASES.iter().any(|case| case.bug == self && case.features.contains(&Feature::Backups))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn injected_bug_names_are_unique() {
        for case in BUG_CASES {
            assert_eq!(BugCase::by_name(case.name).map(|matching| matching.bug), Ok(case.bug));
        }
    }
}
