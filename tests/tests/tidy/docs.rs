//! Checks of documents: links lead to files, generated pages are current, rules have their tests, and nothing names
//! paths of the author's machine.

use crate::tree::{Tree, rust};
use crate::{clean, finds};
use regex::Regex;
use std::collections::BTreeSet;

/// Checks that the relative links of all documents lead to files.
fn links(tree: &Tree) -> Vec<String> {
    let link = Regex::new(r"\]\(([^)#\s]+)(#[^)]*)?\)").expect("the pattern is well formed");
    let mut found = Vec::new();
    for (path, text) in tree.files("", ".md") {
        let folder = path.rsplit_once('/').map_or("", |(folder, _)| folder);
        for target in link.captures_iter(&prose(text)).map(|captures| captures[1].to_owned()) {
            if !target.contains("://") && !target.starts_with("mailto:") && !tree.holds(&join(folder, &target)) {
                found.push(format!("{path}: {target} does not exist"));
            }
        }
    }
    found
}

/// Returns a document without its code blocks.
fn prose(text: &str) -> String {
    let parts = text.split("```").step_by(2);
    parts.collect::<Vec<_>>().join("\n")
}

fn join(folder: &str, target: &str) -> String {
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
fn rules(tree: &Tree) -> Vec<String> {
    let mut found = Vec::new();
    let word = |line: &str| line.split_once(':').map(|(_, value)| value.trim().to_owned()).unwrap_or_default();
    for (path, text) in tree.files("cluster/rules/", ".yml").filter(|(path, _)| !path.contains("/tests/")) {
        let tests = path.replace("cluster/rules/", "cluster/rules/tests/");
        let Some(cases) = tree.get(&tests) else {
            found.push(format!("{path}: has no {tests}"));
            continue;
        };
        let referred: BTreeSet<&str> = text.lines().filter_map(|line| line.trim().strip_prefix("- ")).collect();
        for document in text.split("\n---") {
            let name = document.lines().find(|line| line.starts_with("name:")).map(word);
            // A filter raises no alert.
            let Some(name) = name.filter(|_| !document.contains("\nfilter:")) else { continue };
            let listed = text.lines().any(|line| line.trim_start().starts_with("rules:") && line.contains(&name));
            let silent = (referred.contains(name.as_str()) || listed) && !document.contains("generate: true");
            if !silent && !cases.lines().any(|line| line.contains("expect:") && line.contains(&name)) {
                found.push(format!("{path}: no test of {tests} expects {name}"));
            }
        }
    }
    found
}

/// Checks that no file contains a path of somebody's machine.
fn machines(tree: &Tree) -> Vec<String> {
    // `/scim/v2/Users/NAME` is a route.
    let own = Regex::new(r"(/(root|work)/|(/home|(^|[^2])/Users)/[A-Za-z])").expect("the pattern is well formed");
    let mut found = Vec::new();
    // `./dev` writes this file, which is not committed.
    let all =
        tree.files("", "").filter(|(path, _)| *path != ".cargo/machine.toml" && !path.starts_with("tests/tests/tidy/"));
    for (path, text) in all.filter(|(path, _)| !path.starts_with("crates/detection/tests/") && !path.ends_with(".log"))
    {
        for (number, _) in (1..).zip(text.lines()).filter(|(_, line)| own.is_match(line)) {
            found.push(format!("{path}:{number}: a path on a developer's machine"));
        }
    }
    found
}

/// Checks that documents have one sentence per line.
fn sentences(tree: &Tree) -> Vec<String> {
    let two = Regex::new(r"[a-z)`\]]{2}[.!?] [A-Z][a-z]*[ ,.]").expect("the pattern is well formed");
    let mut found = Vec::new();
    for (path, text) in tree.files("docs/", ".md").chain(tree.files("README.md", "")) {
        let mut is_code = false;
        for (number, line) in (1..).zip(text.lines()) {
            is_code ^= line.starts_with("```");
            if !is_code && !line.starts_with('|') && two.is_match(line) {
                found.push(format!("{path}:{number}: one sentence a line"));
            }
        }
    }
    found
}

#[test]
fn generated_pages_are_current() {
    let output = std::process::Command::new("python3").args(["../docs/generate.py", "--check"]).output();
    let output = output.expect("python3 is installed, as by ./dev test");
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
}

#[test]
fn links_lead_somewhere() {
    let tree = Tree::repository();
    assert!(rust(&tree).count() > 100, "the repository was not found");
    clean(&links(&tree));
}

#[test]
fn every_rule_has_its_test() {
    clean(&rules(&Tree::repository()));
}

#[test]
fn nothing_speaks_of_somebody_s_machine() {
    clean(&machines(&Tree::repository()));
}

#[test]
fn documents_have_one_sentence_a_line() {
    clean(&sentences(&Tree::repository()));
}

#[test]
fn planted_documents_are_found() {
    finds(links, &[("docs/a.md", "[b](b.md) [c](../c.md#x) [d](https://d)"), ("c.md", "")], &["b.md does not exist"]);
    finds(links, &[("docs/a.md", "```\n[b](b.md)\n```")], &[]);
    let pair = "name: base\n---\nname: burst\ncorrelation:\n  rules: [base]\n---\nname: lone";
    let cases = "- name: x\n  expect: [burst]";
    let files = [("cluster/rules/a.yml", pair), ("cluster/rules/tests/a.yml", cases), ("cluster/rules/b.yml", "")];
    finds(rules, &files, &["expects lone", "has no"]);
    let home = ["/ho", "me/ann/x"].concat();
    finds(machines, &[("a.toml", &home)], &["a.toml:1"]);
    finds(sentences, &[("docs/a.md", "First one. Second one.\n```\na. B c\n```\n| a. B c |")], &["a.md:1"]);
}
