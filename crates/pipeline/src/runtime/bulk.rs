//! Delivery to sinks that take many events at once: events are collected until there are enough or a time limit has
//! passed.
//!
//! Collected events are not acknowledged. They stay in the queue or in the disk buffer until the sink has taken them.

use super::counters::Counters;
use super::dead_letters::DeadLetterQueue;
use super::deliver::{Delivery, Destination, PAUSE_MAX, PAUSE_MIN};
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
    Immediate(Delivery),
    Bulk(BulkDelivery),
}

impl Worker {
    pub(super) fn new(delivery: Delivery) -> Self {
        match delivery {
            Delivery { name, destination: Destination::External(sink, platform), counters, dead_letters }
                if sink.bulk().is_some() =>
            {
                Self::Bulk(BulkDelivery { name, sink, platform, counters, dead_letters })
            }
            delivery => Self::Immediate(delivery),
        }
    }

    pub(super) async fn drain_queue(&self, queue: &mut UnboundedReceiver<QueuedBatch>) {
        match self {
            Self::Immediate(delivery) => delivery.drain_queue(queue).await,
            Self::Bulk(delivery) => delivery.drain_queue(queue).await,
        }
    }

    pub(super) async fn drain_disk(&self, disk: &Arc<Disk>, stop: watch::Receiver<bool>) {
        match self {
            Self::Immediate(delivery) => delivery.drain_disk(disk, stop).await,
            Self::Bulk(delivery) => delivery.drain_disk(disk, stop).await,
        }
    }
}

/// The worker of a sink that takes many events at once.
pub(super) struct BulkDelivery {
    name: Arc<str>,
    sink: Arc<dyn Sink>,
    /// The tenant of events whose source has none.
    platform: Arc<str>,
    counters: Arc<Counters>,
    dead_letters: Arc<DeadLetterQueue>,
}

/// The events collected so far. `rows[i]` is made from `records[i]`, which is kept for a possible dead letter. `count`
/// and `bytes` include refused and left-out events.
#[derive(Default)]
struct Collected {
    records: Vec<Record>,
    rows: Vec<Row>,
    refused: Vec<(Record, Refusal)>,
    left_out: u64,
    count: usize,
    bytes: usize,
}

impl BulkDelivery {
    fn roll(&self) -> Roll {
        self.sink.bulk().map(|bulk| bulk.roll()).unwrap_or_default()
    }

    /// Delivers from the queue in memory. Collected events still occupy the queue, so a batch is at most half of it.
    pub(super) async fn drain_queue(&self, queue: &mut UnboundedReceiver<QueuedBatch>) {
        let Roll { events, bytes, time } = self.roll();
        let (events, bytes) = (events.min(queue::EVENTS_MAX as usize / 2), bytes.min(queue::BYTES_MAX as usize / 2));
        while let Some(first) = queue.recv().await {
            let deadline = Instant::now() + time;
            let (mut batch, mut held) = (Collected::default(), Vec::new());
            let mut next = Some(first);
            // Collects until a limit of `roll` is reached or the queue is closed. `held` keeps each batch's
            // acknowledgement (`branch`) and its room in the queue (`permit`) until the delivery.
            while let Some(QueuedBatch { records, branch, permit }) = next {
                self.add_records(records, &mut batch);
                held.push((branch, permit));
                next = match batch.count >= events || batch.bytes >= bytes {
                    true => None,
                    false => tokio::time::timeout_at(deadline, queue.recv()).await.ok().flatten(),
                };
            }
            self.deliver_all(batch).await;
            for (branch, permit) in held {
                branch.mark_durable();
                drop(permit);
            }
        }
    }

    /// Delivers from the disk buffer until the pipeline stops. Events collected by then are read again after the next
    /// start.
    pub(super) async fn drain_disk(&self, disk: &Arc<Disk>, mut stop: watch::Receiver<bool>) {
        // After a crash of this task, reads unconfirmed records again.
        disk.rewind();
        let Roll { events, bytes, time } = self.roll();
        // A pending read is kept when the time limit ends a batch: dropping it would skip the records that it read.
        let mut next = Box::pin(disk.take());
        loop {
            // The deadline starts with the first read. Confirming the `last` read confirms all before it.
            let (mut batch, mut last, mut deadline) = (Collected::default(), None, None);
            while batch.count < events && batch.bytes < bytes {
                let until = deadline.unwrap_or_else(Instant::now);
                let mut taken = tokio::select! {
                    biased;
                    _ = stop.wait_for(|stop| *stop) => return,
                    taken = &mut next => taken,
                    () = tokio::time::sleep_until(until), if deadline.is_some() => break,
                };
                deadline.get_or_insert_with(|| Instant::now() + time);
                self.add_records(std::mem::take(&mut taken.records), &mut batch);
                last = Some(taken);
                next = Box::pin(disk.take());
            }
            self.deliver_all(batch).await;
            if let Some(last) = last {
                disk.confirm(&last).await;
            }
        }
    }

    fn add_records(&self, records: Vec<Record>, batch: &mut Collected) {
        batch.count += records.len();
        for record in records {
            batch.bytes += record.size_bytes();
            match self.row(&record) {
                Ok(Some(row)) => {
                    batch.rows.push(row);
                    batch.records.push(record);
                }
                Ok(None) => batch.left_out += 1,
                Err(refusal) => batch.refused.push((record, refusal)),
            }
        }
    }

    /// Converts a record into a row. Returns `None` if the sink does not want it.
    fn row(&self, record: &Record) -> Result<Option<Row>, Refusal> {
        let notification = record.to_notification(&self.platform);
        if !self.sink.wants(&notification) {
            return Ok(None);
        }
        // The tenant's name becomes the name of a folder.
        if !export::is_name(&notification.tenant) {
            return Err(RejectReason::BadField { field: "metadata.tenant_uid".to_owned() }.into());
        }
        let event = owned(record.event()?.1, record.owner());
        let line = (!record.raw.is_empty()).then(|| record.raw.clone());
        let entry = Entry { tenant: notification.tenant.into(), source: record.source, event };
        Ok(Some(Row { entry, line }))
    }

    /// Removes and returns the records of tenants that the sink does not admit now.
    fn take_refused(&self, records: &mut Vec<Record>, rows: &mut Arc<Vec<Row>>) -> Vec<(Record, Refusal)> {
        let (rows, mut refused) = (Arc::make_mut(rows), Vec::new());
        for (record, row) in std::mem::take(records).into_iter().zip(std::mem::take(rows)) {
            match self.sink.admit(record.tenant.as_deref().unwrap_or(&row.entry.tenant)) {
                Ok(()) => {
                    records.push(record);
                    rows.push(row);
                }
                Err(why) => refused.push((record, Refusal::Sink(why))),
            }
        }
        refused
    }

    /// Returns when every record was delivered, became a dead letter or was left out. Retries all errors but `Never`.
    async fn deliver_all(&self, batch: Collected) {
        self.counters.leave_out(batch.left_out);
        self.dead_letters.append_records(&self.name, &batch.refused).await;
        let (mut records, mut rows, mut pause) = (batch.records, Arc::new(batch.rows), PAUSE_MIN);
        loop {
            let refused = self.take_refused(&mut records, &mut rows);
            self.dead_letters.append_records(&self.name, &refused).await;
            let Some(bulk) = self.sink.bulk().filter(|_| !rows.is_empty()) else { return };
            match bulk.put(Arc::clone(&rows)).await {
                Ok(()) => return self.counters.send(records.len() as u64),
                Err(Refused::Never(why)) => {
                    let letters = records.into_iter().map(|record| (record, Refusal::Sink(why.clone())));
                    return self.dead_letters.append_records(&self.name, &letters.collect::<Vec<_>>()).await;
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
