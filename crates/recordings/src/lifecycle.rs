//! The end of versions: locks, purges, expiry and erasure.
//!
//! Invariant: only a tenant's [`home`] region changes a lock or removes a version, in the order of one log. Otherwise a
//! hold in one region would race a deletion in another. Every removal passes [`lock::removal_blocker`], which checks
//! the tenant's legal hold, the version's legal hold, and its retention, in this order.

pub(crate) mod abort;
pub(crate) mod collector;
pub(crate) mod home;
pub mod lock;
pub(crate) mod purge;
pub mod relock;
mod rewrap;
pub(crate) mod withdraw;
