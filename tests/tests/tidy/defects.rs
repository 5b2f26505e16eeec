//! Checks that no two planted bugs share a name. Each crate declares its own, so the compiler cannot see it.

use crate::tree::{Tree, shipped};
use crate::{clean, finds};
use regex::Regex;
use std::collections::BTreeMap;

fn names(tree: &Tree) -> Vec<String> {
    let named = Regex::new(r#"Defect::named\(\s*"([^"]*)""#).expect("the pattern is well formed");
    let mut found = Vec::new();
    let mut declared = BTreeMap::new();
    for (path, text) in shipped(tree) {
        for name in named.captures_iter(text).map(|captures| captures[1].to_owned()) {
            if !path.ends_with("/src/defects.rs") {
                found.push(format!("{path}: declare {name} in the crate's module `defects`"));
            }
            if let Some(first) = declared.insert(name.clone(), path) {
                found.push(format!("{path}: {first} already has a bug named {name}"));
            }
        }
    }
    found
}

#[test]
fn planted_bugs_have_names_of_their_own() {
    clean(&names(&Tree::repository()));
    let one = r#"Defect::named("one")"#;
    let two = r#"Defect::named("two")"#;
    finds(names, &[("a/src/defects.rs", one), ("b/src/defects.rs", two)], &[]);
    finds(names, &[("a/src/defects.rs", one), ("b/src/defects.rs", one)], &["already has a bug named one"]);
    finds(names, &[("a/src/page.rs", one)], &["declare one"]);
}
