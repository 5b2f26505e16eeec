//! Tenants, tables and their schemas, and the tasks that build indexes and copy tables. Start at [`routes`].

mod check;
mod copies;
pub mod copy_task;
pub mod index_task;
mod obstacles;
pub(crate) mod purge;
pub mod routes;
mod swap;
pub mod table_view;
mod tables;
pub(crate) mod tenants;

pub use check::CheckMode;

use crate::patterns::PatternCache;
use replica::Node;
use std::sync::Arc;
use tokio::sync::Semaphore;

/// Maximum number of table checks that run on a node at the same time. Further ones wait.
const CONCURRENT_CHECKS_MAX: usize = 2;

/// The handlers of requests for tenants and tables.
pub struct Catalog {
    node: Arc<Node>,
    patterns: PatternCache,
    /// The permits to check the records of a table against a change.
    check_permits: Arc<Semaphore>,
}

impl Catalog {
    pub fn new(node: Arc<Node>) -> Self {
        Self { node, patterns: Default::default(), check_permits: Arc::new(Semaphore::new(CONCURRENT_CHECKS_MAX)) }
    }
}
