//! The end of versions: locks, purges, expiry and erasure.
//!
//! Only a tenant's [`home`] region changes a lock or removes a version, in the order of one log. Otherwise a hold in
//! one region would race a deletion in another. Every removal passes [`lock::obstacle`], whose order is: the tenant's
//! legal hold, the version's, its retention.

pub(crate) mod abort;
pub(crate) mod collect;
pub(crate) mod home;
pub mod lock;
pub(crate) mod purge;
pub mod relock;
mod rewrap;
pub(crate) mod withdraw;
