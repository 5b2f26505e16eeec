//! The `holdfast` binary: the commands that set up and run a node, and the client of its API.
//!
//! Read these first:
//! - `command::Command` lists all commands, and names the module of each.
//! - `connection::Remote` has the options that choose a cluster and an account, and creates a `connection::Client`.
//! - `data::tenants` is a short command to copy from. It sends and reads the types of `store::types`.
//! - `compat` translates the spellings of earlier releases, so that no other module knows them.
//!
//! Each folder has the commands under one heading of `holdfast --help`; `connection` and `terminal` serve them all.
//! `topology` has the changes of nodes and regions, for `cluster` and `tenants`; `apply` and `drill` are one command
//! each.

mod access;
mod accounts;
pub mod allocator;
mod apply;
mod backups;
mod command;
mod compat;
mod connection;
mod controls;
mod data;
#[cfg(test)]
mod doc_commands;
mod drill;
mod hints;
mod host;
mod incidents;
#[cfg(test)]
mod sample;
mod security;
mod terminal;
mod topology;

pub use command::run;
pub use host::start;
