//! Registers that are full, and sites whose events are late or go to another region.

use crate::bed::{Bed, WITHIN, until};
use crate::client::Client;
use crate::growth::operator::items;
use crate::incidents::now_ms;
use crate::people;
use reqwest::Method;
use serde_json::{Value, json};
use std::time::Duration;
use tokio::time::Instant;

const SITE: &str = "/v1/sites/fra1";
/// The interval at which a region reconciles its events.
const ROUND: Duration = Duration::from_secs(60);

/// Returns a time after all earlier requests, and before all later ones.
async fn moment() -> u64 {
    let at_ms = now_ms() + 100;
    until("the timestamp is in the past", async || (now_ms() > at_ms + 100).then_some(at_ms)).await
}

async fn register(admin: &Client, entry: &str, fields: Value) {
    admin.put(&format!("/v1/registers/{entry}"), json!({"fields": fields})).await.is(200);
}

/// Polls a path until a round of reconciliation has put a value into its response.
async fn reconciled(admin: &Client, path: &str, pointer: &str, value: Value) -> Value {
    let deadline = Instant::now() + 2 * ROUND + WITHIN;
    let mut pause = tokio::time::interval(ROUND / 60);
    loop {
        pause.tick().await;
        let seen = admin.get(path).await.json();
        if seen.pointer(pointer) == Some(&value) {
            return seen;
        }
        assert!(Instant::now() < deadline, "{seen:#}");
    }
}

#[tokio::test]
async fn closed_entries_make_room_in_full_registers() {
    let bed = Bed::start("eu", "1").await;
    let admin = people::first(&bed, &bed.client("eu-1")).await;
    for part in 0..25 {
        let rows: String = (0..2_000).map(|number| format!("d{part}-{number},Laptop\n")).collect();
        let import = admin.ask(Method::POST, "/v1/registers/device");
        import.body("text/csv", format!("id,title\n{rows}")).send().await.is(200);
    }
    assert!(admin.put("/v1/registers/device/new", json!({})).await.text.contains("at most 50000"));
    admin.delete("/v1/registers/device/d0-0").await.is(200);
    register(&admin, "device/new", json!({})).await;
    admin.get("/v1/registers/device/d0-0").await.is(404);
    admin.get("/v1/registers/device/d0-1").await.is(200);
    assert_eq!(items(&admin.get("/v1/audit/entries?action=register.purge").await.json()["entries"]).len(), 1);
}

#[tokio::test]
async fn a_late_visit_is_judged_by_the_site_the_holder_and_the_attestations_of_its_time() {
    let bed = Bed::start("eu", "1").await;
    let admin = people::first(&bed, &bed.client("eu-1")).await;
    let ann = people::person(&admin, "ann", "platform", json!([{"role": "auditor"}])).await;
    let group = json!({"owner": bed.first.login, "roles": [], "emergency_hours": 4});
    let groups = json!({"halls": group, "vault": group});
    admin.put("/v1/access/concept", json!({"needs": ["identity"], "groups": groups})).await.is(200);
    let attest = async |until_ms: u64| {
        let attested = json!({"attested": {"identity": {"how": "passport", "until_ms": until_ms}}});
        admin.patch("/v1/access/people/ann", attested).await.is(200)
    };
    let until_ms = now_ms() + 3_600_000;
    attest(until_ms).await;
    register(&admin, "site/fra1", json!({"type": "server", "group": "halls"})).await;
    register(&admin, "badge/17", json!({"user": "ann"})).await;
    let request =
        json!({"group": "halls", "purpose": "emergency", "why": "INC-1", "until_ms": until_ms, "emergency": true});
    ann.post("/v1/access/requests", request).await.is(201);
    let granted_ms = moment().await;
    attest(granted_ms).await;
    let expired_ms = moment().await;
    let site = admin.get(SITE).await.is(200).json();
    attest(until_ms).await;
    admin.put("/v1/access/concept", json!({"version": 1, "needs": [], "groups": groups})).await.is(200);
    register(&admin, "site/fra1", json!({"type": "server", "group": "vault"})).await;
    register(&admin, "badge/17", json!({"user": bed.first.login})).await;

    let swipes =
        [granted_ms, expired_ms].map(|at_ms| json!({"product": "badge", "site": "fra1", "badge": "17", "time": at_ms}));
    admin.post("/v1/events", json!(swipes)).await.is(202);
    let seen = reconciled(&admin, &format!("{SITE}/visits"), "/visit_count", json!(2)).await;
    let found = ["visits", "mismatches"].map(|list| ["at_ms", "person", "verdict"].map(|name| &seen[list][0][name]));
    assert_eq!(json!(found), json!([[granted_ms, "ann", "granted"], [expired_ms, "ann", "no-grant"]]));
    assert_eq!(json!([site["people"], site["revocations"][0]["badge"]]), json!([[], "17"]));
}

#[tokio::test]
async fn only_the_region_that_hears_a_sensor_finds_it_silent() {
    let mut bed = Bed::start("eu,us", "1").await;
    let us = people::first(&bed, &bed.client("us-1")).await;
    let eu = bed.client("eu-1").with(us.token.as_deref().unwrap());
    let sensor = |silence: &str| json!({"site": "fra1", "quantity": "temperature", "max": "27", "silence": silence});
    register(&us, "site/fra1", json!({"type": "server"})).await;
    register(&us, "sensor/quiet", sensor("1m")).await;
    register(&us, "sensor/working", sensor("1h")).await;
    let at_ms = moment().await - 120_000;
    let readings =
        ["quiet", "working"].map(|id| json!({"product": "sensor", "sensor": id, "value": 21, "time": at_ms}));
    us.post("/v1/events", json!(readings)).await.is(202);
    reconciled(&eu, SITE, "/sensors/1/state", json!("ok")).await;
    reconciled(&eu, SITE, "/sensors/0/state", json!("silent")).await;

    // The next reading is overdue from now on, and `us` is gone before its next round.
    register(&eu, "sensor/working", sensor("1m")).await;
    bed.kill("us-1");
    assert_eq!(eu.get(SITE).await.is(200).json()["sensors"][1]["state"], "waiting");
}
