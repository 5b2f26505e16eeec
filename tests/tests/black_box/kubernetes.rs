//! The steps of `docs/operate/kubernetes.md`, with the real manifests and namespaces of Linux for pods.

use crate::harness::{binary_path, output_text};
use std::process::Command;

fn run_documented_steps(ip_version: &str) {
    let output = Command::new("tests/black_box/kubernetes/steps").arg(binary_path()).arg(ip_version).output().unwrap();
    assert!(output.status.success(), "{}", output_text(&output));
}

#[test]
fn ipv6_pods_are_added_removed_replaced_and_repaired() {
    run_documented_steps("6");
}

#[test]
fn ipv4_pods_form_cluster() {
    run_documented_steps("4");
}
