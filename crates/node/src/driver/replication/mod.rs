//! Changes between regions: pulled, served, and missed.

mod inherit;
pub mod pull;
pub mod serve;
mod share;
pub mod silence;
pub mod snapshot;
