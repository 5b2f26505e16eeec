//! Delivery to sinks that take many events at once: events are collected until there are enough or a time limit has
//! passed.
//!
//! Collected events are not acknowledged. They stay in the queue or in the disk buffer until the sink has taken them.

use super::counters::ComponentCounters;
use super::dead_letters::DeadLetterQueue;
use super::deliver::{BACKOFF_MAX, BACKOFF_MIN, Destination, ImmediateDelivery};
use super::disk::AsyncBuffer;
use super::queue;
use super::stream::{coalesce, until_stop};
use crate::record::Record;
use crate::sink::{BatchLimits, Sink, SinkError};
use crate::transform::DeadLetterReason;
use archive::ArchiveEntry;
use archive::export::{self, ExportRow};
use events::RejectReason;
use events::normalise::with_owner;
use std::pin::pin;
use std::sync::Arc;
use tokio::sync::watch;
use tokio_stream::StreamExt as _;

/// The worker of a sink, which delivers immediately or collects events first.
pub(super) enum SinkWorker {
    Immediate(ImmediateDelivery),
    Bulk(BulkDelivery),
}

impl SinkWorker {
    pub(super) fn new(delivery: ImmediateDelivery) -> Self {
        match delivery {
            ImmediateDelivery {
                name,
                destination: Destination::External(sink, default_tenant),
                counters,
                dead_letters,
            } if sink.as_bulk().is_some() => {
                Self::Bulk(BulkDelivery { name, sink, default_tenant, counters, dead_letters })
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

    pub(super) async fn drain_disk(&self, disk: &Arc<AsyncBuffer>, stop: watch::Receiver<bool>) {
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
    default_tenant: Arc<str>,
    counters: Arc<ComponentCounters>,
    dead_letters: Arc<DeadLetterQueue>,
}

/// The events collected so far. `rows[i]` is made from `records[i]`, which is kept for a possible dead letter. `count`
/// and `bytes` include rejected and filtered events.
#[derive(Default)]
struct BulkBatch {
    records: Vec<Record>,
    rows: Vec<ExportRow>,
    rejected: Vec<(Record, DeadLetterReason)>,
    filtered: u64,
    count: usize,
    bytes: usize,
}

impl BulkDelivery {
    fn limits(&self) -> BatchLimits {
        self.sink.as_bulk().map(|bulk| bulk.limits()).unwrap_or_default()
    }

    /// Delivers from the queue in memory. Collected events still occupy the queue, so a batch is at most half of it.
    pub(super) async fn drain_queue(&self, queue: &mut queue::Receiver) {
        loop {
            // A reload may have changed the limits.
            let BatchLimits { events, bytes, max_age } = self.limits();
            let events = events.min(queue::EVENTS_MAX as usize / 2);
            let bytes = bytes.min(queue::BYTES_MAX as usize / 2);
            let limits = BatchLimits { events, bytes, max_age };
            let mut batches =
                pin!(coalesce(&mut *queue, max_age, |batch, records| self.add_records(batch, records, limits)));
            let Some((batch, receipts)) = batches.next().await else { return };
            self.deliver_all(batch).await;
            receipts.into_iter().for_each(queue::Receipt::mark_durable);
        }
    }

    /// Delivers from the disk buffer until the pipeline stops. Events collected by then are read again after the next
    /// start.
    pub(super) async fn drain_disk(&self, disk: &Arc<AsyncBuffer>, stop: watch::Receiver<bool>) {
        let limits = self.limits();
        let reads = Box::pin(disk.batches());
        let batches = coalesce(reads, limits.max_age, |batch, records| self.add_records(batch, records, limits));
        let mut batches = pin!(until_stop(batches, stop));
        while let Some((batch, reads)) = batches.next().await {
            self.deliver_all(batch).await;
            if let Some(&last) = reads.last() {
                disk.confirm(last).await;
            }
        }
    }

    /// Returns whether the batch has reached a size at which it is delivered.
    fn add_records(&self, batch: &mut BulkBatch, records: Vec<Record>, limits: BatchLimits) -> bool {
        batch.count += records.len();
        for record in records {
            batch.bytes += record.size_bytes();
            match self.to_row(&record) {
                Ok(Some(row)) => {
                    batch.rows.push(row);
                    batch.records.push(record);
                }
                Ok(None) => batch.filtered += 1,
                Err(reason) => batch.rejected.push((record, reason)),
            }
        }
        batch.count >= limits.events || batch.bytes >= limits.bytes
    }

    /// Converts a record into a row. Returns `None` if the sink does not want it.
    fn to_row(&self, record: &Record) -> Result<Option<ExportRow>, DeadLetterReason> {
        let notification = record.to_notification(&self.default_tenant);
        if !self.sink.accepts(&notification) {
            return Ok(None);
        }
        // The tenant's name becomes the name of a folder.
        if !export::is_exportable_tenant(&notification.tenant) {
            return Err(RejectReason::BadField { field: "metadata.tenant_uid".to_owned() }.into());
        }
        let event = with_owner(record.to_event()?.1, record.owner());
        let line = (!record.raw.is_empty()).then(|| record.raw.clone());
        let entry = ArchiveEntry { tenant: notification.tenant.into(), source: record.source, event };
        Ok(Some(ExportRow { entry, line }))
    }

    /// Removes and returns the records of tenants that the sink does not admit now.
    fn remove_rejected(
        &self,
        records: &mut Vec<Record>,
        rows: &mut Arc<Vec<ExportRow>>,
    ) -> Vec<(Record, DeadLetterReason)> {
        let rows = Arc::make_mut(rows);
        let mut rejected = Vec::new();
        for (record, row) in std::mem::take(records).into_iter().zip(std::mem::take(rows)) {
            match self.sink.check_tenant(record.tenant.as_deref().unwrap_or(&row.entry.tenant)) {
                Ok(()) => {
                    records.push(record);
                    rows.push(row);
                }
                Err(reason) => rejected.push((record, DeadLetterReason::Sink(reason))),
            }
        }
        rejected
    }

    /// Returns when every record was delivered, dead-lettered or filtered out. Retries all errors that are not
    /// permanent.
    async fn deliver_all(&self, batch: BulkBatch) {
        self.counters.add_filtered(batch.filtered);
        self.dead_letters.append_records(&self.name, &batch.rejected).await;
        let mut records = batch.records;
        let mut rows = Arc::new(batch.rows);
        let mut backoff = BACKOFF_MIN;
        loop {
            let rejected = self.remove_rejected(&mut records, &mut rows);
            self.dead_letters.append_records(&self.name, &rejected).await;
            let Some(bulk) = self.sink.as_bulk().filter(|_| !rows.is_empty()) else { return };
            let pairs = records.iter().zip(rows.iter());
            let owners: Vec<String> =
                pairs.map(|(record, row)| record.tenant.as_deref().unwrap_or(&row.entry.tenant).into()).collect();
            match bulk.put(&owners, Arc::clone(&rows)).await {
                Ok(()) => return self.counters.add_sent(records.len() as u64),
                Err(SinkError::Permanent(reason)) => {
                    let letters = records.into_iter().map(|record| (record, DeadLetterReason::Sink(reason.clone())));
                    return self.dead_letters.append_records(&self.name, &letters.collect::<Vec<_>>()).await;
                }
                Err(error) => {
                    self.counters.add_retry();
                    let delay = error.retry_hint().map_or(backoff, |(delay, _)| delay.max(backoff));
                    tracing::warn!(sink = %self.name, %error, waits_ms = delay.as_millis(), "delivery failed, retrying");
                    tokio::time::sleep(delay).await;
                    backoff = (backoff * 2).min(BACKOFF_MAX);
                }
            }
        }
    }
}
