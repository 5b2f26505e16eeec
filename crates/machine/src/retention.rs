//! Removal of data: expiry, purges and erasure, and the fences that order them with writes.

pub mod cleanup;
pub mod erase;
pub mod fence;
mod purge;
