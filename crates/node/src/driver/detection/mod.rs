//! The shards of detection: events in, alerts out, rules on trial.

pub(crate) mod examples;
pub(crate) mod gauge;
pub mod record;
pub(crate) mod reprocess;
pub mod rule_snapshot;
mod segments;
pub mod shard;
pub(crate) mod status;
pub mod streams;
pub(crate) mod trial;
