//! Delivery from a queue or disk buffer to a sink, in order. Temporary errors are retried with backoff; permanent ones
//! lead to dead letters.

use super::counters::ComponentCounters;
use super::dead_letters::DeadLetterQueue;
use super::disk::AsyncBuffer;
use super::queue;
use super::stream::{coalesce, until_stop};
use crate::record::Record;
use crate::sink::{Notification, Sink, SinkError};
use crate::transform::DeadLetterReason;
use crate::validate::{source_name, validate_and_observe};
use async_trait::async_trait;
use events::{Event, RawEvent};
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;
use tokio_stream::StreamExt as _;

/// The maximum number of records in one delivery.
const RECORDS_MAX: usize = 512;
/// The time that a built-in sink waits for more records. Each delivery to it writes an entry to a log.
const LINGER: Duration = Duration::from_millis(50);
/// The backoff after the first temporary error. It doubles with each further one.
pub(super) const BACKOFF_MIN: Duration = Duration::from_millis(200);
pub(super) const BACKOFF_MAX: Duration = Duration::from_secs(30);

/// A built-in sink, such as the region's event log.
#[async_trait]
pub trait BuiltinSink: Send + Sync + 'static {
    /// Appends events of one tenant, all or none. They are durable when this returns.
    ///
    /// # Errors
    /// The sink cannot take the events now, or never will. In the second case they become dead letters.
    async fn append(&self, tenant: &str, events: Vec<RawEvent>) -> Result<(), SinkError>;

    /// Counts an event of a source as detection will see it. `None` stands for an event that became a dead letter.
    fn count_event(&self, _tenant: Option<&str>, _source: &str, _event: Option<&Event>) {}

    /// Returns whether the records of a telephone call are joined for this sink, unless the topology sets `join_calls`.
    fn joins_calls(&self) -> bool {
        false
    }
}

/// A built-in or external sink, with the tenant of events whose source has none.
pub(super) enum Destination {
    Builtin(Arc<dyn BuiltinSink>, Arc<str>),
    External(Arc<dyn Sink>, Arc<str>),
}

/// Records in the form that the sink takes.
enum Payload {
    Events(Vec<RawEvent>),
    Notifications(Vec<Notification>),
}

/// Records split by outcome and converted for the sink. Item `i` of `payload` is made from `records[i]`.
struct PreparedBatch {
    /// The records to deliver, in order.
    records: Vec<Record>,
    payload: Payload,
    /// The records that the sink will never take.
    rejected: Vec<(Record, DeadLetterReason)>,
    /// The number of records that the sink does not want.
    filtered: u64,
    /// The number of records without a readable timestamp.
    missing_time: u64,
    /// The number of records with another field that cannot be read.
    unreadable_field: u64,
}

impl Destination {
    fn prepare(&self, mut records: Vec<Record>) -> PreparedBatch {
        let mut accepted = Vec::with_capacity(records.len());
        let mut rejected = Vec::new();
        let mut filtered = 0;
        let mut missing_time = 0;
        let mut unreadable_field = 0;
        let payload = match self {
            Self::Builtin(builtin, _) => {
                // Each delivery has one tenant. The sort is stable, so it keeps the order within each stream.
                records.sort_by(|a, b| a.tenant.cmp(&b.tenant));
                let mut events = Vec::with_capacity(records.len());
                for record in records {
                    // Parses the event as detection will, while a failure can still become a dead letter.
                    let validated = validate_and_observe(&record, |event| {
                        if let Some(source) = source_name(&record) {
                            builtin.count_event(record.tenant.as_deref(), source, event);
                        }
                    });
                    match validated {
                        Ok((event, unreadable)) => {
                            missing_time += u64::from(unreadable.time);
                            unreadable_field += u64::from(unreadable.field);
                            events.push(event);
                            accepted.push(record);
                        }
                        Err(reason) => rejected.push((record, reason)),
                    }
                }
                Payload::Events(events)
            }
            Self::External(sink, tenant) => {
                let mut notifications = Vec::with_capacity(records.len());
                for record in records {
                    let notification = record.to_notification(tenant);
                    if !sink.accepts(&notification) {
                        filtered += 1;
                    } else if let Err(message) =
                        sink.check_tenant(record.tenant.as_deref().unwrap_or(&notification.tenant))
                    {
                        rejected.push((record, DeadLetterReason::Sink(message)));
                    } else {
                        notifications.push(notification);
                        accepted.push(record);
                    }
                }
                Payload::Notifications(notifications)
            }
        };
        PreparedBatch { records: accepted, payload, rejected, filtered, missing_time, unreadable_field }
    }

    /// Delivers records from index `start` on. Returns how many were taken, how many were offered, and the error.
    async fn deliver(&self, prepared: &PreparedBatch, start: usize) -> (usize, usize, Result<(), SinkError>) {
        let end = prepared.records.len().min(start + RECORDS_MAX);
        match (self, &prepared.payload) {
            (Self::Builtin(builtin, default_tenant), Payload::Events(events)) => {
                let tenant = &prepared.records[start].tenant;
                let count = prepared.records[start..end].iter().take_while(|record| record.tenant == *tenant).count();
                let tenant = tenant.as_ref().unwrap_or(default_tenant);
                match builtin.append(tenant, events[start..start + count].to_vec()).await {
                    Ok(()) => (count, count, Ok(())),
                    Err(error) => (0, count, Err(error)),
                }
            }
            (Self::External(sink, _), Payload::Notifications(notifications)) => {
                let pairs = prepared.records[start..end].iter().zip(&notifications[start..end]);
                let owners: Vec<String> = pairs
                    .map(|(record, notification)| record.tenant.as_deref().unwrap_or(&notification.tenant).into())
                    .collect();
                let (accepted, result) = sink.deliver_with_owners(&owners, &notifications[start..end]).await;
                (accepted.min(end - start), end - start, result)
            }
            _ => unreachable!("the payload was prepared for this destination"),
        }
    }
}

/// The worker of a sink that gets records as soon as they arrive.
pub(super) struct ImmediateDelivery {
    pub(super) name: Arc<str>,
    pub(super) destination: Destination,
    pub(super) counters: Arc<ComponentCounters>,
    pub(super) dead_letters: Arc<DeadLetterQueue>,
}

impl ImmediateDelivery {
    /// Delivers from the queue in memory until it is closed. A batch is durable when the sink has taken it.
    pub(super) async fn drain_queue(&self, queue: &mut queue::Receiver) {
        let linger = if matches!(self.destination, Destination::Builtin(..)) { LINGER } else { Duration::ZERO };
        let mut batches = pin!(coalesce(queue, linger, |records: &mut Vec<Record>, more| {
            records.extend(more);
            records.len() >= RECORDS_MAX
        }));
        while let Some((records, receipts)) = batches.next().await {
            self.deliver_all(records).await;
            receipts.into_iter().for_each(queue::Receipt::mark_durable);
        }
    }

    /// Delivers from the disk buffer until the pipeline stops. The remaining records stay on disk.
    pub(super) async fn drain_disk(&self, disk: &Arc<AsyncBuffer>, stop: watch::Receiver<bool>) {
        let mut batches = pin!(until_stop(disk.batches(), stop));
        while let Some((records, position)) = batches.next().await {
            self.deliver_all(records).await;
            disk.confirm(position).await;
        }
    }

    /// Returns when every record was delivered, dead-lettered or filtered out.
    async fn deliver_all(&self, records: Vec<Record>) {
        let mut prepared = self.destination.prepare(records);
        self.counters.add_filtered(prepared.filtered);
        self.counters.add_unreadable(prepared.missing_time, prepared.unreadable_field);
        self.dead_letters.append_records(&self.name, &std::mem::take(&mut prepared.rejected)).await;
        let mut start = 0;
        let mut backoff = BACKOFF_MIN;
        while start < prepared.records.len() {
            let (accepted, offered, result) = self.destination.deliver(&prepared, start).await;
            start += accepted;
            self.counters.add_sent(accepted as u64);
            if accepted > 0 {
                backoff = BACKOFF_MIN;
            }
            let (delay, reason) = match result {
                Ok(()) if accepted > 0 => continue,
                Ok(()) => (Duration::ZERO, "the sink accepted no records".to_owned()),
                Err(SinkError::Temporary(reason)) => (Duration::ZERO, reason),
                Err(SinkError::RetryAfter(delay, reason)) => (delay, reason),
                // Retried only until the backoff is at its maximum, so that one record cannot block the others for
                // ever.
                Err(SinkError::TemporaryForItem(reason)) if backoff < BACKOFF_MAX => (Duration::ZERO, reason),
                Err(SinkError::Permanent(reason) | SinkError::TemporaryForItem(reason)) => {
                    // A built-in sink takes all offered records or none, so all of them are refused.
                    let count = if matches!(self.destination, Destination::Builtin(..)) { offered } else { 1 };
                    let end = (start + count).min(prepared.records.len());
                    let rejected = prepared.records[start..end].iter();
                    let rejected: Vec<_> =
                        rejected.map(|record| (record.clone(), DeadLetterReason::Sink(reason.clone()))).collect();
                    self.dead_letters.append_records(&self.name, &rejected).await;
                    start = end;
                    continue;
                }
            };
            self.counters.add_retry();
            let delay = delay.max(backoff);
            tracing::warn!(sink = %self.name, reason, waits_ms = delay.as_millis(), "delivery failed, retrying");
            tokio::time::sleep(delay).await;
            backoff = (backoff * 2).min(BACKOFF_MAX);
        }
    }
}

/// Moves batches from a queue to a disk buffer. A batch is durable when it is written.
pub(super) async fn write_to_disk(queue: &mut queue::Receiver, disk: &Arc<AsyncBuffer>) {
    while let Some((records, receipt)) = queue.next().await {
        if disk.append(&records).await {
            receipt.mark_durable();
        }
    }
}
