//! The way of commands into Raft groups: leaders, clocks, and nodes that come back.

pub mod anchor;
pub mod batch;
pub mod clocks;
pub mod edition;
pub mod log_clock;
pub mod proposer;
pub mod queue;
pub mod rejoin;
pub mod route;
