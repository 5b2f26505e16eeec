//! Source streams: their watermarks, and the ids of recent events, by which duplicates are recognised.
//!
//! A watermark is the event time up to which a stream counts as complete: its newest time minus the allowed lateness.
//!
//! Only matching events with a [`dedup_id`] are remembered, because they may arrive again at another position. Other
//! events need no deduplication: a reader continues where it stopped, and a correlation holds each position once.
//!
//! Invariant: a stream's watermark never decreases. The state depends only on event times and times of receipt, never
//! on when a stream is read.

use super::DetectorOptions;
use crate::correlation::{LossCounts, SetDelta, StreamActivity, Watermark};
use crate::id::{EventId, IdHasher};
use crate::matched::MatchedEvent;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// The maximum number of streams. Beyond it, those that were idle for the longest time are evicted.
pub(super) const STREAMS_MAX: usize = 16_384;
/// The idle time after which a stream expires, so that short-lived hosts do not add up to that number.
const EXPIRE_AFTER_MS: u64 = 30 * model::duration::DAY_MS;
/// The number of streams that are evicted at once, so that the search for them is rare.
const EVICTION_BATCH: usize = 64;
/// The minimum number of consecutive events without a newer timestamp before a stream is reported as stalled.
const STALL_EVENTS_MIN: u32 = 8;

/// The field that holds the identity given to an event by its source.
const IDENTITY_FIELD: &str = "metadata.uid";

/// The stored state of a stream.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct StreamState {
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
    last_received_ms: u64,
    /// The time at which the event with the newest timestamp was received.
    last_advanced_ms: u64,
    /// The number of events since then.
    events_since_advance: u32,
    /// Whether it was reported that its timestamps do not advance.
    is_stall_reported: bool,
    /// Events up to this time may belong to keys that were dropped because none of the stream's events arrived.
    gap_ms: u64,
}

#[cfg(test)]
impl StreamState {
    pub(super) fn example() -> Self {
        let name = "events/eu".into();
        let host = "h".into();
        let newest_ms = 400;
        let watermark_ms = 300;
        let last_received_ms = 500;
        let last_advanced_ms = 499;
        Self {
            name,
            host,
            newest_ms,
            watermark_ms,
            last_received_ms,
            last_advanced_ms,
            events_since_advance: 2,
            is_stall_reported: true,
            gap_ms: 9,
        }
    }
}

/// A stream in memory, with the event time and deduplication id of its recent events.
#[derive(Clone, Debug)]
struct TrackedStream {
    stream: StreamState,
    is_stored: bool,
    dedup_ids: BTreeSet<(u64, EventId)>,
}

/// The delay of an event, compared with its stream and with the clock.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct EventDelay {
    /// Whether the event is older than its stream's watermark.
    pub(super) is_late: bool,
    /// Whether all events of its stream arrive long after they happened.
    pub(super) is_lagging: bool,
}

/// A recent event: the id of its stream, its time and its deduplication id.
pub(super) type DedupEntry = (u32, u64, EventId);

#[derive(Clone, Debug)]
pub(super) struct Streams {
    lateness_ms: u64,
    idle_after_ms: u64,
    lag_max_ms: u64,
    dedup_ids_max: usize,
    dedup_window_ms: u64,
    dedup_id_count: usize,
    /// The reader's progress: everything received before this time was read.
    read_ms: u64,
    /// A cache of [`Self::floor_ms`], with the id of the stream that determines it; `None` if it is invalid.
    cached_floor: Option<(u64, u32)>,
    pub(super) next_id: u32,
    /// The ids of streams by source partition and host.
    ids: BTreeMap<Arc<str>, BTreeMap<Arc<str>, u32>>,
    tracked: BTreeMap<u32, TrackedStream>,
    changed: BTreeSet<u32>,
    evicted: BTreeSet<u32>,
    /// The changes to the deduplication ids since they were last stored.
    dedup_delta: SetDelta<DedupEntry>,
    lost: LossCounts,
}

impl Streams {
    pub(super) fn new(options: &DetectorOptions) -> Self {
        Self {
            lateness_ms: options.allowed_lateness_ms,
            idle_after_ms: options.idle_after_ms,
            lag_max_ms: options.lag_max_ms,
            dedup_ids_max: options.dedup_ids_max.max(1),
            dedup_window_ms: options.dedup_window_ms,
            dedup_id_count: 0,
            read_ms: 0,
            cached_floor: None,
            next_id: 0,
            ids: BTreeMap::new(),
            tracked: BTreeMap::new(),
            changed: BTreeSet::new(),
            evicted: BTreeSet::new(),
            dedup_delta: SetDelta::default(),
            lost: LossCounts::default(),
        }
    }

    /// Returns whether another detector's streams have the same ids.
    pub(super) fn has_same_ids(&self, other: &Self) -> bool {
        self.ids == other.ids
    }

    pub(super) fn dedup_id_count(&self) -> usize {
        self.dedup_id_count
    }

    /// Returns the watermark of a stream, or `None` if the stream was evicted.
    pub(super) fn watermark(&self, stream_id: u32) -> Option<Watermark> {
        let stream = &self.tracked.get(&stream_id)?.stream;
        let projected_ms = stream.newest_ms.saturating_add(self.read_ms.saturating_sub(stream.last_advanced_ms));
        Some(Watermark {
            time_ms: stream.watermark_ms,
            activity: self.activity(stream),
            projected_ms: projected_ms.saturating_sub(self.lateness_ms).max(stream.watermark_ms),
            gap_ms: stream.gap_ms,
        })
    }

    /// Returns the earliest watermark of the live streams. None of them is expected to deliver an older event.
    pub(super) fn floor_ms(&mut self) -> u64 {
        let floor = self.cached_floor.unwrap_or_else(|| {
            let live =
                self.tracked.iter().filter(|(_, tracked)| self.activity(&tracked.stream) == StreamActivity::Live);
            live.map(|(stream_id, tracked)| (tracked.stream.watermark_ms, *stream_id))
                .min()
                .unwrap_or((u64::MAX, u32::MAX))
        });
        self.cached_floor = Some(floor);
        floor.0
    }

    /// Returns the earliest watermark of the streams that are not lagging. Idle streams advance with the clock.
    pub(super) fn slowest_ms(&self) -> u64 {
        let not_lagging = self.tracked.iter().filter(|(_, tracked)| !is_lagging(&tracked.stream, self.lag_max_ms));
        let watermarks = not_lagging.filter_map(|(stream_id, _)| self.watermark(*stream_id));
        watermarks
            .map(|stream_watermark| {
                if stream_watermark.activity == StreamActivity::Live {
                    stream_watermark.time_ms
                } else {
                    stream_watermark.projected_ms
                }
            })
            .min()
            .unwrap_or(u64::MAX)
    }

    fn activity(&self, stream: &StreamState) -> StreamActivity {
        let is_idle = self.read_ms > stream.last_received_ms.saturating_add(self.idle_after_ms);
        if is_idle || self.is_stalled(stream) {
            StreamActivity::Idle
        } else if is_lagging(stream, self.lag_max_ms) {
            StreamActivity::Lagging
        } else {
            StreamActivity::Live
        }
    }

    /// Returns whether its timestamps stand still while the clock advances.
    fn is_stalled(&self, stream: &StreamState) -> bool {
        let after_ms = self.idle_after_ms.saturating_add(self.lateness_ms);
        self.read_ms > stream.last_advanced_ms.saturating_add(after_ms)
    }

    /// Records the arrival of an event. Returns the id of its stream and the event's delay.
    pub(super) fn record_arrival(
        &mut self,
        received_ms: u64,
        name: &str,
        host: &str,
        time_ms: u64,
    ) -> (u32, EventDelay) {
        let stream_id = match self.ids.get(name).and_then(|hosts| hosts.get(host)) {
            Some(stream_id) => *stream_id,
            None => self.register(received_ms, name.into(), host.into()),
        };
        let mut delay = EventDelay::default();
        let Some(tracked) = self.tracked.get_mut(&stream_id) else { return (stream_id, delay) };
        self.changed.insert(stream_id);
        let stream = &mut tracked.stream;
        stream.last_received_ms = stream.last_received_ms.max(received_ms);
        delay.is_late = time_ms < stream.watermark_ms;
        if time_ms > stream.newest_ms {
            stream.newest_ms = time_ms;
            stream.last_advanced_ms = stream.last_received_ms;
            stream.events_since_advance = 0;
            stream.is_stall_reported = false;
        } else {
            stream.events_since_advance = stream.events_since_advance.saturating_add(1);
        }
        delay.is_lagging = is_lagging(stream, self.lag_max_ms);
        let watermark_ms = stream.newest_ms.saturating_sub(self.lateness_ms).max(stream.watermark_ms);
        // The cached floor stays valid unless this stream determines it or lies below it.
        self.cached_floor = self
            .cached_floor
            .filter(|(floor_ms, floor_stream)| *floor_stream != stream_id && watermark_ms >= *floor_ms);
        self.advance_watermark(stream_id, watermark_ms);
        (stream_id, delay)
    }

    /// Records the deduplication id of a matching event, if it has one. Returns whether the event arrived before.
    pub(super) fn is_duplicate(&mut self, stream_id: u32, event: &impl MatchedEvent) -> bool {
        let time_ms = event.header().time_ms;
        let (Some(tracked), Some(event_id)) = (self.tracked.get_mut(&stream_id), dedup_id(event)) else { return false };
        // The ids of events this old are no longer retained.
        if time_ms < tracked.stream.watermark_ms.saturating_sub(self.dedup_window_ms) {
            return false;
        }
        if !tracked.dedup_ids.insert((time_ms, event_id)) {
            return true;
        }
        self.dedup_delta.insert((stream_id, time_ms, event_id));
        self.dedup_id_count += 1;
        // Beyond the limit, evict this stream's oldest ids and move its watermark past them: it is better that an event
        // counts as late than twice.
        while self.dedup_id_count > self.dedup_ids_max {
            let Some(tracked) = self.tracked.get_mut(&stream_id) else { break };
            let Some((time_ms, event_id)) = tracked.dedup_ids.pop_first() else { break };
            let is_early = time_ms >= tracked.stream.watermark_ms;
            self.dedup_delta.remove((stream_id, time_ms, event_id));
            self.dedup_id_count -= 1;
            if is_early {
                self.lost.dedup_ids += 1;
                self.advance_watermark(stream_id, time_ms + 1);
            }
        }
        false
    }

    /// Returns what was evicted because of limits since the last call.
    pub(super) fn take_lost(&mut self) -> LossCounts {
        std::mem::take(&mut self.lost)
    }

    /// Advances a stream's watermark and drops the deduplication ids that are far enough behind it.
    fn advance_watermark(&mut self, stream_id: u32, watermark_ms: u64) {
        let Some(tracked) = self.tracked.get_mut(&stream_id) else { return };
        tracked.stream.watermark_ms = tracked.stream.watermark_ms.max(watermark_ms);
        let retain_from_ms = tracked.stream.watermark_ms.saturating_sub(self.dedup_window_ms);
        while let Some(&(time_ms, event_id)) = tracked.dedup_ids.first() {
            if time_ms >= retain_from_ms {
                break;
            }
            tracked.dedup_ids.pop_first();
            self.dedup_delta.remove((stream_id, time_ms, event_id));
            self.dedup_id_count -= 1;
        }
    }

    /// Advances the watermarks of all streams.
    pub(super) fn advance_all(&mut self, watermark_ms: u64) {
        self.cached_floor = None;
        for stream_id in self.tracked.keys().copied().collect::<Vec<_>>() {
            self.advance_watermark(stream_id, watermark_ms);
            self.changed.insert(stream_id);
        }
    }

    /// Records that everything received before `read_ms` was read. Idle and stalled streams then stop holding windows
    /// open.
    pub(super) fn tick(&mut self, read_ms: u64) {
        self.read_ms = self.read_ms.max(read_ms);
        self.cached_floor = None;
        let expired = self
            .tracked
            .iter()
            .filter(|(_, tracked)| tracked.stream.last_received_ms.saturating_add(EXPIRE_AFTER_MS) < read_ms);
        for stream_id in expired.map(|(stream_id, _)| *stream_id).collect::<Vec<_>>() {
            self.evict(stream_id);
        }
        // Report once a lagging stream whose events kept arriving long after its timestamps last advanced.
        let stall_ms = self.idle_after_ms.saturating_add(self.lateness_ms);
        let is_newly_stalled = |stream: &StreamState| {
            !stream.is_stall_reported
                && stream.events_since_advance >= STALL_EVENTS_MIN
                && stream.last_received_ms > stream.last_advanced_ms.saturating_add(stall_ms)
                && is_lagging(stream, self.lag_max_ms)
        };
        let stalled: Vec<u32> = self
            .tracked
            .iter()
            .filter(|(_, tracked)| is_newly_stalled(&tracked.stream))
            .map(|(stream_id, _)| *stream_id)
            .collect();
        for stream_id in stalled {
            if let Some(tracked) = self.tracked.get_mut(&stream_id) {
                tracked.stream.is_stall_reported = true;
                self.changed.insert(stream_id);
                self.lost.stalled += 1;
            }
        }
    }

    /// Records that a key was dropped because no more events were expected for it. If events of the stream up to
    /// `until_ms` arrive after all, they may have belonged to that key.
    pub(super) fn record_gap(&mut self, stream_id: u32, until_ms: u64) {
        if let Some(tracked) = self.tracked.get_mut(&stream_id).filter(|tracked| tracked.stream.gap_ms < until_ms) {
            tracked.stream.gap_ms = until_ms;
            self.changed.insert(stream_id);
        }
    }

    fn register(&mut self, received_ms: u64, name: Arc<str>, host: Arc<str>) -> u32 {
        if self.tracked.len() >= STREAMS_MAX {
            let mut by_age: Vec<(u64, u32)> =
                self.tracked.iter().map(|(stream_id, tracked)| (tracked.stream.last_received_ms, *stream_id)).collect();
            by_age.select_nth_unstable(EVICTION_BATCH);
            for (_, stream_id) in &by_age[..EVICTION_BATCH] {
                self.evict(*stream_id);
            }
            self.lost.streams += EVICTION_BATCH as u64;
        }
        let stream_id = self.next_id;
        self.next_id = self.next_id.wrapping_add(1);
        let stream = StreamState {
            name,
            host,
            newest_ms: 0,
            watermark_ms: 0,
            last_received_ms: received_ms,
            last_advanced_ms: received_ms,
            events_since_advance: 0,
            is_stall_reported: false,
            gap_ms: 0,
        };
        self.insert(stream_id, stream, false);
        stream_id
    }

    fn insert(&mut self, stream_id: u32, stream: StreamState, is_stored: bool) {
        self.ids.entry(stream.name.clone()).or_default().insert(stream.host.clone(), stream_id);
        self.tracked.insert(stream_id, TrackedStream { stream, is_stored, dedup_ids: BTreeSet::new() });
        self.cached_floor = None;
    }

    fn evict(&mut self, stream_id: u32) {
        let Some(tracked) = self.tracked.remove(&stream_id) else { return };
        self.cached_floor = None;
        if let Some(hosts) = self.ids.get_mut(&tracked.stream.name) {
            hosts.remove(&tracked.stream.host);
            if hosts.is_empty() {
                self.ids.remove(&tracked.stream.name);
            }
        }
        for (time_ms, event_id) in &tracked.dedup_ids {
            self.dedup_delta.remove((stream_id, *time_ms, *event_id));
        }
        self.dedup_id_count -= tracked.dedup_ids.len();
        self.changed.remove(&stream_id);
        if tracked.is_stored {
            self.evicted.insert(stream_id);
        }
    }

    /// Passes the changes since the last call to the callbacks: streams (`None` if evicted) and deduplication ids.
    pub(super) fn take_changes(
        &mut self,
        mut on_stream: impl FnMut(u32, Option<&StreamState>),
        mut on_dedup_entry: impl FnMut(DedupEntry, bool),
    ) {
        for stream_id in std::mem::take(&mut self.evicted) {
            on_stream(stream_id, None);
        }
        for stream_id in std::mem::take(&mut self.changed) {
            if let Some(tracked) = self.tracked.get_mut(&stream_id) {
                tracked.is_stored = true;
                on_stream(stream_id, Some(&tracked.stream));
            }
        }
        self.dedup_delta.drain(&mut on_dedup_entry);
    }

    pub(super) fn restore(&mut self, stream_id: u32, stream: StreamState) {
        self.next_id = self.next_id.max(stream_id.saturating_add(1));
        self.insert(stream_id, stream, true);
    }

    /// Restores a deduplication id. Returns whether its stream is known.
    pub(super) fn restore_dedup_entry(&mut self, (stream_id, time_ms, event_id): DedupEntry) -> bool {
        let Some(tracked) = self.tracked.get_mut(&stream_id) else { return false };
        self.dedup_id_count += usize::from(tracked.dedup_ids.insert((time_ms, event_id)));
        true
    }
}

/// Returns whether its events arrive so long after they happened that other streams must not wait for them.
fn is_lagging(stream: &StreamState, lag_max_ms: u64) -> bool {
    stream.last_received_ms.saturating_sub(stream.newest_ms) > lag_max_ms
}

/// Returns an event's deduplication id: a hash of its `metadata.uid`, or else its own id if it has no stream position.
fn dedup_id(event: &impl MatchedEvent) -> Option<EventId> {
    let uid = event.text(IDENTITY_FIELD).filter(|uid| !uid.is_empty());
    match uid {
        Some(uid) => {
            let mut hash = IdHasher::new("holdfast event by its source 1");
            hash.add_part(uid.as_bytes());
            Some(EventId::from_hasher(hash))
        }
        None if event.header().sequence.is_none() => Some(event.header().id),
        None => None,
    }
}
