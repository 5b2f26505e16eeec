//! The one place that releases tenants' values: records, versions, conflicts, changes, audit entries and events.
//!
//! | step | records of one table | everything else |
//! |---|---|---|
//! | the rights are checked again before the response | [`table_read::TableRead`] | [`ReleaseGate`] |
//! | hidden and restricted data is removed | [`mask`] | [`entries::EntryRights`], [`TenantConsent`] |
//! | the owner's log gets the read | [`crate::Node::audit_read`] | [`DisclosedRecords`] |
//!
//! The rules about bulk reads count the entries of the last step. Reads for a recipient also pass [`export`], and
//! all others [`budget`].

pub mod budget;
mod disclosure;
pub mod entries;
pub mod export;
mod gate;
pub mod mask;
pub mod table_read;

pub use disclosure::DisclosedRecords;
pub use gate::{ReleaseGate, TenantConsent, rights_changed_problem};
