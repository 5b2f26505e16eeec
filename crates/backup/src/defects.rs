//! Bugs that tests plant in this crate. Their branches are compiled out of the product.

use model::Defect;

/// A restore assumes that a region knows all tables, although its chain restarted before it learned of them.
pub const BREAK_IGNORED: Defect = Defect::named("break-ignored");
/// A restore keeps objects of the control plane that were deleted after the full backup.
pub const DELETION_NOT_RESTORED: Defect = Defect::named("deletion-not-restored");
/// A backup keeps using a holder that has no destination.
pub const HOLDER_KEPT: Defect = Defect::named("holder-kept");
/// A restore stops at a gap in the data, and so lacks changes of the control plane that its region learnt of late.
pub const LATE_CHANGES_LOST: Defect = Defect::named("late-changes-lost");
/// A restore keeps versions only of tables that had them in the full backup.
pub const VERSIONS_NOT_RESTORED: Defect = Defect::named("versions-not-restored");
