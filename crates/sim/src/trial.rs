//! The planted bugs, each with a run in which a checker has to find it.

use crate::nemesis::Fault;
use crate::plant::Plant;
use crate::run::nodes_of;
use crate::run::options::{Load, Options};
use crate::scenario::{Scenario, Script};
use model::Defect;
use reference::topology::{ChangeSequence, FollowUp, LossRecovery, MixedRound};
use reference::{FIRST_PROTECTIONS_SEED, FIRST_QUERIES_SEED, Feature, SwarmConfig};

/// A planted bug with the check that must catch it. Any other failure, a crash or a hang included, does not count.
#[derive(Clone, Copy, Debug)]
pub struct Trial {
    pub name: &'static str,
    pub plant: Plant,
    /// The name of the check, with which its violations start.
    pub check: &'static str,
    /// The workload; none if the bug needs real processes.
    pub load: Option<Load>,
    /// The features that a seed needs for the bug to show. Other seeds are not tried, to save time.
    features: &'static [Feature],
    /// The faults that it needs.
    faults: &'static [Fault],
    /// The round with which a mixed seed must begin.
    round: fn(MixedRound) -> bool,
    /// Any other condition on the seed.
    seed: fn(u64) -> bool,
    /// The number of nodes in each region.
    nodes: u64,
    /// The seed at which the search starts: one that has caught the bug before.
    pub from: u64,
}

/// A bug between regions, which the reference model must catch.
pub(crate) const fn model(plant: Plant, check: &'static str, features: &'static [Feature]) -> Trial {
    Trial {
        name: plant.name(),
        plant,
        check,
        load: Some(Load::Model),
        features,
        faults: &[],
        round: |_| true,
        seed: |_| true,
        nodes: 1,
        from: 1,
    }
}

/// A bug that shows in the logs.
pub(crate) const fn logs(plant: Plant, check: &'static str) -> Trial {
    Trial { load: Some(Load::Logs), ..model(plant, check, &[]) }
}

/// A bug in an obligation towards data subjects.
const fn subject(defect: Defect, check: &'static str) -> Trial {
    Trial { load: Some(Load::Subjects), ..model(Plant::Inside(defect), check, &[]) }
}

/// A bug that shows when leaseholders are killed.
pub(crate) const fn hunt(plant: Plant, check: &'static str) -> Trial {
    Trial { load: Some(Load::Hunt(20)), ..model(plant, check, &[]) }
}

/// A bug in a change of the topology, with the script that provokes it.
const fn change(defect: Defect, check: &'static str, script: Script) -> Trial {
    Trial { load: Some(Load::Topology(Scenario::of(script))), ..model(Plant::Inside(defect), check, &[]) }
}

/// A loss that only the mixed seeds can show.
const fn mixed(defect: Defect, round: fn(MixedRound) -> bool, from: u64) -> Trial {
    Trial { features: &[Feature::Backups], round, ..change(defect, "losses", Script::Drawn) }.at(from)
}

/// A bug of recordings, which only the seeds with buckets can show.
const fn recording(defect: Defect, check: &'static str, from: u64) -> Trial {
    model(Plant::Inside(defect), check, &[Feature::Recordings]).at(from)
}

/// A bug in the detection of rollbacks.
const fn past(defect: Defect, check: &'static str, faults: &'static [Fault], from: u64) -> Trial {
    model(Plant::Inside(defect), check, &[]).under(faults).at(from)
}

/// Every planted bug.
pub const TRIALS: &[Trial] = {
    use Feature::*;
    use Plant::Inside;
    &[
        model(Inside(store::defects::DESTROYED_WITHOUT_DECISION), "records", &[TableDrops])
            .under(&[Fault::Sever])
            .at(1021),
        model(Inside(consensus::defects::COMMIT_FORGOTTEN), "control", &[FieldChanges, Indexes])
            .under(&[Fault::Sever, Fault::Flicker])
            .at(1101),
        model(Inside(machine::defects::SNAPSHOT_SKIPS), "records", &[Snapshots, LargeRecords, Deletes])
            .under(&[Fault::Sever])
            .at(1072),
        model(Inside(store::defects::ERASED_ONCE), "removal", &[Erasures]).under(&[Fault::Sever]).at(141),
        model(Inside(store::defects::EXPIRY_EARLY), "records", &[Expiry]).under(&[Fault::Sever]).at(88),
        model(Inside(store::defects::EXPIRY_SKIPPED), "removal", &[Expiry]).at(10),
        Trial { load: None, ..model(Inside(machine::defects::PAGE_TORN), "atomicity", &[Bank]) },
        model(Inside(store::defects::FEED_OUTDATED), "feed", &[Feed, FieldChanges]).at(70),
        model(Inside(store::defects::INDEX_RECHOSEN), "pages", &[Pages, Indexes]).at(7),
        model(Inside(store::defects::TRANSACTION_MOVED), "uniqueness", &[Stock, Seats]).at(380),
        model(Inside(machine::defects::UNIQUE_EARLY), "uniqueness", &[Seats]).at(81),
        model(Inside(machine::defects::STOCK_ORPHANED), "stock", &[Stock]).under(&[Fault::LostRegion]).at(31),
        model(Inside(machine::defects::COUNTER_BLIND), "counters", &[Counters, Deletes]).at(84),
        model(Inside(machine::defects::INDEX_STALE), "pages", &[Pages]).at(15),
        model(Inside(store::defects::HOME_IGNORED), "uniqueness", &[Seats]).at(5),
        model(Inside(machine::defects::FLOOR_IGNORED), "stock", &[Stock]).at(4),
        model(Inside(machine::defects::VERSION_LOST), "history", &[History]).at(10),
        model(Inside(machine::defects::PLACE_IGNORED), "counters", &[FieldChanges, Counters]).at(114),
        model(Inside(machine::defects::COPY_TORN), "atomicity", &[TableCopies, Bank]).at(7),
        model(Inside(machine::defects::GAP_IGNORED), "feed", &[Feed]).at(7),
        model(Inside(machine::defects::JOIN_BLIND), "records", &[Snapshots]).under(&[Fault::Sever]).at(45),
        model(Inside(store::defects::TOMBSTONE_PURGED_EARLY), "convergence", &[Deletes]).under(&[Fault::Sever]).at(243),
        model(Inside(backup::defects::DELETION_NOT_RESTORED), "backups", &[Backups, TenantDeletion]).at(1003),
        model(Inside(backup::defects::LATE_CHANGES_LOST), "backups", &[Backups]).at(285),
        model(Inside(machine::defects::CUT_FORGOTTEN), "records", &[Backups, Erasures]).at(40),
        model(Inside(machine::defects::ERASED_RETURNS), "removal", &[Backups, Erasures]).at(97),
        model(Inside(backup::defects::VERSIONS_NOT_RESTORED), "history", &[Backups]).at(122),
        model(Plant::ValuesLeft, "removal", &[Erasures]).at(4),
        model(Plant::TenantMixed, "records", &[]).at(7),
        model(Plant::LyingFsync, "records", &[]).under(&[Fault::Flicker]).at(15),
        model(Plant::StaleRead, "records", &[]).in_raft().at(2),
        model(Inside(consensus::defects::LEADER_RESTORED), "replicas", &[]).under(&[Fault::Bounce]).in_raft().at(465),
        recording(recordings::defects::COPIES_UNSYNCED, "bytes", 1_000_002).under(&[Fault::Sever, Fault::Flicker]),
        recording(recordings::defects::BYTES_ABROAD, "files", 1_000_005),
        recording(recordings::defects::LISTEN_UNRECORDED, "listens", 1_000_005),
        recording(recordings::defects::PURGED_ANYWHERE, "locks", 1_000_005),
        recording(recordings::defects::TAGS_DROPPED, "bytes", 1_000_005),
        recording(recordings::defects::REWRITE_ANNOUNCED, "feed", 1_000_015),
        recording(recordings::defects::OBJECT_UNREAD, "files", 1_500_014).under(&[Fault::FailingStore]),
        recording(recordings::defects::OBJECT_KEPT, "files", 1_500_001),
        recording(siem::defects::POSITIONS_COMMITTED_LATE, "archive", 1_500_002),
        recording(siem::defects::MERGE_LOST, "archive", 1_500_001),
        recording(recordings::defects::KEY_NOT_REWRAPPED, "service", 1_000_014),
        model(Inside(store::defects::CONDITION_IGNORED), "conditions", &[Conditions]).at(FIRST_QUERIES_SEED),
        model(Inside(store::defects::EXTENSION_IGNORED), "records", &[ExpiryFields])
            .under(&[Fault::Sever])
            .at(2_000_272),
        model(Inside(machine::defects::MERGED_TWICE), "pages", &[Queries]).at(FIRST_QUERIES_SEED),
        model(Plant::RestrictionForgotten, "protections", &[Protections, Backups]).at(FIRST_PROTECTIONS_SEED),
        past(machine::defects::CHAINS_UNCOMPARED, "service", &[Fault::RolledBackRegion], 800_301),
        Trial {
            features: &[Backups],
            ..past(replica::defects::BACKUPS_UNCOMPARED, "pasts", &[Fault::RolledBackRegion], 800_019)
        },
        Trial {
            features: &[Backups],
            ..past(backup::defects::BREAK_IGNORED, "backups", &[Fault::RolledBackNode], 800_163)
        },
        past(consensus::defects::VOTERS_UNASKED, "stop", &[Fault::RolledBackNode], 800_017).in_raft(),
        model(Inside(machine::defects::VALUES_UNHASHED), "status", &[]).in_raft().at(9),
        model(Inside(replica::defects::REGIONS_UNCOMPARED), "status", &[]).at(10),
        subject(store::defects::PAST_UNSEARCHED, "subject"),
        subject(store::defects::REFERENCES_UNFOLLOWED, "subject"),
        subject(store::defects::ERASURE_ABANDONED, "subject"),
        subject(store::defects::VERIFIED_BY_MAJORITY, "subject").at(20),
        subject(store::defects::TYPES_IGNORED, "stranger"),
        subject(replica::defects::RECIPIENT_IGNORED, "category"),
        subject(machine::defects::AGE_RENEWED, "retention"),
        subject(store::defects::HOLD_UNVERSIONED, "hold"),
        subject(replica::defects::COPY_UNRESTRICTED, "restriction"),
        logs(Plant::EarlyAck, "durability"),
        logs(Plant::VoteForgotten, "durability"),
        logs(Plant::DuplicateApply, "twice"),
        logs(Inside(machine::defects::CLOCK_ORDERED), "clock"),
        logs(Inside(machine::defects::BASE_IGNORED), "audit").at(9),
        logs(Inside(machine::defects::EFFECT_LOST), "replicas").at(6),
        logs(Plant::AuditLeafDropped, "audit"),
        logs(Plant::ReadsForgotten, "audit"),
        hunt(Plant::AlertTwice, "alerts"),
        hunt(Plant::StateForgotten, "alerts"),
        hunt(Inside(machine::defects::UNFENCED), "alerts").at(5),
        hunt(Plant::CursorApart, "alerts"),
        hunt(Inside(machine::defects::DELIVERY_FORGOTTEN), "events"),
        hunt(Inside(siem::defects::MATCH_RECORD_LOST), "alerts"),
        change(machine::defects::SEAL_IGNORED, "ownership", Script::Seals),
        change(topology::defects::PROMOTED_EARLY, "copies", Script::Learners),
        change(topology::defects::DELETED_EARLY, "deletion", Script::Learners),
        change(machine::defects::LEAVER_SUPPLIED, "residency", Script::Leaver),
        change(topology::defects::HEALED_BY_MINORITY, "control", Script::Healing),
        Trial {
            features: &[Backups],
            // A node lacks the destination, and there is a group that not all nodes hold.
            seed: |seed| seed % 2 == 1 && Scenario::of(Script::Healing).size(seed).2 > 1,
            ..change(backup::defects::HOLDER_KEPT, "backups", Script::Healing)
        }
        .at(67),
        change(store::defects::SEAL_ABANDONED, "progress", Script::Seals),
        mixed(topology::defects::ABSENT_FILES_IGNORED, |round| round.1 == Some(FollowUp::MoveTenant), 3_000_004),
        mixed(
            topology::defects::MOVED_WITHOUT_BACKUP,
            |round| (round.1, round.2) == (Some(FollowUp::MoveTenant), Some(LossRecovery::Restored)),
            3_000_244,
        ),
        mixed(topology::defects::LAST_FILES_REMOVED, |round| round.1 == Some(FollowUp::RemoveNode), 3_000_003),
        mixed(machine::defects::LOSS_UNNOTED, |round| round.2 == Some(LossRecovery::Empty), 3_000_005),
        Trial { load: None, ..mixed(topology::defects::BUFFERS_IGNORED, |_| true, 3_000_003) },
        Trial { load: None, check: "progress", ..mixed(consensus::defects::DEADLINE_ON_SIZE, |_| true, 3_000_002) },
    ]
};

impl Trial {
    const fn under(self, faults: &'static [Fault]) -> Self {
        Self { faults, ..self }
    }

    /// Starts the search at this seed.
    const fn at(self, from: u64) -> Self {
        Self { from, ..self }
    }

    /// Requires regions of three nodes, for a bug that shows only between the nodes of a region.
    const fn in_raft(self) -> Self {
        Self { nodes: crate::setup::NODES, ..self }
    }

    /// Finds a bug by its name.
    ///
    /// # Errors
    /// A message that lists the valid names.
    pub fn named(name: &str) -> Result<Self, String> {
        let known = || TRIALS.iter().map(|trial| trial.name).collect::<Vec<_>>().join(", ");
        let found = TRIALS.iter().find(|trial| trial.name == name);
        found.copied().ok_or_else(|| format!("no such planted bug; there are {}", known()))
    }

    /// Returns whether the bug can show in a run.
    pub fn suits(&self, options: &Options) -> bool {
        let swarm = SwarmConfig::new(options.seed);
        let nemesis = options.nemesis();
        (options.load != Load::Model || nodes_of(options.seed) == self.nodes)
            && match Scenario::of(Script::Drawn).course(options.seed) {
                ChangeSequence::Mixed(rounds) => (self.round)(rounds[0]),
                _ => true,
            }
            && (self.seed)(options.seed)
            && self.features.iter().all(|feature| swarm.has(*feature))
            && self.faults.iter().all(|fault| nemesis.has(*fault))
    }
}

impl Plant {
    /// Returns whether the bug shows only with backups.
    pub fn needs_backups(self) -> bool {
        TRIALS.iter().any(|trial| trial.plant == self && trial.features.contains(&Feature::Backups))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_name_leads_to_its_own_bug() {
        for trial in TRIALS {
            assert_eq!(Trial::named(trial.name).map(|found| found.plant), Ok(trial.plant));
        }
    }
}
