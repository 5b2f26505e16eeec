//! Reprocessing of late events: reads a span of stored events again if an event came after its correlation had dropped
//! the necessary state. One span at a time is processed, in a task of its own and in small steps, so that nothing waits
//! for it.
//!
//! The age, the size and the number of spans are limited. Spans beyond a limit are refused, and the caller must report
//! that.
//!
//! Invariant: a span is evaluated completely or not at all, since unread events would look as if they had not happened.

use super::probe_filter::is_probe_event;
use crate::ingest::streams;
use detection::Event;
use detection::engine::{DetectorOptions, Effect, ReprocessSpan, reprocess_span};
use detection::normalise::normalise_for;
use detection::rules::RuleSet;
use machine::command::RowUpdate;
use pipeline::transform::enrich::CountryLookup;
use replica::Node;
use replica::leases::handle::LeaseHandle;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;
use tokio::task::{JoinError, JoinHandle};

const SPAN_PREFIX: &[u8] = b"l";
/// The key of the row with the [`TimeIndex`].
const TIME_INDEX_KEY: &[u8] = b"k";
/// The minimum number of events between two entries of the [`TimeIndex`].
const TIME_INDEX_STEP: u64 = 16_384;
const QUEUE_MAX: usize = 1_024;
/// Spans that ended longer ago are refused, so that a stopped clock does not cause the whole past to be read again.
const AGE_MS_MAX: u64 = 7 * 24 * 3_600_000;
/// The maximum number of stored events read for one span.
const READ_EVENTS_MAX: usize = 2_000_000;
/// The maximum number of events in one span that its correlations count. They are evaluated in one go.
const EVENTS_MAX: usize = 20_000;
/// Reading a stream without a time index stops after this many consecutive batches with only events from before the
/// span. One is not enough, because a clock may have been set back.
const OLD_BATCHES_MAX: usize = 64;
/// The maximum time by which an event's clock may be ahead of its receipt. Events that were received earlier than that
/// before a span do not belong to it.
const CLOCK_SKEW_MS_MAX: u64 = 60_000;
/// The pause before a stream is read again after an error.
const RETRY_DELAY: Duration = Duration::from_millis(200);

/// The id of a rule, and the number of its late events that are not evaluated.
pub(crate) type SkippedEvents = (Arc<str>, u64);

/// The queue of spans. A span stays in `queue` until it was processed; `dirty_keys` are the keys of outdated rows.
#[derive(Default)]
pub(crate) struct Reprocessor {
    queue: BTreeMap<Vec<u8>, ReprocessSpan>,
    dirty_keys: BTreeSet<Vec<u8>>,
    running: Option<RunningSpan>,
    time_index: TimeIndex,
}

/// A sparse index of the event log: positions, each with a time by which all events before it were stored. The events'
/// own times cannot replace it: a backlog keeps its old times of receipt, and may follow any number of newer events.
#[derive(Default)]
struct TimeIndex {
    times_ms: BTreeMap<u64, u64>,
    is_dirty: bool,
}

impl TimeIndex {
    /// Records a position that was reached, and forgets those that lie too far back to be read again.
    fn record(&mut self, position: u64, now_ms: u64) {
        if self.times_ms.last_key_value().map_or(0, |(last, _)| *last).abs_diff(position) >= TIME_INDEX_STEP {
            self.times_ms
                .retain(|indexed, _| (position.saturating_sub(READ_EVENTS_MAX as u64)..position).contains(indexed));
            self.times_ms.insert(position, now_ms);
            self.is_dirty = true;
        }
    }

    /// Returns a position before which no event is from this time or later. The receiving node may be ahead too.
    fn start_position(&self, from_ms: u64) -> u64 {
        self.times_ms
            .iter()
            .rfind(|(_, stored_ms)| **stored_ms + 2 * CLOCK_SKEW_MS_MAX < from_ms)
            .map_or(0, |(indexed, _)| *indexed)
    }
}

/// The span that is being processed.
struct RunningSpan {
    span: ReprocessSpan,
    task: JoinHandle<Option<Vec<Effect>>>,
    /// The result, once the task has ended.
    result: Option<Result<Option<Vec<Effect>>, JoinError>>,
}

impl Drop for RunningSpan {
    fn drop(&mut self) {
        self.task.abort();
    }
}

impl Reprocessor {
    /// Loads the spans of an earlier leaseholder. Also returns the number of rows that cannot be decoded.
    pub async fn restore(lease: &LeaseHandle) -> (Self, usize) {
        let rows = lease.load_rows(SPAN_PREFIX).await;
        let count = rows.len();
        let parse = |(key, row): (Vec<u8>, Vec<u8>)| Some((key, serde_json::from_slice(&row).ok()?));
        let queue: BTreeMap<Vec<u8>, ReprocessSpan> = rows.into_iter().filter_map(parse).collect();
        let unreadable = count - queue.len();
        let times_ms =
            lease.load_rows(TIME_INDEX_KEY).await.pop().and_then(|(_, row)| serde_json::from_slice(&row).ok());
        let time_index = TimeIndex { times_ms: times_ms.unwrap_or_default(), is_dirty: false };
        (Self { queue, time_index, ..Self::default() }, unreadable)
    }

    pub fn queue_len(&self) -> usize {
        self.queue.len()
    }

    /// Adds spans, merging those with the same rule, group and start. Returns those that are refused.
    pub fn add(&mut self, now_ms: u64, spans: Vec<ReprocessSpan>) -> Vec<SkippedEvents> {
        let mut refused = Vec::new();
        for span in spans {
            let key = span_key(&span);
            let has_room = self.queue.len() < QUEUE_MAX || self.queue.contains_key(&key);
            if !has_room || span.to_ms.saturating_add(AGE_MS_MAX) < now_ms {
                refused.push((span.rule.clone(), span.events.len() as u64));
                continue;
            }
            self.dirty_keys.insert(key.clone());
            let queued = self.queue.entry(key).or_insert_with(|| span.clone());
            queued.to_ms = queued.to_ms.max(span.to_ms);
            queued.events.extend(span.events);
            queued.is_isolated &= span.is_isolated;
        }
        refused
    }

    /// Starts processing the next span, unless one is being processed. `positions` are those of the shard.
    pub(crate) fn start_next(
        &mut self,
        node: &Arc<Node>,
        addresses: Option<Arc<CountryLookup>>,
        rules: &Arc<RuleSet>,
        positions: &BTreeMap<String, u64>,
    ) {
        if let Some((_, position)) = positions.iter().find(|(stream, _)| is_event_log(stream)) {
            self.time_index.record(*position, node.world.clock.wall_ms());
        }
        if self.running.is_some() {
            return;
        }
        let Some(span) = self.queue.first_key_value().map(|(_, span)| span.clone()) else { return };
        let first_event = self.time_index.start_position(span.from_ms);
        let work =
            reprocess(Arc::clone(node), addresses, Arc::clone(rules), span.clone(), positions.clone(), first_event);
        let task = tokio::spawn(work);
        self.running = Some(RunningSpan { span, task, result: None });
    }

    /// Waits until the current span was processed, or forever if there is none.
    pub(crate) async fn wait(&mut self) {
        match &mut self.running {
            Some(running) if running.result.is_none() => running.result = Some((&mut running.task).await),
            Some(_) => {}
            None => std::future::pending().await,
        }
    }

    /// Returns the effects of the late events in a processed span, or an error if the span could not be evaluated.
    pub(crate) async fn take_result(&mut self) -> Option<Result<Vec<Effect>, SkippedEvents>> {
        if self.running.as_ref().is_some_and(|running| running.task.is_finished()) {
            self.wait().await;
        }
        let mut running = self.running.take_if(|running| running.result.is_some())?;
        let result = running.result.take()?;
        let result = result.inspect_err(|error| tracing::error!(%error, "a span of late events was not evaluated"));
        let span = &running.span;
        let key = span_key(span);
        // If more events were added to the span meanwhile, it is processed again. Repeated alerts are stored only once.
        if self.queue.get(&key) == Some(span) {
            self.queue.remove(&key);
            self.dirty_keys.insert(key);
        }
        Some(result.ok().flatten().ok_or_else(|| (span.rule.clone(), span.events.len() as u64)))
    }

    pub(crate) fn take_rows(&mut self) -> Vec<RowUpdate> {
        let dirty_keys = std::mem::take(&mut self.dirty_keys);
        let is_index_dirty = std::mem::take(&mut self.time_index.is_dirty);
        let row = |key: Vec<u8>| {
            let value = self.queue.get(&key).and_then(|span| serde_json::to_vec(span).ok());
            (key, value)
        };
        let time_index =
            is_index_dirty.then(|| (TIME_INDEX_KEY.to_vec(), serde_json::to_vec(&self.time_index.times_ms).ok()));
        dirty_keys.into_iter().map(row).chain(time_index).collect()
    }
}

/// Reads each stream backwards to the start of a span, and evaluates the late events. `None` if the span is too large.
async fn reprocess(
    node: Arc<Node>,
    addresses: Option<Arc<CountryLookup>>,
    rules: Arc<RuleSet>,
    span: ReprocessSpan,
    positions: BTreeMap<String, u64>,
    first_event: u64,
) -> Option<Vec<Effect>> {
    let mut worker = rules.matcher().new_worker();
    let options = DetectorOptions::default();
    let needed = span.needed_rules(&rules);
    let mut events = Vec::new();
    let mut read_count = 0;
    for stream in streams::detection_names(&node) {
        let mut before = u64::MAX;
        let mut old_batches = 0;
        // A replica that is behind the shard would lack events of the span.
        let min_position = positions.get(&stream).copied().unwrap_or(0);
        loop {
            let batch =
                match streams::fetch_batch(&node, addresses.as_deref(), &stream, (before, true), min_position).await {
                    Ok(batch) => batch,
                    Err(error) => {
                        tracing::error!(%error, stream, "a stream cannot be read; retrying");
                        tokio::time::sleep(RETRY_DELAY).await;
                        continue;
                    }
                };
            let Some(last) = batch.last else { break };
            before = last;
            read_count += if batch.is_full { streams::BATCH_EVENTS_MAX } else { batch.events.len() };
            let decoded = || batch.events.iter().filter_map(|(_, stored)| stored.as_ref());
            for stored in decoded().filter(|stored| !is_probe_event(&stored.raw)) {
                let raw = &stored.raw;
                let owner = stored.owner();
                // Only events that match a needed rule are parsed, and only those within the span are kept.
                let is_matched = rules.matcher().run_raw_for(&mut worker, raw, owner).is_ok()
                    && worker.hits().any(|rule| needed.contains(&rule));
                let event = is_matched.then(|| normalise_for(raw, owner).ok()).flatten();
                // As in live detection, the time of a clock that is ahead is not believed.
                let happened_ms = |event: &Event| options.effective_time_ms(event.time_ms, raw.received_ms);
                events.extend(event.filter(|event| (span.from_ms..=span.to_ms).contains(&happened_ms(event))));
            }
            let mut received = decoded().map(|stored| stored.raw.received_ms).chain(batch.last_ms);
            let is_before = received.all(|received_ms| received_ms.saturating_add(CLOCK_SKEW_MS_MAX) < span.from_ms);
            old_batches = if is_before { old_batches + 1 } else { 0 };
            let is_done = if is_event_log(&stream) { before <= first_event } else { old_batches >= OLD_BATCHES_MAX };
            if is_done {
                break;
            }
            if events.len() > EVENTS_MAX || read_count > READ_EVENTS_MAX {
                tracing::warn!(rule = %span.rule, read_count, events = events.len(), "a span is too large to be read again");
                return None;
            }
            tokio::task::yield_now().await;
        }
    }
    events.sort_by_key(|event| (event.time_ms, event.id));
    Some(reprocess_span(&rules, &options, &span, &events))
}

fn is_event_log(stream: &str) -> bool {
    stream.starts_with("events/")
}

fn span_key(span: &ReprocessSpan) -> Vec<u8> {
    let mut hash = blake3::Hasher::new();
    for part in span.group.iter().flat_map(|(field, value)| [field, value]).map(String::as_bytes) {
        hash.update(&(part.len() as u64).to_be_bytes()).update(part);
    }
    [SPAN_PREFIX, span.rule.as_bytes(), b"\0", &span.from_ms.to_be_bytes(), &hash.finalize().as_bytes()[..16]].concat()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn span(from_ms: u64, number: u8) -> ReprocessSpan {
        let events = BTreeSet::from([detection::EventId::from_bytes([number; 16])]);
        ReprocessSpan {
            rule: "r".into(),
            group: BTreeMap::new(),
            from_ms,
            to_ms: from_ms + 60_000,
            events,
            is_isolated: false,
        }
    }

    #[test]
    fn reprocessing_queue_rejects_time_ranges_when_too_old_or_full() {
        let mut reprocessor = Reprocessor::default();
        let now_ms = 100 * AGE_MS_MAX;
        assert_eq!(reprocessor.add(now_ms, vec![span(0, 1), span(now_ms - 3_600_000, 2)]), [("r".into(), 1)]);
        let many = (0..2 * QUEUE_MAX as u64).map(|n| span(now_ms - n, 3)).collect();
        assert_eq!(reprocessor.add(now_ms, many).len(), QUEUE_MAX + 1);
        assert_eq!(reprocessor.queue_len(), QUEUE_MAX);
        assert_eq!(reprocessor.add(now_ms, vec![span(now_ms - 1, 4)]), [], "a queued span can still grow");
        assert_eq!(reprocessor.take_rows().len(), QUEUE_MAX);
    }

    #[test]
    fn time_index_finds_event_position_for_timestamp() {
        let mut time_index = TimeIndex::default();
        (0..=1_000).for_each(|hour| time_index.record(hour * TIME_INDEX_STEP / 2, hour * 3_600_000));
        assert_eq!(
            [1, 1_000, 1_001].map(|hour| time_index.start_position(hour * 3_600_000) / TIME_INDEX_STEP),
            [0, 499, 500]
        );
        assert_eq!(time_index.times_ms.len() as u64, READ_EVENTS_MAX as u64 / TIME_INDEX_STEP + 1);
    }
}
