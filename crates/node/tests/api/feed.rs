//! Tests of filters, images and live views in the change feed.

use crate::fixture::{Answer, Client, RECORDS, until};
use crate::globex::accepted;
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

/// Returns the position of a list.
async fn listed(client: &Client) -> String {
    client.get(&format!("{LIVE}/records")).await.header("holdfast-session").to_owned()
}

fn is_stale(answer: &Answer) -> bool {
    accepted(answer);
    answer.json()["stale"] == true
}

/// Checks that live views get 410, and that other consumers continue with `stale`, unless they send `live=false`.
async fn assert_outdated(client: &Client, position: &str) {
    assert_eq!(ask(client, position, "live=true").await.status, 410);
    for (query, stale) in [(NOT_ENDED, true), ("limit=9", true), ("filter=state%3Da&live=false", false)] {
        let answer = ask(client, position, query).await;
        assert_eq!(is_stale(&answer), stale, "{query}");
        assert!(!is_stale(&ask(client, answer.header("holdfast-session"), query).await), "{query}");
    }
    let headers = [("holdfast-session", position), ("accept", "text/event-stream")];
    let events = client.send("GET", &format!("{LIVE}/changes?wait=1&{NOT_ENDED}"), &headers, "").await;
    assert!(events.text().contains(r#"data: {"more":false,"stale":true}"#), "{}", events.text());
    accepted(&ask(client, &listed(client).await, "live=true").await);
}

#[tokio::test(start_paused = true)]
async fn a_live_view_is_told_of_a_restriction_and_of_its_end() {
    let (alice, _) = start().await;
    create(&alice, "a", json!({"state": "ringing"})).await;
    accepted(&alice.post("/v1/subject-requests", json!({"id": "t-1", "right": "restriction"})).await);
    let take = async |step: Value| accepted(&alice.post("/v1/subject-requests/t-1", step).await);
    take(json!({"step": "add", "records": {"live": ["a"]}})).await;
    let first = alice.get(&format!("{LIVE}/export")).await.header("holdfast-session").to_owned();
    for step in ["restrict", "lift"] {
        let path = format!("{LIVE}/changes?live=true&{NOT_ENDED}");
        let position = listed(&alice).await;
        let headers = [("holdfast-session", position.as_str())];
        let (waiting, _) = tokio::join!(biased; alice.send("GET", &path, &headers, ""), take(json!({"step": step})));
        assert_eq!(waiting.status, 410, "{step}");
        assert_outdated(&alice, &position).await;
    }
    assert_outdated(&alice, &first).await;
}

#[tokio::test(start_paused = true)]
async fn a_live_view_is_told_of_other_grants_and_fields_but_not_of_a_new_field() {
    let (alice, position) = start().await;
    alice.add_user("mia", "acme", identity::Grant::unrestricted(Role::Agent)).await;
    for fields in [json!(["state"]), json!(["state", "note"])] {
        let position = listed(&alice.of("mia")).await;
        let grants = json!({"grants": [{"role": "agent", "tables": {"live": fields}}]});
        accepted(&alice.json("PATCH", "/v1/users/mia", &[], grants).await);
        assert_outdated(&alice.of("mia"), &position).await;
    }
    accepted(&alice.json("PATCH", LIVE, &[], json!({"add_fields": [{"name": "queue", "kind": "text"}]})).await);
    accepted(&ask(&alice, &position, "live=true").await);
    accepted(&alice.json("PATCH", LIVE, &[], json!({"rename_fields": {"note": "remark"}})).await);
    assert_outdated(&alice, &position).await;
}

#[tokio::test(start_paused = true)]
async fn a_region_that_is_behind_serves_neither_a_live_view_nor_the_tokens_of_two_tasks() {
    let network = MemoryNetwork::new(7);
    let changes = RECORDS.replace("records", "changes?wait=0");
    let [eu, us] = Client::start_regions(&network, ["eu", "us"]).await;
    let write = async |client: &Client, key: &str| {
        client.put(&format!("{RECORDS}/{key}"), &[]).await.header("holdfast-session").to_owned()
    };
    let read = async |path: &str, token: &str| us.send("GET", path, &[("holdfast-session", token)], "").await.status;
    let filtered = format!("{changes}&filter=a%3D1");
    accepted(&eu.json("PATCH", &RECORDS.replace("/records", ""), &[], json!({"history_days": 1})).await);
    until(async || (us.get(&filtered).await.status == 200).then_some(())).await;
    network.partition(&[eu.node.local.id], &[us.node.local.id]);
    let there = write(&eu, "a").await;
    let here = write(&us, "b").await;
    let live = format!("{changes}&live=true");
    let both = format!("{here}~{there}");
    assert_eq!([read(&changes, &there).await, read(&live, &there).await], [200, 425]);
    assert_eq!([read(RECORDS, &here).await, read(RECORDS, &both).await], [200, 425]);
    for (token, stale) in [(&here, false), (&there, true)] {
        assert_eq!(is_stale(&us.send("GET", &filtered, &[("holdfast-session", token)], "").await), stale);
    }
    network.heal_all();
    until(async || (read(&live, &there).await == 200 && read(RECORDS, &both).await == 200).then_some(())).await;
}
