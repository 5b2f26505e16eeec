//! Tests that the rules about recipients, categories, retention and legal holds also apply to table copies, recordings
//! and the audit log.

use crate::fixture::{Client, RECORD, RECORDS, until};
use crate::globex::{accepted, assert_refused};
use crate::restrictions::{SECRET, copy_calls, ok, open_request};
use crate::transfers::{deliveries, export, instructed, put};
use identity::{Action, Grant, Role};
use machine::inventory::Place;
use model::duration::DAY_MS;
use pipeline::runtime::DeadLetterHooks;
use recordings::objects::{NewObject, Precondition};
use serde_json::Value::Null;
use serde_json::{Value, json};
use siem::ingest::topology::DeadLetterAudit;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

const TENANT: &str = "/v1/tenants/acme";

/// Lets days pass, and waits for a round of purging.
async fn wait_days(client: &Client, days: u64) {
    client.skip(days * DAY_MS).await;
    tokio::time::sleep(Duration::from_secs(660)).await;
}

async fn keys(client: &Client, table: &str) -> Vec<String> {
    let page = ok(&client.of("alice"), &format!("GET {TENANT}/tables/{table}/records"), Null).await;
    page["records"].as_array().unwrap().iter().map(|one| one["key"].as_str().unwrap().to_owned()).collect()
}

async fn write(client: &Client, key: &str, text: &str) {
    let put = json!({"op": "put", "table": "calls", "key": key, "fields": {"b": text}, "overwrite": true});
    ok(&client.of("alice"), &format!("POST {TENANT}/transactions"), json!({"operations": [put]})).await;
}

async fn entries(client: &Client, query: &str) -> Vec<Value> {
    let list = ok(&client.of("otto"), &format!("GET /v1/audit/entries?limit=500&{query}"), Null).await;
    list["entries"].as_array().unwrap().clone()
}

/// Creates a bucket of a category, with the recording `call`.
async fn bucket(alice: &Client, name: &str, category: &str) -> String {
    ok(alice, &format!("POST {TENANT}/buckets"), json!({"name": name})).await;
    put(alice, "acme", ("categories", name), &format!("*={category}")).await;
    ok(alice, &format!("POST {TENANT}/buckets/{name}/recordings"), json!({"name": "call", "content": "UklGRg=="}))
        .await;
    format!("{TENANT}/buckets/{name}/recording/content?name=call")
}

#[tokio::test(start_paused = true)]
async fn a_copy_keeps_the_period_of_its_table_and_the_age_of_each_record() {
    let alice = Client::start("alice").await;
    ok(
        &alice.of("carol"),
        "PATCH /v1/retention",
        json!({"tables": [{"tenant": "acme", "table": "calls", "seconds": 864_000}]}),
    )
    .await;
    for key in ["old", "renewed"] {
        write(&alice, key, "x").await;
    }
    wait_days(&alice, 8).await;
    write(&alice, "young", "x").await;
    copy_calls(&alice.of("alice")).await;
    let restore = |key: &str, days: u64| {
        let written_ms = alice.node.now_ms() - days * DAY_MS;
        json!({"op": "put", "table": "before", "key": key, "fields": {"b": "x"}, "written_ms": written_ms})
    };
    let patch = json!({"op": "patch", "table": "before", "key": "renewed", "set": {"b": "y"}});
    let operations = json!({"operations": [patch, restore("restored", 1), restore("restored-old", 9)]});
    assert_eq!(alice.of("bob").post(&format!("{TENANT}/transactions"), operations.clone()).await.status, 403);
    ok(&alice.of("alice"), &format!("POST {TENANT}/transactions"), operations).await;
    wait_days(&alice, 3).await;
    assert_eq!(keys(&alice, "before").await, ["renewed", "restored", "young"]);
}

#[tokio::test(start_paused = true)]
async fn a_legal_hold_keeps_what_is_overwritten_or_deleted_under_it() {
    let alice = Client::start("alice").await;
    let hold = async |reason: Value| {
        ok(&alice.of("carol"), "PATCH /v1/retention", json!({"holds": [{"tenant": "acme", "reason": reason}]})).await;
        tokio::time::sleep(Duration::from_secs(1)).await;
    };
    let versions = async || {
        let page = ok(&alice.of("alice"), &format!("GET {RECORD}/versions"), Null).await;
        Value::from_iter(page["versions"].as_array().unwrap().iter().map(|one| one["record"]["fields"]["b"].clone()))
    };
    write(&alice, "k", "one").await;
    hold("file 7".into()).await;
    write(&alice, "k", "two").await;
    wait_days(&alice, 3).await;
    assert_eq!(versions().await, json!(["two", "one"]));
    hold(Null).await;
    write(&alice, "k", "three").await;
    hold("file 8".into()).await;
    assert_eq!(alice.of("alice").send("DELETE", RECORD, &[("if-match", "*")], "").await.status, 204);
    assert_eq!(versions().await.as_array().unwrap()[..2], [Null, "three".into()]);
    hold(Null).await;
    wait_days(&alice, 1).await;
    hold("file 9".into()).await;
    assert_eq!(versions().await, json!([]));
}

#[tokio::test(start_paused = true)]
async fn an_agreement_ends_the_values_in_the_audit_log_and_not_its_entries() {
    let alice = Client::start("alice").await;
    assert_eq!(alice.node.control().audit_values_ms(model::TenantId::PLATFORM), 1_096 * DAY_MS);
    alice.add_user("otto", "acme", Grant::unrestricted(Role::Auditor)).await;
    write(&alice, "k", "early").await;
    accepted(&alice.get(RECORDS).await);
    wait_days(&alice, 8).await;
    write(&alice, "l", "late").await;
    for login in ["alice", "otto"] {
        put(&alice, "acme", ("application", login), "purpose=work").await;
    }
    put(&alice, "acme", ("agreement", "dpa"), "purposes=work categories=unclassified regions=eu audit_values=10d")
        .await;
    wait_days(&alice, 3).await;
    let puts = entries(&alice, "action=record.put").await;
    assert_eq!(Value::from_iter(puts.iter().map(|one| one["detail"]["new"]["b"].clone())), json!(["late", null]));
    assert_eq!(entries(&alice, "action=record.query&actor=alice&key=k").await.len(), 1);
}

#[tokio::test(start_paused = true)]
async fn a_refused_read_is_logged_as_refused() {
    let alice = instructed().await;
    alice.add_user("otto", "acme", Grant::unrestricted(Role::Auditor)).await;
    let position = alice.get(&format!("{RECORDS}?prefix=none")).await.header("holdfast-session").to_owned();
    write(&alice, "k", "changed").await;
    put(&alice, "acme", ("application", "bob"), "purpose=work").await;
    let bob = alice.of("bob");
    let headers = [("holdfast-recipient", "printer"), ("holdfast-session", &*position)];
    for path in ["records/k", "records/k/versions", "records", "export", "changes"] {
        assert_refused(&bob.send("GET", &format!("{TENANT}/tables/calls/{path}"), &headers, "").await, 403, "payment");
    }
    let lookup =
        bob.json("POST", &format!("{TENANT}/tables/calls/lookup"), &headers[..1], json!({"keys": ["k"]})).await;
    assert_refused(&lookup, 403, "payment");
    let all = entries(&alice, "actor=bob").await;
    let is_read = |one: &&Value| ["record.view", "record.query"].iter().any(|action| one["event"]["action"] == *action);
    let outcomes = Vec::from_iter(all.iter().filter(is_read).map(|one| one["event"]["outcome"] == "success"));
    assert_eq!(outcomes, [false; 6]);
}

#[tokio::test(start_paused = true)]
async fn the_account_of_a_recipient_gets_records_and_recordings_only_as_deliveries() {
    let alice = instructed().await;
    let letters = bucket(&alice, "letters", "contact").await;
    let cards = bucket(&alice, "cards", "payment").await;
    put(&alice, "acme", ("application", "bob"), "purpose=work recipient=printer").await;
    let bob = alice.of("bob");
    assert_eq!(bob.get(&letters).await.status, 200);
    for path in [&cards, RECORD] {
        assert_refused(&bob.get(path).await, 403, "not registered for the category 'payment'");
    }
    assert_refused(&export(&bob, RECORD, "bank").await, 403, "reads for no other");
    assert_eq!(deliveries(&alice, "").await, ["acme export printer 1 0 3"]);
    put(&alice, "platform", ("recipient", "printer"), "country=DE nda=n categories=contact").await;
    for path in [letters, format!("{TENANT}/buckets/letters/recordings")] {
        assert_refused(&bob.get(&path).await, 403, "has no purpose");
    }
}

#[tokio::test(start_paused = true)]
async fn the_copy_of_a_recording_has_the_category_and_the_age_of_its_source() {
    let alice = instructed().await;
    let letters = bucket(&alice, "letters", "contact").await;
    bucket(&alice, "cards", "payment").await;
    let terms = "purposes=work,support categories=contact,payment limits=support:contact regions=eu";
    put(&alice, "acme", ("agreement", "dpa"), terms).await;
    put(&alice, "acme", ("application", "bob"), "purpose=support").await;
    wait_days(&alice, 8).await;
    let topic = &alice.topics.recordings;
    let who = alice.of("alice").who().await;
    let from = topic.authorize_bucket(&who, Action::RecordRead, "cards").await.unwrap();
    let to = topic.authorize_bucket(&who, Action::RecordWrite, "letters").await.unwrap();
    let source = topic.find_version(&who, &from, "call", None).await.unwrap();
    let mut incoming = topic.open_writer(&to, Some(4)).await.unwrap().with_source(&from, &source);
    incoming.write(b"RIFF").await.unwrap();
    let new = NewObject { name: "call-copy".into(), ..NewObject::default() };
    topic.put_object(&who, &to, new, &Precondition::Unconditional, incoming).await.unwrap();

    let copy = format!("{letters}-copy");
    assert_eq!([alice.of("bob").get(&letters).await.status, alice.of("alice").get(&copy).await.status], [200; 2]);
    assert_refused(&alice.of("bob").get(&copy).await, 403, "contact, payment");
    ok(
        &alice.of("carol"),
        "PATCH /v1/retention",
        json!({"tables": [{"tenant": "acme", "table": "letters", "seconds": 604_800}]}),
    )
    .await;
    tokio::time::sleep(Duration::from_secs(3_700)).await;
    until(async || (alice.of("alice").get(&copy).await.status == 404).then_some(())).await;
}

#[tokio::test(start_paused = true)]
async fn the_record_of_processing_has_the_period_of_every_place() {
    let alice = instructed().await;
    let record = alice.topics.processing.processing_record(None, 0..u64::MAX).unwrap();
    let kept = record.tenants[0].activities.iter().filter_map(|one| Some((one.operation.strip_prefix("keep:")?, one)));
    let kept: BTreeMap<_, _> = kept.map(|(place, one)| (place, (&*one.retention, one.differences.len()))).collect();
    assert_eq!(kept.len(), Place::ALL.len() - 3);
    assert_eq!(
        [kept["conflicts"], kept["change log"], kept[Place::AuditValues.name()]],
        [("90d 0h", 1), ("7d 0h", 0), ("1096d 0h", 0)]
    );
}

#[tokio::test(start_paused = true)]
async fn an_erasure_by_keys_reaches_the_copies_of_a_table_and_not_its_source() {
    let alice = Client::start("alice").await;
    for key in ["k", "l", "m"] {
        write(&alice, key, "x").await;
    }
    copy_calls(&alice).await;
    for (table, key) in [("calls", "k"), ("before", "l")] {
        ok(&alice, &format!("POST {TENANT}/erasures"), json!({"records": {table: [key]}})).await;
    }
    assert_eq!(
        (keys(&alice, "calls").await.concat(), keys(&alice, "before").await.concat()),
        ("lm".into(), "m".into())
    );
    let list = ok(&alice, "GET /v1/erasures", Null).await;
    assert_eq!(
        [&list["erasures"][0], &list["erasures"][1]].map(|one| one["tables"][0]["copies"].clone()),
        [json!(["calls"]), json!([])]
    );
    assert_eq!(list["places"].as_array().unwrap().len(), Place::ALL.len());
    ok(&alice, &format!("POST {TENANT}/erasures"), json!({"records": {"calls": ["l"]}})).await;
    ok(&alice, &format!("PATCH {TENANT}/tables/calls"), json!({"swap_with": "before"})).await;
    ok(&alice, &format!("POST {TENANT}/erasures"), json!({"records": {"calls": ["m"]}})).await;
    assert_eq!([keys(&alice, "calls").await.len(), keys(&alice, "before").await.len()], [0, 0]);
}

#[tokio::test(start_paused = true)]
async fn an_erased_key_is_refused_until_all_regions_have_erased_it() {
    let network = transport::MemoryNetwork::new(7);
    let [eu, us, ap] = Client::start_regions(&network, ["eu", "us", "ap"]).await;
    write(&eu, "k", "old").await;
    network.partition(&[eu.node.local.id, us.node.local.id], &[ap.node.local.id]);
    let erase = || eu.post("/v1/tenants/acme/erasures", json!({"records": {"calls": ["k"]}}));
    let begun = until(async || Some(erase().await).filter(|answer| answer.status == 202)).await;
    assert_eq!(begun.json()["pending_regions"], json!(["ap"]));
    let create = || eu.json("PUT", RECORD, &[("if-none-match", "*")], json!({"fields": {"b": "new"}}));
    assert_refused(&create().await, 503, "ap has yet to do so");
    write(&eu, "l", "another key").await;
    write(&ap, "k", "unaware").await;
    network.heal_all();
    until(async || (create().await.status == 201).then_some(())).await;
    tokio::time::sleep(Duration::from_secs(10)).await;
    for region in [eu, us, ap] {
        assert_eq!(accepted(&region.get(RECORD).await)["fields"]["b"], "new");
    }
}

#[tokio::test(start_paused = true)]
async fn a_corrected_category_reaches_the_copies_of_a_table_and_not_its_source() {
    let alice = instructed().await;
    copy_calls(&alice).await;
    let categories = |name: &str| {
        let control = alice.node.control();
        let tenant = control.tenant("acme").unwrap().id;
        let table = control.all_tables(tenant).find(|table| table.name == name).unwrap();
        ["a", "b"].map(|field| control.category(tenant, table.id, table.field(field).unwrap().id).to_owned())
    };
    put(&alice, "acme", ("categories", "calls"), "a=payment b=payment").await;
    assert_eq!(categories("before"), ["payment", "payment"]);
    put(&alice, "acme", ("categories", "before"), "a=contact b=payment").await;
    assert_eq!(categories("calls"), ["payment", "payment"]);
    ok(&alice, &format!("DELETE {TENANT}/tables/before"), Null).await;
    put(&alice, "acme", ("categories", "calls"), "*=health").await;
    assert_eq!(categories("before"), ["contact", "health"]);
}

#[tokio::test(start_paused = true)]
async fn a_corrected_category_reaches_a_field_that_the_copy_has_renamed() {
    let alice = instructed().await;
    copy_calls(&alice).await;
    ok(&alice, &format!("PATCH {TENANT}/tables/before"), json!({"rename_fields": {"b": "remark"}})).await;
    put(&alice, "acme", ("categories", "calls"), "a=payment b=health").await;
    let control = alice.node.control();
    let tenant = control.tenant("acme").unwrap();
    let copy = tenant.table("before").unwrap();
    assert_eq!(control.category(tenant.id, copy.id, copy.field("remark").unwrap().id), "health");
}

#[tokio::test(start_paused = true)]
async fn an_export_is_stored_before_its_response() {
    let alice = instructed().await;
    accepted(&export(&alice, RECORD, "bank").await);
    let stored = alice.node.json_records::<Value>(machine::control::platform::DELIVERIES, "").unwrap();
    assert_eq!(stored[0].2[1]["records"], 1);
}

#[tokio::test(start_paused = true)]
async fn a_retry_shows_only_what_a_read_would() {
    let alice = Client::start("alice").await;
    open_request(&alice).await;
    let headers = [("idempotency-key", "once"), ("if-match", "*"), ("prefer", "return=representation")];
    let retry = async || alice.json("PATCH", RECORD, &headers, json!({"set": {"a": 1}})).await.text();
    let step = async |step: &str| ok(&alice, "POST /v1/subject-requests/t-1", json!({"step": step})).await;
    for _ in 0..2 {
        assert!(retry().await.contains(SECRET));
    }
    step("restrict").await;
    assert!(!retry().await.contains(SECRET));
    step("lift").await;
    assert!(retry().await.contains(SECRET));
    put(&alice, "acme", ("categories", "calls"), "a=contact b=payment").await;
    put(&alice, "acme", ("application", "alice"), "purpose=work").await;
    put(
        &alice,
        "acme",
        ("agreement", "dpa"),
        "purposes=work categories=contact,payment limits=work:contact regions=eu",
    )
    .await;
    assert!(!retry().await.contains(SECRET));
}

#[tokio::test(start_paused = true)]
async fn a_legal_hold_keeps_conflicts_and_audit_entries_beyond_their_periods() {
    let network = transport::MemoryNetwork::new(7);
    let [eu, us] = Client::start_regions(&network, ["eu", "us"]).await;
    eu.add_user("otto", "acme", Grant::unrestricted(Role::Auditor)).await;
    network.partition(&[eu.node.local.id], &[us.node.local.id]);
    write(&eu, "k", "here").await;
    write(&us, "k", "there").await;
    network.heal_all();
    let conflicts = async || ok(&eu, &format!("GET {TENANT}/conflicts"), Null).await["conflicts"] != json!([]);
    until(async || conflicts().await.then_some(())).await;
    // Entries are purged in whole tiles.
    for number in 0..300 {
        write(&eu, &format!("k{number}"), "x").await;
    }
    let has_entry = async || !entries(&eu, "action=record.put&key=k").await.is_empty();
    for (reason, is_kept) in [(json!("file 7"), true), (Null, false)] {
        let change = json!({"logs": {"conflicts": 1, "audit-log": 1}, "holds": [{"tenant": "acme", "reason": reason}]});
        ok(&eu.of("carol"), "PATCH /v1/retention", change).await;
        tokio::time::sleep(Duration::from_secs(60)).await;
        assert_eq!([conflicts().await, has_entry().await], [is_kept; 2]);
    }
}

#[tokio::test(start_paused = true)]
async fn the_agreement_and_a_legal_hold_reach_the_archive_and_dead_letters() {
    let alice = instructed().await;
    let archive = alice.topics.search.archive_worker().unwrap();
    let letters = DeadLetterAudit(Arc::clone(&alice.node));
    assert_eq!(letters.cutoff_ms("acme"), 0);
    put(&alice, "platform", ("safeguard", "retention"), "").await;
    put(&alice, "acme", ("agreement", "dpa"), "purposes=work categories=contact regions=eu event_retention=5d").await;
    assert_eq!(archive.policy(&alice.node).unwrap().days_by_tenant["acme"], 5);
    assert_eq!((alice.node.now_ms() - letters.cutoff_ms("acme")) / DAY_MS, 5);
    ok(&alice.of("carol"), "PATCH /v1/retention", json!({"holds": [{"tenant": "acme", "reason": "file 7"}]})).await;
    assert_eq!(&*archive.policy(&alice.node).unwrap().holds[0].tenant, "acme");
    assert_eq!(letters.cutoff_ms("acme"), 0);
}

#[tokio::test(start_paused = true)]
async fn a_search_counts_events_keys_and_alerts_that_a_hold_keeps() {
    let alice = Client::start("alice").await;
    ok(&alice.of("carol"), "PATCH /v1/retention", json!({"holds": [{"tenant": "acme", "reason": "file 7"}]})).await;
    crate::incidents::raise_in(&alice.of("carol"), "acme", 1, detection::Severity::High).await;
    wait_days(&alice, 10).await;
    write(&alice, "user1", "x").await;
    let sue = alice.add_user("sue", "acme", Grant::unrestricted(Role::Soc)).await;
    let alice = alice.of("alice");
    let events = "{\"user\":\"user1\"}\n{\"user\":\"user2\"}";
    accepted(&sue.send("POST", "/v1/events", &[("content-type", "application/x-ndjson")], events).await);
    ok(&alice, "POST /v1/subject-requests", json!({"id": "t-1", "right": "access"})).await;
    let found = ok(&alice, "POST /v1/subject-requests/t-1", json!({"step": "find", "values": ["user1"]})).await;
    let counted = found["search"]["remains"].as_array().unwrap().iter().filter(|one| one["count"] == 1);
    let mut kinds = Vec::from_iter(counted.filter_map(|one| one["what"].as_str()?.split(' ').next()));
    kinds.sort_unstable();
    assert_eq!(kinds, ["alerts", "audit", "events", "incidents"], "{found}");
}
