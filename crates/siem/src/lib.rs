//! Security operations: the routes, handlers and tasks around `pipeline`, `archive`, `detection` and `incidents`.
//!
//! An event passes the topics in this order. Read first:
//!
//! - [`ingest::Ingestion`], and [`ingest::streams`], which everything after it reads;
//! - [`sources::Sources`]: the share of events that is understood;
//! - [`search::Search`]: the archive of events;
//! - [`detection::shard::Shard`]: events in, alerts out;
//! - [`incidents::Incidents`]: alerts grouped into incidents, escalation, tickets and notifications;
//! - [`blocks::Blocks`]: the addresses that alerts block.

pub mod blocks;
pub mod config;
pub mod consumers;
pub mod defects;
pub mod detection;
pub mod incidents;
pub mod ingest;
pub mod list;
mod mentions;
pub mod permission;
pub mod rules;
pub mod search;
pub mod sources;
pub mod types;
