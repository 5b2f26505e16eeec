//! Replication from other regions, and tenants that move between regions.

mod replicate;
pub mod residence;
