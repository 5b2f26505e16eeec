//! Notifications to sinks, each delivered at least once. Start with [`task`]; `queue` decides on order and retries.

pub(crate) mod page;
mod pager;
mod queue;
mod records;
pub mod rejected;
mod requests;
pub mod task;
