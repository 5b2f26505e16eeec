//! The planted bugs, each with a run in which a checker has to find it.

use crate::nemesis::Fault;
use crate::plant::Plant;
use crate::run::nodes_of;
use crate::run::options::{Load, Options};
use crate::scenario::{Scenario, Script};
use machine::Defect;
use reference::{Feature, QUERIES_FROM, Swarm};

/// A planted bug with the check that must catch it. Anything else that fails, a crash or a hang included, is no catch.
#[derive(Clone, Copy, Debug)]
pub struct Trial {
    pub name: &'static str,
    pub plant: Plant,
    /// The name of the check, with which its findings begin.
    pub check: &'static str,
    /// The clients; none if the bug needs real threads.
    pub load: Option<Load>,
    /// The features that a seed needs for the bug to show. Other seeds are not tried, to save time.
    features: &'static [Feature],
    /// The faults that it needs.
    faults: &'static [Fault],
    /// The number of nodes in each region.
    nodes: u64,
    /// The seed at which the search begins: one that has caught the bug before.
    pub from: u64,
}

/// A bug between regions, which the reference model must catch.
pub(crate) const fn model(
    name: &'static str,
    plant: Plant,
    check: &'static str,
    features: &'static [Feature],
) -> Trial {
    Trial { name, plant, check, load: Some(Load::Model), features, faults: &[], nodes: 1, from: 1 }
}

/// A bug that shows in the logs.
pub(crate) const fn logs(name: &'static str, plant: Plant, check: &'static str) -> Trial {
    Trial { load: Some(Load::Logs), ..model(name, plant, check, &[]) }
}

/// A bug that shows when leaseholders are killed.
pub(crate) const fn hunt(name: &'static str, plant: Plant, check: &'static str) -> Trial {
    Trial { load: Some(Load::Hunt(20)), ..model(name, plant, check, &[]) }
}

/// A bug in a change of the topology, with the script that provokes it.
const fn change(name: &'static str, defect: Defect, check: &'static str, script: Script) -> Trial {
    Trial { load: Some(Load::Topology(Scenario::of(script))), ..model(name, Plant::Inside(defect), check, &[]) }
}

/// A bug of recordings, which only the seeds with buckets can show.
const fn recording(name: &'static str, defect: Defect, check: &'static str, from: u64) -> Trial {
    model(name, Plant::Inside(defect), check, &[Feature::Recordings]).at(from)
}

/// Every planted bug.
pub const TRIALS: &[Trial] = {
    use Defect as D;
    use Feature::*;
    use Plant::Inside;
    &[
        model("undecided", Inside(D::Undecided), "records", &[Drops]).under(&[Fault::Sever]).at(1478),
        model("commit-forgotten", Inside(D::CommitForgotten), "control", &[Fields, Indexes])
            .under(&[Fault::Sever, Fault::Flicker])
            .at(1423),
        model("snapshot-skips", Inside(D::SnapshotSkips), "records", &[Snapshots, Large, Deletes])
            .under(&[Fault::Sever])
            .at(1997),
        model("erased-once", Inside(D::ErasedOnce), "removal", &[Erasures]).under(&[Fault::Sever]).at(141),
        model("expiry-early", Inside(D::ExpiryEarly), "records", &[Expiry]).under(&[Fault::Sever]).at(88),
        Trial { load: None, ..model("page-torn", Inside(D::PageTorn), "atomicity", &[Bank]) },
        model("feed-outdated", Inside(D::FeedOutdated), "feed", &[Feed, Fields]).at(70),
        model("index-rechosen", Inside(D::IndexRechosen), "pages", &[Pages, Indexes]).at(7),
        model("transaction-moved", Inside(D::TransactionMoved), "uniqueness", &[Stock, Seats]).at(137),
        model("unique-early", Inside(D::UniqueEarly), "uniqueness", &[Seats]).at(81),
        model("stock-orphaned", Inside(D::StockOrphaned), "stock", &[Stock]).under(&[Fault::LostRegion]).at(31),
        model("counter-blind", Inside(D::CounterBlind), "counters", &[Counters, Deletes]).at(68),
        model("index-stale", Inside(D::IndexStale), "pages", &[Pages]).at(15),
        model("home-ignored", Inside(D::HomeIgnored), "uniqueness", &[Seats]).at(5),
        model("floor-ignored", Inside(D::FloorIgnored), "stock", &[Stock]).at(4),
        model("version-lost", Inside(D::VersionLost), "history", &[History]).at(10),
        model("place-ignored", Inside(D::PlaceIgnored), "counters", &[Fields, Counters]).at(35),
        model("copy-torn", Inside(D::CopyTorn), "atomicity", &[Copies, Bank]).at(7),
        model("gap-ignored", Inside(D::GapIgnored), "feed", &[Feed]).at(7),
        model("join-blind", Inside(D::JoinBlind), "records", &[Snapshots]).under(&[Fault::Sever]).at(45),
        model("deletion-forgotten", Inside(D::DeletionForgotten), "convergence", &[Deletes])
            .under(&[Fault::Sever])
            .at(37),
        model("deletion-not-restored", Inside(D::DeletionNotRestored), "backups", &[Backups, Leavers]).at(1603),
        model("timeline-reused", Inside(D::TimelineReused), "backups", &[Backups]).at(82),
        model("cut-forgotten", Inside(D::CutForgotten), "records", &[Backups, Erasures]).at(40),
        model("erased-returns", Inside(D::ErasedReturns), "removal", &[Backups, Erasures]).at(52),
        model("versions-not-restored", Inside(D::VersionsNotRestored), "history", &[Backups]).at(122),
        model("values-left", Plant::ValuesLeft, "removal", &[Erasures]).at(4),
        model("tenant-mixed", Plant::TenantMixed, "records", &[]).at(7),
        model("lying-fsync", Plant::LyingFsync, "records", &[]).under(&[Fault::Flicker]).at(15),
        model("stale-read", Plant::StaleRead, "records", &[]).in_raft().at(2),
        model("leader-restore", Inside(D::LeaderRestored), "records", &[]).under(&[Fault::Bounce]).in_raft().at(106),
        recording("copies-unsynced", D::CopiesUnsynced, "bytes", 1_000_002).under(&[Fault::Sever, Fault::Flicker]),
        recording("bytes-abroad", D::BytesAbroad, "files", 1_000_005),
        recording("listen-unrecorded", D::ListenUnrecorded, "listens", 1_000_005),
        recording("purged-anywhere", D::PurgedAnywhere, "locks", 1_000_005),
        model("condition-ignored", Inside(D::ConditionIgnored), "conditions", &[Conditions]).at(QUERIES_FROM),
        model("extension-ignored", Inside(D::ExtensionIgnored), "records", &[DueTimes])
            .under(&[Fault::Sever])
            .at(2_000_272),
        model("merged-twice", Inside(D::MergedTwice), "pages", &[Queries]).at(QUERIES_FROM),
        logs("early-ack", Plant::EarlyAck, "durability"),
        logs("vote-forgotten", Plant::VoteForgotten, "durability"),
        logs("duplicate-apply", Plant::DuplicateApply, "twice"),
        logs("clock-ordered", Inside(D::ClockOrdered), "clock"),
        logs("base-ignored", Inside(D::BaseIgnored), "audit").at(7),
        logs("effect-lost", Inside(D::EffectLost), "replicas").at(6),
        logs("audit-leaf-dropped", Plant::AuditLeafDropped, "audit"),
        logs("reads-forgotten", Plant::ReadsForgotten, "audit"),
        hunt("alert-twice", Plant::AlertTwice, "alerts"),
        hunt("state-forgotten", Plant::StateForgotten, "alerts"),
        hunt("unfenced", Inside(D::Unfenced), "alerts").at(4),
        hunt("cursor-apart", Plant::CursorApart, "alerts"),
        hunt("delivery-forgotten", Inside(D::DeliveryForgotten), "events"),
        hunt("tuple-lost", Inside(D::TupleLost), "alerts"),
        change("seal-ignored", D::SealIgnored, "ownership", Script::Seals),
        change("promoted-early", D::PromotedEarly, "copies", Script::Learners),
        change("deleted-early", D::DeletedEarly, "deletion", Script::Learners),
        change("leaver-supplied", D::LeaverSupplied, "residency", Script::Leaver),
        change("seal-abandoned", D::SealAbandoned, "progress", Script::Seals),
    ]
};

impl Trial {
    const fn under(self, faults: &'static [Fault]) -> Self {
        Self { faults, ..self }
    }

    /// Begins the search at this seed.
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
    /// The names that there are.
    pub fn named(name: &str) -> Result<Self, String> {
        let known = || TRIALS.iter().map(|trial| trial.name).collect::<Vec<_>>().join(", ");
        let found = TRIALS.iter().find(|trial| trial.name == name);
        found.copied().ok_or_else(|| format!("no such planted bug; there are {}", known()))
    }

    /// Returns whether the bug can show in a run.
    pub fn suits(&self, options: &Options) -> bool {
        let (swarm, nemesis) = (Swarm::new(options.seed), options.nemesis());
        (options.load != Load::Model || nodes_of(options.seed) == self.nodes)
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
