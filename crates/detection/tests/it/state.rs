//! The detector's state as rows: a detector restored from them continues as if there had been no restart.
#![allow(clippy::unwrap_used, reason = "a test that cannot go on has failed")]

use crate::support;

use detection::engine::{COVERAGE_DEGRADED, Detector, DetectorOptions, Effect, Input, RestoreError};
use detection::rules::{RuleSet, load_texts};
use events::Event;
use proptest::prelude::*;
use serde_json::json;
use std::collections::BTreeMap;
use std::sync::{Arc, LazyLock};
use support::{NOW_MS, plain_event};

/// Every kind of correlation, including one of correlations, over events that name the rule they match.
const RULES: &str = include_str!("support/state.yml");

fn rules() -> Arc<RuleSet> {
    static LOADED: LazyLock<Arc<RuleSet>> = LazyLock::new(|| Arc::new(crate::support::load_rules(RULES)));
    Arc::clone(&LOADED)
}

/// Returns the rules with one correlation changed, one removed, one retitled and one added.
fn changed_rules() -> Arc<RuleSet> {
    static CHANGED: LazyLock<Arc<RuleSet>> = LazyLock::new(|| {
        let text = RULES
            .replace("gte: 3}}\n---\ntitle: various", "gte: 4}}\n---\ntitle: various")
            .replace("title: together\n", "title: retitled\nlevel: high\n");
        let (head, rest) = text.split_once("title: a median").unwrap();
        let added = "title: more\nname: more\ncorrelation: {type: event_count, rules: [b, various], timespan: 60s, condition: {gte: 2}}";
        let text = format!("{head}{added}{}", &rest[rest.find("\n---").unwrap()..]);
        let (rules, errors) = load_texts(vec![("other.yml".into(), text)]);
        assert!(errors.is_empty(), "{errors:?}");
        Arc::new(rules)
    });
    Arc::clone(&CHANGED)
}

#[derive(Clone, Debug)]
struct EventStep {
    kind: u8,
    user: u8,
    value: u8,
    host: u8,
    /// The time since the previous event.
    gap_ms: u64,
    /// The time between the event and its delivery.
    delay_ms: u64,
    /// The event's own id, if it has one.
    uid: Option<u8>,
    restart: bool,
    tick: bool,
}

fn event_steps() -> impl Strategy<Value = Vec<EventStep>> {
    let step = (
        0..4_u8,
        0..2_u8,
        0..5_u8,
        0..2_u8,
        0..20_000_u64,
        0..40_000_u64,
        proptest::option::weighted(0.2, 0..20_u8),
        0..6_u8,
    );
    let step = step.prop_map(|(kind, user, value, host, gap_ms, delay_ms, uid, roll)| EventStep {
        kind,
        user,
        value,
        host,
        gap_ms,
        delay_ms,
        uid,
        restart: roll == 0,
        tick: roll < 3,
    });
    proptest::collection::vec(step, 1..100)
}

/// Returns the events with their delivery times, in order of delivery.
fn build_events(steps: &[EventStep]) -> Vec<(u64, EventStep, Event)> {
    let mut time_ms = NOW_MS - 10_000_000;
    let mut events: Vec<(u64, EventStep, Event)> = Vec::new();
    for (sequence, step) in steps.iter().enumerate() {
        time_ms += step.gap_ms;
        let mut fields = json!({"kind": format!("k{}", step.kind), "user": format!("u{}", step.user),
            "value": step.value, "device.hostname": format!("h{}", step.host)});
        if let Some(uid) = step.uid {
            fields["metadata.uid"] = format!("uid-{uid}").into();
        }
        let received_ms = time_ms + step.delay_ms;
        let event = Event { received_ms, ..plain_event(sequence as u64, time_ms, fields) };
        events.push((received_ms, step.clone(), event));
    }
    events.sort_by_key(|(time_ms, _, _)| *time_ms);
    events
}

fn options() -> DetectorOptions {
    DetectorOptions {
        allowed_lateness_ms: 30_000,
        idle_after_ms: 60_000,
        keys_max: 64,
        dedup_ids_max: 8,
        ..DetectorOptions::default()
    }
}

/// Returns all effects. Restarts after the marked steps if `restarts` is set.
fn run_steps(steps: &[EventStep], restarts: bool, corrupt: impl Fn(&mut BTreeMap<Vec<u8>, Vec<u8>>)) -> Vec<Effect> {
    let mut detector = Detector::new(rules(), options());
    let mut effects = Vec::new();
    let mut store: BTreeMap<Vec<u8>, Vec<u8>> = BTreeMap::new();
    for (time_ms, step, event) in build_events(steps) {
        detector.step(time_ms, Input::Event(event), &mut effects);
        if step.tick {
            detector.step(time_ms + 1_000, Input::Tick, &mut effects);
        }
        if restarts && step.restart {
            for (key, row) in detector.take_changed_rows() {
                match row {
                    Some(row) => store.insert(key, row),
                    None => store.remove(&key),
                };
            }
            corrupt(&mut store);
            let (restarted, summary) = Detector::restore(rules(), options(), store.clone()).unwrap();
            assert_eq!(summary.dropped, 0);
            detector = restarted;
        }
    }
    effects
}

#[test]
fn losing_buffered_events_on_restart_changes_detector_output() {
    // Three events of one kind, with a restart after the second. The lossy run drops the rows of events that wait for
    // the watermark.
    let step = |kind, restart| EventStep {
        kind,
        user: 0,
        value: 0,
        host: 0,
        gap_ms: 1_000,
        delay_ms: 0,
        uid: None,
        restart,
        tick: false,
    };
    let steps = [step(0, false), step(0, true), step(0, false)];
    let intact = run_steps(&steps, true, |_| {});
    let lossy = run_steps(&steps, true, |store| store.retain(|key, _| key.len() < 60));
    assert_eq!(run_steps(&steps, false, |_| {}), intact);
    assert!(!intact.is_empty() && lossy != intact);
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(24))]

    /// A restart drops the cached counts of pending entries, so they are counted from the beginning.
    #[test]
    fn restart_does_not_change_alerts_for_bursts_of_events(parts in proptest::collection::vec(event_steps(), 4)) {
        let dense = |step: EventStep| EventStep {
            kind: step.kind / 3,
            user: 0,
            gap_ms: step.gap_ms / 30,
            delay_ms: if step.value == 0 { step.delay_ms / 2 } else { 0 },
            uid: None,
            restart: step.tick,
            ..step
        };
        let steps = Vec::from_iter(parts.into_iter().flatten().map(dense));
        prop_assert_eq!(run_steps(&steps, false, |_| {}), run_steps(&steps, true, |_| {}));
    }
}

#[test]
fn detector_restore_drops_state_only_for_changed_rules() {
    let mut detector = Detector::new(rules(), options());
    for n in 0..2 {
        let event = plain_event(n, NOW_MS + n, json!({"kind": "k0", "user": "u", "value": n}));
        detector.step(NOW_MS, Input::Event(event), &mut Vec::new());
    }
    let rows: Vec<(Vec<u8>, Vec<u8>)> =
        detector.take_changed_rows().into_iter().filter_map(|(key, row)| Some((key, row?))).collect();
    let (changed_set, _) = load_texts(vec![(
        "state.yml".into(),
        RULES.replace("gte: 3}}\n---\ntitle: various", "gte: 4}}\n---\ntitle: various"),
    )]);
    let (mut restarted, summary) = Detector::restore(changed_set, options(), rows).unwrap();
    assert_eq!((summary.dropped, summary.retained), (3, 12), "two entries and their key of the changed rule");
    let changes = restarted.take_changed_rows();
    assert_eq!(changes.len(), 3);
    assert!(changes.iter().all(|(_, row)| row.is_none()));
    assert!(restarted.take_changed_rows().is_empty());
}

#[test]
fn detector_restores_with_warning_alert_when_state_row_is_corrupt() {
    let mut detector = Detector::new(rules(), options());
    for n in 0..4 {
        let fields = json!({"kind": "k0", "user": format!("u{}", n % 2), "value": n});
        detector.step(NOW_MS, Input::Event(plain_event(n, NOW_MS + n, fields)), &mut Vec::new());
    }
    let rows: Vec<(Vec<u8>, Vec<u8>)> =
        detector.take_changed_rows().into_iter().filter_map(|(key, row)| Some((key, row?))).collect();
    let keys = detector.counts().keys;
    for index in 0..rows.len() {
        let mut corrupted = rows.clone();
        corrupted[index].1 = vec![1, 255, 255];
        let (mut restarted, summary) = Detector::restore(rules(), options(), corrupted).unwrap();
        assert!((1..6).contains(&summary.damaged), "{summary:?}");
        assert!(summary.keys as u64 >= keys - 1);
        let mut effects = Vec::new();
        restarted.step(NOW_MS + 1_000, Input::Tick, &mut effects);
        let is_coverage_alert =
            |effect: &Effect| matches!(effect, Effect::Alert(alert) if &*alert.rule.id == COVERAGE_DEGRADED);
        assert!(effects.iter().any(is_coverage_alert));
        assert_eq!(restarted.counts().rows_lost, summary.damaged as u64);
        // The damaged row is also deleted from the store, or replaced.
        let changes: BTreeMap<_, _> = restarted.take_changed_rows().into_iter().collect();
        assert!(changes.contains_key(&rows[index].0));
    }
    let malformed = [
        (vec![9], vec![]),
        (vec![5], vec![1, 255]),
        ([&[2][..], &[0; 28]].concat(), vec![1]),
        (vec![], vec![]),
        ([&[3][..], &[0; 8]].concat(), vec![1]),
    ];
    for (key, row) in malformed {
        let error = Detector::restore(rules(), options(), [(key.clone(), row)]).unwrap_err();
        assert_eq!(error, RestoreError::Unreadable { rows: 1 }, "{key:?}");
    }
}

/// Changes the rules after the marked steps: one detector reloads them, another one restarts with them. Both must have
/// the same state and the same effects.
fn assert_reload_equals_restart(steps: &[EventStep]) {
    let mut detectors = [Detector::new(rules(), options()), Detector::new(rules(), options())];
    let mut effects = [Vec::new(), Vec::new()];
    let mut stores = [BTreeMap::new(), BTreeMap::new()];
    let store = |detector: &mut Detector, store: &mut BTreeMap<Vec<u8>, Vec<u8>>| {
        for (key, row) in detector.take_changed_rows() {
            match row {
                Some(row) => store.insert(key, row),
                None => store.remove(&key),
            };
        }
    };
    let mut is_changed = false;
    for (time_ms, step, event) in build_events(steps) {
        for (detector, effects) in detectors.iter_mut().zip(&mut effects) {
            detector.step(time_ms, Input::Event(event.clone()), effects);
            if step.tick {
                detector.step(time_ms + 1_000, Input::Tick, effects);
            }
        }
        if step.restart {
            is_changed = !is_changed;
            let next_rules = if is_changed { changed_rules() } else { rules() };
            let [reloaded, restarted] = &mut detectors;
            reloaded.reload(next_rules.clone());
            store(reloaded, &mut stores[0]);
            store(restarted, &mut stores[1]);
            *restarted = Detector::restore(next_rules, options(), stores[1].clone()).unwrap().0;
            store(restarted, &mut stores[1]);
            assert_eq!(&stores[0], &stores[1]);
        }
    }
    let [reloaded, restarted] = effects;
    assert_eq!(reloaded, restarted);
}

#[test]
fn rule_reload_and_restart_handle_late_event_identically() {
    let steps = [
        (2, 0, 0, 0, 0, 0),
        (1, 0, 0, 0, 379, 0),
        (2, 0, 0, 0, 19_032, 38_572),
        (3, 0, 0, 0, 1_864, 0),
        (1, 0, 0, 0, 8_726, 0),
        (3, 0, 0, 0, 1_502, 33_534),
        (3, 1, 3, 0, 17_973, 1_018),
        (0, 1, 0, 1, 6_005, 999),
        (0, 1, 0, 0, 16_278, 7_941),
    ];
    let steps = steps.into_iter().zip(0..).map(|((kind, user, value, host, gap_ms, delay_ms), index)| {
        let restart = index < 5;
        let tick = !(5..7).contains(&index);
        let uid = (index == 8).then_some(14);
        EventStep { kind, user, value, host, gap_ms, delay_ms, uid, restart, tick }
    });
    assert_reload_equals_restart(&steps.collect::<Vec<_>>());
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 64, ..ProptestConfig::default() })]

    // Invariant (detection): A detector restored from stored state continues as if it had never stopped.
    #[test]
    fn detector_restart_at_any_point_does_not_change_output(steps in event_steps()) {
        prop_assert_eq!(run_steps(&steps, false, |_| {}), run_steps(&steps, true, |_| {}));
    }

    #[test]
    fn reloading_same_rules_does_not_change_detector_output(steps in event_steps()) {
        let mut detector = Detector::new(rules(), options());
        let mut effects = Vec::new();
        for (time_ms, step, event) in build_events(&steps) {
            detector.step(time_ms, Input::Event(event), &mut effects);
            if step.tick {
                detector.step(time_ms + 1_000, Input::Tick, &mut effects);
            }
            if step.restart {
                let reloaded = detector.reload(rules());
                prop_assert_eq!((reloaded.started, reloaded.dropped), (0, 0));
            }
        }
        prop_assert_eq!(run_steps(&steps, false, |_| {}), effects);
    }

    #[test]
    fn reloading_changed_rules_equals_restarting_detector_with_them(steps in event_steps()) {
        assert_reload_equals_restart(&steps);
    }

    #[test]
    fn rolled_back_rules_keep_their_correlation_state(steps in event_steps()) {
        let mut reference = Detector::new(rules(), options());
        let mut detector = Detector::new(rules(), options());
        let mut is_changed = false;
        let mut store = BTreeMap::new();
        let mut fork = detector.fork(changed_rules().changed_from(&rules()).in_shadow(), None);
        for (time_ms, step, event) in build_events(&steps) {
            let mut effects = [Vec::new(), Vec::new(), Vec::new()];
            for (detector, effects) in [&mut reference, &mut detector, &mut fork].into_iter().zip(&mut effects) {
                detector.step(time_ms, Input::Event(event.clone()), effects);
                if step.tick {
                    detector.step(time_ms + 1_000, Input::Tick, effects);
                }
            }
            if !is_changed {
                prop_assert_eq!(&effects[0], &effects[1]);
            }
            if step.restart {
                let (current_rules, next_rules) = if is_changed { (changed_rules(), rules()) } else { (rules(), changed_rules()) };
                is_changed = !is_changed;
                let next_fork = detector.fork(current_rules.changed_from(&next_rules).in_shadow(), None);
                let reloaded = detector.reload_with(next_rules.clone(), Some(&fork));
                prop_assert_eq!(reloaded.started, 0, "the fork had the state of all new correlations");
                fork = next_fork;
                for (key, row) in detector.take_changed_rows() {
                    match row {
                        Some(row) => store.insert(key, row),
                        None => store.remove(&key),
                    };
                }
                // The store contains exactly the state with which the detector continues.
                let mut restarted = Detector::restore(next_rules, options(), store.clone()).unwrap().0;
                prop_assert_eq!(restarted.take_changed_rows(), Vec::new());
                prop_assert_eq!(restarted.counts().keys, detector.counts().keys);
            }
        }
    }

    #[test]
    fn detector_restore_never_panics_on_arbitrary_rows(
        rows in proptest::collection::vec((proptest::collection::vec(any::<u8>(), 0..90), proptest::collection::vec(any::<u8>(), 0..60)), 0..8),
        kind in 0..5_u8,
    ) {
        let rows = rows.into_iter().map(|(mut key, row)| {
            key.insert(0, kind);
            (key, row)
        });
        let _ = Detector::restore(rules(), options(), rows);
    }

    #[test]
    fn detector_restore_never_panics_on_flipped_bit(steps in event_steps(), row_choice in any::<prop::sample::Index>(), byte_choice in any::<prop::sample::Index>(), bit in 0..8) {
        let mut detector = Detector::new(rules(), options());
        for (time_ms, _, event) in build_events(&steps) {
            detector.step(time_ms, Input::Event(event), &mut Vec::new());
        }
        let mut rows: Vec<(Vec<u8>, Vec<u8>)> = detector.take_changed_rows().into_iter().filter_map(|(key, row)| Some((key, row?))).collect();
        let row = row_choice.get_mut(&mut rows);
        let offset = byte_choice.index(row.1.len());
        row.1[offset] ^= 1_u8 << bit;
        let _ = Detector::restore(rules(), options(), rows);
    }
}
