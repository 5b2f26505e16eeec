//! Compares every correlation operator with a naive evaluation of its definition, for every order of arrival.
#![allow(clippy::unwrap_used, reason = "a test that cannot go on has failed")]

use crate::support;

use detection::engine::{Detector, DetectorOptions, Effect, Input};
use detection::rules::{RuleSet, load_texts};
use events::Event;
use proptest::prelude::*;
use serde_json::json;
use std::collections::{BTreeMap, BTreeSet};
use support::{NOW_MS, plain_event, run_detector};

/// Returns the first `count` of the rules `a`, `b`, `c`, each matching the field `kind`, and a correlation of them. If
/// the condition names rules, the correlation lists only those, as it must.
fn rules_with(count: usize, correlation: &str) -> RuleSet {
    let (_, condition) = correlation.split_once("condition: ").unwrap_or_default();
    let is_expression = !condition.is_empty() && !condition.starts_with('{');
    let is_named = |name: &str| condition.split([' ', '(', ')']).any(|word| word == name);
    let names = ["a", "b", "c"].into_iter().take(count).filter(|name| !is_expression || is_named(name));
    let names: Vec<&str> = names.collect();
    let rule = |name| {
        format!("title: {name}\nname: {name}\nlogsource: {{}}\ndetection: {{s: {{kind: {name}}}, condition: s}}\n---\n")
    };
    let mut text: String = names.iter().map(rule).collect();
    let names = names.join(", ");
    text += &format!(
        "title: x\nname: x\ncorrelation: {{rules: [{names}], group-by: user, timespan: 60s, {correlation}}}\n"
    );
    let (rules, errors) = load_texts(vec![("o.yml".into(), text)]);
    assert!(errors.is_empty(), "{errors:?}");
    rules
}

/// A matching event: its time in seconds, the index of its rule, and a value.
type Observation = (u64, usize, i64);

fn event(index: usize, (second, rule, value): Observation) -> Event {
    let kind = ["a", "b", "c", "d"][rule];
    plain_event(index as u64, NOW_MS - 10_000_000 + second * 1_000, json!({"kind": kind, "user": "u", "value": value}))
}

/// Returns the seconds of the events in each alert.
fn alert_times(rules: &RuleSet, observations: &[Observation]) -> Vec<Vec<u64>> {
    let options = DetectorOptions { allowed_lateness_ms: 1_000, ..DetectorOptions::default() };
    let events = observations.iter().enumerate().map(|(index, observation)| event(index, *observation));
    let result = run_detector(&mut Detector::new(rules.clone(), options), events);
    let mut raised: Vec<Vec<u64>> = result
        .alerts
        .values()
        .map(|alert| alert.events.iter().map(|event| (event.time_ms - (NOW_MS - 10_000_000)) / 1_000).collect())
        .collect();
    raised.sort();
    raised
}

#[track_caller]
fn assert_alerts(count: usize, correlation: &str, observations: &[Observation], expected: &[&[u64]]) {
    assert_eq!(
        alert_times(&rules_with(count, correlation), observations),
        expected,
        "{correlation} on {observations:?}"
    );
}

const A: usize = 0;
const B: usize = 1;
const C: usize = 2;

#[test]
fn event_count_with_upper_bound_uses_tumbling_windows() {
    let observations: &[Observation] = &[(0, A, 1), (10, A, 2), (20, A, 3), (100, A, 4), (170, A, 5)];
    assert_alerts(1, "type: event_count, condition: {lt: 2}", observations, &[&[100], &[170]]);
    assert_alerts(1, "type: event_count, condition: {lte: 3}", observations, &[&[0, 10, 20], &[100], &[170]]);
    assert_alerts(1, "type: event_count, condition: {eq: 3}", observations, &[&[0, 10, 20]]);
    assert_alerts(1, "type: event_count, condition: {neq: 3}", observations, &[&[100], &[170]]);
    assert_alerts(1, "type: event_count, condition: {gte: 2, lt: 4}", observations, &[&[0, 10, 20]]);
    // The window includes its end.
    assert_alerts(1, "type: event_count, condition: {eq: 2}", &[(0, A, 1), (60, A, 1), (61, A, 1)], &[&[0, 60]]);
}

#[test]
fn value_count_correlation_supports_several_fields() {
    let observations: &[Observation] = &[(0, A, 1), (1, A, 1), (2, B, 1), (3, A, 2), (100, A, 7)];
    assert_alerts(2, "type: value_count, condition: {field: value, lt: 2}", observations, &[&[100]]);
    assert_alerts(2, "type: value_count, condition: {field: [kind, value], gte: 3}", observations, &[&[1, 2, 3]]);
    assert_alerts(2, "type: value_count, condition: {field: [kind, value], eq: 3}", observations, &[&[0, 1, 2, 3]]);
}

#[test]
fn sum_average_median_and_percentile_correlations_raise_expected_alerts() {
    let observations: &[Observation] = &[(0, A, 10), (5, A, 20), (10, A, 60), (80, A, 100), (200, A, 3)];
    assert_alerts(1, "type: value_sum, condition: {field: value, gte: 80}", observations, &[&[5, 10], &[80]]);
    assert_alerts(1, "type: value_sum, condition: {field: value, gt: 80}", observations, &[&[0, 5, 10], &[80]]);
    assert_alerts(1, "type: value_sum, condition: {field: value, lt: 80}", observations, &[&[200]]);
    assert_alerts(1, "type: value_avg, condition: {field: value, gt: 30}", observations, &[&[80]]);
    assert_alerts(1, "type: value_avg, condition: {field: value, lte: 30}", observations, &[&[0, 5, 10], &[200]]);
    assert_alerts(1, "type: value_median, condition: {field: value, eq: 20}", observations, &[&[0, 5, 10]]);
    assert_alerts(
        1,
        "type: value_percentile, condition: {field: value, percentile: 99, gte: 60}",
        observations,
        &[&[0, 5, 10], &[80]],
    );
    // Without a named percentile, the bound applies to each value's share: one in six is less than a fifth.
    let rare: Vec<Observation> =
        [1, 1, 1, 2, 1, 1].into_iter().zip(0..).map(|(value, second)| (second, A, value)).collect();
    assert_alerts(1, "type: value_percentile, condition: {field: value, lt: 20}", &rare, &[&[3]]);
}

#[test]
fn temporal_correlations_respect_bounds_and_rule_order() {
    let observations: &[Observation] = &[(0, A, 0), (1, B, 0), (100, B, 0), (101, A, 0), (200, C, 0)];
    assert_alerts(3, "type: temporal, condition: {gte: 2}", observations, &[&[0, 1], &[100, 101]]);
    assert_alerts(3, "type: temporal, condition: {lt: 2}", observations, &[&[200]]);
    assert_alerts(3, "type: temporal_ordered, condition: {gte: 2}", observations, &[&[0, 1]]);
    assert_alerts(3, "type: temporal_ordered, condition: {eq: 1}", observations, &[&[100, 101], &[200]]);
    assert_alerts(3, "type: temporal_ordered", &[(0, A, 0), (1, C, 0), (2, B, 0), (3, C, 0)], &[&[0, 2, 3]]);
}

#[test]
fn temporal_correlation_conditions_support_boolean_operators() {
    let observations: &[Observation] = &[(0, A, 0), (1, C, 0), (100, B, 0), (101, C, 0), (200, C, 0)];
    assert_alerts(3, "type: temporal, condition: (a or b) and c", observations, &[&[0, 1], &[100, 101]]);
    assert_alerts(
        3,
        "type: temporal_ordered, condition: (a or b) and c",
        &[(0, C, 0), (1, A, 0), (90, A, 0), (91, C, 0)],
        &[&[90, 91]],
    );
    // Without an order, a negated rule must not match within a timespan before or after.
    assert_alerts(3, "type: temporal, condition: c and not a", observations, &[&[101], &[200]]);
    assert_alerts(
        2,
        "type: temporal, condition: a and not b",
        &[(0, A, 0), (60, B, 0), (100, B, 0), (150, A, 0), (300, A, 0)],
        &[&[300]],
    );
    // With an order, a negated rule is only checked at its position.
    let observations: &[Observation] = &[(0, A, 0), (10, B, 0), (20, C, 0), (200, A, 0), (201, C, 0), (202, B, 0)];
    assert_alerts(3, "type: temporal_ordered, condition: a and not b and c", observations, &[&[200, 201]]);
    assert_alerts(
        2,
        "type: temporal_ordered, condition: a and not b",
        &[(0, B, 0), (1, A, 0), (100, A, 0), (120, B, 0)],
        &[&[1]],
    );
    assert_alerts(2, "type: temporal_ordered, condition: not a and b", &[(0, B, 0), (90, A, 0), (100, B, 0)], &[&[0]]);
    // A key without any event raises no alert, and a condition that cannot be fulfilled is refused.
    assert_alerts(2, "type: temporal, condition: not a and (b or not b)", &[(0, B, 0), (100, A, 0)], &[&[0]]);
    let text = "title: a\nname: a\nlogsource: {}\ndetection: {s: {k: 1}, condition: s}\n---\ntitle: x\ncorrelation: {type: temporal, rules: a, timespan: 1m, condition: a and not a}\n";
    assert_eq!(load_texts(vec![("n.yml".into(), text.into())]).1.len(), 1);
}

#[test]
fn closed_correlation_windows_are_input_to_nested_correlations() {
    let text = |outer_condition: &str| {
        format!(
            "title: a\nname: a\nlogsource: {{}}\ndetection: {{s: {{kind: a}}, condition: s}}\n---\n\
        title: few\nname: few\ncorrelation: {{type: event_count, rules: a, group-by: user, timespan: 60s, condition: {{lt: 3}}}}\n---\n\
        title: above\nname: above\ncorrelation: {{type: event_count, rules: few, group-by: user, timespan: 300s, condition: {outer_condition}}}\n"
        )
    };
    let observations: &[Observation] = &[(0, A, 0), (100, A, 0), (110, A, 0), (120, A, 0), (200, A, 0), (1000, A, 0)];
    for (outer_condition, expected) in [("{gte: 2}", vec![vec![0, 200]]), ("{eq: 1}", vec![vec![1000]])] {
        let (rules, errors) = load_texts(vec![("n.yml".into(), text(outer_condition))]);
        assert!(errors.is_empty(), "{errors:?}");
        assert_eq!(alert_times(&rules, observations), expected, "{outer_condition}");
    }
}

#[test]
fn nested_correlation_counts_separate_matches_that_share_events() {
    let text = "title: a\nname: a\nlogsource: {}\ndetection: {s: {kind: a}, condition: s}\n---\n\
        title: b\nname: b\nlogsource: {}\ndetection: {s: {kind: b}, condition: s}\n---\n\
        title: few\nname: few\ncorrelation: {type: event_count, rules: a, group-by: user, timespan: 60s, condition: {lt: 3}}\n---\n\
        title: lone\nname: lone\ncorrelation: {type: temporal, rules: [a, b], group-by: user, timespan: 60s, condition: a and not b}\n---\n\
        title: above\nname: above\ncorrelation: {type: event_count, rules: [few, lone], group-by: user, timespan: 300s, condition: {gte: 2}}\n";
    let (rules, errors) = load_texts(vec![("n.yml".into(), text.into())]);
    assert!(errors.is_empty(), "{errors:?}");
    assert_eq!(alert_times(&rules, &[(0, A, 0), (500, C, 0)]), [[0]]);
    assert_eq!(alert_times(&rules, &[(0, A, 0), (10, B, 0), (500, C, 0)]), Vec::<Vec<u64>>::new());
    let text = "title: a\nname: a\nlogsource: {}\ndetection: {s: {kind: a}, condition: s}\n---\n\
        title: b\nname: b\nlogsource: {}\ndetection: {s: {kind: b}, condition: s}\n---\n\
        title: two\nname: two\ncorrelation: {type: event_count, rules: [a, b], group-by: user, timespan: 60s, condition: {gte: 2}}\n---\n\
        title: both\nname: both\ncorrelation: {type: temporal, rules: [a, b], group-by: user, timespan: 60s}\n---\n\
        title: above\nname: above\ncorrelation: {type: event_count, rules: [two, both], group-by: user, timespan: 300s, condition: {gte: 2}}\n";
    let (rules, errors) = load_texts(vec![("n.yml".into(), text.into())]);
    assert!(errors.is_empty(), "{errors:?}");
    assert_eq!(alert_times(&rules, &[(0, A, 0), (10, B, 0)]), [[0, 10]]);
    // An event that matches two rules counts once.
    let text = "title: a\nname: a\nlogsource: {}\ndetection: {s: {kind: a}, condition: s}\n---\n\
        title: b\nname: b\nlogsource: {}\ndetection: {s: {user: u}, condition: s}\n---\n\
        title: two\nname: two\ncorrelation: {type: event_count, rules: [a, b], group-by: user, timespan: 60s, condition: {gte: 2}}\n";
    let (rules, errors) = load_texts(vec![("n.yml".into(), text.into())]);
    assert!(errors.is_empty(), "{errors:?}");
    assert_eq!(alert_times(&rules, &[(0, A, 0), (100, A, 0), (110, A, 0)]), [[100, 110]]);
}

#[test]
fn correlation_window_closes_after_stream_becomes_idle() {
    let rules = rules_with(2, "type: temporal, condition: a and not b");
    let mut detector = Detector::new(rules, DetectorOptions::default());
    let mut effects = Vec::new();
    let time_ms = NOW_MS - 10_000_000;
    detector.step(time_ms, Input::Event(Event { received_ms: time_ms, ..event(0, (0, A, 0)) }), &mut effects);
    for second in 0..300 {
        detector.step(time_ms + second * 1_000, Input::Tick, &mut effects);
        let is_due = second > 120;
        assert!(is_due || effects.is_empty(), "alert after {second} s, before the window and the lateness had passed");
    }
    assert_eq!(effects.len(), 1);
    assert_eq!(detector.counts().keys, 0);
}

#[test]
#[ignore = "needs HOLDFAST_TEST_DATA"]
fn correlation_examples_from_sigma_specification_raise_alerts() {
    let folder = support::test_data_path("sigma/schema/correlation");
    let base = |name: &str| {
        format!("title: {name}\nname: {name}\nlogsource: {{}}\ndetection: {{s: {{rid: {name}}}, condition: s}}\n---\n")
    };
    let mut example_count = 0;
    for file in std::fs::read_dir(folder).unwrap() {
        let path = file.unwrap().path();
        let text = std::fs::read_to_string(&path).unwrap();
        let yaml: serde_yaml_ng::Value = serde_yaml_ng::from_str(&text).unwrap();
        let names: Vec<&str> =
            yaml["correlation"]["rules"].as_sequence().unwrap().iter().map(|name| name.as_str().unwrap()).collect();
        let bases: String = names.iter().copied().map(base).collect();
        let (rules, errors) = load_texts(vec![("example.yml".into(), bases + &text)]);
        assert!(errors.is_empty(), "{}: {errors:?}", path.display());
        // Enough events for each example: of every rule, with enough users and processes, one of them rare.
        let events = (0..150_u64).map(|n| {
            let fields = json!({"rid": names[n as usize % names.len()], "ComputerName": "c", "WorkstationName": "w", "SourceIP": "ip",
                "dns.question.name": "d", "User": if path.ends_with("value_count.yml") { format!("u{n}") } else { "u".into() },
                "BytesOut": 600, "bytes_sent": 10_000, "Image": if n == 70 { "rare" } else { "usual" }});
            plain_event(n, NOW_MS - 10_000_000 + n * 1_000, fields)
        });
        let result = run_detector(&mut Detector::new(rules, DetectorOptions::default()), events);
        assert_eq!(result.alerts.len(), 1, "{}", path.display());
        example_count += 1;
    }
    assert_eq!(example_count, 8);
}

/// The correlations to compare, each with its number of rules.
const OPERATORS: &[(usize, &str)] = &[
    (1, "type: event_count, condition: {gte: 3}"),
    (1, "type: event_count, condition: {lte: 2}"),
    (2, "type: event_count, condition: {eq: 2}"),
    (1, "type: value_count, condition: {field: value, gte: 3}"),
    (1, "type: value_count, condition: {field: value, lt: 3}"),
    (2, "type: value_sum, condition: {field: value, gte: 9}"),
    (2, "type: value_sum, condition: {field: value, lt: 9}"),
    (2, "type: value_avg, condition: {field: value, gt: 2}"),
    (2, "type: value_median, condition: {field: value, gte: 3}"),
    (2, "type: value_percentile, condition: {field: value, lte: 25}"),
    (3, "type: temporal"),
    (3, "type: temporal, condition: {lt: 3}"),
    (3, "type: temporal_ordered"),
    (3, "type: temporal_ordered, condition: {gte: 2}"),
    (3, "type: temporal_ordered, condition: {lte: 1}"),
    (3, "type: temporal, condition: (a or b) and c"),
    (3, "type: temporal_ordered, condition: a and (b or c)"),
    (3, "type: temporal, condition: a and b and not c"),
    (3, "type: temporal, condition: a and not c"),
    (3, "type: temporal_ordered, condition: a and not b and c"),
    (3, "type: temporal_ordered, condition: a and not c"),
];

/// Returns the events of each alert by definition. For operators that fire early, only the last event is returned,
/// because the automaton chooses the others.
fn naive_alerts(operator: usize, observations: &[Observation]) -> Vec<Vec<u64>> {
    let is_in_window = |from: u64, to: u64| to >= from && to - from <= 60;
    let window_ending_at = |index: usize| -> Vec<&Observation> {
        observations[..=index].iter().filter(|observation| is_in_window(observation.0, observations[index].0)).collect()
    };
    let slots = |window: &[&Observation]| window.iter().map(|observation| observation.1).collect::<BTreeSet<_>>();
    let values = |window: &[&Observation]| window.iter().map(|observation| observation.2).collect::<BTreeSet<_>>();
    let ordered_sequences = |window: &[&Observation]| -> BTreeSet<Vec<usize>> {
        let mut sequences = BTreeSet::from([Vec::new()]);
        for observation in window {
            let longer: Vec<Vec<usize>> = sequences
                .iter()
                .filter(|sequence| sequence.last().is_none_or(|last| *last < observation.1))
                .map(|sequence| [&sequence[..], &[observation.1]].concat())
                .collect();
            sequences.extend(longer);
        }
        sequences
    };
    let eager = |index: usize| -> Option<bool> {
        let window = window_ending_at(index);
        let ends = |sequence: &[usize]| {
            let (last, rest) = sequence.split_last().unwrap();
            *last == observations[index].1 && ordered_sequences(&window[..window.len() - 1]).contains(rest)
        };
        let has_all = |sequence: &[usize]| {
            sequence.contains(&observations[index].1) && sequence.iter().all(|slot| slots(&window).contains(slot))
        };
        Some(match operator {
            0 => window.len() >= 3,
            3 => values(&window).len() >= 3,
            5 => observations[index].2 > 0 && window.iter().map(|observation| observation.2).sum::<i64>() >= 9,
            10 => slots(&window).len() == 3,
            12 => ends(&[A, B, C]),
            13 => ends(&[A, B]) || ends(&[A, C]) || ends(&[B, C]),
            15 => has_all(&[A, C]) || has_all(&[B, C]),
            16 => ends(&[A, B]) || ends(&[A, C]),
            _ => return None,
        })
    };
    let first_of_bursts = |ends: Vec<(u64, Vec<u64>)>| {
        let mut last = None;
        let mut raised = Vec::new();
        for (end, events) in ends {
            if last.is_none_or(|last| end - last > 60) {
                raised.push(events);
            }
            last = Some(end);
        }
        raised
    };
    if !observations.is_empty() && eager(0).is_some() {
        return first_of_bursts(
            (0..observations.len())
                .filter(|index| eager(*index) == Some(true))
                .map(|index| (observations[index].0, vec![observations[index].0]))
                .collect(),
        );
    }
    if operator >= 17 {
        let mut ends = Vec::new();
        for (index, first) in observations.iter().enumerate() {
            let after: Vec<&Observation> =
                observations[index..].iter().filter(|observation| is_in_window(first.0, observation.0)).collect();
            let first_second =
                |slot| after.iter().find(|observation| observation.1 == slot).map(|observation| observation.0);
            let is_absent = |slot, from: u64, to: u64| {
                !observations
                    .iter()
                    .any(|observation| observation.1 == slot && observation.0 >= from && observation.0 <= to)
            };
            let end = first.0 + 60;
            let events = match operator {
                17 if first.1 != C => first_second(A)
                    .zip(first_second(B))
                    .filter(|(a, b)| is_absent(C, a.max(b).saturating_sub(60), end))
                    .map(|(a, b)| vec![a, b]),
                18 if first.1 == A => Some(vec![first.0]).filter(|_| is_absent(C, first.0.saturating_sub(60), end)),
                19 if first.1 == A => {
                    // The first `b` breaks the sequence.
                    let rest = after.iter().skip(1).take_while(|observation| observation.1 != B);
                    rest.filter(|observation| observation.1 == C).last().map(|observation| vec![first.0, observation.0])
                }
                20 if first.1 == A => {
                    Some(vec![first.0]).filter(|_| !after.iter().any(|observation| observation.1 == C))
                }
                _ => None,
            };
            ends.extend(events.map(|mut events| {
                events.sort_unstable();
                (first.0, events)
            }));
        }
        return first_of_bursts(ends);
    }
    let mut raised = Vec::new();
    let mut index = 0;
    while index < observations.len() {
        let window: Vec<&Observation> = observations[index..]
            .iter()
            .take_while(|observation| is_in_window(observations[index].0, observation.0))
            .collect();
        index += window.len();
        let sum: i64 = window.iter().map(|observation| observation.2).sum();
        let mut sorted: Vec<i64> = window.iter().map(|observation| observation.2).collect();
        sorted.sort_unstable();
        let share = |observation: &&&Observation| {
            100 * window.iter().filter(|other| other.2 == observation.2).count() <= 25 * window.len()
        };
        let holds = match operator {
            1 => window.len() <= 2,
            2 => window.len() == 2,
            4 => values(&window).len() < 3,
            6 => sum < 9,
            7 => sum > 2 * window.len() as i64,
            8 => sorted[(window.len() - 1) / 2] >= 3,
            9 => window.iter().any(|observation| share(&observation)),
            11 => slots(&window).len() < 3,
            14 => ordered_sequences(&window).iter().all(|sequence| sequence.len() <= 1),
            _ => unreachable!(),
        };
        if holds {
            raised.push(
                window
                    .iter()
                    .filter(|observation| operator != 9 || share(observation))
                    .map(|observation| observation.0)
                    .collect(),
            );
        }
    }
    raised
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 400, ..ProptestConfig::default() })]

    #[test]
    fn correlation_operators_match_naive_definition_in_any_arrival_order(
        operator in 0..OPERATORS.len(),
        specs in proptest::collection::btree_map(0_u64..600, (0..3_usize, 0..5_i64, 0_u64..30_000, any::<bool>(), 0..8_u8), 1..40),
    ) {
        let (count, correlation) = OPERATORS[operator];
        let rules = rules_with(count, correlation);
        let observations: Vec<Observation> = specs.iter().map(|(second, observation)| (*second, observation.0 % count, observation.1)).collect();
        // Each event has a random delay below the allowed lateness; some come twice, and restarts happen in between.
        let mut arrivals: Vec<(u64, Event, bool)> = Vec::new();
        for (index, (second, (_, _, delay_ms, is_repeated, roll))) in specs.iter().enumerate() {
            let event = event(index, observations[index]);
            if *is_repeated {
                arrivals.push((second * 1_000 + delay_ms / 2, event.clone(), false));
            }
            arrivals.push((second * 1_000 + delay_ms, event, *roll == 0));
        }
        arrivals.sort_by_key(|(time_ms, _, _)| *time_ms);
        let options = DetectorOptions { allowed_lateness_ms: 30_000, ..DetectorOptions::default() };
        let mut detector = Detector::new(rules.clone(), options.clone());
        let mut effects = Vec::new();
        let mut store: BTreeMap<Vec<u8>, Vec<u8>> = BTreeMap::new();
        for (time_ms, event, restart) in arrivals {
            let received_ms = NOW_MS + time_ms;
            detector.step(received_ms, Input::Event(Event { received_ms, ..event }), &mut effects);
            detector.step(NOW_MS + time_ms, Input::Tick, &mut effects);
            if restart {
                for (key, row) in detector.take_changed_rows() {
                    match row {
                        Some(row) => store.insert(key, row),
                        None => store.remove(&key),
                    };
                }
                detector = Detector::restore(rules.clone(), options.clone(), store.clone()).unwrap().0;
            }
        }
        detector.finish(NOW_MS + 1_000_000, &mut effects);
        let mut raised: BTreeMap<detection::AlertId, Vec<u64>> = BTreeMap::new();
        for effect in &effects {
            match effect {
                Effect::Alert(alert) => {
                    let seconds = alert.events.iter().map(|event| (event.time_ms - (NOW_MS - 10_000_000)) / 1_000).collect();
                    raised.insert(alert.id, seconds);
                }
                Effect::Superseded { old, .. } => {
                    raised.remove(old);
                }
                _ => {}
            }
        }
        let expected = naive_alerts(operator, &observations);
        let is_eager = !matches!(operator, 1 | 2 | 4 | 6 | 7 | 8 | 9 | 11 | 14 | 17..);
        let mut actual: Vec<Vec<u64>> = raised.into_values().map(|events| if is_eager { vec![*events.last().unwrap()] } else { events }).collect();
        actual.sort();
        prop_assert_eq!(detector.counts().late, 0);
        prop_assert_eq!(&actual, &expected, "{}: {:?}", correlation, observations);
        // Events delivered in order and without delay give alerts with the same ids.
        let events = observations.iter().enumerate().map(|(index, observation)| event(index, *observation));
        let result = run_detector(&mut Detector::new(rules, options), events);
        let ids: BTreeSet<_> = effects.iter().filter_map(|effect| if let Effect::Alert(alert) = effect { Some(alert.id) } else { None }).collect();
        prop_assert!(result.alerts.keys().all(|id| ids.contains(id)) && result.alerts.len() == actual.len());
    }
}
