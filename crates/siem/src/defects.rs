//! Bugs that tests plant in this crate. Their branches are compiled out of the product.

use model::Defect;

/// Half of the match records are not sent to the region that evaluates correlations across regions.
pub const TUPLE_LOST: Defect = Defect::named("tuple-lost");
