//! `holdfast renew` loses no certificate of another authority.

use crate::harness::{TestCluster, holdfast, output_text};

#[test]
fn renew_command_preserves_certificates_of_other_authorities() {
    // Both authorities have the same name.
    let one_node = ["--regions", "eu", "--nodes", "1"];
    let cluster = TestCluster::init(&one_node);
    let other = TestCluster::init(&one_node);
    let path = |cluster: &TestCluster, file: &str| cluster.path(&format!("nodes/eu-1/{file}"));
    let read_pair = |cluster: &TestCluster, name: &str, suffix: &str| {
        ["pem", "key"]
            .map(|extension| std::fs::read_to_string(path(cluster, &format!("{name}.{extension}{suffix}"))).unwrap())
    };
    let install_foreign = || {
        for file in ["api.pem", "api.key"] {
            std::fs::copy(path(&other, file), path(&cluster, file)).unwrap();
        }
        read_pair(&cluster, "api", "")
    };
    let renew = |cluster: &TestCluster, extra: &[&str], is_success: bool, message: &str| {
        let output = holdfast(&[&["renew", &cluster.path("")], extra].concat());
        assert!(
            output.status.success() == is_success && output_text(&output).contains(message),
            "{message}: {}",
            output_text(&output)
        );
    };

    let foreign = install_foreign();
    let link = read_pair(&cluster, "node", "");
    renew(&cluster, &[], true, "api.pem: left alone");
    assert_eq!(read_pair(&cluster, "api", ""), foreign);
    assert_ne!(read_pair(&cluster, "node", ""), link);

    renew(&cluster, &["--replace-foreign"], true, "api.key.foreign: kept");
    assert_eq!(read_pair(&cluster, "api", ".foreign"), foreign);
    renew(&cluster, &[], true, "eu-1: new certificates");

    // A second foreign certificate must not take the place of the first one's copy.
    renew(&other, &[], true, "eu-1: new certificates");
    let second = install_foreign();
    renew(&cluster, &["--replace-foreign"], false, "move it away");
    assert_eq!([read_pair(&cluster, "api", ""), read_pair(&cluster, "api", ".foreign")], [second, foreign]);
}
