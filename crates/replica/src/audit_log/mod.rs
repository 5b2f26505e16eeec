//! The write path of the audit log, for everything that is not part of a command: denials, reads, and tasks.

pub mod anchor;
pub mod journal;
pub mod pending;
mod queue;
pub mod reads;
pub mod record;
pub mod refusals;
