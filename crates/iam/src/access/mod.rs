//! The access workflow: policies, requests, approvals, grants and reviews. Its rules are in `identity::access`.
//!
//! Start with `requests`, which has the handlers; `strict` and `proposals` have those of strict mode. `notifications`
//! and `last_use` are background tasks.

pub mod last_use;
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

use crate::audit::Auditor;
use replica::Node;
use std::sync::Arc;

/// The handlers of requests for access.
pub struct AccessWorkflow {
    node: Arc<Node>,
    auditor: Arc<Auditor>,
    scan_cache: log_scan::ScanCache,
}

impl AccessWorkflow {
    pub fn new(node: Arc<Node>, auditor: Arc<Auditor>) -> Self {
        Self { scan_cache: Default::default(), node, auditor }
    }
}
