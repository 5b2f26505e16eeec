//! Tests of rollouts, step by step and with random sequences of actions.

use super::*;
use bytes::Bytes;
use detection::engine::DetectorOptions;
use detection::report::Forecast;
use detection::{Severity, SourceKind};
use proptest::prelude::*;

fn rules_of(threshold: u32, level: &str, more: &str) -> Arc<RuleSet> {
    let text = format!(
        "title: Knock\nname: knock\nlogsource: {{product: doors}}\ndetection: {{s: {{door: '*'}}, condition: s}}\n\
         level: low\n---\ntitle: Knocks\nname: knocks\nlevel: {level}\n{more}correlation: {{type: event_count, \
         rules: [knock], group-by: [door], timespan: 5m, condition: {{gte: {threshold}}}}}\n"
    );
    let (rules, errors) = detection::rules::load_texts(vec![("a.yml".into(), text)]);
    assert!(errors.is_empty(), "{errors:?}");
    Arc::new(rules)
}

fn rules(threshold: u32) -> Arc<RuleSet> {
    rules_of(threshold, "medium", "")
}

/// Returns independent rules on single events, each for a door of its own.
fn doors(doors: &[&str]) -> Arc<RuleSet> {
    let rule = |door: &&str| {
        let name = door.split(',').next().unwrap();
        let text = format!(
            "title: {name}\nname: {name}\nlogsource: {{product: doors}}\ndetection: {{s: {{door|contains: [{door}]}}, \
             condition: s}}\n"
        );
        (format!("{name}.yml"), text)
    };
    let (rules, errors) = detection::rules::load_texts(doors.iter().map(rule).collect());
    assert!(errors.is_empty(), "{errors:?}");
    Arc::new(rules)
}

fn knock_at(number: u64, door: u64) -> RawEvent {
    let text = format!("{{\"product\":\"doors\",\"door\":\"d{door}\",\"time\":{}}}", 1_000 + number);
    let position = Some(detection::Position { stream: "events/eu".into(), sequence: number });
    RawEvent { source: SourceKind::Ndjson, received_ms: 1_000 + number, position, bytes: Bytes::from(text) }
}

/// A shard without a node: its detector and its rollout.
struct Shard {
    rollouts: Rollouts,
    detector: Detector,
    number: u64,
}

impl Shard {
    fn new(known: Arc<RuleSet>, limits: RolloutLimits) -> Self {
        let detector = Detector::new(Arc::clone(&known), DetectorOptions::default());
        Self { rollouts: Rollouts::new(known, limits), detector, number: 0 }
    }

    fn knock(&mut self, now_ms: u64, door: u64) -> Vec<Effect> {
        let mut effects = Vec::new();
        let raw = knock_at(self.number, door);
        self.number += 1;
        self.detector.process_raw(now_ms, &raw, &mut effects).unwrap();
        self.rollouts.process(now_ms, &raw, detection::EventOwner::FromEvent);
        self.rollouts.observe(now_ms, 1, &effects);
        effects
    }

    /// Requests rules with an empty forecast.
    fn propose(&mut self, now_ms: u64, new: &Arc<RuleSet>) {
        self.rollouts.propose(now_ms, Arc::clone(new), Some(&Forecasts::new()));
    }

    /// Requests rules whose forecast is not available yet.
    fn propose_early(&mut self, now_ms: u64, new: &Arc<RuleSet>) {
        self.rollouts.propose(now_ms, Arc::clone(new), None);
    }

    /// Applies the decisions, and returns the changes as text.
    fn settle(&mut self) -> Vec<String> {
        let told = self.rollouts.changes();
        self.rollouts.apply(&mut self.detector);
        told.iter().map(ToString::to_string).collect()
    }

    fn works_with(&self, rules: &RuleSet) -> bool {
        self.detector.rules().content_hash() == rules.content_hash()
            && self.rollouts.active().content_hash() == rules.content_hash()
    }
}

fn limits(shadow_ms: u64) -> RolloutLimits {
    RolloutLimits { shadow_ms, watch_ms: 100_000, alerts_free: 5, ..RolloutLimits::default() }
}

#[test]
fn new_rules_run_in_shadow_and_then_are_in_charge() {
    let old = rules(3);
    let new = rules(4);
    let mut shard = Shard::new(Arc::clone(&old), limits(10_000));
    shard.propose(0, &old);
    assert_eq!(shard.settle(), Vec::<String>::new(), "the same rules are nothing new");
    shard.propose(0, &new);
    shard.rollouts.tick(5_000, 5_000);
    assert_eq!(shard.settle(), ["on trial in shadow: knocks"]);
    assert!(shard.works_with(&old));
    shard.rollouts.tick(10_000, 10_000);
    assert_eq!(shard.settle(), ["in charge, and watched: knocks"]);
    assert!(shard.works_with(&new));
}

#[test]
fn an_edit_of_another_rule_neither_begins_a_trial_again_nor_ends_it() {
    let mut shard = Shard::new(doors(&["d1"]), limits(10_000));
    shard.propose(0, &doors(&["d1", "d2"]));
    assert_eq!(shard.settle(), ["on trial in shadow: d2"]);
    // One rule is added, one is edited, and one is removed again.
    shard.propose(4_000, &doors(&["d1", "d2", "d3"]));
    assert_eq!(shard.settle(), ["on trial in shadow: d3"]);
    shard.propose(8_000, &doors(&["d1, d9", "d2", "d3"]));
    shard.settle();
    let last = doors(&["d1, d9", "d2"]);
    shard.propose(9_000, &last);
    shard.settle();
    let trial = shard.rollouts.status(9_000).trial.unwrap();
    let rule_phase = |rule: &str| (trial.phases[rule].since_ms, trial.phases[rule].until_ms);
    assert_eq!((rule_phase("d2"), rule_phase("d1")), ((0, 10_000), (8_000, 18_000)));
    shard.rollouts.tick(10_000, 10_000);
    assert_eq!(shard.settle(), ["in charge, and watched: d2"]);
    assert_eq!((shard.knock(10_001, 2).len(), shard.knock(10_001, 9).len()), (1, 0));
    shard.rollouts.tick(18_000, 18_000);
    assert_eq!(shard.settle(), ["in charge, and watched: d1"]);
    assert!(shard.works_with(&last));
    assert_eq!(shard.knock(18_001, 9).len(), 1);
}

#[test]
fn a_rule_that_raises_too_much_does_not_keep_others_out_of_charge() {
    let mut shard = Shard::new(doors(&["d1"]), limits(10_000));
    let new = doors(&["d1", "d2", "d3"]);
    shard.propose(0, &new);
    shard.settle();
    (0..6).for_each(|number| assert!(shard.knock(number, 2).is_empty()));
    let told = shard.settle();
    assert!(told.len() == 1 && told[0].starts_with("discarded: d2 (d2 raised"), "{told:?}");
    shard.rollouts.tick(10_000, 10_000);
    assert_eq!(shard.settle(), ["in charge, and watched: d3"]);
    assert_eq!((shard.knock(10_001, 2).len(), shard.knock(10_001, 3).len()), (0, 1));
    let rejected = shard.rollouts.status(10_001).rejected.unwrap();
    assert_eq!(rejected.rules, [Arc::from("d2")]);
    // The rule is tried again only after its semantic hash has changed.
    shard.propose(10_002, &doors(&["d1", "d2", "d3", "d4"]));
    assert_eq!(shard.settle(), ["on trial in shadow: d4"]);
    shard.propose(10_003, &doors(&["d1", "d2, d7", "d3", "d4"]));
    assert_eq!(shard.settle(), ["on trial in shadow: d2"]);
}

#[test]
fn a_rule_that_somebody_wants_in_charge_comes_into_charge_at_once_and_is_watched() {
    let mut shard = Shard::new(doors(&["d1"]), limits(10_000));
    let new = doors(&["d1", "d2", "d3"]);
    shard.propose_early(5_000, &new);
    shard.settle();
    let meaning = new.header("d2").unwrap().reference.semantic_hash;
    let wanted = Promotion { rule: "d2".into(), meaning, at_ms: 4_000, by: "ann".into(), why: None };
    let other = Promotion { meaning: shard.rollouts.active_id, ..wanted.clone() };
    shard.rollouts.promote(6_000, &[other]);
    assert_eq!(shard.settle(), Vec::<String>::new(), "the promotion is for another version of the rule");
    shard.rollouts.promote(6_000, &[wanted]);
    assert_eq!(shard.settle(), ["in charge, and watched: d2"]);
    assert_eq!((shard.knock(6_001, 2).len(), shard.knock(6_001, 3).len()), (1, 0));
    (0..5).for_each(|_| assert_eq!(shard.knock(6_002, 2).len(), 1));
    shard.propose(6_003, &new);
    let told = shard.settle();
    assert!(told.len() == 1 && told[0].starts_with("rolled back: d2"), "{told:?}");
    assert_eq!(shard.knock(6_004, 2).len(), 0);
}

#[test]
fn a_rule_that_is_taken_away_is_gone_at_once() {
    let mut shard = Shard::new(doors(&["d1", "d2"]), limits(10_000));
    let less = doors(&["d1"]);
    shard.propose(0, &less);
    assert_eq!(shard.settle(), ["in charge at once: d2"]);
    assert!(shard.works_with(&less) && shard.rollouts.phase() == "steady");
}

#[test]
fn rules_that_would_raise_too_much_never_come_into_charge_and_are_not_tried_again() {
    let old = rules(3);
    let new = rules(1);
    let mut shard = Shard::new(Arc::clone(&old), limits(10_000));
    shard.propose(0, &new);
    shard.settle();
    for number in 0..6 {
        shard.knock(number, number);
    }
    let changes = shard.rollouts.changes();
    assert!(changes.len() == 1 && changes[0].kind == Kind::Discarded, "{changes:?}");
    assert!(changes[0].refusal().unwrap().contains("knocks") && changes[0].alert(0).is_some(), "{changes:?}");
    shard.settle();
    assert!(shard.works_with(&old));
    shard.propose(10, &new);
    assert_eq!(shard.settle(), Vec::<String>::new());
    // The repaired rule has the same semantic hash, and is accepted nevertheless.
    let repaired = rules_of(1, "medium", "shadow: true\n");
    shard.propose(20, &repaired);
    assert_eq!(shard.settle(), ["in charge at once: knock, knocks"], "a rule in shadow raises nothing");
    assert!(shard.works_with(&repaired));
}

#[test]
fn what_is_raised_in_no_rules_name_says_nothing_about_rules_that_are_watched() {
    let old = rules(3);
    let new = rules(4);
    let mut shard = Shard::new(old, limits(10_000));
    shard.propose(0, &new);
    shard.settle();
    shard.rollouts.tick(10_000, 10_000);
    assert_eq!(shard.settle(), ["in charge, and watched: knocks"]);
    let degraded =
        |n: u64| detection::engine::coverage_degraded_alert("platform".into(), n, "a", format!("{n} were lost"));
    let effects: Vec<Effect> = (0..100).map(|n| Effect::Alert(Arc::new(degraded(n)))).collect();
    shard.rollouts.observe(10_001, 100, &effects);
    assert_eq!(shard.settle(), Vec::<String>::new());
    assert!(shard.works_with(&new));
}

#[test]
fn what_a_backtest_saw_may_be_raised_and_until_it_is_known_rules_stay_in_shadow() {
    for (expected, change) in [(24_000, "in charge"), (0, "discarded")] {
        let old = rules(3);
        let new = rules(1);
        let mut shard = Shard::new(Arc::clone(&old), limits(10_000));
        shard.propose_early(0, &new);
        shard.settle();
        (0..100).for_each(|number| assert_eq!(shard.knock(number, number), Vec::new()));
        shard.rollouts.tick(50_000, 50_000);
        assert_eq!(shard.settle(), Vec::<String>::new(), "no decision without a forecast");
        assert!(shard.works_with(&old));
        let of = |rule: &str| (rule.into(), Forecast::new(expected, 86_400_000));
        let forecast = Forecasts::from([of("knocks"), of("another shard's")]);
        shard.rollouts.propose(50_000, Arc::clone(&new), Some(&forecast));
        let told = shard.settle();
        assert!(told.len() == 1 && told[0].starts_with(change), "{told:?}");
    }
}

#[test]
fn rules_in_charge_that_raise_too_much_are_rolled_back() {
    let old = rules(3);
    let new = rules(1);
    let mut shard = Shard::new(Arc::clone(&old), limits(0));
    shard.propose(0, &new);
    shard.settle();
    shard.rollouts.tick(0, 0);
    shard.settle();
    assert!(shard.works_with(&new));
    for number in 0..6 {
        shard.knock(10, number);
    }
    let changes = shard.rollouts.changes();
    assert!(changes.len() == 1 && changes[0].kind == Kind::RolledBack && changes[0].alert(0).is_some(), "{changes:?}");
    shard.settle();
    assert!(shard.works_with(&old));
}

#[test]
fn rules_may_change_again_while_those_before_are_watched() {
    let sets = [rules(3), rules(4), rules(5)];
    let mut shard = Shard::new(Arc::clone(&sets[0]), limits(10_000));
    for (place, now_ms) in [(1, 0), (2, 20_000)] {
        shard.propose(now_ms, &sets[place]);
        shard.settle();
        shard.rollouts.tick(now_ms + 10_000, now_ms + 10_000);
        shard.settle();
        assert!(shard.works_with(&sets[place]), "{place}");
    }
}

#[test]
fn a_change_that_is_taken_back_is_over_in_shadow_and_in_charge() {
    let old = rules(3);
    let new = rules(4);
    let mut shard = Shard::new(Arc::clone(&old), limits(10_000));
    shard.propose(0, &new);
    shard.settle();
    shard.propose(1_000, &old);
    let changes = shard.rollouts.changes();
    assert!(changes.len() == 1 && changes[0].kind == Kind::Discarded, "{changes:?}");
    assert!(changes[0].alert(0).is_none() && changes[0].refusal().is_none(), "a revert is not a failure");
    shard.rollouts.tick(20_000, 20_000);
    shard.settle();
    assert!(shard.works_with(&old));
    // The change is undone, and then requested again.
    shard.propose(20_000, &new);
    shard.settle();
    shard.rollouts.tick(30_000, 30_000);
    shard.settle();
    assert!(shard.works_with(&new));
    shard.propose(31_000, &old);
    shard.settle();
    assert!(shard.works_with(&old), "the previous rules need no rollout");
}

#[test]
fn rules_that_mean_the_same_take_their_place_at_once() {
    let old = rules(2);
    let new = rules_of(2, "high", "");
    let mut shard = Shard::new(Arc::clone(&old), limits(10_000));
    shard.knock(0, 7);
    shard.propose(0, &new);
    assert_eq!(shard.settle(), ["in charge at once"]);
    assert!(shard.works_with(&new));
    let effects = shard.knock(1, 7);
    assert!(matches!(&effects[..], [Effect::Alert(alert)] if alert.severity == Severity::High), "{effects:?}");
}

#[test]
fn what_began_under_one_set_goes_on_under_the_next_and_back_again() {
    let old = rules(3);
    let new = rules(4);
    let mut shard = Shard::new(Arc::clone(&old), limits(10_000));
    shard.propose(0, &new);
    shard.settle();
    (0..2).for_each(|_| assert!(shard.knock(1, 1).is_empty()));
    shard.rollouts.tick(10_000, 10_000);
    shard.settle();
    assert!(shard.works_with(&new));
    // The fourth event raises the alert, counting those that were seen in shadow.
    (0..2).for_each(|_| assert_eq!(shard.knock(10_001, 2), Vec::new()));
    assert_eq!(shard.knock(10_001, 1), Vec::new());
    assert_eq!(shard.knock(10_002, 1).len(), 1);
    shard.propose(10_003, &old);
    shard.settle();
    assert!(shard.works_with(&old));
    assert_eq!(shard.knock(10_004, 2).len(), 1, "two of the three knocks came under the reverted rules");
}

/// An action on a shard.
#[derive(Clone, Debug)]
enum Happening {
    Propose(usize),
    /// The forecast for the last requested rules becomes available.
    Foretell(u64),
    Knock(u64),
    Tick(u64),
    /// The node carries out the decisions.
    Settle,
}

fn happenings() -> impl Strategy<Value = Vec<Happening>> {
    let one = prop_oneof![
        (0..6_usize).prop_map(Happening::Propose),
        (0..9_u64).prop_map(Happening::Knock),
        prop_oneof![Just(0_u64), Just(10_000)].prop_map(Happening::Foretell),
        prop_oneof![Just(100_u64), Just(10_000), Just(50_000), Just(100_000)].prop_map(Happening::Tick),
        Just(Happening::Settle),
    ];
    proptest::collection::vec(one, 0..60)
}

proptest! {
    #[test]
    fn whatever_happens_a_set_is_in_charge_and_in_the_end_the_one_asked_for(actions in happenings()) {
        let sets = [
            rules(1), rules(3), rules(4), rules_of(3, "high", ""), rules_of(4, "low", "shadow: true\n"),
            rules_of(1, "low", "shadow: true\n"),
        ];
        let mut shard = Shard::new(Arc::clone(&sets[1]), limits(10_000));
        let mut now_ms = 0;
        let mut asked = Arc::clone(&sets[1]);
        for happening in actions {
            match happening {
                Happening::Propose(place) => {
                    asked = Arc::clone(&sets[place]);
                    shard.propose_early(now_ms, &asked);
                }
                Happening::Foretell(alerts) => {
                    let forecast = Forecasts::from([("knocks".into(), Forecast::new(alerts, 86_400_000))]);
                    shard.rollouts.propose(now_ms, Arc::clone(&asked), Some(&forecast));
                }
                Happening::Knock(door) => {
                    shard.knock(now_ms, door);
                }
                Happening::Tick(ms) => {
                    now_ms += ms;
                    shard.detector.step(now_ms, detection::engine::Input::Tick, &mut Vec::new());
                    shard.rollouts.tick(now_ms, now_ms);
                }
                Happening::Settle => {
                    shard.settle();
                }
            }
            let active = shard.rollouts.active().fingerprint();
            prop_assert!(sets.iter().any(|set| set.fingerprint() == active), "the active set was requested");
            prop_assert!(shard.rollouts.parts.len() <= 1, "dependent rules form one group");
        }
        // From here on, only the forecast arrives and time passes.
        shard.propose(now_ms, &asked);
        for _ in 0..3 {
            now_ms += 100_000;
            shard.rollouts.tick(now_ms, now_ms);
            shard.settle();
        }
        let is_rejected = shard.rollouts.status(now_ms).rejected.is_some();
        prop_assert!(is_rejected != shard.works_with(&asked));
        prop_assert_eq!((shard.rollouts.phase(), shard.rollouts.secondary.is_none()), ("steady", true));
    }
}

#[test]
fn only_the_first_stored_rules_need_no_trial() {
    let mut shard = Shard::new(Arc::default(), limits(600_000));
    let first = rules(3);
    for new in [&first, &rules(2)] {
        shard.rollouts.begin_with(new);
        shard.propose(1_000, new);
        shard.settle();
        assert!(shard.works_with(&first));
    }
}
