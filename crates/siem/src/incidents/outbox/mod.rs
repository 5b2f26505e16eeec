//! Notifications to sinks, each delivered at least once.

pub(crate) mod page;
mod queue;
pub mod rejected;
mod requests;
pub mod task;
