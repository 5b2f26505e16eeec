//! Fingerprints of rule sets change with every key of a rule, a pipeline or a `packs.toml` that affects a detector.
#![allow(clippy::unwrap_used, reason = "a test that cannot go on has failed")]

use crate::support::{NOW_MS, plain};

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
fn whatever_a_detectors_effects_depend_on_makes_another_set() {
    let texts = [RULES, PIPELINE, PACKS];
    let was = load(RULES, PIPELINE, PACKS);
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
    let mut identities = BTreeSet::from([was.identity()]);
    for (place, from, to, means_other) in changes {
        let mut now = texts.map(str::to_owned);
        assert!(now[place].contains(from), "{from}");
        now[place] = now[place].replace(from, to);
        let now = load(&now[0], &now[1], &now[2]);
        assert_eq!(now.fingerprint() != was.fingerprint(), means_other, "{from} -> {to}");
        assert!(identities.insert(now.identity()), "{from} -> {to}");
    }
}

#[test]
fn words_that_change_nothing_make_no_other_set() {
    let was = load(RULES, PIPELINE, PACKS);
    for now in [
        load(&format!("# A comment.\n{RULES}"), PIPELINE, PACKS),
        load(&RULES.replace("name: denied\n", "name: denied\ndescription: what it is about\n"), PIPELINE, PACKS),
        load(RULES, &PIPELINE.replace("Operation: api.operation", "Operation: api.operation, Other: a.b"), PACKS),
        load(RULES, &PIPELINE.replace("admins: [root]", "admins: [root], nobody: [x]"), PACKS),
    ] {
        assert_eq!((now.fingerprint(), now.identity()), (was.fingerprint(), was.identity()));
    }
}

#[test]
fn a_shard_is_another_where_its_part_is() {
    let was = load(RULES, PIPELINE, PACKS);
    let now = load(RULES, PIPELINE, &PACKS.replace("= 7", "= 8"));
    assert!((0..4).all(|shard| was.shard(shard, 4).identity() != now.shard(shard, 4).identity()));
}

#[test]
fn what_a_set_has_beyond_another_is_what_changed_and_what_that_is_about() {
    let was = load(RULES, PIPELINE, PACKS);
    let beyond = |now: &RuleSet| {
        let beyond = now.beyond(&was);
        (beyond.rules().len(), beyond.correlations().len())
    };
    assert_eq!(beyond(&was), (0, 0));
    assert_eq!(beyond(&load(&RULES.replace("gte: 3", "gte: 4"), PIPELINE, PACKS)), (1, 1));
    assert_eq!(beyond(&load(&RULES.replace("level: low", "level: high"), PIPELINE, PACKS)), (0, 0));
}

/// Returns a rule set with one rule for each field and a correlation of the first two.
fn fields(fields: &[(&str, &str)]) -> RuleSet {
    let rule = |(field, value): &(&str, &str)| {
        format!(
            "title: {field}\nname: {field}\nlogsource: {{product: holdfast}}\n\
             detection: {{s: {{{field}: {value}}}, t: {{a_{field}|fieldref: {field}}}, condition: s or t}}\n"
        )
    };
    let tie = "title: Tie\nname: tie\ncorrelation: {type: temporal, rules: [one, two], group-by: [u], timespan: 5m}\n";
    let texts: Vec<String> = fields.iter().map(rule).chain([tie.to_owned()]).collect();
    let (rules, errors) = load_texts(vec![("a.yml".into(), texts.join("---\n"))]);
    assert!(errors.is_empty(), "{errors:?}");
    rules
}

#[test]
fn rules_that_are_tied_change_together_and_a_set_is_put_together_of_parts() {
    let old = fields(&[("one", "1"), ("two", "2"), ("three", "3"), ("four", "4")]);
    let new = fields(&[("five", "5"), ("four", "4"), ("three", "33"), ("two", "22"), ("one", "1")]);
    let differences = old.differences(&new);
    let ids: Vec<Vec<&str>> = differences.iter().map(|one| one.ids.iter().map(|id| &**id).collect()).collect();
    let is_there = |expected: &[&str]| ids.iter().any(|found| found == expected);
    assert!(
        ids.len() == 3 && is_there(&["five"]) && is_there(&["three"]) && is_there(&["one", "tie", "two"]),
        "{ids:?}"
    );
    let raises = |id: &str| differences.iter().any(|one| one.raises.contains(id));
    assert!(raises("five") && raises("three") && raises("tie") && !raises("two") && !raises("one"));

    // Replacing all new rules by the old ones gives the old set, although fields are numbered differently in each.
    let all = differences.iter().flat_map(|one| one.ids.clone()).collect();
    let whole = new.with(&[(&old, all)]);
    assert_eq!(whole.fingerprint(), old.fingerprint());
    let three = differences.into_iter().find(|one| one.ids.contains("three")).unwrap();
    let mixed = new.with(&[(&old, three.ids)]);
    assert_eq!(mixed.differences(&new).len(), 1);
    let matched = |rules: &RuleSet, field: &str, value: &str| {
        let event = plain(0, NOW_MS, json!({"u": "x", field: value}));
        let mut worker = rules.program().worker();
        rules.program().run(&mut worker, &event);
        worker.hits().map(|place| rules.rules()[place].header.reference.id.to_string()).collect::<Vec<_>>()
    };
    for (field, value) in [("one", "1"), ("two", "22"), ("three", "3"), ("four", "4"), ("five", "5")] {
        assert_eq!(matched(&mixed, field, value), [field]);
    }
    assert!(matched(&mixed, "three", "33").is_empty() && matched(&new, "three", "33") == ["three"]);
}
