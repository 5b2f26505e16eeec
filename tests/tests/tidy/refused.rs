//! Programs that must not compile, because the types of sessions and scopes forbid what they do.
//!
//! A comment `//~ text` contains a part of the error that the compiler must report for its line. The crates are those
//! that this test was built with, so nothing else is compiled.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::process::Command;

/// Finds the newest build of `store` beside this program.
fn store(folder: &Path) -> PathBuf {
    let files = std::fs::read_dir(folder).unwrap().map(|entry| entry.unwrap().path());
    let is_it = |path: &PathBuf| {
        path.extension().is_some_and(|end| end == "rlib")
            && path.file_name().and_then(|name| name.to_str()).is_some_and(|name| name.starts_with("libstore-"))
    };
    let newest = files.filter(is_it).max_by_key(|path| path.metadata().unwrap().modified().unwrap());
    newest.expect("store is not built: run the tests of the whole workspace")
}

/// Finds the build of a crate that a library was compiled with. The types of any other one are distinct from its types.
fn dependency(library: &Path, name: &str) -> PathBuf {
    let listing = Command::new("rustc").env("RUSTC_BOOTSTRAP", "1").arg("-Zls=root").arg(library).output().unwrap();
    let listing = String::from_utf8(listing.stdout).unwrap();
    let start = format!("{name}-");
    let build = listing.split_whitespace().find(|word| word.starts_with(&start)).unwrap();
    library.with_file_name(format!("lib{build}.rlib"))
}

/// Compiles a program and returns the compiler's errors by line.
fn refused(program: &Path) -> BTreeMap<usize, String> {
    let own = std::env::current_exe().unwrap();
    let folder = own.parent().unwrap();
    let out = tempfile::tempdir().unwrap();
    let mut rustc = Command::new("rustc");
    rustc.args(["--edition=2024", "--crate-type=lib", "--emit=metadata", "--error-format=short"]).arg(program);
    rustc.arg("--out-dir").arg(out.path()).arg("-L").arg(format!("dependency={}", folder.display()));
    let store = store(folder);
    for (name, library) in
        [("api", dependency(&store, "api")), ("identity", dependency(&store, "identity")), ("store", store)]
    {
        rustc.arg("--extern").arg(format!("{name}={}", library.display()));
    }
    let output = rustc.output().unwrap();
    let said = String::from_utf8(output.stderr).unwrap();
    let mut errors: BTreeMap<usize, String> = BTreeMap::new();
    for (place, message) in said.lines().filter_map(|line| line.split_once(": error")) {
        let number = place.rsplit(':').nth(1).and_then(|number| number.parse().ok()).unwrap();
        *errors.entry(number).or_default() += message;
    }
    assert_eq!(errors.is_empty(), output.status.success(), "{}: {said}", program.display());
    errors
}

// Invariant (tenants): No record is reached without a verified session.
#[test]
fn neither_sessions_nor_scopes_are_made_up_and_no_record_is_reached_without() {
    for program in std::fs::read_dir("ui").unwrap() {
        let program = program.unwrap().path();
        let text = std::fs::read_to_string(&program).unwrap();
        let errors = refused(&program);
        for (line, number) in text.lines().zip(1..) {
            let expected = line.split_once("//~ ").map(|(_, text)| text);
            let found = errors.get(&number);
            let fits = match (expected, found) {
                (Some(expected), Some(found)) => found.contains(expected),
                (expected, found) => expected.is_none() && found.is_none(),
            };
            assert!(fits, "{}:{number}: {expected:?} is expected, and the compiler says {found:?}", program.display());
        }
    }
}
