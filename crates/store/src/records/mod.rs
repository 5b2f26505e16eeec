//! Records: reads, writes, transactions, queries, versions and change feeds. Start at `read.rs` and `write.rs`.

mod change;
mod conflicts;
mod consistency;
mod cursor;
mod duplicates;
mod etag;
mod export;
mod feed;
mod filter;
mod find;
mod history;
mod images;
mod list;
mod lookup;
mod read;
mod recovery_limits;
pub mod recovery_point;
mod replay;
mod report;
pub mod routes;
mod sql;
mod versions;
mod write;

use crate::patterns::Patterns;
use replica::Node;
use std::sync::Arc;

/// The handlers of requests for records.
pub struct Records {
    exports: export::Exports,
    queries: sql::Queries,
    node: Arc<Node>,
    patterns: Patterns,
    recovery_points: recovery_limits::RecoveryPoints,
}

impl Records {
    pub fn new(node: Arc<Node>) -> Self {
        Self {
            exports: Default::default(),
            queries: Default::default(),
            recovery_points: recovery_limits::RecoveryPoints::new(&node),
            node,
            patterns: Default::default(),
        }
    }
}
