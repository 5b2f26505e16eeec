//! Bugs that tests plant in this crate. Their branches are compiled out of the product.

use model::Defect;

/// A new replica replaces an old one before it has caught up.
pub const PROMOTED_EARLY: Defect = Defect::named("promoted-early");
/// A node deletes its replica as soon as the topology has another place for it.
pub const DELETED_EARLY: Defect = Defect::named("deleted-early");
/// A tenant leaves a region although files of its recordings could not be copied.
pub const ABSENT_FILES_IGNORED: Defect = Defect::named("absent-taken-for-gone");
/// A tenant is erased in a region before its new one has a backup.
pub const MOVED_WITHOUT_BACKUP: Defect = Defect::named("moved-without-backup");
/// A node is removed with the last copies of recordings.
pub const LAST_FILES_REMOVED: Defect = Defect::named("last-files-removed");
/// A node is removed with acknowledged events in its buffers.
pub const BUFFERS_IGNORED: Defect = Defect::named("buffers-ignored");
/// Healing treats a node as dead although only a minority cannot reach it.
pub const HEALED_BY_MINORITY: Defect = Defect::named("healed-by-minority");
