//! Bugs that tests plant in this crate. Their branches are compiled out of the product.

use model::Defect;

/// A new replica replaces an old one before it has caught up.
pub const PROMOTED_EARLY: Defect = Defect::named("promoted-early");
/// A node deletes its replica as soon as the topology has another place for it.
pub const DELETED_EARLY: Defect = Defect::named("deleted-early");
