//! Replication between regions without a global order.
//!
//! Read [`Change`] first, the unit that replicates, then [`merge()`], which applies it to a record. [`Serve`] is the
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

pub use apply::{Admission, Position, admit};
pub use change::{Body, Change, ChangeError, Content, Header, Trace};
pub use conflict::{Conflict, ConflictId, Side};
pub use digest::Digest;
pub use inbox::Inbox;
pub use join::join;
pub use merge::{FieldChange, Merged, Writer, merge, observe};
pub use op::{FieldWrite, Op, OpError, OpKind};
pub use serve::Serve;
