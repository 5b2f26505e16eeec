//! Replication between regions. The leader of each group [pulls](pull) the changes of every other region, which
//! [serves](serve) them from its change log, or from a [`snapshot`] once that is truncated.

pub mod fence;
pub mod home;
mod inherit;
pub mod lineage;
pub mod links;
mod moved;
pub mod pull;
mod puller;
mod receive;
mod residency;
pub mod serve;
pub mod silence;
pub mod snapshot;
