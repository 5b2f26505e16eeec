//! Queues in memory, bounded by number and size of events. Senders wait while a queue is full.

use super::ack::BranchAck;
use super::counters::ComponentCounters;
use crate::record::Record;
use std::sync::Arc;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc};
use tokio_stream::wrappers::UnboundedReceiverStream;

/// The maximum number of events in a queue.
pub const EVENTS_MAX: u32 = 8_192;
/// The maximum size of all events in a queue, in bytes.
pub const BYTES_MAX: u32 = 16 * 1024 * 1024;

/// The receiving end of a queue: batches of records for one sink.
pub(super) type Receiver = UnboundedReceiverStream<(Vec<Record>, Receipt)>;

/// The acknowledgement of a queued batch, and its room in the queue. Dropping it loses the batch.
pub(super) struct Receipt {
    branch: BranchAck,
    _permit: Permit,
}

impl Receipt {
    /// Acknowledges the batch and releases its room.
    pub(super) fn mark_durable(self) {
        self.branch.mark_durable();
    }
}

/// The capacity that a queued batch occupies, released on drop.
struct Permit {
    _events: OwnedSemaphorePermit,
    _bytes: OwnedSemaphorePermit,
    counters: Arc<ComponentCounters>,
    events: u64,
    bytes: u64,
}

impl Drop for Permit {
    fn drop(&mut self) {
        self.counters.remove_buffered(self.events, self.bytes);
    }
}

/// The sending end of a queue.
#[derive(Clone)]
pub(super) struct Sender {
    channel: mpsc::UnboundedSender<(Vec<Record>, Receipt)>,
    events: Arc<Semaphore>,
    bytes: Arc<Semaphore>,
    counters: Arc<ComponentCounters>,
}

/// The error if the receiver is gone.
#[derive(Debug)]
pub(super) struct QueueClosedError;

/// Creates the queue in front of a sink.
pub(super) fn bounded(counters: &Arc<ComponentCounters>) -> (Sender, Receiver) {
    // The channel itself is unbounded: the semaphores limit it.
    let (channel, receiver) = mpsc::unbounded_channel();
    let sender = Sender {
        channel,
        events: Arc::new(Semaphore::new(EVENTS_MAX as usize)),
        bytes: Arc::new(Semaphore::new(BYTES_MAX as usize)),
        counters: Arc::clone(counters),
    };
    (sender, receiver.into())
}

impl Sender {
    /// Waits for room and enqueues a batch. One that exceeds the limits waits until the queue is empty.
    pub(super) async fn send(&self, records: Vec<Record>, branch: BranchAck) -> Result<(), QueueClosedError> {
        let started = tokio::time::Instant::now();
        let bytes: u64 = records.iter().map(|record| record.size_bytes() as u64).sum();
        let events = records.len() as u64;
        let clamp = |amount: u64, max: u32| u32::try_from(amount).unwrap_or(max).min(max);
        let permit = Arc::clone(&self.events).acquire_many_owned(clamp(events, EVENTS_MAX));
        let events_permit = permit.await.map_err(|_| QueueClosedError)?;
        let permit = Arc::clone(&self.bytes).acquire_many_owned(clamp(bytes, BYTES_MAX));
        let bytes_permit = permit.await.map_err(|_| QueueClosedError)?;
        self.counters.add_wait_time(started.elapsed());
        self.counters.add_received(events);
        self.counters.add_buffered(events, bytes);
        let counters = Arc::clone(&self.counters);
        let permit = Permit { _events: events_permit, _bytes: bytes_permit, counters, events, bytes };
        self.channel.send((records, Receipt { branch, _permit: permit })).map_err(|_| QueueClosedError)
    }
}

#[cfg(test)]
mod tests {
    use super::super::ack::BatchAck;
    use super::*;
    use events::SourceKind;
    use futures::FutureExt as _;
    use tokio_stream::StreamExt as _;

    fn records(count: usize, bytes: usize) -> Vec<Record> {
        let raw = vec![b'x'; bytes].into();
        vec![
            Record { source: SourceKind::Syslog, received_ms: 0, position: None, tenant: None, raw, fields: None };
            count
        ]
    }

    #[tokio::test]
    async fn sender_waits_while_queue_is_full() {
        for (count, bytes) in [(EVENTS_MAX as usize / 2, 0), (4, BYTES_MAX as usize / 8)] {
            let counters = Arc::default();
            let (sender, mut receiver) = bounded(&counters);
            let send = || sender.send(records(count, bytes), BranchAck::new(&BatchAck::new(None)));
            send().await.unwrap();
            send().now_or_never().map_or_else(|| (), |sent| sent.unwrap());
            assert!(send().now_or_never().is_none(), "the queue is full");
            assert!(counters.snapshot().buffered_events >= count as u64);
            drop((receiver.next().await, receiver.next().now_or_never()));
            assert!(send().now_or_never().is_some(), "there is room again");
        }
    }

    #[tokio::test]
    async fn empty_queue_accepts_batch_larger_than_its_capacity() {
        let (sender, mut receiver) = bounded(&Arc::default());
        let branch = BranchAck::new(&BatchAck::new(None));
        sender.send(records(EVENTS_MAX as usize + 1, 0), branch).await.unwrap();
        assert_eq!(receiver.next().await.unwrap().0.len(), EVENTS_MAX as usize + 1);
    }
}
