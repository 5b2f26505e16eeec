//! Tests that an empty list is never misleading: a filter that cannot match is refused, or explained in a note.

use crate::fixture::Client;
use crate::globex::{assert_refused, expect_ok};
use identity::{Grant, Role};
use serde_json::json;

#[tokio::test(start_paused = true)]
async fn audit_log_can_be_filtered_by_recording_name() {
    let alice = Client::start("alice").await;
    let carol = alice.as_user("carol");
    let bucket = "/v1/tenants/acme/buckets/sound";
    expect_ok(&alice.post("/v1/tenants/acme/buckets", json!({"name": "sound"})).await);
    for name in ["calls/1.wav", "calls/2.wav"] {
        expect_ok(&alice.post(&format!("{bucket}/recordings"), json!({"name": name, "content": "UklG"})).await);
        expect_ok(&alice.get(&format!("{bucket}/recording/content?name={name}")).await);
    }
    let query = "/v1/audit/entries?table=acme/sound&key=calls/1.wav";
    let page = expect_ok(&alice.add_user("aud", "platform", Grant::unrestricted(Role::Auditor)).await.get(query).await);
    let actions = Vec::from_iter(page["entries"].as_array().unwrap().iter().map(|entry| &entry["event"]["action"]));
    assert_eq!(actions, ["recording.listen", "recording.put"]);

    // An auditor who also runs the platform sees no values of a tenant, and so no names.
    assert_refused(&carol.get(query).await, 422, "give the id of a version");
    let without_table = expect_ok(&carol.get("/v1/audit/entries?key=calls/1.wav").await);
    assert!(without_table["note"].as_str().unwrap().contains("give the id of a version"), "{without_table}");
    let id = page["entries"][0]["event"]["resource"].as_str().unwrap().rsplit('/').next().unwrap();
    let by_id = expect_ok(&carol.get(&format!("/v1/audit/entries?table=sound&action=recording.listen&key={id}")).await);
    assert_eq!(by_id["entries"].as_array().unwrap().len(), 1);
}

#[tokio::test(start_paused = true)]
async fn list_filter_that_cannot_match_is_refused_or_explained() {
    let carol = Client::start("carol").await;
    for (query, advice) in [
        ("audit/entries?action=record.read", "record.view"),
        ("audit/entries?action=listen", "one of recording.listen"),
        ("audit/entries?tenant=Acme", "lower-case"),
        ("audit/entries?table=Calls", "lower-case"),
        ("audit/entries?tenant=bolt&table=acme/calls", "another tenant"),
        ("audit/entries?key=", "1 to 512 bytes"),
        ("audit/entries?log=eu", "no such log"),
        ("audit/entries?to_ms=1797552000", "seconds"),
        ("alerts?from_ms=1797552000000000", "microseconds"),
        ("alerts?tenant=*", "leave the parameter out for all"),
        ("incidents?tenant=acme,bolt", "one whole name"),
        ("tickets?incident=9c41e07b", "the whole id"),
    ] {
        assert_refused(&carol.get(&format!("/v1/{query}")).await, 422, advice);
    }
    for (query, note) in [
        ("audit/entries?actor=Alice", Some("there is no login 'Alice': write 'alice'")),
        ("audit/entries?tenant=acne", Some("there is no tenant 'acne' now")),
        ("audit/entries?table=acme/cals", Some("there is no table or bucket 'cals' now")),
        ("audit/entries?table=acme/calls&actor=bob", None),
        ("alerts?rule=brute", Some("there is no rule with the id or name 'brute' now")),
        (
            "alerts?entity=address:10.0.0.0/8",
            Some("an entity is one whole name: search the events for a pattern or a network"),
        ),
        ("alerts?tenant=acme", None),
        ("alerts?from_ms=8&to_ms=7", Some("from_ms is not before to_ms")),
        ("audit/entries?from_ms=8&to_ms=8", Some("from_ms is not before to_ms")),
        ("deliveries?from_ms=2026-12-18T00:00:00Z&to_ms=2026-12-01T00:00:00Z", Some("from_ms is not before to_ms")),
        ("incidents?assignee=me", Some("there is no login 'me' now")),
        ("incidents?assignee=", None),
        ("notices/refused?sink=pagr", Some("there is no sink 'pagr' now")),
        ("pipeline/dead-letters?component=sislog", Some("there is no component 'sislog' now")),
        ("deliveries?recipient=Dialer", Some("there is no recipient with the id 'Dialer' now")),
    ] {
        assert_eq!(expect_ok(&carol.get(&format!("/v1/{query}")).await)["note"].as_str(), note, "{query}");
    }
}

#[tokio::test(start_paused = true)]
async fn empty_audit_query_does_not_reveal_whether_hidden_names_exist() {
    let alice = Client::start("alice").await;
    alice.create_table("payroll").await;
    let auditor = alice.add_user("lim", "acme", alice.limited_grant(Role::Auditor, &[("calls", "b")])).await;
    for (filter, hidden, absent) in
        [("table", "payroll", "other"), ("actor", "carol", "other"), ("tenant", "platform", "other")]
    {
        let query_by = async |name: &str| {
            let path = format!("/v1/audit/entries?action=record.put&{filter}={name}");
            expect_ok(&auditor.get(&path).await).to_string().replace(name, "NAME")
        };
        assert_eq!(query_by(hidden).await, query_by(absent).await);
        assert!(query_by(hidden).await.contains("note"));
    }
}
