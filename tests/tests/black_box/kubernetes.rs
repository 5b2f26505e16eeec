//! The steps of `docs/operate/kubernetes.md`, with the real manifests and namespaces of Linux for pods.

use crate::bed::{program, said};
use std::process::Command;

fn follow_the_page(family: &str) {
    let output = Command::new("tests/black_box/kubernetes/steps").arg(program()).arg(family).output().unwrap();
    assert!(output.status.success(), "{}", said(&output));
}

#[test]
fn pods_with_only_ipv6_are_added_removed_replaced_and_mended() {
    follow_the_page("6");
}

#[test]
fn pods_without_ipv6_are_a_cluster() {
    follow_the_page("4");
}
