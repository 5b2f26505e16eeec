//! Tests for sites: badge events are reconciled with the grants of their time, devices are watched, reviews are signed.

use crate::fixture::{Client, wait_until};
use crate::globex::{assert_refused, expect_ok};
use identity::{Grant, Role};
use machine::control::ControlCommand;
use machine::draft::AuditDraft;
use model::TenantId;
use model::duration::HOUR_MS;
use model::register::{EntryContent, RegisterChange};
use serde_json::{Value, json};
use std::time::Duration;

const SITE: &str = "/v1/sites/fra1";

async fn change_register(client: &Client, change: RegisterChange) {
    let changes = vec![change];
    let draft = AuditDraft::new(audit::Action::RegisterPut);
    client
        .node
        .execute_control(&ControlCommand::Register { tenant: TenantId::PLATFORM, changes, draft }, "site")
        .await
        .unwrap();
}

async fn put_entry(client: &Client, kind: &str, id: &str, fields: &[(&str, &str)]) {
    let fields = fields.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())).collect();
    let content = EntryContent { kind: kind.into(), id: id.into(), fields, ..EntryContent::default() };
    change_register(client, RegisterChange::Put(content)).await;
}

/// Returns a time that is two seconds apart from everything before and after it.
async fn next_time(client: &Client) -> u64 {
    tokio::time::sleep(Duration::from_secs(2)).await;
    let at_ms = client.node.world.clock.wall_ms();
    tokio::time::sleep(Duration::from_secs(2)).await;
    at_ms
}

async fn send_events(client: &Client, source: &str, events: Value) {
    expect_ok(&client.post(&format!("/v1/events?source={source}"), events).await);
}

/// Returns the resources of the audit entries with an action.
fn audited_resources(client: &Client, action: &str) -> Vec<String> {
    let events = siem::ingest::streams::read_batch_or_empty(&client.node, None, "audit/eu-0", 0).events;
    let entries =
        events.into_iter().map(|(_, event)| serde_json::from_slice::<Value>(&event.unwrap().raw.bytes).unwrap());
    entries.filter(|entry| entry["action"] == action).map(|entry| entry["resource"].as_str().unwrap().into()).collect()
}

#[tokio::test(start_paused = true)]
async fn badge_events_are_checked_against_grants_valid_at_the_time() {
    let carol = Client::start("carol").await;
    let ann = carol.add_user("ann", "platform", Grant::unrestricted(Role::Auditor)).await;
    let group = json!({"owner": "carol", "roles": [], "emergency_hours": 4});
    expect_ok(
        &carol.send_json("PUT", "/v1/access/concept", &[], json!({"needs": [], "groups": {"halls": group}})).await,
    );
    put_entry(&carol, "site", "fra1", &[("type", "server"), ("group", "halls")]).await;
    put_entry(&carol, "badge", "17", &[("user", "ann"), ("site", "fra1")]).await;
    let mut times = vec![next_time(&carol).await];
    for purpose in ["tour", "emergency"] {
        let until_ms = times[0] + HOUR_MS;
        let request =
            json!({"group": "halls", "purpose": purpose, "why": "INC-1", "until_ms": until_ms, "emergency": true});
        expect_ok(&ann.post("/v1/access/requests", request).await);
        times.push(next_time(&carol).await);
    }
    expect_ok(&carol.send_json("PATCH", "/v1/users/ann", &[], json!({"disabled": true})).await);
    times.push(next_time(&carol).await);
    change_register(&carol, RegisterChange::Close(("badge".into(), "17".into()))).await;

    let swipe =
        |site: &str, badge: &str, at_ms: u64| json!({"product": "badge", "site": site, "badge": badge, "time": at_ms});
    let mut events: Vec<Value> = times.iter().map(|at_ms| swipe("fra1", "17", *at_ms)).collect();
    events.extend([swipe("fra1", "99", times[3] + 1), swipe("ams1", "17", times[0])]);
    send_events(&carol, "doors", json!(events)).await;
    send_events(&carol, "again", json!(events)).await;
    let mut foreign = swipe("fra1", "17", times[0] + 1);
    foreign["metadata"] = json!({"tenant_uid": "acme"});
    send_events(&carol, "doors", json!([foreign])).await;

    wait_until(async || (!audited_resources(&carol, "badge.closed").is_empty()).then_some(())).await;
    next_time(&carol).await;
    let visits = expect_ok(&carol.get(&format!("{SITE}/visits")).await);
    let verdicts: Vec<&Value> =
        visits["mismatches"].as_array().unwrap().iter().map(|mismatch| &mismatch["verdict"]).collect();
    assert_eq!(json!(verdicts), json!(["no-grant", "wrong-purpose", "leaver", "unknown-badge"]));
    assert_eq!((&visits["visit_count"], &visits["visits"][0]["grant"]), (&json!(5), &json!(2)));
    assert_eq!(audited_resources(&carol, "site.leaver"), ["sites/fra1/badges/17"]);
    assert_eq!(audited_resources(&carol, "site.unknown"), ["sites/ams1/badges/17"]);

    let reviews = format!("{SITE}/reviews");
    let review = |hash: &Value, reason: &str| json!({"until_ms": visits["until_ms"], "hash": hash, "why": reason});
    assert_refused(
        &carol.as_user("alice").post(&reviews, review(&visits["hash"], "fine")).await,
        403,
        "the platform's",
    );
    assert_refused(&carol.post(&reviews, review(&json!("0".repeat(64)), "fine")).await, 409, "another hash");
    assert_refused(&carol.post(&reviews, review(&visits["hash"], " ")).await, 422, "findings");
    expect_ok(&carol.post(&reviews, review(&visits["hash"], "see INC-1")).await);
    let site = expect_ok(&carol.get(SITE).await);
    assert_eq!(site["attestations"][0]["text"], "5 visits, 4 mismatches. see INC-1");
    assert_eq!(site["people"], json!([]));
    assert!((4_000..6_000).contains(&site["revocations"][0]["delay_ms"].as_u64().unwrap()), "{site}");
}

#[tokio::test(start_paused = true)]
async fn future_dated_badge_event_is_recorded_at_time_of_receipt() {
    let carol = Client::start("carol").await;
    put_entry(&carol, "site", "fra1", &[("type", "server")]).await;
    let before_ms = next_time(&carol).await;
    let swipe = json!([{"product": "badge", "site": "fra1", "badge": "17", "time": before_ms + 9_000 * HOUR_MS}]);
    send_events(&carol, "doors", swipe.clone()).await;
    let after_ms = next_time(&carol).await;
    send_events(&carol, "again", swipe).await;
    wait_until(async || (!audited_resources(&carol, "site.mismatch").is_empty()).then_some(())).await;
    next_time(&carol).await;
    let visits = expect_ok(&carol.get(&format!("{SITE}/visits")).await);
    assert_eq!(visits["visit_count"], 1);
    assert!((before_ms..after_ms).contains(&visits["mismatches"][0]["at_ms"].as_u64().unwrap()), "{visits}");
    let entries = expect_ok(&carol.get("/v1/audit/entries?action=site.mismatch").await);
    assert_eq!(entries["entries"][0]["event"]["user"], "holdfast:sites", "without an actor it joins any incident");
}

#[tokio::test(start_paused = true)]
async fn physical_sites_are_hidden_from_tenants() {
    let carol = Client::start("carol").await;
    put_entry(&carol, "site", "fra1", &[("type", "server")]).await;
    let attested = carol.post("/v1/registers/site/fra1/evidence", json!({"topic": "Entry Review"})).await;
    assert_refused(&attested, 422, "sites review");
    let sensor = json!({"fields": {"site": "fra1", "quantity": "smoke"}});
    assert_refused(&carol.send_json("PUT", "/v1/registers/sensor/s1", &[], sensor).await, 422, "min or max");
    assert!(expect_ok(&carol.get("/v1/controls").await).to_string().contains("fra1"));
    assert!(!expect_ok(&carol.as_user("alice").get("/v1/controls").await).to_string().contains("fra1"));
}

#[tokio::test(start_paused = true)]
async fn badge_reader_outage_and_sensor_alarm_are_each_audited_once() {
    let carol = Client::start("carol").await;
    put_entry(&carol, "site", "fra1", &[("type", "server"), ("reader_silence", "10s")]).await;
    put_entry(&carol, "sensor", "t1", &[("site", "fra1"), ("quantity", "temperature"), ("max", "27")]).await;
    let at_ms = next_time(&carol).await;
    let reading = |value: u64| json!({"product": "sensor", "sensor": "t1", "value": value, "time": at_ms - value});
    let heartbeat = json!({"product": "badge", "site": "fra1", "door": "D1", "time": at_ms});
    send_events(&carol, "hall", json!([reading(31), reading(30), reading(22), heartbeat])).await;

    wait_until(async || (!audited_resources(&carol, "site.silence").is_empty()).then_some(())).await;
    let site = expect_ok(&carol.get(SITE).await);
    assert_eq!((&site["sensors"][0]["state"], &site["sensors"][0]["value"]), (&json!("ok"), &json!(22.0)));
    send_events(&carol, "again", json!([reading(31), reading(1)])).await;
    wait_until(async || (audited_resources(&carol, "site.status").len() == 3).then_some(())).await;
    assert_eq!(audited_resources(&carol, "site.silence"), ["sites/fra1/readers/D1"]);
    assert_eq!(audited_resources(&carol, "site.range"), ["sites/fra1/sensors/t1"]);
}
