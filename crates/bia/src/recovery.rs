//! The measurement of a drill: from the history of its clients to a verdict on the targets of the analysis.
//!
//! `holdfast drill` and the drills of `chaos/` both measure with it, so that their figures mean the same.

pub mod history;
pub mod measure;
pub mod phase;
pub mod verdict;
