//! The state machines behind the Raft groups, which define the effects of commands.
//!
//! Read [`command::Command`] first, then [`data::DataMachine`], which executes commands on the records of a data group;
//! each kind of command has a module that adds methods to `data::Executor`. [`control::ControlMachine`] executes
//! commands on [`control::ControlState`], the tenants, tables and accounts of the cluster. The leader runs a command
//! once ([`log::evaluate`]), and all replicas write its effects ([`log::entry::Effects`]).
//!
//! The modules form layers, and none imports from a higher one:
//!
//! 1. Rows: [`keys`] has their layout, [`kinds`] their backup and their place in the [`inventory`], [`view`] the
//!    pending writes.
//! 2. Formats: [`draft`], [`command`], [`compat`].
//! 3. The machine of a data group: [`state`], [`data`], [`log`].
//! 4. Subjects: [`control`], [`records`], [`reads`], [`history`], [`retention`], [`snapshots`], [`regions`],
//!    [`partitions`], [`backups`], [`dedup`], `lease`.
//!
//! Invariant: the machines are deterministic. They use no clock, no randomness, and nothing outside the log entry and
//! the group's own state store.

pub mod backups;
pub mod checksum;
pub mod command;
pub mod compat;
pub mod control;
pub mod data;
pub mod dedup;
pub mod defects;
pub mod draft;
pub mod history;
pub mod inventory;
pub mod keys;
pub mod kinds;
mod lease;
pub mod listens;
pub mod log;
pub mod partitions;
pub mod reads;
pub mod records;
pub mod regions;
pub mod retention;
pub mod snapshots;
pub mod state;
pub mod view;

pub use snapshots::ChunkSizes;

#[cfg(test)]
mod tests;
