//! The ownership of partitions: which of them a group has, and how one moves to another group of its region.
//!
//! A [`MoveAttempt`] takes these [commands](MoveCommand): the target `Start`s and `Import`s a copy while the source
//! serves; the source `Seal`s; the target imports the rest and `Open`s; the home group records the `Route`; the source
//! `Release`s its rows.
//!
//! Invariant: at most one group serves a partition, whichever commands are repeated or late. The target's log decides
//! the outcome: it either opens an attempt or `Abort`s it, never both, and the source may `Unseal` only after an abort.

mod export;
mod query;
mod step;

pub use crate::command::partition::{Closing, Move, MoveCommand, MoveOutcome};
pub use crate::state::ownership::{Import, Ownership, Route, Stage};
pub use export::{Export, Imported, Span};
pub use query::{MOVED, owned_in};
