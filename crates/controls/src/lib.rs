//! The measures of the specification, and the mechanisms that enforce them or show that they hold.
//!
//! Read [`catalogue`] first: each measure is a list of checks. A check reads an entry of the [`registers`], the result
//! of one of the [`probes`], an observation of a node, or a [`condition`]. [`status`] combines them, and [`reports`]
//! writes them for outsiders. The refusals themselves are in `machine::control`, so that no route can skip them.

pub mod catalogue;
pub mod condition;
pub mod continuity;
pub mod deadlines;
mod periods;
mod permission;
pub mod probes;
pub mod processing;
pub mod registers;
pub mod releases;
pub mod reports;
pub mod signed_report;
pub mod sites;
pub mod status;
pub mod steps;
pub mod subjects;
pub mod types;
