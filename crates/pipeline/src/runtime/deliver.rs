//! Delivery from a queue or disk buffer to a sink, in order. Temporary errors are retried; permanent ones lead to dead
//! letters.

use super::ack::Branch;
use super::counters::Counters;
use super::dead_letters::DeadLetterQueue;
use super::disk::Disk;
use super::queue::QueuedBatch;
use crate::record::Record;
use crate::sink::{Notice, Refused, Sink};
use crate::transform::Refusal;
use crate::validate::validate;
use async_trait::async_trait;
use events::RawEvent;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::mpsc::UnboundedReceiver;
use tokio::sync::watch;

/// The maximum number of records in one delivery.
const TOLD_MAX: usize = 512;
/// The time that a built-in sink waits for more records. Each delivery to it writes an entry to a log.
const LINGER: Duration = Duration::from_millis(50);
/// The pause after the first temporary error. It doubles with each further one.
pub(super) const PAUSE_MIN: Duration = Duration::from_millis(200);
/// The maximum pause.
pub(super) const PAUSE_MAX: Duration = Duration::from_secs(30);

/// A built-in sink, such as the region's event log.
#[async_trait]
pub trait Inlet: Send + Sync + 'static {
    /// Takes events of one tenant, all or none. They are durable when this returns.
    ///
    /// # Errors
    /// The sink cannot take the events now, or never will. In the second case they become dead letters.
    async fn take(&self, tenant: &str, events: Vec<RawEvent>) -> Result<(), Refused>;
}

/// A built-in or external sink, with the tenant of events whose source has none.
pub(super) enum Outlet {
    Own(Arc<dyn Inlet>, Arc<str>),
    Outside(Arc<dyn Sink>, Arc<str>),
}

/// Records in the form that the sink takes.
enum Load {
    Events(Vec<RawEvent>),
    Notices(Vec<Notice>),
}

/// Records sorted by what the sink does with them.
struct Sorted {
    /// The records to deliver, in order.
    records: Vec<Record>,
    load: Load,
    /// The records that the sink will never take.
    refused: Vec<(Record, Refusal)>,
    /// The number of records that the sink does not want.
    left_out: u64,
    /// The number of records without a readable timestamp, and of those with another field that cannot be read.
    untimed: u64,
    unread: u64,
}

impl Outlet {
    fn sort(&self, mut records: Vec<Record>) -> Sorted {
        let (mut kept, mut refused, mut left_out) = (Vec::with_capacity(records.len()), Vec::new(), 0);
        let (mut untimed, mut unread) = (0, 0);
        let load = match self {
            Self::Own(..) => {
                // Each delivery has one tenant. The sort is stable, so it keeps the order within each stream.
                records.sort_by(|one, other| one.tenant.cmp(&other.tenant));
                let mut events = Vec::with_capacity(records.len());
                for record in records {
                    match validate(&record) {
                        Ok((event, missing)) => {
                            untimed += u64::from(missing.time);
                            unread += u64::from(missing.field);
                            events.push(event);
                            kept.push(record);
                        }
                        Err(refusal) => refused.push((record, refusal)),
                    }
                }
                Load::Events(events)
            }
            Self::Outside(sink, tenant) => {
                let mut notices = Vec::with_capacity(records.len());
                for record in records {
                    let notice = record.notice(tenant);
                    if sink.wants(&notice) {
                        notices.push(notice);
                        kept.push(record);
                    } else {
                        left_out += 1;
                    }
                }
                Load::Notices(notices)
            }
        };
        Sorted { records: kept, load, refused, left_out, untimed, unread }
    }

    /// Delivers records from index `at` on. Returns how many were taken, how many were offered, and the error.
    async fn deliver(&self, sorted: &Sorted, at: usize) -> (usize, usize, Result<(), Refused>) {
        let end = sorted.records.len().min(at + TOLD_MAX);
        match (self, &sorted.load) {
            (Self::Own(inlet, platform), Load::Events(events)) => {
                let tenant = &sorted.records[at].tenant;
                let run = sorted.records[at..end].iter().take_while(|record| record.tenant == *tenant).count();
                let tenant = tenant.as_ref().unwrap_or(platform);
                match inlet.take(tenant, events[at..at + run].to_vec()).await {
                    Ok(()) => (run, run, Ok(())),
                    Err(refused) => (0, run, Err(refused)),
                }
            }
            (Self::Outside(sink, _), Load::Notices(notices)) => {
                let (taken, answer) = sink.deliver(&notices[at..end]).await;
                (taken.min(end - at), end - at, answer)
            }
            _ => unreachable!("a sink sorts records into its own form"),
        }
    }
}

/// The worker of a sink.
pub(super) struct Delivery {
    pub(super) name: Arc<str>,
    pub(super) outlet: Outlet,
    pub(super) counters: Arc<Counters>,
    pub(super) dead_letters: Arc<DeadLetterQueue>,
}

impl Delivery {
    /// Delivers from the queue in memory. A batch is durable when the sink has taken it. Returns when the queue is
    /// closed.
    pub(super) async fn empty_queue(&self, queue: &mut UnboundedReceiver<QueuedBatch>) {
        while let Some(first) = queue.recv().await {
            let mut queued = vec![first];
            self.gather(queue, &mut queued).await;
            let mut records = Vec::new();
            let mut done: Vec<(Branch, _)> = Vec::new();
            for queued in queued {
                let QueuedBatch { records: some, branch, room } = queued;
                records.extend(some);
                done.push((branch, room));
            }
            self.tell(records).await;
            for (branch, room) in done {
                branch.durable();
                drop(room);
            }
        }
    }

    async fn gather(&self, queue: &mut UnboundedReceiver<QueuedBatch>, batches: &mut Vec<QueuedBatch>) {
        let deadline = tokio::time::Instant::now() + LINGER;
        let mut count = batches[0].records.len();
        while count < TOLD_MAX {
            let next = match &self.outlet {
                Outlet::Own(..) => tokio::time::timeout_at(deadline, queue.recv()).await.ok().flatten(),
                Outlet::Outside(..) => queue.try_recv().ok(),
            };
            let Some(queued) = next else { return };
            count += queued.records.len();
            batches.push(queued);
        }
    }

    /// Delivers from the disk buffer until the pipeline stops. The remaining records stay on disk.
    pub(super) async fn empty_disk(&self, disk: &Arc<Disk>, mut ending: watch::Receiver<bool>) {
        // After a crash of this task, reads unconfirmed records again.
        disk.rewind();
        loop {
            let mut taken = tokio::select! {
                biased;
                taken = disk.take() => taken,
                _ = ending.wait_for(|ending| *ending) => return,
            };
            self.tell(std::mem::take(&mut taken.records)).await;
            disk.confirm(&taken).await;
        }
    }

    /// Returns when every record was delivered, became a dead letter or was left out.
    async fn tell(&self, records: Vec<Record>) {
        let mut sorted = self.outlet.sort(records);
        self.counters.leave_out(sorted.left_out);
        self.counters.miss(sorted.untimed, sorted.unread);
        self.dead_letters.bury_records(&self.name, &std::mem::take(&mut sorted.refused)).await;
        let (mut at, mut pause) = (0, PAUSE_MIN);
        while at < sorted.records.len() {
            let (taken, told, refused) = self.outlet.deliver(&sorted, at).await;
            at += taken;
            self.counters.send(taken as u64);
            if taken > 0 {
                pause = PAUSE_MIN;
            }
            let (wait, why) = match refused {
                Ok(()) if taken > 0 => continue,
                Ok(()) => (Duration::ZERO, "it took nothing".to_owned()),
                Err(Refused::Later(why)) => (Duration::ZERO, why),
                Err(Refused::After(wait, why)) => (wait, why),
                // Retried only until the pause reaches its maximum, so that one record does not block the others for
                // ever.
                Err(Refused::Aside(why)) if pause < PAUSE_MAX => (Duration::ZERO, why),
                Err(Refused::Never(why) | Refused::Aside(why)) => {
                    // A built-in sink takes all offered records or none, so all of them are refused.
                    let refused = if matches!(self.outlet, Outlet::Own(..)) { told } else { 1 };
                    let end = (at + refused).min(sorted.records.len());
                    let dead = sorted.records[at..end].iter();
                    let dead: Vec<_> = dead.map(|record| (record.clone(), Refusal::Sink(why.clone()))).collect();
                    self.dead_letters.bury_records(&self.name, &dead).await;
                    at = end;
                    continue;
                }
            };
            self.counters.retry();
            let wait = wait.max(pause);
            tracing::warn!(sink = %self.name, why, waits_ms = wait.as_millis(), "a sink cannot take events now");
            tokio::time::sleep(wait).await;
            pause = (pause * 2).min(PAUSE_MAX);
        }
    }
}

/// Moves batches from a queue to a disk buffer. A batch is durable when it is written.
pub(super) async fn to_disk(queue: &mut UnboundedReceiver<QueuedBatch>, disk: &Arc<Disk>) {
    while let Some(QueuedBatch { records, branch, room }) = queue.recv().await {
        if disk.append(&records).await {
            branch.durable();
        }
        drop(room);
    }
}
