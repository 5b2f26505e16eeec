//! Serves other nodes' requests for copies. Only nodes of this region may write or remove them.
//!
//! Invariant: only the empty frame commits a copy. A stream that is cut off or stalls leaves no file.

use super::Copies;
use super::copy_writer::{AppendOutcome, BATCH_FRAMES_MAX, CopyWriter};
use super::pins::PinBlobs;
use super::wire::{self, BlobReply, BlobRequest, CopyError, DiscardBlobs, HasStubs, ReportSuspect};
use blobs::BlobName;
use bytes::Bytes;
use futures::FutureExt as _;
use model::codec::decode;
use replica::call::CallRegistry;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::timeout;
use transport::{FrameStream, Peer};

/// The time for which a file waits for its next frame, which a slow client takes minutes to fill. The link notices a
/// dead sender in seconds.
const FRAME_TIMEOUT: Duration = Duration::from_secs(15 * 60);

impl Copies {
    pub fn register(self: &Arc<Self>, calls: &mut CallRegistry) {
        calls.register(&self.shared, |shared, _: Peer, DiscardBlobs(names)| async move {
            shared.remove_local(names).await;
            Some(())
        });
        calls.register(&self.shared, |shared, _: Peer, PinBlobs(names)| async move {
            shared.pins.lock().add(names);
            Some(())
        });
        calls.register(self, |copies, _: Peer, HasStubs(names)| async move { copies.has_stubs(names).await.ok() });
        calls.register(&self.shared, |shared, peer: Peer, ReportSuspect(name)| async move {
            shared.may_transfer(name, shared.node.region.id, peer.region).then(|| shared.add_suspect(name))
        });
    }

    /// Serves a stream of [`transport::Service::Blob`].
    pub async fn serve(self: Arc<Self>, peer: Peer, mut stream: Box<dyn FrameStream>) {
        let stream = &mut *stream;
        let local_region = self.shared.node.region.id;
        let Ok(request) = wire::receive(stream).await else { return };
        let reply = match decode::<BlobRequest>(&request) {
            Ok(BlobRequest::Write { name, size }) if peer.region == local_region => {
                self.receive_copy(name, size, stream).await
            }
            Ok(BlobRequest::Read { name, size, range })
                if self.shared.may_transfer(name, local_region, peer.region) =>
            {
                match self.shared.read_local(name, size, range).await {
                    Ok(bytes) => return send_segment(stream, bytes.freeze()).await,
                    Err(failure) => Err(failure),
                }
            }
            _ => Err(CopyError::Refused),
        };
        let _ = wire::send_reply(stream, reply).await;
    }

    async fn receive_copy(&self, name: BlobName, size: Option<u64>, stream: &mut dyn FrameStream) -> BlobReply {
        let mut writer = CopyWriter::create(Arc::clone(&self.shared), name, size).await?;
        wire::send_reply(stream, Ok(())).await?;
        loop {
            let frames = receive_batch(stream).await.ok_or(CopyError::Unreachable)?;
            match writer.append(frames).await? {
                AppendOutcome::Open(open) => writer = open,
                AppendOutcome::Committed => return Ok(()),
            }
        }
    }
}

async fn send_segment(stream: &mut dyn FrameStream, bytes: Bytes) {
    if wire::send_reply(stream, Ok(())).await.is_ok() {
        let _ = wire::send(stream, bytes).await;
    }
}

/// Waits for a frame, and adds those that have arrived with it. Returns `None` if the stream is cut or stalls.
async fn receive_batch(stream: &mut dyn FrameStream) -> Option<Vec<Bytes>> {
    let first = timeout(FRAME_TIMEOUT, stream.receive()).await.ok()?.ok()??;
    let mut frames = vec![first];
    while frames.len() < BATCH_FRAMES_MAX && !frames.last().is_some_and(Bytes::is_empty) {
        let Some(next) = stream.receive().now_or_never() else { break };
        frames.push(next.ok()??);
    }
    Some(frames)
}
