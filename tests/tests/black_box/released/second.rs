//! The cluster that the second release stored, compared with its recorded responses.

mod slow;

use super::expected::{
    Accounts, StoredAuditLog, StoredRead, Tokens, assert_log_continues, assert_past_contacts, assert_reads_match,
    exhaust_stock, run_search,
};
use super::{
    ClusterAge, increment_in_both_regions, read_release_file, region_clients, start_release, start_release_with,
    verify_audit_logs, wait_for_convergence,
};
use crate::client::Client;
use crate::harness::{TestCluster, wait_until};
use reqwest::Method;
use serde::Deserialize;
use serde_json::{Value, json};
use std::collections::BTreeMap;

const RELEASE: &str = "27d2cf5c";
/// A time shortly after it was written, at which nothing has expired.
pub const FRESH_TIME: &str = "2026-12-27 12:30:00 UTC";
/// The day on which it was written, in Unix milliseconds.
const DAY_MS: [u64; 2] = [1_798_329_600_000, 1_798_416_000_000];
const REGIONS: [&str; 2] = ["eu", "us"];
const TABLES: &str = "/v1/tenants/acme/tables";

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct SecondReleaseState {
    accounts: Accounts,
    audit_logs: BTreeMap<String, Vec<StoredAuditLog>>,
    archived_events: u64,
    moment: String,
    contacts_at_moment: BTreeMap<String, Value>,
    reads: Vec<StoredRead>,
}

pub async fn check_upgrade(age: ClusterAge) {
    assert_intact(&start_release(RELEASE, age).await, age, true).await;
}

pub async fn check_released_backups() {
    let restore = |cluster: &mut TestCluster| {
        for (node, flags) in [("eu-1", &[][..]), ("us-1", &["--rejoin"])] {
            std::fs::remove_dir_all(cluster.path(&format!("nodes/{node}/data"))).unwrap();
            assert!(
                crate::backups::expect_success(&crate::restores::restore_region(cluster, node, &[]))
                    .contains("have no archive")
            );
            cluster.spawn(node, flags);
        }
    };
    assert_intact(&start_release_with(RELEASE, restore).await, ClusterAge::Fresh, false).await;
}

async fn assert_intact(cluster: &TestCluster, age: ClusterAge, has_archive: bool) {
    let mut expected: SecondReleaseState = serde_json::from_str(&read_release_file(RELEASE, "expected.json")).unwrap();
    // Dead letters are stored only on their node, as the archive was in that release, so a restore does not bring them
    // back.
    expected.reads.retain(|read| has_archive || !read.path.contains("dead-letters"));
    let tokens = expected.accounts.tokens(cluster, &expected.reads).await;
    assert_reads_match(cluster, &expected.reads, &tokens, age).await;
    let ann = region_clients(cluster, &tokens["ann"]);
    let sam = region_clients(cluster, &tokens["sam"]);
    for (region, (ann, sam)) in REGIONS.into_iter().zip(ann.iter().zip(&sam)) {
        assert_past_contacts(ann, &expected.moment, &expected.contacts_at_moment).await;
        let job = count_archived_events(sam).await;
        assert_eq!(job["rows"][0]["n"] == expected.archived_events, has_archive, "{region}: {job}");
        assert_eq!(job["notes"].to_string().contains("may be missing"), !has_archive, "{region}: {job}");
        for log in &expected.audit_logs[region] {
            assert_log_continues(sam, log).await;
        }
    }
    if has_archive {
        check_archive_migration(cluster, &sam, expected.archived_events).await;
    }
    verify_audit_logs(cluster, &tokens["sam"]);
    check_closed_accounts(cluster, &expected.accounts).await;

    increment_in_both_regions(&ann, "e-1").await;
    check_constraints(&ann).await;
    check_undelete(cluster, &mut expected.accounts, &tokens).await;
    wait_for_convergence(cluster, &tokens["ada"]).await;
    crate::settings::import_settings(cluster, &cluster.client("eu-1").with_token(&tokens["ada"])).await;
    verify_audit_logs(cluster, &tokens["sam"]);
    cluster.assert_no_panic();
}

/// Counts the events of that day that only the archive has.
async fn count_archived_events(soc: &Client) -> Value {
    let sql = "SELECT count(*) AS n FROM events WHERE user_name = 'markuser' AND source = 'ndjson'";
    run_search(soc, json!({"tenant": "acme", "sql": sql, "from_ms": DAY_MS[0], "to_ms": DAY_MS[1]})).await
}

/// Checks that the region takes over the nodes' own archives, and has each event once.
async fn check_archive_migration(cluster: &TestCluster, regions: &[Client; 2], events: u64) {
    for (node, soc) in ["eu-1", "us-1"].into_iter().zip(regions) {
        let folder = cluster.path(&format!("nodes/{node}/data/archive"));
        // The keys stay until the next start.
        let is_leftover =
            |path: &std::path::PathBuf| !path.ends_with("taken-over") && !path.parent().unwrap().ends_with("keys");
        let is_empty = || !crate::backups::list_files(folder.as_ref()).iter().any(is_leftover);
        wait_until("the node's own archive is empty", async || is_empty().then_some(())).await;
        let job = count_archived_events(soc).await;
        assert_eq!(job["rows"][0]["n"], events, "{node}: {job}");
        assert!(!job["notes"].to_string().contains("missing"), "{node}: {job}");
    }
}

/// Checks that a disabled account, a leaver's account and an account of a deleted tenant still cannot log in.
async fn check_closed_accounts(cluster: &TestCluster, accounts: &Accounts) {
    for login in ["dis-marklogin", "leaver", "gina"] {
        let attempt = json!({"login": login, "password": accounts.password(login)});
        cluster.client("eu-1").post("/v1/sessions", attempt).await.assert_problem(401, "credentials-refused");
    }
}

/// Checks the stored unique index and the stored stock, which is 7.
async fn check_constraints(regions @ [eu, us]: &[Client; 2]) {
    let order = |number: &str| json!({"fields": {"number": number, "contact": "e-2"}});
    for region in [eu, us] {
        region.put(&format!("{TABLES}/orders/records/again"), order("N-3")).await.assert_problem(409, "conflict");
    }
    us.put(&format!("{TABLES}/orders/records/new"), order("N-100")).await.assert_status(201);
    exhaust_stock(regions, &format!("{TABLES}/kinds/records/high"), "stock").await;
}

/// Restores the dropped table and the deleted tenant, and reads their records in both regions.
async fn check_undelete(cluster: &TestCluster, accounts: &mut Accounts, tokens: &Tokens) {
    let restore = async |login: &str, path: &str| {
        let client = cluster.client("eu-1").with_token(&tokens[login]);
        client.request(Method::POST, &format!("{path}/restore")).send().await.assert_status(200);
    };
    restore("tina", &format!("{TABLES}/dropped")).await;
    restore("ada", "/v1/tenants/goneco").await;
    let gina = accounts.token(cluster, "gina").await;
    let dropped = (&tokens["ann"], "acme/tables/dropped", json!(["back again"]));
    let deleted = (&gina, "goneco/tables/notes", json!(["goneco 0", "goneco 1", "goneco 2"]));
    for (token, table, expected) in [dropped, deleted] {
        for region in region_clients(cluster, token) {
            let page = wait_until("the table is back", async || {
                Some(region.get(&format!("/v1/tenants/{table}/records")).await).filter(|page| page.status == 200)
            });
            let page = page.await.json();
            let values = page["records"].as_array().unwrap().iter().map(|record| record["fields"]["v"].clone());
            assert_eq!(values.collect::<Value>(), expected, "{table}");
        }
    }
}
