//! Checks manifests against the table in `docs/ARCHITECTURE.md`: which crates may depend on each other, and which crate
//! alone may use an external dependency. Also finds dependencies that nothing uses.

use crate::tree::{FileTree, production_files};
use crate::{assert_finds, assert_no_violations};
use std::collections::{BTreeMap, BTreeSet};

const ARCHITECTURE_PAGE: &str = "docs/ARCHITECTURE.md";
const DEPENDENCY_TABLES: [&str; 3] = ["dependencies", "dev-dependencies", "build-dependencies"];
/// The package without code, whose dependencies only select features.
const FEATURES_MANIFEST: &str = "tests/features/Cargo.toml";
/// Dependencies whose library has another name.
const LIBRARY_NAMES: [(&str, &str); 2] = [("client", "holdfast_client"), ("md-5", "md5")];

/// A crate's row in the table.
struct DependencyRules {
    allowed: BTreeSet<String>,
    exclusive: BTreeSet<String>,
}

fn parse_dependency_table(tree: &FileTree) -> Result<BTreeMap<String, DependencyRules>, String> {
    let text = tree.get(ARCHITECTURE_PAGE).unwrap_or_default();
    let section =
        text.split_once("<!-- tidy: dependencies -->").and_then(|(_, rest)| rest.split_once("<!-- /tidy -->"));
    let (section, _) =
        section.ok_or_else(|| format!("{ARCHITECTURE_PAGE}: the table of dependencies is not between its marks"))?;
    let list =
        |cell: &str| cell.split(',').map(|word| word.trim().to_owned()).filter(|word| !word.is_empty()).collect();
    let rows = section.lines().filter(|line| line.starts_with("| `")).filter_map(|line| {
        let cells: Vec<&str> = line.trim_matches('|').split('|').map(str::trim).collect();
        let [name, allowed, exclusive] = cells[..] else { return None };
        Some((
            name.trim_matches('`').to_owned(),
            DependencyRules { allowed: list(allowed), exclusive: list(exclusive) },
        ))
    });
    Ok(rows.collect())
}

fn table_keys(manifest: &toml::Table, table: &str) -> BTreeSet<String> {
    manifest.get(table).and_then(toml::Value::as_table).map(|table| table.keys().cloned().collect()).unwrap_or_default()
}

fn crate_manifests(tree: &FileTree) -> BTreeMap<String, toml::Table> {
    let crates = tree.files("crates/", "/Cargo.toml");
    let parsed = crates.map(|(path, text)| {
        let name = path.trim_start_matches("crates/").trim_end_matches("/Cargo.toml").to_owned();
        (name, text.parse().unwrap_or_default())
    });
    parsed.collect()
}

fn check_dependencies(tree: &FileTree) -> Vec<String> {
    let rows = match parse_dependency_table(tree) {
        Ok(rows) => rows,
        Err(error) => return vec![error],
    };
    let manifests = crate_manifests(tree);
    let mut violations = Vec::new();
    for name in rows.keys().filter(|name| !manifests.contains_key(*name)) {
        violations.push(format!("{ARCHITECTURE_PAGE}: there is no crate {name}"));
    }
    for (name, manifest) in &manifests {
        let Some(row) = rows.get(name) else {
            violations.push(format!("crates/{name}: not in the table of {ARCHITECTURE_PAGE}"));
            continue;
        };
        let declared = table_keys(manifest, "dependencies");
        let internal = declared.iter().filter(|dependency| manifests.contains_key(*dependency));
        for other in internal.filter(|other| !row.allowed.contains("all") && !row.allowed.contains(*other)) {
            violations.push(format!("crates/{name}: may not depend on {other}"));
        }
        for (owner, owner_rules) in rows.iter().filter(|(owner, _)| *owner != name) {
            for dependency in owner_rules.exclusive.intersection(&declared) {
                violations.push(format!("crates/{name}: {dependency} belongs to {owner} alone"));
            }
        }
        for dependency in row.exclusive.difference(&declared) {
            violations.push(format!("crates/{name}: owns {dependency} by the table, but does not depend on it"));
        }
    }
    violations
}

/// Checks that only the root manifest has versions.
fn check_versions(tree: &FileTree) -> Vec<String> {
    let mut violations = Vec::new();
    for (path, text) in tree.files("", "/Cargo.toml").filter(|(path, _)| !path.contains("third-party")) {
        let manifest: toml::Table = text.parse().unwrap_or_default();
        for table in DEPENDENCY_TABLES {
            let Some(entries) = manifest.get(table).and_then(toml::Value::as_table) else { continue };
            let inherits = |value: &toml::Value| value.get("workspace").and_then(toml::Value::as_bool) == Some(true);
            for name in entries.iter().filter(|(_, value)| !inherits(value)).map(|(name, _)| name) {
                violations.push(format!("{path}: {name} must have its version in the root manifest"));
            }
        }
    }
    violations
}

/// Finds entries of the root manifest that no member has, and entries of a package that its code does not name.
fn check_unused_dependencies(tree: &FileTree) -> Vec<String> {
    let root: toml::Table = tree.get("Cargo.toml").unwrap_or_default().parse().unwrap_or_default();
    let workspace = root.get("workspace").and_then(toml::Value::as_table);
    let mut unclaimed = workspace.map(|workspace| table_keys(workspace, "dependencies")).unwrap_or_default();
    let mut violations = Vec::new();
    for (path, text) in tree.files("", "/Cargo.toml").filter(|(path, _)| !path.contains("third-party")) {
        let manifest: toml::Table = text.parse().unwrap_or_default();
        let code = package_sources(tree, path.trim_end_matches("Cargo.toml"));
        for name in DEPENDENCY_TABLES.iter().flat_map(|kind| table_keys(&manifest, kind)) {
            let library = LIBRARY_NAMES.iter().find(|(entry, _)| *entry == name);
            let library = library.map_or_else(|| name.replace('-', "_"), |(_, library)| (*library).to_owned());
            if path != FEATURES_MANIFEST && !code.iter().any(|text| uses_library(text, &library)) {
                violations
                    .push(format!("{path}: remove {name}, or write `use {library} as _;` with the reason for it"));
            }
            unclaimed.remove(&name);
        }
    }
    violations.extend(unclaimed.iter().map(|name| format!("Cargo.toml: no member uses {name}")));
    violations
}

/// Returns the code in a package's folder, and the files that it includes from the root by `#[path = "../…"]`.
fn package_sources<'a>(tree: &'a FileTree, folder: &'a str) -> Vec<&'a str> {
    let sources = || tree.files(folder, ".rs").map(|(_, text)| text);
    let paths = sources().flat_map(str::lines).filter_map(|line| line.strip_prefix("#[path = \"")?.strip_suffix("\"]"));
    sources().chain(paths.filter_map(|path| tree.get(path.trim_start_matches("../")))).collect()
}

/// Whether code has a path that begins with a library's name, or imports the library itself.
fn uses_library(text: &str, library: &str) -> bool {
    text.match_indices(library).any(|(offset, _)| {
        let before = &text[..offset];
        let after = &text[offset + library.len()..];
        let is_first = !before.trim_end_matches("::").ends_with(|last: char| last.is_alphanumeric() || last == '_');
        is_first && (after.starts_with("::") || after.starts_with(" as _;"))
    })
}

/// Checks that only the program `holdfast` starts a multi-threaded runtime. Everything else runs on the runtime it is
/// given.
fn check_runtimes(tree: &FileTree) -> Vec<String> {
    let code =
        production_files(tree).filter(|(path, _)| path.starts_with("crates/") && !path.starts_with("crates/cli/"));
    let offenders = code.filter(|(_, text)| text.contains("new_multi_thread"));
    offenders.map(|(path, _)| format!("{path}: only the program starts a runtime with threads")).collect()
}

#[test]
fn crate_dependencies_match_table_in_architecture_doc() {
    assert_no_violations(&check_dependencies(&FileTree::read_repository()));
}

#[test]
fn dependency_versions_are_only_in_root_manifest() {
    assert_no_violations(&check_versions(&FileTree::read_repository()));
}

#[test]
fn every_dependency_is_used() {
    assert_no_violations(&check_unused_dependencies(&FileTree::read_repository()));
    let root = ("Cargo.toml", "[workspace.dependencies]\nserde-json = \"1\"");
    let member = ("crates/a/Cargo.toml", "[dev-dependencies]\nserde-json.workspace = true");
    let tree = |code| [root, member, ("crates/a/src/lib.rs", code), ("crates/b/b.rs", "use serde_json::Value;")];
    assert_finds(check_unused_dependencies, &tree("serde_json::json!(1)"), &[]);
    assert_finds(check_unused_dependencies, &tree("use serde_json as _;"), &[]);
    assert_finds(check_unused_dependencies, &tree("#[path = \"../../../crates/b/b.rs\"]"), &[]);
    assert_finds(
        check_unused_dependencies,
        &tree("use crate::serde_json::A;\nuse my_serde_json::B;"),
        &["remove serde-json"],
    );
    assert_finds(check_unused_dependencies, &[root], &["no member uses serde-json"]);
}

#[test]
fn only_cli_starts_multi_thread_runtime() {
    assert_no_violations(&check_runtimes(&FileTree::read_repository()));
}

#[test]
fn cargo_manifest_lints_detect_deliberate_violations() {
    let table = "<!-- tidy: dependencies -->\n| `model` | | |\n| `storage` | model | rocksdb |\n<!-- /tidy -->";
    let model = "[dependencies]\nserde.workspace = true";
    let storage = "[dependencies]\nmodel.workspace = true\nrocksdb.workspace = true";
    let tree = |model: &'static str| {
        [(ARCHITECTURE_PAGE, table), ("crates/model/Cargo.toml", model), ("crates/storage/Cargo.toml", storage)]
    };
    assert_finds(check_dependencies, &tree(model), &[]);
    assert_finds(check_dependencies, &tree("[dependencies]\nstorage.workspace = true"), &["may not depend on storage"]);
    assert_finds(check_dependencies, &tree("[dependencies]\nrocksdb.workspace = true"), &["belongs to storage"]);
    assert_finds(check_dependencies, &tree(model)[..2], &["no crate storage"]);
    assert_finds(check_dependencies, &tree(model)[1..], &["between its marks"]);
    assert_finds(check_versions, &[("crates/model/Cargo.toml", "[dependencies]\nserde = \"1\"")], &["serde"]);
    assert_finds(check_runtimes, &[("crates/api/src/a.rs", "Builder::new_multi_thread()")], &["crates/api/src/a.rs"]);
}
