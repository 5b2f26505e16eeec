//! The one place that releases tenants' values: records, versions, conflicts, changes, audit entries and events.
//!
//! | step | records of one table | everything else |
//! |---|---|---|
//! | the rights are checked again before the response | [`reading::Reading`] | [`Gate`] |
//! | hidden and restricted data is removed | [`mask`] | [`entries::EntryRights`], [`Admission`] |
//! | the owner's log gets the read | [`crate::Node::record_read`] | [`Shown`] |
//!
//! The rules about bulk reads count the entries of the last step. Reads for a recipient also pass [`export`], and
//! all others [`budget`].

pub mod budget;
pub mod entries;
pub mod export;
mod gate;
pub mod mask;
pub mod reading;
mod shown;

pub use gate::{Admission, Gate, rights_changed};
pub use shown::Shown;
