//! Writes a new blob to the holders of its slot in this region, and waits for a majority of them.
//!
//! Invariant: [`BlobWriter::finish`] succeeds only once a majority of the slot's copies is durable, counted by the
//! larger of the region's sizes at the start and at the end of the upload.

use super::Copies;
use super::give_way::give_way;
use super::queues::Queues;
use super::shared::Shared;
use super::transfer::{Event, Transfer};
use super::wire::Failure;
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
pub struct Writer {
    shared: Arc<Shared>,
    name: BlobName,
    queues: Queues,
    acknowledgements: Acknowledgements,
    kept: oneshot::Sender<()>,
}

/// The events of a blob's copies so far.
struct Acknowledgements {
    events: mpsc::UnboundedReceiver<Event>,
    majority: usize,
    /// The number of copies that may fail.
    spare: usize,
    accepted: usize,
    durable: usize,
    failed: usize,
    full: usize,
}

impl Copies {
    /// Creates a blob, whose file has `sealed_size` bytes if that is known. Returns once a majority has space for it.
    pub async fn create(&self, name: BlobName, sealed_size: Option<u64>) -> Result<Writer> {
        let shared = Arc::clone(&self.shared);
        let region = self.shared.node.region.id;
        if !shared.has_root_key && !name.is_archive() {
            let detail = "this node has no root key, and stores no recordings without one: set up encryption at rest";
            return Err(Error::BucketState(detail.into()));
        }
        if !shared.may_have(name, region) {
            return Err(Error::unavailable("this region may not store the tenant's recordings; nothing was done"));
        }
        let mut eligible =
            shared.node.known_topology.with(|topology| placement::eligible_nodes(topology, region, name.slot()));
        eligible.sort_by_key(|node| shared.avoids(*node));
        let mut stand_ins = VecDeque::from(eligible);
        let wanted = stand_ins.len().min(REPLICATION_FACTOR);
        let majority = placement::majority(wanted);
        let mut queues = Queues::new(majority);
        let copies = stand_ins.drain(..wanted).map(|node| (node, queues.add(shared.avoids(node)))).collect();
        let (sender, events) = mpsc::unbounded_channel();
        let (kept, is_kept) = oneshot::channel();
        let stand_ins = Mutex::new(stand_ins);
        let may_exist = AtomicBool::new(false);
        let transfer = Transfer { shared, name, size: sealed_size, stand_ins, events: sender, may_exist };
        self.spawn(transfer.run(copies, is_kept));
        let spare = wanted.saturating_sub(majority);
        let mut acknowledgements =
            Acknowledgements { events, majority, spare, accepted: 0, durable: 0, failed: 0, full: 0 };
        while acknowledgements.accepted < majority && wanted > 0 {
            acknowledgements.next().await?;
        }
        Ok(Writer { shared: Arc::clone(&self.shared), name, queues, acknowledgements, kept })
    }
}

impl Writer {
    /// Lets the threads that serve records run before this many bytes are hashed and encrypted.
    pub(crate) fn give_way(&self, bytes: usize) {
        give_way(&*self.shared.node.world.clock, bytes);
    }

    /// Appends a frame. Waits while a majority is behind.
    pub async fn write(&mut self, frame: Bytes) -> Result<()> {
        if frame.is_empty() || self.queues.push(frame).await { Ok(()) } else { Err(self.acknowledgements.error()) }
    }

    /// Returns once a majority of the copies is durable; the last one goes on. After an error no file is left on a node
    /// that responds.
    pub async fn finish(self) -> Result<()> {
        let Self { shared, name, mut queues, mut acknowledgements, kept } = self;
        // The region may have grown during a long upload, and the only node that has it may be about to leave.
        if placement::majority(shared.holders(name).len()) > acknowledgements.majority {
            return Err(Error::unavailable(
                "the nodes of this region have changed during the upload; nothing was done",
            ));
        }
        let result = if queues.push(Bytes::new()).await {
            acknowledgements.until_durable().await
        } else {
            Err(acknowledgements.error())
        };
        if result.is_ok() {
            assert!(acknowledgements.durable >= acknowledgements.majority, "upload confirmed without a majority");
            let _ = kept.send(());
        } else {
            drop(kept);
            // The transfer ends once it has removed the files.
            while acknowledgements.events.recv().await.is_some() {}
        }
        result
    }
}

impl Acknowledgements {
    async fn until_durable(&mut self) -> Result<()> {
        while self.durable < self.majority {
            self.next().await?;
        }
        Ok(())
    }

    /// Waits for an event. Fails once no majority is left.
    async fn next(&mut self) -> Result<()> {
        let Some(event) = self.events.recv().await else { return Err(self.error()) };
        self.count(&event);
        if self.failed > self.spare { Err(self.error()) } else { Ok(()) }
    }

    fn count(&mut self, event: &Event) {
        match event {
            Event::Accepted => self.accepted += 1,
            Event::Durable => self.durable += 1,
            Event::Failed(failure) => {
                self.failed += 1;
                self.full += usize::from(*failure == Failure::Full);
            }
        }
    }

    fn error(&mut self) -> Error {
        while let Ok(event) = self.events.try_recv() {
            self.count(&event);
        }
        if self.full > self.spare {
            return Error::DiskFull;
        }
        Error::unavailable("too few nodes of this region can store the recording; nothing was done")
    }
}
