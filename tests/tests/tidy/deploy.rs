//! Checks of what operators use: alerts use existing metrics and fire when they should, and the systemd unit permits
//! the documented folders.

use crate::tree::{FileTree, production_files};
use crate::{assert_finds, assert_no_violations};
use regex::Regex;
use std::collections::BTreeSet;
use std::path::Path;
use std::process::Command;

const UNIT_FILE: &str = "deploy/holdfast@.service";
const DROP_INS: &str = "deploy/drop-ins/";
const INSTALL_PAGE: &str = "docs/operate/install.md";

/// Checks that alerts use only metrics that the program has.
fn check_alert_metrics(tree: &FileTree) -> Vec<String> {
    const ALERTS: &str = "deploy/alerts.yml";
    let name = Regex::new(r"holdfast_[a-z_]+").expect("the pattern is well formed");
    let code: String =
        production_files(tree).filter(|(path, _)| path.ends_with("metrics.rs")).map(|(_, text)| text).collect();
    let referenced: BTreeSet<&str> =
        name.find_iter(tree.get(ALERTS).unwrap_or_default()).map(|name_match| name_match.as_str()).collect();
    let exists = |name: &&str| {
        let base = name.strip_suffix("_bucket").unwrap_or(name);
        code.contains(&format!("\"{base}\""))
            || code.contains(&format!("\"{}\"", base.replace("holdfast_pipeline_", "")))
    };
    referenced.into_iter().filter(|name| !exists(name)).map(|name| format!("{ALERTS}: there is no {name}")).collect()
}

/// Checks that the unit lets a node write every folder that an example names, and no other.
fn check_writable_folders(tree: &FileTree) -> Vec<String> {
    let unit = tree.get(UNIT_FILE).unwrap_or_default();
    let values = |key: &'static str| unit.lines().filter_map(move |line| line.strip_prefix(key));
    let permitted: Vec<&str> = values("ReadWritePaths=").flat_map(str::split_whitespace).collect();
    // Sinks have `folder`, nodes `data`. `to` and `from` are folders only if they begin with a slash.
    let setting = Regex::new(r#"(?m)^(?:(?:folder|data) = "([^"]+)"|(?:to|from) = "(/[^"]+)")"#)
        .expect("the pattern is well formed");
    let is_state = |folder: &str| {
        let name = folder.strip_prefix("/var/lib/holdfast/");
        name.is_some() && values("StateDirectory=").any(|state| state == "holdfast/%i")
    };
    let mut violations = Vec::new();
    let mut used = BTreeSet::new();
    for (path, text) in tree.files("docs/", ".md").chain(tree.files("deploy/pipeline/", ".toml")) {
        for (_, [configured]) in setting.captures_iter(text).map(|captures| captures.extract()) {
            let folder = Path::new("/etc/holdfast/nodes/%i").join(configured);
            // Without the dash, a node that does not use the folder would not start.
            let covers = |entry: &&&str| entry.strip_prefix('-').is_some_and(|parent| folder.starts_with(parent));
            if let Some(entry) = permitted.iter().find(covers) {
                used.insert(*entry);
            } else if !is_state(configured) {
                violations.push(format!("{path}: {UNIT_FILE} lacks ReadWritePaths=-{}", folder.display()));
            }
        }
    }
    let unused = permitted.iter().filter(|entry| !used.contains(**entry));
    violations.extend(unused.map(|entry| format!("{UNIT_FILE}: no example needs {entry}")));
    violations
}

/// Checks that the page on installing names every drop-in.
fn check_drop_ins_documented(tree: &FileTree) -> Vec<String> {
    let page = tree.get(INSTALL_PAGE).unwrap_or_default();
    let names = tree.files(DROP_INS, "").map(|(path, _)| &path[DROP_INS.len()..]);
    names
        .filter(|name| !page.contains(&format!("`{name}`")))
        .map(|name| format!("{INSTALL_PAGE}: lacks {name}"))
        .collect()
}

#[test]
fn systemd_unit_allows_writing_to_documented_folders() {
    let tree = FileTree::read_repository();
    assert!(
        tree.get(UNIT_FILE).is_some_and(|unit| unit.contains("\nProtectSystem=strict\n")) && tree.contains(DROP_INS)
    );
    assert_no_violations(&[check_writable_folders(&tree), check_drop_ins_documented(&tree)].concat());
    let unit = tree.get(UNIT_FILE).unwrap_or_default();
    let created = unit.lines().find_map(|line| line.split_once(" mkdir -p -m 700 ")).expect("it creates folders").1;
    let permitted = unit.split_whitespace().filter_map(|word| word.split_once("-/etc/holdfast/nodes/%i/"));
    assert_eq!(Vec::from_iter(created.split(' ')), Vec::from_iter(permitted.map(|(_, folder)| folder)));
}

#[test]
fn systemd_lints_detect_unwritable_folders_and_undocumented_drop_ins() {
    let unit = "StateDirectory=holdfast/%i\nReadWritePaths=-/mnt/a /mnt/b\nReadWritePaths=-/etc/holdfast/nodes/%i/c\n";
    let good = "to = \"/mnt/a/eu\"\nfrom = \"end\"\nfolder = \"c\"\ndata = \"/var/lib/holdfast/zone\"\n";
    let bad = "from = \"/mnt/ab\"\nto = \"/mnt/b\"\nfolder = \"d\"\n";
    let files = [(UNIT_FILE, unit), ("docs/a.md", good), ("deploy/pipeline/b.toml", bad)];
    assert_finds(check_writable_folders, &files, &["=-/mnt/ab", "=-/mnt/b", "%i/d", "needs /mnt/b"]);
    let files = [(INSTALL_PAGE, "`a.conf`"), ("deploy/drop-ins/a.conf", ""), ("deploy/drop-ins/b.conf", "")];
    assert_finds(check_drop_ins_documented, &files, &["b.conf"]);
}

#[test]
fn prometheus_alerts_use_only_existing_metrics() {
    assert_no_violations(&check_alert_metrics(&FileTree::read_repository()));
}

#[test]
fn alert_rules_pass_promtool_tests() {
    for arguments in [["check", "rules", "alerts.yml"], ["test", "rules", "alerts.test.yml"]] {
        let output = Command::new("promtool").args(arguments).current_dir("../deploy").output();
        let output = output.expect("promtool of the package prometheus is installed, as by ./dev test");
        let text = String::from_utf8_lossy(&output.stdout) + String::from_utf8_lossy(&output.stderr);
        assert!(output.status.success(), "{text}");
    }
}

#[test]
fn prometheus_alert_lint_detects_unknown_metric() {
    let metric = ("crates/replica/src/telemetry/metrics.rs", "gauge(\"holdfast_a\")");
    assert_finds(
        check_alert_metrics,
        &[metric, ("deploy/alerts.yml", "expr: holdfast_a > 1 or holdfast_b_bucket")],
        &["no holdfast_b"],
    );
}
