//! Checks that a test which does not run is never reported as passed.

use crate::tree::{FileTree, rust_files};
use crate::{assert_finds, assert_no_violations};
use regex::Regex;

/// This file, which has to spell what it forbids.
const THIS_FILE: &str = "tests/tests/tidy/skips.rs";
const NEEDS_DATA: &str = r#"#[ignore = "needs HOLDFAST_TEST_DATA"]"#;
const SLOW: &str = r#"#[ignore = "slow"]"#;

/// Finds ignored tests that `./dev test` would not name, or would run although they are slow.
fn check_ignore_reasons(tree: &FileTree) -> Vec<String> {
    let ignores = Regex::new(r"^#\[(cfg_attr\(.*)?\bignore\b").unwrap();
    let mut violations = Vec::new();
    for (path, text) in rust_files(tree).filter(|(path, _)| *path != THIS_FILE) {
        let is_slow_file = path.ends_with("/slow.rs") || path.contains("/slow/");
        let mut is_slow_block = false;
        for (number, line) in (1..).zip(text.lines()) {
            is_slow_block = line == "mod slow {" || (is_slow_block && line != "}");
            let line = line.trim();
            let allowed = if is_slow_file || is_slow_block { SLOW } else { NEEDS_DATA };
            if ignores.is_match(line) && line != allowed {
                violations.push(format!("{path}:{number}: use {SLOW} in a module `slow`, and {NEEDS_DATA} elsewhere"));
            }
        }
    }
    violations
}

/// Finds the usual forms of a skip: a message that says so, a test whose first statement may return, and the skips of
/// Playwright and unittest.
fn check_silent_skips(tree: &FileTree) -> Vec<String> {
    let forms = [
        (".rs", r#"println!\(\s*"skipp"#),
        (".rs", r"test(\(.*\))?\]\n(\s*#.*\n)*.*fn .*\n\s*(let [^;]* else|if [^;{]*) \{\s*return\b"),
        (".ts", r"\btest(\.describe)?\.(skip|fixme|only)\("),
        (".py", r"unittest\.skip|\.skipTest\("),
    ];
    let mut violations = Vec::new();
    for (extension, form) in forms {
        let form = Regex::new(form).unwrap();
        for (path, text) in
            tree.files("", extension).filter(|(path, _)| *path != THIS_FILE && !path.contains("third-party"))
        {
            // A comment gives the reason for an early return that is no skip.
            for skip in form.find_iter(text).filter(|skip| !skip.as_str().contains("//")) {
                let number = text[..skip.end()].lines().count();
                violations.push(format!("{path}:{number}: a test that lacks something must fail, and name it"));
            }
        }
    }
    violations
}

#[test]
fn only_slow_and_external_data_tests_are_ignored() {
    assert_no_violations(&check_ignore_reasons(&FileTree::read_repository()));
    let block = format!("mod slow {{\n    {SLOW}\n}}");
    let after = format!("mod slow {{\n}}\n{SLOW}");
    assert_finds(check_ignore_reasons, &[("a.rs", NEEDS_DATA), ("b/slow.rs", SLOW), ("c.rs", &block)], &[]);
    assert_finds(
        check_ignore_reasons,
        &[("a.rs", "#[ignore]"), ("b.rs", "#[cfg_attr(unix, ignore)]")],
        &["a.rs:1", "b.rs:1"],
    );
    assert_finds(check_ignore_reasons, &[("a.rs", &after), ("b/slow.rs", NEEDS_DATA)], &["a.rs:3", "slow.rs:1"]);
}

#[test]
fn no_test_skips_itself_silently() {
    assert_no_violations(&check_silent_skips(&FileTree::read_repository()));
    let test = |first: &str| format!("#[tokio::test]\nasync fn a() {{\n    {first}\n}}");
    assert_finds(check_silent_skips, &[("a.rs", &test("let Some(tool) = tool() else { return };"))], &["a.rs:3"]);
    assert_finds(check_silent_skips, &[("a.rs", &test("if tool().is_none() {\n        return;\n    }"))], &["a.rs:4"]);
    assert_finds(check_silent_skips, &[("a.rs", &test("// Why.\n    if is_child() {\n        return;\n    }"))], &[]);
    assert_finds(
        check_silent_skips,
        &[("a.rs", r#"eprintln!("skipped: no tool");"#), ("b.ts", "test.skip(!TOOL);")],
        &["a.rs:1", "b.ts:1"],
    );
}
