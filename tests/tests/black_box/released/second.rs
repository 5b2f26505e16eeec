//! The cluster that the second release stored, compared with the answers that it gave.

mod growth;

use super::{clients, converge, enter, now_ms, start, start_with, stored, verify_audit_logs, visit_in_both};
use crate::bed::{Bed, until};
use crate::client::Client;
use crate::people::record;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use reqwest::Method;
use serde::Deserialize;
use serde_json::{Value, json};
use sha2::{Digest as _, Sha256};
use std::collections::{BTreeMap, BTreeSet};

const RELEASE: &str = "27d2cf5c";
/// A time shortly after it was written, at which nothing has expired.
pub const SOON: &str = "2026-12-27 12:30:00 UTC";
/// The day on which it was written, in Unix milliseconds.
const DAY_MS: [u64; 2] = [1_798_329_600_000, 1_798_416_000_000];
const REGIONS: [&str; 2] = ["eu", "us"];
const TABLES: &str = "/v1/tenants/acme/tables";
/// The number of hashes in a full tile of an audit log.
const TILE: usize = 256;

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Expected {
    accounts: BTreeMap<String, Account>,
    audit_logs: BTreeMap<String, Vec<Log>>,
    archived_events: u64,
    moment: String,
    contacts_at_moment: BTreeMap<String, Value>,
    reads: Vec<Read>,
}

#[derive(Deserialize)]
#[serde(untagged)]
enum Account {
    Person { password: String, totp: Option<String> },
    Program { secret: String },
}

#[derive(Deserialize)]
struct Log {
    name: String,
    size: usize,
    root: String,
    verifier: String,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Read {
    r#as: String,
    path: String,
    r#in: Vec<String>,
    until_ms: Option<u64>,
    #[serde(default)]
    may_grow: bool,
    answer: Value,
}

/// Tokens by login.
type Tokens = BTreeMap<String, String>;

pub async fn opens_whole() {
    let Some(bed) = start(RELEASE, 24_410).await else { return };
    is_whole(&bed, true).await;
}

pub async fn is_restored() {
    let restore = |bed: &mut Bed| {
        for (node, flags) in [("eu-1", &[][..]), ("us-1", &["--rejoin"])] {
            std::fs::remove_dir_all(bed.path(&format!("nodes/{node}/data"))).unwrap();
            assert!(crate::backups::done(&crate::restores::restore(bed, node, &[])).contains("have no archive"));
            bed.spawn(node, flags);
        }
    };
    let Some(bed) = start_with(RELEASE, 24_410, restore).await else { return };
    is_whole(&bed, false).await;
}

async fn is_whole(bed: &Bed, has_archive: bool) {
    let mut expected: Expected = serde_json::from_str(&stored(RELEASE, "expected.json")).unwrap();
    // Dead letters are a node's own, as the archive was in that release.
    expected.reads.retain(|read| has_archive || !read.path.contains("dead-letters"));
    let mut tokens = Tokens::new();
    for login in expected.reads.iter().map(|read| &read.r#as).collect::<BTreeSet<_>>() {
        tokens.insert(login.clone(), token(bed, &expected, login).await);
    }
    let differences = differences(bed, &expected.reads, &tokens).await;
    assert!(differences.is_empty(), "{}", differences.join("\n"));
    let (ann, sam) = (clients(bed, &tokens["ann"]), clients(bed, &tokens["sam"]));
    for (region, (ann, sam)) in REGIONS.into_iter().zip(ann.iter().zip(&sam)) {
        for (key, fields) in &expected.contacts_at_moment {
            let then = ann.get(&format!("{}?at={}", record("acme", key), expected.moment)).await.is(200).json();
            assert_eq!(then["fields"], *fields, "{key} in {region}");
        }
        let job = archived_events(sam).await;
        assert_eq!(job["rows"][0]["n"] == expected.archived_events, has_archive, "{region}: {job}");
        assert_eq!(job["notes"].to_string().contains("may be missing"), !has_archive, "{region}: {job}");
        for log in &expected.audit_logs[region] {
            continues(sam, log).await;
        }
    }
    verify_audit_logs(bed, &tokens["sam"]);
    keeps_out(bed, &expected).await;

    visit_in_both(&ann).await;
    keeps_its_constraints(&ann).await;
    takes_deletions_back(bed, &expected, &tokens).await;
    converge(bed, &tokens["ada"]).await;
    verify_audit_logs(bed, &tokens["sam"]);
    bed.assert_no_panic();
}

async fn token(bed: &Bed, expected: &Expected, login: &str) -> String {
    match &expected.accounts[login] {
        Account::Person { password, totp } => enter(bed, login, password, totp.as_deref()).await,
        Account::Program { secret } => secret.clone(),
    }
}

/// Repeats the stored reads, and describes the answers that differ. After its time, an access opens no record.
async fn differences(bed: &Bed, reads: &[Read], tokens: &Tokens) -> Vec<String> {
    let (mut found, anyone) = (Vec::new(), clients(bed, ""));
    for read in reads {
        let is_over = read.until_ms.is_some_and(|until_ms| until_ms <= now_ms());
        let regions = REGIONS.iter().zip(&anyone).filter(|(region, _)| read.r#in.iter().any(|name| name == *region));
        for (region, anyone) in regions {
            let answer = anyone.with(&tokens[&read.r#as]).get(&read.path).await;
            let what = format!("{} as {} in {region}", read.path, read.r#as);
            let is_right = match (is_over, read.path.contains("/records")) {
                (false, _) => has(&answer.json(), &read.answer, read.may_grow),
                (true, true) => answer.status.is_client_error(),
                (true, false) => answer.status.is_success(),
            };
            if !is_right {
                found.push(format!("{what} (over: {is_over}):\n  was {}\n  is  {}", read.answer, answer.text));
            }
        }
    }
    found
}

/// Whether an answer has all of an earlier one. Objects may have more members, but records no more fields.
fn has(now: &Value, before: &Value, may_grow: bool) -> bool {
    match (now, before) {
        (Value::Object(now), Value::Object(before)) => before.iter().all(|(name, before)| {
            let is_exact = name == "fields" && before.is_object();
            now.get(name).is_some_and(|now| if is_exact { now == before } else { has(now, before, may_grow) })
        }),
        (Value::Array(now), Value::Array(before)) => {
            let mut rest = now.iter();
            (may_grow || now.len() == before.len())
                && before.iter().all(|before| rest.any(|now| has(now, before, may_grow)))
        }
        _ => now == before,
    }
}

/// Counts the events of that day that only the archive has.
async fn archived_events(soc: &Client) -> Value {
    let sql = "SELECT count(*) AS n FROM events WHERE user_name = 'markuser' AND source = 'ndjson'";
    let search = json!({"tenant": "acme", "sql": sql, "from_ms": DAY_MS[0], "to_ms": DAY_MS[1]});
    let begun = soc.post("/v1/events/search", search).await;
    let path = format!("/v1/events/jobs/{}", begun.json()["id"].as_str().unwrap_or_else(|| panic!("{}", begun.text)));
    let job = until("the search ends", async || {
        Some(soc.get(&path).await.is(200).json()).filter(|job| job["state"] != "running")
    });
    job.await
}

/// Checks that a log has its key, and begins with the entries that gave the stored root.
async fn continues(auditor: &Client, log: &Log) {
    let logs = auditor.get("/v1/audit/logs").await.is(200).json();
    let now = logs["logs"].as_array().unwrap().iter().find(|one| one["name"] == *log.name);
    assert_eq!(now.map(|now| &now["verifier"]), Some(&json!(log.verifier)), "{logs:#}");
    let mut hashes: Vec<u8> = Vec::new();
    for tile in 0..log.size.div_ceil(TILE) {
        let width = log.size - tile * TILE;
        let part = if width < TILE { format!(".p/{width}") } else { String::new() };
        let path = format!("/v1/audit/logs/{}/tile/0/{tile:03}{part}", log.name);
        hashes.extend(auditor.ask(Method::GET, &path).bytes().await);
    }
    assert_eq!(STANDARD.encode(root(hashes.as_chunks().0)), log.root, "{}", log.name);
}

/// Returns the root of a tree with these hashes of leaves (RFC 6962).
fn root(leaves: &[[u8; 32]]) -> [u8; 32] {
    if let [leaf] = leaves {
        return *leaf;
    }
    let (left, right) = leaves.split_at(leaves.len().next_power_of_two() / 2);
    Sha256::new().chain_update([1_u8]).chain_update(root(left)).chain_update(root(right)).finalize().into()
}

/// Checks that a disabled account, that of a leaver and that of a deleted tenant stay closed.
async fn keeps_out(bed: &Bed, expected: &Expected) {
    for login in ["dis-marklogin", "leaver", "gina"] {
        let Account::Person { password, .. } = &expected.accounts[login] else { panic!("{login} is a person") };
        let attempt = json!({"login": login, "password": password});
        bed.client("eu-1").post("/v1/sessions", attempt).await.problem(401, "credentials-refused");
    }
}

/// Checks the stored unique index and the stored stock, which is 7.
async fn keeps_its_constraints([eu, us]: &[Client; 2]) {
    let order = |number: &str| json!({"fields": {"number": number, "contact": "e-2"}});
    for region in [eu, us] {
        region.put(&format!("{TABLES}/orders/records/again"), order("N-3")).await.problem(409, "conflict");
    }
    us.put(&format!("{TABLES}/orders/records/new"), order("N-100")).await.is(201);
    let shelf = format!("{TABLES}/kinds/records/high");
    let take = async |region: &Client| region.patch(&shelf, json!({"increment": {"stock": -1}})).await;
    for region in [eu, us].into_iter().cycle().take(7) {
        take(region).await.is(200);
    }
    for region in [eu, us] {
        let left = async || region.get(&shelf).await.is(200).json()["fields"]["stock"].take();
        until("no stock is left", async || (left().await == 0).then_some(())).await;
        take(region).await.problem(409, "conflict");
    }
}

/// Restores the dropped table and the deleted tenant, and reads their records in both regions.
async fn takes_deletions_back(bed: &Bed, expected: &Expected, tokens: &Tokens) {
    let restore = async |login: &str, path: &str| {
        let who = bed.client("eu-1").with(&tokens[login]);
        who.ask(Method::POST, &format!("{path}/restore")).send().await.is(200);
    };
    restore("tina", &format!("{TABLES}/dropped")).await;
    restore("ada", "/v1/tenants/goneco").await;
    let gina = token(bed, expected, "gina").await;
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

#[test]
fn an_answer_that_lacks_something_differs() {
    let before = json!({"records": [{"key": "a", "fields": {"n": 1}}, {"key": "b"}]});
    let [a, b] = [before["records"][0].clone(), before["records"][1].clone()];
    assert!(has(&json!({"records": [a, {"key": "b", "new": 1}], "more": 1}), &before, false));
    assert!(has(&json!({"records": [a, {}, b]}), &before, true));
    let other = json!({"key": "a", "fields": {"n": 1, "retired": 2}});
    for records in [json!([a]), json!([b, a]), json!([a, b, b]), json!([other, b]), json!(null)] {
        assert!(!has(&json!({ "records": records }), &before, false), "{records}");
    }
}
