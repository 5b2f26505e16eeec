//! Checks that no two planted bugs share a name. Each crate declares its own, so the compiler cannot see it.

use crate::tree::{FileTree, production_files};
use crate::{assert_finds, assert_no_violations};
use regex::Regex;
use std::collections::BTreeMap;

fn check_defect_names(tree: &FileTree) -> Vec<String> {
    let pattern = Regex::new(r#"Defect::named\(\s*"([^"]*)""#).expect("the pattern is well formed");
    let mut violations = Vec::new();
    let mut declared = BTreeMap::new();
    for (path, text) in production_files(tree) {
        for name in pattern.captures_iter(text).map(|captures| captures[1].to_owned()) {
            if !path.ends_with("/src/defects.rs") {
                violations.push(format!("{path}: declare {name} in the crate's module `defects`"));
            }
            if let Some(first) = declared.insert(name.clone(), path) {
                violations.push(format!("{path}: {first} already has a bug named {name}"));
            }
        }
    }
    violations
}

#[test]
fn planted_defect_names_are_unique_across_crates() {
    assert_no_violations(&check_defect_names(&FileTree::read_repository()));
    let first = r#"Defect::named("one")"#;
    let second = r#"Defect::named("two")"#;
    assert_finds(check_defect_names, &[("a/src/defects.rs", first), ("b/src/defects.rs", second)], &[]);
    assert_finds(
        check_defect_names,
        &[("a/src/defects.rs", first), ("b/src/defects.rs", first)],
        &["already has a bug named one"],
    );
    assert_finds(check_defect_names, &[("a/src/page.rs", first)], &["declare one"]);
}
