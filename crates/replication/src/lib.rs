//! Replication between regions without a global order.
//!
//! Read [`Change`] first, the unit that replicates, then [`merge()`], which applies it to a record. [`PullSender`] is the
//! sending end of a stream of changes and [`Inbox`] the receiving end.
//!
//! Each region numbers its own changes per (partition, origin). A region pulls the changes of others, holds them until
//! their dependencies are applied, merges them field by field, and compares digests to verify that the regions are
//! equal.
//!
//! Pure code: no clock, no randomness, no disk, no sockets, no tasks. Time is passed in as an argument.

pub mod digest;
pub mod op;

pub mod change;

pub mod conflict;
pub mod evolve;
pub mod join;
pub mod merge;

pub mod apply;
pub mod stamp;

pub mod inbox;
pub mod serve;
pub mod wire;

pub mod convergence;

pub use apply::{Admission, AppliedPosition, admit};
pub use change::{Change, ChangeBody, ChangeContent, ChangeError, ChangeHeader, ChangeTrace};
pub use conflict::{Conflict, ConflictId, ConflictSide};
pub use digest::Digest;
pub use inbox::Inbox;
pub use join::join;
pub use merge::{FieldChange, MergeOutcome, WriteContext, merge, with_observed_state};
pub use op::{FieldWrite, Op, OpError, OpKind};
pub use serve::PullSender;
