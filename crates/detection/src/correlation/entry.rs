//! The inputs and results of correlations: entries, their order, and the watermarks up to which they are complete.
//!
//! Invariant: [`OrderKey`] orders entries independently of when the detector reads them, and its bytes sort in the same
//! order.

use crate::alert::Alert;
use crate::id::EventId;
use crate::summary::EventSummary;
use serde::{Deserialize, Serialize};
use std::sync::Arc;

/// The maximum number of pending entries of one key. Beyond it the older half is finalised early, which
/// is a loss only if an earlier entry follows.
pub const PENDING_MAX: usize = 65_536;

/// The approximate memory use of an entry in bytes, without its texts but with its nodes in trees.
const ENTRY_BYTES: usize = 256;
/// The approximate memory use of an entity in bytes, without its name.
const ENTITY_BYTES: usize = 48;
/// The approximate memory use of a key in bytes, without its values.
pub(super) const KEY_BYTES: usize = 1_024;

/// The order of entries: event time, then position in the stream, then id.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct OrderKey {
    pub(crate) time_ms: u64,
    pub(crate) sequence: u64,
    pub(crate) id: EventId,
    /// The slot of the rule within the correlation.
    pub(crate) slot: u32,
}

/// How a stream delivers its events, which decides whether windows wait for it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum StreamActivity {
    /// Events arrive soon after they happen. The stream holds windows open.
    Live,
    /// Events arrive long after they happened, for example from a replayed log. Windows of other streams do not wait.
    Lagging,
    /// No events arrive, or their timestamps do not advance. The detector's clock closes windows instead.
    Idle,
}

/// The event time up to which a stream is complete.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Watermark {
    pub(crate) time_ms: u64,
    pub(crate) activity: StreamActivity,
    /// The watermark as it would be if event time had advanced with the clock since the newest event.
    pub(crate) projected_ms: u64,
    /// Events up to this time may belong to keys that were dropped.
    pub(crate) gap_ms: u64,
}

impl Watermark {
    /// The watermark at the end of all input.
    pub(crate) const END: Self =
        Self { time_ms: u64::MAX, activity: StreamActivity::Live, projected_ms: u64::MAX, gap_ms: 0 };
}

/// The watermarks of all streams.
#[derive(Clone, Copy)]
pub(crate) struct Watermarks<'a> {
    /// Returns the watermark of a stream, or `None` if the stream was evicted.
    pub(crate) by_stream: &'a dyn Fn(u32) -> Option<Watermark>,
    /// The earliest watermark of all live streams, including those that do not feed the key yet.
    pub(crate) floor_ms: u64,
    /// The earliest watermark of all streams that are not lagging. Idle streams advance with the clock.
    pub(crate) slowest_ms: u64,
}

/// The origin of an entry.
#[derive(Clone, Copy, Debug)]
pub(crate) struct EntrySource<'a> {
    /// The time of receipt.
    pub(crate) received_ms: u64,
    pub(crate) streams: &'a [u32],
    /// Whether the entry is older than the watermark of its stream.
    pub(crate) is_late: bool,
}

/// The value of an entry that a correlation counts, compares or sums.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub(crate) enum EntryValue {
    /// The text of the counted fields.
    Text(Arc<str>),
    /// A number in fixed-point units, or the number of the rule if no field is counted.
    Number(i128),
}

/// An item that a correlation counts: an event that matched a rule, or a satisfied window of another correlation.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct WindowEntry {
    pub(crate) key: OrderKey,
    /// The value that is counted, compared or summed.
    pub(crate) value: Option<EntryValue>,
    /// Whether the clock of an event was ahead, so that its time of receipt is used instead.
    pub(crate) is_clamped: bool,
    /// The events behind the entry; if there are many, only the first ones.
    pub(crate) events: Arc<[Arc<EventSummary>]>,
    /// The approximate memory use in bytes.
    pub(crate) bytes: usize,
}

impl WindowEntry {
    pub(crate) fn new(key: OrderKey, value: Option<EntryValue>, occurrence: Occurrence) -> Self {
        let Occurrence { is_clamped, events, .. } = occurrence;
        let text_bytes = if let Some(EntryValue::Text(text_bytes)) = &value { text_bytes.len() } else { 0 };
        let bytes = ENTRY_BYTES + text_bytes + events.iter().map(|event| summary_bytes(event)).sum::<usize>();
        Self { key, value, is_clamped, events, bytes }
    }
}

fn summary_bytes(event: &EventSummary) -> usize {
    let entity_sizes = event.entities.iter().map(|entity| ENTITY_BYTES + entity.name.len());
    size_of::<EventSummary>() + event.text.len() + entity_sizes.sum::<usize>()
}

/// The values of the fields by which a correlation groups.
pub(crate) type GroupKey = Vec<String>;

/// The approximate size of correlation state.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct StateUsage {
    pub(crate) entries: usize,
    pub(crate) bytes: usize,
}

impl StateUsage {
    /// Updates the total after one part has changed from `before` to `after`.
    pub(crate) fn replace(&mut self, before: Self, after: Self) {
        self.entries = (self.entries + after.entries).saturating_sub(before.entries);
        self.bytes = (self.bytes + after.bytes).saturating_sub(before.bytes);
    }
}

impl std::iter::Sum for StateUsage {
    fn sum<I: Iterator<Item = Self>>(usages: I) -> Self {
        usages.fold(Self::default(), |sum, usage| Self {
            entries: sum.entries + usage.entries,
            bytes: sum.bytes + usage.bytes,
        })
    }
}

impl OrderKey {
    pub(super) fn to_bytes(self) -> [u8; ORDER_KEY_BYTES] {
        let mut bytes = [0; ORDER_KEY_BYTES];
        bytes[..8].copy_from_slice(&self.time_ms.to_be_bytes());
        bytes[8..16].copy_from_slice(&self.sequence.to_be_bytes());
        bytes[16..32].copy_from_slice(self.id.as_bytes());
        bytes[32..].copy_from_slice(&self.slot.to_be_bytes());
        bytes
    }

    pub(super) fn from_bytes(bytes: &[u8]) -> Option<Self> {
        let (time, rest) = bytes.split_first_chunk()?;
        let (sequence, rest) = rest.split_first_chunk()?;
        let (id, slot) = rest.split_first_chunk()?;
        Some(Self {
            time_ms: u64::from_be_bytes(*time),
            sequence: u64::from_be_bytes(*sequence),
            id: EventId::from_bytes(*id),
            slot: u32::from_be_bytes(slot.try_into().ok()?),
        })
    }
}

/// An event or a satisfied window, as the correlations that it feeds receive it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Occurrence {
    pub(crate) key: OrderKey,
    pub(crate) is_clamped: bool,
    pub(crate) events: Arc<[Arc<EventSummary>]>,
}

/// A match of the correlation: a satisfied window, with an alert if a burst begins with it.
#[derive(Clone, Debug)]
pub(super) struct WindowMatch {
    pub(super) occurrence: Occurrence,
    pub(super) alert: Option<Arc<Alert>>,
}

/// The role of an event in the bursts of its key.
#[derive(Clone, Debug)]
pub(super) enum BurstRole {
    /// The event completes no satisfied window.
    Unsatisfied,
    /// The event completes a satisfied window of the current burst.
    Continues,
    /// The event completes a satisfied window that begins a burst.
    Starts(Arc<Alert>),
}

impl BurstRole {
    pub(super) fn from_match(matched: Option<&WindowMatch>) -> Self {
        match matched.map(|matched| &matched.alert) {
            None => Self::Unsatisfied,
            Some(None) => Self::Continues,
            Some(Some(alert)) => Self::Starts(Arc::clone(alert)),
        }
    }
}

/// A satisfied window: the entry that identifies it, and its events, each once and ordered by time.
#[derive(Debug)]
pub(super) struct SatisfiedWindow {
    pub(super) key: OrderKey,
    pub(super) events: Arc<[Arc<EventSummary>]>,
    /// Whether the clock of one of the events was ahead.
    pub(super) is_clamped: bool,
    /// The window's measure and the usual peak, if it was compared with a baseline.
    pub(super) baseline_comparison: Option<(f64, f64)>,
}

impl SatisfiedWindow {
    pub(super) fn new(key: OrderKey, entries: Vec<&WindowEntry>) -> Self {
        Self::with_limit(key, entries, usize::MAX)
    }

    /// Makes a satisfied window from at most `events_max` of the events.
    pub(super) fn with_limit(key: OrderKey, entries: Vec<&WindowEntry>, events_max: usize) -> Self {
        let is_clamped = entries.iter().any(|entry| entry.is_clamped);
        let events = entries.into_iter().flat_map(|entry| entry.events.iter().cloned());
        let mut events: Vec<_> = events.take(events_max).collect();
        events.sort_by_key(|event| (event.time_ms, event.id));
        events.dedup_by_key(|event| event.id);
        Self { key, events: events.into(), is_clamped, baseline_comparison: None }
    }
}

/// The size of an entry's order key in bytes.
pub(super) const ORDER_KEY_BYTES: usize = 8 + 8 + 16 + 4;
