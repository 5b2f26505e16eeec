//! A whole node: builds the topics on the Raft groups, and runs them on a real machine. It knows no command line.
//!
//! Read first:
//!
//! - [`Topics`]: everything that a node consists of;
//! - [`RunningNode::start`]: starts a node in any environment, for the binary and for the simulator;
//! - [`host::run`]: opens disk, network and signals by the [`config::Config`], and starts a node there.

pub mod bootstrap;
pub mod cluster;
pub mod config;
mod console;
mod copy_check;
mod health;
mod holdings;
pub mod host;
pub mod http;
pub mod keys;
mod peers;
pub mod rejoin;
mod relay;
pub mod settings;
pub mod start;
pub mod status;
#[cfg(test)]
mod tests;
mod topics;
pub mod types;
mod zones;

pub use start::{NodeStartError, RunningNode, StartParams};
pub use topics::{TopicSettings, Topics};
