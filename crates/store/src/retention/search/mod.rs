//! The search for a person, through every place in every region that can hold a value.
//!
//! [`Search`] asks the regions page by page, `scan` reads a region's storage, `judge` decides about one row, and
//! [`terms`] about one value. None of them checks rights, and no value leaves the node that has read it.

mod described;
mod found;
mod identifiers;
mod judge;
mod passes;
pub(super) mod scan;
pub mod terms;

pub use described::Described;
pub use found::{Evidence, Found, Hit, MATCHES_MAX};
pub use identifiers::Identifiers;
pub use passes::Search;
