//! Drivers: each waits for input, steps one state machine and carries out the effects in order.
//!
//! Domain decisions are made in the state machines, not here.

pub(crate) mod access;
pub mod archive;
pub mod backup;
#[cfg(test)]
pub(crate) mod bed;
pub mod change_log;
pub mod commit;
pub mod copies;
pub mod detection;
pub mod erasure;
pub mod fence;
pub mod home;
pub mod incidents;
pub mod indexes;
pub(crate) mod keys;
pub mod leases;
mod purge;
pub mod raft;
pub mod refusals;
pub mod replication;
pub mod report;
pub mod retention;
pub mod views;

#[cfg(test)]
mod tests;
