//! Checks manifests against the table in `docs/ARCHITECTURE.md`: which crates may depend on each other, and which crate
//! alone may use an external dependency. Also finds dependencies that nothing uses.

use crate::tree::{Tree, shipped};
use crate::{clean, finds};
use std::collections::{BTreeMap, BTreeSet};

const TABLE: &str = "docs/ARCHITECTURE.md";
const KINDS: [&str; 3] = ["dependencies", "dev-dependencies", "build-dependencies"];
/// The package without code, whose dependencies only select features.
const FEATURES: &str = "tests/features/Cargo.toml";
/// Dependencies whose library has another name.
const LIBRARIES: [(&str, &str); 2] = [("client", "holdfast_client"), ("md-5", "md5")];

/// A crate's row in the table.
struct Row {
    may: BTreeSet<String>,
    owns: BTreeSet<String>,
}

fn rows(tree: &Tree) -> Result<BTreeMap<String, Row>, String> {
    let text = tree.get(TABLE).unwrap_or_default();
    let part = text.split_once("<!-- tidy: dependencies -->").and_then(|(_, rest)| rest.split_once("<!-- /tidy -->"));
    let (part, _) = part.ok_or_else(|| format!("{TABLE}: the table of dependencies is not between its marks"))?;
    let list =
        |cell: &str| cell.split(',').map(|word| word.trim().to_owned()).filter(|word| !word.is_empty()).collect();
    let rows = part.lines().filter(|line| line.starts_with("| `")).filter_map(|line| {
        let cells: Vec<&str> = line.trim_matches('|').split('|').map(str::trim).collect();
        let [name, may, owns] = cells[..] else { return None };
        Some((name.trim_matches('`').to_owned(), Row { may: list(may), owns: list(owns) }))
    });
    Ok(rows.collect())
}

fn names(manifest: &toml::Table, table: &str) -> BTreeSet<String> {
    manifest.get(table).and_then(toml::Value::as_table).map(|table| table.keys().cloned().collect()).unwrap_or_default()
}

fn manifests(tree: &Tree) -> BTreeMap<String, toml::Table> {
    let crates = tree.files("crates/", "/Cargo.toml");
    let read = crates.map(|(path, text)| {
        let name = path.trim_start_matches("crates/").trim_end_matches("/Cargo.toml").to_owned();
        (name, text.parse().unwrap_or_default())
    });
    read.collect()
}

fn dependencies(tree: &Tree) -> Vec<String> {
    let rows = match rows(tree) {
        Ok(rows) => rows,
        Err(error) => return vec![error],
    };
    let manifests = manifests(tree);
    let mut found = Vec::new();
    for name in rows.keys().filter(|name| !manifests.contains_key(*name)) {
        found.push(format!("{TABLE}: there is no crate {name}"));
    }
    for (name, manifest) in &manifests {
        let Some(row) = rows.get(name) else {
            found.push(format!("crates/{name}: not in the table of {TABLE}"));
            continue;
        };
        let has = names(manifest, "dependencies");
        let ours = has.iter().filter(|dependency| manifests.contains_key(*dependency));
        for other in ours.filter(|other| !row.may.contains("all") && !row.may.contains(*other)) {
            found.push(format!("crates/{name}: may not depend on {other}"));
        }
        for (owner, theirs) in rows.iter().filter(|(owner, _)| *owner != name) {
            for dependency in theirs.owns.intersection(&has) {
                found.push(format!("crates/{name}: {dependency} belongs to {owner} alone"));
            }
        }
        for dependency in row.owns.difference(&has) {
            found.push(format!("crates/{name}: owns {dependency} by the table, but does not depend on it"));
        }
    }
    found
}

/// Checks that only the root manifest has versions.
fn versions(tree: &Tree) -> Vec<String> {
    let mut found = Vec::new();
    for (path, text) in tree.files("", "/Cargo.toml").filter(|(path, _)| !path.contains("third-party")) {
        let manifest: toml::Table = text.parse().unwrap_or_default();
        for table in KINDS {
            let Some(entries) = manifest.get(table).and_then(toml::Value::as_table) else { continue };
            let inherits = |value: &toml::Value| value.get("workspace").and_then(toml::Value::as_bool) == Some(true);
            for name in entries.iter().filter(|(_, value)| !inherits(value)).map(|(name, _)| name) {
                found.push(format!("{path}: {name} must have its version in the root manifest"));
            }
        }
    }
    found
}

/// Finds entries of the root manifest that no member has, and entries of a package that its code does not name.
fn unused(tree: &Tree) -> Vec<String> {
    let root: toml::Table = tree.get("Cargo.toml").unwrap_or_default().parse().unwrap_or_default();
    let workspace = root.get("workspace").and_then(toml::Value::as_table);
    let mut unclaimed = workspace.map(|workspace| names(workspace, "dependencies")).unwrap_or_default();
    let mut found = Vec::new();
    for (path, text) in tree.files("", "/Cargo.toml").filter(|(path, _)| !path.contains("third-party")) {
        let manifest: toml::Table = text.parse().unwrap_or_default();
        let code = code_of(tree, path.trim_end_matches("Cargo.toml"));
        for name in KINDS.iter().flat_map(|kind| names(&manifest, kind)) {
            let library = LIBRARIES.iter().find(|(entry, _)| *entry == name);
            let library = library.map_or_else(|| name.replace('-', "_"), |(_, library)| (*library).to_owned());
            if path != FEATURES && !code.iter().any(|text| uses(text, &library)) {
                found.push(format!("{path}: remove {name}, or write `use {library} as _;` with the reason for it"));
            }
            unclaimed.remove(&name);
        }
    }
    found.extend(unclaimed.iter().map(|name| format!("Cargo.toml: no member uses {name}")));
    found
}

/// Returns the code in a package's folder, and the files that it includes from the root by `#[path = "../…"]`.
fn code_of<'a>(tree: &'a Tree, folder: &'a str) -> Vec<&'a str> {
    let own = || tree.files(folder, ".rs").map(|(_, text)| text);
    let paths = own().flat_map(str::lines).filter_map(|line| line.strip_prefix("#[path = \"")?.strip_suffix("\"]"));
    own().chain(paths.filter_map(|path| tree.get(path.trim_start_matches("../")))).collect()
}

/// Whether code has a path that begins with a library's name, or imports the library itself.
fn uses(text: &str, library: &str) -> bool {
    text.match_indices(library).any(|(at, _)| {
        let before = &text[..at];
        let after = &text[at + library.len()..];
        let is_first = !before.trim_end_matches("::").ends_with(|last: char| last.is_alphanumeric() || last == '_');
        is_first && (after.starts_with("::") || after.starts_with(" as _;"))
    })
}

/// Checks that only the program `holdfast` starts a multi-threaded runtime. Everything else runs on the runtime it is
/// given.
fn runtimes(tree: &Tree) -> Vec<String> {
    let code = shipped(tree).filter(|(path, _)| path.starts_with("crates/") && !path.starts_with("crates/cli/"));
    let has = code.filter(|(_, text)| text.contains("new_multi_thread"));
    has.map(|(path, _)| format!("{path}: only the program starts a runtime with threads")).collect()
}

#[test]
fn crates_depend_on_what_the_table_allows() {
    clean(&dependencies(&Tree::repository()));
}

#[test]
fn versions_are_in_the_root_manifest() {
    clean(&versions(&Tree::repository()));
}

#[test]
fn every_dependency_is_used() {
    clean(&unused(&Tree::repository()));
    let root = ("Cargo.toml", "[workspace.dependencies]\nserde-json = \"1\"");
    let member = ("crates/a/Cargo.toml", "[dev-dependencies]\nserde-json.workspace = true");
    let tree = |code| [root, member, ("crates/a/src/lib.rs", code), ("crates/b/b.rs", "use serde_json::Value;")];
    finds(unused, &tree("serde_json::json!(1)"), &[]);
    finds(unused, &tree("use serde_json as _;"), &[]);
    finds(unused, &tree("#[path = \"../../../crates/b/b.rs\"]"), &[]);
    finds(unused, &tree("use crate::serde_json::A;\nuse my_serde_json::B;"), &["remove serde-json"]);
    finds(unused, &[root], &["no member uses serde-json"]);
}

#[test]
fn only_the_program_starts_a_runtime_with_threads() {
    clean(&runtimes(&Tree::repository()));
}

#[test]
fn planted_dependencies_are_found() {
    let table = "<!-- tidy: dependencies -->\n| `model` | | |\n| `storage` | model | rocksdb |\n<!-- /tidy -->";
    let model = "[dependencies]\nserde.workspace = true";
    let storage = "[dependencies]\nmodel.workspace = true\nrocksdb.workspace = true";
    let tree = |model: &'static str| {
        [(TABLE, table), ("crates/model/Cargo.toml", model), ("crates/storage/Cargo.toml", storage)]
    };
    finds(dependencies, &tree(model), &[]);
    finds(dependencies, &tree("[dependencies]\nstorage.workspace = true"), &["may not depend on storage"]);
    finds(dependencies, &tree("[dependencies]\nrocksdb.workspace = true"), &["belongs to storage"]);
    finds(dependencies, &tree(model)[..2], &["no crate storage"]);
    finds(dependencies, &tree(model)[1..], &["between its marks"]);
    finds(versions, &[("crates/model/Cargo.toml", "[dependencies]\nserde = \"1\"")], &["serde"]);
    finds(runtimes, &[("crates/api/src/a.rs", "Builder::new_multi_thread()")], &["crates/api/src/a.rs"]);
}
