//! Tenants and their tables and records, retention and erasure.

pub mod erasures;
pub mod name;
pub mod records;
pub mod retention;
pub mod tables;
pub mod tenants;
mod transfer;
