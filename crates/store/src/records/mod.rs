//! Records: reads, writes, transactions, queries, versions and change feeds. Start at `read.rs` and `write.rs`.

mod change;
mod comparison;
mod conflicts;
mod consistency;
mod cursor;
mod duplicates;
mod etag;
pub mod export;
mod feed;
mod filter;
mod find;
mod history;
mod images;
mod list;
mod lookup;
mod pins;
mod read;
mod recovery_limits;
pub mod recovery_point;
mod replay;
mod report;
pub mod routes;
mod slots;
mod spare;
mod sql;
mod validity;
mod versions;
mod visibility;
mod write;

pub use feed::log::News;

use crate::patterns::Patterns;
use replica::Node;
use std::path::PathBuf;
use std::sync::{Arc, OnceLock};

/// The handlers of requests for records.
pub struct Records {
    exports: pins::Pins<pins::Snapshot>,
    /// Finds the binary that runs SQL queries. It may be installed while the node runs.
    locate_engine: OnceLock<fn() -> Option<PathBuf>>,
    spare_engine: Arc<spare::Spare>,
    query_slots: slots::Slots,
    node: Arc<Node>,
    patterns: Patterns,
    recovery_points: recovery_limits::RecoveryPoints,
}

impl Records {
    pub fn new(node: Arc<Node>) -> Self {
        Self {
            exports: pins::Pins::new(),
            locate_engine: OnceLock::new(),
            spare_engine: Arc::default(),
            query_slots: Default::default(),
            recovery_points: recovery_limits::RecoveryPoints::new(&node),
            node,
            patterns: Default::default(),
        }
    }
}
