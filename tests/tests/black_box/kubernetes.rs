//! The steps of `docs/operate/kubernetes.md`, with the real manifests and namespaces of Linux for pods.

use crate::harness::{binary_path, output_text};
use std::process::Command;

fn run_documented_steps(ip_version: &str) {
    let output = Command::new("tests/black_box/kubernetes/steps").arg(binary_path()).arg(ip_version).output().unwrap();
    assert!(output.status.success(), "{}", output_text(&output));
}

#[test]
fn kubernetes_guide_steps_work_with_ipv6() {
    run_documented_steps("6");
}

#[test]
fn kubernetes_guide_creates_cluster_of_ipv4_pods() {
    run_documented_steps("4");
}
