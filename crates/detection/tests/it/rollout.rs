//! Staged rollout of rule sets: shadow, activation, watch and rollback.
#![allow(clippy::unwrap_used, reason = "a test that cannot go on has failed")]

use crate::support;
use model::duration::HOUR_MS;

use detection::engine::{Detector, DetectorOptions, Input as DetectorInput};
use detection::report::{Forecast, backtest};
use detection::rollout::{AbortReason, Effect, Input, Rollout, RolloutLimits, RolloutPhase, RuleSetId};
use detection::rules::{RuleSet, load_texts};
use events::{RawEvent, SourceKind};
use proptest::prelude::*;
use serde_json::json;
use std::collections::BTreeMap;
use std::sync::Arc;
use support::{NOW_MS, audit_event};

fn rules_matching(action: &str) -> RuleSet {
    let text = format!(
        "title: r\nname: r\nlogsource: {{product: holdfast}}\ndetection: {{s: {{api.operation: {action}}}, condition: s}}\n"
    );
    load_texts(vec![("r.yml".to_owned(), text)]).0
}

fn progress(alerts: u64) -> Input {
    Input::Progress { events: 100, alerts: BTreeMap::from([("r".into(), alerts)]) }
}

fn propose(set: RuleSetId) -> Input {
    Input::Propose { set, refused: 0 }
}

/// Returns the forecast of a one-day backtest with a given number of alerts.
fn forecast(set: RuleSetId, alerts: u64) -> Input {
    Input::Forecast { set, forecast: BTreeMap::from([("r".into(), Forecast::new(alerts, 24 * HOUR_MS))]) }
}

struct RolloutFixture {
    rollout: Rollout,
    old: RuleSetId,
    new: RuleSetId,
}

fn limits() -> RolloutLimits {
    RolloutLimits { shadow_ms: HOUR_MS, alerts_free: 20, ..RolloutLimits::default() }
}

fn new_fixture() -> RolloutFixture {
    let old = rules_matching("login").fingerprint();
    let new = rules_matching("denied").fingerprint();
    assert_ne!(old, new);
    RolloutFixture { rollout: Rollout::new(old, limits()), old, new }
}

impl RolloutFixture {
    fn step(&mut self, now_ms: u64, input: Input) -> Vec<Effect> {
        let mut effects = Vec::new();
        self.rollout.step(now_ms, input, &mut effects);
        effects
    }

    /// Proposes a set with a forecast of a given number of alerts a day.
    fn propose(&mut self, now_ms: u64, set: RuleSetId, alerts: u64) -> Vec<Effect> {
        let mut effects = self.step(now_ms, propose(set));
        effects.extend(self.step(now_ms, forecast(set, alerts)));
        effects
    }
}

#[test]
fn new_rules_are_activated_when_alert_volume_is_as_expected() {
    let mut fixture = new_fixture();
    let old = fixture.old;
    let new = fixture.new;
    assert_eq!(fixture.propose(0, new, 48), [Effect::Shadow(new)]);
    assert_eq!(fixture.step(HOUR_MS - 1, progress(2)), []);
    assert_eq!(fixture.rollout.active(), old);
    assert_eq!(fixture.step(HOUR_MS, Input::Tick), [Effect::Promote(new)]);
    assert_eq!(fixture.rollout.active(), new);
    assert_eq!(fixture.step(20 * HOUR_MS, progress(40)), []);
    assert_eq!(fixture.step(25 * HOUR_MS, Input::Tick), [Effect::Settled(new)]);
    assert_eq!(fixture.rollout.phase(), &RolloutPhase::Steady);
}

#[test]
fn rollout_discards_rule_set_that_exceeds_alert_forecast() {
    let mut fixture = new_fixture();
    fixture.propose(0, fixture.new, 10);
    let effects = fixture.step(60_000, progress(1_000));
    assert!(
        matches!(&effects[..], [Effect::Discard { set, reason: AbortReason::TooManyAlerts { alerts: 1_000, .. } }] if *set == fixture.new)
    );
    assert_eq!((fixture.rollout.active(), fixture.rollout.phase()), (fixture.old, &RolloutPhase::Steady));
}

#[test]
fn promoted_rule_set_is_rolled_back_on_excess_alerts_or_failure() {
    for input in [progress(5_000), Input::Failed { rule: "r".into(), reason: "state evicted".into() }] {
        let mut fixture = new_fixture();
        fixture.propose(0, fixture.new, 10);
        fixture.step(HOUR_MS, Input::Tick);
        let effects = fixture.step(2 * HOUR_MS, input);
        assert!(
            matches!(&effects[..], [Effect::RollBack { from, to, .. }] if (*from, *to) == (fixture.new, fixture.old)),
            "{effects:?}"
        );
        assert_eq!(fixture.rollout.active(), fixture.old);
        assert_eq!(fixture.step(3 * HOUR_MS, progress(5_000)), []);
    }
}

#[test]
fn rule_rollout_tolerates_alerts_up_to_multiple_of_forecast() {
    let forecast = Forecast::new(240, 24 * HOUR_MS);
    let allowed = (3.0 * forecast.at_most_per_day / 24.0 * 2.0).ceil() as u64;
    for (alerts, is_accepted) in [(allowed, true), (allowed + 1, false)] {
        let mut fixture = new_fixture();
        fixture.rollout = Rollout::new(fixture.old, RolloutLimits { shadow_ms: 10 * HOUR_MS, ..limits() });
        fixture.propose(0, fixture.new, 240);
        assert_eq!(fixture.step(2 * HOUR_MS, progress(alerts)).is_empty(), is_accepted);
    }
}

#[test]
fn new_rules_stay_in_shadow_mode_until_alert_forecast_arrives() {
    for (expected, is_accepted) in [(24_000, true), (10, false)] {
        let mut fixture = new_fixture();
        let old = fixture.old;
        let new = fixture.new;
        assert_eq!(fixture.step(0, propose(new)), [Effect::Shadow(new)]);
        assert_eq!(fixture.step(HOUR_MS, progress(1_000)), []);
        assert_eq!(fixture.step(30 * HOUR_MS, Input::Tick), []);
        assert_eq!(fixture.step(30 * HOUR_MS, forecast(old, 24_000)), [], "forecast of another set");
        assert_eq!(fixture.rollout.active(), old);
        let effects = fixture.step(30 * HOUR_MS, forecast(new, expected));
        if is_accepted {
            assert_eq!(effects, [Effect::Promote(new)], "volume is within the forecast");
        } else {
            assert!(
                matches!(&effects[..], [Effect::Discard { reason: AbortReason::TooManyAlerts { .. }, .. }]),
                "{effects:?}"
            );
        }
    }
}

#[test]
fn rollout_ignores_second_alert_forecast_for_same_rules() {
    let mut fixture = new_fixture();
    fixture.propose(0, fixture.new, 10);
    assert_eq!(fixture.step(1, forecast(fixture.new, 1_000_000)), []);
    assert!(matches!(
        fixture.step(2, progress(1_000))[..],
        [Effect::Discard { reason: AbortReason::TooManyAlerts { .. }, .. }]
    ));
}

#[test]
fn rollout_can_be_aborted_before_alert_forecast_arrives() {
    for (input, is_intended) in [
        (Input::Failed { rule: "r".into(), reason: "state evicted".into() }, false),
        (Input::Cancel, false),
        (propose(rules_matching("login").fingerprint()), true),
    ] {
        let mut fixture = new_fixture();
        fixture.step(0, propose(fixture.new));
        let effects = fixture.step(1, input);
        assert!(
            matches!(&effects[..], [Effect::Discard { reason, .. }] if reason.is_intended() == is_intended),
            "{effects:?}"
        );
        assert_eq!(fixture.step(2, forecast(fixture.new, 10)), [], "forecast of a discarded set");
        assert_eq!((fixture.rollout.active(), fixture.rollout.phase()), (fixture.old, &RolloutPhase::Steady));
    }
}

#[test]
fn rollout_ends_shadow_mode_early_after_enough_events() {
    let mut fixture = new_fixture();
    fixture.propose(0, fixture.new, 10);
    let events = Input::Progress { events: 10_000_000, alerts: BTreeMap::new() };
    assert_eq!(fixture.step(1, events), [Effect::Promote(fixture.new)]);
}

#[test]
fn rollout_discards_invalid_replaced_or_cancelled_rule_sets() {
    let mut fixture = new_fixture();
    let refused = Input::Propose { set: fixture.new, refused: 2 };
    assert!(matches!(
        fixture.step(0, refused)[..],
        [Effect::Discard { reason: AbortReason::InvalidRules { documents: 2 }, .. }]
    ));
    fixture.propose(0, fixture.new, 1);
    assert_eq!(fixture.propose(1, fixture.new, 1), [], "repeated proposal");
    let newer = rules_matching("logout").fingerprint();
    let effects = fixture.propose(2, newer, 1);
    assert_eq!(effects, [Effect::Discard { set: fixture.new, reason: AbortReason::Replaced }, Effect::Shadow(newer)]);
    assert!(matches!(fixture.step(3, Input::Cancel)[..], [Effect::Discard { reason: AbortReason::Cancelled, .. }]));
    assert_eq!(fixture.propose(4, fixture.old, 1), [], "set is already active");
}

#[test]
fn reverting_to_previous_rules_aborts_or_rolls_back_rollout() {
    let mut fixture = new_fixture();
    fixture.propose(0, fixture.new, 10);
    let discarded = Effect::Discard { set: fixture.new, reason: AbortReason::Reverted };
    assert_eq!(fixture.propose(1, fixture.old, 10), [discarded]);
    assert_eq!((fixture.step(2 * HOUR_MS, Input::Tick), fixture.rollout.phase()), (Vec::new(), &RolloutPhase::Steady));
    fixture.propose(2 * HOUR_MS, fixture.new, 10);
    fixture.step(3 * HOUR_MS, Input::Tick);
    assert_eq!(fixture.propose(3 * HOUR_MS, fixture.new, 10), [], "set is already watched");
    let rolled_back = Effect::RollBack { from: fixture.new, to: fixture.old, reason: AbortReason::Reverted };
    assert_eq!(fixture.propose(4 * HOUR_MS, fixture.old, 10), [rolled_back]);
    assert_eq!((fixture.rollout.active(), fixture.rollout.phase()), (fixture.old, &RolloutPhase::Steady));
}

#[test]
fn alert_forecast_upper_bound_matches_poisson_tables() {
    // The exact bounds are 4.605, 11.605 and 126.5 (99 %, one-sided).
    for (count, expected) in [(0, 4.605), (4, 11.605), (100, 126.5)] {
        let bound = Forecast::new(count, 24 * HOUR_MS).at_most_per_day;
        assert!((bound - expected).abs() / expected < 0.02, "{count}: {bound}");
    }
}

#[test]
fn shadow_mode_and_backtest_count_same_alerts() {
    let old = rules_matching("login");
    let new = rules_matching("denied");
    let event = |n: u64| {
        let action = if n.is_multiple_of(2) { "denied" } else { "login" };
        audit_event(n, n * 60_000, json!({"action": action, "outcome": "success", "user": "ann"}))
    };
    let raw_events: Vec<RawEvent> = (0..100)
        .map(|n| {
            let event = event(n);
            RawEvent { source: SourceKind::Audit, received_ms: NOW_MS, position: event.position, bytes: event.raw }
        })
        .collect();
    let forecast = backtest(&new, &raw_events).forecast();
    assert_eq!(forecast["r"].alerts, 50);
    let mut detectors = [old, new.in_shadow()].map(|rules| Detector::new(rules, DetectorOptions::default()));
    let mut effects = Vec::new();
    for n in 0..100 {
        for detector in &mut detectors {
            detector.step(NOW_MS, DetectorInput::Event(event(n)), &mut effects);
        }
    }
    assert_eq!((effects.len(), detectors[1].shadows()["r"].count), (50, 50));
    assert_eq!(detectors[1].rules().fingerprint(), new.fingerprint(), "shadow mode keeps the fingerprint");
}

proptest! {
    // Invariant (detection): New rules go live only after their alerts were predicted.
    #[test]
    fn rollout_never_activates_rules_before_alert_forecast_arrives(
        inputs in proptest::collection::vec((0_u8..8, 0_u64..3 * HOUR_MS, 0_u64..400), 0..60)
    ) {
        let sets: Vec<RuleSetId> = ["login", "denied", "logout"].iter().map(|action| rules_matching(action).fingerprint()).collect();
        let mut rollout = Rollout::new(sets[0], RolloutLimits::default());
        let mut now_ms = 0;
        let mut active = sets[0];
        let mut shadow: Option<RuleSetId> = None;
        let mut previous: Option<RuleSetId> = None;
        let mut has_forecast = false;
        for (kind, after_ms, number) in inputs {
            now_ms += after_ms;
            let set = sets[usize::try_from(number % 3).unwrap()];
            let input = match kind {
                0 => propose(set),
                1 => progress(number),
                2 => Input::Failed { rule: Arc::from("r"), reason: String::new() },
                3 => Input::Cancel,
                4 | 5 => forecast(set, number),
                _ => Input::Tick,
            };
            has_forecast |= matches!(&input, Input::Forecast { set, .. } if shadow == Some(*set));
            let mut effects = Vec::new();
            rollout.step(now_ms, input, &mut effects);
            for effect in effects {
                match effect {
                    Effect::Shadow(set) => {
                        prop_assert!(shadow.is_none() && set != active);
                        (shadow, has_forecast) = (Some(set), false);
                    }
                    Effect::Promote(set) => {
                        prop_assert_eq!((shadow.take(), has_forecast), (Some(set), true));
                        previous = Some(std::mem::replace(&mut active, set));
                    }
                    Effect::Discard { set, reason } => {
                        prop_assert_eq!(shadow.take(), Some(set));
                        let is_for_volume = matches!(reason, AbortReason::TooManyAlerts { .. });
                        prop_assert!(has_forecast || !is_for_volume);
                    }
                    Effect::RollBack { from, to, .. } => {
                        prop_assert_eq!((active, previous.take()), (from, Some(to)));
                        active = to;
                    }
                    Effect::Settled(set) => prop_assert!(set == active && previous.take().is_some()),
                }
            }
            prop_assert_eq!(rollout.active(), active);
        }
    }
}
