//! Replication from other regions, and tenants that move between regions.

mod foreign;
pub mod residence;
