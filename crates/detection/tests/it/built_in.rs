//! The user's rules beside the built-in ones.
#![allow(clippy::unwrap_used, reason = "a test that cannot go on has failed")]

use crate::support::{audit_event, pack_path, run_detector};
use detection::engine::{Detector, DetectorOptions};
use detection::packs::load_with;
use detection::rules::{RuleSet, load_texts};
use serde_json::json;
use std::collections::BTreeSet;
use std::sync::Arc;

fn rule_yaml(name: &str, user: &str) -> String {
    let detection = format!("{{s: {{actor.user.name: {user}}}, condition: s}}");
    format!("title: A\nname: {name}\nlogsource: {{product: holdfast}}\ndetection: {detection}\n")
}

fn count_yaml(name: &str, target: &str) -> String {
    let correlation = format!("{{type: event_count, rules: [{target}], timespan: 5m, condition: {{gte: 2}}}}");
    format!("title: B\nname: {name}\ncorrelation: {correlation}\n")
}

fn filter_yaml(name: &str, target: &str) -> String {
    let filter = format!("{{rules: [{target}], s: {{api.operation: denied}}, condition: not s}}");
    format!("title: C\nname: {name}\nlogsource: {{product: holdfast}}\nfilter: {filter}\n")
}

/// Loads a folder with these files beside a built-in `act` for ann, and `acts`, which counts it.
fn load(files: &[(&str, &[String])]) -> RuleSet {
    let folder = tempfile::tempdir().unwrap();
    for (name, documents) in files {
        std::fs::write(folder.path().join(name), documents.join("---\n")).unwrap();
    }
    let built_in = vec![("acts.yml".to_owned(), [rule_yaml("act", "ann"), count_yaml("acts", "act")].join("---\n"))];
    let (rules, errors) = load_with(built_in, Vec::new(), Some(folder.path())).unwrap();
    assert!(errors.is_empty(), "{errors:?}");
    rules
}

/// Returns the ids of the rules that raise alerts for two denied actions of a user.
fn alerting_rules(rules: &RuleSet, user: &str) -> String {
    let events =
        (0..2).map(|n| audit_event(n, n * 1_000, json!({"action": "denied", "outcome": "denied", "user": user})));
    let result = run_detector(&mut Detector::new(Arc::new(rules.clone()), DetectorOptions::default()), events);
    let ids = BTreeSet::from_iter(result.alerts.values().map(|alert| alert.rule.id.to_string()));
    Vec::from_iter(ids).join(" ")
}

#[test]
fn built_in_rule_gets_prefix_when_user_rule_takes_its_name() {
    let user_files = [rule_yaml("act", "bob"), count_yaml("ours", "act"), count_yaml("acts", "act")];
    let packs = ["[[pack]]\nname = 'ours'\nfolders = ['.']\n".to_owned()];
    for rules in [load(&[("ours.yml", &user_files)]), load(&[("ours.yml", &user_files), ("packs.toml", &packs)])] {
        assert_eq!([alerting_rules(&rules, "bob"), alerting_rules(&rules, "ann")], ["acts ours", "builtin.acts"]);
        assert!(rules.header("acts").unwrap().file.ends_with("ours.yml"));
        assert_eq!(&*rules.built_in("acts").unwrap().file, "acts.yml");
        let [first, _] = rules.built_in_overrides() else { panic!("{:?}", rules.built_in_overrides()) };
        assert_eq!(first.effect, "act is your rule, so the built-in one of that name runs as builtin.act");
    }
}

#[test]
fn sigma_filter_prefers_user_rule_over_built_in_rule_of_same_name() {
    for (target, expected) in [("act", ["", "acts"]), ("builtin.act", ["act", ""])] {
        let rules = load(&[("ours.yml", &[rule_yaml("act", "bob"), filter_yaml("acts", target)])]);
        assert_eq!([alerting_rules(&rules, "bob"), alerting_rules(&rules, "ann")], expected, "{target}");
    }
    assert_eq!(alerting_rules(&load(&[("ours.yml", &[filter_yaml("quiet", "act")])]), "ann"), "");
}

#[test]
fn replacing_built_in_rule_file_reports_lost_rules() {
    let rules = load(&[("acts.yml", &[rule_yaml("act", "bob"), count_yaml("acts", "act")])]);
    assert_eq!((alerting_rules(&rules, "bob"), rules.built_in_overrides()), ("acts".to_owned(), &[][..]));
    let note = load(&[("acts.yml", &[rule_yaml("other", "bob")])]).built_in_overrides()[0].to_string();
    assert_eq!(note, "acts.yml:1: it replaces the built-in file of that name, so these do not run: acts");
}

#[test]
fn each_built_in_rule_file_loads_on_its_own() {
    let paths = std::fs::read_dir(pack_path()).unwrap().map(|entry| entry.unwrap().path());
    for path in paths.filter(|path| path.extension().is_some_and(|extension| extension == "yml")) {
        let (rules, errors) = load_texts(vec![(path.display().to_string(), std::fs::read_to_string(&path).unwrap())]);
        assert!(errors.is_empty(), "{errors:?}");
        // Only a rule whose id is its name is renamed as a whole.
        let headers = rules.rules().iter().map(|rule| &rule.header);
        for header in headers.chain(rules.correlations().iter().map(|plan| &plan.header)) {
            assert_eq!(header.name.as_ref(), Some(&header.reference.id));
        }
    }
}

#[test]
fn user_references_to_built_in_rule_also_cover_its_variants() {
    let ssh = vec![("ssh.yml".to_owned(), std::fs::read_to_string(pack_path().join("linux-ssh.yml")).unwrap())];
    let exception = filter_yaml("ours", "ssh_connection_failed").replace("holdfast", "linux");
    let user_files = [exception, count_yaml("failures", "ssh_connection_failed")].join("---\n");
    let (rules, _) = load_with(ssh, vec![("ours.yml".to_owned(), user_files)], None).unwrap();
    assert_eq!(rules.filters()[0].1, 2);
    assert_eq!(rules.base_rules("failures").len(), 2);
}

#[test]
fn rule_files_behave_same_with_and_without_packs_toml() {
    let packs = ["[[pack]]\nname = 'ours'\nfolders = ['.']\n".to_owned()];
    let replacement = [rule_yaml("act", "bob")];
    let narrowed = [filter_yaml("quiet", "act")];
    for user_files in [("acts.yml", &replacement[..]), ("quiet.yml", &narrowed[..])] {
        let without_toml = load(&[user_files]);
        let with_toml = load(&[user_files, ("packs.toml", &packs)]);
        for user in ["ann", "bob"] {
            assert_eq!(
                alerting_rules(&with_toml, user),
                alerting_rules(&without_toml, user),
                "{user} with {}",
                user_files.0
            );
        }
    }
}
