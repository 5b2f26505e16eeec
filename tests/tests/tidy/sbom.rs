//! A test of the script that writes the package's SBOM.

use serde_json::{Value, json};
use std::io::Write as _;
use std::process::{Command, Stdio};

#[test]
fn sbom_lists_runtime_dependencies_only() {
    let names = ["holdfast", "holdfast-search", "direct", "indirect", "of-tests"];
    let packages = names.map(|name| {
        json!({"id": name, "name": name, "version": "1.0.0+c", "license": "MIT/Apache-2.0",
            "targets": [{"name": name, "kind": ["bin"]}]})
    });
    let dependency = |name: &str, kind: Option<&str>| json!({"pkg": name, "dep_kinds": [{"kind": kind}]});
    let nodes = names.map(|name| match name {
        "holdfast" => json!({"id": name, "deps": [dependency("direct", None), dependency("of-tests", Some("dev"))]}),
        "direct" => json!({"id": name, "deps": [dependency("indirect", None)]}),
        _ => json!({"id": name, "deps": []}),
    });
    let metadata = json!({"packages": packages, "resolve": {"nodes": nodes}, "workspace_members": &names[..2]});
    let arguments = ["../deploy/debian/sbom.py", "0.1.0", "../crates/console/package-lock.json"];
    let mut script =
        Command::new("python3").args(arguments).stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().unwrap();
    script.stdin.take().unwrap().write_all(metadata.to_string().as_bytes()).unwrap();
    let sbom: Value = serde_json::from_slice(&script.wait_with_output().unwrap().stdout).unwrap();

    let components = sbom["components"].as_array().unwrap();
    let purls: Vec<&str> = components.iter().map(|component| component["purl"].as_str().unwrap()).collect();
    let crates: Vec<&str> = purls.iter().copied().filter(|purl| purl.starts_with("pkg:cargo/")).collect();
    assert_eq!(crates, ["pkg:cargo/direct@1.0.0%2Bc", "pkg:cargo/indirect@1.0.0%2Bc"]);
    assert_eq!(components[0]["licenses"][0]["expression"], "MIT OR Apache-2.0");
    let has_npm_package = |name: &str| purls.iter().any(|purl| purl.starts_with(&format!("pkg:npm/{name}@")));
    assert!(has_npm_package("preact") && !has_npm_package("typescript"), "{purls:?}");
}
