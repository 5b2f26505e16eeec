//! The audit log, events, detection rules and alerts.

pub mod alerts;
pub mod audit;
pub mod blocks;
pub mod detection;
pub mod events;
mod exception;
pub mod pipeline;
pub mod rules;
pub mod searches;
