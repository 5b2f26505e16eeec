//! The path of commands into Raft groups: [`proposer`] queues and batches them, and [`clocks`] stamps them.

pub mod batch;
pub mod clocks;
pub mod feature_version;
pub mod log_clock;
pub mod proposer;
mod queue;
