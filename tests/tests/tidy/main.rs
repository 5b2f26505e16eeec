//! The repository's rules as tests. Each check is a function over a tree of files. It runs on the repository, and on
//! planted violations to show that it finds them.
#![allow(clippy::unwrap_used, reason = "a failed unwrap fails the test, and names the line")]

mod actions;
mod code;
mod cycles;
mod defects;
mod deploy;
mod docs;
mod inventory;
mod manifests;
mod refused;
mod sbom;
mod skips;
mod tree;

use tree::Tree;

/// Fails with all violations, one per line.
fn clean(violations: &[String]) {
    assert!(violations.is_empty(), "\n{}\n", violations.join("\n"));
}

/// Runs a check on made-up files. It must find one violation for each of `fragments`, in order, which contains that
/// text.
#[track_caller]
fn finds(check: impl Fn(&Tree) -> Vec<String>, files: &[(&str, &str)], words: &[&str]) {
    let found = check(&Tree::of(files));
    assert_eq!(found.len(), words.len(), "{found:#?}");
    for (violation, word) in found.iter().zip(words) {
        assert!(violation.contains(word), "{violation:?} does not contain {word:?}");
    }
}
