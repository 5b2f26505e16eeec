//! Escalation: pages people until somebody acknowledges an incident.

pub(crate) mod policy;
mod reach;
mod requests;
pub mod task;
