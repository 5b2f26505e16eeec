//! The core of a node: its Raft groups, and what every topic needs of them.
//!
//! The topics (`store`, `iam`, `siem`, `backup`) are built on this crate, which knows none of them. Read first:
//!
//! - [`Node`]: the groups. [`Node::propose`] sends a command, [`Node::authorize`] and [`Node::authorize_table`] authorise a request,
//!   and [`Node::write_audit`] writes to the audit log;
//! - [`release`]: the gate through which every response with tenants' values passes;
//! - [`world::World`]: clock, randomness, disk and network, which the simulator replaces;
//! - [`leases::handle::LeasedTask`]: work that one node of a region does at a time.

pub mod audit_log;
pub mod auth;
pub mod backlog;
pub mod call;
pub mod call_routing;
pub mod control;
pub mod defects;
pub mod exposure;
pub mod groups;
pub mod health;
pub mod holdings;
pub mod leases;
pub mod ledger;
pub mod locate;
pub mod node;
pub mod observation;
pub mod partitioning;
pub mod placement;
pub mod platform;
pub mod problems;
pub mod raft;
pub mod release;
pub mod rollback_check;
pub mod telemetry;
pub mod wait;
pub mod world;
pub mod write_delay;

pub use node::{ControlGroup, DataGroup, Node};
