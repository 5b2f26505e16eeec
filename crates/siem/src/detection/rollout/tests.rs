//! Tests of rollouts, step by step and with random sequences of actions.

use super::*;
use bytes::Bytes;
use detection::engine::DetectorOptions;
use detection::report::Forecast;
use detection::{Severity, SourceKind};
use proptest::prelude::*;

fn threshold_rules_with(threshold: u32, level: &str, extra_yaml: &str) -> Arc<RuleSet> {
    let text = format!(
        "title: Knock\nname: knock\nlogsource: {{product: doors}}\ndetection: {{s: {{door: '*'}}, condition: s}}\n\
         level: low\n---\ntitle: Knocks\nname: knocks\nlevel: {level}\n{extra_yaml}correlation: {{type: event_count, \
         rules: [knock], group-by: [door], timespan: 5m, condition: {{gte: {threshold}}}}}\n"
    );
    let (rules, errors) = detection::rules::load_texts(vec![("a.yml".into(), text)]);
    assert!(errors.is_empty(), "{errors:?}");
    Arc::new(rules)
}

fn threshold_rules(threshold: u32) -> Arc<RuleSet> {
    threshold_rules_with(threshold, "medium", "")
}

/// Returns independent rules on single events, each for a door of its own.
fn door_rules(doors: &[&str]) -> Arc<RuleSet> {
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

fn knock_event(number: u64, door: u64) -> RawEvent {
    let text = format!("{{\"product\":\"doors\",\"door\":\"d{door}\",\"time\":{}}}", 1_000 + number);
    let position = Some(detection::Position { stream: "events/eu".into(), sequence: number });
    RawEvent { source: SourceKind::Ndjson, received_ms: 1_000 + number, position, bytes: Bytes::from(text) }
}

/// A shard without a node: its detector and its rollout.
struct TestShard {
    rollouts: Rollouts,
    detector: Detector,
    next_sequence: u64,
}

impl TestShard {
    fn new(initial: Arc<RuleSet>, limits: RolloutLimits) -> Self {
        let detector = Detector::new(Arc::clone(&initial), DetectorOptions::default());
        Self { rollouts: Rollouts::new(initial, limits), detector, next_sequence: 0 }
    }

    fn knock(&mut self, now_ms: u64, door: u64) -> Vec<Effect> {
        let mut effects = Vec::new();
        let raw = knock_event(self.next_sequence, door);
        self.next_sequence += 1;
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
    fn propose_without_forecast(&mut self, now_ms: u64, new: &Arc<RuleSet>) {
        self.rollouts.propose(now_ms, Arc::clone(new), None);
    }

    /// Applies the decisions, and returns the changes as text.
    fn apply_changes(&mut self) -> Vec<String> {
        let changes = self.rollouts.take_changes();
        self.rollouts.apply(&mut self.detector);
        changes.iter().map(ToString::to_string).collect()
    }

    fn is_active(&self, rules: &RuleSet) -> bool {
        self.detector.rules().content_hash() == rules.content_hash()
            && self.rollouts.active().content_hash() == rules.content_hash()
    }
}

fn limits(shadow_ms: u64) -> RolloutLimits {
    RolloutLimits { shadow_ms, watch_ms: 100_000, alerts_free: 5, ..RolloutLimits::default() }
}

#[test]
fn new_detection_rules_run_in_shadow_mode_before_activation() {
    let old = threshold_rules(3);
    let new = threshold_rules(4);
    let mut shard = TestShard::new(Arc::clone(&old), limits(10_000));
    shard.propose(0, &old);
    assert_eq!(shard.apply_changes(), Vec::<String>::new(), "the same rules are nothing new");
    shard.propose(0, &new);
    shard.rollouts.tick(5_000, 5_000);
    assert_eq!(shard.apply_changes(), ["on trial in shadow: knocks"]);
    assert!(shard.is_active(&old));
    shard.rollouts.tick(10_000, 10_000);
    assert_eq!(shard.apply_changes(), ["in charge, and watched: knocks"]);
    assert!(shard.is_active(&new));
}

#[test]
fn editing_other_rules_does_not_affect_running_rollout() {
    let mut shard = TestShard::new(door_rules(&["d1"]), limits(10_000));
    shard.propose(0, &door_rules(&["d1", "d2"]));
    assert_eq!(shard.apply_changes(), ["on trial in shadow: d2"]);
    // One rule is added, one is edited, and one is removed again.
    shard.propose(4_000, &door_rules(&["d1", "d2", "d3"]));
    assert_eq!(shard.apply_changes(), ["on trial in shadow: d3"]);
    shard.propose(8_000, &door_rules(&["d1, d9", "d2", "d3"]));
    shard.apply_changes();
    let last = door_rules(&["d1, d9", "d2"]);
    shard.propose(9_000, &last);
    shard.apply_changes();
    let rollout = shard.rollouts.status(9_000).rollout.unwrap();
    let rule_phase = |rule: &str| (rollout.phases[rule].since_ms, rollout.phases[rule].until_ms);
    assert_eq!((rule_phase("d2"), rule_phase("d1")), ((0, 10_000), (8_000, 18_000)));
    shard.rollouts.tick(10_000, 10_000);
    assert_eq!(shard.apply_changes(), ["in charge, and watched: d2"]);
    assert_eq!((shard.knock(10_001, 2).len(), shard.knock(10_001, 9).len()), (1, 0));
    shard.rollouts.tick(18_000, 18_000);
    assert_eq!(shard.apply_changes(), ["in charge, and watched: d1"]);
    assert!(shard.is_active(&last));
    assert_eq!(shard.knock(18_001, 9).len(), 1);
}

#[test]
fn noisy_rule_does_not_block_rollout_of_other_rules() {
    let mut shard = TestShard::new(door_rules(&["d1"]), limits(10_000));
    let new = door_rules(&["d1", "d2", "d3"]);
    shard.propose(0, &new);
    shard.apply_changes();
    (0..6).for_each(|number| assert!(shard.knock(number, 2).is_empty()));
    let changes = shard.apply_changes();
    assert!(changes.len() == 1 && changes[0].starts_with("discarded: d2 (d2 raised"), "{changes:?}");
    shard.rollouts.tick(10_000, 10_000);
    assert_eq!(shard.apply_changes(), ["in charge, and watched: d3"]);
    assert_eq!((shard.knock(10_001, 2).len(), shard.knock(10_001, 3).len()), (0, 1));
    let rejected = shard.rollouts.status(10_001).rejected.unwrap();
    assert_eq!(rejected.rules, [Arc::from("d2")]);
    // The rule is tried again only after its semantic hash has changed.
    shard.propose(10_002, &door_rules(&["d1", "d2", "d3", "d4"]));
    assert_eq!(shard.apply_changes(), ["on trial in shadow: d4"]);
    shard.propose(10_003, &door_rules(&["d1", "d2, d7", "d3", "d4"]));
    assert_eq!(shard.apply_changes(), ["on trial in shadow: d2"]);
}

#[test]
fn manually_activated_detection_rule_can_be_rolled_back_automatically() {
    let mut shard = TestShard::new(door_rules(&["d1"]), limits(10_000));
    let new = door_rules(&["d1", "d2", "d3"]);
    shard.propose_without_forecast(5_000, &new);
    shard.apply_changes();
    let semantic_hash = new.header("d2").unwrap().reference.semantic_hash;
    let promotion = Promotion { rule: "d2".into(), semantic_hash, at_ms: 4_000, by: "ann".into(), why: None };
    let outdated = Promotion { semantic_hash: shard.rollouts.active_id, ..promotion.clone() };
    shard.rollouts.promote(6_000, &[outdated]);
    assert_eq!(shard.apply_changes(), Vec::<String>::new(), "the promotion is for another version of the rule");
    shard.rollouts.promote(6_000, &[promotion]);
    assert_eq!(shard.apply_changes(), ["in charge, and watched: d2"]);
    assert_eq!((shard.knock(6_001, 2).len(), shard.knock(6_001, 3).len()), (1, 0));
    (0..5).for_each(|_| assert_eq!(shard.knock(6_002, 2).len(), 1));
    shard.propose(6_003, &new);
    let changes = shard.apply_changes();
    assert!(changes.len() == 1 && changes[0].starts_with("rolled back: d2"), "{changes:?}");
    assert_eq!(shard.knock(6_004, 2).len(), 0);
}

#[test]
fn removed_rule_deactivates_immediately() {
    let mut shard = TestShard::new(door_rules(&["d1", "d2"]), limits(10_000));
    let fewer = door_rules(&["d1"]);
    shard.propose(0, &fewer);
    assert_eq!(shard.apply_changes(), ["in charge at once: d2"]);
    assert!(shard.is_active(&fewer) && shard.rollouts.phase() == "steady");
}

#[test]
fn rule_rollout_discards_noisy_rules_without_retry() {
    let old = threshold_rules(3);
    let new = threshold_rules(1);
    let mut shard = TestShard::new(Arc::clone(&old), limits(10_000));
    shard.propose(0, &new);
    shard.apply_changes();
    for number in 0..6 {
        shard.knock(number, number);
    }
    let changes = shard.rollouts.take_changes();
    assert!(changes.len() == 1 && changes[0].kind == PhaseChangeKind::Discarded, "{changes:?}");
    assert!(
        changes[0].failure_reason().unwrap().contains("knocks") && changes[0].failure_alert(0).is_some(),
        "{changes:?}"
    );
    shard.apply_changes();
    assert!(shard.is_active(&old));
    shard.propose(10, &new);
    assert_eq!(shard.apply_changes(), Vec::<String>::new());
    // The repaired rule has the same semantic hash, and is accepted nevertheless.
    let repaired = threshold_rules_with(1, "medium", "shadow: true\n");
    shard.propose(20, &repaired);
    assert_eq!(shard.apply_changes(), ["in charge at once: knock, knocks"], "a rule in shadow raises nothing");
    assert!(shard.is_active(&repaired));
}

#[test]
fn alerts_about_degraded_detection_do_not_roll_back_rules() {
    let old = threshold_rules(3);
    let new = threshold_rules(4);
    let mut shard = TestShard::new(old, limits(10_000));
    shard.propose(0, &new);
    shard.apply_changes();
    shard.rollouts.tick(10_000, 10_000);
    assert_eq!(shard.apply_changes(), ["in charge, and watched: knocks"]);
    let degraded =
        |n: u64| detection::engine::coverage_degraded_alert("platform".into(), n, "a", format!("{n} were lost"));
    let effects: Vec<Effect> = (0..100).map(|n| Effect::Alert(Arc::new(degraded(n)))).collect();
    shard.rollouts.observe(10_001, 100, &effects);
    assert_eq!(shard.apply_changes(), Vec::<String>::new());
    assert!(shard.is_active(&new));
}

#[test]
fn new_rules_activate_only_after_alert_volume_is_estimated() {
    for (expected, change) in [(24_000, "in charge"), (0, "discarded")] {
        let old = threshold_rules(3);
        let new = threshold_rules(1);
        let mut shard = TestShard::new(Arc::clone(&old), limits(10_000));
        shard.propose_without_forecast(0, &new);
        shard.apply_changes();
        (0..100).for_each(|number| assert_eq!(shard.knock(number, number), Vec::new()));
        shard.rollouts.tick(50_000, 50_000);
        assert_eq!(shard.apply_changes(), Vec::<String>::new(), "no decision without a forecast");
        assert!(shard.is_active(&old));
        let forecast_for = |rule: &str| (rule.into(), Forecast::new(expected, 86_400_000));
        let forecast = Forecasts::from([forecast_for("knocks"), forecast_for("another shard's")]);
        shard.rollouts.propose(50_000, Arc::clone(&new), Some(&forecast));
        let changes = shard.apply_changes();
        assert!(changes.len() == 1 && changes[0].starts_with(change), "{changes:?}");
    }
}

#[test]
fn noisy_active_rules_are_rolled_back() {
    let old = threshold_rules(3);
    let new = threshold_rules(1);
    let mut shard = TestShard::new(Arc::clone(&old), limits(0));
    shard.propose(0, &new);
    shard.apply_changes();
    shard.rollouts.tick(0, 0);
    shard.apply_changes();
    assert!(shard.is_active(&new));
    for number in 0..6 {
        shard.knock(10, number);
    }
    let changes = shard.rollouts.take_changes();
    assert!(
        changes.len() == 1 && changes[0].kind == PhaseChangeKind::RolledBack && changes[0].failure_alert(0).is_some(),
        "{changes:?}"
    );
    shard.apply_changes();
    assert!(shard.is_active(&old));
}

#[test]
fn second_rule_rollout_succeeds_after_first_completes() {
    let sets = [threshold_rules(3), threshold_rules(4), threshold_rules(5)];
    let mut shard = TestShard::new(Arc::clone(&sets[0]), limits(10_000));
    for (index, now_ms) in [(1, 0), (2, 20_000)] {
        shard.propose(now_ms, &sets[index]);
        shard.apply_changes();
        shard.rollouts.tick(now_ms + 10_000, now_ms + 10_000);
        shard.apply_changes();
        assert!(shard.is_active(&sets[index]), "{index}");
    }
}

#[test]
fn reverting_rule_change_cancels_its_rollout() {
    let old = threshold_rules(3);
    let new = threshold_rules(4);
    let mut shard = TestShard::new(Arc::clone(&old), limits(10_000));
    shard.propose(0, &new);
    shard.apply_changes();
    shard.propose(1_000, &old);
    let changes = shard.rollouts.take_changes();
    assert!(changes.len() == 1 && changes[0].kind == PhaseChangeKind::Discarded, "{changes:?}");
    assert!(
        changes[0].failure_alert(0).is_none() && changes[0].failure_reason().is_none(),
        "a revert is not a failure"
    );
    shard.rollouts.tick(20_000, 20_000);
    shard.apply_changes();
    assert!(shard.is_active(&old));
    // The change is undone, and then requested again.
    shard.propose(20_000, &new);
    shard.apply_changes();
    shard.rollouts.tick(30_000, 30_000);
    shard.apply_changes();
    assert!(shard.is_active(&new));
    shard.propose(31_000, &old);
    shard.apply_changes();
    assert!(shard.is_active(&old), "the previous rules need no rollout");
}

#[test]
fn editing_only_rule_severity_takes_effect_immediately() {
    let old = threshold_rules(2);
    let new = threshold_rules_with(2, "high", "");
    let mut shard = TestShard::new(Arc::clone(&old), limits(10_000));
    shard.knock(0, 7);
    shard.propose(0, &new);
    assert_eq!(shard.apply_changes(), ["in charge at once"]);
    assert!(shard.is_active(&new));
    let effects = shard.knock(1, 7);
    assert!(matches!(&effects[..], [Effect::Alert(alert)] if alert.severity == Severity::High), "{effects:?}");
}

#[test]
fn correlation_state_survives_rule_rollout_and_rollback() {
    let old = threshold_rules(3);
    let new = threshold_rules(4);
    let mut shard = TestShard::new(Arc::clone(&old), limits(10_000));
    shard.propose(0, &new);
    shard.apply_changes();
    (0..2).for_each(|_| assert!(shard.knock(1, 1).is_empty()));
    shard.rollouts.tick(10_000, 10_000);
    shard.apply_changes();
    assert!(shard.is_active(&new));
    // The fourth event raises the alert, counting those that were seen in shadow.
    (0..2).for_each(|_| assert_eq!(shard.knock(10_001, 2), Vec::new()));
    assert_eq!(shard.knock(10_001, 1), Vec::new());
    assert_eq!(shard.knock(10_002, 1).len(), 1);
    shard.propose(10_003, &old);
    shard.apply_changes();
    assert!(shard.is_active(&old));
    assert_eq!(shard.knock(10_004, 2).len(), 1, "two of the three knocks came under the reverted rules");
}

/// An action on a shard.
#[derive(Clone, Debug)]
enum ShardAction {
    Propose(usize),
    /// The forecast for the last requested rules becomes available.
    Forecast(u64),
    Knock(u64),
    Tick(u64),
    /// The node carries out the decisions.
    Apply,
}

fn action_sequences() -> impl Strategy<Value = Vec<ShardAction>> {
    let action = prop_oneof![
        (0..6_usize).prop_map(ShardAction::Propose),
        (0..9_u64).prop_map(ShardAction::Knock),
        prop_oneof![Just(0_u64), Just(10_000)].prop_map(ShardAction::Forecast),
        prop_oneof![Just(100_u64), Just(10_000), Just(50_000), Just(100_000)].prop_map(ShardAction::Tick),
        Just(ShardAction::Apply),
    ];
    proptest::collection::vec(action, 0..60)
}

proptest! {
    #[test]
    fn rule_rollout_always_finishes_after_random_actions(actions in action_sequences()) {
        let sets = [
            threshold_rules(1), threshold_rules(3), threshold_rules(4), threshold_rules_with(3, "high", ""), threshold_rules_with(4, "low", "shadow: true\n"),
            threshold_rules_with(1, "low", "shadow: true\n"),
        ];
        let mut shard = TestShard::new(Arc::clone(&sets[1]), limits(10_000));
        let mut now_ms = 0;
        let mut requested = Arc::clone(&sets[1]);
        for action in actions {
            match action {
                ShardAction::Propose(index) => {
                    requested = Arc::clone(&sets[index]);
                    shard.propose_without_forecast(now_ms, &requested);
                }
                ShardAction::Forecast(alerts) => {
                    let forecast = Forecasts::from([("knocks".into(), Forecast::new(alerts, 86_400_000))]);
                    shard.rollouts.propose(now_ms, Arc::clone(&requested), Some(&forecast));
                }
                ShardAction::Knock(door) => {
                    shard.knock(now_ms, door);
                }
                ShardAction::Tick(ms) => {
                    now_ms += ms;
                    shard.detector.step(now_ms, detection::engine::Input::Tick, &mut Vec::new());
                    shard.rollouts.tick(now_ms, now_ms);
                }
                ShardAction::Apply => {
                    shard.apply_changes();
                }
            }
            let active = shard.rollouts.active().fingerprint();
            prop_assert!(sets.iter().any(|set| set.fingerprint() == active), "the active set was requested");
            prop_assert!(shard.rollouts.groups.len() <= 1, "dependent rules form one group");
        }
        // From here on, only the forecast arrives and time passes.
        shard.propose(now_ms, &requested);
        for _ in 0..3 {
            now_ms += 100_000;
            shard.rollouts.tick(now_ms, now_ms);
            shard.apply_changes();
        }
        let is_rejected = shard.rollouts.status(now_ms).rejected.is_some();
        prop_assert!(is_rejected != shard.is_active(&requested));
        prop_assert_eq!((shard.rollouts.phase(), shard.rollouts.shadow_detector.is_none()), ("steady", true));
    }
}

#[test]
fn only_initial_rules_skip_rollout() {
    let mut shard = TestShard::new(Arc::default(), limits(600_000));
    let first = threshold_rules(3);
    for new in [&first, &threshold_rules(2)] {
        shard.rollouts.activate_initial(new);
        shard.propose(1_000, new);
        shard.apply_changes();
        assert!(shard.is_active(&first));
    }
}
