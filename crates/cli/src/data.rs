//! Tenants and their tables, records and recordings, retention and erasure.

pub mod sql;
mod follow;
pub mod buckets;
pub mod erasures;
pub mod name;
pub mod recordings;
pub mod records;
pub mod retention;
pub mod tables;
pub mod tenants;
mod transfer;
