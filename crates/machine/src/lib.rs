//! The state machines behind the Raft groups, which define the effects of commands.
//!
//! Read [`command::Command`] first, then [`data::DataMachine`], which executes commands on the records of a data group;
//! each kind of command has a module that adds methods to `data::Step`. [`control::ControlMachine`] executes commands
//! on [`control::Control`], the tenants, tables and accounts of the cluster. The leader runs a command once
//! ([`evaluate`]), and all replicas write its effects ([`entry::Effects`]). [`keys`] has the layout of the stored rows.
//!
//! They are deterministic: no clock, no randomness, nothing outside the log entry and the group's own state store.
//! Throughout the crate, `space` is that state store, and `edition` the group's feature version ([`compat`]).

mod apply;
pub mod command;
pub mod compat;
mod conditions;
pub mod control;
pub mod copy;
mod count;
mod counter;
pub mod data;
pub mod dedup;
pub mod defects;
mod deletion;
mod derived;
pub mod draft;
pub mod duplicates;
pub mod entry;
pub mod erase;
pub mod evaluate;
pub mod fence;
mod foreign;
pub mod forget;
pub mod generated;
mod grant;
mod guarded;
pub mod history;
pub mod images;
pub mod index;
pub mod keys;
pub mod kinds;
pub mod known_topology;
mod lease;
pub mod log_writer;
pub mod mask;
mod merge;
pub mod moment;
pub mod page;
mod purge;
mod read_audit;
pub mod reader;
pub mod reads;
pub mod rebuild;
pub mod residence;
mod returning;
pub mod snapshot;
mod sort;
pub mod stock;
pub mod tenure;
mod ties;
pub mod transact;
mod unique;
pub mod values;
pub mod view;
mod visit;

pub use snapshot::Sizes;

#[cfg(test)]
mod tests;
