//! The task that sends the frames of one upload to its nodes, and removes the files if the upload fails.
//!
//! Invariant: once any node was told to commit, an upload that is not confirmed asks every node of the region to
//! discard the blob.

use super::receiving::{AppendOutcome, BATCH_FRAMES_MAX, Receiving};
use super::shared::Shared;
use super::wire::{self, Failure, Reply, Request, in_time};
use blobs::BlobName;
use bytes::Bytes;
use futures::StreamExt as _;
use futures::stream::FuturesUnordered;
use model::NodeId;
use parking_lot::Mutex;
use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use tokio::sync::{mpsc, oneshot};
use transport::FrameStream;

/// The progress of one copy. It has at most two events, the last of which is not `Accepted`.
pub(super) enum Event {
    Accepted,
    Durable,
    Failed(Failure),
}

pub(super) struct Transfer {
    pub(super) shared: Arc<Shared>,
    pub(super) name: BlobName,
    pub(super) size: Option<u64>,
    /// The nodes to try if a preferred one does not accept its copy, the best first.
    pub(super) stand_ins: Mutex<VecDeque<NodeId>>,
    pub(super) events: mpsc::UnboundedSender<Event>,
    /// Whether a node was told to commit.
    pub(super) may_exist: AtomicBool,
}

enum Target {
    Local(Receiving),
    Remote(Box<dyn FrameStream>),
}

impl Transfer {
    /// Makes a copy from each queue, in which an empty frame is the end. The files stay only if `confirmation` gets a
    /// value.
    pub(super) async fn run(self, copies: Vec<(NodeId, mpsc::Receiver<Bytes>)>, mut kept: oneshot::Receiver<()>) {
        let mut running = FuturesUnordered::new();
        for (node, frames) in copies {
            running.push(self.copy(node, frames));
        }
        let is_kept = loop {
            tokio::select! {
                biased;
                kept = &mut kept => break kept.is_ok(),
                Some(()) = running.next() => {}
            }
        };
        // Once confirmed, the slowest copy may finish in the background. Without a permit, repair makes it later.
        if is_kept && let Ok(_permit) = self.shared.lingering.try_acquire() {
            while running.next().await.is_some() {}
        }
        drop(running);
        if !is_kept && self.may_exist.load(Ordering::Relaxed) {
            self.shared.discard(vec![self.name]).await;
        }
    }

    async fn copy(&self, first: NodeId, mut frames: mpsc::Receiver<Bytes>) {
        let result = match self.place(first).await {
            Ok(target) => {
                let _ = self.events.send(Event::Accepted);
                match target {
                    Target::Local(writer) => self.write(writer, &mut frames).await,
                    Target::Remote(mut stream) => self.send(&mut *stream, &mut frames).await,
                }
            }
            Err(failure) => Err(failure),
        };
        // The reason goes out before the queue closes, so that the writer finds it.
        let _ = self.events.send(result.map_or_else(Event::Failed, |()| Event::Durable));
    }

    /// Finds a node that accepts the copy. Fails with `DiskFull` if any of the nodes was full.
    async fn place(&self, first: NodeId) -> Result<Target, Failure> {
        let mut node = first;
        let mut reason = Failure::Refused;
        loop {
            let opened = in_time(self.open(node)).await;
            self.shared.observe(node, !matches!(opened, Err(Failure::Lost)));
            match opened {
                Ok(target) => return Ok(target),
                Err(Failure::Full) => reason = Failure::Full,
                Err(_) => {}
            }
            node = self.stand_ins.lock().pop_front().ok_or(reason)?;
        }
    }

    async fn open(&self, node: NodeId) -> Result<Target, Failure> {
        let name = self.name;
        let size = self.size;
        if node == self.shared.node.local.id {
            return Receiving::begin(Arc::clone(&self.shared), name, size).await.map(Target::Local);
        }
        wire::open(&*self.shared.node.world.link, node, &Request::Write { name, size }).await.map(Target::Remote)
    }

    async fn write(&self, mut writer: Receiving, frames: &mut mpsc::Receiver<Bytes>) -> Reply {
        loop {
            let mut batch = Vec::with_capacity(BATCH_FRAMES_MAX);
            frames.recv_many(&mut batch, BATCH_FRAMES_MAX).await;
            self.may_exist.fetch_or(batch.last().ok_or(Failure::Lost)?.is_empty(), Ordering::Relaxed);
            match in_time(writer.append(batch)).await? {
                AppendOutcome::Open(open) => writer = open,
                AppendOutcome::Committed => return Ok(()),
            }
        }
    }

    async fn send(&self, stream: &mut dyn FrameStream, frames: &mut mpsc::Receiver<Bytes>) -> Reply {
        loop {
            let frame = frames.recv().await.ok_or(Failure::Lost)?;
            let is_end = frame.is_empty();
            self.may_exist.fetch_or(is_end, Ordering::Relaxed);
            // A node that stops reading sends its reason first.
            if wire::send(stream, frame).await.is_err() || is_end {
                return wire::receive_reply(stream).await;
            }
        }
    }
}
