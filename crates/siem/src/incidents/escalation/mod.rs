//! Escalation: pages people until somebody acknowledges an incident. Start with [`task`]; the outbox sends the pages.

pub(crate) mod policy;
pub(super) mod reachability;
mod requests;
pub mod task;
