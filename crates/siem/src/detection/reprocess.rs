//! Reprocessing of late events: reads a span of stored events again if an event came after its correlation had dropped
//! the necessary state. One span at a time is processed, in a task of its own and in small steps, so that nothing waits
//! for it.
//!
//! The age, the size and the number of spans are limited. Spans beyond a limit are refused, and the caller must report
//! that. A span is never evaluated in part, since unread events would look as if they had not happened.

use crate::ingest::streams;
use detection::Event;
use detection::engine::{Effect, Options, ReprocessSpans, judge_again};
use detection::normalise::normalise_for;
use detection::rules::RuleSet;
use machine::command::Row;
use pipeline::transform::enrich::Addresses;
use replica::Node;
use replica::leases::handle::LeaseHandle;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;
use tokio::task::{JoinError, JoinHandle};

/// The key prefix of rows for spans.
const LANE: &[u8] = b"l";
/// The maximum number of waiting spans.
const WAITING_MAX: usize = 1_024;
/// Spans that ended longer ago are refused, so that a stopped clock does not cause the whole past to be read again.
const ENDED_BEFORE_MS: u64 = 7 * 24 * 3_600_000;
/// The maximum number of stored events read for one span.
const READ_MAX: usize = 2_000_000;
/// The maximum number of matching events in one span. They are evaluated in one go.
const EVENTS_MAX: usize = 20_000;
/// The start of a span counts as reached after this many consecutive turns with only earlier events. A single turn is
/// not enough, since a stream is only nearly in order of receipt: delayed events, such as dead letters or those from a
/// disk buffer, keep their old time among newer ones.
const TURNS_BEFORE: usize = 64;
/// The maximum time by which an event's clock may be ahead of its receipt. Events that were received earlier than that
/// before a span do not belong to it.
const AHEAD_MS: u64 = 60_000;
/// The pause before a stream is read again after a disk error.
const RETRY_AFTER: Duration = Duration::from_millis(200);

/// The id of a rule, and the number of its late events that are not evaluated.
pub(crate) type Unseen = (Arc<str>, u64);

/// The waiting spans, the keys of those that must be stored, and the span that is being processed.
#[derive(Default)]
pub(crate) struct Late {
    waiting: BTreeMap<Vec<u8>, ReprocessSpans>,
    changed: BTreeSet<Vec<u8>>,
    judging: Option<Judging>,
}

struct Judging {
    lane: ReprocessSpans,
    task: JoinHandle<Option<Vec<Effect>>>,
    /// The result, once the task has ended.
    judged: Option<Result<Option<Vec<Effect>>, JoinError>>,
}

impl Drop for Judging {
    fn drop(&mut self) {
        self.task.abort();
    }
}

impl Late {
    /// Loads the spans of an earlier leaseholder. Also returns the number of rows that cannot be decoded.
    pub async fn restore(lease: &LeaseHandle) -> (Self, usize) {
        let rows = lease.stored(LANE).await;
        let count = rows.len();
        let lane = |(key, row): (Vec<u8>, Vec<u8>)| Some((key, serde_json::from_slice(&row).ok()?));
        let waiting: BTreeMap<Vec<u8>, ReprocessSpans> = rows.into_iter().filter_map(lane).collect();
        let unreadable = count - waiting.len();
        (Self { waiting, ..Self::default() }, unreadable)
    }

    /// Returns the number of waiting spans.
    pub fn waiting(&self) -> usize {
        self.waiting.len()
    }

    /// Adds spans, and returns those that are refused.
    pub fn add(&mut self, now_ms: u64, lanes: Vec<ReprocessSpans>) -> Vec<Unseen> {
        let mut refused = Vec::new();
        for lane in lanes {
            let key = key_of(&lane);
            let has_room = self.waiting.len() < WAITING_MAX || self.waiting.contains_key(&key);
            if !has_room || lane.to_ms.saturating_add(ENDED_BEFORE_MS) < now_ms {
                refused.push((lane.rule.clone(), lane.events.len() as u64));
                continue;
            }
            self.changed.insert(key.clone());
            let known = self.waiting.entry(key).or_insert_with(|| lane.clone());
            known.to_ms = known.to_ms.max(lane.to_ms);
            known.events.extend(lane.events);
            known.apart &= lane.apart;
        }
        refused
    }

    /// Starts processing the next span, unless one is being processed.
    pub(crate) fn go_on(&mut self, node: &Arc<Node>, addresses: Option<Arc<Addresses>>, rules: &Arc<RuleSet>) {
        if self.judging.is_some() {
            return;
        }
        let Some(lane) = self.waiting.first_key_value().map(|(_, lane)| lane.clone()) else { return };
        let task = tokio::spawn(judge(Arc::clone(node), addresses, Arc::clone(rules), lane.clone()));
        self.judging = Some(Judging { lane, task, judged: None });
    }

    /// Waits until the current span was processed, or forever if there is none.
    pub(crate) async fn is_done(&mut self) {
        match &mut self.judging {
            Some(judging) if judging.judged.is_none() => judging.judged = Some((&mut judging.task).await),
            Some(_) => {}
            None => std::future::pending().await,
        }
    }

    /// Returns the effects of the late events in a processed span, or an error if the span could not be evaluated.
    pub(crate) async fn take_judged(&mut self) -> Option<Result<Vec<Effect>, Unseen>> {
        if self.judging.as_ref().is_some_and(|judging| judging.task.is_finished()) {
            self.is_done().await;
        }
        let mut judging = self.judging.take_if(|judging| judging.judged.is_some())?;
        let judged = judging.judged.take()?;
        let judged = judged.inspect_err(|error| tracing::error!(%error, "a span of late events was not evaluated"));
        let lane = &judging.lane;
        let key = key_of(lane);
        // If more events were added to the span meanwhile, it is processed again. Repeated alerts are stored only once.
        if self.waiting.get(&key) == Some(lane) {
            self.waiting.remove(&key);
            self.changed.insert(key);
        }
        Some(judged.ok().flatten().ok_or_else(|| (lane.rule.clone(), lane.events.len() as u64)))
    }

    pub(crate) fn take_rows(&mut self) -> Vec<Row> {
        let changed = std::mem::take(&mut self.changed);
        let row = |key: Vec<u8>| {
            let value = self.waiting.get(&key).and_then(|lane| serde_json::to_vec(lane).ok());
            (key, value)
        };
        changed.into_iter().map(row).collect()
    }
}

/// Reads a span again and evaluates its late events. Returns `None` if the span is too large.
async fn judge(
    node: Arc<Node>,
    addresses: Option<Arc<Addresses>>,
    rules: Arc<RuleSet>,
    lane: ReprocessSpans,
) -> Option<Vec<Effect>> {
    let mut worker = rules.program().worker();
    let options = Options::default();
    let (mut events, mut read) = (Vec::new(), 0);
    for stream in streams::detected(&node) {
        let (mut before, mut turns_before) = (u64::MAX, 0);
        loop {
            let turn = match streams::turn_back(&node, addresses.as_deref(), &stream, before) {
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
            let all = || turn.events.iter().filter_map(|(_, taken)| taken.as_ref());
            for taken in all() {
                let (raw, owner) = (&taken.raw, taken.owner());
                let is_matched =
                    rules.program().run_raw_for(&mut worker, raw, owner).is_ok() && worker.hits().len() > 0;
                let event = is_matched.then(|| normalise_for(raw, owner).ok()).flatten();
                // As in live detection, the time of a clock that is ahead is not believed.
                let happened_ms = |event: &Event| options.believed_ms(event.time_ms, raw.received_ms);
                events.extend(event.filter(|event| (lane.from_ms..=lane.to_ms).contains(&happened_ms(event))));
            }
            let mut received = all().map(|taken| taken.raw.received_ms).chain(turn.last_ms);
            let is_before = received.all(|received_ms| received_ms.saturating_add(AHEAD_MS) < lane.from_ms);
            turns_before = if is_before { turns_before + 1 } else { 0 };
            if turns_before >= TURNS_BEFORE {
                break;
            }
            if events.len() > EVENTS_MAX || read > READ_MAX {
                tracing::warn!(rule = %lane.rule, read, events = events.len(), "a span is too large to be read again");
                return None;
            }
            tokio::task::yield_now().await;
        }
    }
    events.sort_by_key(|event| (event.time_ms, event.id));
    Some(judge_again(&rules, &options, &lane, &events))
}

fn key_of(lane: &ReprocessSpans) -> Vec<u8> {
    let mut hash = blake3::Hasher::new();
    for part in lane.group.iter().flat_map(|(field, value)| [field, value]).map(String::as_bytes) {
        hash.update(&(part.len() as u64).to_be_bytes()).update(part);
    }
    [LANE, lane.rule.as_bytes(), b"\0", &lane.from_ms.to_be_bytes(), &hash.finalize().as_bytes()[..16]].concat()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn lane(from_ms: u64, number: u8) -> ReprocessSpans {
        let events = BTreeSet::from([detection::EventId::from_bytes([number; 16])]);
        ReprocessSpans {
            rule: "r".into(),
            group: BTreeMap::new(),
            from_ms,
            to_ms: from_ms + 60_000,
            events,
            apart: false,
        }
    }

    #[test]
    fn what_ended_long_ago_and_what_is_too_much_is_refused_and_counted() {
        let (mut late, now_ms) = (Late::default(), 100 * ENDED_BEFORE_MS);
        assert_eq!(late.add(now_ms, vec![lane(0, 1), lane(now_ms - 3_600_000, 2)]), [("r".into(), 1)]);
        let many = (0..2 * WAITING_MAX as u64).map(|n| lane(now_ms - n, 3)).collect();
        assert_eq!(late.add(now_ms, many).len(), WAITING_MAX + 1);
        assert_eq!(late.waiting(), WAITING_MAX);
        assert_eq!(late.add(now_ms, vec![lane(now_ms - 1, 4)]), [], "what waits already may grow");
        assert_eq!(late.take_rows().len(), WAITING_MAX);
    }
}
