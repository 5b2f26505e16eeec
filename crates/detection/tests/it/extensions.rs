//! Correlations beyond Sigma: first events, overlapping intervals, baselines, and defaults of fields.

use crate::support::{load_rules, plain_event, run_detector};
use detection::engine::{COVERAGE_DEGRADED, Detector, DetectorOptions, Effect, Input};
use proptest::prelude::*;
use serde_json::{Value, json};

/// Returns the times of each alert's events, in seconds. `events` have their times in seconds too.
fn alert_times(correlation: &str, events: impl IntoIterator<Item = (u64, Value)>) -> Vec<Vec<u64>> {
    let rules = load_rules(&format!(
        "title: a\nname: a\nlogsource: {{}}\ndetection: {{s: {{kind: call}}, condition: s}}\n---\n\
         title: c\ncorrelation: {{rules: [a], timespan: 1h, {correlation}}}\n"
    ));
    let events = (0..).zip(events).map(|(sequence, (time_s, mut fields)): (u64, (u64, Value))| {
        fields["kind"] = json!("call");
        plain_event(sequence, time_s * 1_000, fields)
    });
    let options = DetectorOptions { allowed_lateness_ms: u64::MAX / 8, ..DetectorOptions::default() };
    let result = run_detector(&mut Detector::new(rules, options), events);
    let mut times: Vec<Vec<u64>> =
        result.alerts.values().map(|alert| alert.events.iter().map(|event| event.time_ms / 1_000).collect()).collect();
    times.sort();
    times
}

/// Returns the alerts about three calls at once. Each call has its start and its end.
fn overlap_alerts(calls: &[(u64, u64)]) -> Vec<Vec<u64>> {
    let events = calls.iter().map(|(start_s, end_s)| (*end_s, json!({"start": start_s * 1_000})));
    alert_times("type: overlap, condition: {field: start, gte: 3}", events)
}

#[test]
fn first_seen_correlation_fires_again_after_quiet_timespan() {
    let events = [(10, "a"), (20, "b"), (3_000, "a"), (6_000, "a"), (6_001, "b"), (9_601, "a"), (5, "a")];
    let events = events.map(|(time_s, destination)| (time_s, json!({"to": destination})));
    assert_eq!(alert_times("type: first_seen, group-by: [to]", events), [[5], [20], [6_001], [9_601]]);
}

#[test]
fn overlap_correlation_fires_only_for_simultaneous_calls() {
    assert_eq!(overlap_alerts(&[(1, 5), (10, 40), (20, 50), (30, 60)]), [[40, 50, 60]]);
    assert!(overlap_alerts(&[(10, 20), (20, 30), (30, 40), (5, 50)]).is_empty());
}

#[test]
fn correlation_uses_default_value_for_missing_group_field() {
    let correlation = "type: event_count, group-by: [tenant], condition: {gte: 2}";
    let events = || [(1, json!({})), (2, json!({"tenant": "acme"})), (3, json!({}))];
    assert!(alert_times(correlation, events()).is_empty());
    assert_eq!(alert_times(&format!("{correlation}, defaults: {{tenant: platform}}"), events()), [[1, 3]]);
}

#[test]
fn correlation_baseline_survives_restarts() {
    let rules = std::sync::Arc::new(load_rules(
        "title: a\nname: a\nlogsource: {}\ndetection: {s: {kind: call}, condition: s}\n---\ntitle: Cost\n\
         correlation: {type: value_sum, rules: [a], group-by: [user], timespan: 1h, condition: {field: cost, gte: 10, times_usual: 3}}",
    ));
    let mut rows = std::collections::BTreeMap::new();
    let mut effects = Vec::new();
    for day in 0..10 {
        let mut detector = Detector::restore(rules.clone(), DetectorOptions::default(), rows.clone()).unwrap().0;
        let now_ms = crate::support::NOW_MS + day * 86_400_000;
        let costs: &[_] =
            if day < 9 { &[("quiet", 4), ("busy", 40)] } else { &[("quiet", 50), ("busy", 50), ("new", 50)] };
        for (sequence, (user, cost)) in (day * 3..).zip(costs) {
            let event = plain_event(sequence, now_ms, json!({"kind": "call", "user": user, "cost": cost}));
            detector.step(now_ms, Input::Event(events::Event { received_ms: now_ms, ..event }), &mut effects);
        }
        // The last hour has not ended.
        (1..if day < 9 { 120 } else { 3 })
            .for_each(|step| detector.step(now_ms + step * 600_000, Input::Tick, &mut effects));
        for (key, row) in detector.take_changed_rows() {
            rows.remove(&key);
            rows.extend(row.map(|row| (key, row)));
        }
    }
    let titles = effects
        .iter()
        .filter_map(|effect| if let Effect::Alert(alert) = effect { Some(&*alert.rule.title) } else { None });
    assert_eq!(titles.collect::<Vec<_>>(), ["Cost: 50, usually at most 4"]);
}

#[test]
fn baseline_correlation_includes_events_delivered_after_window_closed() {
    let rules = load_rules(
        "title: a\nname: a\nlogsource: {}\ndetection: {s: {kind: call}, condition: s}\n---\ntitle: Cost\n\
         correlation: {type: value_sum, rules: [a], timespan: 1h, condition: {field: cost, gte: 50, times_usual: 3}}",
    );
    let mut detector = Detector::new(rules, DetectorOptions::default());
    let mut effects = Vec::new();
    let ms = |minutes: u64| crate::support::NOW_MS + minutes * 60_000;
    let ordinary = (0..10).map(|day| (day * 1_440, day * 1_440, 4));
    let batch = [55, 56].map(|minute| (9 * 1_440 + minute, 9 * 1_440 + 70, 30));
    for (sequence, (minute, received_minute, cost)) in (0..).zip(ordinary.chain(batch)) {
        let event = plain_event(sequence, ms(minute), json!({"kind": "call", "cost": cost}));
        let received_ms = ms(received_minute);
        detector.step(received_ms, Input::Tick, &mut effects);
        detector.step(received_ms, Input::Event(events::Event { received_ms, ..event }), &mut effects);
    }
    detector.step(ms(9 * 1_440 + 72), Input::Tick, &mut effects);
    let titles = effects
        .iter()
        .filter_map(|effect| if let Effect::Alert(alert) = effect { Some(&*alert.rule.title) } else { None });
    assert_eq!(titles.collect::<Vec<_>>(), ["Cost: 60, usually at most 4"]);
}

/// Returns the texts of the alerts about lost coverage. Each event comes with its times of happening and of receipt.
fn coverage_warnings(correlation: &str, events: impl IntoIterator<Item = (u64, u64, Value)>) -> Vec<String> {
    let rules = load_rules(&format!(
        "title: a\nname: a\nlogsource: {{}}\ndetection: {{s: {{kind: call}}, condition: s}}\n---\n\
         title: c\ncorrelation: {{rules: [a], timespan: 1h, {correlation}}}\n"
    ));
    let mut detector = Detector::new(rules, DetectorOptions::default());
    let mut effects = Vec::new();
    let ms = |seconds: u64| crate::support::NOW_MS + seconds * 1_000;
    for (sequence, (time_s, received_s, mut fields)) in (0..).zip(events) {
        fields["kind"] = json!("call");
        let event = events::Event { received_ms: ms(received_s), ..plain_event(sequence, ms(time_s), fields) };
        detector.step(ms(received_s), Input::Event(event), &mut effects);
        detector.step(ms(received_s), Input::Tick, &mut effects);
    }
    detector.finish(ms(100_000), &mut effects);
    let text = |effect: &Effect| match effect {
        Effect::Alert(alert) if &*alert.rule.id == COVERAGE_DEGRADED => Some(alert.events[0].text.clone()),
        _ => None,
    };
    effects.iter().filter_map(text).collect()
}

#[test]
fn baseline_correlation_warns_of_late_event_in_closed_window() {
    let correlation = "type: event_count, condition: {gte: 10, times_usual: 3}";
    let with_late_event = |late_s| {
        [(0, 0), (4_000, 4_000), (4_500, 4_500), (late_s, 4_510)]
            .map(|(time_s, received_s)| (time_s, received_s, json!({})))
    };
    assert_eq!(
        coverage_warnings(correlation, with_late_event(100)),
        ["\"c\" may miss something: 1 late entries not evaluated"]
    );
    assert_eq!(coverage_warnings(correlation, with_late_event(4_100)), [""; 0], "the open window counts it");
    assert_eq!(coverage_warnings(correlation, with_late_event(3_000)), [""; 0], "the open window begins with it");
}

#[test]
fn overlap_correlation_warns_when_eviction_may_hide_an_alert() {
    let call = |start_s: u64, end_s| (end_s, end_s, json!({"start": crate::support::NOW_MS + start_s * 1_000}));
    let calls =
        |last_start_s| (0..300).map(move |index| call(index * 10, index * 10 + 5)).chain([call(last_start_s, 3_100)]);
    let overlap = "type: overlap, condition: {field: start, gte: 3}";
    assert_eq!(coverage_warnings(overlap, calls(0)), ["\"c\" may miss something: 1 window entries evicted"]);
    assert_eq!(coverage_warnings(overlap, calls(2_000)), [""; 0]);
}

proptest! {
    #[test]
    fn overlap_correlation_agrees_with_naive_per_second_count(calls in prop::collection::vec((1..100_u64, 1..30_u64), 1..12)) {
        let calls: Vec<(u64, u64)> = calls.iter().map(|(start, length)| (*start, start + length)).collect();
        let running = |second: u64| calls.iter().filter(|(start, end)| (*start..*end).contains(&second)).count();
        prop_assert_eq!(overlap_alerts(&calls).len(), usize::from((0..130).any(|second| running(second) >= 3)));
    }
}
