//! Delivery to sinks that take many events at once: events are collected until there are enough or a time limit has
//! passed.
//!
//! Collected events are not acknowledged. They stay in the queue or in the disk buffer until the sink has taken them.

use super::counters::Counters;
use super::dead_letters::DeadLetterQueue;
use super::deliver::{Delivery, Outlet, PAUSE_MAX, PAUSE_MIN};
use super::disk::Disk;
use super::queue::{self, QueuedBatch};
use crate::record::Record;
use crate::sink::{Refused, Roll, Sink};
use crate::transform::Refusal;
use archive::Entry;
use archive::export::{self, Row};
use events::RejectReason;
use events::normalise::owned;
use std::sync::Arc;
use tokio::sync::mpsc::UnboundedReceiver;
use tokio::sync::watch;
use tokio::time::Instant;

/// The worker of a sink, which delivers immediately or collects events first.
pub(super) enum Worker {
    Tells(Delivery),
    Gathers(Gathering),
}

impl Worker {
    pub(super) fn new(delivery: Delivery) -> Self {
        match delivery {
            Delivery { name, outlet: Outlet::Outside(sink, platform), counters, dead_letters }
                if sink.bulk().is_some() =>
            {
                Self::Gathers(Gathering { name, sink, platform, counters, dead_letters })
            }
            delivery => Self::Tells(delivery),
        }
    }

    pub(super) async fn empty_queue(&self, queue: &mut UnboundedReceiver<QueuedBatch>) {
        match self {
            Self::Tells(delivery) => delivery.empty_queue(queue).await,
            Self::Gathers(gathering) => gathering.empty_queue(queue).await,
        }
    }

    pub(super) async fn empty_disk(&self, disk: &Arc<Disk>, ending: watch::Receiver<bool>) {
        match self {
            Self::Tells(delivery) => delivery.empty_disk(disk, ending).await,
            Self::Gathers(gathering) => gathering.empty_disk(disk, ending).await,
        }
    }
}

/// The worker of a sink that takes many events at once.
pub(super) struct Gathering {
    name: Arc<str>,
    sink: Arc<dyn Sink>,
    /// The tenant of events whose source has none.
    platform: Arc<str>,
    counters: Arc<Counters>,
    dead_letters: Arc<DeadLetterQueue>,
}

/// The events collected so far, sorted by outcome.
#[derive(Default)]
struct Heap {
    records: Vec<Record>,
    rows: Vec<Row>,
    refused: Vec<(Record, Refusal)>,
    left_out: u64,
    count: usize,
    bytes: usize,
}

impl Gathering {
    fn roll(&self) -> Roll {
        self.sink.bulk().map(|bulk| bulk.roll()).unwrap_or_default()
    }

    /// Delivers from the queue in memory. Collected events still occupy the queue, so a batch is at most half of it.
    pub(super) async fn empty_queue(&self, queue: &mut UnboundedReceiver<QueuedBatch>) {
        let Roll { events, bytes, time } = self.roll();
        let (events, bytes) = (events.min(queue::EVENTS_MAX as usize / 2), bytes.min(queue::BYTES_MAX as usize / 2));
        while let Some(first) = queue.recv().await {
            let deadline = Instant::now() + time;
            let (mut heap, mut held) = (Heap::default(), Vec::new());
            let mut next = Some(first);
            while let Some(QueuedBatch { records, branch, room }) = next {
                self.gather(records, &mut heap);
                held.push((branch, room));
                next = match heap.count >= events || heap.bytes >= bytes {
                    true => None,
                    false => tokio::time::timeout_at(deadline, queue.recv()).await.ok().flatten(),
                };
            }
            self.tell(heap).await;
            for (branch, room) in held {
                branch.durable();
                drop(room);
            }
        }
    }

    /// Delivers from the disk buffer until the pipeline stops. Events collected by then are read again after the next
    /// start.
    pub(super) async fn empty_disk(&self, disk: &Arc<Disk>, mut ending: watch::Receiver<bool>) {
        // After a crash of this task, reads unconfirmed records again.
        disk.rewind();
        let Roll { events, bytes, time } = self.roll();
        // Reading continues across the time limit. What it returns then belongs to the next batch.
        let mut next = Box::pin(disk.take());
        loop {
            let (mut heap, mut last, mut deadline) = (Heap::default(), None, None);
            while heap.count < events && heap.bytes < bytes {
                let until = deadline.unwrap_or_else(Instant::now);
                let mut taken = tokio::select! {
                    biased;
                    _ = ending.wait_for(|ending| *ending) => return,
                    taken = &mut next => taken,
                    () = tokio::time::sleep_until(until), if deadline.is_some() => break,
                };
                deadline.get_or_insert_with(|| Instant::now() + time);
                self.gather(std::mem::take(&mut taken.records), &mut heap);
                last = Some(taken);
                next = Box::pin(disk.take());
            }
            self.tell(heap).await;
            if let Some(last) = last {
                disk.confirm(&last).await;
            }
        }
    }

    /// Adds records to the collected events.
    fn gather(&self, records: Vec<Record>, heap: &mut Heap) {
        heap.count += records.len();
        for record in records {
            heap.bytes += record.size_bytes();
            match self.row(&record) {
                Ok(Some(row)) => {
                    heap.rows.push(row);
                    heap.records.push(record);
                }
                Ok(None) => heap.left_out += 1,
                Err(refusal) => heap.refused.push((record, refusal)),
            }
        }
    }

    /// Converts a record into a row. Returns `None` if the sink does not want it.
    fn row(&self, record: &Record) -> Result<Option<Row>, Refusal> {
        let notice = record.notice(&self.platform);
        if !self.sink.wants(&notice) {
            return Ok(None);
        }
        if !export::is_name(&notice.tenant) {
            return Err(RejectReason::BadField { field: "metadata.tenant_uid".to_owned() }.into());
        }
        let event = owned(record.event()?.1, record.owner());
        let line = (!record.raw.is_empty()).then(|| record.raw.clone());
        let entry = Entry { tenant: notice.tenant.into(), source: record.source, event };
        Ok(Some(Row { entry, line }))
    }

    /// Returns when every record was delivered, became a dead letter or was left out.
    async fn tell(&self, heap: Heap) {
        self.counters.leave_out(heap.left_out);
        self.dead_letters.bury_records(&self.name, &heap.refused).await;
        let Some(bulk) = self.sink.bulk().filter(|_| !heap.rows.is_empty()) else { return };
        let (rows, mut pause) = (Arc::new(heap.rows), PAUSE_MIN);
        loop {
            match bulk.put(Arc::clone(&rows)).await {
                Ok(()) => return self.counters.send(heap.records.len() as u64),
                Err(Refused::Never(why)) => {
                    let letters = heap.records.into_iter().map(|record| (record, Refusal::Sink(why.clone())));
                    return self.dead_letters.bury_records(&self.name, &letters.collect::<Vec<_>>()).await;
                }
                Err(refused) => {
                    self.counters.retry();
                    let wait = refused.wait().map_or(pause, |(wait, _)| wait.max(pause));
                    tracing::warn!(sink = %self.name, %refused, waits_ms = wait.as_millis(), "a sink cannot take events now");
                    tokio::time::sleep(wait).await;
                    pause = (pause * 2).min(PAUSE_MAX);
                }
            }
        }
    }
}
