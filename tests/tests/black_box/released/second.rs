//! The cluster that the second release stored, compared with its recorded responses.

mod slow;

use super::expected::{Accounts, Log, Read, Tokens, compare, continues, had_contacts, search, use_up};
use super::{Age, clients, converge, start, start_with, stored, verify_audit_logs, visit_in_both};
use crate::bed::{Bed, until};
use crate::client::Client;
use reqwest::Method;
use serde::Deserialize;
use serde_json::{Value, json};
use std::collections::BTreeMap;

const RELEASE: &str = "27d2cf5c";
/// A time shortly after it was written, at which nothing has expired.
pub const SOON: &str = "2026-12-27 12:30:00 UTC";
/// The day on which it was written, in Unix milliseconds.
const DAY_MS: [u64; 2] = [1_798_329_600_000, 1_798_416_000_000];
const REGIONS: [&str; 2] = ["eu", "us"];
const TABLES: &str = "/v1/tenants/acme/tables";

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Expected {
    accounts: Accounts,
    audit_logs: BTreeMap<String, Vec<Log>>,
    archived_events: u64,
    moment: String,
    contacts_at_moment: BTreeMap<String, Value>,
    reads: Vec<Read>,
}

pub async fn opens_whole(age: Age) {
    is_whole(&start(RELEASE, age).await, age, true).await;
}

pub async fn is_restored() {
    let restore = |bed: &mut Bed| {
        for (node, flags) in [("eu-1", &[][..]), ("us-1", &["--rejoin"])] {
            std::fs::remove_dir_all(bed.path(&format!("nodes/{node}/data"))).unwrap();
            assert!(crate::backups::done(&crate::restores::restore(bed, node, &[])).contains("have no archive"));
            bed.spawn(node, flags);
        }
    };
    is_whole(&start_with(RELEASE, restore).await, Age::Fresh, false).await;
}

async fn is_whole(bed: &Bed, age: Age, has_archive: bool) {
    let mut expected: Expected = serde_json::from_str(&stored(RELEASE, "expected.json")).unwrap();
    // Dead letters are a node's own, as the archive was in that release.
    expected.reads.retain(|read| has_archive || !read.path.contains("dead-letters"));
    let tokens = expected.accounts.tokens(bed, &expected.reads).await;
    compare(bed, &expected.reads, &tokens, age).await;
    let ann = clients(bed, &tokens["ann"]);
    let sam = clients(bed, &tokens["sam"]);
    for (region, (ann, sam)) in REGIONS.into_iter().zip(ann.iter().zip(&sam)) {
        had_contacts(ann, &expected.moment, &expected.contacts_at_moment).await;
        let job = archived_events(sam).await;
        assert_eq!(job["rows"][0]["n"] == expected.archived_events, has_archive, "{region}: {job}");
        assert_eq!(job["notes"].to_string().contains("may be missing"), !has_archive, "{region}: {job}");
        for log in &expected.audit_logs[region] {
            continues(sam, log).await;
        }
    }
    if has_archive {
        takes_archives_over(bed, &sam, expected.archived_events).await;
    }
    verify_audit_logs(bed, &tokens["sam"]);
    keeps_out(bed, &expected.accounts).await;

    visit_in_both(&ann, "e-1").await;
    keeps_its_constraints(&ann).await;
    takes_deletions_back(bed, &mut expected.accounts, &tokens).await;
    converge(bed, &tokens["ada"]).await;
    crate::settings::import(bed, &bed.client("eu-1").with(&tokens["ada"])).await;
    verify_audit_logs(bed, &tokens["sam"]);
    bed.assert_no_panic();
}

/// Counts the events of that day that only the archive has.
async fn archived_events(soc: &Client) -> Value {
    let sql = "SELECT count(*) AS n FROM events WHERE user_name = 'markuser' AND source = 'ndjson'";
    search(soc, json!({"tenant": "acme", "sql": sql, "from_ms": DAY_MS[0], "to_ms": DAY_MS[1]})).await
}

/// Checks that the region takes over the nodes' own archives, and has each event once.
async fn takes_archives_over(bed: &Bed, regions: &[Client; 2], events: u64) {
    for (node, soc) in ["eu-1", "us-1"].into_iter().zip(regions) {
        let folder = bed.path(&format!("nodes/{node}/data/archive"));
        // The keys stay until the next start.
        let is_left =
            |path: &std::path::PathBuf| !path.ends_with("taken-over") && !path.parent().unwrap().ends_with("keys");
        let is_empty = || !crate::backups::files(folder.as_ref()).iter().any(is_left);
        until("the node's own archive is empty", async || is_empty().then_some(())).await;
        let job = archived_events(soc).await;
        assert_eq!(job["rows"][0]["n"], events, "{node}: {job}");
        assert!(!job["notes"].to_string().contains("missing"), "{node}: {job}");
    }
}

/// Checks that a disabled account, that of a leaver and that of a deleted tenant stay closed.
async fn keeps_out(bed: &Bed, accounts: &Accounts) {
    for login in ["dis-marklogin", "leaver", "gina"] {
        let attempt = json!({"login": login, "password": accounts.password(login)});
        bed.client("eu-1").post("/v1/sessions", attempt).await.problem(401, "credentials-refused");
    }
}

/// Checks the stored unique index and the stored stock, which is 7.
async fn keeps_its_constraints(regions @ [eu, us]: &[Client; 2]) {
    let order = |number: &str| json!({"fields": {"number": number, "contact": "e-2"}});
    for region in [eu, us] {
        region.put(&format!("{TABLES}/orders/records/again"), order("N-3")).await.problem(409, "conflict");
    }
    us.put(&format!("{TABLES}/orders/records/new"), order("N-100")).await.is(201);
    use_up(regions, &format!("{TABLES}/kinds/records/high"), "stock").await;
}

/// Restores the dropped table and the deleted tenant, and reads their records in both regions.
async fn takes_deletions_back(bed: &Bed, accounts: &mut Accounts, tokens: &Tokens) {
    let restore = async |login: &str, path: &str| {
        let who = bed.client("eu-1").with(&tokens[login]);
        who.ask(Method::POST, &format!("{path}/restore")).send().await.is(200);
    };
    restore("tina", &format!("{TABLES}/dropped")).await;
    restore("ada", "/v1/tenants/goneco").await;
    let gina = accounts.token(bed, "gina").await;
    let dropped = (&tokens["ann"], "acme/tables/dropped", json!(["back again"]));
    let deleted = (&gina, "goneco/tables/notes", json!(["goneco 0", "goneco 1", "goneco 2"]));
    for (token, table, wanted) in [dropped, deleted] {
        for region in clients(bed, token) {
            let page = until("the table is back", async || {
                Some(region.get(&format!("/v1/tenants/{table}/records")).await).filter(|page| page.status == 200)
            });
            let page = page.await.json();
            let values = page["records"].as_array().unwrap().iter().map(|record| record["fields"]["v"].clone());
            assert_eq!(values.collect::<Value>(), wanted, "{table}");
        }
    }
}
