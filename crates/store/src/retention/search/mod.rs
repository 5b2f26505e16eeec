//! The search for a person, through every place in every region that can hold a value.
//!
//! [`PersonSearch`] queries the regions page by page, `scan` reads a region's storage, `matcher` decides about one row,
//! and [`terms`] about one value. None of them checks rights.
//!
//! Invariant: no stored value leaves the node that has read it; a match names only the record and the field.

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
