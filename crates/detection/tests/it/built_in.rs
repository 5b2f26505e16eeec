//! The user's rules beside the built-in ones.
#![allow(clippy::unwrap_used, reason = "a test that cannot go on has failed")]

use crate::support::{audit, feed, pack};
use detection::engine::{Detector, Options};
use detection::packs::load_with;
use detection::rules::{RuleSet, load_texts};
use serde_json::json;
use std::collections::BTreeSet;
use std::sync::Arc;

fn rule(name: &str, user: &str) -> String {
    let detection = format!("{{s: {{actor.user.name: {user}}}, condition: s}}");
    format!("title: A\nname: {name}\nlogsource: {{product: holdfast}}\ndetection: {detection}\n")
}

fn count(name: &str, of: &str) -> String {
    let correlation = format!("{{type: event_count, rules: [{of}], timespan: 5m, condition: {{gte: 2}}}}");
    format!("title: B\nname: {name}\ncorrelation: {correlation}\n")
}

fn filter(name: &str, of: &str) -> String {
    let filter = format!("{{rules: [{of}], s: {{api.operation: denied}}, condition: not s}}");
    format!("title: C\nname: {name}\nlogsource: {{product: holdfast}}\nfilter: {filter}\n")
}

/// Loads a folder with these files beside a built-in `act` for ann, and `acts`, which counts it.
fn load(files: &[(&str, &[String])]) -> RuleSet {
    let folder = tempfile::tempdir().unwrap();
    for (name, documents) in files {
        std::fs::write(folder.path().join(name), documents.join("---\n")).unwrap();
    }
    let built_in = vec![("acts.yml".to_owned(), [rule("act", "ann"), count("acts", "act")].join("---\n"))];
    let (rules, errors) = load_with(built_in, Vec::new(), Some(folder.path())).unwrap();
    assert!(errors.is_empty(), "{errors:?}");
    rules
}

/// Returns the rules that alert on two acts of a user.
fn alerts(rules: &RuleSet, user: &str) -> String {
    let events = (0..2).map(|n| audit(n, n * 1_000, json!({"action": "denied", "outcome": "denied", "user": user})));
    let net = feed(&mut Detector::new(Arc::new(rules.clone()), Options::default()), events);
    let ids = BTreeSet::from_iter(net.alerts.values().map(|alert| alert.rule.id.to_string()));
    Vec::from_iter(ids).join(" ")
}

#[test]
fn each_correlation_counts_its_own_rule_of_a_shared_name() {
    let own = [rule("act", "bob"), count("ours", "act"), count("acts", "act")];
    let packs = ["[[pack]]\nname = 'ours'\nfolders = ['.']\n".to_owned()];
    for rules in [load(&[("ours.yml", &own)]), load(&[("ours.yml", &own), ("packs.toml", &packs)])] {
        assert_eq!([alerts(&rules, "bob"), alerts(&rules, "ann")], ["acts ours", "builtin.acts"]);
        assert!(rules.header("acts").unwrap().file.ends_with("ours.yml"));
        assert_eq!(&*rules.built_in("acts").unwrap().file, "acts.yml");
        let [first, _] = rules.shadowed() else { panic!("{:?}", rules.shadowed()) };
        assert_eq!(first.effect, "act is your rule, so the built-in one of that name runs as builtin.act");
    }
}

#[test]
fn a_filter_narrows_the_user_s_rule_unless_it_names_the_built_in_one() {
    for (target, expected) in [("act", ["", "acts"]), ("builtin.act", ["act", ""])] {
        let rules = load(&[("ours.yml", &[rule("act", "bob"), filter("acts", target)])]);
        assert_eq!([alerts(&rules, "bob"), alerts(&rules, "ann")], expected, "{target}");
    }
    assert_eq!(alerts(&load(&[("ours.yml", &[filter("quiet", "act")])]), "ann"), "");
}

#[test]
fn a_file_that_replaces_a_built_in_one_is_reported_if_it_lacks_an_alert() {
    let rules = load(&[("acts.yml", &[rule("act", "bob"), count("acts", "act")])]);
    assert_eq!((alerts(&rules, "bob"), rules.shadowed()), ("acts".to_owned(), &[][..]));
    let note = load(&[("acts.yml", &[rule("other", "bob")])]).shadowed()[0].to_string();
    assert_eq!(note, "acts.yml:1: it replaces the built-in file of that name, so these do not run: acts");
}

#[test]
fn no_built_in_file_needs_another_which_a_user_may_replace() {
    let paths = std::fs::read_dir(pack()).unwrap().map(|entry| entry.unwrap().path());
    for path in paths.filter(|path| path.extension().is_some_and(|ending| ending == "yml")) {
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
fn an_exception_and_a_count_still_cover_what_was_split_off_its_rule() {
    let ssh = vec![("ssh.yml".to_owned(), std::fs::read_to_string(pack().join("linux-ssh.yml")).unwrap())];
    let exception = filter("ours", "ssh_connection_failed").replace("holdfast", "linux");
    let own = [exception, count("failures", "ssh_connection_failed")].join("---\n");
    let (rules, _) = load_with(ssh, vec![("ours.yml".to_owned(), own)], None).unwrap();
    assert_eq!(rules.filters()[0].1, 2);
    assert_eq!(rules.made_of("failures").len(), 2);
}

#[test]
fn a_packs_toml_changes_nothing_about_the_files_beside_it() {
    let packs = ["[[pack]]\nname = 'ours'\nfolders = ['.']\n".to_owned()];
    let copy = [rule("act", "bob")];
    let narrowed = [filter("quiet", "act")];
    for own in [("acts.yml", &copy[..]), ("quiet.yml", &narrowed[..])] {
        let without = load(&[own]);
        let with = load(&[own, ("packs.toml", &packs)]);
        for user in ["ann", "bob"] {
            assert_eq!(alerts(&with, user), alerts(&without, user), "{user} with {}", own.0);
        }
    }
}
