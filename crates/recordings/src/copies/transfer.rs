//! The task that sends the frames of one upload to its nodes, and removes the files if the upload fails.
//!
//! Invariant: once any node was told to commit, an upload that is not confirmed asks every node of the region to
//! discard the blob.

use super::copy_writer::{AppendOutcome, BATCH_FRAMES_MAX, CopyWriter};
use super::shared::SharedCopyState;
use super::wire::{self, BlobReply, BlobRequest, CopyError, with_timeout};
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
pub(super) enum CopyEvent {
    Accepted,
    Durable,
    Failed(CopyError),
}

pub(super) struct UploadTransfer {
    pub(super) shared: Arc<SharedCopyState>,
    pub(super) name: BlobName,
    pub(super) size: Option<u64>,
    /// The nodes to try if a preferred one does not accept its copy, the best first.
    pub(super) fallback_nodes: Mutex<VecDeque<NodeId>>,
    pub(super) events: mpsc::UnboundedSender<CopyEvent>,
    /// Whether a node was told to commit.
    pub(super) may_exist: AtomicBool,
}

enum CopyTarget {
    Local(CopyWriter),
    Remote(Box<dyn FrameStream>),
}

impl UploadTransfer {
    /// Makes a copy from each queue, in which an empty frame is the end. The files stay only if `confirmation` gets a
    /// value.
    pub(super) async fn run(
        self,
        copies: Vec<(NodeId, mpsc::Receiver<Bytes>)>,
        mut confirmation: oneshot::Receiver<()>,
    ) {
        let mut running = FuturesUnordered::new();
        for (node, frames) in copies {
            running.push(self.make_copy(node, frames));
        }
        let is_confirmed = loop {
            tokio::select! {
                biased;
                confirmation = &mut confirmation => break confirmation.is_ok(),
                Some(()) = running.next() => {}
            }
        };
        // Once confirmed, the slowest copy may finish in the background. Without a permit, repair makes it later.
        if is_confirmed && let Ok(_permit) = self.shared.trailing_permits.try_acquire() {
            while running.next().await.is_some() {}
        }
        drop(running);
        if !is_confirmed && self.may_exist.load(Ordering::Relaxed) {
            self.shared.discard(vec![self.name]).await;
        }
    }

    async fn make_copy(&self, preferred: NodeId, mut frames: mpsc::Receiver<Bytes>) {
        let result = match self.find_target(preferred).await {
            Ok(target) => {
                let _ = self.events.send(CopyEvent::Accepted);
                match target {
                    CopyTarget::Local(writer) => self.write_local(writer, &mut frames).await,
                    CopyTarget::Remote(mut stream) => self.send_remote(&mut *stream, &mut frames).await,
                }
            }
            Err(failure) => Err(failure),
        };
        // The reason goes out before the queue closes, so that the writer finds it.
        let _ = self.events.send(result.map_or_else(CopyEvent::Failed, |()| CopyEvent::Durable));
    }

    /// Finds a node that accepts the copy. Fails with `DiskFull` if any of the nodes was full.
    async fn find_target(&self, preferred: NodeId) -> Result<CopyTarget, CopyError> {
        let mut node = preferred;
        let mut reason = CopyError::Refused;
        loop {
            let opened = with_timeout(self.open_target(node)).await;
            self.shared.record_reachability(node, !matches!(opened, Err(CopyError::Unreachable)));
            match opened {
                Ok(target) => return Ok(target),
                Err(CopyError::DiskFull) => reason = CopyError::DiskFull,
                Err(_) => {}
            }
            node = self.fallback_nodes.lock().pop_front().ok_or(reason)?;
        }
    }

    async fn open_target(&self, node: NodeId) -> Result<CopyTarget, CopyError> {
        let name = self.name;
        let size = self.size;
        if node == self.shared.node.local.id {
            return CopyWriter::create(Arc::clone(&self.shared), name, size).await.map(CopyTarget::Local);
        }
        wire::open(&*self.shared.node.world.link, node, &BlobRequest::Write { name, size })
            .await
            .map(CopyTarget::Remote)
    }

    async fn write_local(&self, mut writer: CopyWriter, frames: &mut mpsc::Receiver<Bytes>) -> BlobReply {
        loop {
            let mut batch = Vec::with_capacity(BATCH_FRAMES_MAX);
            frames.recv_many(&mut batch, BATCH_FRAMES_MAX).await;
            self.may_exist.fetch_or(batch.last().ok_or(CopyError::Unreachable)?.is_empty(), Ordering::Relaxed);
            match with_timeout(writer.append(batch)).await? {
                AppendOutcome::Open(open) => writer = open,
                AppendOutcome::Committed => return Ok(()),
            }
        }
    }

    async fn send_remote(&self, stream: &mut dyn FrameStream, frames: &mut mpsc::Receiver<Bytes>) -> BlobReply {
        loop {
            let frame = frames.recv().await.ok_or(CopyError::Unreachable)?;
            let is_end = frame.is_empty();
            self.may_exist.fetch_or(is_end, Ordering::Relaxed);
            // A node that stops reading sends its reason first.
            if wire::send(stream, frame).await.is_err() || is_end {
                return wire::receive_reply(stream).await;
            }
        }
    }
}
