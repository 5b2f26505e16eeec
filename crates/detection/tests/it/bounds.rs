//! The detector's state is bounded in entries and in bytes, and it reports every loss that a bound causes.
#![allow(clippy::unwrap_used, reason = "a test that cannot go on has failed")]

use crate::support;

use detection::engine::{COVERAGE_DEGRADED, Detector, DetectorOptions, Effect, Input, ReprocessSpan};
use detection::report::BacktestRun;
use detection::rules::{RuleSet, load_dir};
use events::{Event, EventOwner, Position, RawEvent, SourceKind};
use serde_json::json;
use std::collections::BTreeSet;
use support::{NOW_MS, audit_event, plain_event};

const START_MS: u64 = NOW_MS - 10_000_000;

fn rules_with(correlations: &[&str]) -> RuleSet {
    let mut text = String::new();
    for name in ["a", "b"] {
        text += &format!(
            "title: {name}\nname: {name}\nlogsource: {{}}\ndetection: {{s: {{kind: {name}}}, condition: s}}\n---\n"
        );
    }
    for (index, correlation) in correlations.iter().enumerate() {
        text += &format!("title: x{index}\nname: x{index}\ncorrelation: {{{correlation}}}\n---\n");
    }
    crate::support::load_rules(&text)
}

fn event(sequence: u64, time_ms: u64, kind: &str, user: &str) -> Event {
    plain_event(sequence, START_MS + time_ms, json!({"kind": kind, "user": user}))
}

fn process_events(detector: &mut Detector, events: impl IntoIterator<Item = Event>) -> Vec<Effect> {
    let mut effects = Vec::new();
    for event in events {
        detector.step(NOW_MS, Input::Event(event), &mut effects);
    }
    effects
}

fn has_coverage_alert(effects: &[Effect]) -> bool {
    effects.iter().any(|effect| matches!(effect, Effect::Alert(alert) if &*alert.rule.id == COVERAGE_DEGRADED))
}

#[test]
fn events_with_equal_timestamps_count_towards_buffer_limit() {
    let rules = rules_with(&["type: event_count, rules: a, timespan: 60s, condition: {gte: 100000}"]);
    let mut detector = Detector::new(rules, DetectorOptions::default());
    let effects = process_events(&mut detector, (0..66_000).map(|n| event(n, 0, "a", "ann")));
    assert_eq!(detector.counts().finalised_early, 66_000 - 65_537, "these arrived after their timestamp was finalised");
    assert!(has_coverage_alert(&effects));
}

#[test]
fn large_count_correlation_stays_exact_for_in_order_events() {
    let rules = rules_with(&["type: event_count, rules: a, timespan: 60s, condition: {gte: 70000}"]);
    let mut detector = Detector::new(rules, DetectorOptions::default());
    assert_eq!(process_events(&mut detector, (0..69_999).map(|n| event(n, n / 10, "a", "ann"))), []);
    let effects = process_events(&mut detector, [event(69_999, 7_000, "a", "ann")]);
    assert!(matches!(&effects[..], [Effect::Alert(alert)] if alert.events.len() == 70_000));
    assert!(has_coverage_alert(&process_events(&mut detector, [event(70_000, 1, "a", "ann")])));
}

#[test]
fn high_rate_of_read_events_keeps_detector_state_small() {
    let (pack, _) = load_dir(&support::pack_path());
    let mut detector = Detector::new(pack, DetectorOptions::default());
    let mut effects = Vec::new();
    let mut rows = BTreeSet::new();
    // 11,000 reads a second, of which each thousandth is five seconds late.
    for n in 0..80_000 {
        let after_ms = 5_000 + n / 11;
        let late_ms = if n % 1_000 == 999 { 5_000 } else { 0 };
        let body = json!({"action": "record.view", "outcome": "success", "tenant": "acme", "user": "router",
            "user_type": "Service", "resource": format!("tenants/acme/tables/routes/records/{}", n % 50)});
        detector.step(NOW_MS, Input::Event(audit_event(n, after_ms - late_ms, body)), &mut effects);
        if n % 10_000 == 0 {
            for (key, row) in detector.take_changed_rows() {
                let _ = if row.is_some() { rows.insert(key) } else { rows.remove(&key) };
            }
            assert!(rows.len() < 10_000, "{} rows after {n} reads", rows.len());
        }
    }
    assert_eq!((effects, detector.take_reprocess_spans()), (Vec::new(), Vec::new()));
}

#[test]
fn distinct_value_count_includes_late_events_after_compaction() {
    let rules = rules_with(&["type: value_count, rules: a, timespan: 2s, condition: {field: user, gte: 4}"]);
    // `u0` pauses for longer than the timespan, so that only the second of the late events makes four.
    let user = |n: u64| format!("u{}", if (5_000..9_000).contains(&n) { 1 + n % 2 } else { n % 3 });
    let mut detector = Detector::new(rules, DetectorOptions::default());
    assert_eq!(process_events(&mut detector, (0..20_000).map(|n| event(n, n, "a", &user(n)))), []);
    assert!(detector.take_changed_rows().len() < 5_000);
    let effects =
        process_events(&mut detector, [event(20_000, 6_999, "a", "late"), event(20_001, 12_000, "a", "late")]);
    assert!(matches!(&effects[..], [Effect::Alert(alert)] if alert.last_ms == START_MS + 12_000), "{effects:?}");
}

#[test]
fn frequent_matches_of_negated_rule_cause_no_eviction() {
    let rules = rules_with(&["type: temporal, rules: [a, b], group-by: user, timespan: 10s, condition: a and not b"]);
    let kind = |n: u64| if n.is_multiple_of(7_000) { "a" } else { "b" };
    let events = (0..15_000).map(|n| event(n, n, kind(n), "ann")).chain([event(15_000, 25_001, "a", "ann")]);
    let result = support::run_detector(&mut Detector::new(rules, DetectorOptions::default()), events);
    assert_eq!(Vec::from_iter(result.alerts.values().map(|alert| alert.first_ms)), [START_MS + 25_001]);
}

#[test]
fn detector_drops_idle_streams_after_30_days() {
    let mut detector = Detector::new(rules_with(&[]), DetectorOptions::default());
    let mut effects = Vec::new();
    process_events(
        &mut detector,
        (0..100).map(|n| plain_event(n, NOW_MS, json!({"device.hostname": format!("pod-{n}")}))),
    );
    detector.take_changed_rows();
    let mut deleted_after = |days: u64| {
        detector.step(NOW_MS + days * 86_400_000, Input::Tick, &mut effects);
        detector.take_changed_rows().iter().filter(|(_, row)| row.is_none()).count()
    };
    assert_eq!([deleted_after(29), deleted_after(31)], [0, 100]);
    assert_eq!(effects, []);
}

#[test]
fn backtest_of_ordered_events_is_exact_despite_small_state_limits() {
    let rules = rules_with(&["type: event_count, rules: a, group-by: user, timespan: 5m, condition: {gte: 3}"]);
    let alerts = |minutes: &[u64]| {
        let mut run = BacktestRun::with_options(
            &rules,
            DetectorOptions { keys_max: 100, entries_max: 200, ..DetectorOptions::default() },
        );
        for (sequence, minute) in (0..).zip(minutes) {
            let line = json!({"kind": "a", "user": format!("u{}", minute / 3), "time": NOW_MS + minute * 60_000});
            let position = Some(Position { stream: "file".into(), sequence });
            let bytes = line.to_string().into();
            run.process(
                &RawEvent { source: SourceKind::Ndjson, received_ms: 2 * NOW_MS, position, bytes },
                EventOwner::FromEvent,
            );
        }
        Vec::from_iter(run.finish().alerts.into_iter().map(|(rule, forecast)| (rule, forecast.alerts)))
    };
    let mut minutes = Vec::from_iter(0..3_000);
    assert_eq!(alerts(&minutes), [("x0".into(), 1_000)]);
    minutes.push(0);
    assert_eq!(alerts(&minutes), [(COVERAGE_DEGRADED.into(), 1), ("x0".into(), 1_000)]);
}

#[test]
fn late_event_reprocessing_runs_only_rules_that_feed_the_correlation() {
    let (pack, _) = load_dir(&support::pack_path());
    let (group, events) = Default::default();
    let span =
        ReprocessSpan { rule: "api_account_guessed".into(), group, from_ms: 0, to_ms: 0, events, is_isolated: false };
    let needed = span.needed_rules(&pack).into_iter().map(|rule| &*pack.rules()[rule].header.reference.id);
    assert_eq!(Vec::from_iter(needed), ["api_login_failed", "api_login_succeeded"]);
}

#[test]
fn eviction_caused_by_late_events_raises_coverage_alert() {
    let rules = rules_with(&["type: temporal, rules: [a, b], group-by: user, timespan: 60s, condition: a and not b"]);
    let mut detector =
        Detector::new(rules, DetectorOptions { allowed_lateness_ms: 30_000, ..DetectorOptions::default() });
    let in_time = [event(0, 100_000, "a", "ann"), event(1, 150_000, "a", "bob"), event(2, 150_001, "a", "ann")];
    let mut effects = process_events(&mut detector, in_time);
    assert!(effects.is_empty());
    effects = process_events(&mut detector, (0..5_000).map(|n| event(3 + n, 101_000 + n, "a", "ann")));
    assert!(detector.counts().entries_lost > 800, "{:?}", detector.counts());
    assert!(has_coverage_alert(&effects));
}

#[test]
fn detector_evicts_group_keys_at_memory_limit() {
    let rules = rules_with(&["type: event_count, rules: a, group-by: user, timespan: 60s, condition: {gte: 3}"]);
    let mut detector = Detector::new(rules, DetectorOptions { bytes_max: 200_000, ..DetectorOptions::default() });
    let effects =
        process_events(&mut detector, (0..1_000).map(|n| event(n, n, "a", &format!("{n}{}", "x".repeat(200)))));
    let counts = detector.counts();
    assert!(counts.keys < 150 && counts.keys_evicted > 850, "{counts:?}");
    assert!(has_coverage_alert(&effects));
    // Dropped entries free their bytes: a few keys that recur for long never cause an eviction.
    let mut detector =
        Detector::new(detector.rules().clone(), DetectorOptions { bytes_max: 200_000, ..DetectorOptions::default() });
    process_events(&mut detector, (0..10_000).map(|n| event(n, n * 900, "a", &format!("u{}", n % 7))));
    assert_eq!(detector.counts().keys_evicted, 0);
}

#[test]
fn long_correlation_values_are_truncated_but_stay_distinct() {
    let rules = rules_with(&[
        "type: event_count, rules: a, group-by: user, timespan: 60s, condition: {gte: 2}",
        "type: value_count, rules: b, timespan: 60s, condition: {field: user, gte: 2}",
    ]);
    let long = "\u{e9}".repeat(50_000);
    let users = [&long, &format!("{long}1"), &format!("{long}2"), &format!("{long}1")];
    let mut detector = Detector::new(rules, DetectorOptions::default());
    let a_events = users.iter().zip(0..).map(|(user, n)| event(n, n, "a", user));
    let b_events = users[..2].iter().zip(4..).map(|(user, n)| event(n, n, "b", user));
    let effects = process_events(&mut detector, a_events.chain(b_events));
    let alerts = effects.iter().map(|effect| if let Effect::Alert(alert) = effect { alert } else { panic!() });
    let alerts: Vec<_> = alerts.collect();
    assert_eq!(alerts.iter().map(|alert| alert.events.len()).collect::<Vec<_>>(), [2, 2]);
    let user = &alerts[0].group_key["user"];
    assert!(user.len() <= 256 && user.starts_with("\u{e9}\u{e9}\u{e9}"));
    assert!(detector.take_changed_rows().iter().all(|(_, row)| row.as_ref().is_none_or(|row| row.len() < 2_000)));
}

#[test]
fn persisted_state_of_nested_correlations_stays_small() {
    let rules = rules_with(&[
        "type: event_count, rules: a, group-by: user, timespan: 60s, condition: {gte: 1000}",
        "type: event_count, rules: x0, group-by: user, timespan: 60s, condition: {gte: 2}, generate: true",
    ]);
    let mut detector = Detector::new(rules, DetectorOptions::default());
    let text = "x".repeat(256);
    let events = (0..1_100).map(|n| {
        let mut event = event(n, n, "a", "ann");
        event.fields.insert("message".into(), text.clone().into());
        event
    });
    let effects = process_events(&mut detector, events);
    let sizes: BTreeSet<usize> = effects
        .iter()
        .filter_map(|effect| if let Effect::Alert(alert) = effect { Some(alert.events.len()) } else { None })
        .collect();
    assert_eq!(sizes, BTreeSet::from([101, 1_000]), "x0 lists 1,000 events; x1 lists 100 and 1 of its two windows");
    let largest = detector.take_changed_rows().iter().filter_map(|(_, row)| Some(row.as_ref()?.len())).max();
    assert!(largest.unwrap() < 64 * 1024, "{largest:?} bytes");
}
