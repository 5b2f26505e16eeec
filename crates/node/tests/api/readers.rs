//! Tests of the report that lists the accounts which have read a data subject's records and recordings.

use crate::fixture::{Client, RECORD, RECORDS, wait_until};
use crate::globex::{assert_refused, expect_ok};
use crate::restrictions::{copy_calls, open_subject_request, send_ok};
use identity::{Grant, Role};
use machine::draft::AuditDraft;
use serde_json::Value::Null;
use serde_json::{Value, json};
use transport::MemoryNetwork;

const CALLS: &str = "/v1/tenants/acme/tables/calls";
const READERS: &str = "/v1/subject-requests/t-1/readers";

/// Returns the reads of an account, each as `TABLE ROUTE REGION READS`, and any doubt.
async fn reads_by(alice: &Client, account: &str) -> Vec<String> {
    let page = expect_ok(&alice.get(READERS).await);
    assert_eq!((&page["unsearched"], &page["next_page_token"]), (&json!([]), &Null));
    let line =
        |reader: &Value| ["table", "route", "region", "reads", "doubt"].map(|name| reader[name].to_string()).join(" ");
    let matching = page["readers"].as_array().unwrap().iter().filter(|reader| reader["account"] == account);
    matching.map(|reader| line(reader).replace('"', "").replace(" null", "")).collect()
}

#[tokio::test(start_paused = true)]
async fn subject_access_history_includes_reads_through_every_route() {
    let alice = Client::start("alice").await;
    let position = open_subject_request(&alice).await;
    let bob = alice.as_user("bob");
    for path in ["records/l", "records?prefix=l", "count"] {
        expect_ok(&bob.get(&format!("{CALLS}/{path}")).await);
    }
    assert_eq!(reads_by(&alice, "bob").await, [""; 0]);
    for path in ["records/k", "records/k/versions", "records", "export", "changes"] {
        expect_ok(&bob.send("GET", &format!("{CALLS}/{path}"), &[("holdfast-session", &position)], "").await);
    }
    send_ok(&bob, &format!("POST {CALLS}/lookup"), json!({"keys": ["k"]})).await;
    let check = json!({"op": "check", "table": "calls", "key": "k", "if": "b != \"x\""});
    send_ok(&bob, "POST /v1/tenants/acme/transactions", json!({"operations": [check]})).await;
    send_ok(&alice, &format!("PATCH {CALLS}"), json!({"combine_reads": true})).await;
    expect_ok(&bob.get(RECORD).await);
    assert_eq!(reads_by(&alice, "bob").await, ["calls changes eu 1", "calls list eu 4", "calls record eu 3"]);

    let otto = alice.add_user("otto", "acme", Grant::unrestricted(Role::Auditor)).await;
    send_ok(&otto, "GET /v1/audit/entries?action=record.put", Null).await;
    assert_eq!(reads_by(&otto, "otto").await, ["calls audit eu 1"]);
    let limited = alice.add_user("lim", "acme", alice.limited_grant(Role::Auditor, &[("calls", "b")])).await;
    for refused in [bob, limited, alice.as_user("carol")] {
        assert!(refused.get(READERS).await.status.is_client_error());
    }
}

#[tokio::test(start_paused = true)]
async fn subject_access_history_includes_reads_of_table_copies() {
    let alice = Client::start("alice").await;
    open_subject_request(&alice).await;
    let bob = alice.as_user("bob");
    expect_ok(&bob.get(RECORD).await);
    copy_calls(&alice).await;
    send_ok(&bob, "GET /v1/tenants/acme/tables/before/records", Null).await;
    alice.create_table("other").await;
    send_ok(&alice, &format!("PATCH {CALLS}"), json!({"swap_with": "other"})).await;
    assert_eq!(reads_by(&alice, "bob").await, ["before list eu 1", "calls record eu 1 name-reused"]);
    let otto = alice.add_user("otto", "acme", Grant::unrestricted(Role::Auditor)).await;
    let list_entries = async |key| {
        send_ok(&otto, &format!("GET /v1/audit/entries?action=record.query&actor=bob&key={key}"), Null).await
    };
    assert_ne!(list_entries("l").await["entries"], json!([]));
    send_ok(&alice, "POST /v1/tenants/acme/erasures", json!({"records": {"before": ["l"]}})).await;
    wait_until(async || (list_entries("l").await["entries"] == json!([])).then_some(())).await;
    assert_eq!(reads_by(&alice, "bob").await[0], "before list eu 1", "the erasure of another record leaves no gap");
    send_ok(&alice, "POST /v1/tenants/acme/erasures", json!({"records": {"before": ["k"]}})).await;
    wait_until(async || (reads_by(&alice, "bob").await[0] == "before list eu 1 keys-erased").then_some(())).await;
}

#[tokio::test(start_paused = true)]
async fn subject_access_history_is_paginated() {
    let alice = Client::start("alice").await;
    open_subject_request(&alice).await;
    let read = |number: usize| {
        let tenant = Some("acme".into());
        let user = Some(format!("u{number}"));
        let resource = Some(RECORD[4..].into());
        let draft = AuditDraft { tenant, user, resource, ..AuditDraft::new(audit::Action::RecordView) };
        alice.node.write_audit(alice.node.control().tenant("acme").unwrap().id, draft)
    };
    for batch in 0..9 {
        futures::future::try_join_all((100 * batch..).take(100).map(read)).await.unwrap();
    }
    let first = expect_ok(&alice.get(READERS).await);
    let last =
        send_ok(&alice, &format!("GET {READERS}?page_token={}", first["next_page_token"].as_str().unwrap()), Null)
            .await;
    let readers = [&first, &last].into_iter().flat_map(|page| page["readers"].as_array().unwrap());
    assert_eq!((readers.filter(|reader| reader["account"] != "alice").count(), &last["next_page_token"]), (900, &Null));
}

#[tokio::test(start_paused = true)]
async fn subject_access_history_covers_all_reachable_regions() {
    let network = MemoryNetwork::new(7);
    let [eu, us] = Client::start_regions(&network, ["eu", "us"]).await;
    open_subject_request(&eu).await;
    wait_until(async || (us.get(&format!("{RECORDS}/l")).await.status == 200).then_some(())).await;
    network.partition(&[eu.node.local.id], &[us.node.local.id]);
    for (client, text) in [(&eu, "one"), (&us, "two")] {
        expect_ok(&client.send_json("PUT", RECORD, &[("if-match", "*")], json!({"fields": {"b": text}})).await);
    }
    assert_eq!(expect_ok(&eu.get(READERS).await)["unsearched"][0]["region"], "us");
    network.heal_all();
    wait_until(async || {
        send_ok(&us.as_user("bob"), "GET /v1/tenants/acme/conflicts", Null).await["conflicts"].get(0).map(drop)
    })
    .await;
    assert_eq!(reads_by(&eu, "bob").await, ["calls conflicts us 1"]);
}

#[tokio::test(start_paused = true)]
async fn subject_access_history_includes_playbacks_of_purged_recordings() {
    const BUCKET: &str = "/v1/tenants/acme/buckets/audio";
    let alice = Client::start("alice").await;
    open_subject_request(&alice).await;
    send_ok(&alice, "POST /v1/tenants/acme/buckets", json!({"name": "audio"})).await;
    for name in ["hers", "his"] {
        send_ok(&alice, &format!("POST {BUCKET}/recordings"), json!({"name": name, "content": "UklGRg=="})).await;
        assert_eq!(alice.as_user("bob").get(&format!("{BUCKET}/recording/content?name={name}")).await.status, 200);
    }
    let add = |name| alice.post("/v1/subject-requests/t-1", json!({"step": "add", "records": {"audio": [name]}}));
    assert_refused(&add("herz").await, 422, "no recording is named");
    expect_ok(&add("hers").await);
    assert_eq!(reads_by(&alice, "bob").await, ["audio listen eu 1"]);
    send_ok(&alice, &format!("DELETE {BUCKET}/recording?name=his"), Null).await;
    wait_until(async || {
        (reads_by(&alice, "bob").await == ["audio listen eu 1", "audio listen eu 1 purged"]).then_some(())
    })
    .await;
}
