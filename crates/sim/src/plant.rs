//! Planted bugs. Each breaks one guarantee of the environment or of the node, to show that a checker notices.
//!
//! A planted bug is never reachable outside the simulator, except for the test defects that a start accepts
//! (`machine::Defect`).

use machine::Defect;

/// A planted bug.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Plant {
    /// A restarted leader goes on without an election: openraft's default `enable_leader_restore`.
    LeaderRestore,
    /// Disks acknowledge syncs that they did not do.
    LyingFsync,
    /// The Raft log is acknowledged before it is durable.
    EarlyAck,
    /// A vote is not durable, so a restarted node votes again in the same term.
    VoteForgotten,
    /// Some leaves of the audit log are not written.
    AuditLeafDropped,
    /// Some records are written under another tenant's key.
    TenantMixed,
    /// Linearizable reads are answered from the node's local state.
    StaleRead,
    /// Stored results are not found by idempotency key, so a retry is carried out twice.
    DuplicateApply,
    /// Stored reports and alerts are not found again, so a repeated report takes effect twice.
    AlertTwice,
    /// The next leaseholder of a detection shard does not find the state of the shard's correlations.
    StateForgotten,
    /// A restarted node forgets its hybrid logical clock and trusts the wall clock.
    ClockOrdered,
    /// Reports are accepted under leases that have ended, so two nodes run one leased task.
    Unfenced,
    /// A shard's read position and state are not stored atomically: sometimes only the position is stored.
    CursorApart,
    /// Nodes forget which events they have accepted, so redelivered events are stored again.
    DeliveryForgotten,
    /// Match records are lost on their way to the node that evaluates correlations across regions.
    TupleLost,
    /// Leaders evaluate before they have applied their log, and the effects are valid in any state.
    BaseIgnored,
    /// Effects are lost if those of the next entry are written in the same batch.
    EffectLost,
    /// Indexes keep the entries that records had before they changed.
    IndexStale,
    /// Tables are written in the region that was asked, and not in the home region.
    HomeIgnored,
    /// Counters fall below zero.
    FloorIgnored,
    /// Versions are kept for half of all changes.
    VersionLost,
    /// A crashed node forgets the reads that it has answered and not written to the audit log yet.
    ReadsForgotten,
    /// Fields are written by their new merge rule over the values of before.
    PlaceIgnored,
    /// Copies of tables have the records of several moments.
    CopyTorn,
    /// Followers are not told that changes are gone which they have not seen.
    GapIgnored,
    /// Snapshots from other regions replace the records that are here.
    JoinBlind,
    /// Deletions are forgotten before all regions have them.
    DeletionForgotten,
    /// Old and new values of erased data stay in the audit log.
    ValuesLeft,
}

impl Plant {
    /// Every bug with its name and the number of seeds within which it must be caught. A number of 0 keeps the bug out
    /// of the gate, because it is still too hard to find: `sim plant NAME --seeds N` looks for it.
    pub const ALL: &[(&str, Self, u64)] = &[
        ("leader-restore", Self::LeaderRestore, 40),
        ("lying-fsync", Self::LyingFsync, 5),
        ("early-ack", Self::EarlyAck, 0),
        ("vote-forgotten", Self::VoteForgotten, 0),
        ("audit-leaf-dropped", Self::AuditLeafDropped, 2),
        ("tenant-mixed", Self::TenantMixed, 2),
        ("stale-read", Self::StaleRead, 5),
        ("duplicate-apply", Self::DuplicateApply, 20),
        ("alert-twice", Self::AlertTwice, 5),
        ("state-forgotten", Self::StateForgotten, 5),
        ("clock-ordered", Self::ClockOrdered, 0),
        ("unfenced", Self::Unfenced, 5),
        ("cursor-apart", Self::CursorApart, 5),
        ("delivery-forgotten", Self::DeliveryForgotten, 5),
        ("tuple-lost", Self::TupleLost, 5),
        ("base-ignored", Self::BaseIgnored, 20),
        ("effect-lost", Self::EffectLost, 5),
        ("index-stale", Self::IndexStale, 2),
        ("home-ignored", Self::HomeIgnored, 5),
        ("floor-ignored", Self::FloorIgnored, 5),
        ("version-lost", Self::VersionLost, 2),
        ("reads-forgotten", Self::ReadsForgotten, 5),
        ("place-ignored", Self::PlaceIgnored, 5),
        ("copy-torn", Self::CopyTorn, 20),
        ("gap-ignored", Self::GapIgnored, 5),
        ("join-blind", Self::JoinBlind, 20),
        ("deletion-forgotten", Self::DeletionForgotten, 0),
        ("values-left", Self::ValuesLeft, 2),
    ];

    /// Returns the number of kills per run if only runs that kill leaseholders can find this bug.
    pub const fn hunt(self) -> Option<u64> {
        match self {
            Self::AlertTwice
            | Self::StateForgotten
            | Self::Unfenced
            | Self::CursorApart
            | Self::DeliveryForgotten
            | Self::TupleLost => Some(20),
            _ => None,
        }
    }

    /// Returns the defect to switch on inside the node; none if the bug sits in the node's environment.
    pub const fn defect(self) -> Option<Defect> {
        match self {
            Self::LeaderRestore => Some(Defect::LeaderRestored),
            Self::Unfenced => Some(Defect::Unfenced),
            Self::DeliveryForgotten => Some(Defect::DeliveryForgotten),
            Self::TupleLost => Some(Defect::TupleLost),
            Self::BaseIgnored => Some(Defect::BaseIgnored),
            Self::EffectLost => Some(Defect::EffectLost),
            Self::IndexStale => Some(Defect::IndexStale),
            Self::HomeIgnored => Some(Defect::HomeIgnored),
            Self::FloorIgnored => Some(Defect::FloorIgnored),
            Self::VersionLost => Some(Defect::VersionLost),
            Self::PlaceIgnored => Some(Defect::PlaceIgnored),
            Self::CopyTorn => Some(Defect::CopyTorn),
            Self::GapIgnored => Some(Defect::GapIgnored),
            Self::JoinBlind => Some(Defect::JoinBlind),
            Self::DeletionForgotten => Some(Defect::DeletionForgotten),
            _ => None,
        }
    }

    /// Finds a bug by its name.
    pub fn parse(name: &str) -> Option<Self> {
        Self::ALL.iter().find(|(known, _, _)| *known == name).map(|(_, plant, _)| *plant)
    }
    /// Returns the bug's name.
    pub fn name(self) -> &'static str {
        Self::ALL.iter().find(|(_, plant, _)| *plant == self).map_or("", |(name, _, _)| name)
    }
}
