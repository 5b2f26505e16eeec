//! Measures the cost of counting distinct values, in windows that hold from a hundred to a hundred thousand of them.

use super::events::{BEGIN_MS, raw};
use super::rate::thread_seconds;
use super::{RawEvent, SourceKind};
use anyhow::{Result, bail, ensure};
use detection::engine::{Detector, DetectorOptions, Input};
use detection::rules::load_texts;
use serde::Serialize;

/// The numbers of distinct values in the window.
const SIZES: [u64; 4] = [100, 1_000, 10_000, 100_000];
/// The length of the window.
const SPAN_MS: u64 = 3_600_000;
/// The number of events between ticks of the detector.
const TICK_EVERY: u64 = 1_000;
/// With disorder, one event in this many comes after its successor.
const SWAP_EVERY: u64 = 10;
/// The factor by which fewer events are measured with disorder.
const DISORDER_FEWER: u64 = 10;
/// The time between events, in hundredths of the time at which the window holds exactly as many values as the
/// threshold.
const BELOW: u64 = 102;
const ABOVE: u64 = 98;

/// The costs for one size of window, in nanoseconds of processor time per event.
#[derive(Clone, Copy, Debug, Serialize)]
pub struct Values {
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
pub(super) fn run(events: u64) -> Result<Vec<Values>> {
    SIZES
        .iter()
        .map(|&distinct| {
            Ok(Values {
                distinct,
                below_ns: cost(distinct, BELOW, false, events)?,
                above_ns: cost(distinct, ABOVE, false, events)?,
                disorder_ns: cost(distinct, BELOW, true, events / DISORDER_FEWER)?,
            })
        })
        .collect()
}

fn cost(distinct: u64, spread: u64, disorder: bool, events: u64) -> Result<f64> {
    let rules = format!(
        "title: value\nname: value\nlogsource: {{product: bench}}\ndetection: {{value: {{kind: value}}, condition: \
         value}}\n---\ntitle: values\ncorrelation:\n  type: value_count\n  rules: [value]\n  group-by: [user]\n  timespan: \
         1h\n  condition: {{field: item, gte: {distinct}}}\n"
    );
    let (set, errors) = load_texts(vec![("values.yml".to_owned(), rules)]);
    if let Some(error) = errors.first() {
        bail!("{error}");
    }
    let full = distinct.next_multiple_of(SWAP_EVERY) + distinct / 10 + TICK_EVERY;
    let raws: Vec<RawEvent> = (0..full + events)
        .map(|place| {
            let number = match place % SWAP_EVERY {
                0 if disorder && place >= full => place + 1,
                1 if disorder && place > full => place - 1,
                _ => place,
            };
            let time_ms = BEGIN_MS + number * SPAN_MS * spread / (distinct * 100);
            let text = format!(
                "{{\"time\":{time_ms},\"kind\":\"value\",\"user\":\"user\",\"item\":\"item {number}\",\"product\":\"bench\"}}"
            );
            RawEvent { received_ms: time_ms, ..raw(place, SourceKind::Ndjson, text) }
        })
        .collect();
    let mut detector = Detector::new(set, DetectorOptions::default());
    let mut effects = Vec::new();
    let mut begun = 0.0;
    for (place, raw) in (0..).zip(&raws) {
        if place == full {
            begun = thread_seconds();
        }
        let taken = detector.process_raw(raw.received_ms, raw, &mut effects);
        taken.map_err(|reject| anyhow::anyhow!("event {place}: {}", reject.reason))?;
        if place % TICK_EVERY == 0 {
            detector.step(raw.received_ms, Input::Tick, &mut effects);
        }
        effects.clear();
    }
    let seconds = thread_seconds() - begun;
    let counts = detector.counts();
    ensure!(counts.matches == raws.len() as u64, "{} of {} events matched", counts.matches, raws.len());
    ensure!(
        counts.late + counts.entries_lost + counts.keys_evicted + counts.finalised_early == 0,
        "{distinct} values: the detector dropped events or state: {counts:?}"
    );
    Ok(seconds * 1e9 / events as f64)
}
