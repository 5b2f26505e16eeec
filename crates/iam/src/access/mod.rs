//! The access workflow: policies, requests, approvals, grants and reviews. Its rules are in `identity::access`.
//!
//! Start with `requests`, which has the handlers; `strict` and `proposals` have those of strict mode. `notifications`
//! and `last_use` are background tasks.

mod log_review;
mod log_scan;
mod log_summary;
pub mod notifications;
pub mod plans;
mod policy;
mod proposals;
mod requests;
pub mod routes;
mod strict;
pub mod uses;

use crate::audit::Auditor;
use replica::Node;
use std::sync::Arc;

/// The handlers of requests for access.
pub struct Workflow {
    node: Arc<Node>,
    auditor: Arc<Auditor>,
    scans: log_scan::Scans,
}

impl Workflow {
    pub fn new(node: Arc<Node>, auditor: Arc<Auditor>) -> Self {
        Self { scans: Default::default(), node, auditor }
    }
}
