//! Events delivered in any way within the allowed lateness lead to the same final alerts as events delivered once and
//! in order. Covers every kind of correlation, several streams, ticks and restarts.
#![allow(clippy::unwrap_used, reason = "a test that cannot go on has failed")]

use crate::support;

use detection::AlertId;
use detection::engine::{Detector, Effect, Input, Options};
use detection::rules::RuleSet;
use events::{Event, EventId, Position};
use proptest::prelude::*;
use proptest::strategy::ValueTree;
use proptest::test_runner::TestRunner;
use serde_json::json;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, LazyLock};
use support::{NOW_MS, plain};

const LATENESS_MS: u64 = 30_000;
const COPIES: u64 = 1 << 32;

fn rules() -> Arc<RuleSet> {
    static RULES: LazyLock<Arc<RuleSet>> =
        LazyLock::new(|| Arc::new(crate::support::rules(include_str!("support/state.yml"))));
    Arc::clone(&RULES)
}

fn options() -> Options {
    Options { allowed_lateness_ms: LATENESS_MS, ..Options::default() }
}

/// The way in which an event is delivered a second time.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Again {
    /// At the same position of its stream.
    SamePlace,
    /// At another position, by a source that gives each event an id.
    OtherPlace,
}

#[derive(Clone, Debug)]
struct Drawn {
    kind: u8,
    user: u8,
    value: u8,
    stream: u8,
    host: u8,
    /// The time since the previous event happened.
    gap_ms: u64,
    /// The time between the event and its delivery.
    delay_ms: u64,
    /// The second delivery, if there is one, and its additional delay, which is cut at the allowed lateness.
    again: Option<(Again, u64)>,
    restarts: bool,
    ticks: bool,
    /// Whether it is processed as part of a batch, so that its effects may be deferred.
    gathers: bool,
}

/// A delivered event, and what happens around it.
struct Come {
    event: Event,
    /// The detector is restored after it.
    restarts: bool,
    /// Time advances before it.
    ticks: bool,
    gathers: bool,
}

fn drawn() -> impl Strategy<Value = Vec<Drawn>> {
    let what = (0..4_u8, 0..2_u8, 0..5_u8, 0..2_u8, 0..2_u8);
    // Mostly dense, with pauses long enough for streams to become idle and keys to expire.
    let gap = prop_oneof![12 => 0..12_000_u64, 1 => 60_000..400_000_u64];
    let again = prop_oneof![Just(Again::SamePlace), Just(Again::OtherPlace)];
    let how = (gap, 0..=LATENESS_MS, proptest::option::weighted(0.25, (again, 0..LATENESS_MS)), 0..16_u8);
    let one = (what, how).prop_map(|((kind, user, value, stream, host), (gap_ms, delay_ms, again, luck))| Drawn {
        kind,
        user,
        value,
        stream,
        host,
        gap_ms,
        delay_ms,
        again,
        restarts: luck % 8 == 0,
        ticks: luck % 8 < 5 && luck < 8,
        gathers: luck >= 4,
    });
    proptest::collection::vec(one, 1..80)
}

/// A deliberate bug, which the comparison must find.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Plant {
    Nothing,
    /// The watermark is ahead of events still to come.
    Hasty,
    /// A restart keeps the stream positions but loses the state.
    PlaceWithoutState,
    /// Repeated events have no id that identifies them.
    Unrecognised,
    /// Time advances by the clock although the reader is behind.
    Clock,
    /// Batched events are not flushed before a restart.
    Unsettled,
}

/// Returns the events in the order in which they happened, and in the order of delivery.
fn deliver(drawn: &[Drawn], plant: Plant) -> (Vec<Event>, Vec<Come>) {
    let mut at_ms = NOW_MS;
    let mut happened = Vec::new();
    let mut come = Vec::new();
    for (sequence, one) in (0..).zip(drawn) {
        at_ms += one.gap_ms;
        let mut fields = json!({"kind": format!("k{}", one.kind), "user": format!("u{}", one.user),
            "value": one.value, "device.hostname": format!("h{}", one.host)});
        let is_elsewhere = one.again.is_some_and(|(again, _)| again == Again::OtherPlace);
        if is_elsewhere && plant != Plant::Unrecognised {
            fields["metadata.uid"] = format!("uid-{sequence}").into();
        }
        let event = Event { received_ms: at_ms, ..plain(sequence, at_ms, fields) };
        let event = place(event, one.stream, sequence);
        happened.push(event.clone());
        let received_ms = at_ms + one.delay_ms;
        if let Some((_, later_ms)) = one.again {
            let received_ms = (received_ms + later_ms).min(at_ms + LATENESS_MS);
            let copy = Event { received_ms, ..event.clone() };
            let copy = if is_elsewhere { place(copy, one.stream, COPIES + sequence) } else { copy };
            come.push(Come { event: copy, restarts: false, ticks: false, gathers: one.gathers });
        }
        let Drawn { restarts, ticks, gathers, .. } = *one;
        come.push(Come { event: Event { received_ms, ..event }, restarts, ticks, gathers });
    }
    // A copy comes after its original.
    come.sort_by_key(|delivery| (delivery.event.received_ms, delivery.event.position.clone().unwrap().sequence));
    (happened, come)
}

fn place(event: Event, stream: u8, sequence: u64) -> Event {
    let id = EventId::from_bytes(u128::from(sequence).to_be_bytes());
    Event { id, position: Some(Position { stream: format!("s{stream}").into(), sequence }), ..event }
}

/// Returns the alerts that are still valid after all effects.
fn current(effects: Vec<Effect>) -> BTreeSet<AlertId> {
    let mut current = BTreeSet::new();
    for effect in effects {
        match effect {
            Effect::Alert(alert) => drop(current.insert(alert.id)),
            Effect::Superseded { old, .. } => drop(current.remove(&old)),
            Effect::Extended { .. } => {}
        }
    }
    current
}

fn in_order(happened: Vec<Event>) -> BTreeSet<AlertId> {
    let mut detector = Detector::new(rules(), options());
    let mut effects = Vec::new();
    for event in happened {
        detector.step(event.received_ms, Input::Event(event), &mut effects);
    }
    detector.finish(u64::MAX, &mut effects);
    current(effects)
}

fn as_delivered(come: Vec<Come>, plant: Plant) -> BTreeSet<AlertId> {
    let options = match plant {
        Plant::Hasty => Options { allowed_lateness_ms: LATENESS_MS / 10, ..options() },
        _ => options(),
    };
    let mut detector = Detector::new(rules(), options.clone());
    let mut effects = Vec::new();
    let mut store: BTreeMap<Vec<u8>, Vec<u8>> = BTreeMap::new();
    for Come { event, restarts, ticks, gathers } in come {
        let ahead_ms = if plant == Plant::Clock { 600_000 } else { 0 };
        let received_ms = event.received_ms;
        if ticks {
            detector.step(received_ms + ahead_ms, Input::Tick, &mut effects);
        }
        detector.step(received_ms, if gathers { Input::Gathered(event) } else { Input::Event(event) }, &mut effects);
        if restarts {
            if plant != Plant::Unsettled {
                detector.settle(received_ms, &mut effects);
            }
            for (key, row) in detector.take_rows() {
                match row {
                    _ if plant == Plant::PlaceWithoutState => None,
                    Some(row) => store.insert(key, row),
                    None => store.remove(&key),
                };
            }
            let (next, restored) = Detector::restore(rules(), options.clone(), store.clone()).unwrap();
            assert_eq!((restored.dropped, restored.damaged), (0, 0));
            detector = next;
        }
    }
    detector.finish(u64::MAX, &mut effects);
    assert!(plant != Plant::Nothing || detector.take_late().is_empty(), "no event needs reprocessing");
    current(effects)
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 300, ..ProptestConfig::default() })]

    // Invariant (detection): Any delivery, through several streams and restarts, gives the same alerts.
    #[test]
    fn whatever_comes_when_and_how_often_the_same_alerts_stand(drawn in drawn()) {
        let (happened, come) = deliver(&drawn, Plant::Nothing);
        prop_assert_eq!(in_order(happened), as_delivered(come, Plant::Nothing));
    }
}

#[test]
fn a_planted_bug_is_caught() {
    for plant in [Plant::Hasty, Plant::PlaceWithoutState, Plant::Unrecognised, Plant::Clock, Plant::Unsettled] {
        let mut runner = TestRunner::deterministic();
        let caught = (0..100).filter(|_| {
            let drawn = drawn().new_tree(&mut runner).unwrap().current();
            let (happened, come) = deliver(&drawn, plant);
            in_order(happened) != as_delivered(come, plant)
        });
        let caught = caught.count();
        assert!(caught > 5, "{plant:?} was caught in {caught} of 100");
    }
}

/// A group whose only stream is idle advances with the clock, but not beyond the correlations that feed it.
#[test]
fn a_window_that_is_yet_to_be_judged_is_counted_with_those_before_it() {
    let all = [
        (0, 0, 0, 1, 0, 0),
        (0, 0, 0, 0, 262_462, 0),
        (0, 0, 0, 0, 6_304, 0),
        (0, 0, 1, 0, 11_102, 0),
        (2, 0, 1, 0, 13_535, 0),
        (0, 0, 0, 0, 13_091, 0),
        (0, 0, 1, 0, 7_376, 0),
        (0, 0, 1, 0, 8_317, 17_814),
        (0, 0, 0, 0, 9_676, 0),
        (0, 0, 1, 1, 2_365, 0),
        (0, 0, 0, 0, 7_420, 28_353),
    ];
    let drawn = all.map(|(kind, user, stream, host, gap_ms, delay_ms)| Drawn {
        kind,
        user,
        value: 0,
        stream,
        host,
        gap_ms,
        delay_ms,
        again: None,
        restarts: false,
        ticks: true,
        gathers: false,
    });
    let (happened, come) = deliver(&drawn, Plant::Nothing);
    assert_eq!(in_order(happened), as_delivered(come, Plant::Nothing));
}
