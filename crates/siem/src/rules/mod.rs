//! The detection rules that a node has loaded, and their sources.

pub mod snapshot;
pub mod source;
