//! Metrics and traces.

pub mod first_events;
pub mod metrics;
pub mod trace;
pub mod watcher;
