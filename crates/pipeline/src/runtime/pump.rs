//! Transfer of batches from a source through the plan to the queues of the sinks.
//!
//! A batch waits for room in every queue that it enters. This slows the source down.

use super::ack::{Branch, Ticket};
use super::counters::ComponentCounters;
use super::dead_letters::DeadLetterQueue;
use super::disk::Disk;
use super::queue;
use crate::dead::DeadLetter;
use crate::plan::{Entry, Made, Plan};
use crate::record::Record;
use crate::source::Batch;
use crate::transform::Refusal;
use events::{RawEvent, Reject};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{mpsc, oneshot, watch};

/// The pause before a lost batch is read from disk again.
const REPEAT_PAUSE: Duration = Duration::from_secs(1);

/// The shared parts that every transfer needs.
#[derive(Clone)]
pub(super) struct Works {
    pub(super) plan: Arc<Plan>,
    pub(super) board: ComponentCounters,
    pub(super) dead_letters: Arc<DeadLetterQueue>,
    pub(super) queues: Arc<BTreeMap<Arc<str>, queue::Sender>>,
    /// The tenant of each source that has one.
    pub(super) tenants: Arc<BTreeMap<Arc<str>, Arc<str>>>,
}

impl Works {
    /// Passes records through the plan to the queues. `done` is notified when all of them are durable.
    pub(super) async fn run(&self, entry: &Entry, records: Vec<Record>, done: Option<oneshot::Sender<()>>) {
        let ticket = Ticket::new(done);
        let Some(made) = self.plan.run(entry, records) else {
            ticket.lost();
            return;
        };
        let Made { arrived, refused, passed } = made;
        for (name, passed) in passed {
            let counters = self.board.of(&name);
            counters.receive(passed.received);
            counters.send(passed.sent);
            counters.leave_out(passed.left_out);
            counters.miss(passed.untimed, passed.unread);
        }
        let mut dead: BTreeMap<Arc<str>, Vec<(Record, Refusal)>> = BTreeMap::new();
        for (component, record, refusal) in refused {
            dead.entry(component).or_default().push((record, refusal));
        }
        for (component, records) in dead {
            self.dead_letters.bury_records(&component, &records).await;
        }
        for (sink, records) in arrived {
            let branch = Branch::of(&ticket);
            // A sink that only alerts or incidents reach has no queue: the outbox delivers to it.
            let Some(queue) = self.queues.get(&sink) else { continue };
            if queue.send(records, branch).await.is_err() {
                return;
            }
        }
    }

    /// Converts events into records that belong to the source's tenant.
    fn records(&self, source: &str, events: Vec<RawEvent>) -> Vec<Record> {
        let tenant = self.tenants.get(source);
        events.into_iter().map(|raw| Record { tenant: tenant.cloned(), ..Record::from(raw) }).collect()
    }

    async fn reject(&self, source: &Arc<str>, rejects: Vec<Reject>) {
        let now_ms = self.dead_letters.now_ms();
        let letters = rejects.into_iter().map(|reject| DeadLetter::of_reject(now_ms, source, reject));
        self.dead_letters.append(source, letters.collect()).await;
    }
}

/// Passes a source's batches directly to the queues. Returns when the source ends.
pub(super) async fn straight(works: &Works, source: &Arc<str>, batches: &mut mpsc::Receiver<Batch>) {
    let (entry, counters) = (Entry::From(Arc::clone(source)), works.board.of(source));
    while let Some(Batch { events, rejects, done }) = batches.recv().await {
        let count = events.len() as u64;
        counters.receive(count + rejects.len() as u64);
        works.reject(source, rejects).await;
        let began = tokio::time::Instant::now();
        works.run(&entry, works.records(source, events), done).await;
        counters.wait(began.elapsed());
        counters.send(count);
    }
}

/// Writes a source's batches to its disk buffer. They are durable there, so the source waits for nothing else.
pub(super) async fn to_disk(works: &Works, source: &Arc<str>, batches: &mut mpsc::Receiver<Batch>, disk: &Arc<Disk>) {
    let counters = works.board.of(source);
    while let Some(Batch { events, rejects, done }) = batches.recv().await {
        counters.receive((events.len() + rejects.len()) as u64);
        works.reject(source, rejects).await;
        let records = works.records(source, events);
        if disk.append(&records).await
            && let Some(done) = done
        {
            // The source may have ended.
            let _ = done.send(());
        }
    }
}

/// Passes records from the disk buffer to the queues until the pipeline stops. Takes one batch at a time, because the
/// buffer is confirmed in order.
pub(super) async fn from_disk(works: &Works, source: &Arc<str>, disk: &Arc<Disk>, mut ending: watch::Receiver<bool>) {
    let (entry, counters) = (Entry::From(Arc::clone(source)), works.board.of(source));
    // After a crash of this task, reads unconfirmed records again.
    disk.rewind();
    loop {
        let taken = tokio::select! {
            biased;
            _ = ending.wait_for(|ending| *ending) => return,
            taken = disk.take() => taken,
        };
        let (done, told) = oneshot::channel();
        let count = taken.records.len() as u64;
        works.run(&entry, taken.records.clone(), Some(done)).await;
        if told.await.is_ok() {
            counters.send(count);
            disk.confirm(&taken).await;
        } else {
            disk.rewind();
            tokio::time::sleep(REPEAT_PAUSE).await;
        }
    }
}
