//! The topic of call recordings: buckets of named, versioned objects, whose bytes travel and rest outside Raft.
//!
//! A bucket is a table ([`model::bucket`]), and each version is one of its rows ([`row`]), so that recordings replicate,
//! move, and are backed up and erased as records are. A row names its blobs, and has their keys. Read first:
//!
//! - [`objects`]: the handlers of [`Recordings`], which the crate `s3` and the [`routes`] of the Core API call;
//! - [`feed`]: the uploads, deletions and erasures of a bucket, in order;
//! - [`rows`]: how any node reads and writes the rows of a bucket;
//! - [`lifecycle`]: locks, purges and erasures, which only a tenant's home region decides;
//! - [`copies`]: how bytes get to and from the nodes that keep them;
//! - [`repair`]: the tasks that keep every blob on the right nodes, and no other file;
//! - [`archive`]: the rows of the archive of events, whose files are kept in the same way.

pub mod archive;
pub mod copies;
pub mod defects;
mod error;
pub mod feed;
pub mod keys;
pub mod lifecycle;
mod lineage;
mod metadata;
pub mod objects;
mod quota;
pub mod repair;
pub mod root_key;
pub mod routes;
pub mod row;
pub mod rows;
mod tags;
pub mod types;

pub use blobs::Id;
pub use error::{Error, Result};

use blobs::files::{CountingFiles, Files};
use replica::Node;
use replica::call::CallRegistry;
use std::sync::Arc;

/// The result of the scanner's last test with large files.
struct ScannerTest {
    /// The creation time of the daemon's socket, and the day. The test is repeated when either changes.
    cache_key: (Option<std::time::SystemTime>, u64),
    unscanned_mib: Option<usize>,
}

/// The handlers and tasks of recordings.
pub struct Recordings {
    pub node: Arc<Node>,
    pub copies: Arc<copies::Copies>,
    pub repair: Arc<repair::BlobRepair>,
    /// The socket of the scanner that uploads have to pass.
    pub scanner_socket: std::sync::OnceLock<std::path::PathBuf>,
    scanner_test: tokio::sync::Mutex<Option<ScannerTest>>,
    replaced_names: lifecycle::collector::ReplacedNames,
    quotas: Arc<quota::StorageQuotas>,
    lock_searches: lifecycle::home::LockSearches,
}

impl Recordings {
    /// A node without a root key takes no uploads, and keeps only files of the archive.
    pub fn new(node: Arc<Node>, files: Option<Arc<dyn Files>>, has_root_key: bool) -> Self {
        let counting_files = files.map(CountingFiles::new);
        let files = counting_files.clone().map(|files| Arc::new(files) as Arc<dyn Files>);
        let copies = Arc::new(copies::Copies::new(Arc::clone(&node), files, has_root_key));
        let repair = Arc::new(repair::BlobRepair::new(Arc::clone(&node), Arc::clone(&copies), counting_files.clone()));
        Self {
            quotas: Arc::new(quota::StorageQuotas::new(Arc::clone(&node), counting_files)),
            node,
            copies,
            repair,
            scanner_socket: Default::default(),
            scanner_test: Default::default(),
            replaced_names: Default::default(),

            lock_searches: Default::default(),
        }
    }

    /// Returns the size of one copy of a tenant's files in this region.
    pub async fn stored_bytes(&self, tenant: model::TenantId) -> Result<u64> {
        self.quotas.stored_bytes(tenant).await
    }

    /// Registers the handlers of other nodes' requests.
    pub fn register(self: &Arc<Self>, calls: &mut CallRegistry) {
        rows::register(calls, &self.node);
        lifecycle::abort::register(calls, &self.node);
        lifecycle::home::register(calls, &self.node);
        routes::register(calls, &self.node);
        root_key::register(calls, &self.node, &self.copies);
        quota::register(calls, &self.quotas);
        self.copies.register(calls);
        self.repair.register(calls);
    }

    /// Runs the background tasks until the node stops. The node starts them once it may have blobs.
    pub async fn run(self: Arc<Self>) {
        root_key::report_missing_root_key(&self.node, &self.copies);
        futures::join!(
            lifecycle::collector::run(&self.node, &self.replaced_names),
            Arc::clone(&self.repair).run(),
            routes::index_listens(&self.node)
        );
    }
}
