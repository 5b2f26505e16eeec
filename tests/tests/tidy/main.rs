//! The repository's rules as tests. Each check is a function over a tree of files. It runs on the repository, and on
//! planted violations to show that it finds them.
#![allow(clippy::unwrap_used, reason = "a failed unwrap fails the test, and names the line")]

mod actions;
mod code;
mod compile_fail;
mod cycles;
mod defects;
mod deploy;
mod docs;
mod inventory;
mod manifests;
mod sbom;
mod skips;
mod tree;

use tree::FileTree;

/// Fails with all violations, one per line.
fn assert_no_violations(violations: &[String]) {
    assert!(violations.is_empty(), "\n{}\n", violations.join("\n"));
}

/// Runs a check on made-up files. It must find one violation for each of `fragments`, in order, which contains that
/// text.
#[track_caller]
fn assert_finds(check: impl Fn(&FileTree) -> Vec<String>, files: &[(&str, &str)], fragments: &[&str]) {
    let violations = check(&FileTree::from_files(files));
    assert_eq!(violations.len(), fragments.len(), "{violations:#?}");
    for (violation, fragment) in violations.iter().zip(fragments) {
        assert!(violation.contains(fragment), "{violation:?} does not contain {fragment:?}");
    }
}
