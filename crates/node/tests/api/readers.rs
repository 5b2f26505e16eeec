//! Tests of the report that lists the accounts which have read a data subject's records and recordings.

use crate::fixture::{Client, RECORD, RECORDS, until};
use crate::globex::{accepted, assert_refused};
use crate::restrictions::{copy_calls, ok, open_request};
use identity::{Grant, Role};
use machine::draft::AuditDraft;
use serde_json::Value::Null;
use serde_json::{Value, json};
use transport::MemoryNetwork;

const CALLS: &str = "/v1/tenants/acme/tables/calls";
const READERS: &str = "/v1/subject-requests/t-1/readers";

/// Returns the reads of an account, each as `TABLE ROUTE REGION READS`, and any doubt.
async fn reads_of(alice: &Client, account: &str) -> Vec<String> {
    let page = accepted(&alice.get(READERS).await);
    assert_eq!((&page["unsearched"], &page["next_page_token"]), (&json!([]), &Null));
    let line = |one: &Value| ["table", "route", "region", "reads", "doubt"].map(|name| one[name].to_string()).join(" ");
    let own = page["readers"].as_array().unwrap().iter().filter(|one| one["account"] == account);
    own.map(|one| line(one).replace('"', "").replace(" null", "")).collect()
}

#[tokio::test(start_paused = true)]
async fn every_route_is_found_and_reads_of_other_records_are_not() {
    let alice = Client::start("alice").await;
    let position = open_request(&alice).await;
    let bob = alice.of("bob");
    for path in ["records/l", "records?prefix=l", "count"] {
        accepted(&bob.get(&format!("{CALLS}/{path}")).await);
    }
    assert_eq!(reads_of(&alice, "bob").await, [""; 0]);
    for path in ["records/k", "records/k/versions", "records", "export", "changes"] {
        accepted(&bob.send("GET", &format!("{CALLS}/{path}"), &[("holdfast-session", &position)], "").await);
    }
    ok(&bob, &format!("POST {CALLS}/lookup"), json!({"keys": ["k"]})).await;
    let check = json!({"op": "check", "table": "calls", "key": "k", "if": "b != \"x\""});
    ok(&bob, "POST /v1/tenants/acme/transactions", json!({"operations": [check]})).await;
    ok(&alice, &format!("PATCH {CALLS}"), json!({"combine_reads": true})).await;
    accepted(&bob.get(RECORD).await);
    assert_eq!(reads_of(&alice, "bob").await, ["calls changes eu 1", "calls list eu 4", "calls record eu 3"]);

    let otto = alice.add_user("otto", "acme", Grant::unrestricted(Role::Auditor)).await;
    ok(&otto, "GET /v1/audit/entries?action=record.put", Null).await;
    assert_eq!(reads_of(&otto, "otto").await, ["calls audit eu 1"]);
    let limited = alice.add_user("lim", "acme", alice.limited(Role::Auditor, &[("calls", "b")])).await;
    for refused in [bob, limited, alice.of("carol")] {
        assert!(refused.get(READERS).await.status.is_client_error());
    }
}

#[tokio::test(start_paused = true)]
async fn copies_and_former_names_are_searched_and_upper_bounds_say_so() {
    let alice = Client::start("alice").await;
    open_request(&alice).await;
    let bob = alice.of("bob");
    accepted(&bob.get(RECORD).await);
    copy_calls(&alice).await;
    ok(&bob, "GET /v1/tenants/acme/tables/before/records", Null).await;
    alice.create_table("other").await;
    ok(&alice, &format!("PATCH {CALLS}"), json!({"swap_with": "other"})).await;
    assert_eq!(reads_of(&alice, "bob").await, ["before list eu 1", "calls record eu 1 name-reused"]);
    let otto = alice.add_user("otto", "acme", Grant::unrestricted(Role::Auditor)).await;
    let lists =
        async |key| ok(&otto, &format!("GET /v1/audit/entries?action=record.query&actor=bob&key={key}"), Null).await;
    assert_ne!(lists("l").await["entries"], json!([]));
    ok(&alice, "POST /v1/tenants/acme/erasures", json!({"records": {"before": ["l"]}})).await;
    until(async || (lists("l").await["entries"] == json!([])).then_some(())).await;
    assert_eq!(reads_of(&alice, "bob").await[0], "before list eu 1", "the erasure of another record leaves no gap");
    ok(&alice, "POST /v1/tenants/acme/erasures", json!({"records": {"before": ["k"]}})).await;
    until(async || (reads_of(&alice, "bob").await[0] == "before list eu 1 keys-erased").then_some(())).await;
}

#[tokio::test(start_paused = true)]
async fn a_long_answer_comes_in_pages() {
    let alice = Client::start("alice").await;
    open_request(&alice).await;
    let read = |number: usize| {
        let tenant = Some("acme".into());
        let user = Some(format!("u{number}"));
        let resource = Some(RECORD[4..].into());
        let draft = AuditDraft { tenant, user, resource, ..AuditDraft::new(audit::Action::RecordView) };
        alice.node.write_audit(alice.node.control().tenant("acme").unwrap().id, draft)
    };
    for hundred in 0..9 {
        futures::future::try_join_all((100 * hundred..).take(100).map(read)).await.unwrap();
    }
    let first = accepted(&alice.get(READERS).await);
    let last =
        ok(&alice, &format!("GET {READERS}?page_token={}", first["next_page_token"].as_str().unwrap()), Null).await;
    let all = [&first, &last].into_iter().flat_map(|page| page["readers"].as_array().unwrap());
    assert_eq!((all.filter(|one| one["account"] != "alice").count(), &last["next_page_token"]), (900, &Null));
}

#[tokio::test(start_paused = true)]
async fn all_regions_are_searched_and_one_that_is_away_is_named() {
    let network = MemoryNetwork::new(7);
    let [eu, us] = Client::start_regions(&network, ["eu", "us"]).await;
    open_request(&eu).await;
    until(async || (us.get(&format!("{RECORDS}/l")).await.status == 200).then_some(())).await;
    network.partition(&[eu.node.local.id], &[us.node.local.id]);
    for (client, text) in [(&eu, "one"), (&us, "two")] {
        accepted(&client.json("PUT", RECORD, &[("if-match", "*")], json!({"fields": {"b": text}})).await);
    }
    assert_eq!(accepted(&eu.get(READERS).await)["unsearched"][0]["region"], "us");
    network.heal_all();
    until(async || ok(&us.of("bob"), "GET /v1/tenants/acme/conflicts", Null).await["conflicts"].get(0).map(drop)).await;
    assert_eq!(reads_of(&eu, "bob").await, ["calls conflicts us 1"]);
}

#[tokio::test(start_paused = true)]
async fn a_listen_to_a_purged_recording_may_be_anybody_s() {
    const BUCKET: &str = "/v1/tenants/acme/buckets/audio";
    let alice = Client::start("alice").await;
    open_request(&alice).await;
    ok(&alice, "POST /v1/tenants/acme/buckets", json!({"name": "audio"})).await;
    for name in ["hers", "his"] {
        ok(&alice, &format!("POST {BUCKET}/recordings"), json!({"name": name, "content": "UklGRg=="})).await;
        assert_eq!(alice.of("bob").get(&format!("{BUCKET}/recording/content?name={name}")).await.status, 200);
    }
    let add = |name| alice.post("/v1/subject-requests/t-1", json!({"step": "add", "records": {"audio": [name]}}));
    assert_refused(&add("herz").await, 422, "no recording is named");
    accepted(&add("hers").await);
    assert_eq!(reads_of(&alice, "bob").await, ["audio listen eu 1"]);
    ok(&alice, &format!("DELETE {BUCKET}/recording?name=his"), Null).await;
    until(async || (reads_of(&alice, "bob").await == ["audio listen eu 1", "audio listen eu 1 purged"]).then_some(()))
        .await;
}
