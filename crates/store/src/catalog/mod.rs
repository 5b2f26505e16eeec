//! Tenants, tables and their schemas, and the tasks that build indexes and copy tables. Start at [`routes`].

mod copies;
pub mod copy_task;
pub mod index_task;
pub(crate) mod purge;
pub mod routes;
mod swap;
pub mod table_view;
mod tables;
pub(crate) mod tenants;

use crate::patterns::Patterns;
use replica::Node;
use std::sync::Arc;

/// The handlers of requests for tenants and tables.
pub struct Catalog {
    node: Arc<Node>,
    patterns: Patterns,
}

impl Catalog {
    pub fn new(node: Arc<Node>) -> Self {
        Self { node, patterns: Default::default() }
    }
}
