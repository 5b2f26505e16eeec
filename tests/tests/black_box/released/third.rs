//! The adopted cluster that the third release stored, compared with its recorded responses before and after a restore.

mod changes;

use super::expected::{
    Accounts, StoredAuditLog, StoredRead, StoredRecording, StoredSearch, Tokens, assert_log_continues,
    assert_past_contacts, assert_reads_match, region_nodes,
};
use super::{
    ClusterAge, node_names, read_release_file, start_release, start_release_with, start_with_retries, unpack,
    verify_audit_logs, wait_for_convergence,
};
use crate::backups::{back_up, expect_success};
use crate::fixture::replace_in_file;
use crate::harness::{TestCluster, holdfast, wait_until};
use crate::restores::restore_region;
use changes::{IdempotentRequest, OpenUpload, S3Key, StoredProposals};
use serde::Deserialize;
use serde_json::Value;
use std::collections::BTreeMap;
use std::fs;
use std::process::Command;

const RELEASE: &str = "45b0837b";
/// A time shortly after it was written, at which nothing has expired.
pub const FRESH_TIME: &str = "2026-12-30 06:00:00 UTC";

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct ThirdReleaseState {
    accounts: Accounts,
    s3_key: S3Key,
    audit_logs: BTreeMap<String, Vec<StoredAuditLog>>,
    search: StoredSearch,
    moment: String,
    contacts_at_moment: BTreeMap<String, Value>,
    strict_notes: BTreeMap<String, Value>,
    restricted_sha256: String,
    proposals: StoredProposals,
    open_upload: OpenUpload,
    retry: IdempotentRequest,
    recordings: Vec<StoredRecording>,
    reads: Vec<StoredRead>,
}

pub async fn check_rule_changes_audited() {
    for is_removed in [false, true] {
        let cluster = start_release_with(RELEASE, |cluster| {
for name in node_names(cluster) {
if is_removed {
replace_in_file(&cluster.config_path(&name), "\nrule_pack = true", "");
replace_in_file(&cluster.config_path(&name), "\n[detection.blocks]", "\n[detection]\nrules = '../../rules'\n[detection.blocks]");
let rule = "{title: One, name: ssh_brute_force, logsource: {product: x}, detection: {s: {a: b}, condition: s}}";
fs::create_dir_all(cluster.path("rules")).and_then(|()| fs::write(cluster.path("rules/one.yml"), rule)).unwrap();
}
cluster.spawn(&name, &[]);
}
}).await;
        let mut expected = load_expected();
        let sam = cluster.client("us-1").with_token(&expected.accounts.tokens(&cluster, &expected.reads).await["sam"]);
        let is_audited = async |action: &str, text: &str| {
            sam.get(&format!("/v1/audit/entries?action={action}"))
                .await
                .assert_status(200)
                .json()
                .to_string()
                .contains(text)
        };
        wait_until("the shard has the new rules", async || {
            let status = sam.get("/v1/detection").await.assert_status(200).json();
            (status["shards"][0]["report"]["has_same_rules"] == true).then_some(())
        })
        .await;
        assert!(is_audited("config.update", "correlations").await);
        assert_eq!(is_audited("rule.disable", "rules/*").await, is_removed);
    }
}

pub async fn check_upgrade_and_restore() {
    let mut cluster = start_release(RELEASE, ClusterAge::Fresh).await;
    let mut expected = load_expected();
    let tokens = assert_intact(&cluster, &mut expected).await;
    changes::apply_all(&cluster, &mut expected, &tokens).await;
    wait_for_convergence(&cluster, &tokens["ada"]).await;
    crate::settings::import_settings(&cluster, &cluster.client("eu-1").with_token(&tokens["ada"])).await;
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
        restore_all(cluster, |cluster| expect_success(&restore_region(cluster, "us-1", &[])))
    })
    .await;
    assert_intact_after_restore(&restored, expected).await;
}

/// Restores the backups that the release left. The backups of region `us` are restored through its handover file.
pub async fn check_released_backups() {
    let by_handover = |cluster: &TestCluster| {
        let config = cluster.config_path("us-1");
        let key = cluster.path("once.key");
        let handover = cluster.path("us.handover");
        expect_success(&holdfast(&[
            "restore",
            "region",
            "--config",
            &config,
            "--identity",
            &key,
            "--handover",
            &handover,
        ]))
    };
    assert_intact_after_restore(
        &start_release_with(RELEASE, |cluster| restore_all(cluster, by_handover)).await,
        load_expected(),
    )
    .await;
}

fn load_expected() -> ThirdReleaseState {
    serde_json::from_str(&read_release_file(RELEASE, "expected.json")).unwrap()
}

/// Empties all disks, restores both regions, and starts all nodes.
fn restore_all(cluster: &mut TestCluster, restore_us: impl Fn(&TestCluster) -> String) {
    for name in node_names(cluster) {
        fs::remove_dir_all(cluster.path(&format!("nodes/{name}/data"))).unwrap();
    }
    // A restored cluster has forgotten the online authority, which issued the certificates of eu-2.
    fs::copy(cluster.path("ca.pem"), cluster.path("nodes/eu-2/ca.pem")).unwrap();
    expect_success(&holdfast(&["certificates", "renew", &cluster.path(""), "eu-2", "--replace-foreign"]));
    expect_success(&restore_region(cluster, "eu-1", &[]));
    restore_us(cluster);
    cluster.spawn("eu-1", &[]);
    for name in ["eu-2", "us-1"] {
        cluster.spawn(name, &["--rejoin"]);
    }
}

async fn assert_intact_after_restore(cluster: &TestCluster, mut expected: ThirdReleaseState) {
    expected.reads.retain(|read| !read.not_restored);
    let tokens = assert_intact(cluster, &mut expected).await;
    changes::check_restricted_data(cluster, &expected, &tokens).await;
    wait_for_convergence(cluster, &tokens["ada"]).await;
    cluster.assert_no_panic();
}

/// Compares everything on all three nodes. Returns the tokens that it has used.
async fn assert_intact(cluster: &TestCluster, expected: &mut ThirdReleaseState) -> Tokens {
    let tokens = expected.accounts.tokens(cluster, &expected.reads).await;
    assert_reads_match(cluster, &expected.reads, &tokens, ClusterAge::Fresh).await;
    let mut contacts = expected.contacts_at_moment.clone();
    // A restriction also covers the past.
    contacts.remove(changes::RESTRICTED_KEY).unwrap();
    for (region, logs) in &expected.audit_logs {
        for (name, node) in region_nodes(cluster, region) {
            let [ann, sam, app] = ["ann", "sam", "strictco-app"].map(|login| node.with_token(&tokens[login]));
            for recording in expected.recordings.iter().filter(|recording| recording.r#in.contains(region)) {
                recording.assert_content(&node, &tokens).await;
            }
            assert_past_contacts(&ann, &expected.moment, &contacts).await;
            for (key, fields) in &expected.strict_notes {
                let note = app
                    .get(&format!("/v1/tenants/strictco/tables/notes/records/{key}"))
                    .await
                    .assert_status(200)
                    .json();
                assert_eq!(note["fields"], *fields, "{key} on {name}");
            }
            for log in logs {
                assert_log_continues(&sam, log).await;
            }
            // A region searches only its own events, and these were sent to eu.
            if region == "eu" {
                expected.search.assert_rows(&sam).await;
                let response = sam.post("/v1/events/search", serde_json::json!({"sql": "SELECT 1"})).await;
                assert_eq!(response.assert_status(200).json()["dialect"], "legacy");
            }
        }
    }
    verify_audit_logs(cluster, &tokens["sam"]);
    tokens
}
