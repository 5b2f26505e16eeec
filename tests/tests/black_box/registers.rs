//! Registers that are full, and sites whose events are late or go to another region.

use crate::client::Client;
use crate::growth::operator::json_items;
use crate::harness::{TIMEOUT, TestCluster, wait_until};
use crate::incidents::now_ms;
use crate::people;
use reqwest::Method;
use serde_json::{Value, json};
use std::time::Duration;
use tokio::time::Instant;

const SITE: &str = "/v1/sites/fra1";
/// The interval at which a region reconciles its events.
const RECONCILE_INTERVAL: Duration = Duration::from_secs(60);

/// Returns a time after all earlier requests, and before all later ones.
async fn timestamp_between_requests() -> u64 {
    let time_ms = now_ms() + 100;
    wait_until("the timestamp is in the past", async || (now_ms() > time_ms + 100).then_some(time_ms)).await
}

async fn put_entry(admin: &Client, entry: &str, fields: Value) {
    admin.put(&format!("/v1/registers/{entry}"), json!({"fields": fields})).await.assert_status(200);
}

/// Polls a path until a round of reconciliation has put a value into its response.
async fn wait_for_reconciliation(admin: &Client, path: &str, pointer: &str, value: Value) -> Value {
    let deadline = Instant::now() + 2 * RECONCILE_INTERVAL + TIMEOUT;
    let mut ticks = tokio::time::interval(RECONCILE_INTERVAL / 60);
    loop {
        ticks.tick().await;
        let response = admin.get(path).await.json();
        if response.pointer(pointer) == Some(&value) {
            return response;
        }
        assert!(Instant::now() < deadline, "{response:#}");
    }
}

#[tokio::test]
async fn full_asset_register_purges_deleted_entries_to_make_room() {
    let cluster = TestCluster::start("eu", "1").await;
    let admin = people::login_first_admin(&cluster, &cluster.client("eu-1")).await;
    for batch in 0..25 {
        let rows: String = (0..2_000).map(|number| format!("d{batch}-{number},Laptop\n")).collect();
        let import = admin.request(Method::POST, "/v1/registers/device");
        import.body("text/csv", format!("id,title\n{rows}")).send().await.assert_status(200);
    }
    assert!(admin.put("/v1/registers/device/new", json!({})).await.text.contains("at most 50000"));
    admin.delete("/v1/registers/device/d0-0").await.assert_status(200);
    put_entry(&admin, "device/new", json!({})).await;
    admin.get("/v1/registers/device/d0-0").await.assert_status(404);
    admin.get("/v1/registers/device/d0-1").await.assert_status(200);
    assert_eq!(json_items(&admin.get("/v1/audit/entries?action=register.purge").await.json()["entries"]).len(), 1);
}

#[tokio::test]
async fn delayed_badge_event_is_checked_against_rights_at_event_time() {
    let cluster = TestCluster::start("eu", "1").await;
    let admin = people::login_first_admin(&cluster, &cluster.client("eu-1")).await;
    let ann = people::create_user(&admin, "ann", "platform", json!([{"role": "auditor"}])).await;
    let group = json!({"owner": cluster.first_admin.login, "roles": [], "emergency_hours": 4});
    let groups = json!({"halls": group, "vault": group});
    admin.put("/v1/access/concept", json!({"needs": ["identity"], "groups": groups})).await.assert_status(200);
    let attest = async |until_ms: u64| {
        let attested = json!({"attested": {"identity": {"how": "passport", "until_ms": until_ms}}});
        admin.patch("/v1/access/people/ann", attested).await.assert_status(200)
    };
    let until_ms = now_ms() + 3_600_000;
    attest(until_ms).await;
    put_entry(&admin, "site/fra1", json!({"type": "server", "group": "halls"})).await;
    put_entry(&admin, "badge/17", json!({"user": "ann"})).await;
    let request =
        json!({"group": "halls", "purpose": "emergency", "why": "INC-1", "until_ms": until_ms, "emergency": true});
    ann.post("/v1/access/requests", request).await.assert_status(201);
    let granted_ms = timestamp_between_requests().await;
    attest(granted_ms).await;
    let expired_ms = timestamp_between_requests().await;
    let site = admin.get(SITE).await.assert_status(200).json();
    attest(until_ms).await;
    admin.put("/v1/access/concept", json!({"version": 1, "needs": [], "groups": groups})).await.assert_status(200);
    put_entry(&admin, "site/fra1", json!({"type": "server", "group": "vault"})).await;
    put_entry(&admin, "badge/17", json!({"user": cluster.first_admin.login})).await;

    let swipes = [granted_ms, expired_ms]
        .map(|time_ms| json!({"product": "badge", "site": "fra1", "badge": "17", "time": time_ms}));
    admin.post("/v1/events", json!(swipes)).await.assert_status(202);
    let response = wait_for_reconciliation(&admin, &format!("{SITE}/visits"), "/visit_count", json!(2)).await;
    let actual =
        ["visits", "mismatches"].map(|list| ["at_ms", "person", "verdict"].map(|name| &response[list][0][name]));
    assert_eq!(json!(actual), json!([[granted_ms, "ann", "granted"], [expired_ms, "ann", "no-grant"]]));
    assert_eq!(json!([site["people"], site["revocations"][0]["badge"]]), json!([[], "17"]));
}

#[tokio::test]
async fn silent_sensor_is_reported_only_by_region_that_receives_its_data() {
    let mut cluster = TestCluster::start("eu,us", "1").await;
    let us = people::login_first_admin(&cluster, &cluster.client("us-1")).await;
    let eu = cluster.client("eu-1").with_token(us.token.as_deref().unwrap());
    let sensor = |silence: &str| json!({"site": "fra1", "quantity": "temperature", "max": "27", "silence": silence});
    put_entry(&us, "site/fra1", json!({"type": "server"})).await;
    put_entry(&us, "sensor/quiet", sensor("1m")).await;
    put_entry(&us, "sensor/working", sensor("1h")).await;
    let time_ms = timestamp_between_requests().await - 120_000;
    let readings =
        ["quiet", "working"].map(|id| json!({"product": "sensor", "sensor": id, "value": 21, "time": time_ms}));
    us.post("/v1/events", json!(readings)).await.assert_status(202);
    wait_for_reconciliation(&eu, SITE, "/sensors/1/state", json!("ok")).await;
    wait_for_reconciliation(&eu, SITE, "/sensors/0/state", json!("silent")).await;

    // The next reading is overdue from now on, and `us` is gone before its next round.
    put_entry(&eu, "sensor/working", sensor("1m")).await;
    cluster.kill("us-1");
    assert_eq!(eu.get(SITE).await.assert_status(200).json()["sensors"][1]["state"], "waiting");
}
