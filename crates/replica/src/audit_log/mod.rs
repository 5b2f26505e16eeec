//! The write path of the audit log, for everything that is not part of a command: denials, reads, and tasks.
//!
//! Start at [`record`], which builds entries. Reads of records go through [`reads`], which writes them in batches.
//! [`holder`] reads the log of any group of the region, also of one that this node does not hold.

pub mod anchor;
pub mod holder;
pub mod journal;
pub mod pending;
mod queue;
pub mod reads;
pub mod record;
pub mod refusals;
pub mod scan;
