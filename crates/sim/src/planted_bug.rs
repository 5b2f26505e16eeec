//! Planted bugs. Each breaks one guarantee of the environment or of the node, to show that a checker notices.
//!
//! A planted bug is never reachable outside the simulator, except for the test defects that a start accepts
//! (`model::Defect`).

use model::Defect;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PlantedBug {
    /// A defect inside the node.
    InNode(Defect),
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
    /// Linearizable reads are served from the node's local state.
    StaleRead,
    /// Stored results are not found by idempotency key, so a retry is applied twice.
    DuplicateApply,
    /// Stored checkpoints and alerts are not found again, so a repeated checkpoint takes effect twice.
    AlertTwice,
    /// The next leaseholder of a detection shard does not find the state of the shard's correlations.
    StateForgotten,
    /// A shard's read position and state are not stored atomically: sometimes only the position is stored.
    CursorNotAtomic,
    /// A crashed node forgets the reads that it has served and not yet written to the audit log.
    ReadsForgotten,
    /// Old and new values of erased data stay in the audit log.
    ValuesLeft,
    /// Restrictions are in the log and in memory, but not in the stored state, so a restore ends them.
    RestrictionForgotten,
}

impl PlantedBug {
    /// Returns the name on the command line.
    pub const fn name(self) -> &'static str {
        match self {
            Self::InNode(defect) => defect.name(),
            Self::ValuesLeft => "values-left",
            Self::RestrictionForgotten => "restriction-forgotten",
            Self::TenantMixed => "tenant-mixed",
            Self::LyingFsync => "lying-fsync",
            Self::StaleRead => "stale-read",
            Self::EarlyAck => "early-ack",
            Self::VoteForgotten => "vote-forgotten",
            Self::DuplicateApply => "duplicate-apply",
            Self::AuditLeafDropped => "audit-leaf-dropped",
            Self::ReadsForgotten => "reads-forgotten",
            Self::AlertTwice => "alert-twice",
            Self::StateForgotten => "state-forgotten",
            Self::CursorNotAtomic => "cursor-apart",
        }
    }

    /// Returns the defect to switch on inside the node; none if the bug sits in the node's environment.
    pub const fn defect(self) -> Option<Defect> {
        if let Self::InNode(defect) = self { Some(defect) } else { None }
    }
}
