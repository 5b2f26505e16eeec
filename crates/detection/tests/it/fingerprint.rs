//! Fingerprints of rule sets change with every key of a rule, a pipeline or a `packs.toml` that affects a detector.
#![allow(clippy::unwrap_used, reason = "a test that cannot go on has failed")]

use crate::support::{NOW_MS, plain_event};

use detection::packs;
use detection::rules::{RuleSet, load_texts};
use serde_json::json;
use std::collections::BTreeSet;

const RULES: &str = "title: Denied\nname: denied\nlogsource: {product: holdfast}\nlevel: low\ntags: [attack.t1110]\n\
    references: [runbooks/denied.md]\ndetection: {s: {Operation: denied, Noise: 1, 'User|expand': '%admins%'}, condition: s}\n---\n\
    title: Often\nname: often\ncorrelation: {type: event_count, rules: [denied], group-by: [user.name], timespan: 5m, condition: {gte: 3}}\n";
const PIPELINE: &str = "vars: {admins: [root]}\ntransformations:\n\
    - {id: names, type: field_name_mapping, mapping: {Operation: api.operation}}\n\
    - {id: fill, type: value_placeholders}\n\
    - {id: more, type: add_condition, conditions: {status_id: 2}}\n\
    - {id: less, type: drop_detection_item, fields: [Noise]}\n";
const PACKS: &str = "[tenants]\nalerts_per_rule_hour = 7\nalerts_show_text = true\n\
    [[pack]]\nname = \"shared\"\nfolders = [\"../elsewhere\"]\npipelines = [\"p.yml\"]\ntenants = [\"acme\"]\nshadow = false\n\
    [[tenant]]\nname = \"acme\"\ndisable = []\n";

fn load(rules: &str, pipeline: &str, packs: &str) -> RuleSet {
    let folder = tempfile::tempdir().unwrap();
    for (name, text) in [("elsewhere/r.yml", rules), ("cluster/p.yml", pipeline), ("cluster/packs.toml", packs)] {
        let path = folder.path().join(name);
        std::fs::create_dir_all(path.parent().unwrap()).unwrap();
        std::fs::write(path, text).unwrap();
    }
    let (rules, errors) = packs::load(&folder.path().join("cluster")).unwrap();
    assert!(errors.is_empty(), "{errors:?}");
    rules
}

#[test]
fn rule_set_content_hash_changes_with_every_relevant_setting() {
    let texts = [RULES, PIPELINE, PACKS];
    let original = load(RULES, PIPELINE, PACKS);
    // The index of the text, the replaced part, its replacement, and whether the fingerprint must change.
    let changes = [
        (0, "denied, Noise", "granted, Noise", true),
        (0, "product: holdfast", "product: other", true),
        (0, "gte: 3", "gte: 4", true),
        (0, "group-by: [user.name]", "group-by: [user.uid]", true),
        (0, "level: low", "level: high", false),
        (0, "tags: [attack.t1110]", "tags: [attack.t1078]", false),
        (0, "runbooks/denied.md", "runbooks/other.md", false),
        (0, "title: Often", "title: Many", false),
        (0, "name: often", "name: often\nshadow: true", false),
        (0, "level: low", "level: low\nalerts: true", false),
        (1, "Operation: api.operation", "Operation: api.service", true),
        (1, "[root]", "[root, toor]", true),
        (1, "status_id: 2", "status_id: 1", true),
        (1, "fields: [Noise]", "fields: [Nothing]", true),
        (2, "alerts_per_rule_hour = 7", "alerts_per_rule_hour = 8", false),
        (2, "alerts_show_text = true", "alerts_show_text = false", false),
        (2, "shadow = false", "shadow = true", false),
        (2, "disable = []", "disable = [\"often\"]", false),
        (2, "disable = []", "disable = [\"denied\"]", false),
        (2, "tenants = [\"acme\"]", "tenants = [\"acme\", \"globex\"]", false),
    ];
    let mut content_hashes = BTreeSet::from([original.content_hash()]);
    for (index, from, to, changes_fingerprint) in changes {
        let mut changed = texts.map(str::to_owned);
        assert!(changed[index].contains(from), "{from}");
        changed[index] = changed[index].replace(from, to);
        let changed = load(&changed[0], &changed[1], &changed[2]);
        assert_eq!(changed.fingerprint() != original.fingerprint(), changes_fingerprint, "{from} -> {to}");
        assert!(content_hashes.insert(changed.content_hash()), "{from} -> {to}");
    }
}

#[test]
fn cosmetic_edits_do_not_change_rule_set_fingerprint() {
    let original = load(RULES, PIPELINE, PACKS);
    for changed in [
        load(&format!("# A comment.\n{RULES}"), PIPELINE, PACKS),
        load(&RULES.replace("name: denied\n", "name: denied\ndescription: what it is about\n"), PIPELINE, PACKS),
        load(RULES, &PIPELINE.replace("Operation: api.operation", "Operation: api.operation, Other: a.b"), PACKS),
        load(RULES, &PIPELINE.replace("admins: [root]", "admins: [root], nobody: [x]"), PACKS),
    ] {
        assert_eq!((changed.fingerprint(), changed.content_hash()), (original.fingerprint(), original.content_hash()));
    }
}

#[test]
fn changing_alert_quota_changes_content_hash_of_every_shard() {
    let original = load(RULES, PIPELINE, PACKS);
    let changed = load(RULES, PIPELINE, &PACKS.replace("= 7", "= 8"));
    assert!((0..4).all(|shard| original.shard(shard, 4).content_hash() != changed.shard(shard, 4).content_hash()));
}

#[test]
fn rule_set_diff_includes_inputs_of_changed_correlation() {
    let original = load(RULES, PIPELINE, PACKS);
    let changed_rules = |changed: &RuleSet| {
        let changed_rules = changed.changed_from(&original);
        (changed_rules.rules().len(), changed_rules.correlations().len())
    };
    assert_eq!(changed_rules(&original), (0, 0));
    assert_eq!(changed_rules(&load(&RULES.replace("gte: 3", "gte: 4"), PIPELINE, PACKS)), (1, 1));
    assert_eq!(changed_rules(&load(&RULES.replace("level: low", "level: high"), PIPELINE, PACKS)), (0, 0));
}

/// Returns a rule set with one rule for each field and a correlation of the first two.
fn rules_for_fields(fields: &[(&str, &str)]) -> RuleSet {
    let rule = |(field, value): &(&str, &str)| {
        format!(
            "title: {field}\nname: {field}\nlogsource: {{product: holdfast}}\n\
             detection: {{s: {{{field}: {value}}}, t: {{a_{field}|fieldref: {field}}}, condition: s or t}}\n"
        )
    };
    let correlation =
        "title: Tie\nname: tie\ncorrelation: {type: temporal, rules: [one, two], group-by: [u], timespan: 5m}\n";
    let texts: Vec<String> = fields.iter().map(rule).chain([correlation.to_owned()]).collect();
    let (rules, errors) = load_texts(vec![("a.yml".into(), texts.join("---\n"))]);
    assert!(errors.is_empty(), "{errors:?}");
    rules
}

#[test]
fn linked_rules_are_compared_and_reverted_as_one_unit() {
    let old = rules_for_fields(&[("one", "1"), ("two", "2"), ("three", "3"), ("four", "4")]);
    let new = rules_for_fields(&[("five", "5"), ("four", "4"), ("three", "33"), ("two", "22"), ("one", "1")]);
    let changes = old.changed_parts(&new);
    let ids: Vec<Vec<&str>> = changes.iter().map(|change| change.ids.iter().map(|id| &**id).collect()).collect();
    let has_part = |expected: &[&str]| ids.iter().any(|part_ids| part_ids == expected);
    assert!(
        ids.len() == 3 && has_part(&["five"]) && has_part(&["three"]) && has_part(&["one", "tie", "two"]),
        "{ids:?}"
    );
    let is_newly_alerting = |id: &str| changes.iter().any(|change| change.newly_alerting.contains(id));
    assert!(
        is_newly_alerting("five")
            && is_newly_alerting("three")
            && is_newly_alerting("tie")
            && !is_newly_alerting("two")
            && !is_newly_alerting("one")
    );

    // Replacing all new rules by the old ones gives the old set, although fields are numbered differently in each.
    let all_ids = changes.iter().flat_map(|change| change.ids.clone()).collect();
    let reverted = new.with_parts(&[(&old, all_ids)]);
    assert_eq!(reverted.fingerprint(), old.fingerprint());
    let three = changes.into_iter().find(|change| change.ids.contains("three")).unwrap();
    let mixed = new.with_parts(&[(&old, three.ids)]);
    assert_eq!(mixed.changed_parts(&new).len(), 1);
    let matching_ids = |rules: &RuleSet, field: &str, value: &str| {
        let event = plain_event(0, NOW_MS, json!({"u": "x", field: value}));
        let mut worker = rules.matcher().new_worker();
        rules.matcher().run(&mut worker, &event);
        worker.hits().map(|index| rules.rules()[index].header.reference.id.to_string()).collect::<Vec<_>>()
    };
    for (field, value) in [("one", "1"), ("two", "22"), ("three", "3"), ("four", "4"), ("five", "5")] {
        assert_eq!(matching_ids(&mixed, field, value), [field]);
    }
    assert!(matching_ids(&mixed, "three", "33").is_empty() && matching_ids(&new, "three", "33") == ["three"]);
}
