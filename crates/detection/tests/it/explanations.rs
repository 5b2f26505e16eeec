//! Explanations of correlations: those that can never fire, and why one fired for given events or what was missing.
#![allow(clippy::unwrap_used, reason = "a test that cannot go on has failed")]

use crate::support;

use detection::report::{CorrelationExplanation, EventCatalog, FindingKind, check, explain, explain_correlations};
use detection::rules::{RuleSet, load_dir, load_texts, load_texts_with};
use detection::sigma::Pipeline;
use events::Event;
use serde_json::{Value, json};
use std::collections::BTreeMap;
use support::{NOW_MS, audit_event, pack_path, plain_event};

fn base_rule(name: &str) -> String {
    format!(
        "title: {name}\nname: {name}\nlogsource: {{product: holdfast}}\ndetection: {{s: {{api.operation: {name}}}, condition: s}}\n---\n"
    )
}

fn load(correlations: &[(&str, &str)]) -> RuleSet {
    let dead = base_rule("dead").replace("condition: s}", "condition: s and not s}");
    let mut text = ["a", "b", "c"].map(base_rule).concat() + &dead;
    for (name, body) in correlations {
        text += &format!("title: {name}\nname: {name}\ncorrelation: {{timespan: 60s, {body}}}\n---\n");
    }
    let (rules, errors) = load_texts(vec![("r.yml".to_owned(), text)]);
    assert!(errors.is_empty(), "{errors:?}");
    rules
}

#[test]
fn rule_check_reports_correlations_that_can_never_fire() {
    let rules = load(&[
        ("good", "type: event_count, rules: [a, dead], group-by: [src_endpoint.ip], condition: {gte: 2}"),
        ("typo", "type: event_count, rules: a, group-by: [src_endpoint.ipp], condition: {gte: 2}"),
        ("no_value", "type: value_count, rules: [a, b], condition: {field: usr.name, gte: 2}"),
        (
            "half",
            "type: event_count, rules: [a, b], group-by: [who], aliases: {who: {a: actor.user.name}}, condition: {gte: 2}",
        ),
        (
            "other",
            "type: event_count, rules: a, group-by: [who], aliases: {who: {a: actor.user.name, b: actor.user.name}, idle: {a: x}}, condition: {gte: 2}",
        ),
        ("of_dead", "type: event_count, rules: dead, condition: {gte: 2}"),
        ("both", "type: temporal, rules: [a, dead]"),
        ("either", "type: temporal, rules: [a, b, dead], condition: (a or dead) and b"),
        ("without", "type: temporal, rules: [a, dead], condition: a and not dead"),
        ("order", "type: temporal_ordered, rules: [a, dead, b], condition: {gte: 3}"),
        ("empty", "type: event_count, rules: a, condition: {gt: 5, lt: 3}"),
        ("above", "type: event_count, rules: [both], condition: {gte: 1}"),
        ("above_good", "type: event_count, rules: [good, both], group-by: [src_endpoint.ip], condition: {gte: 2}"),
    ]);
    let report = check(&rules, &[], &EventCatalog::platform());
    let mut actual: BTreeMap<&str, Vec<String>> = BTreeMap::new();
    for finding in report.findings.iter().filter(|finding| finding.rule != "dead") {
        let description = match &finding.kind {
            FindingKind::UnknownField { field, never } => format!("{field} {never}"),
            FindingKind::OddAlias { message } => message.clone(),
            kind => format!("{kind:?}"),
        };
        actual.entry(&finding.rule).or_default().push(description);
    }
    let expected: BTreeMap<&str, Vec<String>> = [
        ("typo", vec!["src_endpoint.ipp true"]),
        ("no_value", vec!["usr.name true"]),
        ("half", vec!["alias 'who' has no field for rule 'b'", "who false"]),
        (
            "other",
            vec!["alias 'idle' is unused", "alias 'who' refers to rule 'b', which the correlation does not list"],
        ),
        ("of_dead", vec!["NeverFed"]),
        ("both", vec!["NeverFed"]),
        ("order", vec!["NeverFed"]),
        ("empty", vec!["EmptyBounds"]),
        ("above", vec!["NeverFed"]),
    ]
    .into_iter()
    .map(|(rule, description)| (rule, description.into_iter().map(str::to_owned).collect()))
    .collect();
    assert_eq!(actual, expected);
}

fn audit_events(actions: &[(u64, &str, &str)]) -> Vec<Event> {
    let to_event = |(sequence, (second, action, user)): (usize, &(u64, &str, &str))| {
        audit_event(sequence as u64, second * 1_000, json!({"action": action, "outcome": "success", "user": user}))
    };
    actions.iter().enumerate().map(to_event).collect()
}

#[track_caller]
fn explain_one(body: &str, actions: &[(u64, &str, &str)]) -> CorrelationExplanation {
    let rules = load(&[("x", body)]);
    let explanation = explain_correlations(&rules, Some("x"), &audit_events(actions));
    let [explanation] = explanation.as_slice() else { panic!("{explanation:?}") };
    explanation.clone()
}

#[test]
fn correlation_explanation_shows_how_close_each_group_came_to_firing() {
    let actions =
        [(0, "a", "ann"), (10, "a", "ann"), (20, "b", "bob"), (200, "a", "bob"), (210, "b", "bob"), (300, "a", "")];
    let explanation =
        explain_one("type: event_count, rules: [a, b], group-by: [actor.user.name], condition: {gte: 2}", &actions);
    let groups: Vec<_> = explanation
        .groups
        .iter()
        .map(|group| (group.group["actor.user.name"].as_str(), group.fired, group.events))
        .collect();
    assert_eq!((explanation.fired, groups), (2, vec![("bob", 1, 3), ("ann", 1, 2)]));
    assert_eq!((explanation.feeds[0].matched, explanation.feeds[0].left_out), (4, 1));
    assert_eq!(explanation.feeds[0].missing_fields, ["actor.user.name".to_owned()].into());
    let explanation =
        explain_one("type: event_count, rules: [a, b], group-by: [actor.user.name], condition: {gte: 3}", &actions);
    assert_eq!(
        (explanation.fired, explanation.groups[0].best.as_str()),
        (0, "at most 2 of 3 events within the timespan")
    );
    let explanation = explain_one("type: temporal_ordered, rules: [b, a, c], group-by: [actor.user.name]", &actions);
    assert_eq!(explanation.groups[0].best, "at most 1 rules matched within the timespan; next in order: a");
    let explanation = explain_one("type: temporal, rules: [a, b, c], condition: a and b and c", &actions);
    assert_eq!(explanation.groups[0].best, "at most 2 rules matched within the timespan; missing: c");
    let explanation = explain_one("type: value_count, rules: a, condition: {field: actor.user.name, gte: 2}", &actions);
    assert_eq!(explanation.groups[0].best, "at most 1 of 2 different values within the timespan");
    let explanation = explain_one("type: event_count, rules: a, condition: {eq: 5}", &actions);
    assert_eq!(explanation.groups[0].best, "from 1 to 2 events in a window");
    assert_eq!(explanation.waits_for, "a window whose number of events is = 5");
    let unmatched = explain_one("type: event_count, rules: c, condition: {gte: 1}", &actions);
    assert_eq!((unmatched.fired, unmatched.groups.len(), unmatched.feeds[0].matched), (0, 0, 0));
}

#[test]
fn explanation_of_nested_correlation_counts_alerts_of_its_inputs() {
    let rules = load(&[
        ("often", "type: event_count, rules: a, group-by: [actor.user.name], condition: {gte: 2}"),
        ("above", "type: event_count, rules: often, group-by: [actor.user.name], condition: {gte: 2}"),
    ]);
    let actions = audit_events(&[(0, "a", "ann"), (1, "a", "ann"), (5, "b", "ann")]);
    let explanations = explain_correlations(&rules, None, &actions);
    assert_eq!(
        explanations.iter().map(|explanation| (explanation.rule.as_str(), explanation.fired)).collect::<Vec<_>>(),
        [("often", 1), ("above", 0)]
    );
    assert_eq!((explanations[1].feeds[0].matched, explanations[1].groups[0].events), (1, 1));
    assert!(explain_correlations(&rules, Some("nobody"), &actions).is_empty());
}

#[test]
fn explanations_of_built_in_correlations_show_whether_they_fired() {
    let (rules, _) = load_dir(&pack_path());
    let failed = |n: u64| {
        audit_event(
            n,
            n * 1_000,
            json!({"action": "login.failed", "outcome": "failure", "user": "ann", "address": "203.0.113.9"}),
        )
    };
    let few: Vec<Event> = (0..4).map(failed).collect();
    let explanations = explain_correlations(&rules, Some("api_account_guessed"), &few);
    assert_eq!(
        (explanations[0].fired, explanations[0].groups[0].best.as_str()),
        (0, "at most 4 of 5 events within the timespan")
    );
    let enough: Vec<Event> = (0..5).map(failed).collect();
    let explanations = explain_correlations(&rules, Some("api_brute_force"), &enough);
    assert_eq!((explanations[0].fired, explanations[0].groups[0].fired), (1, 1));
}

#[test]
fn rule_explanation_shows_fields_and_conditions_from_pipeline() {
    let pipeline = "transformations:\n  - {type: field_name_mapping, mapping: {User: actor.user.name}}\n  - {type: add_condition, conditions: {zone: inner}}\n";
    let pipeline = Pipeline::parse(&"p.yml".into(), pipeline).unwrap();
    let text = "title: r\nlogsource: {}\ndetection: {s: {User: ann, other: 1}, condition: s}\n";
    let (rules, errors) = load_texts_with(vec![("r.yml".to_owned(), text.to_owned())], &pipeline);
    assert!(errors.is_empty(), "{errors:?}");
    let explanation =
        explain(&rules, 0, &plain_event(0, NOW_MS, json!({"actor.user.name": "ann", "other": 1}))).unwrap();
    assert!(!explanation.matches && explanation.conditions[0].holds_alone && !explanation.conditions[0].holds);
    assert_eq!(
        (explanation.added.len(), explanation.added[0].is_filter, explanation.added[0].selection.holds),
        (1, false, false)
    );
    let explanation = serde_json::to_value(&explanation).unwrap();
    let parts = explanation["selections"][0]["part"]["parts"].as_array().unwrap();
    let written: Vec<(&str, &Value)> =
        parts.iter().map(|part| (part["field"].as_str().unwrap(), &part["written"])).collect();
    assert_eq!(written, [("actor.user.name", &json!(["User"])), ("other", &json!([]))]);
}
