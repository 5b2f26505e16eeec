//! Tenants and their tables, records and recordings, retention and erasure.

pub mod buckets;
pub mod erasures;
mod follow;
pub mod name;
pub mod recordings;
pub mod records;
pub mod retention;
pub mod sql;
pub mod tables;
pub mod tenants;
mod transfer;
