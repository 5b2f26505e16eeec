//! Records: reads, writes, transactions, queries, versions and change feeds. Start at `read.rs` and `write.rs`.

mod bulk_read;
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
pub mod routes;
mod slots;
mod spare;
mod sql;
mod validity;
mod versions;
mod visibility;
mod write;

pub use feed::log::FeedPage;

use crate::patterns::PatternCache;
use replica::Node;
use std::path::PathBuf;
use std::sync::{Arc, OnceLock};

/// The handlers of requests for records.
pub struct Records {
    exports: pins::PinRegistry<pins::ExportSnapshot>,
    /// Finds the binary that runs SQL queries. It may be installed while the node runs.
    locate_search_binary: OnceLock<fn() -> Option<PathBuf>>,
    spare_process: Arc<spare::SpareProcess>,
    query_limiter: slots::QueryLimiter,
    node: Arc<Node>,
    patterns: PatternCache,
    recovery_points: recovery_limits::RpoState,
}

impl Records {
    pub fn new(node: Arc<Node>) -> Self {
        Self {
            exports: pins::PinRegistry::new(),
            locate_search_binary: OnceLock::new(),
            spare_process: Arc::default(),
            query_limiter: Default::default(),
            recovery_points: recovery_limits::RpoState::new(&node),
            node,
            patterns: Default::default(),
        }
    }
}
