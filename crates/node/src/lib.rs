//! A Holdfast node: the state machines of the Raft groups, the tasks that drive them, and the handlers of API requests.
//!
//! It does I/O and connects the crates that compute. It knows no command line: `cli` and the simulator start it.

pub mod birth;
pub mod bootstrap;
pub mod config;
pub mod data_keys;
pub mod driver;
pub mod event_log;
pub mod handlers;
pub mod host;
mod host_certificates;
mod host_door;
mod host_reminders;
mod host_rules;
mod host_tasks;
mod host_watch;
pub mod intake;
mod label;
mod leaked;
pub mod logins;
pub mod node;
pub mod prepared;
mod problems;
mod records;
pub mod restore;
pub mod rule_source;
pub mod start;
pub mod telemetry;
pub mod world;

pub use host_tasks::recover;
pub use node::Node;
pub use start::{Running, Start, StartFailed};
pub use world::World;
