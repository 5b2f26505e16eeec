//! Checks of documents: links lead to files, generated pages are current, rules have their tests, and nothing names
//! paths of the author's machine.

use crate::tree::{FileTree, rust_files};
use crate::{assert_finds, assert_no_violations};
use regex::Regex;
use std::collections::BTreeSet;

/// Checks that the relative links of all documents lead to files.
fn check_links(tree: &FileTree) -> Vec<String> {
    let link = Regex::new(r"\]\(([^)#\s]+)(#[^)]*)?\)").expect("the pattern is well formed");
    let mut violations = Vec::new();
    for (path, text) in tree.files("", ".md") {
        let folder = path.rsplit_once('/').map_or("", |(folder, _)| folder);
        for target in link.captures_iter(&strip_code_blocks(text)).map(|captures| captures[1].to_owned()) {
            if !target.contains("://")
                && !target.starts_with("mailto:")
                && !tree.contains(&resolve_link(folder, &target))
            {
                violations.push(format!("{path}: {target} does not exist"));
            }
        }
    }
    violations
}

/// Returns a document without its code blocks.
fn strip_code_blocks(text: &str) -> String {
    let parts = text.split("```").step_by(2);
    parts.collect::<Vec<_>>().join("\n")
}

fn resolve_link(folder: &str, target: &str) -> String {
    let mut parts: Vec<&str> = folder.split('/').filter(|part| !part.is_empty()).collect();
    for part in target.split('/') {
        match part {
            ".." => {
                parts.pop();
            }
            "." | "" => {}
            part => parts.push(part),
        }
    }
    parts.join("/")
}

/// Checks that every rule that raises alerts is expected by a test case for its file.
fn check_rule_tests(tree: &FileTree) -> Vec<String> {
    let mut violations = Vec::new();
    let field_value = |line: &str| line.split_once(':').map(|(_, value)| value.trim().to_owned()).unwrap_or_default();
    for (path, text) in tree.files("cluster/rules/", ".yml").filter(|(path, _)| !path.contains("/tests/")) {
        let tests = path.replace("cluster/rules/", "cluster/rules/tests/");
        let Some(cases) = tree.get(&tests) else {
            violations.push(format!("{path}: has no {tests}"));
            continue;
        };
        let referred: BTreeSet<&str> = text.lines().filter_map(|line| line.trim().strip_prefix("- ")).collect();
        for document in text.split("\n---") {
            let name = document.lines().find(|line| line.starts_with("name:")).map(field_value);
            // A filter raises no alert.
            let Some(name) = name.filter(|_| !document.contains("\nfilter:")) else { continue };
            let listed = text.lines().any(|line| line.trim_start().starts_with("rules:") && line.contains(&name));
            let silent = (referred.contains(name.as_str()) || listed) && !document.contains("generate: true");
            if !silent && !cases.lines().any(|line| line.contains("expect:") && line.contains(&name)) {
                violations.push(format!("{path}: no test of {tests} expects {name}"));
            }
        }
    }
    violations
}

/// Checks that no file contains a path of somebody's machine.
fn check_local_paths(tree: &FileTree) -> Vec<String> {
    // `/scim/v2/Users/NAME` is a route.
    let local_path =
        Regex::new(r"(/(root|work)/|(/home|(^|[^2])/Users)/[A-Za-z])").expect("the pattern is well formed");
    let mut violations = Vec::new();
    // `./dev` writes this file, which is not committed.
    let files =
        tree.files("", "").filter(|(path, _)| *path != ".cargo/machine.toml" && !path.starts_with("tests/tests/tidy/"));
    for (path, text) in
        files.filter(|(path, _)| !path.starts_with("crates/detection/tests/") && !path.ends_with(".log"))
    {
        for (number, _) in (1..).zip(text.lines()).filter(|(_, line)| local_path.is_match(line)) {
            violations.push(format!("{path}:{number}: a path on a developer's machine"));
        }
    }
    violations
}

/// Checks that documents have one sentence per line.
fn check_sentence_per_line(tree: &FileTree) -> Vec<String> {
    let two_sentences = Regex::new(r"[a-z)`\]]{2}[.!?] [A-Z][a-z]*[ ,.]").expect("the pattern is well formed");
    let mut violations = Vec::new();
    for (path, text) in tree.files("docs/", ".md").chain(tree.files("README.md", "")) {
        let mut is_code = false;
        for (number, line) in (1..).zip(text.lines()) {
            is_code ^= line.starts_with("```");
            if !is_code && !line.starts_with('|') && two_sentences.is_match(line) {
                violations.push(format!("{path}:{number}: one sentence a line"));
            }
        }
    }
    violations
}

#[test]
fn generated_documentation_is_up_to_date() {
    let output = std::process::Command::new("python3").args(["../docs/generate.py", "--check"]).output();
    let output = output.expect("python3 is installed, as by ./dev test");
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
}

#[test]
fn relative_links_in_docs_point_to_existing_files() {
    let tree = FileTree::read_repository();
    assert!(rust_files(&tree).count() > 100, "the repository was not found");
    assert_no_violations(&check_links(&tree));
}

#[test]
fn every_detection_rule_has_test_case() {
    assert_no_violations(&check_rule_tests(&FileTree::read_repository()));
}

#[test]
fn no_file_contains_paths_of_developer_machines() {
    assert_no_violations(&check_local_paths(&FileTree::read_repository()));
}

#[test]
fn docs_have_one_sentence_per_line() {
    assert_no_violations(&check_sentence_per_line(&FileTree::read_repository()));
}

#[test]
fn documentation_lints_detect_planted_violations() {
    assert_finds(
        check_links,
        &[("docs/a.md", "[b](b.md) [c](../c.md#x) [d](https://d)"), ("c.md", "")],
        &["b.md does not exist"],
    );
    assert_finds(check_links, &[("docs/a.md", "```\n[b](b.md)\n```")], &[]);
    let pair = "name: base\n---\nname: burst\ncorrelation:\n  rules: [base]\n---\nname: lone";
    let cases = "- name: x\n  expect: [burst]";
    let files = [("cluster/rules/a.yml", pair), ("cluster/rules/tests/a.yml", cases), ("cluster/rules/b.yml", "")];
    assert_finds(check_rule_tests, &files, &["expects lone", "has no"]);
    let home = ["/ho", "me/ann/x"].concat();
    assert_finds(check_local_paths, &[("a.toml", &home)], &["a.toml:1"]);
    assert_finds(
        check_sentence_per_line,
        &[("docs/a.md", "First one. Second one.\n```\na. B c\n```\n| a. B c |")],
        &["a.md:1"],
    );
}
