//! The search for a person, through every place in every region that can hold a value.
//!
//! [`PersonSearch`] queries the regions page by page, `scan` reads a region's storage, `matcher` decides about one row,
//! and [`terms`] about one value. None of them checks rights.
//!
//! Invariant: no stored value leaves the node that has read it; a match names only the record and the field.

mod identifiers;
mod matcher;
mod passes;
mod recording;
mod result;
pub(super) mod scan;
pub mod terms;

pub use identifiers::IdentifyingFields;
pub use passes::PersonSearch;
pub use recording::RecordingTexts;
pub use result::{MATCHES_MAX, MatchEvidence, PersonMatch, PersonSearchResult};
