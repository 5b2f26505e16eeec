//! Moves blobs to and from the nodes that store them. It reads no rows.
//!
//! - `write` sends an upload to the holders of its slot, through `queues` and `transfer`; `copy_writer` stores each
//!   copy, and `yielding` lets requests for records run meanwhile;
//! - `read` returns verified plaintext, and `fetch` whole files, both from the nearest of the `sources` that responds;
//! - `pins` protect files from deletion while downloads read them;
//! - `tier` reads the objects for which this node has only stubs;
//! - `serve` handles the requests of other nodes, and `wire` is their protocol.
//!
//! Invariant: only ciphertext passes between nodes here, and no key does.

mod copy_writer;
mod fetch;
mod pin_table;
mod pins;
mod queues;
mod read;
mod serve;
mod shared;
mod sources;
mod tier;
mod transfer;
mod wire;
mod write;
mod yielding;

pub use tier::{ObjectStorage, OffloadPolicy};
pub(crate) use wire::HasStubs;
pub use write::BlobWriter;
pub use yielding::THREAD_NAME;

use crate::row::Blob;
use blobs::BlobName;
use blobs::files::{File, Files};
use blobs::format::sealed_size;
use model::NodeId;
use parking_lot::Mutex;
use replica::Node;
use shared::{SharedCopyState, run_blocking_io};
use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{Semaphore, watch};
use tokio::task::JoinSet;

/// The number of blobs that a node fetches at once. Further ones wait.
const FETCHES_MAX: usize = 8;

/// The result of checking a local copy.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum VerifyOutcome {
    Intact,
    Missing,
    Damaged,
    /// It is a stub, and its object is missing or damaged.
    ObjectLost,
    /// It is a stub, and the object store is not configured or does not respond.
    Unknown,
}

/// Manages this node's copies of blobs, and reads and writes the copies on other nodes.
pub struct Copies {
    shared: Arc<SharedCopyState>,
    /// Transfers and reports that outlive their requests. They end with this object.
    tasks: Mutex<JoinSet<()>>,
    fetch_permits: Semaphore,
    /// The monotonic time until which fetches have used up their rate.
    throttled_until: Mutex<Duration>,
    /// The nodes whose bytes of a blob did not match its hash, the latest last.
    distrusted_sources: Mutex<BTreeMap<BlobName, Vec<NodeId>>>,
}

impl Copies {
    pub fn new(node: Arc<Node>, files: Option<Arc<dyn Files>>, has_root_key: bool) -> Self {
        Self {
            shared: Arc::new(SharedCopyState::new(node, files, has_root_key)),
            tasks: Mutex::default(),
            fetch_permits: Semaphore::new(FETCHES_MAX),
            throttled_until: Mutex::default(),
            distrusted_sources: Mutex::default(),
        }
    }

    pub fn files(&self) -> Option<&Arc<dyn Files>> {
        self.shared.files.as_ref()
    }

    pub fn has_root_key(&self) -> bool {
        self.shared.has_root_key
    }

    pub fn object_storage(&self) -> Option<Arc<ObjectStorage>> {
        self.shared.object_storage.borrow().clone()
    }

    pub fn set_object_storage(&self, storage: Option<ObjectStorage>) {
        self.shared.object_storage.send_replace(storage.map(Arc::new));
    }

    pub(crate) fn object_storage_changes(&self) -> watch::Receiver<Option<Arc<ObjectStorage>>> {
        self.shared.object_storage.subscribe()
    }

    /// Asks a node to check its copy.
    pub(crate) async fn report_suspect(&self, holder: NodeId, name: BlobName) {
        let _ = self.shared.node.call(holder, &wire::ReportSuspect(name)).await;
    }

    /// Returns whether a file is being written on this node, for an upload or a fetch.
    pub fn is_receiving(&self) -> bool {
        !self.shared.pending_writes.lock().is_empty()
    }

    /// Waits for local copies that a reader has found damaged or missing. Cancel-safe.
    pub async fn wait_for_suspects(&self) -> Vec<BlobName> {
        self.shared.wait_for_suspects().await
    }

    /// Removes blobs that have no row from all nodes of this region that respond in time.
    pub async fn discard(&self, names: Vec<BlobName>) {
        self.shared.discard(names).await;
    }

    /// Compares the local copy, or the object of its stub, with the blob's size and hash.
    pub(crate) async fn verify(&self, name: BlobName, blob: &Blob) -> io::Result<VerifyOutcome> {
        let Some(files) = self.shared.files.clone() else { return Ok(VerifyOutcome::Missing) };
        let Some(file) = run_blocking_io(move || files.open(name)).await? else { return Ok(VerifyOutcome::Missing) };
        let file = Arc::<dyn File>::from(file);
        let mut hasher = Box::new(blake3::Hasher::new());
        if file.size() != sealed_size(blob.size) {
            return Ok(VerifyOutcome::Damaged);
        }
        if file.is_stub() {
            let Some(storage) = self.object_storage() else { return Ok(VerifyOutcome::Unknown) };
            return Ok(match storage.verify(name, blob).await {
                Ok(true) => VerifyOutcome::Intact,
                Ok(false) => VerifyOutcome::ObjectLost,
                Err(_) => VerifyOutcome::Unknown,
            });
        }
        for range in wire::segments(0..file.size(), wire::SEGMENT_BYTES) {
            let file = Arc::clone(&file);
            let hash_segment = move || {
                hasher.update(&file.read_at(range.start, (range.end - range.start) as usize)?);
                Ok(hasher)
            };
            hasher = run_blocking_io(hash_segment).await?;
        }
        Ok(if hasher.finalize() == blob.hash { VerifyOutcome::Intact } else { VerifyOutcome::Damaged })
    }

    fn spawn(&self, task: impl Future<Output = ()> + Send + 'static) {
        let mut tasks = self.tasks.lock();
        while tasks.try_join_next().is_some() {}
        tasks.spawn(task);
    }
}
