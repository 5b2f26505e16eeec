//! Bugs that tests plant in this crate. Their branches are compiled out of the product.

use model::Defect;

/// A restarted leader continues without an election, and loses the writes that it had not synced.
pub const LEADER_RESTORED: Defect = Defect::named("leader-restore");
/// A restarted node votes at once, although it may have granted a lease before.
pub const EARLY_VOTES: Defect = Defect::named("early-votes");
/// A crashed node applies the last entry of the control plane only once a leader has confirmed it.
pub const COMMIT_FORGOTTEN: Defect = Defect::named("commit-forgotten");
/// An append has the same timeout whatever its size, so a follower behind a slow link never catches up.
pub const DEADLINE_ON_SIZE: Defect = Defect::named("deadline-on-size");
/// A restarted replica votes without polling the other voters' logs, although its disk may have been rolled back.
pub const VOTERS_UNASKED: Defect = Defect::named("voters-unasked");
