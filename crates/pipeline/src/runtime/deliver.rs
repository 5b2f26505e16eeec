//! Delivery from a queue or disk buffer to a sink, in order. Temporary errors are retried with backoff; permanent ones
//! lead to dead letters.

use super::counters::Counters;
use super::dead_letters::DeadLetterQueue;
use super::disk::Disk;
use super::queue;
use super::stream::{gather, until_stop};
use crate::record::Record;
use crate::sink::{Notification, Refused, Sink};
use crate::transform::Refusal;
use crate::validate::{source_of, validate_and_show};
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
pub(super) const PAUSE_MIN: Duration = Duration::from_millis(200);
pub(super) const PAUSE_MAX: Duration = Duration::from_secs(30);

/// A built-in sink, such as the region's event log.
#[async_trait]
pub trait Inlet: Send + Sync + 'static {
    /// Appends events of one tenant, all or none. They are durable when this returns.
    ///
    /// # Errors
    /// The sink cannot take the events now, or never will. In the second case they become dead letters.
    async fn take(&self, tenant: &str, events: Vec<RawEvent>) -> Result<(), Refused>;

    /// Counts an event of a source as detection will see it. `None` stands for an event that became a dead letter.
    fn count(&self, _tenant: Option<&str>, _source: &str, _event: Option<&Event>) {}

    /// Returns whether the records of a telephone call are joined for this sink, unless the topology sets `join_calls`.
    fn joins_calls(&self) -> bool {
        false
    }
}

/// A built-in or external sink, with the tenant of events whose source has none.
pub(super) enum Destination {
    Builtin(Arc<dyn Inlet>, Arc<str>),
    External(Arc<dyn Sink>, Arc<str>),
}

/// Records in the form that the sink takes.
enum Payload {
    Events(Vec<RawEvent>),
    Notifications(Vec<Notification>),
}

/// Records split by outcome and converted for the sink. Item `i` of `payload` is made from `records[i]`.
struct Prepared {
    /// The records to deliver, in order.
    records: Vec<Record>,
    payload: Payload,
    /// The records that the sink will never take.
    refused: Vec<(Record, Refusal)>,
    /// The number of records that the sink does not want.
    left_out: u64,
    /// The number of records without a readable timestamp, and of those with another field that cannot be read.
    untimed: u64,
    unread: u64,
}

impl Destination {
    fn prepare(&self, mut records: Vec<Record>) -> Prepared {
        let mut kept = Vec::with_capacity(records.len());
        let mut refused = Vec::new();
        let mut left_out = 0;
        let mut untimed = 0;
        let mut unread = 0;
        let payload = match self {
            Self::Builtin(inlet, _) => {
                // Each delivery has one tenant. The sort is stable, so it keeps the order within each stream.
                records.sort_by(|one, other| one.tenant.cmp(&other.tenant));
                let mut events = Vec::with_capacity(records.len());
                for record in records {
                    // Parses the event as detection will, while a failure can still become a dead letter.
                    let validated = validate_and_show(&record, |event| {
                        if let Some(source) = source_of(&record) {
                            inlet.count(record.tenant.as_deref(), source, event);
                        }
                    });
                    match validated {
                        Ok((event, missing)) => {
                            untimed += u64::from(missing.time);
                            unread += u64::from(missing.field);
                            events.push(event);
                            kept.push(record);
                        }
                        Err(refusal) => refused.push((record, refusal)),
                    }
                }
                Payload::Events(events)
            }
            Self::External(sink, tenant) => {
                let mut notifications = Vec::with_capacity(records.len());
                for record in records {
                    let notification = record.to_notification(tenant);
                    if !sink.wants(&notification) {
                        left_out += 1;
                    } else if let Err(why) = sink.admit(record.tenant.as_deref().unwrap_or(&notification.tenant)) {
                        refused.push((record, Refusal::Sink(why)));
                    } else {
                        notifications.push(notification);
                        kept.push(record);
                    }
                }
                Payload::Notifications(notifications)
            }
        };
        Prepared { records: kept, payload, refused, left_out, untimed, unread }
    }

    /// Delivers records from index `at` on. Returns how many were taken, how many were offered, and the error.
    async fn deliver(&self, prepared: &Prepared, at: usize) -> (usize, usize, Result<(), Refused>) {
        let end = prepared.records.len().min(at + RECORDS_MAX);
        match (self, &prepared.payload) {
            (Self::Builtin(inlet, platform), Payload::Events(events)) => {
                let tenant = &prepared.records[at].tenant;
                let count = prepared.records[at..end].iter().take_while(|record| record.tenant == *tenant).count();
                let tenant = tenant.as_ref().unwrap_or(platform);
                match inlet.take(tenant, events[at..at + count].to_vec()).await {
                    Ok(()) => (count, count, Ok(())),
                    Err(refused) => (0, count, Err(refused)),
                }
            }
            (Self::External(sink, _), Payload::Notifications(notifications)) => {
                let named = prepared.records[at..end].iter().zip(&notifications[at..end]);
                let owners: Vec<String> =
                    named.map(|(record, one)| record.tenant.as_deref().unwrap_or(&one.tenant).into()).collect();
                let (taken, result) = sink.deliver_for(&owners, &notifications[at..end]).await;
                (taken.min(end - at), end - at, result)
            }
            _ => unreachable!("the payload was prepared for this destination"),
        }
    }
}

/// The worker of a sink that gets records as soon as they arrive.
pub(super) struct Delivery {
    pub(super) name: Arc<str>,
    pub(super) destination: Destination,
    pub(super) counters: Arc<Counters>,
    pub(super) dead_letters: Arc<DeadLetterQueue>,
}

impl Delivery {
    /// Delivers from the queue in memory until it is closed. A batch is durable when the sink has taken it.
    pub(super) async fn drain_queue(&self, queue: &mut queue::Receiver) {
        let linger = if matches!(self.destination, Destination::Builtin(..)) { LINGER } else { Duration::ZERO };
        let mut batches = pin!(gather(queue, linger, |records: &mut Vec<Record>, more| {
            records.extend(more);
            records.len() >= RECORDS_MAX
        }));
        while let Some((records, receipts)) = batches.next().await {
            self.deliver_all(records).await;
            receipts.into_iter().for_each(queue::Receipt::mark_durable);
        }
    }

    /// Delivers from the disk buffer until the pipeline stops. The remaining records stay on disk.
    pub(super) async fn drain_disk(&self, disk: &Arc<Disk>, stop: watch::Receiver<bool>) {
        let mut batches = pin!(until_stop(disk.batches(), stop));
        while let Some((records, until)) = batches.next().await {
            self.deliver_all(records).await;
            disk.confirm(until).await;
        }
    }

    /// Returns when every record was delivered, dead-lettered or filtered out.
    async fn deliver_all(&self, records: Vec<Record>) {
        let mut prepared = self.destination.prepare(records);
        self.counters.leave_out(prepared.left_out);
        self.counters.count_unread(prepared.untimed, prepared.unread);
        self.dead_letters.append_records(&self.name, &std::mem::take(&mut prepared.refused)).await;
        let mut at = 0;
        let mut pause = PAUSE_MIN;
        while at < prepared.records.len() {
            let (taken, offered, result) = self.destination.deliver(&prepared, at).await;
            at += taken;
            self.counters.send(taken as u64);
            if taken > 0 {
                pause = PAUSE_MIN;
            }
            let (wait, why) = match result {
                Ok(()) if taken > 0 => continue,
                Ok(()) => (Duration::ZERO, "the sink accepted no records".to_owned()),
                Err(Refused::Later(why)) => (Duration::ZERO, why),
                Err(Refused::After(wait, why)) => (wait, why),
                // Retried only until the backoff is at its maximum, so that one record cannot block the others for
                // ever.
                Err(Refused::Aside(why)) if pause < PAUSE_MAX => (Duration::ZERO, why),
                Err(Refused::Never(why) | Refused::Aside(why)) => {
                    // A built-in sink takes all offered records or none, so all of them are refused.
                    let count = if matches!(self.destination, Destination::Builtin(..)) { offered } else { 1 };
                    let end = (at + count).min(prepared.records.len());
                    let dead = prepared.records[at..end].iter();
                    let dead: Vec<_> = dead.map(|record| (record.clone(), Refusal::Sink(why.clone()))).collect();
                    self.dead_letters.append_records(&self.name, &dead).await;
                    at = end;
                    continue;
                }
            };
            self.counters.retry();
            let wait = wait.max(pause);
            tracing::warn!(sink = %self.name, why, waits_ms = wait.as_millis(), "delivery failed, retrying");
            tokio::time::sleep(wait).await;
            pause = (pause * 2).min(PAUSE_MAX);
        }
    }
}

/// Moves batches from a queue to a disk buffer. A batch is durable when it is written.
pub(super) async fn to_disk(queue: &mut queue::Receiver, disk: &Arc<Disk>) {
    while let Some((records, receipt)) = queue.next().await {
        if disk.append(&records).await {
            receipt.mark_durable();
        }
    }
}
