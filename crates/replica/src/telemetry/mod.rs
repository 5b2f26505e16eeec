//! Metrics and traces.

pub mod metrics;
pub mod observer;
pub mod trace;
pub mod zero_series;
