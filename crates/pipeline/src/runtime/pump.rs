//! Transfer of batches from a source through the plan to the queues of the sinks.
//!
//! A source has one task, [`forward`], or with a disk buffer two, [`write_to_disk`] and [`forward_from_disk`]. A batch waits for room
//! in every queue that it enters, which slows the source down.

use super::ack::{BatchAck, BranchAck};
use super::counters::CounterRegistry;
use super::dead_letters::DeadLetterQueue;
use super::deliver::BuiltinSink;
use super::disk::AsyncBuffer;
use super::queue;
use super::stream::until_stop;
use crate::dead_letter::DeadLetter;
use crate::plan::{EntryPoint, Plan, PlanOutput};
use crate::record::Record;
use crate::source::SourceBatch;
use crate::topology::DETECTOR;
use crate::transform::DeadLetterReason;
use crate::transform::exchange::CallJoiner;
use crate::validate::source_name;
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
const RETRY_INTERVAL: Duration = Duration::from_secs(1);

/// The state that the tasks of all sources share.
#[derive(Clone)]
pub(super) struct PumpContext {
    /// `None` before the start and after the stop.
    pub(super) routes: Arc<ArcSwapOption<Routes>>,
    pub(super) metrics: CounterRegistry,
    pub(super) dead_letters: Arc<DeadLetterQueue>,
    pub(super) call_joiner: Arc<CallJoiner>,
}

/// The parts that a reload replaces at once. A batch passes through either the old or the new ones.
pub(super) struct Routes {
    pub(super) plan: Arc<Plan>,
    pub(super) queues: BTreeMap<Arc<str>, queue::Sender>,
    /// The tenant of each source that has one.
    pub(super) tenants: BTreeMap<Arc<str>, Arc<str>>,
    pub(super) detector: Option<Arc<dyn BuiltinSink>>,
    pub(super) join_calls: Option<bool>,
}

impl Routes {
    fn joins_calls(&self) -> bool {
        self.join_calls.unwrap_or_else(|| self.detector.as_ref().is_some_and(|detector| detector.joins_calls()))
    }

    /// Reports the dead letters of a source to detection, if the source feeds it.
    fn count_dead_letters(&self, source: &str, count: usize) {
        let affects_detection = count > 0 && self.plan.reachable_sinks(source).iter().any(|sink| &**sink == DETECTOR);
        if let Some(detector) = self.detector.as_ref().filter(|_| affects_detection) {
            let tenant = self.tenants.get(source).map(|tenant| &**tenant);
            (0..count).for_each(|_| detector.count_event(tenant, source, None));
        }
    }
}

impl PumpContext {
    /// Returns the entry point for replaying a component's records, or `None` if there is no such component.
    pub(super) fn entry_point(&self, name: &Arc<str>) -> Option<EntryPoint> {
        self.routes.load_full()?.plan.entry_point(name)
    }

    /// Passes records through the transforms (`plan`) to the queues, and writes refused ones as dead letters. `done` is
    /// notified when every sink has marked its [`BranchAck`] as durable; a branch dropped before that loses the batch.
    pub(super) async fn process(&self, entry: &EntryPoint, records: Vec<Record>, done: Option<oneshot::Sender<()>>) {
        let ack = BatchAck::new(done);
        let routes = self.routes.load_full();
        let output = routes.as_ref().and_then(|routes| routes.plan.run(entry, records));
        let (Some(routes), Some(output)) = (routes, output) else {
            ack.mark_lost();
            return;
        };
        let PlanOutput { by_sink, rejected, counts } = output;
        for (name, counts) in counts {
            let counters = self.metrics.get(&name);
            counters.add_received(counts.received);
            counters.add_sent(counts.sent);
            counters.add_filtered(counts.filtered);
            counters.add_unreadable(counts.missing_time, counts.unreadable_field);
        }
        if let Some(source) = rejected.first().and_then(|(_, record, _)| source_name(record)) {
            routes.count_dead_letters(source, rejected.len());
        }
        let mut by_component: BTreeMap<Arc<str>, Vec<(Record, DeadLetterReason)>> = BTreeMap::new();
        for (component, record, reason) in rejected {
            by_component.entry(component).or_default().push((record, reason));
        }
        for (component, records) in by_component {
            self.dead_letters.append_records(&component, &records).await;
        }
        for (sink, mut records) in by_sink {
            if &*sink == DETECTOR && routes.joins_calls() {
                let (EntryPoint::After(name) | EntryPoint::Before(name)) = entry;
                self.call_joiner.join(name, &mut records);
            }
            let branch = BranchAck::new(&ack);
            // A sink that only alerts or incidents reach has no queue: the outbox delivers to it.
            let Some(queue) = routes.queues.get(&sink) else { continue };
            // A reload may have removed this sink. The others still get their records.
            let _ = queue.send(records, branch).await;
        }
    }

    /// Returns a source's batches as records, each batch after its rejects have become dead letters.
    fn record_batches(
        &self,
        source: &Arc<str>,
        batches: &mut ReceiverStream<SourceBatch>,
    ) -> impl Stream<Item = (Vec<Record>, Option<oneshot::Sender<()>>)> + Send {
        let counters = self.metrics.get(source);
        batches.then(move |SourceBatch { events, rejects, done }| {
            counters.add_received((events.len() + rejects.len()) as u64);
            async move {
                self.append_rejects(source, rejects).await;
                (self.to_records(source, events), done)
            }
        })
    }

    /// Converts events into records that belong to the source's tenant, or to the one that an audit entry names.
    fn to_records(&self, source: &str, events: Vec<RawEvent>) -> Vec<Record> {
        let tenant = self.routes.load_full().and_then(|routes| routes.tenants.get(source).cloned());
        let owner = |raw: &RawEvent| audit_tenant(raw).or_else(|| tenant.clone());
        events.into_iter().map(|raw| Record { tenant: owner(&raw), ..Record::from(raw) }).collect()
    }

    async fn append_rejects(&self, source: &Arc<str>, rejects: Vec<RejectedEvent>) {
        if let Some(routes) = self.routes.load_full() {
            routes.count_dead_letters(source, rejects.len());
        }
        let now_ms = self.dead_letters.now_ms();
        let tenant = self.routes.load_full().and_then(|routes| routes.tenants.get(source).cloned());
        let letters = rejects.into_iter().map(|reject| {
            let mut letter = DeadLetter::from_reject(now_ms, source, reject);
            letter.event.tenant.clone_from(&tenant);
            letter
        });
        self.dead_letters.append(source, letters.collect()).await;
    }
}

/// Passes a source's batches directly to the queues. Returns when the source ends.
pub(super) async fn forward(ctx: &PumpContext, source: &Arc<str>, batches: &mut ReceiverStream<SourceBatch>) {
    let entry = EntryPoint::After(Arc::clone(source));
    let counters = ctx.metrics.get(source);
    let mut batches = pin!(ctx.record_batches(source, batches));
    while let Some((records, done)) = batches.next().await {
        let count = records.len() as u64;
        let started = tokio::time::Instant::now();
        ctx.process(&entry, records, done).await;
        counters.add_wait_time(started.elapsed());
        counters.add_sent(count);
    }
}

/// Writes a source's batches to its disk buffer and acknowledges them; `append` fails only if the pipeline stops.
pub(super) async fn write_to_disk(
    ctx: &PumpContext,
    source: &Arc<str>,
    batches: &mut ReceiverStream<SourceBatch>,
    disk: &Arc<AsyncBuffer>,
) {
    let mut batches = pin!(ctx.record_batches(source, batches));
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
pub(super) async fn forward_from_disk(
    ctx: &PumpContext,
    source: &Arc<str>,
    disk: &Arc<AsyncBuffer>,
    stop: watch::Receiver<bool>,
) {
    let entry = EntryPoint::After(Arc::clone(source));
    let counters = ctx.metrics.get(source);
    let mut batches = pin!(until_stop(disk.batches(), stop));
    while let Some((records, end)) = batches.next().await {
        let (done, acked) = oneshot::channel();
        let count = records.len() as u64;
        ctx.process(&entry, records, Some(done)).await;
        if acked.await.is_ok() {
            counters.add_sent(count);
            disk.confirm(end).await;
        } else {
            disk.rewind();
            tokio::time::sleep(RETRY_INTERVAL).await;
        }
    }
}

/// Reads the tenant of an audit entry before a transform can remove it. The tenant's agreement decides which sinks get
/// the entry.
fn audit_tenant(raw: &RawEvent) -> Option<Arc<str>> {
    #[derive(serde::Deserialize)]
    struct TenantField {
        tenant: Option<Arc<str>>,
    }
    let bytes = (raw.source == SourceKind::Audit).then_some(&raw.bytes)?;
    serde_json::from_slice::<TenantField>(bytes).ok()?.tenant
}
