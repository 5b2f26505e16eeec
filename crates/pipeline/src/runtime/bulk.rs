//! Delivery to sinks that take many events at once: events are collected until there are enough or a time limit has
//! passed.
//!
//! Collected events are not acknowledged. They stay in the queue or in the disk buffer until the sink has taken them.

use super::counters::Counters;
use super::dead_letters::DeadLetterQueue;
use super::deliver::{Delivery, Destination, PAUSE_MAX, PAUSE_MIN};
use super::disk::Disk;
use super::queue;
use super::stream::{gather, until_stop};
use crate::record::Record;
use crate::sink::{Refused, Roll, Sink};
use crate::transform::Refusal;
use archive::ArchiveEntry;
use archive::export::{self, ExportRow};
use events::RejectReason;
use events::normalise::with_owner;
use std::pin::pin;
use std::sync::Arc;
use tokio::sync::watch;
use tokio_stream::StreamExt as _;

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

    pub(super) async fn drain_queue(&self, queue: &mut queue::Receiver) {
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
/// and `bytes` include rejected and filtered events.
#[derive(Default)]
struct Collected {
    records: Vec<Record>,
    rows: Vec<ExportRow>,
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
    pub(super) async fn drain_queue(&self, queue: &mut queue::Receiver) {
        loop {
            // A reload may have changed the limits.
            let Roll { events, bytes, time } = self.roll();
            let events = events.min(queue::EVENTS_MAX as usize / 2);
            let bytes = bytes.min(queue::BYTES_MAX as usize / 2);
            let roll = Roll { events, bytes, time };
            let mut batches = pin!(gather(&mut *queue, time, |batch, records| self.add_records(batch, records, roll)));
            let Some((batch, receipts)) = batches.next().await else { return };
            self.deliver_all(batch).await;
            receipts.into_iter().for_each(queue::Receipt::mark_durable);
        }
    }

    /// Delivers from the disk buffer until the pipeline stops. Events collected by then are read again after the next
    /// start.
    pub(super) async fn drain_disk(&self, disk: &Arc<Disk>, stop: watch::Receiver<bool>) {
        let roll = self.roll();
        let reads = Box::pin(disk.batches());
        let batches = gather(reads, roll.time, |batch, records| self.add_records(batch, records, roll));
        let mut batches = pin!(until_stop(batches, stop));
        while let Some((batch, reads)) = batches.next().await {
            self.deliver_all(batch).await;
            if let Some(&last) = reads.last() {
                disk.confirm(last).await;
            }
        }
    }

    /// Returns whether the batch has reached a size at which it is delivered.
    fn add_records(&self, batch: &mut Collected, records: Vec<Record>, roll: Roll) -> bool {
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
        batch.count >= roll.events || batch.bytes >= roll.bytes
    }

    /// Converts a record into a row. Returns `None` if the sink does not want it.
    fn row(&self, record: &Record) -> Result<Option<ExportRow>, Refusal> {
        let notification = record.to_notification(&self.platform);
        if !self.sink.wants(&notification) {
            return Ok(None);
        }
        // The tenant's name becomes the name of a folder.
        if !export::is_exportable_tenant(&notification.tenant) {
            return Err(RejectReason::BadField { field: "metadata.tenant_uid".to_owned() }.into());
        }
        let event = with_owner(record.event()?.1, record.owner());
        let line = (!record.raw.is_empty()).then(|| record.raw.clone());
        let entry = ArchiveEntry { tenant: notification.tenant.into(), source: record.source, event };
        Ok(Some(ExportRow { entry, line }))
    }

    /// Removes and returns the records of tenants that the sink does not admit now.
    fn take_refused(&self, records: &mut Vec<Record>, rows: &mut Arc<Vec<ExportRow>>) -> Vec<(Record, Refusal)> {
        let rows = Arc::make_mut(rows);
        let mut refused = Vec::new();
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

    /// Returns when every record was delivered, dead-lettered or filtered out. Retries all errors that are not
    /// permanent.
    async fn deliver_all(&self, batch: Collected) {
        self.counters.leave_out(batch.left_out);
        self.dead_letters.append_records(&self.name, &batch.refused).await;
        let mut records = batch.records;
        let mut rows = Arc::new(batch.rows);
        let mut pause = PAUSE_MIN;
        loop {
            let refused = self.take_refused(&mut records, &mut rows);
            self.dead_letters.append_records(&self.name, &refused).await;
            let Some(bulk) = self.sink.bulk().filter(|_| !rows.is_empty()) else { return };
            let named = records.iter().zip(rows.iter());
            let owners: Vec<String> =
                named.map(|(record, row)| record.tenant.as_deref().unwrap_or(&row.entry.tenant).into()).collect();
            match bulk.put(&owners, Arc::clone(&rows)).await {
                Ok(()) => return self.counters.send(records.len() as u64),
                Err(Refused::Never(why)) => {
                    let letters = records.into_iter().map(|record| (record, Refusal::Sink(why.clone())));
                    return self.dead_letters.append_records(&self.name, &letters.collect::<Vec<_>>()).await;
                }
                Err(error) => {
                    self.counters.retry();
                    let wait = error.wait().map_or(pause, |(wait, _)| wait.max(pause));
                    tracing::warn!(sink = %self.name, %error, waits_ms = wait.as_millis(), "delivery failed, retrying");
                    tokio::time::sleep(wait).await;
                    pause = (pause * 2).min(PAUSE_MAX);
                }
            }
        }
    }
}
