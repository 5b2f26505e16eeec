//! Programs that must not compile, because the types of sessions and scopes forbid what they do.
//!
//! A comment `//~ text` contains a part of the error that the compiler must report for its line. The crates are those
//! that this test was built with, so nothing else is compiled.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::process::Command;

/// Finds the newest build of the crate `store` beside this program.
fn newest_store_rlib(folder: &Path) -> PathBuf {
    let files = std::fs::read_dir(folder).unwrap().map(|entry| entry.unwrap().path());
    let is_store_rlib = |path: &PathBuf| {
        path.extension().is_some_and(|extension| extension == "rlib")
            && path.file_name().and_then(|name| name.to_str()).is_some_and(|name| name.starts_with("libstore-"))
    };
    let newest = files.filter(is_store_rlib).max_by_key(|path| path.metadata().unwrap().modified().unwrap());
    newest.expect("store is not built: run the tests of the whole workspace")
}

/// Finds the build of a crate that a library was compiled with. The types of any other build would be incompatible with
/// the library.
fn dependency_rlib(library: &Path, name: &str) -> PathBuf {
    let listing = Command::new("rustc").env("RUSTC_BOOTSTRAP", "1").arg("-Zls=root").arg(library).output().unwrap();
    let listing = String::from_utf8(listing.stdout).unwrap();
    let prefix = format!("{name}-");
    let build = listing.split_whitespace().find(|word| word.starts_with(&prefix)).unwrap();
    library.with_file_name(format!("lib{build}.rlib"))
}

/// Compiles a program and returns the compiler's errors by line.
fn compile_errors(source: &Path) -> BTreeMap<usize, String> {
    let test_binary = std::env::current_exe().unwrap();
    let folder = test_binary.parent().unwrap();
    let out = tempfile::tempdir().unwrap();
    let mut rustc = Command::new("rustc");
    rustc.args(["--edition=2024", "--crate-type=lib", "--emit=metadata", "--error-format=short"]).arg(source);
    rustc.arg("--out-dir").arg(out.path()).arg("-L").arg(format!("dependency={}", folder.display()));
    let store = newest_store_rlib(folder);
    for (name, library) in
        [("api", dependency_rlib(&store, "api")), ("identity", dependency_rlib(&store, "identity")), ("store", store)]
    {
        rustc.arg("--extern").arg(format!("{name}={}", library.display()));
    }
    let output = rustc.output().unwrap();
    let stderr = String::from_utf8(output.stderr).unwrap();
    let mut errors: BTreeMap<usize, String> = BTreeMap::new();
    for (location, message) in stderr.lines().filter_map(|line| line.split_once(": error")) {
        let number = location.rsplit(':').nth(1).and_then(|number| number.parse().ok()).unwrap();
        *errors.entry(number).or_default() += message;
    }
    assert_eq!(errors.is_empty(), output.status.success(), "{}: {stderr}", source.display());
    errors
}

// Invariant (tenants): No record is reached without a verified session.
#[test]
fn code_that_bypasses_authorisation_fails_to_compile() {
    for source in std::fs::read_dir("ui").unwrap() {
        let source = source.unwrap().path();
        let text = std::fs::read_to_string(&source).unwrap();
        let errors = compile_errors(&source);
        for (line, number) in text.lines().zip(1..) {
            let expected = line.split_once("//~ ").map(|(_, text)| text);
            let actual = errors.get(&number);
            let matches = match (expected, actual) {
                (Some(expected), Some(actual)) => actual.contains(expected),
                (expected, actual) => expected.is_none() && actual.is_none(),
            };
            assert!(
                matches,
                "{}:{number}: {expected:?} is expected, and the compiler says {actual:?}",
                source.display()
            );
        }
    }
}
