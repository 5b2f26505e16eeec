//! Tests of filters, images and live views in the change feed.

use crate::fixture::{Client, RECORDS, TestResponse, wait_until};
use crate::globex::expect_ok;
use identity::Role;
use serde_json::{Value, json};
use transport::MemoryNetwork;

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

async fn create_record(client: &Client, key: &str, fields: Value) {
    assert_eq!(
        client.send_json("PUT", &format!("{LIVE}/records/{key}"), &[], json!({"fields": fields})).await.status,
        201
    );
}

async fn patch_record(client: &Client, key: &str, set: Value) {
    let path = format!("{LIVE}/records/{key}");
    assert_eq!(client.send_json("PATCH", &path, &[("if-match", "*")], json!({"set": set})).await.status, 200);
}

async fn poll_changes(client: &Client, position: &str, query: &str) -> TestResponse {
    client.send("GET", &format!("{LIVE}/changes?wait=0&{query}"), &[("holdfast-session", position)], "").await
}

/// Returns the members at these pointers of each change, `null` for absent ones.
async fn change_members(client: &Client, position: &str, query: &str, pointers: &[&str]) -> Value {
    let response = poll_changes(client, position, query).await;
    assert_eq!(response.status, 200, "{}", response.text());
    let members = |change: &Value| pointers.iter().map(|pointer| json!(change.pointer(pointer))).collect::<Value>();
    response.json()["changes"].as_array().unwrap().iter().map(members).collect()
}

#[tokio::test(start_paused = true)]
async fn filtered_change_feed_shows_record_until_it_stops_matching() {
    let (alice, position) = start().await;
    create_record(&alice, "a", json!({"state": "ringing"})).await;
    create_record(&alice, "b", json!({"state": "ended"})).await;
    for change in [json!({"state": "answered"}), json!({"state": "ended"}), json!({"note": "later"})] {
        patch_record(&alice, "a", change).await;
    }
    let members = ["/key", "/old/fields/state", "/new/fields/state", "/record/fields/state", "/matches"];
    let expected = json!([
        ["a", null, "ringing", "ended", true],
        ["a", "ringing", "answered", "ended", true],
        ["a", "answered", "ended", "ended", false]
    ]);
    assert_eq!(change_members(&alice, &position, &format!("images=true&{NOT_ENDED}"), &members).await, expected);
    let projected =
        change_members(&alice, &position, &format!("fields=agent&{NOT_ENDED}"), &["/matches", "/new"]).await;
    assert_eq!(projected, json!([[true, null], [true, null], [false, null]]));
    let unfiltered = poll_changes(&alice, &position, "limit=1").await.json();
    assert_eq!(unfiltered["changes"][0].as_object().unwrap().len(), 6, "{unfiltered}");
}

#[tokio::test(start_paused = true)]
async fn change_feed_neither_shows_nor_filters_on_hidden_fields() {
    let (alice, position) = start().await;
    let mia = alice.add_user("mia", "acme", alice.limited_grant(Role::Agent, &[("live", "state")])).await;
    create_record(&alice, "a", json!({"note": "secret"})).await;
    patch_record(&alice, "a", json!({"state": "ringing"})).await;
    patch_record(&alice, "a", json!({"note": "more secret"})).await;
    let members = ["/old", "/new/fields", "/images_missing"];
    let actual = change_members(&mia, &position, &format!("images=true&{NOT_ENDED}"), &members).await;
    assert_eq!(actual, json!([[null, {"state": "ringing"}, false]]));
    assert_eq!(poll_changes(&mia, &position, "filter=note%3Dsecret").await.status, 422);
}

#[tokio::test(start_paused = true)]
async fn filtering_change_feed_requires_record_history() {
    let (alice, position) = start().await;
    let set_history = async |days: u16, index: &str| {
        let changes = json!({"history_days": days, "add_indexes": [[index]]});
        assert_eq!(alice.send_json("PATCH", LIVE, &[], changes).await.status, 200);
        alice.wait_for_indexes(LIVE).await;
    };
    set_history(0, "agent").await;
    let refused = poll_changes(&alice, &position, NOT_ENDED).await;
    assert!(refused.status == 422 && refused.text().contains("history_days"), "{}", refused.text());
    create_record(&alice, "a", json!({"state": "ringing"})).await;
    patch_record(&alice, "a", json!({"state": "ended"})).await;
    set_history(1, "note").await;
    let members = ["/matches", "/new", "/images_missing"];
    let actual = change_members(&alice, &position, &format!("images=true&{NOT_ENDED}"), &members).await;
    assert_eq!(actual, json!([[false, null, true], [false, null, true]]));
}

/// Returns the position of a list.
async fn list_position(client: &Client) -> String {
    client.get(&format!("{LIVE}/records")).await.header("holdfast-session").to_owned()
}

fn is_stale(response: &TestResponse) -> bool {
    expect_ok(response);
    response.json()["stale"] == true
}

/// Checks that live views get 410, and that other consumers continue with `stale`, unless they send `live=false`.
async fn assert_outdated(client: &Client, position: &str) {
    assert_eq!(poll_changes(client, position, "live=true").await.status, 410);
    for (query, stale) in [(NOT_ENDED, true), ("limit=9", true), ("filter=state%3Da&live=false", false)] {
        let response = poll_changes(client, position, query).await;
        assert_eq!(is_stale(&response), stale, "{query}");
        assert!(!is_stale(&poll_changes(client, response.header("holdfast-session"), query).await), "{query}");
    }
    let headers = [("holdfast-session", position), ("accept", "text/event-stream")];
    let events = client.send("GET", &format!("{LIVE}/changes?wait=1&{NOT_ENDED}"), &headers, "").await;
    assert!(events.text().contains(r#"data: {"more":false,"stale":true}"#), "{}", events.text());
    expect_ok(&poll_changes(client, &list_position(client).await, "live=true").await);
}

#[tokio::test(start_paused = true)]
async fn changing_record_restriction_invalidates_live_query() {
    let (alice, _) = start().await;
    create_record(&alice, "a", json!({"state": "ringing"})).await;
    expect_ok(&alice.post("/v1/subject-requests", json!({"id": "t-1", "right": "restriction"})).await);
    let take_step = async |step: Value| expect_ok(&alice.post("/v1/subject-requests/t-1", step).await);
    take_step(json!({"step": "add", "records": {"live": ["a"]}})).await;
    let first = alice.get(&format!("{LIVE}/export")).await.header("holdfast-session").to_owned();
    for step in ["restrict", "lift"] {
        let path = format!("{LIVE}/changes?live=true&{NOT_ENDED}");
        let position = list_position(&alice).await;
        let headers = [("holdfast-session", position.as_str())];
        let (waiting, _) =
            tokio::join!(biased; alice.send("GET", &path, &headers, ""), take_step(json!({"step": step})));
        assert_eq!(waiting.status, 410, "{step}");
        assert_outdated(&alice, &position).await;
    }
    assert_outdated(&alice, &first).await;
}

#[tokio::test(start_paused = true)]
async fn changing_grants_or_renaming_field_invalidates_live_query() {
    let (alice, position) = start().await;
    alice.add_user("mia", "acme", identity::Grant::unrestricted(Role::Agent)).await;
    for fields in [json!(["state"]), json!(["state", "note"])] {
        let position = list_position(&alice.as_user("mia")).await;
        let grants = json!({"grants": [{"role": "agent", "tables": {"live": fields}}]});
        expect_ok(&alice.send_json("PATCH", "/v1/users/mia", &[], grants).await);
        assert_outdated(&alice.as_user("mia"), &position).await;
    }
    expect_ok(&alice.send_json("PATCH", LIVE, &[], json!({"add_fields": [{"name": "queue", "kind": "text"}]})).await);
    expect_ok(&poll_changes(&alice, &position, "live=true").await);
    expect_ok(&alice.send_json("PATCH", LIVE, &[], json!({"rename_fields": {"note": "remark"}})).await);
    assert_outdated(&alice, &position).await;
}

#[tokio::test(start_paused = true)]
async fn lagging_region_returns_425_when_read_needs_unreplicated_writes() {
    let network = MemoryNetwork::new(7);
    let changes = RECORDS.replace("records", "changes?wait=0");
    let [eu, us] = Client::start_regions(&network, ["eu", "us"]).await;
    let write = async |client: &Client, key: &str| {
        client.put_record(&format!("{RECORDS}/{key}"), &[]).await.header("holdfast-session").to_owned()
    };
    let read = async |path: &str, token: &str| us.send("GET", path, &[("holdfast-session", token)], "").await.status;
    let filtered = format!("{changes}&filter=a%3D1");
    expect_ok(&eu.send_json("PATCH", &RECORDS.replace("/records", ""), &[], json!({"history_days": 1})).await);
    wait_until(async || (us.get(&filtered).await.status == 200).then_some(())).await;
    network.partition(&[eu.node.local.id], &[us.node.local.id]);
    let eu_token = write(&eu, "a").await;
    let us_token = write(&us, "b").await;
    let live = format!("{changes}&live=true");
    let merged_token = format!("{us_token}~{eu_token}");
    assert_eq!([read(&changes, &eu_token).await, read(&live, &eu_token).await], [200, 425]);
    assert_eq!([read(RECORDS, &us_token).await, read(RECORDS, &merged_token).await], [200, 425]);
    for (token, stale) in [(&us_token, false), (&eu_token, true)] {
        assert_eq!(is_stale(&us.send("GET", &filtered, &[("holdfast-session", token)], "").await), stale);
    }
    network.heal_all();
    wait_until(async || {
        (read(&live, &eu_token).await == 200 && read(RECORDS, &merged_token).await == 200).then_some(())
    })
    .await;
}
