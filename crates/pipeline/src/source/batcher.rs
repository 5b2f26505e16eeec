//! The [`Batcher`], which hands a listener's events to the pipeline in batches of limited size. It gives each event a
//! position, the name of a stream and a sequence number; events with equal positions count as duplicates.

use super::counters::add;
use super::{BATCH_BYTES_MAX, BATCH_EVENTS_MAX, SourceBatch, SourceCounters};
use bytes::Bytes;
use events::event::REJECT_SAMPLE_BYTES_MAX;
use events::{Position, RawEvent, RejectReason, RejectedEvent, SourceKind};
use model::time::Clock;
use std::net::IpAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;
use tokio::sync::mpsc::Sender;
use tokio::sync::mpsc::error::TrySendError;
use tokio::sync::oneshot;

/// The time in which a request must become durable. After that, the client is asked to send it again.
const DURABILITY_TIMEOUT: Duration = Duration::from_secs(30);

/// The error if the receiver is gone because the pipeline has stopped.
pub(super) struct PipelineClosedError;

/// The error that asks the client to send its request again.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("not durable in time: send it again")]
pub(super) struct NotDurableError;

/// The bytes of an event, or input that cannot be an event.
pub(super) type FrameResult = Result<Bytes, RejectedFrame>;

/// Invalid input: the reason and the beginning of its bytes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct RejectedFrame {
    pub(super) reason: RejectReason,
    sample: Bytes,
}

impl RejectedFrame {
    /// Copies the beginning of the input, so that the rest can be freed.
    pub(super) fn new(reason: RejectReason, bytes: &Bytes) -> Self {
        let sample = Bytes::copy_from_slice(&bytes[..bytes.len().min(REJECT_SAMPLE_BYTES_MAX)]);
        Self { reason, sample }
    }
}

impl From<RejectReason> for RejectedFrame {
    fn from(reason: RejectReason) -> Self {
        Self { reason, sample: Bytes::new() }
    }
}

/// The sending end of a source that cannot read its events again. Streams are named `NODE.SOURCE@START_MS`, with
/// `/PEER` appended for a single peer, or `request:SOURCE@HASH`. Clones share the sequence numbers.
#[derive(Clone)]
pub(super) struct Batcher {
    kind: SourceKind,
    stream: Arc<str>,
    sequence: Arc<AtomicU64>,
    pub(super) clock: Arc<dyn Clock>,
    pub(super) counters: Arc<SourceCounters>,
    pub(super) out: Sender<SourceBatch>,
}

impl Batcher {
    /// Creates a new stream, named after the start time. Positions therefore never repeat, although they begin at 0
    /// again.
    pub(super) fn new(
        kind: SourceKind,
        name: &str,
        clock: Arc<dyn Clock>,
        counters: Arc<SourceCounters>,
        out: Sender<SourceBatch>,
    ) -> Self {
        let stream = format!("{name}@{}", clock.wall_ms()).into();
        Self { kind, stream, sequence: Arc::default(), clock, counters, out }
    }

    /// Returns the stream of a peer. Its name contains the peer's address for [`sender_address`].
    pub(super) fn peer_stream(&self, peer: IpAddr) -> Arc<str> {
        format!("{}/{}", self.stream, peer.to_canonical()).into()
    }

    /// Returns a batcher that writes to the stream of one peer.
    pub(super) fn for_peer(self, peer: Option<IpAddr>) -> Self {
        let stream = peer.map(|peer| self.peer_stream(peer));
        Self { stream: stream.unwrap_or_else(|| Arc::clone(&self.stream)), ..self }
    }

    /// Returns a batcher for a request that the client may repeat. The stream's name is a hash of `parts`, so that a
    /// repeated request gets the same positions.
    pub(super) fn for_request(&self, parts: &[&[u8]]) -> Self {
        // The client may repeat the request at another node, so the node's name is left out. The colon prevents clashes
        // with the names of other sources.
        let source = self.stream.split('@').next().unwrap_or_default();
        let source = source.split_once('.').map_or(source, |(_, source)| source);
        let mut hasher = blake3::Hasher::new();
        for part in parts {
            hasher.update(&(part.len() as u64).to_be_bytes()).update(part);
        }
        let stream = format!("request:{source}@{}", &hasher.finalize().to_hex()[..32]).into();
        Self { stream, sequence: Arc::default(), ..self.clone() }
    }

    /// Assigns positions to events and groups them into batches.
    pub(super) fn to_batches(&self, frames: impl IntoIterator<Item = FrameResult>) -> Vec<SourceBatch> {
        self.to_batches_with_streams(frames.into_iter().map(|frame| (Arc::clone(&self.stream), frame)))
    }

    /// Like [`Self::to_batches`], for events that each name their stream.
    fn to_batches_with_streams(&self, frames: impl Iterator<Item = (Arc<str>, FrameResult)>) -> Vec<SourceBatch> {
        let received_ms = self.clock.wall_ms();
        let mut batches = Vec::new();
        let mut batch = SourceBatch::default();
        let mut size = 0;
        for (stream, frame) in frames {
            let (bytes, reason) = match frame {
                Ok(bytes) => (bytes, None),
                Err(RejectedFrame { reason, sample }) => (sample, Some(reason)),
            };
            if batch.events.len() + batch.rejects.len() >= BATCH_EVENTS_MAX || size + bytes.len() > BATCH_BYTES_MAX {
                batches.push(std::mem::take(&mut batch));
                size = 0;
            }
            size += bytes.len();
            let sequence = self.sequence.fetch_add(1, Ordering::Relaxed);
            let position = Some(Position { stream, sequence });
            let raw = RawEvent { source: self.kind, received_ms, position, bytes };
            match reason {
                None => batch.events.push(raw),
                Some(reason) => batch.rejects.push(RejectedEvent::new(&raw, reason)),
            }
        }
        batches.push(batch);
        batches.retain(|batch| !batch.events.is_empty() || !batch.rejects.is_empty());
        batches
    }

    /// Sends events without waiting until they are durable. Waits while the channel is full.
    pub(super) async fn submit(&self, frames: impl IntoIterator<Item = Bytes>) -> Result<(), PipelineClosedError> {
        self.submit_with_streams(frames.into_iter().map(|frame| (Arc::clone(&self.stream), frame))).await
    }

    /// Like [`Self::submit`], for events that each name their stream.
    pub(super) async fn submit_with_streams(
        &self,
        frames: impl IntoIterator<Item = (Arc<str>, Bytes)>,
    ) -> Result<(), PipelineClosedError> {
        for batch in self.to_batches_with_streams(frames.into_iter().map(|(stream, frame)| (stream, Ok(frame)))) {
            send_batch(&self.out, &self.counters, batch).await?;
        }
        Ok(())
    }

    /// Sends batches and waits until all of them are durable, for at most [`DURABILITY_TIMEOUT`].
    pub(super) async fn submit_durably(&self, batches: Vec<SourceBatch>) -> Result<(), NotDurableError> {
        let send_all = async {
            let mut acks = Vec::new();
            for mut batch in batches {
                let (done, durable) = oneshot::channel();
                batch.done = Some(done);
                send_batch(&self.out, &self.counters, batch).await.map_err(|_| NotDurableError)?;
                acks.push(durable);
            }
            futures::future::try_join_all(acks).await.map_err(|_| NotDurableError)
        };
        match tokio::time::timeout(DURABILITY_TIMEOUT, send_all).await {
            Ok(durable) => durable.map(drop),
            Err(_) => Err(NotDurableError),
        }
    }
}

/// Returns the sender's address from a stream's name, if it contains one. Ignores a plan's `#PATH` suffix.
pub(crate) fn sender_address(stream: &str) -> Option<&str> {
    let (_, last) = stream.split('#').next()?.rsplit_once('/')?;
    last.parse::<IpAddr>().is_ok().then_some(last)
}

/// Sends and counts a batch. Waits while the channel is full.
pub(super) async fn send_batch(
    out: &Sender<SourceBatch>,
    counters: &SourceCounters,
    batch: SourceBatch,
) -> Result<(), PipelineClosedError> {
    add(&counters.events, batch.events.len() as u64);
    add(&counters.rejects, batch.rejects.len() as u64);
    add(&counters.bytes, batch.events.iter().map(|raw| raw.bytes.len() as u64).sum());
    match out.try_send(batch) {
        Ok(()) => Ok(()),
        Err(TrySendError::Closed(_)) => Err(PipelineClosedError),
        Err(TrySendError::Full(batch)) => {
            add(&counters.waits, 1);
            out.send(batch).await.map_err(|_| PipelineClosedError)
        }
    }
}
