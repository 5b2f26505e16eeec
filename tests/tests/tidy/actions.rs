//! Checks of audit actions: the code writes every action of the catalogue, and the rule pack names no others.

use crate::tree::{FileTree, production_files};
use crate::{assert_finds, assert_no_violations};
use regex::Regex;
use std::collections::BTreeSet;

const CATALOGUE: &str = "crates/audit/src/event/action.rs";

/// Returns the variants of the catalogue and their names.
fn catalogue(tree: &FileTree) -> Vec<(&str, &str)> {
    let entry = Regex::new(r#"(?m)^ +(\w+) = "(.+)",$"#).expect("the pattern is well formed");
    let text = tree.get(CATALOGUE).unwrap_or_default();
    entry.captures_iter(text).map(|captures| captures.extract::<2>().1.into()).collect()
}

/// Checks that the programs write every action of the catalogue.
fn check_actions_are_written(tree: &FileTree) -> Vec<String> {
    let action = Regex::new(r"\baudit::Action::(\w+)").expect("the pattern is well formed");
    let uses = production_files(tree).flat_map(|(_, text)| action.captures_iter(text));
    let written: BTreeSet<&str> = uses.map(|captures| captures.extract::<1>().1[0]).collect();
    let unused = catalogue(tree).into_iter().filter(|(variant, _)| !written.contains(variant));
    unused.map(|(_, name)| format!("{CATALOGUE}: nothing writes {name}")).collect()
}

/// Returns the actions that a rule or test case names.
fn mentioned_actions(text: &str) -> Vec<&str> {
    let action = Regex::new(r"\b(?:action|api\.operation): (\[.+?\]|[a-z_.]+)").expect("the pattern is well formed");
    let lists = action.captures_iter(text).map(|captures| captures.extract::<1>().1[0]);
    lists.flat_map(|list| list.trim_matches(['[', ']']).split(", ")).collect()
}

/// Checks that rules and their test cases name only actions of the catalogue. Experimental rules may name actions that
/// do not exist yet.
fn check_rule_actions(tree: &FileTree) -> Vec<String> {
    let is_case = |path: &str| path.contains("/tests/");
    let pack = || tree.files("cluster/rules/", ".yml");
    let rules = pack().filter(|(path, _)| !is_case(path));
    let rules = rules.flat_map(|(path, text)| text.split("\n---\n").map(move |rule| (path, rule)));
    // Rules for other products name those products' operations.
    let rules = rules.filter(|(_, rule)| !rule.contains("{product: ") || rule.contains("{product: holdfast"));
    let (experimental, rules): (Vec<_>, Vec<_>) =
        rules.partition(|(_, rule)| rule.contains("\nstatus: experimental\n"));
    let written: BTreeSet<&str> = catalogue(tree).into_iter().map(|(_, name)| name).collect();
    let planned: BTreeSet<&str> = experimental.iter().flat_map(|(_, rule)| mentioned_actions(rule)).collect();
    let mut violations = Vec::new();
    for (path, text) in rules.into_iter().chain(pack().filter(|(path, _)| is_case(path))) {
        let is_known = |name: &&str| written.contains(name) || is_case(path) && planned.contains(name);
        violations.extend(
            mentioned_actions(text)
                .into_iter()
                .filter(|name| !is_known(name))
                .map(|name| format!("{path}: nothing writes {name}")),
        );
    }
    violations
}

#[test]
fn audit_action_catalogue_agrees_with_code_and_detection_rules() {
    let tree = FileTree::read_repository();
    assert!(!catalogue(&tree).is_empty());
    assert_no_violations(&check_actions_are_written(&tree));
    assert_no_violations(&check_rule_actions(&tree));
}

#[test]
fn audit_action_lint_detects_unused_and_unknown_actions() {
    let catalogue = "    Login = \"login\",\n    Logout = \"logout\",\n";
    let used = "draft(audit::Action::Login)";
    assert_finds(check_actions_are_written, &[(CATALOGUE, catalogue), ("crates/a/src/b.rs", used)], &["logout"]);
    let rules = "s:\n  api.operation: [login, a.b]\n---\nname: x\nstatus: experimental\ns:\n  api.operation: c.d";
    let cases = "- {audit: {action: logout, user: ann}}\n- {audit: {action: c.d}}\n- {audit: {action: e.f}}";
    let files = [(CATALOGUE, catalogue), ("cluster/rules/a.yml", rules), ("cluster/rules/tests/a.yml", cases)];
    assert_finds(check_rule_actions, &files, &["a.b", "e.f"]);
}
