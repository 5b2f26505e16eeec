//! Ingestion: events from the API and from the pipeline ([`topology`]) go into the region's [`event_log`].
//!
//! Detection and the archive read that log, and the audit logs, through [`streams`].

mod audit_source;
mod dead_letters;
pub mod egress;
pub mod event_log;
mod requests;
pub mod routes;
pub mod streams;
pub mod topology;

use replica::Node;
use std::sync::{Arc, OnceLock};
use topology::RunningPipeline;

/// The handlers of requests that bring events, and of those about the pipeline.
pub struct Ingestion {
    node: Arc<Node>,
    /// The running pipeline. Simulated nodes have none.
    pub piped: OnceLock<RunningPipeline>,
}

impl Ingestion {
    pub fn new(node: Arc<Node>) -> Self {
        Self { node, piped: Default::default() }
    }
}
