//! Checks of code: forbidden words, the length of files, and files that are not part of the program.

use crate::tree::{FileTree, production_files, rust_files, strip_tests};
use crate::{assert_finds, assert_no_violations};

/// The longest allowed file, in lines without its tests.
const LINES_MAX: usize = 800;

/// Folders of code that does no I/O, each with the words it must not contain.
const PURE_FOLDERS: [(&str, &[&str]); 10] = [
    ("crates/model/src/", IO_WORDS),
    ("crates/keyring/src/", IO_WORDS),
    ("crates/replication/src/", IO_WORDS),
    ("crates/identity/src/", IO_WORDS),
    ("crates/audit/src/", IO_WORDS),
    ("crates/bia/src/", IO_WORDS),
    ("crates/events/src/", IO_WORDS),
    ("crates/detection/src/", IO_WORDS),
    ("crates/incidents/src/", IO_WORDS),
    ("crates/machine/src/", &["Instant::now", "SystemTime::now", "tokio::time", "tokio::task", "rand::", "std::fs"]),
];
const IO_WORDS: &[&str] = &[
    "tokio::",
    "std::fs",
    "std::thread",
    "std::process",
    "std::env",
    "Instant::now",
    "SystemTime::now",
    "File::open",
    "TcpListener",
    "TcpStream",
    "UdpSocket",
    "rand::",
];
/// Exceptions for files that load rules from folders.
const PURITY_EXCEPTIONS: [(&str, &str); 2] =
    [("crates/detection/src/packs.rs", "std::fs"), ("crates/detection/src/rules/files.rs", "std::fs")];
/// The only file that reads the machine's clocks.
const CLOCK_FILE: &str = "crates/replica/src/world.rs";

/// Words that begin a clause in the place of a noun. No comment begins with one.
const BANNED_COMMENT_OPENERS: [&str; 7] = ["What", "Who", "Whom", "Whose", "Whoever", "Whatever", "Where"];

fn check_purity(tree: &FileTree) -> Vec<String> {
    let mut violations = Vec::new();
    for (path, text) in production_files(tree) {
        for (_, words) in PURE_FOLDERS.iter().filter(|(folder, _)| path.starts_with(folder)) {
            for (number, line) in code_lines(text) {
                let excepted =
                    |word: &str| PURITY_EXCEPTIONS.iter().any(|(file, allowed)| path == *file && *allowed == word);
                for word in words.iter().filter(|word| line.contains(**word) && !excepted(word)) {
                    violations.push(format!("{path}:{number}: {word} in code that only computes"));
                }
            }
        }
    }
    violations
}

fn check_clock_reads(tree: &FileTree) -> Vec<String> {
    let mut violations = Vec::new();
    for (path, text) in production_files(tree).filter(|(path, _)| path.starts_with("crates/") && *path != CLOCK_FILE) {
        for (number, line) in code_lines(text) {
            if line.contains("SystemTime::now") || line.contains("std::time::Instant::now") {
                violations.push(format!("{path}:{number}: the machine's clock is read in {CLOCK_FILE} only"));
            }
        }
    }
    violations
}

/// Returns the numbered lines of code without comments.
fn code_lines(text: &str) -> impl Iterator<Item = (usize, &str)> {
    let code = text.lines().map(|line| line.split_once("//").map_or(line, |(code, _)| code));
    (1..).zip(code)
}

fn check_file_lengths(tree: &FileTree) -> Vec<String> {
    let long =
        production_files(tree).map(|(path, text)| (path, text.lines().count())).filter(|(_, count)| *count > LINES_MAX);
    long.map(|(path, count)| format!("{path}: {count} lines without tests; the limit is {LINES_MAX}")).collect()
}

/// Finds unfinished code, sleeping tests, and paths fixed at build time.
fn check_forbidden_code(tree: &FileTree) -> Vec<String> {
    // The words are assembled here, so that this file does not contain them.
    let words = [["to", "do!"], ["unimpl", "emented!"], ["db", "g!("], ["TO", "DO"], ["FIX", "ME"]];
    let words = words.map(|parts| parts.concat());
    let sleep = ["thread::", "sleep"].concat();
    // Clones share a build cache, so a program may run in another clone than the one that built it.
    let manifest_dir = ["env!(\"CARGO_", "MANIFEST_DIR"].concat();
    let mut violations = Vec::new();
    for (path, text) in rust_files(tree) {
        for (number, line) in (1..).zip(text.lines()) {
            for word in words.iter().filter(|word| line.contains(word.as_str())) {
                violations.push(format!("{path}:{number}: {word}"));
            }
            if line.contains(&manifest_dir) {
                violations.push(format!("{path}:{number}: uses the build directory; use a relative path instead"));
            }
            let is_excused =
                path.starts_with("chaos/") || path.starts_with("benches/") || has_lint_exception(text, number);
            if line.contains(&sleep) && !is_excused {
                violations.push(format!("{path}:{number}: {sleep}: wait for a condition, with a timeout"));
            }
        }
    }
    violations
}

/// Whether one of the lines just before this one allows a forbidden method, with a reason.
fn has_lint_exception(text: &str, number: usize) -> bool {
    let before = text.lines().take(number).skip(number.saturating_sub(6));
    before.into_iter().any(|line| line.contains("clippy::disallowed_methods, reason"))
}

/// Checks that every file begins with its purpose.
fn check_module_docs(tree: &FileTree) -> Vec<String> {
    let undocumented = production_files(tree).filter(|(_, text)| !text.starts_with("//!"));
    let placeholders = production_files(tree).filter(|(_, text)| text.starts_with("//! placeholder"));
    let undocumented = undocumented.map(|(path, _)| format!("{path}: does not begin with its purpose (//!)"));
    undocumented.chain(placeholders.map(|(path, _)| format!("{path}: is a placeholder"))).collect()
}

/// Checks that every file is a crate root or declared as a module.
fn check_undeclared_files(tree: &FileTree) -> Vec<String> {
    let mut violations = Vec::new();
    for (path, _) in rust_files(tree) {
        let package = ["crates/", "chaos/", "benches/", "tests/"].into_iter().find(|folder| path.starts_with(folder));
        let Some(package) = package else { continue };
        let package = if package == "crates/" {
            path.splitn(3, '/').take(2).collect::<Vec<_>>().join("/") + "/"
        } else {
            package.to_owned()
        };
        let relative = path.trim_start_matches(&package);
        let parts: Vec<&str> = relative.split('/').collect();
        let is_root = matches!(
            parts[..],
            ["src", "lib.rs" | "main.rs"]
                | ["src", "bin", ..]
                | ["features", "lib.rs"]
                | ["build.rs"]
                | ["tests" | "examples" | "benches", _]
                | ["tests" | "examples" | "benches", _, "main.rs"]
        );
        let name = match parts[..] {
            [.., folder, "mod.rs"] => folder,
            [.., file] => file.trim_end_matches(".rs"),
            [] => continue,
        };
        let declared = |text: &str| {
            ["mod ", "pub mod ", "pub(crate) mod ", "pub(super) mod "].iter().any(|word| {
                let declaration = format!("{word}{name};");
                let inline_declaration = format!("{word}{name} {{");
                text.lines().any(|line| line.trim() == declaration || line.trim().starts_with(&inline_declaration))
            }) || text.contains(&format!("{name}.rs\"]"))
                // A program of another workspace, which this one includes as a string.
                || text.contains(&format!("include_str!(\"../../{relative}\")"))
        };
        if !is_root && !tree.files(&package, ".rs").any(|(other, text)| other != path && declared(text)) {
            violations.push(format!("{path}: no file declares this module"));
        }
    }
    violations
}

fn check_comment_openers(tree: &FileTree) -> Vec<String> {
    let mut violations = Vec::new();
    for (path, text) in rust_files(tree) {
        for (number, line) in (1..).zip(text.lines()) {
            let comment = line.trim_start().strip_prefix("//").map(|rest| rest.trim_start_matches(['/', '!', ' ']));
            let first = comment.and_then(|comment| comment.split(' ').next());
            if let Some(word) = first.filter(|word| BANNED_COMMENT_OPENERS.contains(word)) {
                violations.push(format!(
                    "{path}:{number}: a comment begins with {word}: name the thing, or say what it does"
                ));
            }
        }
    }
    violations
}

/// Finds code that names a feature version instead of a behaviour. Only the formats of entries and of the handshake
/// need to.
fn check_feature_version_use(tree: &FileTree) -> Vec<String> {
    let is_allowed =
        |path: &str| ["/compat.rs", "machine/src/log/entry.rs", "raft/clocks.rs"].iter().any(|end| path.ends_with(end));
    let names_variant = |text: &str| {
        let mut rests = text.split("FeatureVersion::").skip(1).map(str::as_bytes);
        rests.any(
            |rest| matches!(rest, [first, second, ..] if first.is_ascii_uppercase() && second.is_ascii_lowercase()),
        )
    };
    let offenders = production_files(tree).filter(|(path, text)| !is_allowed(path) && names_variant(text));
    offenders.map(|(path, _)| format!("{path}: compare with a name in machine::compat::since")).collect()
}

/// Finds switches that every possible peer has passed, and an oldest peer that is not the previous release.
fn check_compat_switches(tree: &FileTree) -> Vec<String> {
    let Some((path, text)) = production_files(tree).find(|(path, _)| path.ends_with("machine/src/compat.rs")) else {
        return vec!["crates/machine/src/compat.rs is missing".into()];
    };
    let code = |start: &str| {
        let item = text.split_once(start).and_then(|(_, rest)| rest.split_once("\n}")).unwrap_or_default().0;
        item.lines().map(str::trim).filter(|line| !line.is_empty() && !line.starts_with("//")).collect::<Vec<_>>()
    };
    let versions = code("pub enum FeatureVersion {");
    let [.., previous, newest] = versions[..] else { return vec![format!("{path}: lists no feature versions")] };
    let is_set_to = |line: &str, version: &str| line.ends_with(&version.replace(',', ";"));
    let old = code("pub mod since {").into_iter().filter(|line| line.contains("const ") && !is_set_to(line, newest));
    let mut violations: Vec<_> =
        old.map(|line| format!("{path}: delete this switch with its fallback: {line}")).collect();
    if !text.lines().any(|line| line.contains("const OLDEST_PEER") && is_set_to(line, previous)) {
        violations.push(format!("{path}: OLDEST_PEER is not the second newest feature version"));
    }
    violations
}

#[test]
fn compatibility_switches_are_removed_after_one_release() {
    assert_no_violations(&check_compat_switches(&FileTree::read_repository()));
    let compat = "pub enum FeatureVersion {\nOld,\nLast,\nNew,\n}\npub mod since {\nconst A: FeatureVersion = Last;\n\
                  const B: FeatureVersion = New;\n}\nconst OLDEST_PEER: Self = Self::Old;";
    assert_finds(check_compat_switches, &[("crates/machine/src/compat.rs", compat)], &["const A", "OLDEST_PEER"]);
}

#[test]
fn feature_versions_are_referenced_only_in_compat_module() {
    assert_no_violations(&check_feature_version_use(&FileTree::read_repository()));
    assert_finds(
        check_feature_version_use,
        &[("crates/store/src/a.rs", "version >= FeatureVersion::Third")],
        &["a.rs"],
    );
}

#[test]
fn no_comment_line_begins_with_a_question_word() {
    assert_no_violations(&check_comment_openers(&FileTree::read_repository()));
}

#[test]
fn pure_crates_do_no_io() {
    assert_no_violations(&check_purity(&FileTree::read_repository()));
}

#[test]
fn system_clock_is_read_in_one_file() {
    assert_no_violations(&check_clock_reads(&FileTree::read_repository()));
}

#[test]
fn source_files_stay_within_line_limit() {
    assert_no_violations(&check_file_lengths(&FileTree::read_repository()));
}

#[test]
fn source_has_no_unfinished_markers_or_thread_sleeps() {
    assert_no_violations(&check_forbidden_code(&FileTree::read_repository()));
}

#[test]
fn every_file_has_module_docs() {
    assert_no_violations(&check_module_docs(&FileTree::read_repository()));
}

#[test]
fn every_source_file_is_a_declared_module() {
    assert_no_violations(&check_undeclared_files(&FileTree::read_repository()));
}

#[test]
fn source_lints_detect_planted_violations() {
    let pure = |code| [("crates/replication/src/a.rs", code)];
    assert_finds(check_purity, &pure("//! A.\nuse std::collections::BTreeMap;"), &[]);
    assert_finds(check_purity, &pure("//! A.\nlet now = Instant::now();"), &["a.rs:2: Instant::now"]);
    assert_finds(check_purity, &pure("//! A.\nuse std::fs;"), &["std::fs"]);
    assert_finds(check_purity, &pure("//! Never std::fs.\n"), &[]);
    assert_finds(check_purity, &pure("//! A.\n#[cfg(test)]\nmod tests {\n    use std::fs;\n}"), &[]);
    assert_finds(
        check_purity,
        &[("crates/machine/src/a.rs", "tokio::time::Instant::now()")],
        &["Instant::now", "tokio::time"],
    );
    assert_finds(check_clock_reads, &[("crates/storage/src/a.rs", "std::time::SystemTime::now()")], &["world.rs"]);
    let long = format!("//! A.\n{}", "\n".repeat(LINES_MAX));
    assert_finds(check_file_lengths, &[("crates/model/src/a.rs", &long)], &["801 lines"]);
    assert_finds(
        check_file_lengths,
        &[("crates/model/src/a.rs", &format!("#[cfg(test)]\nmod tests {{\n{long}}}"))],
        &[],
    );
    let word = ["to", "do!()"].concat();
    let sleep = ["std::thread::", "sleep(x)"].concat();
    assert_finds(
        check_forbidden_code,
        &[("crates/model/src/a.rs", &word), ("tests/tests/b.rs", &sleep)],
        &["a.rs:1", "b.rs:1"],
    );
    let built = ["Path::new(env!(\"CARGO_", "MANIFEST_DIR\"))"].concat();
    assert_finds(check_forbidden_code, &[("crates/model/tests/a.rs", &built)], &["a.rs:1: uses the build directory"]);
    let excused = format!("#[expect(clippy::disallowed_methods, reason = \"why\")]\nfn a() {{\n{sleep}\n}}");
    assert_finds(check_forbidden_code, &[("crates/sim/src/main.rs", &excused)], &[]);
    assert_finds(
        check_module_docs,
        &[("crates/model/src/a.rs", "use x;"), ("crates/model/src/b.rs", "//! B.")],
        &["a.rs"],
    );
    assert_finds(
        check_comment_openers,
        &pure("//! A.\n    /// Whose it is.\nlet what = 1; // Who knows."),
        &["a.rs:2"],
    );
    let files = [("crates/model/src/lib.rs", "mod a;"), ("crates/model/src/a.rs", ""), ("crates/model/src/b.rs", "")];
    assert_finds(check_undeclared_files, &files, &["b.rs"]);
    assert_eq!(strip_tests("a\n#[cfg(test)]\nmod tests;\nb"), "a\n#[cfg(test)]\nmod tests;\nb");
}
