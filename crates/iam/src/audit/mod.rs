//! Reading (`handlers`) and verifying (`verifier`) the audit log. It is written by `machine` and `replica::audit_log`.

pub(crate) mod blocking;
pub(crate) mod deactivation;
mod field_renames;
pub(crate) mod handlers;
pub mod reader;
pub mod routes;
mod verification;
pub mod verifier;

use field_renames::FieldRenames;
use parking_lot::Mutex;
use replica::Node;
use std::sync::Arc;
use tokio::sync::Semaphore;
use verifier::LogVerifier;

/// The number of pages that are built at once. Each keeps a processor busy for a while.
const CONCURRENT_PAGES_MAX: usize = 2;

/// The handlers of requests for the audit log.
pub struct Auditor {
    node: Arc<Node>,
    /// The permits for building pages.
    pub(crate) page_permits: Arc<Semaphore>,
    field_renames: Arc<Mutex<FieldRenames>>,
    verifier: LogVerifier,
}

impl Auditor {
    pub fn new(node: Arc<Node>) -> Self {
        Self {
            node,
            page_permits: Arc::new(Semaphore::new(CONCURRENT_PAGES_MAX)),
            field_renames: Arc::default(),
            verifier: Default::default(),
        }
    }
}
