//! Measures the cost of one event in the detector, by the number of distinct values or events in a window.
//!
//! Run with `--release` for figures; each argument is a size, such as `100 10000 100000`.
#![expect(clippy::disallowed_methods, reason = "an example measures in real time")]

use detection::engine::{Detector, DetectorOptions, Input};
use detection::rules::{RuleSet, load_texts};
use events::event::Fields;
use events::{Event, EventId, LogSource, Position};
use std::time::Instant;

const NOW_MS: u64 = 1_795_467_600_000;

fn build_rules(correlation: &str) -> RuleSet {
    let text = format!(
        "title: a\nname: a\nlogsource: {{}}\ndetection: {{s: {{kind: a}}, condition: s}}\n---\ntitle: x\nname: x\n\
         correlation: {{rules: a, group-by: user, timespan: 1d, {correlation}}}\n"
    );
    let (rules, errors) = load_texts(vec![("hot.yml".into(), text)]);
    for error in &errors {
        eprintln!("{error}");
    }
    rules
}

fn build_event(sequence: u64, time_ms: u64, value: u64) -> Event {
    let fields: Fields = [("kind", "a".into()), ("user", "u".into()), ("value", value.into())]
        .map(|(name, field_value)| (name.to_owned(), field_value))
        .into();
    let mut id = [0; 16];
    id[..8].copy_from_slice(&sequence.to_le_bytes());
    Event {
        id: EventId::from_bytes(id),
        position: Some(Position { stream: "s".into(), sequence }),
        time_ms,
        received_ms: time_ms,
        class_uid: 0,
        activity_id: 0,
        category_uid: 0,
        severity_id: 0,
        logsource: LogSource::default(),
        fields,
        containers: None,
        raw: bytes::Bytes::new(),
    }
}

/// Returns the nanoseconds per event in the second half of a run, when the window is full.
fn measure_ns_per_event(correlation: &str, distinct_values: u64, jitter_ms: u64) -> u128 {
    let mut detector = Detector::new(build_rules(correlation), DetectorOptions::default());
    let mut effects = Vec::new();
    let count = 2 * distinct_values.max(5_000);
    let mut total_ns = 0;
    for sequence in 0..count {
        // Spread without a generator: a multiplier that visits all residues.
        let late_ms = sequence.wrapping_mul(7_919) % jitter_ms.max(1);
        let event = build_event(sequence, NOW_MS + sequence * 10 - late_ms, sequence % distinct_values);
        let started = Instant::now();
        detector.step(NOW_MS + sequence * 10, Input::Event(event), &mut effects);
        if sequence.is_multiple_of(500) {
            detector.step(NOW_MS + sequence * 10, Input::Tick, &mut effects);
        }
        if sequence >= count / 2 {
            total_ns += started.elapsed().as_nanos();
        }
        effects.clear();
    }
    total_ns / u128::from(count / 2)
}

fn main() {
    let sizes: Vec<u64> = std::env::args().skip(1).filter_map(|size| size.parse().ok()).collect();
    for distinct_values in sizes {
        for correlation in [
            format!("type: value_count, condition: {{field: value, gte: {distinct_values}}}"),
            "type: value_count, condition: {field: value, gte: 50}".to_owned(),
            format!("type: event_count, condition: {{gte: {distinct_values}}}"),
            format!("type: value_sum, condition: {{field: value, gte: {}}}", distinct_values * 50),
            "type: value_count, condition: {field: value, lt: 50}".to_owned(),
        ] {
            let in_order = measure_ns_per_event(&correlation, distinct_values, 0);
            let jittered = measure_ns_per_event(&correlation, distinct_values, 1_000);
            println!(
                "{distinct_values:>7} values, {in_order:>7} ns in order, {jittered:>7} ns within a second: {correlation}"
            );
        }
    }
}
