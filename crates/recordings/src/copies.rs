//! The way of blobs to and from the nodes that keep them. It reads no row, and only ciphertext leaves a node here.
//!
//! - `write` sends an upload to the holders of its slot, through `queues` and `transfer`, and each has to
//!   `give_way` to records;
//! - `read` returns verified plaintext, and `fetch` whole files, both from the nearest of the `sources` that responds;
//! - `pins` keep files for the downloads that read them;
//! - `serve` is the other end of all, and `wire` their protocol.

mod fetch;
mod give_way;
mod pinned;
mod pins;
mod queues;
mod read;
mod receiving;
mod serve;
mod shared;
mod sources;
mod transfer;
mod wire;
mod write;

pub use give_way::THREAD_NAME;
pub use write::Writer;

use crate::row::Blob;
use blobs::BlobName;
use blobs::files::{File, Files};
use blobs::format::sealed_size;
use model::NodeId;
use parking_lot::Mutex;
use replica::Node;
use shared::{Shared, blocking};
use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Semaphore;
use tokio::task::JoinSet;

/// The number of blobs that a node fetches at once. Further ones wait.
const FETCHES_MAX: usize = 8;

/// The copies of blobs on this node, and its access to those on others.
pub struct Copies {
    shared: Arc<Shared>,
    /// Transfers and reports that outlive their requests. They end with this object.
    tasks: Mutex<JoinSet<()>>,
    fetches: Semaphore,
    /// The monotonic time until which fetches have used up their rate.
    paced_until: Mutex<Duration>,
    /// The nodes whose bytes of a blob did not match its hash, the latest last.
    distrusted: Mutex<BTreeMap<BlobName, Vec<NodeId>>>,
}

impl Copies {
    /// `files` is `None` on a node without a root key.
    pub fn new(node: Arc<Node>, files: Option<Arc<dyn Files>>) -> Self {
        Self {
            shared: Arc::new(Shared::new(node, files)),
            tasks: Mutex::default(),
            fetches: Semaphore::new(FETCHES_MAX),
            paced_until: Mutex::default(),
            distrusted: Mutex::default(),
        }
    }

    pub fn files(&self) -> Option<&Arc<dyn Files>> {
        self.shared.files.as_ref()
    }

    /// Returns whether a file is being written on this node, for an upload or a fetch.
    pub fn is_receiving(&self) -> bool {
        !self.shared.arriving.lock().is_empty()
    }

    /// Waits for local copies that a reader has found damaged or missing. Cancel-safe.
    pub async fn suspects(&self) -> Vec<BlobName> {
        self.shared.suspects().await
    }

    /// Removes blobs that have no row from all nodes of this region that respond in time.
    pub async fn discard(&self, names: Vec<BlobName>) {
        self.shared.discard(names).await;
    }

    /// Returns whether the local copy has the blob's size and hash, or `None` if there is none.
    pub async fn verify(&self, name: BlobName, blob: &Blob) -> io::Result<Option<bool>> {
        let Some(files) = self.shared.files.clone() else { return Ok(None) };
        let Some(file) = blocking(move || files.open(name)).await? else { return Ok(None) };
        let (file, mut hasher) = (Arc::<dyn File>::from(file), Box::new(blake3::Hasher::new()));
        if file.size() != sealed_size(blob.size) {
            return Ok(Some(false));
        }
        for range in wire::segments(0..file.size(), wire::SEGMENT_BYTES) {
            let file = Arc::clone(&file);
            let hash = move || {
                hasher.update(&file.read_at(range.start, (range.end - range.start) as usize)?);
                Ok(hasher)
            };
            hasher = blocking(hash).await?;
        }
        Ok(Some(hasher.finalize() == blob.hash))
    }

    fn spawn(&self, task: impl Future<Output = ()> + Send + 'static) {
        let mut tasks = self.tasks.lock();
        while tasks.try_join_next().is_some() {}
        tasks.spawn(task);
    }
}
