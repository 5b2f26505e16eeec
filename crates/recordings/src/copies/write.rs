//! Writes a new blob to the holders of its slot in this region, and waits for a majority of them.
//!
//! Invariant: [`BlobWriter::finish`] succeeds only once a majority of the slot's copies is durable, counted by the
//! larger of the region's sizes at the start and at the end of the upload.

use super::Copies;
use super::queues::FrameQueues;
use super::shared::SharedCopyState;
use super::transfer::{CopyEvent, UploadTransfer};
use super::wire::CopyError;
use super::yielding::yield_periodically;
use crate::error::{Error, Result};
use blobs::{BlobName, placement};
use bytes::Bytes;
use model::topology::REPLICATION_FACTOR;
use parking_lot::Mutex;
use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use tokio::sync::{mpsc, oneshot};

/// A blob that is being written. Dropping it removes all copies.
pub struct BlobWriter {
    shared: Arc<SharedCopyState>,
    name: BlobName,
    queues: FrameQueues,
    acknowledgements: Acknowledgements,
    confirm: oneshot::Sender<()>,
}

/// The events of a blob's copies so far.
struct Acknowledgements {
    events: mpsc::UnboundedReceiver<CopyEvent>,
    majority: usize,
    /// The number of copies that may fail.
    failures_max: usize,
    accepted: usize,
    durable: usize,
    failed: usize,
    disk_full: usize,
}

impl Copies {
    /// Creates a blob, whose file has `sealed_size` bytes if that is known. Returns once a majority has space for it.
    pub async fn create(&self, name: BlobName, sealed_size: Option<u64>) -> Result<BlobWriter> {
        let shared = Arc::clone(&self.shared);
        let region = self.shared.node.region.id;
        if !shared.has_root_key && !name.is_archive() {
            let detail = "this node has no root key, and stores no recordings without one: set up encryption at rest";
            return Err(Error::InvalidBucketState(detail.into()));
        }
        if !shared.may_store(name, region) {
            return Err(Error::unavailable("this region may not store the tenant's recordings; nothing was done"));
        }
        let mut eligible =
            shared.node.known_topology.with(|topology| placement::eligible_nodes(topology, region, name.slot()));
        eligible.sort_by_key(|node| shared.is_avoided(*node));
        let mut fallback_nodes = VecDeque::from(eligible);
        let copy_count = fallback_nodes.len().min(REPLICATION_FACTOR);
        let majority = placement::majority(copy_count);
        let mut queues = FrameQueues::new(majority);
        let copies =
            fallback_nodes.drain(..copy_count).map(|node| (node, queues.add(shared.is_avoided(node)))).collect();
        let (sender, events) = mpsc::unbounded_channel();
        let (confirm, confirmation) = oneshot::channel();
        let fallback_nodes = Mutex::new(fallback_nodes);
        let may_exist = AtomicBool::new(false);
        let transfer = UploadTransfer { shared, name, size: sealed_size, fallback_nodes, events: sender, may_exist };
        self.spawn(transfer.run(copies, confirmation));
        let failures_max = copy_count.saturating_sub(majority);
        let mut acknowledgements =
            Acknowledgements { events, majority, failures_max, accepted: 0, durable: 0, failed: 0, disk_full: 0 };
        while acknowledgements.accepted < majority && copy_count > 0 {
            acknowledgements.receive_event().await?;
        }
        Ok(BlobWriter { shared: Arc::clone(&self.shared), name, queues, acknowledgements, confirm })
    }
}

impl BlobWriter {
    /// Lets the threads that serve records run before this many bytes are hashed and encrypted.
    pub(crate) fn yield_periodically(&self, bytes: usize) {
        yield_periodically(&*self.shared.node.world.clock, bytes);
    }

    /// Appends a frame. Waits while a majority is behind.
    pub async fn write(&mut self, frame: Bytes) -> Result<()> {
        if frame.is_empty() || self.queues.push(frame).await { Ok(()) } else { Err(self.acknowledgements.error()) }
    }

    /// Returns once a majority of the copies is durable; the last one goes on. After an error no file is left on a node
    /// that responds.
    pub async fn finish(self) -> Result<()> {
        let Self { shared, name, mut queues, mut acknowledgements, confirm } = self;
        // The region may have grown during a long upload, and the only node that has it may be about to leave.
        if placement::majority(shared.holders(name).len()) > acknowledgements.majority {
            return Err(Error::unavailable(
                "the nodes of this region have changed during the upload; nothing was done",
            ));
        }
        let result = if queues.push(Bytes::new()).await {
            acknowledgements.wait_until_durable().await
        } else {
            Err(acknowledgements.error())
        };
        if result.is_ok() {
            assert!(acknowledgements.durable >= acknowledgements.majority, "upload confirmed without a majority");
            let _ = confirm.send(());
        } else {
            drop(confirm);
            // The transfer ends once it has removed the files.
            while acknowledgements.events.recv().await.is_some() {}
        }
        result
    }
}

impl Acknowledgements {
    async fn wait_until_durable(&mut self) -> Result<()> {
        while self.durable < self.majority {
            self.receive_event().await?;
        }
        Ok(())
    }

    /// Waits for an event. Fails once no majority is left.
    async fn receive_event(&mut self) -> Result<()> {
        let Some(event) = self.events.recv().await else { return Err(self.error()) };
        self.record(&event);
        if self.failed > self.failures_max { Err(self.error()) } else { Ok(()) }
    }

    fn record(&mut self, event: &CopyEvent) {
        match event {
            CopyEvent::Accepted => self.accepted += 1,
            CopyEvent::Durable => self.durable += 1,
            CopyEvent::Failed(failure) => {
                self.failed += 1;
                self.disk_full += usize::from(*failure == CopyError::DiskFull);
            }
        }
    }

    fn error(&mut self) -> Error {
        while let Ok(event) = self.events.try_recv() {
            self.record(&event);
        }
        if self.disk_full > self.failures_max {
            return Error::DiskFull;
        }
        Error::unavailable("too few nodes of this region can store the recording; nothing was done")
    }
}
