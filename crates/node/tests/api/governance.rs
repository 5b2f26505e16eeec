//! Tests that the rules about recipients, categories, retention and legal holds also apply to table copies, recordings
//! and the audit log.

use crate::fixture::{Client, RECORD, RECORDS, wait_until};
use crate::globex::{assert_refused, expect_ok};
use crate::restrictions::{SECRET, copy_calls, open_subject_request, send_ok};
use crate::transfers::{deliveries, export, put_attested_entry, start_with_recipients};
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
    client.advance_wall_clock(days * DAY_MS).await;
    tokio::time::sleep(Duration::from_secs(660)).await;
}

async fn list_keys(client: &Client, table: &str) -> Vec<String> {
    let page = send_ok(&client.as_user("alice"), &format!("GET {TENANT}/tables/{table}/records"), Null).await;
    page["records"].as_array().unwrap().iter().map(|record| record["key"].as_str().unwrap().to_owned()).collect()
}

async fn write_call(client: &Client, key: &str, text: &str) {
    let put = json!({"op": "put", "table": "calls", "key": key, "fields": {"b": text}, "overwrite": true});
    send_ok(&client.as_user("alice"), &format!("POST {TENANT}/transactions"), json!({"operations": [put]})).await;
}

async fn audit_entries(client: &Client, query: &str) -> Vec<Value> {
    let list = send_ok(&client.as_user("otto"), &format!("GET /v1/audit/entries?limit=500&{query}"), Null).await;
    list["entries"].as_array().unwrap().clone()
}

/// Creates a bucket of a category, with the recording `call`.
async fn create_bucket_with_recording(alice: &Client, name: &str, category: &str) -> String {
    send_ok(alice, &format!("POST {TENANT}/buckets"), json!({"name": name})).await;
    put_attested_entry(alice, "acme", ("categories", name), &format!("*={category}")).await;
    send_ok(alice, &format!("POST {TENANT}/buckets/{name}/recordings"), json!({"name": "call", "content": "UklGRg=="}))
        .await;
    format!("{TENANT}/buckets/{name}/recording/content?name=call")
}

#[tokio::test(start_paused = true)]
async fn table_copy_keeps_retention_and_record_ages() {
    let alice = Client::start("alice").await;
    send_ok(
        &alice.as_user("carol"),
        "PATCH /v1/retention",
        json!({"tables": [{"tenant": "acme", "table": "calls", "seconds": 864_000}]}),
    )
    .await;
    for key in ["old", "renewed"] {
        write_call(&alice, key, "x").await;
    }
    wait_days(&alice, 8).await;
    write_call(&alice, "young", "x").await;
    copy_calls(&alice.as_user("alice")).await;
    let restore = |key: &str, days: u64| {
        let written_ms = alice.node.now_ms() - days * DAY_MS;
        json!({"op": "put", "table": "before", "key": key, "fields": {"b": "x"}, "written_ms": written_ms})
    };
    let patch = json!({"op": "patch", "table": "before", "key": "renewed", "set": {"b": "y"}});
    let operations = json!({"operations": [patch, restore("restored", 1), restore("restored-old", 9)]});
    assert_eq!(alice.as_user("bob").post(&format!("{TENANT}/transactions"), operations.clone()).await.status, 403);
    send_ok(&alice.as_user("alice"), &format!("POST {TENANT}/transactions"), operations).await;
    wait_days(&alice, 3).await;
    assert_eq!(list_keys(&alice, "before").await, ["renewed", "restored", "young"]);
}

#[tokio::test(start_paused = true)]
async fn legal_hold_retains_overwritten_and_deleted_versions() {
    let alice = Client::start("alice").await;
    let hold = async |reason: Value| {
        send_ok(
            &alice.as_user("carol"),
            "PATCH /v1/retention",
            json!({"holds": [{"tenant": "acme", "reason": reason}]}),
        )
        .await;
        tokio::time::sleep(Duration::from_secs(1)).await;
    };
    let versions = async || {
        let page = send_ok(&alice.as_user("alice"), &format!("GET {RECORD}/versions"), Null).await;
        Value::from_iter(
            page["versions"].as_array().unwrap().iter().map(|version| version["record"]["fields"]["b"].clone()),
        )
    };
    write_call(&alice, "k", "one").await;
    hold("file 7".into()).await;
    write_call(&alice, "k", "two").await;
    wait_days(&alice, 3).await;
    assert_eq!(versions().await, json!(["two", "one"]));
    hold(Null).await;
    write_call(&alice, "k", "three").await;
    hold("file 8".into()).await;
    assert_eq!(alice.as_user("alice").send("DELETE", RECORD, &[("if-match", "*")], "").await.status, 204);
    assert_eq!(versions().await.as_array().unwrap()[..2], [Null, "three".into()]);
    hold(Null).await;
    wait_days(&alice, 1).await;
    hold("file 9".into()).await;
    assert_eq!(versions().await, json!([]));
}

#[tokio::test(start_paused = true)]
async fn expired_values_are_removed_from_audit_entries() {
    let alice = Client::start("alice").await;
    assert_eq!(alice.node.control().audit_values_ms(model::TenantId::PLATFORM), 1_096 * DAY_MS);
    alice.add_user("otto", "acme", Grant::unrestricted(Role::Auditor)).await;
    write_call(&alice, "k", "early").await;
    expect_ok(&alice.get(RECORDS).await);
    wait_days(&alice, 8).await;
    write_call(&alice, "l", "late").await;
    for login in ["alice", "otto"] {
        put_attested_entry(&alice, "acme", ("application", login), "purpose=work").await;
    }
    put_attested_entry(
        &alice,
        "acme",
        ("agreement", "dpa"),
        "purposes=work categories=unclassified regions=eu audit_values=10d",
    )
    .await;
    wait_days(&alice, 3).await;
    let puts = audit_entries(&alice, "action=record.put").await;
    assert_eq!(Value::from_iter(puts.iter().map(|entry| entry["detail"]["new"]["b"].clone())), json!(["late", null]));
    assert_eq!(audit_entries(&alice, "action=record.query&actor=alice&key=k").await.len(), 1);
}

#[tokio::test(start_paused = true)]
async fn refused_read_is_audited_as_failure() {
    let alice = start_with_recipients().await;
    alice.add_user("otto", "acme", Grant::unrestricted(Role::Auditor)).await;
    let position = alice.get(&format!("{RECORDS}?prefix=none")).await.header("holdfast-session").to_owned();
    write_call(&alice, "k", "changed").await;
    put_attested_entry(&alice, "acme", ("application", "bob"), "purpose=work").await;
    let bob = alice.as_user("bob");
    let headers = [("holdfast-recipient", "printer"), ("holdfast-session", &*position)];
    for path in ["records/k", "records/k/versions", "records", "export", "changes"] {
        assert_refused(&bob.send("GET", &format!("{TENANT}/tables/calls/{path}"), &headers, "").await, 403, "payment");
    }
    let lookup =
        bob.send_json("POST", &format!("{TENANT}/tables/calls/lookup"), &headers[..1], json!({"keys": ["k"]})).await;
    assert_refused(&lookup, 403, "payment");
    let bob_entries = audit_entries(&alice, "actor=bob").await;
    let is_read =
        |entry: &&Value| ["record.view", "record.query"].iter().any(|action| entry["event"]["action"] == *action);
    let outcomes =
        Vec::from_iter(bob_entries.iter().filter(is_read).map(|entry| entry["event"]["outcome"] == "success"));
    assert_eq!(outcomes, [false; 6]);
}

#[tokio::test(start_paused = true)]
async fn reads_on_behalf_of_third_party_are_recorded_as_disclosures() {
    let alice = start_with_recipients().await;
    let letters = create_bucket_with_recording(&alice, "letters", "contact").await;
    let cards = create_bucket_with_recording(&alice, "cards", "payment").await;
    put_attested_entry(&alice, "acme", ("application", "bob"), "purpose=work recipient=printer").await;
    let bob = alice.as_user("bob");
    assert_eq!(bob.get(&letters).await.status, 200);
    for path in [&cards, RECORD] {
        assert_refused(&bob.get(path).await, 403, "not registered for the category 'payment'");
    }
    assert_refused(&export(&bob, RECORD, "bank").await, 403, "reads for no other");
    assert_eq!(deliveries(&alice, "").await, ["acme export printer 1 0 3"]);
    put_attested_entry(&alice, "platform", ("recipient", "printer"), "country=DE nda=n categories=contact").await;
    for path in [letters, format!("{TENANT}/buckets/letters/recordings")] {
        assert_refused(&bob.get(&path).await, 403, "has no purpose");
    }
}

#[tokio::test(start_paused = true)]
async fn copied_recording_keeps_its_data_category_and_age() {
    let alice = start_with_recipients().await;
    let letters = create_bucket_with_recording(&alice, "letters", "contact").await;
    create_bucket_with_recording(&alice, "cards", "payment").await;
    let terms = "purposes=work,support categories=contact,payment limits=support:contact regions=eu";
    put_attested_entry(&alice, "acme", ("agreement", "dpa"), terms).await;
    put_attested_entry(&alice, "acme", ("application", "bob"), "purpose=support").await;
    wait_days(&alice, 8).await;
    let recordings = &alice.topics.recordings;
    let requester = alice.as_user("alice").principal().await;
    let from = recordings.authorize_bucket(&requester, Action::RecordRead, "cards").await.unwrap();
    let to = recordings.authorize_bucket(&requester, Action::RecordWrite, "letters").await.unwrap();
    let source = recordings.find_version(&requester, &from, "call", None).await.unwrap();
    let mut writer = recordings.open_writer(&to, Some(4)).await.unwrap().with_source(&from, &source);
    writer.write(b"RIFF").await.unwrap();
    let new_object = NewObject { name: "call-copy".into(), ..NewObject::default() };
    recordings.put_object(&requester, &to, new_object, &Precondition::Unconditional, writer).await.unwrap();

    let copy = format!("{letters}-copy");
    assert_eq!(
        [alice.as_user("bob").get(&letters).await.status, alice.as_user("alice").get(&copy).await.status],
        [200; 2]
    );
    assert_refused(&alice.as_user("bob").get(&copy).await, 403, "contact, payment");
    send_ok(
        &alice.as_user("carol"),
        "PATCH /v1/retention",
        json!({"tables": [{"tenant": "acme", "table": "letters", "seconds": 604_800}]}),
    )
    .await;
    tokio::time::sleep(Duration::from_secs(3_700)).await;
    wait_until(async || (alice.as_user("alice").get(&copy).await.status == 404).then_some(())).await;
}

#[tokio::test(start_paused = true)]
async fn record_of_processing_shows_retention_of_every_storage_location() {
    let alice = start_with_recipients().await;
    let record = alice.topics.processing.processing_record(None, 0..u64::MAX).unwrap();
    let retentions = record.tenants[0]
        .activities
        .iter()
        .filter_map(|activity| Some((activity.operation.strip_prefix("keep:")?, activity)));
    let retentions: BTreeMap<_, _> =
        retentions.map(|(location, activity)| (location, (&*activity.retention, activity.differences.len()))).collect();
    assert_eq!(retentions.len(), Place::ALL.len() - 3);
    assert_eq!(
        [retentions["conflicts"], retentions["change log"], retentions[Place::AuditValues.name()]],
        [("90d 0h", 1), ("7d 0h", 0), ("1096d 0h", 0)]
    );
}

#[tokio::test(start_paused = true)]
async fn erasure_propagates_from_table_to_its_copies_but_not_back() {
    let alice = Client::start("alice").await;
    for key in ["k", "l", "m"] {
        write_call(&alice, key, "x").await;
    }
    copy_calls(&alice).await;
    for (table, key) in [("calls", "k"), ("before", "l")] {
        send_ok(&alice, &format!("POST {TENANT}/erasures"), json!({"records": {table: [key]}})).await;
    }
    assert_eq!(
        (list_keys(&alice, "calls").await.concat(), list_keys(&alice, "before").await.concat()),
        ("lm".into(), "m".into())
    );
    let list = send_ok(&alice, "GET /v1/erasures", Null).await;
    assert_eq!(
        [&list["erasures"][0], &list["erasures"][1]].map(|erasure| erasure["tables"][0]["copies"].clone()),
        [json!(["calls"]), json!([])]
    );
    assert_eq!(list["places"].as_array().unwrap().len(), Place::ALL.len());
    send_ok(&alice, &format!("POST {TENANT}/erasures"), json!({"records": {"calls": ["l"]}})).await;
    send_ok(&alice, &format!("PATCH {TENANT}/tables/calls"), json!({"swap_with": "before"})).await;
    send_ok(&alice, &format!("POST {TENANT}/erasures"), json!({"records": {"calls": ["m"]}})).await;
    assert_eq!([list_keys(&alice, "calls").await.len(), list_keys(&alice, "before").await.len()], [0, 0]);
}

#[tokio::test(start_paused = true)]
async fn erased_record_cannot_be_recreated_until_all_regions_have_erased_it() {
    let network = transport::MemoryNetwork::new(7);
    let [eu, us, ap] = Client::start_regions(&network, ["eu", "us", "ap"]).await;
    write_call(&eu, "k", "old").await;
    network.partition(&[eu.node.local.id, us.node.local.id], &[ap.node.local.id]);
    let erase = || eu.post("/v1/tenants/acme/erasures", json!({"records": {"calls": ["k"]}}));
    let accepted_erasure = wait_until(async || Some(erase().await).filter(|response| response.status == 202)).await;
    assert_eq!(accepted_erasure.json()["pending_regions"], json!(["ap"]));
    let create = || eu.send_json("PUT", RECORD, &[("if-none-match", "*")], json!({"fields": {"b": "new"}}));
    assert_refused(&create().await, 503, "ap has yet to do so");
    write_call(&eu, "l", "another key").await;
    write_call(&ap, "k", "unaware").await;
    network.heal_all();
    wait_until(async || (create().await.status == 201).then_some(())).await;
    tokio::time::sleep(Duration::from_secs(10)).await;
    for region in [eu, us, ap] {
        assert_eq!(expect_ok(&region.get(RECORD).await)["fields"]["b"], "new");
    }
}

#[tokio::test(start_paused = true)]
async fn data_category_change_propagates_to_table_copies_but_not_back() {
    let alice = start_with_recipients().await;
    copy_calls(&alice).await;
    let categories = |name: &str| {
        let control = alice.node.control();
        let tenant = control.tenant("acme").unwrap().id;
        let table = control.all_tables(tenant).find(|table| table.name == name).unwrap();
        ["a", "b"].map(|field| control.category(tenant, table.id, table.field(field).unwrap().id).to_owned())
    };
    put_attested_entry(&alice, "acme", ("categories", "calls"), "a=payment b=payment").await;
    assert_eq!(categories("before"), ["payment", "payment"]);
    put_attested_entry(&alice, "acme", ("categories", "before"), "a=contact b=payment").await;
    assert_eq!(categories("calls"), ["payment", "payment"]);
    send_ok(&alice, &format!("DELETE {TENANT}/tables/before"), Null).await;
    put_attested_entry(&alice, "acme", ("categories", "calls"), "*=health").await;
    assert_eq!(categories("before"), ["contact", "health"]);
}

#[tokio::test(start_paused = true)]
async fn reclassifying_field_also_applies_to_renamed_field_in_table_copy() {
    let alice = start_with_recipients().await;
    copy_calls(&alice).await;
    send_ok(&alice, &format!("PATCH {TENANT}/tables/before"), json!({"rename_fields": {"b": "remark"}})).await;
    put_attested_entry(&alice, "acme", ("categories", "calls"), "a=payment b=health").await;
    let control = alice.node.control();
    let tenant = control.tenant("acme").unwrap();
    let copy = tenant.table("before").unwrap();
    assert_eq!(control.category(tenant.id, copy.id, copy.field("remark").unwrap().id), "health");
}

#[tokio::test(start_paused = true)]
async fn export_to_recipient_is_recorded_before_response_is_sent() {
    let alice = start_with_recipients().await;
    expect_ok(&export(&alice, RECORD, "bank").await);
    let stored = alice.node.json_records::<Value>(machine::control::platform::DELIVERIES, "").unwrap();
    assert_eq!(stored[0].2[1]["records"], 1);
}

#[tokio::test(start_paused = true)]
async fn idempotent_replay_applies_current_read_rights() {
    let alice = Client::start("alice").await;
    open_subject_request(&alice).await;
    let headers = [("idempotency-key", "once"), ("if-match", "*"), ("prefer", "return=representation")];
    let retry = async || alice.send_json("PATCH", RECORD, &headers, json!({"set": {"a": 1}})).await.text();
    let step = async |step: &str| send_ok(&alice, "POST /v1/subject-requests/t-1", json!({"step": step})).await;
    for _ in 0..2 {
        assert!(retry().await.contains(SECRET));
    }
    step("restrict").await;
    assert!(!retry().await.contains(SECRET));
    step("lift").await;
    assert!(retry().await.contains(SECRET));
    put_attested_entry(&alice, "acme", ("categories", "calls"), "a=contact b=payment").await;
    put_attested_entry(&alice, "acme", ("application", "alice"), "purpose=work").await;
    put_attested_entry(
        &alice,
        "acme",
        ("agreement", "dpa"),
        "purposes=work categories=contact,payment limits=work:contact regions=eu",
    )
    .await;
    assert!(!retry().await.contains(SECRET));
}

#[tokio::test(start_paused = true)]
async fn legal_hold_retains_conflicts_and_audit_entries() {
    let network = transport::MemoryNetwork::new(7);
    let [eu, us] = Client::start_regions(&network, ["eu", "us"]).await;
    eu.add_user("otto", "acme", Grant::unrestricted(Role::Auditor)).await;
    network.partition(&[eu.node.local.id], &[us.node.local.id]);
    write_call(&eu, "k", "here").await;
    write_call(&us, "k", "there").await;
    network.heal_all();
    let has_conflicts = async || send_ok(&eu, &format!("GET {TENANT}/conflicts"), Null).await["conflicts"] != json!([]);
    wait_until(async || has_conflicts().await.then_some(())).await;
    // Entries are purged in whole tiles.
    for number in 0..300 {
        write_call(&eu, &format!("k{number}"), "x").await;
    }
    let has_entry = async || !audit_entries(&eu, "action=record.put&key=k").await.is_empty();
    for (reason, is_retained) in [(json!("file 7"), true), (Null, false)] {
        let change = json!({"logs": {"conflicts": 1, "audit-log": 1}, "holds": [{"tenant": "acme", "reason": reason}]});
        send_ok(&eu.as_user("carol"), "PATCH /v1/retention", change).await;
        tokio::time::sleep(Duration::from_secs(60)).await;
        assert_eq!([has_conflicts().await, has_entry().await], [is_retained; 2]);
    }
}

#[tokio::test(start_paused = true)]
async fn event_retention_follows_processing_agreement_and_legal_hold() {
    let alice = start_with_recipients().await;
    let archive = alice.topics.search.archive_worker().unwrap();
    let letters = DeadLetterAudit(Arc::clone(&alice.node));
    assert_eq!(letters.cutoff_ms("acme"), 0);
    put_attested_entry(&alice, "platform", ("safeguard", "retention"), "").await;
    put_attested_entry(
        &alice,
        "acme",
        ("agreement", "dpa"),
        "purposes=work categories=contact regions=eu event_retention=5d",
    )
    .await;
    assert_eq!(archive.policy(&alice.node).unwrap().days_by_tenant["acme"], 5);
    assert_eq!((alice.node.now_ms() - letters.cutoff_ms("acme")) / DAY_MS, 5);
    send_ok(&alice.as_user("carol"), "PATCH /v1/retention", json!({"holds": [{"tenant": "acme", "reason": "file 7"}]}))
        .await;
    assert_eq!(&*archive.policy(&alice.node).unwrap().holds[0].tenant, "acme");
    assert_eq!(letters.cutoff_ms("acme"), 0);
}

#[tokio::test(start_paused = true)]
async fn data_subject_search_includes_events_and_alerts_under_legal_hold() {
    let alice = Client::start("alice").await;
    send_ok(&alice.as_user("carol"), "PATCH /v1/retention", json!({"holds": [{"tenant": "acme", "reason": "file 7"}]}))
        .await;
    crate::incidents::raise_alert_in(&alice.as_user("carol"), "acme", 1, detection::Severity::High).await;
    wait_days(&alice, 10).await;
    write_call(&alice, "user1", "x").await;
    let sue = alice.add_user("sue", "acme", Grant::unrestricted(Role::Soc)).await;
    let alice = alice.as_user("alice");
    let events = "{\"user\":\"user1\"}\n{\"user\":\"user2\"}";
    expect_ok(&sue.send("POST", "/v1/events", &[("content-type", "application/x-ndjson")], events).await);
    send_ok(&alice, "POST /v1/subject-requests", json!({"id": "t-1", "right": "access"})).await;
    let result = send_ok(&alice, "POST /v1/subject-requests/t-1", json!({"step": "find", "values": ["user1"]})).await;
    let remains = result["search"]["remains"].as_array().unwrap().iter().filter(|entry| entry["count"] == 1);
    let mut kinds = Vec::from_iter(remains.filter_map(|entry| entry["what"].as_str()?.split(' ').next()));
    kinds.sort_unstable();
    assert_eq!(kinds, ["alerts", "audit", "events", "incidents"], "{result}");
}
