//! The event model, and the parsers that turn received bytes into events.
//!
//! Read [`RawEvent`] first (bytes as a source delivered them), then [`Event`] (OCSF with flattened fields).
//! [`normalise::normalise`] converts one into the other or returns a [`RejectedEvent`]; [`source`] parses each format.
//! The crate reads no clock and does no I/O.

pub mod event;
pub mod id;
pub mod match_record;
pub mod normalise;
pub mod source;

pub use event::{Event, EventOwner, LogSource, Position, RawEvent, RejectReason, RejectedEvent, SourceKind};
pub use id::EventId;
pub use match_record::MatchRecord;
