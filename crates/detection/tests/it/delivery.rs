//! Events delivered in any way within the allowed lateness lead to the same final alerts as events delivered once and
//! in order. Covers every kind of correlation, several streams, ticks and restarts.
#![allow(clippy::unwrap_used, reason = "a test that cannot go on has failed")]

use crate::support;

use detection::AlertId;
use detection::engine::{Detector, DetectorOptions, Effect, Input};
use detection::rules::RuleSet;
use events::{Event, EventId, Position};
use proptest::prelude::*;
use proptest::strategy::ValueTree;
use proptest::test_runner::TestRunner;
use serde_json::json;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, LazyLock};
use support::{NOW_MS, plain_event};

const LATENESS_MS: u64 = 30_000;
const COPY_SEQUENCE_BASE: u64 = 1 << 32;

fn rules() -> Arc<RuleSet> {
    static RULES: LazyLock<Arc<RuleSet>> =
        LazyLock::new(|| Arc::new(crate::support::load_rules(include_str!("support/state.yml"))));
    Arc::clone(&RULES)
}

fn options() -> DetectorOptions {
    DetectorOptions { allowed_lateness_ms: LATENESS_MS, ..DetectorOptions::default() }
}

/// The way in which an event is delivered a second time.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Redelivery {
    /// At the same position of its stream.
    SamePosition,
    /// At another position, by a source that gives each event an id.
    NewPosition,
}

#[derive(Clone, Debug)]
struct DeliverySpec {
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
    redelivery: Option<(Redelivery, u64)>,
    restarts: bool,
    ticks: bool,
    /// Whether it is processed as part of a batch, so that its effects may be deferred.
    is_batched: bool,
}

/// A delivered event, and what happens around it.
struct Delivery {
    event: Event,
    /// The detector is restored after it.
    restarts: bool,
    /// Time advances before it.
    ticks: bool,
    is_batched: bool,
}

fn delivery_specs() -> impl Strategy<Value = Vec<DeliverySpec>> {
    let content = (0..4_u8, 0..2_u8, 0..5_u8, 0..2_u8, 0..2_u8);
    // Mostly dense, with pauses long enough for streams to become idle and keys to expire.
    let gap = prop_oneof![12 => 0..12_000_u64, 1 => 60_000..400_000_u64];
    let redelivery = prop_oneof![Just(Redelivery::SamePosition), Just(Redelivery::NewPosition)];
    let timing = (gap, 0..=LATENESS_MS, proptest::option::weighted(0.25, (redelivery, 0..LATENESS_MS)), 0..16_u8);
    let spec =
        (content, timing).prop_map(|((kind, user, value, stream, host), (gap_ms, delay_ms, redelivery, roll))| {
            DeliverySpec {
                kind,
                user,
                value,
                stream,
                host,
                gap_ms,
                delay_ms,
                redelivery,
                restarts: roll % 8 == 0,
                ticks: roll % 8 < 5 && roll < 8,
                is_batched: roll >= 4,
            }
        });
    proptest::collection::vec(spec, 1..80)
}

/// A deliberate bug, which the comparison must find.
#[derive(Clone, Copy, Debug, PartialEq)]
enum PlantedBug {
    None,
    /// The watermark is ahead of events still to come.
    EarlyWatermark,
    /// A restart keeps the stream positions but loses the state.
    StateLost,
    /// Repeated events have no id that identifies them.
    NoDedupId,
    /// Time advances by the clock although the reader is behind.
    TickAhead,
    /// Batched events are not flushed before a restart.
    NoFlush,
}

/// Returns the events in the order in which they happened, and in the order of delivery.
fn build_deliveries(specs: &[DeliverySpec], bug: PlantedBug) -> (Vec<Event>, Vec<Delivery>) {
    let mut time_ms = NOW_MS;
    let mut originals = Vec::new();
    let mut deliveries = Vec::new();
    for (sequence, spec) in (0..).zip(specs) {
        time_ms += spec.gap_ms;
        let mut fields = json!({"kind": format!("k{}", spec.kind), "user": format!("u{}", spec.user),
            "value": spec.value, "device.hostname": format!("h{}", spec.host)});
        let has_new_position = spec.redelivery.is_some_and(|(redelivery, _)| redelivery == Redelivery::NewPosition);
        if has_new_position && bug != PlantedBug::NoDedupId {
            fields["metadata.uid"] = format!("uid-{sequence}").into();
        }
        let event = Event { received_ms: time_ms, ..plain_event(sequence, time_ms, fields) };
        let event = with_position(event, spec.stream, sequence);
        originals.push(event.clone());
        let received_ms = time_ms + spec.delay_ms;
        if let Some((_, extra_delay_ms)) = spec.redelivery {
            let received_ms = (received_ms + extra_delay_ms).min(time_ms + LATENESS_MS);
            let copy = Event { received_ms, ..event.clone() };
            let copy =
                if has_new_position { with_position(copy, spec.stream, COPY_SEQUENCE_BASE + sequence) } else { copy };
            deliveries.push(Delivery { event: copy, restarts: false, ticks: false, is_batched: spec.is_batched });
        }
        let DeliverySpec { restarts, ticks, is_batched, .. } = *spec;
        deliveries.push(Delivery { event: Event { received_ms, ..event }, restarts, ticks, is_batched });
    }
    // A copy comes after its original.
    deliveries.sort_by_key(|delivery| (delivery.event.received_ms, delivery.event.position.clone().unwrap().sequence));
    (originals, deliveries)
}

fn with_position(event: Event, stream: u8, sequence: u64) -> Event {
    let id = EventId::from_bytes(u128::from(sequence).to_be_bytes());
    Event { id, position: Some(Position { stream: format!("s{stream}").into(), sequence }), ..event }
}

/// Returns the alerts that are still valid after all effects.
fn final_alerts(effects: Vec<Effect>) -> BTreeSet<AlertId> {
    let mut alerts = BTreeSet::new();
    for effect in effects {
        match effect {
            Effect::Alert(alert) => drop(alerts.insert(alert.id)),
            Effect::Superseded { old, .. } => drop(alerts.remove(&old)),
            Effect::Extended { .. } => {}
        }
    }
    alerts
}

fn alerts_in_order(originals: Vec<Event>) -> BTreeSet<AlertId> {
    let mut detector = Detector::new(rules(), options());
    let mut effects = Vec::new();
    for event in originals {
        detector.step(event.received_ms, Input::Event(event), &mut effects);
    }
    detector.finish(u64::MAX, &mut effects);
    final_alerts(effects)
}

fn alerts_as_delivered(deliveries: Vec<Delivery>, bug: PlantedBug) -> BTreeSet<AlertId> {
    let options = match bug {
        PlantedBug::EarlyWatermark => DetectorOptions { allowed_lateness_ms: LATENESS_MS / 10, ..options() },
        _ => options(),
    };
    let mut detector = Detector::new(rules(), options.clone());
    let mut effects = Vec::new();
    let mut store: BTreeMap<Vec<u8>, Vec<u8>> = BTreeMap::new();
    for Delivery { event, restarts, ticks, is_batched } in deliveries {
        let ahead_ms = if bug == PlantedBug::TickAhead { 600_000 } else { 0 };
        let received_ms = event.received_ms;
        if ticks {
            detector.step(received_ms + ahead_ms, Input::Tick, &mut effects);
        }
        detector.step(
            received_ms,
            if is_batched { Input::BatchedEvent(event) } else { Input::Event(event) },
            &mut effects,
        );
        if restarts {
            if bug != PlantedBug::NoFlush {
                detector.flush(received_ms, &mut effects);
            }
            for (key, row) in detector.take_changed_rows() {
                match row {
                    _ if bug == PlantedBug::StateLost => None,
                    Some(row) => store.insert(key, row),
                    None => store.remove(&key),
                };
            }
            let (restarted, summary) = Detector::restore(rules(), options.clone(), store.clone()).unwrap();
            assert_eq!((summary.dropped, summary.damaged), (0, 0));
            detector = restarted;
        }
    }
    detector.finish(u64::MAX, &mut effects);
    assert!(bug != PlantedBug::None || detector.take_reprocess_spans().is_empty(), "no event needs reprocessing");
    final_alerts(effects)
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 300, ..ProptestConfig::default() })]

    // Invariant (detection): Any delivery, through several streams and restarts, gives the same alerts.
    #[test]
    fn alerts_are_independent_of_delivery_order_duplicates_and_restarts(specs in delivery_specs()) {
        let (originals, deliveries) = build_deliveries(&specs, PlantedBug::None);
        prop_assert_eq!(alerts_in_order(originals), alerts_as_delivered(deliveries, PlantedBug::None));
    }
}

#[test]
fn event_order_property_test_detects_injected_bugs() {
    for bug in [
        PlantedBug::EarlyWatermark,
        PlantedBug::StateLost,
        PlantedBug::NoDedupId,
        PlantedBug::TickAhead,
        PlantedBug::NoFlush,
    ] {
        let mut runner = TestRunner::deterministic();
        let caught = (0..100).filter(|_| {
            let specs = delivery_specs().new_tree(&mut runner).unwrap().current();
            let (originals, deliveries) = build_deliveries(&specs, bug);
            alerts_in_order(originals) != alerts_as_delivered(deliveries, bug)
        });
        let caught = caught.count();
        assert!(caught > 5, "{bug:?} was caught in {caught} of 100");
    }
}

/// A group whose only stream is idle advances with the clock, but not beyond the correlations that feed it.
#[test]
fn nested_correlation_tolerates_delayed_events_on_idle_stream() {
    let cases = [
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
    let specs = cases.map(|(kind, user, stream, host, gap_ms, delay_ms)| DeliverySpec {
        kind,
        user,
        value: 0,
        stream,
        host,
        gap_ms,
        delay_ms,
        redelivery: None,
        restarts: false,
        ticks: true,
        is_batched: false,
    });
    let (originals, deliveries) = build_deliveries(&specs, PlantedBug::None);
    assert_eq!(alerts_in_order(originals), alerts_as_delivered(deliveries, PlantedBug::None));
}
