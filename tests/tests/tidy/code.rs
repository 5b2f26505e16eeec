//! Checks of code: forbidden words, the length of files, and files that are not part of the program.

use crate::tree::{Tree, body, rust, shipped};
use crate::{clean, finds};

/// The longest allowed file, in lines without its tests.
const LINES_MAX: usize = 800;

/// Folders of code that does no I/O, each with the words it must not contain.
const PURE: [(&str, &[&str]); 10] = [
    ("crates/model/src/", WORLD),
    ("crates/keyring/src/", WORLD),
    ("crates/replication/src/", WORLD),
    ("crates/identity/src/", WORLD),
    ("crates/audit/src/", WORLD),
    ("crates/bia/src/", WORLD),
    ("crates/events/src/", WORLD),
    ("crates/detection/src/", WORLD),
    ("crates/incidents/src/", WORLD),
    ("crates/machine/src/", &["Instant::now", "SystemTime::now", "tokio::time", "tokio::task", "rand::", "std::fs"]),
];
const WORLD: &[&str] = &[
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
const EXCEPT: [(&str, &str); 2] =
    [("crates/detection/src/packs.rs", "std::fs"), ("crates/detection/src/rules/files.rs", "std::fs")];
/// The only file that reads the machine's clocks.
const CLOCKS: &str = "crates/replica/src/world.rs";

/// Words that begin a clause in the place of a noun. No comment begins with one.
const CLAUSES: [&str; 7] = ["What", "Who", "Whom", "Whose", "Whoever", "Whatever", "Where"];

fn purity(tree: &Tree) -> Vec<String> {
    let mut found = Vec::new();
    for (path, text) in shipped(tree) {
        for (_, words) in PURE.iter().filter(|(folder, _)| path.starts_with(folder)) {
            for (number, line) in lines(text) {
                let excepted = |word: &str| EXCEPT.iter().any(|(place, allowed)| path == *place && *allowed == word);
                for word in words.iter().filter(|word| line.contains(**word) && !excepted(word)) {
                    found.push(format!("{path}:{number}: {word} in code that only computes"));
                }
            }
        }
    }
    found
}

fn clocks(tree: &Tree) -> Vec<String> {
    let mut found = Vec::new();
    for (path, text) in shipped(tree).filter(|(path, _)| path.starts_with("crates/") && *path != CLOCKS) {
        for (number, line) in lines(text) {
            if line.contains("SystemTime::now") || line.contains("std::time::Instant::now") {
                found.push(format!("{path}:{number}: the machine's clock is read in {CLOCKS} only"));
            }
        }
    }
    found
}

/// Returns the numbered lines of code without comments.
fn lines(text: &str) -> impl Iterator<Item = (usize, &str)> {
    let code = text.lines().map(|line| line.split_once("//").map_or(line, |(code, _)| code));
    (1..).zip(code)
}

fn sizes(tree: &Tree) -> Vec<String> {
    let long = shipped(tree).map(|(path, text)| (path, text.lines().count())).filter(|(_, count)| *count > LINES_MAX);
    long.map(|(path, count)| format!("{path}: {count} lines without tests; the limit is {LINES_MAX}")).collect()
}

/// Finds unfinished code, sleeping tests, and paths fixed at build time.
fn unfinished(tree: &Tree) -> Vec<String> {
    // The words are assembled here, so that this file does not contain them.
    let words = [["to", "do!"], ["unimpl", "emented!"], ["db", "g!("], ["TO", "DO"], ["FIX", "ME"]];
    let words = words.map(|parts| parts.concat());
    let sleep = ["thread::", "sleep"].concat();
    // Clones share a build cache, so a program may run in another clone than the one that built it.
    let built_here = ["env!(\"CARGO_", "MANIFEST_DIR"].concat();
    let mut found = Vec::new();
    for (path, text) in rust(tree) {
        for (number, line) in (1..).zip(text.lines()) {
            for word in words.iter().filter(|word| line.contains(word.as_str())) {
                found.push(format!("{path}:{number}: {word}"));
            }
            if line.contains(&built_here) {
                found.push(format!("{path}:{number}: uses the build directory; use a relative path instead"));
            }
            let is_excused = path.starts_with("chaos/") || path.starts_with("benches/") || has_reason(text, number);
            if line.contains(&sleep) && !is_excused {
                found.push(format!("{path}:{number}: {sleep}: wait for a condition, with a timeout"));
            }
        }
    }
    found
}

/// Whether one of the lines just before this one allows a forbidden method, with a reason.
fn has_reason(text: &str, number: usize) -> bool {
    let before = text.lines().take(number).skip(number.saturating_sub(6));
    before.into_iter().any(|line| line.contains("clippy::disallowed_methods, reason"))
}

/// Checks that every file begins with its purpose.
fn purposes(tree: &Tree) -> Vec<String> {
    let silent = shipped(tree).filter(|(_, text)| !text.starts_with("//!"));
    let empty = shipped(tree).filter(|(_, text)| text.starts_with("//! placeholder"));
    let silent = silent.map(|(path, _)| format!("{path}: does not begin with its purpose (//!)"));
    silent.chain(empty.map(|(path, _)| format!("{path}: is a placeholder"))).collect()
}

/// Checks that every file is a crate root or declared as a module.
fn dead(tree: &Tree) -> Vec<String> {
    let mut found = Vec::new();
    for (path, _) in rust(tree) {
        let package = ["crates/", "chaos/", "benches/", "tests/"].into_iter().find(|folder| path.starts_with(folder));
        let Some(package) = package else { continue };
        let package = if package == "crates/" {
            path.splitn(3, '/').take(2).collect::<Vec<_>>().join("/") + "/"
        } else {
            package.to_owned()
        };
        let inside = path.trim_start_matches(&package);
        let parts: Vec<&str> = inside.split('/').collect();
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
                let wanted = format!("{word}{name};");
                let opened = format!("{word}{name} {{");
                text.lines().any(|line| line.trim() == wanted || line.trim().starts_with(&opened))
            }) || text.contains(&format!("{name}.rs\"]"))
                // A program of another workspace, which this one includes as a string.
                || text.contains(&format!("include_str!(\"../../{inside}\")"))
        };
        if !is_root && !tree.files(&package, ".rs").any(|(other, text)| other != path && declared(text)) {
            found.push(format!("{path}: no file declares this module"));
        }
    }
    found
}

fn comments(tree: &Tree) -> Vec<String> {
    let mut found = Vec::new();
    for (path, text) in rust(tree) {
        for (number, line) in (1..).zip(text.lines()) {
            let comment = line.trim_start().strip_prefix("//").map(|rest| rest.trim_start_matches(['/', '!', ' ']));
            let first = comment.and_then(|comment| comment.split(' ').next());
            if let Some(word) = first.filter(|word| CLAUSES.contains(word)) {
                found.push(format!(
                    "{path}:{number}: a comment begins with {word}: name the thing, or say what it does"
                ));
            }
        }
    }
    found
}

/// Finds code that names a feature version instead of a behaviour. Only the formats of entries and of the handshake
/// need to.
fn editions(tree: &Tree) -> Vec<String> {
    let is_allowed =
        |path: &str| ["/compat.rs", "machine/src/log/entry.rs", "raft/clocks.rs"].iter().any(|end| path.ends_with(end));
    let names = |text: &str| {
        let mut rests = text.split("FeatureVersion::").skip(1).map(str::as_bytes);
        rests.any(
            |rest| matches!(rest, [first, second, ..] if first.is_ascii_uppercase() && second.is_ascii_lowercase()),
        )
    };
    let found = shipped(tree).filter(|(path, text)| !is_allowed(path) && names(text));
    found.map(|(path, _)| format!("{path}: compare with a name in machine::compat::since")).collect()
}

/// Finds switches that every possible peer has passed, and an oldest peer that is not the previous release.
fn switches(tree: &Tree) -> Vec<String> {
    let Some((path, text)) = shipped(tree).find(|(path, _)| path.ends_with("machine/src/compat.rs")) else {
        return vec!["crates/machine/src/compat.rs is missing".into()];
    };
    let code = |start: &str| {
        let item = text.split_once(start).and_then(|(_, rest)| rest.split_once("\n}")).unwrap_or_default().0;
        item.lines().map(str::trim).filter(|line| !line.is_empty() && !line.starts_with("//")).collect::<Vec<_>>()
    };
    let editions = code("pub enum FeatureVersion {");
    let [.., previous, newest] = editions[..] else { return vec![format!("{path}: lists no feature versions")] };
    let has = |line: &str, edition: &str| line.ends_with(&edition.replace(',', ";"));
    let old = code("pub mod since {").into_iter().filter(|line| line.contains("const ") && !has(line, newest));
    let mut found: Vec<_> = old.map(|line| format!("{path}: delete this switch with its fallback: {line}")).collect();
    if !text.lines().any(|line| line.contains("const OLDEST_PEER") && has(line, previous)) {
        found.push(format!("{path}: OLDEST_PEER is not the second newest feature version"));
    }
    found
}

#[test]
fn switches_last_for_one_release() {
    clean(&switches(&Tree::repository()));
    let compat = "pub enum FeatureVersion {\nOld,\nLast,\nNew,\n}\npub mod since {\nconst A: FeatureVersion = Last;\n\
                  const B: FeatureVersion = New;\n}\nconst OLDEST_PEER: Self = Self::Old;";
    finds(switches, &[("crates/machine/src/compat.rs", compat)], &["const A", "OLDEST_PEER"]);
}

#[test]
fn editions_are_named_in_one_place() {
    clean(&editions(&Tree::repository()));
    finds(editions, &[("crates/store/src/a.rs", "version >= FeatureVersion::Third")], &["a.rs"]);
}

#[test]
fn comments_begin_with_a_noun_or_a_verb() {
    clean(&comments(&Tree::repository()));
}

#[test]
fn code_that_computes_touches_nothing_else() {
    clean(&purity(&Tree::repository()));
}

#[test]
fn the_machine_s_clock_is_read_in_one_place() {
    clean(&clocks(&Tree::repository()));
}

#[test]
fn files_are_short() {
    clean(&sizes(&Tree::repository()));
}

#[test]
fn nothing_is_unfinished_and_nothing_sleeps() {
    clean(&unfinished(&Tree::repository()));
}

#[test]
fn every_file_says_what_it_is() {
    clean(&purposes(&Tree::repository()));
}

#[test]
fn no_file_is_dead() {
    clean(&dead(&Tree::repository()));
}

#[test]
fn planted_code_is_found() {
    let pure = |code| [("crates/replication/src/a.rs", code)];
    finds(purity, &pure("//! A.\nuse std::collections::BTreeMap;"), &[]);
    finds(purity, &pure("//! A.\nlet now = Instant::now();"), &["a.rs:2: Instant::now"]);
    finds(purity, &pure("//! A.\nuse std::fs;"), &["std::fs"]);
    finds(purity, &pure("//! Never std::fs.\n"), &[]);
    finds(purity, &pure("//! A.\n#[cfg(test)]\nmod tests {\n    use std::fs;\n}"), &[]);
    finds(purity, &[("crates/machine/src/a.rs", "tokio::time::Instant::now()")], &["Instant::now", "tokio::time"]);
    finds(clocks, &[("crates/storage/src/a.rs", "std::time::SystemTime::now()")], &["world.rs"]);
    let long = format!("//! A.\n{}", "\n".repeat(LINES_MAX));
    finds(sizes, &[("crates/model/src/a.rs", &long)], &["801 lines"]);
    finds(sizes, &[("crates/model/src/a.rs", &format!("#[cfg(test)]\nmod tests {{\n{long}}}"))], &[]);
    let word = ["to", "do!()"].concat();
    let sleep = ["std::thread::", "sleep(x)"].concat();
    finds(unfinished, &[("crates/model/src/a.rs", &word), ("tests/tests/b.rs", &sleep)], &["a.rs:1", "b.rs:1"]);
    let built = ["Path::new(env!(\"CARGO_", "MANIFEST_DIR\"))"].concat();
    finds(unfinished, &[("crates/model/tests/a.rs", &built)], &["a.rs:1: uses the build directory"]);
    let excused = format!("#[expect(clippy::disallowed_methods, reason = \"why\")]\nfn a() {{\n{sleep}\n}}");
    finds(unfinished, &[("crates/sim/src/main.rs", &excused)], &[]);
    finds(purposes, &[("crates/model/src/a.rs", "use x;"), ("crates/model/src/b.rs", "//! B.")], &["a.rs"]);
    finds(comments, &pure("//! A.\n    /// Whose it is.\nlet what = 1; // Who knows."), &["a.rs:2"]);
    let files = [("crates/model/src/lib.rs", "mod a;"), ("crates/model/src/a.rs", ""), ("crates/model/src/b.rs", "")];
    finds(dead, &files, &["b.rs"]);
    assert_eq!(body("a\n#[cfg(test)]\nmod tests;\nb"), "a\n#[cfg(test)]\nmod tests;\nb");
}
