//! Late events, clocks that are ahead, and budgets: each loss is reported.
#![allow(clippy::unwrap_used, reason = "a test that cannot go on has failed")]

use crate::support;

use detection::engine::{COVERAGE_DEGRADED, Detector, DetectorOptions, Effect, Input, ReprocessSpan, reprocess_span};
use detection::rules::{RuleSet, load_texts};
use detection::{Alert, AlertId};
use events::Event;
use proptest::prelude::*;
use serde_json::json;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use support::{NOW_MS, plain_event, run_detector};

fn rules_with(correlation: &str) -> RuleSet {
    let mut text = String::new();
    for name in ["a", "b"] {
        text += &format!(
            "title: {name}\nname: {name}\nlogsource: {{}}\ndetection: {{s: {{kind: {name}}}, condition: s}}\n---\n"
        );
    }
    text +=
        &format!("title: x\nname: x\ncorrelation: {{rules: [a, b], group-by: user, timespan: 60s, {correlation}}}\n");
    crate::support::load_rules(&text)
}

fn event(sequence: u64, second: u64, kind: &str, user: &str) -> Event {
    plain_event(sequence, NOW_MS - 10_000_000 + second * 1_000, json!({"kind": kind, "user": user}))
}

fn options() -> DetectorOptions {
    DetectorOptions { allowed_lateness_ms: 30_000, ..DetectorOptions::default() }
}

fn process_events(detector: &mut Detector, events: &[Event]) -> (Vec<Arc<Alert>>, Vec<ReprocessSpan>) {
    let mut effects = Vec::new();
    for event in events {
        detector.step(NOW_MS, Input::Event(event.clone()), &mut effects);
    }
    (raised_alerts(effects), detector.take_reprocess_spans())
}

fn raised_alerts(effects: Vec<Effect>) -> Vec<Arc<Alert>> {
    let alert = |effect| if let Effect::Alert(alert) = effect { Some(alert) } else { None };
    effects.into_iter().filter_map(alert).collect()
}

const COUNT_OF_THREE: &str = "type: event_count, condition: {gte: 3}";

#[test]
fn late_event_is_correlated_directly_while_window_is_open() {
    // The group has been observed for longer than the timespan, and no window after the late event is finalised.
    let mut detector = Detector::new(rules_with(COUNT_OF_THREE), options());
    let events =
        [(0, 0, "a", "ann"), (1, 75, "a", "ann"), (2, 76, "a", "ann"), (3, 100, "a", "bob"), (4, 60, "b", "ann")];
    let (alerts, spans) =
        process_events(&mut detector, &events.map(|(n, second, kind, user)| event(n, second, kind, user)));
    assert_eq!((alerts.len(), spans.len(), detector.counts().late), (1, 0, 1));
    assert!(alerts[0].late);
}

#[test]
fn event_too_late_for_live_correlation_is_reprocessed() {
    for (correlation, expected) in [
        (COUNT_OF_THREE, 1),
        ("type: event_count, condition: {eq: 3}", 1),
        ("type: temporal_ordered", 1),
        ("type: temporal, condition: b and not a", 0),
    ] {
        let rules = rules_with(correlation);
        let events =
            [(0, 10, "a", "ann"), (1, 12, "a", "ann"), (2, 120, "a", "ann"), (3, 300, "a", "bob"), (4, 11, "b", "ann")]
                .map(|(n, second, kind, user)| event(n, second, kind, user));
        let mut detector = Detector::new(rules.clone(), options());
        let mut reported: Vec<Arc<Alert>> = Vec::new();
        for (index, event) in events.iter().enumerate() {
            reported
                .extend(process_events(&mut detector, std::slice::from_ref(event)).0.into_iter().filter(|_| index < 4));
            detector.step(NOW_MS + 6_000 * index as u64, Input::Tick, &mut Vec::new());
            if index == 4 {
                break;
            }
        }
        // The reprocessing request went with the last step's alerts; a copy of the late event triggers it again.
        let (_, spans) =
            process_events(&mut detector, &[Event { id: events::EventId::from_bytes([9; 16]), ..events[4].clone() }]);
        assert_eq!(spans.len(), 1, "{correlation}");
        let span = ReprocessSpan { events: BTreeSet::from([events[4].id]), ..spans[0].clone() };
        assert_eq!((&*span.rule, span.group["user"].as_str()), ("x", "ann"));
        let stored: Vec<Event> =
            events.iter().filter(|event| (span.from_ms..=span.to_ms).contains(&event.time_ms)).cloned().collect();
        let late = raised_alerts(reprocess_span(&rules, &options(), &span, &stored));
        assert_eq!(late.len(), expected, "{correlation}: {late:?}");
        assert!(late.iter().all(|alert| alert.late && alert.group_key["user"] == "ann"));
        let on_time = run_detector(
            &mut Detector::new(rules, DetectorOptions { allowed_lateness_ms: 1_000_000, ..options() }),
            events,
        );
        assert!(
            late.iter().all(|alert| on_time.alerts.contains_key(&alert.id)),
            "{correlation}: same alerts as with timely delivery"
        );
    }
}

#[test]
fn reprocessing_raises_only_alerts_affected_by_late_event() {
    let mut text = "title: a\nname: a\nlogsource: {}\ndetection: {s: {kind: a}, condition: s}\n".to_owned();
    for (name, input, group) in
        [("x", "a", "user"), ("other", "a", "user"), ("above", "x", "user"), ("host", "a", "host")]
    {
        text += &format!(
            "---\ntitle: {name}\nname: {name}\ncorrelation: {{type: event_count, rules: [{input}], generate: true, \
             group-by: {group}, timespan: 60s, condition: {{gte: {}}}}}\n",
            if input == "a" { 2 } else { 1 }
        );
    }
    let (rules, errors) = load_texts(vec![("o.yml".into(), text)]);
    assert!(errors.is_empty(), "{errors:?}");
    let event = |n: u64, user: &str| {
        let mut event = event(n, 10 + n, "a", user);
        event.fields.insert("host".into(), "h".into());
        event
    };
    let stored = [event(0, "ann"), event(1, "ann"), event(2, "bob"), event(3, "bob")];
    let events = BTreeSet::from([stored[1].id, stored[3].id]);
    let group = BTreeMap::from([("user".to_owned(), "ann".to_owned())]);
    let from_ms = stored[0].time_ms - 60_000;
    let to_ms = stored[3].time_ms + 60_000;
    let span = ReprocessSpan { rule: "x".into(), group, from_ms, to_ms, events, is_isolated: false };
    let late = raised_alerts(reprocess_span(&rules, &options(), &span, &stored));
    let reported: BTreeSet<(&str, &str)> =
        late.iter().map(|alert| (&*alert.rule.id, alert.group_key["user"].as_str())).collect();
    assert_eq!(reported, [("above", "ann"), ("above", "bob"), ("x", "ann")].into());
}

#[test]
fn future_event_timestamps_are_clamped() {
    let mut detector = Detector::new(rules_with(COUNT_OF_THREE), options());
    let ahead = |n: u64| plain_event(n, NOW_MS + 3_600_000, json!({"kind": "a", "user": "ann"}));
    let (alerts, _) = process_events(&mut detector, &[ahead(0), ahead(1), ahead(2)]);
    assert_eq!(detector.counts().clamped, 3);
    assert!(alerts.len() == 1 && alerts[0].clamped && alerts[0].last_ms <= NOW_MS);
}

/// Returns `event` from a host, received the given number of seconds after the start of the test.
fn host_event(host: &str, received_s: u64, (sequence, second, kind, user): (u64, u64, &str, &str)) -> Event {
    let mut event = event(sequence, second, kind, user);
    event.fields.insert("device.hostname".into(), host.into());
    Event { received_ms: NOW_MS - 10_000_000 + received_s * 1_000, ..event }
}

/// Processes events with a reader that keeps up. Returns the effects and the spans to reprocess.
fn process_live(detector: &mut Detector, events: &[Event]) -> (Vec<Effect>, Vec<ReprocessSpan>) {
    let mut effects = Vec::new();
    for event in events {
        detector.step(event.received_ms, Input::Tick, &mut effects);
        detector.step(event.received_ms, Input::Event(event.clone()), &mut effects);
    }
    (effects, detector.take_reprocess_spans())
}

#[test]
fn timestamp_clamping_depends_on_receipt_time_not_processing_time() {
    let ahead = host_event("h", 0, (0, 70, "a", "ann"));
    for read_s in [0, 20, 600] {
        let mut detector = Detector::new(rules_with(COUNT_OF_THREE), options());
        detector.step(ahead.received_ms + read_s * 1_000, Input::Event(ahead.clone()), &mut Vec::new());
        assert_eq!(detector.counts().clamped, 1, "read {read_s} s after it was received");
    }
    // Reprocessing dates the event in the same way.
    assert_eq!(options().effective_time_ms(ahead.time_ms, ahead.received_ms), ahead.received_ms);
}

#[test]
fn detector_with_backlog_does_not_close_windows_early() {
    for (correlation, expected) in [(COUNT_OF_THREE, 1), ("type: temporal, condition: a and not b", 0)] {
        let mut detector = Detector::new(rules_with(correlation), options());
        let mut effects = Vec::new();
        let first = host_event("h", 0, (0, 0, "a", "ann"));
        detector.step(first.received_ms, Input::Event(first.clone()), &mut effects);
        // After an outage the clock is hours ahead of the events being read.
        for event in [host_event("h", 5, (1, 5, "b", "ann")), host_event("h", 20, (2, 20, "a", "ann"))] {
            detector.step(event.received_ms, Input::Tick, &mut effects);
            detector.step(NOW_MS, Input::Event(event), &mut effects);
        }
        assert_eq!(
            (raised_alerts(effects).len(), detector.take_reprocess_spans().len()),
            (expected, 0),
            "{correlation}"
        );
    }
}

#[test]
fn late_event_is_correlated_after_its_correlation_state_expired() {
    // Two of three events arrive, then the forwarder is offline for seven minutes, then the third arrives, which
    // happened one second after the second.
    let events = [host_event("h", 0, (0, 0, "a", "ann")), host_event("h", 1, (1, 1, "a", "ann"))];
    let third = host_event("h", 420, (2, 2, "a", "ann"));
    let mut detector = Detector::new(rules_with(COUNT_OF_THREE), options());
    let (effects, spans) = process_live(&mut detector, &events);
    assert!(effects.is_empty() && spans.is_empty());
    for second in 0..400 {
        detector.step(events[0].received_ms + second * 1_000, Input::Tick, &mut Vec::new());
    }
    assert_eq!(detector.counts().keys, 0, "the idle key has expired");
    // The same holds after a failover.
    let rows = detector.take_changed_rows().into_iter().filter_map(|(key, row)| Some((key, row?)));
    let mut detector = Detector::restore(rules_with(COUNT_OF_THREE), options(), rows).unwrap().0;
    let (_, spans) = process_live(&mut detector, std::slice::from_ref(&third));
    assert_eq!(spans.len(), 1);
    let stored = [&events[..], &[third]].concat();
    let late = raised_alerts(reprocess_span(&rules_with(COUNT_OF_THREE), &options(), &spans[0], &stored));
    assert_eq!((late.len(), late[0].events.len()), (1, 3));
}

#[test]
fn events_are_correlated_across_hosts_with_different_delays() {
    let mut detector = Detector::new(rules_with("type: temporal"), options());
    // The relay of host b is two minutes behind, and the detector has learned this delay.
    let events = [
        host_event("b", 120, (0, 0, "a", "bob")),
        host_event("a", 121, (1, 121, "a", "ann")),
        host_event("b", 140, (2, 20, "a", "bob")),
        host_event("a", 160, (3, 160, "a", "eve")),
        host_event("b", 165, (4, 45, "a", "bob")),
        host_event("a", 190, (5, 190, "a", "eve")),
        host_event("b", 194, (6, 74, "a", "bob")),
        host_event("b", 219, (9, 99, "a", "bob")),
        host_event("a", 220, (7, 220, "a", "eve")),
        host_event("b", 243, (8, 123, "b", "ann")),
    ];
    let (effects, spans) = process_live(&mut detector, &events);
    let reported = raised_alerts(effects);
    assert_eq!((reported.len(), spans.len(), detector.counts().late), (1, 0, 0), "{reported:?}");
    assert_eq!(reported[0].group_key["user"], "ann");
}

#[test]
fn late_event_from_new_host_is_correlated_by_reprocessing() {
    for correlation in ["type: temporal", "type: event_count, condition: {gte: 2}"] {
        let rules = rules_with(correlation);
        let mut detector = Detector::new(rules.clone(), options());
        // Host b is new, so no window waited for its events.
        let events = [
            host_event("a", 0, (0, 0, "a", "ann")),
            host_event("a", 40, (1, 40, "b", "bob")),
            host_event("a", 45, (2, 45, "a", "ann")),
            host_event("b", 46, (3, 5, "b", "ann")),
        ];
        let (_, spans) = process_live(&mut detector, &events);
        assert_eq!(spans.len(), 1, "{correlation}");
        let late = raised_alerts(reprocess_span(&rules, &options(), &spans[0], &events));
        assert_eq!(late.iter().filter(|alert| alert.events.len() == 2).count(), 1, "{correlation}: {late:?}");
    }
}

#[test]
fn reprocessing_replayed_log_raises_no_duplicate_alert() {
    let rules = rules_with(COUNT_OF_THREE);
    let mut detector = Detector::new(rules.clone(), options());
    let mut events =
        vec![host_event("live", 5_000, (0, 5_000, "a", "ann")), host_event("live", 5_060, (1, 5_060, "a", "ann"))];
    events.extend((0..6).map(|n| host_event("old", 5_061 + n, (2 + n, n * 20, "a", "ann"))));
    let (effects, spans) = process_live(&mut detector, &events);
    let reported = raised_alerts(effects);
    assert_eq!(reported.len(), 1);
    for span in spans {
        let is_within = |event: &&Event| (span.from_ms..=span.to_ms).contains(&event.time_ms);
        let stored: Vec<Event> = events.iter().filter(is_within).cloned().collect();
        assert!(reprocess_span(&rules, &options(), &span, &stored).is_empty(), "its alerts were already raised");
    }
}

#[test]
fn stalled_or_lagging_stream_does_not_block_other_streams() {
    for (is_stalled, expected_warnings) in [(true, 1), (false, 0)] {
        let mut detector = Detector::new(rules_with("type: event_count, condition: {lt: 3}"), options());
        let mut effects = Vec::new();
        let faulty_time_ms = |second: u64| if is_stalled { 1_000 } else { 1_000 + second * 1_000 };
        for second in 0..400_u64 {
            let mut faulty = host_event("dead", second, (1_000 + second, 0, "c", "ann"));
            faulty.time_ms = faulty_time_ms(second);
            if second == 0 {
                faulty.fields.insert("kind".into(), "a".into());
            }
            let live = host_event("live", second, (second, second, if second == 10 { "a" } else { "c" }, "ann"));
            for event in [faulty, live] {
                detector.step(event.received_ms, Input::Tick, &mut effects);
                detector.step(event.received_ms, Input::Event(event), &mut effects);
            }
        }
        let alerts = raised_alerts(effects);
        let count_alerts = |rule: &str| alerts.iter().filter(|alert| &*alert.rule.id == rule).count();
        assert_eq!(
            (count_alerts("x"), count_alerts(COVERAGE_DEGRADED)),
            (2, expected_warnings),
            "{is_stalled}: {alerts:?}"
        );
        assert_eq!(detector.counts().stalled, expected_warnings as u64);
        assert!(detector.counts().lagging >= 399);
    }
}

#[test]
fn correlation_windows_still_close_after_stream_is_evicted() {
    let mut detector = Detector::new(rules_with("type: event_count, condition: {lt: 3}"), options());
    let mut effects = Vec::new();
    detector.step(0, Input::Event(host_event("first", 0, (0, 0, "a", "ann"))), &mut effects);
    for n in 0..20_000 {
        let event = host_event(&format!("h{n}"), 1, (n + 1, 1, "c", "bob"));
        detector.step(event.received_ms, Input::Event(event), &mut effects);
    }
    for second in 0..400 {
        detector.step(NOW_MS - 10_000_000 + second * 1_000, Input::Tick, &mut effects);
    }
    let alerts = raised_alerts(effects);
    assert_eq!(alerts.iter().filter(|alert| &*alert.rule.id == "x").count(), 1, "{alerts:?}");
    assert!(detector.counts().evicted_early > 0 && detector.counts().keys == 0);
}

#[test]
fn late_event_that_extends_burst_replaces_earlier_alert() {
    let rules = rules_with(COUNT_OF_THREE);
    let mut detector = Detector::new(rules.clone(), options());
    let events = [
        host_event("h", 100, (0, 100, "a", "ann")),
        host_event("h", 110, (1, 110, "a", "ann")),
        host_event("h", 120, (2, 120, "a", "ann")),
        host_event("h", 300, (3, 300, "a", "bob")),
    ];
    let (effects, _) = process_live(&mut detector, &events);
    let earlier_alert = raised_alerts(effects).remove(0);
    let late = host_event("h", 301, (4, 90, "b", "ann"));
    let (_, spans) = process_live(&mut detector, std::slice::from_ref(&late));
    let stored = [&events[..3], &[late]].concat();
    let effects = reprocess_span(&rules, &options(), &spans[0], &stored);
    let [Effect::Alert(alert), Effect::Superseded { old, by: replacement }] = effects.as_slice() else {
        panic!("{effects:?}")
    };
    assert_eq!((alert.late, alert.events.len(), *old, *replacement), (true, 3, earlier_alert.id, alert.id));
}

#[test]
fn late_negated_event_withdraws_alert() {
    let rules = rules_with("type: temporal, condition: a and not b");
    let mut detector = Detector::new(rules.clone(), options());
    let events = [host_event("h", 0, (0, 0, "a", "ann")), host_event("h", 200, (1, 200, "a", "bob"))];
    let (effects, _) = process_live(&mut detector, &events);
    let mut effects = effects;
    detector.step(events[1].received_ms + 6_000, Input::Tick, &mut effects);
    let earlier_alert = raised_alerts(effects).remove(0);
    let late = host_event("h", 210, (2, 10, "b", "ann"));
    let (_, spans) = process_live(&mut detector, std::slice::from_ref(&late));
    let effects = reprocess_span(&rules, &options(), &spans[0], &[events[0].clone(), late]);
    assert_eq!(effects, [Effect::Superseded { old: earlier_alert.id, by: earlier_alert.id }]);
}

#[test]
fn state_evictions_raise_coverage_alert_immediately_then_hourly() {
    let mut detector = Detector::new(rules_with(COUNT_OF_THREE), DetectorOptions { entries_max: 20, ..options() });
    let mut effects = Vec::new();
    for n in 0..200 {
        detector.step(NOW_MS, Input::Event(event(n, n / 10, "a", &format!("u{n}"))), &mut effects);
    }
    let warnings = |effects: &[Effect]| -> Vec<String> {
        effects
            .iter()
            .filter_map(|effect| match effect {
                Effect::Alert(alert) if &*alert.rule.id == COVERAGE_DEGRADED => Some(alert.events[0].text.clone()),
                _ => None,
            })
            .collect()
    };
    let first = detector.counts();
    assert!(first.keys_evicted > 100 && first.keys <= 20);
    assert_eq!(warnings(&effects).len(), 1);
    for minute in 0..180 {
        detector.step(NOW_MS + minute * 60_000, Input::Tick, &mut effects);
    }
    let warnings = warnings(&effects);
    assert_eq!(warnings.len(), 2, "{warnings:?}");
    assert!(warnings[0].contains("5 group keys") && warnings[1].contains("group keys"), "{warnings:?}");
}

#[test]
fn exceeding_deduplication_id_limit_raises_coverage_alert() {
    let mut detector = Detector::new(rules_with(COUNT_OF_THREE), DetectorOptions { dedup_ids_max: 4, ..options() });
    let mut effects = Vec::new();
    for n in 0..10 {
        let event =
            plain_event(n, NOW_MS - 1_000_000 + n, json!({"kind": "a", "user": "ann", "metadata.uid": format!("{n}")}));
        detector.step(NOW_MS, Input::Event(event), &mut effects);
    }
    detector.step(NOW_MS + 10_000, Input::Tick, &mut effects);
    assert_eq!((detector.counts().dedup_ids, detector.counts().evicted_early), (4, 6));
    let is_coverage_alert =
        |effect: &&Effect| matches!(effect, Effect::Alert(alert) if &*alert.rule.id == COVERAGE_DEGRADED);
    assert_eq!(effects.iter().filter(is_coverage_alert).count(), 1);
}

#[test]
fn duplicate_event_older_than_watermark_is_counted_once() {
    let count_of_two = "type: event_count, condition: {gte: 2}";
    let event_with_uid = |sequence: u64, second: u64, user: &str, uid: &str| {
        let fields = json!({"kind": "a", "user": user, "metadata.uid": uid});
        plain_event(sequence, NOW_MS - 10_000_000 + second * 1_000, fields)
    };
    let mut detector = Detector::new(rules_with(count_of_two), options());
    let (alerts, spans) = process_events(
        &mut detector,
        &[event_with_uid(0, 0, "ann", "x"), event_with_uid(1, 61, "bob", "y"), event_with_uid(2, 0, "ann", "x")],
    );
    assert_eq!((alerts.len(), spans.len(), detector.counts().duplicates), (0, 0, 1));
    let (alerts, _) = process_events(&mut detector, &[event_with_uid(3, 62, "bob", "z")]);
    assert_eq!(alerts.len(), 1, "another event is counted");
}

#[test]
fn late_duplicate_raises_no_second_alert() {
    let (rules, errors) = load_texts(vec![(
        "s.yml".into(),
        "title: a\nid: a\nlogsource: {}\ndetection: {s: {kind: a}, condition: s}\n".into(),
    )]);
    assert!(errors.is_empty(), "{errors:?}");
    let mut detector = Detector::new(rules, options());
    let first = |sequence| {
        let mut event = host_event("h", 0, (sequence, 0, "a", "ann"));
        event.fields.insert("metadata.uid".into(), "u-1".into());
        event.id = events::EventId::from_bytes([sequence as u8; 16]);
        event
    };
    let (effects, _) = process_live(&mut detector, &[first(1), host_event("h", 90, (2, 90, "c", "bob")), first(3)]);
    assert_eq!((raised_alerts(effects).len(), detector.counts().duplicates), (1, 1));
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 200, ..ProptestConfig::default() })]

    #[test]
    fn reprocessing_recovers_alerts_for_arbitrarily_late_events(
        specs in proptest::collection::vec((0_u64..400, any::<bool>(), 0_u8..3, any::<u16>()), 1..30),
        kind in 0..3_usize,
    ) {
        let correlation = [COUNT_OF_THREE, "type: temporal", "type: temporal_ordered"][kind];
        let rules = rules_with(correlation);
        let mut events: Vec<(u16, Event)> = specs.iter().enumerate().map(|(n, (second, is_a, user, order))| {
            (*order, event(n as u64, *second, if *is_a { "a" } else { "b" }, &format!("u{user}")))
        }).collect();
        events.sort_by_key(|(order, _)| *order);
        let events: Vec<Event> = events.into_iter().map(|(_, event)| event).collect();
        let mut detector = Detector::new(rules.clone(), options());
        let mut reported: BTreeMap<AlertId, Arc<Alert>> = BTreeMap::new();
        for index in 0..events.len() {
            let (raised, spans) = process_events(&mut detector, &events[index..=index]);
            reported.extend(raised.into_iter().map(|alert| (alert.id, alert)));
            for span in spans {
                // The events stored so far, including late ones.
                let stored: Vec<Event> = events[..=index].iter().filter(|event| (span.from_ms..=span.to_ms).contains(&event.time_ms)).cloned().collect();
                let late = raised_alerts(reprocess_span(&rules, &options(), &span, &stored));
                reported.extend(late.into_iter().map(|alert| (alert.id, alert)));
            }
        }
        // For each alert of a reader that gets all events in order, an alert of the same group within the timespan was
        // raised.
        let mut in_order = events.clone();
        in_order.sort_by_key(|event| (event.time_ms, event.position.as_ref().unwrap().sequence));
        for alert in run_detector(&mut Detector::new(rules, options()), in_order).alerts.values() {
            let near = |other: &Alert| other.group_key == alert.group_key && other.first_ms <= alert.last_ms + 60_000 && alert.first_ms <= other.last_ms + 60_000;
            prop_assert!(reported.values().any(|other| near(other)), "{alert:?}");
        }
    }
}
