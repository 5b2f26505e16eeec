//! Tests of what callers get who may see only some fields, or no records at all. `noninterference.rs` has the property.

use crate::fixture::{Client, RECORDS, TestResponse, wait_until};
use identity::{Grant, Role};
use serde_json::{Value, json};
use std::time::Duration;
use transport::MemoryNetwork;

const TABLES: &str = "/v1/tenants/acme/tables";
const CALLS: &str = "/v1/tenants/acme/tables/calls";
const PEOPLE: &str = "/v1/tenants/acme/tables/people";
const TRANSACTIONS: &str = "/v1/tenants/acme/transactions";

/// Returns alice, who may do everything, and mia, an agent who may use the fields `name` and `city` of `people`, and
/// `b` of `calls`.
async fn start_with_people(changes: Value) -> (Client, Client) {
    let alice = Client::start("alice").await;
    let fields =
        json!([{"name": "name", "kind": "text"}, {"name": "city", "kind": "text"}, {"name": "salary", "kind": "int"}]);
    assert_eq!(alice.post(TABLES, json!({"name": "people", "fields": fields})).await.status, 201);
    alter_people(&alice, changes).await;
    let grant = alice.limited_grant(Role::Agent, &[("people", "name,city"), ("calls", "b")]);
    let mia = alice.add_user("mia", "acme", grant).await;
    (alice, mia)
}

async fn alter_people(alice: &Client, changes: Value) {
    let changed = alice.send_json("PATCH", PEOPLE, &[], changes).await;
    assert_eq!(changed.status, 200, "{}", changed.text());
    alice.wait_for_indexes(PEOPLE).await;
}

async fn put_person(client: &Client, key: &str, fields: Value) -> TestResponse {
    client.send_json("PUT", &format!("{PEOPLE}/records/{key}"), &[], json!({"fields": fields})).await
}

async fn patch_person(client: &Client, key: &str, set: Value) -> TestResponse {
    client.send_json("PATCH", &format!("{PEOPLE}/records/{key}"), &[("if-match", "*")], json!({"set": set})).await
}

async fn person_fields(client: &Client, key: &str) -> Value {
    client.get(&format!("{PEOPLE}/records/{key}")).await.json()["fields"].take()
}

fn joined_keys(items: &Value) -> String {
    items.as_array().unwrap().iter().map(|item| item["key"].as_str().unwrap()).collect()
}

/// Returns the joined keys of each page of a list, whose path has a query.
async fn keys_by_page(client: &Client, list: &str, member: &str) -> Vec<String> {
    let mut page = client.get(list).await.json();
    let mut pages = vec![joined_keys(&page[member])];
    while let Some(token) = page["next_page_token"].as_str().map(str::to_owned) {
        page = client.get(&format!("{list}&page_token={token}")).await.json();
        pages.push(joined_keys(&page[member]));
    }
    pages
}

#[tokio::test(start_paused = true)]
async fn caller_can_query_index_prefix_when_later_column_is_masked() {
    let (alice, mia) = start_with_people(json!({"add_indexes": [["city", "salary"], ["salary"]]})).await;
    for (key, city, salary) in
        [("a", "Bern", 3), ("b", "Bern", 1), ("c", "Bern", 2), ("d", "Aarau", 9), ("e", "Chur", 0)]
    {
        assert_eq!(put_person(&alice, key, json!({"city": city, "salary": salary})).await.status, 201);
    }
    assert_eq!(put_person(&alice, "h", json!({"salary": 5})).await.status, 201);
    let list = |query: &str| format!("{PEOPLE}/records?limit=2&{query}");
    assert_eq!(keys_by_page(&alice, &list("filter=city%3DBern"), "records").await, ["bc", "a"]);
    assert_eq!(keys_by_page(&mia, &list("filter=city%3DBern"), "records").await, ["ab", "c"]);
    assert_eq!(keys_by_page(&mia, &list("order=city"), "records").await, ["da", "bc", "e"]);
    assert_eq!(keys_by_page(&mia, &list("order=city%20desc"), "records").await, ["ec", "ba", "d"]);
    let indexes = json!([{"fields": ["city"], "ready": true, "unique": false}]);
    assert_eq!(mia.get(PEOPLE).await.json()["indexes"], indexes);
}

#[tokio::test(start_paused = true)]
async fn record_with_only_hidden_fields_is_invisible() {
    let (alice, mia) = start_with_people(json!({"add_indexes": [["name"]]})).await;
    let changes = format!("{PEOPLE}/changes?wait=0");
    let token = mia.get(&changes).await.header("holdfast-session").to_owned();
    for (key, fields) in [("a", json!({"salary": 1})), ("b", json!({"city": "Bern"})), ("c", json!({"salary": 2}))] {
        assert_eq!(put_person(&alice, key, fields).await.status, 201);
    }
    assert_eq!(keys_by_page(&mia, &format!("{PEOPLE}/records?limit=2"), "records").await, ["b"]);
    for query in ["", "?filter=name%3Dnull"] {
        let path = format!("{PEOPLE}/count{query}");
        assert_eq!(alice.get(&path).await.json()["count"], 3);
        assert_eq!(mia.get(&path).await.json()["count"], 1);
    }
    assert_eq!(mia.get(&format!("{PEOPLE}/records/a/versions")).await.json()["versions"], json!([]));
    let check = json!({"operations": [{"op": "check", "table": "people", "key": "a", "if_none_match": "*"}]});
    assert_eq!(mia.post(TRANSACTIONS, check).await.json()["results"], json!([{"etag": null}]));
    for key in ["a", "b"] {
        let deleted = alice.send("DELETE", &format!("{PEOPLE}/records/{key}"), &[("if-match", "*")], "").await;
        assert_eq!(deleted.status, 204);
    }
    for (client, keys) in [(&alice, "abcab"), (&mia, "bb")] {
        let feed = client.send("GET", &changes, &[("holdfast-session", token.as_str())], "").await;
        assert_eq!(joined_keys(&feed.json()["changes"]), keys);
    }
    // A writer may give a record its first visible field, but does not create it again.
    assert_eq!(put_person(&mia, "c", json!({"name": "Cleo"})).await.status, 428);
    assert_eq!(patch_person(&mia, "c", json!({"name": "Cleo"})).await.status, 200);
}

#[tokio::test(start_paused = true)]
async fn hidden_field_change_creates_no_visible_version() {
    let (alice, mia) = start_with_people(json!({"add_indexes": [["name"]]})).await;
    let versions = async |client: &Client| {
        let list = client.get(&format!("{PEOPLE}/records/a/versions")).await.json();
        list["versions"].as_array().unwrap().clone()
    };
    let write = async |set: Value| {
        tokio::time::sleep(Duration::from_secs(1)).await;
        assert_eq!(patch_person(&alice, "a", set).await.status, 200);
    };
    assert_eq!(put_person(&alice, "a", json!({"name": "Ann"})).await.status, 201);
    let first = versions(&mia).await;
    write(json!({"salary": 1})).await;
    // The oldest version that is kept began with a hidden change. The new index tells when the region has the setting.
    alter_people(&alice, json!({"history_days": 1, "add_indexes": [["city"]]})).await;
    write(json!({"salary": 2})).await;
    assert_eq!(versions(&mia).await, first);
    let past_record = mia.get(&format!("{PEOPLE}/records/a?at={}", first[0]["began_ms"])).await;
    assert_eq!(past_record.json(), first[0]["record"]);
    write(json!({"name": "Anna"})).await;
    write(json!({"salary": 3})).await;
    let all_versions = versions(&alice).await;
    let visible = versions(&mia).await;
    assert_eq!((all_versions.len(), visible.len()), (4, 2));
    assert_eq!((&visible[0]["began_ms"], &visible[1]), (&all_versions[1]["began_ms"], &first[0]));
}

#[tokio::test(start_paused = true)]
async fn overwrite_applies_default_of_masked_field_only_to_new_records() {
    let (alice, mia) =
        start_with_people(json!({"change_fields": [{"name": "salary", "kind": "int", "default": 7}]})).await;
    let overwrite = async |key: &str| {
        let put = json!({"op": "put", "table": "people", "key": key, "fields": {"name": "Eva"}, "overwrite": true});
        mia.post(TRANSACTIONS, json!({"operations": [put]})).await
    };
    assert_eq!(put_person(&alice, "old", json!({"name": "Ann", "salary": 1})).await.status, 201);
    for (key, salary) in [("old", 1), ("new", 7)] {
        assert_eq!(overwrite(key).await.status, 200);
        assert_eq!(person_fields(&alice, key).await, json!({"name": "Eva", "salary": salary}));
    }
    let required = json!({"change_fields": [{"name": "salary", "kind": "int", "required": true}]});
    // With a default in a unique index, a conflict would confirm a guessed value.
    let unique =
        json!({"change_fields": [{"name": "salary", "kind": "int", "default": 5}], "add_unique_indexes": [["salary"]]});
    for changes in [required, unique] {
        alter_people(&alice, changes).await;
        let refused = overwrite("newer").await;
        assert_eq!(refused.problem_type(), "forbidden");
        assert!(refused.text().contains("may not write") && !refused.text().contains("salary"), "{}", refused.text());
        assert_eq!(overwrite("old").await.status, 200);
    }
}

#[tokio::test(start_paused = true)]
async fn unique_violation_message_omits_hidden_field_names() {
    let (alice, mia) = start_with_people(json!({"add_unique_indexes": [["city", "salary"]]})).await;
    for (key, city) in [("a", "Bern"), ("b", "Chur")] {
        assert_eq!(put_person(&alice, key, json!({"city": city, "salary": 1})).await.status, 201);
    }
    for (client, names) in [(&alice, "city, salary"), (&mia, "values")] {
        let refused = patch_person(client, "b", json!({"city": "Bern"})).await.json();
        assert_eq!(refused["detail"], format!("another record has the same {names}, which must be unique"));
    }
}

#[tokio::test(start_paused = true)]
async fn reference_field_reveals_no_hidden_table_or_record() {
    let (alice, mia) =
        start_with_people(json!({"change_fields": [{"name": "city", "kind": "text", "references": "calls"}]})).await;
    for (key, fields, status) in [("hidden", json!({"a": 1}), 422), ("visible", json!({"b": "x"}), 201)] {
        assert_eq!(
            alice.send_json("PUT", &format!("{RECORDS}/{key}"), &[], json!({"fields": fields})).await.status,
            201
        );
        assert_eq!(put_person(&mia, key, json!({"city": key})).await.status, status);
    }
    let rita = alice.add_user("rita", "acme", alice.limited_grant(Role::Reader, &[("people", "city")])).await;
    assert_eq!(mia.get(PEOPLE).await.json()["fields"][1]["references"], "calls");
    for path in [PEOPLE, TABLES] {
        let description = rita.get(path).await.text();
        assert!(description.contains("city") && !description.contains("calls"), "{description}");
    }
}

#[tokio::test(start_paused = true)]
async fn conflict_list_skips_hidden_and_retired_fields() {
    let network = MemoryNetwork::new(7);
    let list = "/v1/tenants/acme/conflicts?limit=2";
    let [eu, us] = Client::start_regions(&network, ["eu", "us"]).await;
    let added = json!({"add_fields": [{"name": "c", "kind": "text"}]});
    assert_eq!(eu.send_json("PATCH", CALLS, &[], added).await.status, 200);
    let rita = eu.add_user("rita", "acme", eu.limited_grant(Role::Reader, &[("calls", "b")])).await;
    wait_until(async || us.node.control().user("rita").map(|_| ())).await;
    network.partition(&[eu.node.local.id], &[us.node.local.id]);
    for (key, field) in [("w", "c"), ("x", "b"), ("y", "c"), ("z", "c")] {
        for (client, text) in [(&eu, "one"), (&us, "other")] {
            let body = json!({"fields": {field: text}});
            assert_eq!(client.send_json("PUT", &format!("{RECORDS}/{key}"), &[], body).await.status, 201);
        }
    }
    network.heal_all();
    wait_until(async || (keys_by_page(&eu, list, "conflicts").await.concat().len() == 4).then_some(())).await;
    assert_eq!(keys_by_page(&rita, list, "conflicts").await, ["x"]);
    let retire = json!({"retire_fields": ["c"]});
    wait_until(async || {
        eu.send_json("PATCH", CALLS, &[], retire.clone()).await;
        eu.get(CALLS).await.json()["fields"].get(2).is_none().then_some(())
    })
    .await;
    assert_eq!(keys_by_page(&eu, list, "conflicts").await, ["x"]);
}

#[tokio::test(start_paused = true)]
async fn waiting_feed_request_fails_after_grant_is_revoked() {
    let (alice, mia) = start_with_people(json!({"history_days": 1})).await;
    let changes = format!("{PEOPLE}/changes");
    let token = mia.get(&changes).await.header("holdfast-session").to_owned();
    let position = [("holdfast-session", token.as_str())];
    let revoke = async {
        assert_eq!(alice.send_json("PATCH", "/v1/users/mia", &[], json!({"grants": []})).await.status, 200);
        assert_eq!(put_person(&alice, "a", json!({"name": "Ann"})).await.status, 201);
    };
    let (feed, ()) = tokio::join!(biased; mia.send("GET", &changes, &position, ""), revoke);
    assert!(feed.status.is_client_error(), "{}", feed.text());
}

#[tokio::test(start_paused = true)]
async fn table_swap_does_not_reveal_whether_record_key_exists() {
    let (alice, _) = start_with_people(json!({"history_days": 1})).await;
    let tara = alice.add_user("tara", "acme", Grant::unrestricted(Role::TenantAdmin)).await;
    let erase = async |table: &str| {
        assert_eq!(tara.post("/v1/tenants/acme/erasures", json!({"records": {table: ["guess"]}})).await.status, 202);
    };
    let swap = async || tara.send_json("PATCH", CALLS, &[], json!({"swap_with": "people"})).await;
    erase("calls").await;
    let refused = swap().await;
    assert!(refused.status == 409 && refused.text().contains("may have records"), "{}", refused.text());
    erase("people").await;
    assert_eq!(swap().await.status, 200);
}

#[tokio::test(start_paused = true)]
async fn table_copy_progress_shows_record_count_only_to_readers() {
    let network = MemoryNetwork::new(7);
    let [alice, us, ap] = Client::start_regions(&network, ["eu", "us", "ap"]).await;
    let tara = alice.add_user("tara", "acme", Grant::unrestricted(Role::TenantAdmin)).await;
    // The copy stays in the list while it waits for the region that is cut off.
    network.partition(&[alice.node.local.id, us.node.local.id], &[ap.node.local.id]);
    assert_eq!(alice.put_record(&format!("{RECORDS}/k"), &[]).await.status, 201);
    let copy = format!("{CALLS}/copy");
    wait_until(async || (tara.post(&copy, json!({"name": "before"})).await.status != 503).then_some(())).await;
    wait_until(async || (alice.get(TABLES).await.json()["copying"][0]["records"] == 1).then_some(())).await;
    let copying = json!([{"name": "before", "from": "calls", "records": null}]);
    assert_eq!(tara.get(TABLES).await.json()["copying"], copying);
}
