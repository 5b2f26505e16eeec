//! Checks of what operators use: every setting is documented, alerts use existing metrics and fire when they should,
//! and the systemd unit permits the documented folders.

use crate::tree::{Tree, body, shipped};
use crate::{clean, finds};
use regex::Regex;
use std::collections::BTreeSet;
use std::path::Path;
use std::process::Command;

const PAGE: &str = "docs/reference/configuration.md";
const UNIT: &str = "deploy/holdfast@.service";
const DROP_INS: &str = "deploy/drop-ins/";
const INSTALL: &str = "docs/operate/install.md";
/// The files with the types of `node.toml` and `cluster.toml`.
const TYPES: [&str; 5] = [
    "crates/node/src/config.rs",
    "crates/siem/src/config.rs",
    "crates/iam/src/accounts/logins.rs",
    "crates/model/src/cluster.rs",
    "crates/detection/src/rollout.rs",
];

/// Checks that every key of a type that is read from a file is in a table of the page.
fn settings(tree: &Tree) -> Vec<String> {
    let read = Regex::new(
        r"(?s)#\[derive\([^)]*Deserialize[^)]*\)\]\n#\[serde\(deny_unknown_fields[^\n]*\npub struct (\w+) \{(.*?)\n\}",
    )
    .expect("the pattern is well formed");
    let key = Regex::new(r"(?m)^    pub (\w+):").expect("the pattern is well formed");
    let named = Regex::new(r"`(\w+)`").expect("the pattern is well formed");
    let page = tree.get(PAGE).unwrap_or_default();
    let first = |line: &str| line.trim_matches('|').split('|').next().unwrap_or_default().to_owned();
    let cells: Vec<String> = page.lines().filter(|line| line.starts_with("| ")).map(first).collect();
    let mut described: BTreeSet<&str> = BTreeSet::new();
    described.extend(
        cells.iter().flat_map(|cell| named.captures_iter(cell)).filter_map(|found| Some(found.get(1)?.as_str())),
    );
    // These types have no table of their own. Their keys are named in the text of the key that contains them.
    let inside = ["LegalHold", "Webhook"];
    let mut found = Vec::new();
    for path in TYPES {
        for type_of in read.captures_iter(body(tree.get(path).unwrap_or_default())) {
            for (_, [key]) in key.captures_iter(&type_of[2]).map(|found| found.extract()) {
                let is_there = described.contains(key)
                    || page.contains(&format!("[{key}]"))
                    || page.contains(&format!(".{key}]"))
                    || inside.contains(&&type_of[1])
                        && (page.contains(&format!("`{key}`")) || page.contains(&format!("{key} = ")));
                if !is_there {
                    found.push(format!("{PAGE}: {key} of {} is not described", &type_of[1]));
                }
            }
        }
    }
    found
}

/// Checks that alerts use only metrics that the program has.
fn metrics(tree: &Tree) -> Vec<String> {
    const ALERTS: &str = "deploy/alerts.yml";
    let name = Regex::new(r"holdfast_[a-z_]+").expect("the pattern is well formed");
    let code: String = shipped(tree).filter(|(path, _)| path.ends_with("metrics.rs")).map(|(_, text)| text).collect();
    let asked: BTreeSet<&str> =
        name.find_iter(tree.get(ALERTS).unwrap_or_default()).map(|found| found.as_str()).collect();
    let is_there = |name: &&str| {
        let base = name.strip_suffix("_bucket").unwrap_or(name);
        code.contains(&format!("\"{base}\""))
            || code.contains(&format!("\"{}\"", base.replace("holdfast_pipeline_", "")))
    };
    asked.into_iter().filter(|name| !is_there(name)).map(|name| format!("{ALERTS}: there is no {name}")).collect()
}

/// Checks that the unit lets a node write every folder that an example names, and no other.
fn folders(tree: &Tree) -> Vec<String> {
    let unit = tree.get(UNIT).unwrap_or_default();
    let values = |key: &'static str| unit.lines().filter_map(move |line| line.strip_prefix(key));
    let permitted: Vec<&str> = values("ReadWritePaths=").flat_map(str::split_whitespace).collect();
    // Sinks have `folder`, nodes `data`. `to` and `from` are folders only if they begin with a slash.
    let setting = Regex::new(r#"(?m)^(?:(?:folder|data) = "([^"]+)"|(?:to|from) = "(/[^"]+)")"#)
        .expect("the pattern is well formed");
    let is_state = |folder: &str| {
        let name = folder.strip_prefix("/var/lib/holdfast/");
        name.is_some() && values("StateDirectory=").any(|state| state == "holdfast/%i")
    };
    let (mut found, mut used) = (Vec::new(), BTreeSet::new());
    for (path, text) in tree.files("docs/", ".md").chain(tree.files("deploy/pipeline/", ".toml")) {
        for (_, [named]) in setting.captures_iter(text).map(|found| found.extract()) {
            let folder = Path::new("/etc/holdfast/nodes/%i").join(named);
            // Without the dash, a node that does not use the folder would not start.
            let covers = |entry: &&&str| entry.strip_prefix('-').is_some_and(|above| folder.starts_with(above));
            if let Some(entry) = permitted.iter().find(covers) {
                used.insert(*entry);
            } else if !is_state(named) {
                found.push(format!("{path}: {UNIT} lacks ReadWritePaths=-{}", folder.display()));
            }
        }
    }
    let unused = permitted.iter().filter(|entry| !used.contains(**entry));
    found.extend(unused.map(|entry| format!("{UNIT}: no example needs {entry}")));
    found
}

/// Checks that the page on installing names every drop-in.
fn drop_ins(tree: &Tree) -> Vec<String> {
    let page = tree.get(INSTALL).unwrap_or_default();
    let names = tree.files(DROP_INS, "").map(|(path, _)| &path[DROP_INS.len()..]);
    names.filter(|name| !page.contains(&format!("`{name}`"))).map(|name| format!("{INSTALL}: lacks {name}")).collect()
}

#[test]
fn the_unit_permits_the_documented_folders() {
    let tree = Tree::repository();
    assert!(tree.get(UNIT).is_some_and(|unit| unit.contains("\nProtectSystem=strict\n")) && tree.holds(DROP_INS));
    clean(&[folders(&tree), drop_ins(&tree)].concat());
}

#[test]
fn planted_folders_are_found() {
    let unit = "StateDirectory=holdfast/%i\nReadWritePaths=-/mnt/a /mnt/b\nReadWritePaths=-/etc/holdfast/nodes/%i/c\n";
    let good = "to = \"/mnt/a/eu\"\nfrom = \"end\"\nfolder = \"c\"\ndata = \"/var/lib/holdfast/zone\"\n";
    let bad = "from = \"/mnt/ab\"\nto = \"/mnt/b\"\nfolder = \"d\"\n";
    let files = [(UNIT, unit), ("docs/a.md", good), ("deploy/pipeline/b.toml", bad)];
    finds(folders, &files, &["=-/mnt/ab", "=-/mnt/b", "%i/d", "needs /mnt/b"]);
    let files = [(INSTALL, "`a.conf`"), ("deploy/drop-ins/a.conf", ""), ("deploy/drop-ins/b.conf", "")];
    finds(drop_ins, &files, &["b.conf"]);
}

#[test]
fn every_setting_is_described() {
    let tree = Tree::repository();
    assert!(TYPES.iter().all(|path| tree.get(path).is_some_and(|text| text.contains("deny_unknown_fields"))));
    clean(&settings(&tree));
}

#[test]
fn alerts_ask_for_metrics_that_exist() {
    clean(&metrics(&Tree::repository()));
}

#[test]
fn alerts_are_raised_when_they_should_be() {
    for arguments in [["check", "rules", "alerts.yml"], ["test", "rules", "alerts.test.yml"]] {
        let output = Command::new("promtool").args(arguments).current_dir("../deploy").output();
        let output = output.expect("promtool of the package prometheus is installed, as by ./dev test");
        let said = String::from_utf8_lossy(&output.stdout) + String::from_utf8_lossy(&output.stderr);
        assert!(output.status.success(), "{said}");
    }
}

#[test]
fn planted_gaps_are_found() {
    let code = "#[derive(Clone, Deserialize)]\n#[serde(deny_unknown_fields)]\npub struct Config {\n    /// A.\n    pub node: String,\n    pub raft: Raft,\n    pub data: PathBuf,\n}\n";
    let page = "## node.toml\n| `node` | | its name |\n### `[raft]`\nAnd `data`.";
    finds(settings, &[(TYPES[0], code), (PAGE, page)], &["data of Config"]);
    let metric = ("crates/replica/src/telemetry/metrics.rs", "gauge(\"holdfast_a\")");
    finds(metrics, &[metric, ("deploy/alerts.yml", "expr: holdfast_a > 1 or holdfast_b_bucket")], &["no holdfast_b"]);
}
