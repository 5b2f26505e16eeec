//! The other regions: their changes, and tenants that move between them.

mod foreign;
pub mod residence;
