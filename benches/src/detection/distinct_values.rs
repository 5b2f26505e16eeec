//! Measures the cost of counting distinct values, in windows that hold from a hundred to a hundred thousand of them.

use super::events::{START_MS, raw_event};
use super::rate::thread_cpu_seconds;
use super::{RawEvent, SourceKind};
use anyhow::{Result, bail, ensure};
use detection::engine::{Detector, DetectorOptions, Input};
use detection::rules::load_texts;
use serde::Serialize;

/// The numbers of distinct values in the window.
const WINDOW_SIZES: [u64; 4] = [100, 1_000, 10_000, 100_000];
/// The length of the window.
const WINDOW_MS: u64 = 3_600_000;
/// The number of events between ticks of the detector.
const EVENTS_PER_TICK: u64 = 1_000;
/// With disorder, one event in this many comes after its successor.
const SWAP_PERIOD: u64 = 10;
/// The factor by which fewer events are measured with disorder.
const DISORDER_EVENTS_DIVISOR: u64 = 10;
/// The time between events, in hundredths of the time at which the window holds exactly as many values as the
/// threshold.
const SPACING_BELOW_PERCENT: u64 = 102;
const SPACING_ABOVE_PERCENT: u64 = 98;

/// The costs for one size of window, in nanoseconds of processor time per event.
#[derive(Clone, Copy, Debug, Serialize)]
pub struct DistinctCost {
    /// The approximate number of distinct values in the window, which is also the threshold.
    pub distinct: u64,
    /// The cost if the window stays below the threshold and no alert is raised.
    pub below_ns: f64,
    /// The cost if every event satisfies the threshold, in one burst.
    pub above_ns: f64,
    /// The cost below the threshold if one event in ten comes after its successor.
    pub disorder_ns: f64,
}

/// Measures each size over a number of events, after the window is full.
pub(super) fn run(events: u64) -> Result<Vec<DistinctCost>> {
    WINDOW_SIZES
        .iter()
        .map(|&distinct| {
            Ok(DistinctCost {
                distinct,
                below_ns: measure_cost_ns(distinct, SPACING_BELOW_PERCENT, false, events)?,
                above_ns: measure_cost_ns(distinct, SPACING_ABOVE_PERCENT, false, events)?,
                disorder_ns: measure_cost_ns(distinct, SPACING_BELOW_PERCENT, true, events / DISORDER_EVENTS_DIVISOR)?,
            })
        })
        .collect()
}

fn measure_cost_ns(distinct: u64, spacing_percent: u64, is_out_of_order: bool, events: u64) -> Result<f64> {
    let rules = format!(
        "title: value\nname: value\nlogsource: {{product: bench}}\ndetection: {{value: {{kind: value}}, condition: \
         value}}\n---\ntitle: values\ncorrelation:\n  type: value_count\n  rules: [value]\n  group-by: [user]\n  timespan: \
         1h\n  condition: {{field: item, gte: {distinct}}}\n"
    );
    let (set, errors) = load_texts(vec![("values.yml".to_owned(), rules)]);
    if let Some(error) = errors.first() {
        bail!("{error}");
    }
    let warm_up_events = distinct.next_multiple_of(SWAP_PERIOD) + distinct / 10 + EVENTS_PER_TICK;
    let raw_events: Vec<RawEvent> = (0..warm_up_events + events)
        .map(|index| {
            let number = match index % SWAP_PERIOD {
                0 if is_out_of_order && index >= warm_up_events => index + 1,
                1 if is_out_of_order && index > warm_up_events => index - 1,
                _ => index,
            };
            let time_ms = START_MS + number * WINDOW_MS * spacing_percent / (distinct * 100);
            let text = format!(
                "{{\"time\":{time_ms},\"kind\":\"value\",\"user\":\"user\",\"item\":\"item {number}\",\"product\":\"bench\"}}"
            );
            RawEvent { received_ms: time_ms, ..raw_event(index, SourceKind::Ndjson, text) }
        })
        .collect();
    let mut detector = Detector::new(set, DetectorOptions::default());
    let mut effects = Vec::new();
    let mut start_s = 0.0;
    for (index, raw) in (0..).zip(&raw_events) {
        if index == warm_up_events {
            start_s = thread_cpu_seconds();
        }
        let result = detector.process_raw(raw.received_ms, raw, &mut effects);
        result.map_err(|reject| anyhow::anyhow!("event {index}: {}", reject.reason))?;
        if index % EVENTS_PER_TICK == 0 {
            detector.step(raw.received_ms, Input::Tick, &mut effects);
        }
        effects.clear();
    }
    let seconds = thread_cpu_seconds() - start_s;
    let counts = detector.counts();
    ensure!(counts.matches == raw_events.len() as u64, "{} of {} events matched", counts.matches, raw_events.len());
    ensure!(
        counts.late + counts.entries_lost + counts.keys_evicted + counts.finalised_early == 0,
        "{distinct} values: the detector dropped events or state: {counts:?}"
    );
    Ok(seconds * 1e9 / events as f64)
}
