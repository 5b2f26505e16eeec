//! Source streams: their watermarks, and the ids of recent events, by which duplicates are recognised.
//!
//! A watermark is the event time up to which a stream counts as complete: its newest time minus the allowed lateness.
//!
//! Only matching events with a [`dedup_id`] are stored, because they may arrive again at another position. Others need
//! not be: a reader continues where it stopped, and a correlation holds each position once.
//!
//! Invariant: a stream's watermark never decreases. The state depends only on event times and times of receipt, never
//! on when a stream is read.

use super::Options;
use crate::correlation::{Delta, EvictionCounts, Pace, Watermark};
use crate::id::{EventId, IdHasher};
use crate::matched::Matched;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// The maximum number of streams. Beyond it, those that were idle for the longest time are evicted.
pub(super) const STREAMS_MAX: usize = 16_384;
/// The idle time after which a stream expires, so that short-lived hosts do not add up to that number.
const GONE_AFTER_MS: u64 = 30 * model::duration::DAY_MS;
/// The number of streams that are evicted at once, so that the search for them is rare.
const EVICTED_AT_ONCE: usize = 64;
/// The minimum number of consecutive events without a newer timestamp before a stream is reported as stalled.
const STILL_MIN: u32 = 8;

/// The field that holds the identity given to an event by its source.
const IDENTITY_FIELD: &str = "metadata.uid";

/// The stored state of a stream.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Stream {
    /// The source partition.
    pub(super) name: Arc<str>,
    /// The host that wrote the events. Each host has its own stream, because clocks and delays differ, and a log
    /// replayed from one host must not be late because others are live.
    pub(super) host: Arc<str>,
    /// The newest event time.
    newest_ms: u64,
    /// The watermark, which only grows.
    watermark_ms: u64,
    /// The time at which the last event was received.
    seen_ms: u64,
    /// The time at which the event with the newest timestamp was received.
    moved_ms: u64,
    /// The number of events since then.
    still: u32,
    /// Whether it was reported that its timestamps do not advance.
    is_told: bool,
    /// Events up to this time may belong to keys that were dropped because none of the stream's events arrived.
    gap_ms: u64,
}

#[cfg(test)]
impl Stream {
    pub(super) fn example() -> Self {
        let name = "events/eu".into();
        let host = "h".into();
        let newest_ms = 400;
        let watermark_ms = 300;
        let seen_ms = 500;
        let moved_ms = 499;
        Self { name, host, newest_ms, watermark_ms, seen_ms, moved_ms, still: 2, is_told: true, gap_ms: 9 }
    }
}

/// A stream in memory, with the event time and deduplication id of its recent events.
#[derive(Clone, Debug)]
struct Tracked {
    stream: Stream,
    is_stored: bool,
    remembered: BTreeSet<(u64, EventId)>,
}

/// The delay of an event, compared with its stream and with the clock.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Delay {
    /// Whether the event is older than its stream's watermark.
    pub(super) is_late: bool,
    /// Whether all events of its stream arrive long after they happened.
    pub(super) is_behind: bool,
}

/// A recent event: the id of its stream, its time and its deduplication id.
pub(super) type Remembered = (u32, u64, EventId);

#[derive(Clone, Debug)]
pub(super) struct Streams {
    lateness_ms: u64,
    idle_after_ms: u64,
    behind_max_ms: u64,
    remembered_max: usize,
    remembered_for_ms: u64,
    remembered: usize,
    /// The reader's progress: everything received before this time was read.
    read_ms: u64,
    /// A cache of [`Self::floor_ms`], with the id of the stream that determines it; `None` if it is invalid.
    floor: Option<(u64, u32)>,
    pub(super) next_number: u32,
    /// The ids of streams by source partition and host.
    numbers: BTreeMap<Arc<str>, BTreeMap<Arc<str>, u32>>,
    known: BTreeMap<u32, Tracked>,
    changed: BTreeSet<u32>,
    forgotten: BTreeSet<u32>,
    /// The changes to the deduplication ids since they were last stored.
    memory: Delta<Remembered>,
    lost: EvictionCounts,
}

impl Streams {
    pub(super) fn new(options: &Options) -> Self {
        Self {
            lateness_ms: options.allowed_lateness_ms,
            idle_after_ms: options.idle_after_ms,
            behind_max_ms: options.behind_max_ms,
            remembered_max: options.remembered_max.max(1),
            remembered_for_ms: options.remembered_for_ms,
            remembered: 0,
            read_ms: 0,
            floor: None,
            next_number: 0,
            numbers: BTreeMap::new(),
            known: BTreeMap::new(),
            changed: BTreeSet::new(),
            forgotten: BTreeSet::new(),
            memory: Delta::default(),
            lost: EvictionCounts::default(),
        }
    }

    /// Returns whether another detector's streams have the same ids.
    pub(super) fn has_same_numbers(&self, other: &Self) -> bool {
        self.numbers == other.numbers
    }

    pub(super) fn remembered(&self) -> usize {
        self.remembered
    }

    /// Returns the watermark of a stream, or `None` if the stream was evicted.
    pub(super) fn watermark(&self, number: u32) -> Option<Watermark> {
        let stream = &self.known.get(&number)?.stream;
        let projected_ms = stream.newest_ms.saturating_add(self.read_ms.saturating_sub(stream.moved_ms));
        Some(Watermark {
            time_ms: stream.watermark_ms,
            pace: self.pace(stream),
            quiet_ms: projected_ms.saturating_sub(self.lateness_ms).max(stream.watermark_ms),
            gap_ms: stream.gap_ms,
        })
    }

    /// Returns the earliest watermark of the live streams. None of them is expected to deliver an older event.
    pub(super) fn floor_ms(&mut self) -> u64 {
        let floor = self.floor.unwrap_or_else(|| {
            let steady = self.known.iter().filter(|(_, known)| self.pace(&known.stream) == Pace::Steady);
            steady.map(|(number, known)| (known.stream.watermark_ms, *number)).min().unwrap_or((u64::MAX, u32::MAX))
        });
        self.floor = Some(floor);
        floor.0
    }

    /// Returns the earliest watermark of the streams that are not lagging. Idle streams advance with the clock.
    pub(super) fn slowest_ms(&self) -> u64 {
        let all = self.known.iter().filter(|(_, known)| !is_behind(&known.stream, self.behind_max_ms));
        let marks = all.filter_map(|(number, _)| self.watermark(*number));
        marks.map(|mark| if mark.pace == Pace::Steady { mark.time_ms } else { mark.quiet_ms }).min().unwrap_or(u64::MAX)
    }

    fn pace(&self, stream: &Stream) -> Pace {
        let is_idle = self.read_ms > stream.seen_ms.saturating_add(self.idle_after_ms);
        if is_idle || self.is_stalled(stream) {
            Pace::Silent
        } else if is_behind(stream, self.behind_max_ms) {
            Pace::Behind
        } else {
            Pace::Steady
        }
    }

    /// Returns whether its timestamps stand still while the clock advances.
    fn is_stalled(&self, stream: &Stream) -> bool {
        let after_ms = self.idle_after_ms.saturating_add(self.lateness_ms);
        self.read_ms > stream.moved_ms.saturating_add(after_ms)
    }

    /// Records the arrival of an event. Returns the id of its stream and the event's delay.
    pub(super) fn arrive(&mut self, received_ms: u64, name: &str, host: &str, time_ms: u64) -> (u32, Delay) {
        let number = match self.numbers.get(name).and_then(|hosts| hosts.get(host)) {
            Some(number) => *number,
            None => self.begin(received_ms, name.into(), host.into()),
        };
        let mut delay = Delay::default();
        let Some(known) = self.known.get_mut(&number) else { return (number, delay) };
        self.changed.insert(number);
        let stream = &mut known.stream;
        stream.seen_ms = stream.seen_ms.max(received_ms);
        delay.is_late = time_ms < stream.watermark_ms;
        if time_ms > stream.newest_ms {
            stream.newest_ms = time_ms;
            stream.moved_ms = stream.seen_ms;
            stream.still = 0;
            stream.is_told = false;
        } else {
            stream.still = stream.still.saturating_add(1);
        }
        delay.is_behind = is_behind(stream, self.behind_max_ms);
        let watermark_ms = stream.newest_ms.saturating_sub(self.lateness_ms).max(stream.watermark_ms);
        // The cached floor stays valid unless this stream determines it or lies below it.
        self.floor = self.floor.filter(|(floor_ms, by)| *by != number && watermark_ms >= *floor_ms);
        self.advance_watermark(number, watermark_ms);
        (number, delay)
    }

    /// Records the deduplication id of a matching event, if it has one. Returns whether the event arrived before.
    pub(super) fn is_duplicate(&mut self, number: u32, event: &impl Matched) -> bool {
        let time_ms = event.head().time_ms;
        let (Some(known), Some(identity)) = (self.known.get_mut(&number), identity(event)) else { return false };
        // The ids of events this old are no longer retained.
        if time_ms < known.stream.watermark_ms.saturating_sub(self.remembered_for_ms) {
            return false;
        }
        if !known.remembered.insert((time_ms, identity)) {
            return true;
        }
        self.memory.put((number, time_ms, identity));
        self.remembered += 1;
        // Beyond the limit, evict this stream's oldest ids and move its watermark past them: it is better that an event
        // counts as late than twice.
        while self.remembered > self.remembered_max {
            let Some(known) = self.known.get_mut(&number) else { break };
            let Some((time_ms, identity)) = known.remembered.pop_first() else { break };
            let is_early = time_ms >= known.stream.watermark_ms;
            self.memory.remove((number, time_ms, identity));
            self.remembered -= 1;
            if is_early {
                self.lost.remembered += 1;
                self.advance_watermark(number, time_ms + 1);
            }
        }
        false
    }

    /// Returns what was evicted because of limits since the last call.
    pub(super) fn take_lost(&mut self) -> EvictionCounts {
        std::mem::take(&mut self.lost)
    }

    /// Advances a stream's watermark and drops the deduplication ids that are far enough behind it.
    fn advance_watermark(&mut self, number: u32, watermark_ms: u64) {
        let Some(known) = self.known.get_mut(&number) else { return };
        known.stream.watermark_ms = known.stream.watermark_ms.max(watermark_ms);
        let kept_ms = known.stream.watermark_ms.saturating_sub(self.remembered_for_ms);
        while let Some(&(time_ms, id)) = known.remembered.first() {
            if time_ms >= kept_ms {
                break;
            }
            known.remembered.pop_first();
            self.memory.remove((number, time_ms, id));
            self.remembered -= 1;
        }
    }

    /// Advances the watermarks of all streams.
    pub(super) fn advance_all(&mut self, watermark_ms: u64) {
        self.floor = None;
        for number in self.known.keys().copied().collect::<Vec<_>>() {
            self.advance_watermark(number, watermark_ms);
            self.changed.insert(number);
        }
    }

    /// Records that everything received before `read_ms` was read. Idle and stalled streams then stop holding windows
    /// open.
    pub(super) fn tick(&mut self, read_ms: u64) {
        self.read_ms = self.read_ms.max(read_ms);
        self.floor = None;
        let gone = self.known.iter().filter(|(_, known)| known.stream.seen_ms.saturating_add(GONE_AFTER_MS) < read_ms);
        for number in gone.map(|(number, _)| *number).collect::<Vec<_>>() {
            self.evict(number);
        }
        // Report once a lagging stream whose events kept arriving long after its timestamps last advanced.
        let stall_ms = self.idle_after_ms.saturating_add(self.lateness_ms);
        let is_newly_stalled = |stream: &Stream| {
            !stream.is_told
                && stream.still >= STILL_MIN
                && stream.seen_ms > stream.moved_ms.saturating_add(stall_ms)
                && is_behind(stream, self.behind_max_ms)
        };
        let stalled: Vec<u32> =
            self.known.iter().filter(|(_, known)| is_newly_stalled(&known.stream)).map(|(number, _)| *number).collect();
        for number in stalled {
            if let Some(known) = self.known.get_mut(&number) {
                known.stream.is_told = true;
                self.changed.insert(number);
                self.lost.stalled += 1;
            }
        }
    }

    /// Records that a key was dropped because no more events were expected for it. If events of the stream up to
    /// `until_ms` arrive after all, they may have belonged to that key.
    pub(super) fn leave_gap(&mut self, number: u32, until_ms: u64) {
        if let Some(known) = self.known.get_mut(&number).filter(|known| known.stream.gap_ms < until_ms) {
            known.stream.gap_ms = until_ms;
            self.changed.insert(number);
        }
    }

    fn begin(&mut self, received_ms: u64, name: Arc<str>, host: Arc<str>) -> u32 {
        if self.known.len() >= STREAMS_MAX {
            let mut seen: Vec<(u64, u32)> =
                self.known.iter().map(|(number, known)| (known.stream.seen_ms, *number)).collect();
            seen.select_nth_unstable(EVICTED_AT_ONCE);
            for (_, number) in &seen[..EVICTED_AT_ONCE] {
                self.evict(*number);
            }
            self.lost.streams += EVICTED_AT_ONCE as u64;
        }
        let number = self.next_number;
        self.next_number = self.next_number.wrapping_add(1);
        let stream = Stream {
            name,
            host,
            newest_ms: 0,
            watermark_ms: 0,
            seen_ms: received_ms,
            moved_ms: received_ms,
            still: 0,
            is_told: false,
            gap_ms: 0,
        };
        self.put(number, stream, false);
        number
    }

    fn put(&mut self, number: u32, stream: Stream, is_stored: bool) {
        self.numbers.entry(stream.name.clone()).or_default().insert(stream.host.clone(), number);
        self.known.insert(number, Tracked { stream, is_stored, remembered: BTreeSet::new() });
        self.floor = None;
    }

    fn evict(&mut self, number: u32) {
        let Some(known) = self.known.remove(&number) else { return };
        self.floor = None;
        if let Some(hosts) = self.numbers.get_mut(&known.stream.name) {
            hosts.remove(&known.stream.host);
            if hosts.is_empty() {
                self.numbers.remove(&known.stream.name);
            }
        }
        for (time_ms, id) in &known.remembered {
            self.memory.remove((number, *time_ms, *id));
        }
        self.remembered -= known.remembered.len();
        self.changed.remove(&number);
        if known.is_stored {
            self.forgotten.insert(number);
        }
    }

    /// Passes the changes since the last call to the callbacks: streams (`None` if evicted) and deduplication ids.
    pub(super) fn take(
        &mut self,
        mut stream: impl FnMut(u32, Option<&Stream>),
        mut remembered: impl FnMut(Remembered, bool),
    ) {
        for number in std::mem::take(&mut self.forgotten) {
            stream(number, None);
        }
        for number in std::mem::take(&mut self.changed) {
            if let Some(known) = self.known.get_mut(&number) {
                known.is_stored = true;
                stream(number, Some(&known.stream));
            }
        }
        self.memory.take(&mut remembered);
    }

    pub(super) fn restore(&mut self, number: u32, stream: Stream) {
        self.next_number = self.next_number.max(number.saturating_add(1));
        self.put(number, stream, true);
    }

    /// Restores a deduplication id. Returns whether its stream is known.
    pub(super) fn remember(&mut self, (number, time_ms, id): Remembered) -> bool {
        let Some(known) = self.known.get_mut(&number) else { return false };
        self.remembered += usize::from(known.remembered.insert((time_ms, id)));
        true
    }
}

/// Returns whether its events arrive so long after they happened that other streams must not wait for them.
fn is_behind(stream: &Stream, behind_max_ms: u64) -> bool {
    stream.seen_ms.saturating_sub(stream.newest_ms) > behind_max_ms
}

/// Returns an event's deduplication id: a hash of its `metadata.uid`, or else its own id if it has no stream position.
fn identity(event: &impl Matched) -> Option<EventId> {
    let uid = event.text(IDENTITY_FIELD).filter(|uid| !uid.is_empty());
    match uid {
        Some(uid) => {
            let mut hash = IdHasher::new("holdfast event by its source 1");
            hash.add_part(uid.as_bytes());
            Some(EventId::from_hasher(hash))
        }
        None if event.head().sequence.is_none() => Some(event.head().id),
        None => None,
    }
}
