//! Metrics and traces.

pub mod metrics;
pub mod trace;
pub mod watcher;
