//! Shards of a rule set: each rule is in one shard, together with all rules it depends on, and all shards together
//! raise the same alerts as the whole set.
#![allow(clippy::unwrap_used, reason = "a test that cannot go on has failed")]

use crate::support;

use detection::AlertId;
use detection::engine::{Detector, DetectorOptions};
use detection::rules::{RuleSet, load_dir, load_texts};
use proptest::prelude::*;
use serde_json::json;
use std::collections::{BTreeMap, BTreeSet};
use support::{PackCase, audit_event, pack_path, run_detector};

const ACTIONS: [&str; 4] = ["login", "login.failed", "denied", "record.view"];

/// Returns rules on single actions, and correlations of rules and earlier correlations.
fn rules_yaml(rules: usize, correlations: &[(bool, Vec<usize>)]) -> String {
    let mut text = String::new();
    for rule in 0..rules {
        let detection = json!({"s": {"api.operation": ACTIONS[rule % ACTIONS.len()]}, "condition": "s"});
        let rule = json!({"title": format!("rule {rule}"), "name": format!("r{rule}"), "alerts": rule % 3 == 0,
            "logsource": {"product": "holdfast"}, "detection": detection});
        text += &format!("{rule}\n---\n");
    }
    for (index, (ordered, inputs)) in correlations.iter().enumerate() {
        let mut inputs: Vec<String> = inputs
            .iter()
            .map(|other| other % (rules + index))
            .map(|other| if other < rules { format!("r{other}") } else { format!("c{}", other - rules) })
            .collect();
        inputs.dedup();
        let (kind, condition) = if *ordered && inputs.len() > 1 {
            ("temporal_ordered", json!(null))
        } else {
            ("event_count", json!({"gte": 2}))
        };
        let mut correlation = json!({"type": kind, "rules": inputs, "group-by": ["user.name"], "timespan": "1m"});
        if !condition.is_null() {
            correlation["condition"] = condition;
        }
        let rule =
            json!({"title": format!("correlation {index}"), "name": format!("c{index}"), "correlation": correlation});
        text += &format!("{rule}\n---\n");
    }
    text
}

fn load(text: String) -> RuleSet {
    let (rules, errors) = load_texts(vec![("random.yml".to_owned(), text)]);
    assert!(errors.is_empty(), "{errors:?}");
    rules
}

fn rule_ids(rules: &RuleSet) -> BTreeSet<String> {
    let single_event = rules.rules().iter().map(|rule| rule.header.reference.id.to_string());
    single_event.chain(rules.correlations().iter().map(|plan| plan.header.reference.id.to_string())).collect()
}

fn alert_ids(rules: RuleSet, events: &[events::Event]) -> BTreeSet<AlertId> {
    run_detector(&mut Detector::new(rules, DetectorOptions::default()), events.iter().cloned())
        .alerts
        .into_keys()
        .collect()
}

/// Returns audit events, each given by its action, its user and its time in seconds.
fn audit_events(events: &[(usize, u64, u64)]) -> Vec<events::Event> {
    let event = |(index, (action, user, time_s)): (usize, &(usize, u64, u64))| {
        let outcome = if ACTIONS[*action] == "login" { "success" } else { "failure" };
        let body = json!({"action": ACTIONS[*action], "outcome": outcome, "user": format!("u{user}")});
        audit_event(index as u64, time_s * 1_000, body)
    };
    events.iter().enumerate().map(event).collect()
}

/// Returns the shard of each rule.
fn shard_by_rule(rules: &RuleSet, shard_count: u32) -> BTreeMap<String, u32> {
    let mut shards = BTreeMap::new();
    for shard_index in 0..shard_count {
        for id in rule_ids(&rules.shard(shard_index, shard_count)) {
            assert_eq!(shards.insert(id, shard_index), None, "a rule is in two shards");
        }
    }
    shards
}

/// Returns the alerts of all shards, and checks that no two shards raise the same one.
fn sharded_alert_ids(rules: &RuleSet, shard_count: u32, events: &[events::Event]) -> BTreeSet<AlertId> {
    let mut combined = BTreeSet::new();
    for shard_index in 0..shard_count {
        for id in alert_ids(rules.shard(shard_index, shard_count), events) {
            assert!(combined.insert(id), "two shards raise an alert");
        }
    }
    combined
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 60, ..ProptestConfig::default() })]

    #[test]
    fn each_rule_and_alert_belongs_to_exactly_one_shard(
        rules in 1_usize..12,
        correlations in proptest::collection::vec((any::<bool>(), proptest::collection::vec(0_usize..100, 1..4)), 0..8),
        shard_count in 1_u32..7,
        events in proptest::collection::vec((0_usize..4, 0_u64..3, 0_u64..200), 0..60),
    ) {
        let full_set = load(rules_yaml(rules, &correlations));
        let shards = shard_by_rule(&full_set, shard_count);
        prop_assert_eq!(&shards.keys().cloned().collect::<BTreeSet<_>>(), &rule_ids(&full_set));
        prop_assert!(full_set.shard(shard_count, shard_count).rules().is_empty());
        let events = audit_events(&events);
        prop_assert_eq!(sharded_alert_ids(&full_set, shard_count, &events), alert_ids(full_set.clone(), &events));
    }

    #[test]
    fn adding_rules_keeps_shard_assignments(rules in 1_usize..10, added in 1_usize..5, shard_count in 1_u32..7) {
        let inputs = vec![(false, vec![0]), (true, vec![0, 1])];
        let before = shard_by_rule(&load(rules_yaml(rules, &inputs)), shard_count);
        let mut text = rules_yaml(rules, &inputs);
        for index in 0..added {
            text += &format!("title: a{index}\nname: a{index}\nlogsource: {{}}\ndetection: {{s: {{x: y}}, condition: s}}\n---\n");
        }
        let after = shard_by_rule(&load(text), shard_count);
        for (id, shard) in before {
            prop_assert_eq!(after[&id], shard);
        }
    }
}

#[test]
fn out_of_order_events_give_same_nested_correlation_alerts() {
    let correlations =
        [(false, vec![0]), (false, vec![2]), (true, vec![2, 1]), (false, vec![0]), (false, vec![4, 3, 1])];
    let rules = load(rules_yaml(2, &correlations));
    let mut events = audit_events(&[(0, 2, 45), (0, 2, 97), (0, 2, 120), (0, 2, 148), (1, 2, 148), (0, 2, 97)]);
    let out_of_order = alert_ids(rules.clone(), &events);
    events.sort_by_key(|event| event.time_ms);
    assert_eq!(out_of_order, alert_ids(rules, &events));
}

#[test]
fn sharding_does_not_change_alerts_of_built_in_rules() {
    let (rules, errors) = load_dir(&pack_path());
    assert!(errors.is_empty(), "{errors:?}");
    for file in std::fs::read_dir(pack_path().join("tests")).unwrap() {
        let cases: Vec<PackCase> =
            serde_yaml_ng::from_str(&std::fs::read_to_string(file.unwrap().path()).unwrap()).unwrap();
        for case in cases {
            let events = case.events();
            assert_eq!(sharded_alert_ids(&rules, 4, &events), alert_ids(rules.clone(), &events), "{}", case.name);
        }
    }
}
