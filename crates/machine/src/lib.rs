//! The state machines behind the Raft groups, which define the effects of commands.
//!
//! They are deterministic: no clock, no randomness, nothing outside the log entry and the group's own state store.

mod apply;
pub mod command;
pub mod control;
pub mod copy;
mod count;
mod counter;
pub mod data;
pub mod dedup;
mod derived;
pub mod draft;
pub mod duplicates;
pub mod entry;
pub mod erase;
pub mod evaluate;
mod exact;
pub mod fence;
mod foreign;
pub mod forget;
mod grant;
pub mod history;
pub mod index;
pub mod keys;
pub mod kinds;
mod lease;
pub mod log_writer;
pub mod look;
pub mod moment;
pub mod page;
mod purge;
pub mod reader;
pub mod rebuild;
pub mod snapshot;
pub mod stock;
pub mod transact;
mod unique;
pub mod values;
pub mod view;
mod views;

pub use model::Defect;
pub use snapshot::Sizes;

#[cfg(test)]
mod bound_tests;
#[cfg(test)]
mod copy_tests;
#[cfg(test)]
mod dedup_tests;
#[cfg(test)]
mod erase_tests;
#[cfg(test)]
mod evaluate_tests;
#[cfg(test)]
mod exact_tests;
#[cfg(test)]
mod fence_tests;
#[cfg(test)]
mod follow_tests;
#[cfg(test)]
mod forget_tests;
#[cfg(test)]
mod index_tests;
#[cfg(test)]
mod lease_tests;
#[cfg(test)]
mod reader_tests;
#[cfg(test)]
mod rebuild_tests;
#[cfg(test)]
mod snapshot_tests;
#[cfg(test)]
mod stock_tests;
#[cfg(test)]
mod tests;
#[cfg(test)]
mod variant_tests;
#[cfg(test)]
mod views_tests;
