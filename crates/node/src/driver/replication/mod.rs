//! Changes between regions: pulled, served, and missed.

pub mod pull;
pub mod serve;
mod share;
pub mod silence;
pub mod snapshot;
