//! Reprocessing of late events: reads a span of stored events again if an event came after its correlation had dropped
//! the necessary state. One span at a time is processed, in a task of its own and in small steps, so that nothing waits
//! for it.
//!
//! The age, the size and the number of spans are limited. Spans beyond a limit are refused, and the caller must report
//! that.
//!
//! Invariant: a span is evaluated completely or not at all, since unread events would look as if they had not happened.

use super::probed::is_of_probe;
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
const MARKS: &[u8] = b"k";
/// The minimum number of events between two entries of the [`TimeIndex`].
const MARK_EVERY: u64 = 16_384;
const WAITING_MAX: usize = 1_024;
/// Spans that ended longer ago are refused, so that a stopped clock does not cause the whole past to be read again.
const AGE_MS_MAX: u64 = 7 * 24 * 3_600_000;
/// The maximum number of stored events read for one span.
const READ_MAX: usize = 2_000_000;
/// The maximum number of events in one span that its correlations count. They are evaluated in one go.
const EVENTS_MAX: usize = 20_000;
/// Reading a stream without a time index stops after this many consecutive batches with only events from before the
/// span. One is not enough, because a clock may have been set back.
const TURNS_BEFORE: usize = 64;
/// The maximum time by which an event's clock may be ahead of its receipt. Events that were received earlier than that
/// before a span do not belong to it.
const AHEAD_MS: u64 = 60_000;
/// The pause before a stream is read again after an error.
const RETRY_AFTER: Duration = Duration::from_millis(200);

/// The id of a rule, and the number of its late events that are not evaluated.
pub(crate) type Skipped = (Arc<str>, u64);

/// The queue of spans. A span stays in `queue` until it was processed; `dirty_keys` are the keys of outdated rows.
#[derive(Default)]
pub(crate) struct Reprocessor {
    waiting: BTreeMap<Vec<u8>, ReprocessSpan>,
    changed: BTreeSet<Vec<u8>>,
    running: Option<Running>,
    marks: Marks,
}

/// A sparse index of the event log: positions, each with a time by which all events before it were stored. The events'
/// own times cannot replace it: a backlog keeps its old times of receipt, and may follow any number of newer events.
#[derive(Default)]
struct Marks {
    times_ms: BTreeMap<u64, u64>,
    is_changed: bool,
}

impl Marks {
    /// Records a position that was reached, and forgets those that lie too far back to be read again.
    fn note(&mut self, position: u64, now_ms: u64) {
        if self.times_ms.last_key_value().map_or(0, |(last, _)| *last).abs_diff(position) >= MARK_EVERY {
            self.times_ms.retain(|at, _| (position.saturating_sub(READ_MAX as u64)..position).contains(at));
            self.times_ms.insert(position, now_ms);
            self.is_changed = true;
        }
    }

    /// Returns a position before which no event is from this time or later. The receiving node may be ahead too.
    fn first_since(&self, from_ms: u64) -> u64 {
        self.times_ms.iter().rfind(|(_, at_ms)| **at_ms + 2 * AHEAD_MS < from_ms).map_or(0, |(at, _)| *at)
    }
}

/// The span that is being processed.
struct Running {
    span: ReprocessSpan,
    task: JoinHandle<Option<Vec<Effect>>>,
    /// The result, once the task has ended.
    result: Option<Result<Option<Vec<Effect>>, JoinError>>,
}

impl Drop for Running {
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
        let waiting: BTreeMap<Vec<u8>, ReprocessSpan> = rows.into_iter().filter_map(parse).collect();
        let unreadable = count - waiting.len();
        let times_ms = lease.load_rows(MARKS).await.pop().and_then(|(_, row)| serde_json::from_slice(&row).ok());
        let marks = Marks { times_ms: times_ms.unwrap_or_default(), is_changed: false };
        (Self { waiting, marks, ..Self::default() }, unreadable)
    }

    pub fn waiting(&self) -> usize {
        self.waiting.len()
    }

    /// Adds spans, merging those with the same rule, group and start. Returns those that are refused.
    pub fn add(&mut self, now_ms: u64, spans: Vec<ReprocessSpan>) -> Vec<Skipped> {
        let mut refused = Vec::new();
        for span in spans {
            let key = key_of(&span);
            let has_room = self.waiting.len() < WAITING_MAX || self.waiting.contains_key(&key);
            if !has_room || span.to_ms.saturating_add(AGE_MS_MAX) < now_ms {
                refused.push((span.rule.clone(), span.events.len() as u64));
                continue;
            }
            self.changed.insert(key.clone());
            let known = self.waiting.entry(key).or_insert_with(|| span.clone());
            known.to_ms = known.to_ms.max(span.to_ms);
            known.events.extend(span.events);
            known.is_isolated &= span.is_isolated;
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
            self.marks.note(*position, node.world.clock.wall_ms());
        }
        if self.running.is_some() {
            return;
        }
        let Some(span) = self.waiting.first_key_value().map(|(_, span)| span.clone()) else { return };
        let first = self.marks.first_since(span.from_ms);
        let work = reprocess(Arc::clone(node), addresses, Arc::clone(rules), span.clone(), positions.clone(), first);
        let task = tokio::spawn(work);
        self.running = Some(Running { span, task, result: None });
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
    pub(crate) async fn take_result(&mut self) -> Option<Result<Vec<Effect>, Skipped>> {
        if self.running.as_ref().is_some_and(|running| running.task.is_finished()) {
            self.wait().await;
        }
        let mut running = self.running.take_if(|running| running.result.is_some())?;
        let result = running.result.take()?;
        let result = result.inspect_err(|error| tracing::error!(%error, "a span of late events was not evaluated"));
        let span = &running.span;
        let key = key_of(span);
        // If more events were added to the span meanwhile, it is processed again. Repeated alerts are stored only once.
        if self.waiting.get(&key) == Some(span) {
            self.waiting.remove(&key);
            self.changed.insert(key);
        }
        Some(result.ok().flatten().ok_or_else(|| (span.rule.clone(), span.events.len() as u64)))
    }

    pub(crate) fn take_rows(&mut self) -> Vec<RowUpdate> {
        let changed = std::mem::take(&mut self.changed);
        let are_marks_changed = std::mem::take(&mut self.marks.is_changed);
        let row = |key: Vec<u8>| {
            let value = self.waiting.get(&key).and_then(|span| serde_json::to_vec(span).ok());
            (key, value)
        };
        let marks = are_marks_changed.then(|| (MARKS.to_vec(), serde_json::to_vec(&self.marks.times_ms).ok()));
        changed.into_iter().map(row).chain(marks).collect()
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
    let mut read = 0;
    for stream in streams::detected(&node) {
        let mut before = u64::MAX;
        let mut turns_before = 0;
        // A replica that is behind the shard would lack events of the span.
        let known = positions.get(&stream).copied().unwrap_or(0);
        loop {
            let turn = match streams::fetch(&node, addresses.as_deref(), &stream, (before, true), known).await {
                Ok(turn) => turn,
                Err(error) => {
                    tracing::error!(%error, stream, "a stream cannot be read; retrying");
                    tokio::time::sleep(RETRY_AFTER).await;
                    continue;
                }
            };
            let Some(last) = turn.last else { break };
            before = last;
            read += if turn.is_full { streams::TURN } else { turn.events.len() };
            let all = || turn.events.iter().filter_map(|(_, stored)| stored.as_ref());
            for stored in all().filter(|stored| !is_of_probe(&stored.raw)) {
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
            let mut received = all().map(|stored| stored.raw.received_ms).chain(turn.last_ms);
            let is_before = received.all(|received_ms| received_ms.saturating_add(AHEAD_MS) < span.from_ms);
            turns_before = if is_before { turns_before + 1 } else { 0 };
            let is_done = if is_event_log(&stream) { before <= first_event } else { turns_before >= TURNS_BEFORE };
            if is_done {
                break;
            }
            if events.len() > EVENTS_MAX || read > READ_MAX {
                tracing::warn!(rule = %span.rule, read, events = events.len(), "a span is too large to be read again");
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

fn key_of(span: &ReprocessSpan) -> Vec<u8> {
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
    fn what_ended_long_ago_and_what_is_too_much_is_refused_and_counted() {
        let mut late = Reprocessor::default();
        let now_ms = 100 * AGE_MS_MAX;
        assert_eq!(late.add(now_ms, vec![span(0, 1), span(now_ms - 3_600_000, 2)]), [("r".into(), 1)]);
        let many = (0..2 * WAITING_MAX as u64).map(|n| span(now_ms - n, 3)).collect();
        assert_eq!(late.add(now_ms, many).len(), WAITING_MAX + 1);
        assert_eq!(late.waiting(), WAITING_MAX);
        assert_eq!(late.add(now_ms, vec![span(now_ms - 1, 4)]), [], "a queued span can still grow");
        assert_eq!(late.take_rows().len(), WAITING_MAX);
    }

    #[test]
    fn reading_ends_at_the_last_mark_before_the_span_and_marks_are_few() {
        let mut marks = Marks::default();
        (0..=1_000).for_each(|hour| marks.note(hour * MARK_EVERY / 2, hour * 3_600_000));
        assert_eq!([1, 1_000, 1_001].map(|hour| marks.first_since(hour * 3_600_000) / MARK_EVERY), [0, 499, 500]);
        assert_eq!(marks.times_ms.len() as u64, READ_MAX as u64 / MARK_EVERY + 1);
    }
}
