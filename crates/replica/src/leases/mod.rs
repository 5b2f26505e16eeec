//! Leased tasks: background work that exactly one node of a region does at a time.

pub mod assign;
pub mod handle;
