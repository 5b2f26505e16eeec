//! Continuity: the cluster's business impact analysis, its comparison with what runs, the plan, and the drills.
//!
//! The rules of an analysis are in the crate `bia`. The applied one limits the writes of tenants that have chosen that
//! (`store::records::recovery_point`). Backups follow it too (`backup::schedule::objectives`), and each node reports
//! here what its configuration adds.

mod comparison;
pub(crate) mod conditions;
mod drill;
mod records;
mod requests;
pub mod routes;
mod tenant;

pub(crate) use conditions::expiry_times_ms;
pub use drill::parse_drill_report;
pub use records::{applied_analysis, check_entry, lint, needs_node_reports, publish_node_report};
pub(crate) use records::{limit_and_target_ms, machine_has_node};

use replica::Node;
use std::sync::Arc;

/// The handlers of the routes below `/v1/bia`.
pub struct Continuity {
    node: Arc<Node>,
}

impl Continuity {
    pub fn new(node: Arc<Node>) -> Self {
        Self { node }
    }
}
