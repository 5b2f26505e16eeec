//! Bugs that tests plant in this crate. Their branches are compiled out of the product.

use model::Defect;

/// Half of the match records are not sent to the region that evaluates correlations across regions.
pub const MATCH_RECORD_LOST: Defect = Defect::named("tuple-lost");
/// The writer of the archive commits its files, and its positions only afterwards.
pub const POSITIONS_COMMITTED_LATE: Defect = Defect::named("positions-apart");
/// A merge of the archive's files removes them, and does not add the new one.
pub const MERGE_LOST: Defect = Defect::named("merge-lost");
