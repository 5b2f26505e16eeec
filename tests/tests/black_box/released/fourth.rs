//! The cluster that the fourth release stored, compared with its recorded responses before and after a restore.

mod changes;
mod slow;

use super::expected::{
    Accounts, StoredAuditLog, StoredRead, StoredRecording, StoredSearch, Tokens, assert_log_continues,
    assert_reads_match, region_nodes,
};
use super::{
    ClusterAge, node_names, read_release_file, start_release, start_release_with, start_with_retries, unpack,
    verify_audit_logs,
};
use crate::backups::{back_up, expect_success};
use crate::harness::{TestCluster, holdfast};
use serde::Deserialize;
use serde_json::Value;
use std::collections::BTreeMap;
use std::fs;
use std::process::Command;

const RELEASE: &str = "a3cf2b85";
/// A time shortly after it was written, at which nothing has expired.
pub const FRESH_TIME: &str = "2027-01-04 16:00:00 UTC";

#[derive(Deserialize)]
struct FourthReleaseState {
    accounts: Accounts,
    audit_logs: BTreeMap<String, Vec<StoredAuditLog>>,
    /// The key that signs the backups of each region.
    signers: BTreeMap<String, String>,
    searches: Vec<StoredSearch>,
    /// A time before `us` lost its disk, and with it the data of `gapco`.
    before_loss: String,
    gapco: LostTenant,
    restricted_sha256: String,
    badge: Value,
    recordings: Vec<StoredRecording>,
    reads: Vec<StoredRead>,
}

#[derive(Deserialize)]
struct LostTenant {
    notes: BTreeMap<String, Value>,
    sha256: String,
}

pub async fn check_upgrade_and_restore() {
    let mut cluster = start_release(RELEASE, ClusterAge::Fresh).await;
    let mut expected = load_expected();
    let tokens = assert_intact(&cluster, &mut expected).await;
    changes::exceed_baseline(&cluster, &tokens).await;
    changes::apply_all(&cluster, &mut expected, &tokens).await;
    // The region that starts first after a restore needs the newest control plane.
    for node in ["us-1", "eu-1"] {
        back_up(&cluster, &cluster.client(node).with_token(&tokens["ada"]));
    }
    node_names(&cluster).iter().for_each(|name| cluster.kill(name));
    cluster.assert_no_panic();

    let with_new_backups = || {
        let copy = unpack(RELEASE);
        fs::remove_dir_all(copy.path("backups")).unwrap();
        expect_success(&Command::new("cp").args(["-a", &cluster.path("backups"), &copy.path("")]).output().unwrap());
        copy
    };
    let restored = start_with_retries(with_new_backups, |cluster| {
        restore_all(cluster, &["--identity", &cluster.path("backup.key")])
    })
    .await;
    expected.reads.retain(|read| !read.not_restored);
    assert_intact(&restored, &mut expected).await;
    restored.assert_no_panic();
}

/// Restores the backups that the release left. The backups of region `us` are restored through its handover file.
pub async fn check_released_backups() {
    let by_handover = |cluster: &mut TestCluster| {
        restore_all(cluster, &["--identity", &cluster.path("once.key"), "--handover", &cluster.path("us.handover")]);
    };
    let cluster = start_release_with(RELEASE, by_handover).await;
    let mut expected = load_expected();
    expected.reads.retain(|read| !read.not_restored);
    let tokens = assert_intact(&cluster, &mut expected).await;
    changes::apply_all(&cluster, &mut expected, &tokens).await;
    cluster.assert_no_panic();
}

fn load_expected() -> FourthReleaseState {
    serde_json::from_str(&read_release_file(RELEASE, "expected.json")).unwrap()
}

/// Leaves the first node of each region, restores both onto empty disks, and starts them.
fn restore_all(cluster: &mut TestCluster, us_key_options: &[&str]) {
    cluster.description.regions.iter_mut().for_each(|region| region.nodes.truncate(1));
    for folder in ["eu-2", "eu-3", "eu-1/data", "us-1/data"] {
        fs::remove_dir_all(cluster.path(&format!("nodes/{folder}"))).unwrap();
    }
    for file in ["cluster.toml", "nodes/us-1/cluster.toml"] {
        fs::write(cluster.path(file), cluster.description.to_toml()).unwrap();
    }
    // A restored cluster has forgotten the online authority.
    fs::copy(cluster.path("ca.pem"), cluster.path("nodes/us-1/ca.pem")).unwrap();
    expect_success(&holdfast(&["certificates", "renew", &cluster.path(""), "--replace-foreign"]));
    for (node, key) in [("eu-1", &["--identity", &cluster.path("backup.key")][..]), ("us-1", us_key_options)] {
        let restore =
            ["restore", "region", "--config", &cluster.config_path(node), "--location", &cluster.path("backups")];
        expect_success(&holdfast(&[&restore, key].concat()));
    }
    cluster.spawn("eu-1", &[]);
    cluster.spawn("us-1", &["--rejoin"]);
}

/// Compares everything on all nodes. Returns the tokens that it has used.
async fn assert_intact(cluster: &TestCluster, expected: &mut FourthReleaseState) -> Tokens {
    let tokens = expected.accounts.tokens(cluster, &expected.reads).await;
    assert_reads_match(cluster, &expected.reads, &tokens, ClusterAge::Fresh).await;
    for (region, logs) in &expected.audit_logs {
        for (_, node) in region_nodes(cluster, region) {
            for recording in expected.recordings.iter().filter(|recording| recording.r#in.contains(region)) {
                recording.assert_content(&node, &tokens).await;
            }
            let sam = node.with_token(&tokens["sam"]);
            for log in logs {
                assert_log_continues(&sam, log).await;
            }
            // A region searches only its own events, and these were sent to eu.
            for search in expected.searches.iter().filter(|_| region == "eu") {
                search.assert_rows(&sam).await;
            }
            let response = sam.post("/v1/events/search", serde_json::json!({"sql": "SELECT 1"})).await;
            assert_eq!(response.assert_status(200).json()["dialect"], "postgresql");
        }
    }
    verify_audit_logs(cluster, &tokens["sam"]);
    tokens
}
