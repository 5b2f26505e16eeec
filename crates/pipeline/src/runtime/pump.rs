//! Transfer of batches from a source through the plan to the queues of the sinks.
//!
//! A source has one task, [`direct`], or with a disk buffer two, [`to_disk`] and [`from_disk`]. A batch waits for room
//! in every queue that it enters, which slows the source down.

use super::ack::{BatchAck, Branch};
use super::counters::ComponentCounters;
use super::dead_letters::DeadLetterQueue;
use super::deliver::Inlet;
use super::disk::Disk;
use super::queue;
use super::stream::until_stop;
use crate::dead::DeadLetter;
use crate::plan::{Entry, Plan, Processed};
use crate::record::Record;
use crate::source::Batch;
use crate::topology::DETECTOR;
use crate::transform::Refusal;
use crate::transform::exchange::Joiner;
use crate::validate::source_of;
use arc_swap::ArcSwapOption;
use events::SourceKind;
use events::{RawEvent, RejectedEvent};
use std::collections::BTreeMap;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{oneshot, watch};
use tokio_stream::wrappers::ReceiverStream;
use tokio_stream::{Stream, StreamExt as _};

/// The delay before a lost batch is read from disk again.
const RETRY_PAUSE: Duration = Duration::from_secs(1);

/// The state that the tasks of all sources share.
#[derive(Clone)]
pub(super) struct Shared {
    /// `None` before the start and after the stop.
    pub(super) routes: Arc<ArcSwapOption<Routes>>,
    pub(super) metrics: ComponentCounters,
    pub(super) dead_letters: Arc<DeadLetterQueue>,
    pub(super) calls: Arc<Joiner>,
}

/// The parts that a reload replaces at once. A batch passes through either the old or the new ones.
pub(super) struct Routes {
    pub(super) plan: Arc<Plan>,
    pub(super) queues: BTreeMap<Arc<str>, queue::Sender>,
    /// The tenant of each source that has one.
    pub(super) tenants: BTreeMap<Arc<str>, Arc<str>>,
    pub(super) detector: Option<Arc<dyn Inlet>>,
    pub(super) join_calls: Option<bool>,
}

impl Routes {
    fn joins_calls(&self) -> bool {
        self.join_calls.unwrap_or_else(|| self.detector.as_ref().is_some_and(|detector| detector.joins_calls()))
    }

    /// Reports the dead letters of a source to detection, if the source feeds it.
    fn count_dead(&self, source: &str, count: usize) {
        let is_lost = count > 0 && self.plan.reached_from(source).iter().any(|sink| &**sink == DETECTOR);
        if let Some(detector) = self.detector.as_ref().filter(|_| is_lost) {
            let tenant = self.tenants.get(source).map(|tenant| &**tenant);
            (0..count).for_each(|_| detector.count(tenant, source, None));
        }
    }
}

impl Shared {
    /// Returns the entry point for replaying a component's records, or `None` if there is no such component.
    pub(super) fn entry(&self, name: &Arc<str>) -> Option<Entry> {
        self.routes.load_full()?.plan.entry(name)
    }

    /// Passes records through the transforms (`plan`) to the queues, and writes refused ones as dead letters. `done` is
    /// notified when every sink has marked its [`Branch`] as durable; a branch dropped before that loses the batch.
    pub(super) async fn run(&self, entry: &Entry, records: Vec<Record>, done: Option<oneshot::Sender<()>>) {
        let ack = BatchAck::new(done);
        let routes = self.routes.load_full();
        let processed = routes.as_ref().and_then(|routes| routes.plan.run(entry, records));
        let (Some(routes), Some(processed)) = (routes, processed) else {
            ack.mark_lost();
            return;
        };
        let Processed { arrived, refused, counts } = processed;
        for (name, counts) in counts {
            let counters = self.metrics.of(&name);
            counters.receive(counts.received);
            counters.send(counts.sent);
            counters.leave_out(counts.left_out);
            counters.count_unread(counts.untimed, counts.unread);
        }
        if let Some(source) = refused.first().and_then(|(_, record, _)| source_of(record)) {
            routes.count_dead(source, refused.len());
        }
        let mut dead: BTreeMap<Arc<str>, Vec<(Record, Refusal)>> = BTreeMap::new();
        for (component, record, refusal) in refused {
            dead.entry(component).or_default().push((record, refusal));
        }
        for (component, records) in dead {
            self.dead_letters.append_records(&component, &records).await;
        }
        for (sink, mut records) in arrived {
            if &*sink == DETECTOR && routes.joins_calls() {
                let (Entry::From(name) | Entry::Into(name)) = entry;
                self.calls.join(name, &mut records);
            }
            let branch = Branch::of(&ack);
            // A sink that only alerts or incidents reach has no queue: the outbox delivers to it.
            let Some(queue) = routes.queues.get(&sink) else { continue };
            // A reload may have removed this sink. The others still get their records.
            let _ = queue.send(records, branch).await;
        }
    }

    /// Returns a source's batches as records, each batch after its rejects have become dead letters.
    fn accept(
        &self,
        source: &Arc<str>,
        batches: &mut ReceiverStream<Batch>,
    ) -> impl Stream<Item = (Vec<Record>, Option<oneshot::Sender<()>>)> + Send {
        let counters = self.metrics.of(source);
        batches.then(move |Batch { events, rejects, done }| {
            counters.receive((events.len() + rejects.len()) as u64);
            async move {
                self.append_rejects(source, rejects).await;
                (self.records(source, events), done)
            }
        })
    }

    /// Converts events into records that belong to the source's tenant, or to the one that an audit entry names.
    fn records(&self, source: &str, events: Vec<RawEvent>) -> Vec<Record> {
        let tenant = self.routes.load_full().and_then(|routes| routes.tenants.get(source).cloned());
        let owner = |raw: &RawEvent| audit_tenant(raw).or_else(|| tenant.clone());
        events.into_iter().map(|raw| Record { tenant: owner(&raw), ..Record::from(raw) }).collect()
    }

    async fn append_rejects(&self, source: &Arc<str>, rejects: Vec<RejectedEvent>) {
        if let Some(routes) = self.routes.load_full() {
            routes.count_dead(source, rejects.len());
        }
        let now_ms = self.dead_letters.now_ms();
        let tenant = self.routes.load_full().and_then(|routes| routes.tenants.get(source).cloned());
        let letters = rejects.into_iter().map(|reject| {
            let mut letter = DeadLetter::of_reject(now_ms, source, reject);
            letter.event.tenant.clone_from(&tenant);
            letter
        });
        self.dead_letters.append(source, letters.collect()).await;
    }
}

/// Passes a source's batches directly to the queues. Returns when the source ends.
pub(super) async fn direct(shared: &Shared, source: &Arc<str>, batches: &mut ReceiverStream<Batch>) {
    let entry = Entry::From(Arc::clone(source));
    let counters = shared.metrics.of(source);
    let mut batches = pin!(shared.accept(source, batches));
    while let Some((records, done)) = batches.next().await {
        let count = records.len() as u64;
        let started = tokio::time::Instant::now();
        shared.run(&entry, records, done).await;
        counters.wait(started.elapsed());
        counters.send(count);
    }
}

/// Writes a source's batches to its disk buffer and acknowledges them; `append` fails only if the pipeline stops.
pub(super) async fn to_disk(shared: &Shared, source: &Arc<str>, batches: &mut ReceiverStream<Batch>, disk: &Arc<Disk>) {
    let mut batches = pin!(shared.accept(source, batches));
    while let Some((records, done)) = batches.next().await {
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
pub(super) async fn from_disk(shared: &Shared, source: &Arc<str>, disk: &Arc<Disk>, stop: watch::Receiver<bool>) {
    let entry = Entry::From(Arc::clone(source));
    let counters = shared.metrics.of(source);
    let mut batches = pin!(until_stop(disk.batches(), stop));
    while let Some((records, until)) = batches.next().await {
        let (done, acked) = oneshot::channel();
        let count = records.len() as u64;
        shared.run(&entry, records, Some(done)).await;
        if acked.await.is_ok() {
            counters.send(count);
            disk.confirm(until).await;
        } else {
            disk.rewind();
            tokio::time::sleep(RETRY_PAUSE).await;
        }
    }
}

/// Reads the tenant of an audit entry before a transform can remove it: its agreement decides which sinks get the entry.
fn audit_tenant(raw: &RawEvent) -> Option<Arc<str>> {
    #[derive(serde::Deserialize)]
    struct Entry {
        tenant: Option<Arc<str>>,
    }
    let bytes = (raw.source == SourceKind::Audit).then_some(&raw.bytes)?;
    serde_json::from_slice::<Entry>(bytes).ok()?.tenant
}
