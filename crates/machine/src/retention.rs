//! Removal of data: expiry, purges and erasure, and the fences that order them with writes.

pub mod erase;
pub mod fence;
pub mod forget;
mod purge;
