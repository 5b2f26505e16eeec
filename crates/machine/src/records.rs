//! Writes of records: transactions, their conditions and counters, and the indexes and copies that follow them.

pub(crate) mod conditions;
pub mod copy;
mod counter;
mod diff;
pub mod generated;
mod guarded;
pub mod index;
pub mod mask;
mod returning;
pub mod stock;
pub mod transact;
pub(crate) mod unique;
