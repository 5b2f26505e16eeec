//! Tests of filters and images in the change feed.

use crate::fixture::{Answer, Client};
use identity::Role;
use serde_json::{Value, json};

const LIVE: &str = "/v1/tenants/acme/tables/live";
const NOT_ENDED: &str = "filter=state!%3Dended";

/// Returns alice, who may do everything, and the position of a new table that keeps versions.
async fn start() -> (Client, String) {
    let alice = Client::start("alice").await;
    let fields = ["state", "agent", "note"].map(|name| json!({"name": name, "kind": "text"}));
    let table = json!({"name": "live", "fields": fields, "history_days": 1, "indexes": [["state"]]});
    assert_eq!(alice.post("/v1/tenants/acme/tables", table).await.status, 201);
    alice.wait_for_indexes(LIVE).await;
    let position = alice.get(&format!("{LIVE}/changes")).await.header("holdfast-session").to_owned();
    (alice, position)
}

async fn create(client: &Client, key: &str, fields: Value) {
    assert_eq!(client.json("PUT", &format!("{LIVE}/records/{key}"), &[], json!({"fields": fields})).await.status, 201);
}

async fn set(client: &Client, key: &str, set: Value) {
    let path = format!("{LIVE}/records/{key}");
    assert_eq!(client.json("PATCH", &path, &[("if-match", "*")], json!({"set": set})).await.status, 200);
}

async fn ask(client: &Client, position: &str, query: &str) -> Answer {
    client.send("GET", &format!("{LIVE}/changes?wait=0&{query}"), &[("holdfast-session", position)], "").await
}

/// Returns the members at these pointers of each change, `null` for absent ones.
async fn shown(client: &Client, position: &str, query: &str, pointers: &[&str]) -> Value {
    let answer = ask(client, position, query).await;
    assert_eq!(answer.status, 200, "{}", answer.text());
    let members = |change: &Value| pointers.iter().map(|at| json!(change.pointer(at))).collect::<Value>();
    answer.json()["changes"].as_array().unwrap().iter().map(members).collect()
}

#[tokio::test(start_paused = true)]
async fn a_call_that_is_read_afterwards_has_all_its_states_and_leaves_the_filter_once() {
    let (alice, position) = start().await;
    create(&alice, "a", json!({"state": "ringing"})).await;
    create(&alice, "b", json!({"state": "ended"})).await;
    for change in [json!({"state": "answered"}), json!({"state": "ended"}), json!({"note": "later"})] {
        set(&alice, "a", change).await;
    }
    let members = ["/key", "/old/fields/state", "/new/fields/state", "/record/fields/state", "/matches"];
    let wanted = json!([
        ["a", null, "ringing", "ended", true],
        ["a", "ringing", "answered", "ended", true],
        ["a", "answered", "ended", "ended", false]
    ]);
    assert_eq!(shown(&alice, &position, &format!("images=true&{NOT_ENDED}"), &members).await, wanted);
    let narrow = shown(&alice, &position, &format!("fields=agent&{NOT_ENDED}"), &["/matches", "/new"]).await;
    assert_eq!(narrow, json!([[true, null], [true, null], [false, null]]));
    let plain = ask(&alice, &position, "limit=1").await.json();
    assert_eq!(plain["changes"][0].as_object().unwrap().len(), 6, "{plain}");
}

#[tokio::test(start_paused = true)]
async fn hidden_fields_show_neither_in_images_nor_through_filters() {
    let (alice, position) = start().await;
    let mia = alice.add_user("mia", "acme", alice.limited(Role::Agent, &[("live", "state")])).await;
    create(&alice, "a", json!({"note": "secret"})).await;
    set(&alice, "a", json!({"state": "ringing"})).await;
    set(&alice, "a", json!({"note": "more secret"})).await;
    let members = ["/old", "/new/fields", "/images_missing"];
    let seen = shown(&mia, &position, &format!("images=true&{NOT_ENDED}"), &members).await;
    assert_eq!(seen, json!([[null, {"state": "ringing"}, false]]));
    assert_eq!(ask(&mia, &position, "filter=note%3Dsecret").await.status, 422);
}

#[tokio::test(start_paused = true)]
async fn a_filter_needs_history_and_drops_no_change_without_images() {
    let (alice, position) = start().await;
    let keep = async |days: u16, index: &str| {
        let changes = json!({"history_days": days, "add_indexes": [[index]]});
        assert_eq!(alice.json("PATCH", LIVE, &[], changes).await.status, 200);
        alice.wait_for_indexes(LIVE).await;
    };
    keep(0, "agent").await;
    let refused = ask(&alice, &position, NOT_ENDED).await;
    assert!(refused.status == 422 && refused.text().contains("history_days"), "{}", refused.text());
    create(&alice, "a", json!({"state": "ringing"})).await;
    set(&alice, "a", json!({"state": "ended"})).await;
    keep(1, "note").await;
    let members = ["/matches", "/new", "/images_missing"];
    let seen = shown(&alice, &position, &format!("images=true&{NOT_ENDED}"), &members).await;
    assert_eq!(seen, json!([[false, null, true], [false, null, true]]));
}
