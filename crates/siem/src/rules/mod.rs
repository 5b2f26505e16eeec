//! The detection rules that a node has loaded, and their sources.

pub(crate) mod canary;
pub mod snapshot;
pub mod source;
