//! The ownership of partitions: which of them a group has, and how one moves to another group of its region.
//!
//! A [`MoveAttempt`] takes these [commands](MoveCommand) in order: the target gets `Start` and imports a copy
//! (`Import`) while the source still serves; the source gets `Seal`; the target imports the rest and gets `Open`; the
//! home group records the new `Route`; and the source deletes its rows on `Release`.
//!
//! Invariant: at most one group serves a partition, whichever commands are repeated or late. The target's log decides
//! the outcome: it either opens an attempt or `Abort`s it, never both, and the source may `Unseal` only after an abort.

mod execute;
mod export;
mod query;

pub use crate::command::partition::{MoveAttempt, MoveCommand, MoveOutcome, SealedPartition};
pub use crate::state::ownership::{ImportProgress, Ownership, OwnershipStage, PartitionRoute};
pub use export::{ExportRange, ImportedHashes, PartitionExport};
pub use query::{MOVED, open_partitions};
