//! Reading (`handlers`) and verifying (`verifier`) the audit log. It is written by `machine` and `replica::audit_log`.

pub(crate) mod blocking;
pub(crate) mod deactivation;
pub(crate) mod read;
pub mod reader;
mod renames;
pub mod routes;
mod verification;
pub mod verify;

use parking_lot::Mutex;
use renames::Renames;
use replica::Node;
use std::sync::Arc;
use tokio::sync::Semaphore;
use verify::Verifier;

/// The number of pages that are built at once. Each keeps a processor busy for a while.
const PAGES_MAX: usize = 2;

/// The handlers of requests for the audit log.
pub struct Auditor {
    node: Arc<Node>,
    /// The permits for building pages.
    pub(crate) pages: Arc<Semaphore>,
    renames: Arc<Mutex<Renames>>,
    verifier: Verifier,
}

impl Auditor {
    pub fn new(node: Arc<Node>) -> Self {
        Self { node, pages: Arc::new(Semaphore::new(PAGES_MAX)), renames: Arc::default(), verifier: Default::default() }
    }
}
