//! Records: versions, preconditions, retries, pages, transactions, field masks.

use crate::client::Client;
use crate::harness::{TestCluster, wait_until};
use crate::people::{self, TestTenant, record_path};
use reqwest::Method;
use serde_json::json;

const TRANSACTIONS: &str = "/v1/tenants/acme/transactions";
const RECORDS: &str = "/v1/tenants/acme/tables/contacts/records";

async fn create_acme(cluster: &TestCluster) -> TestTenant {
    TestTenant::create(&people::login_first_admin(cluster, &cluster.client("eu-1")).await, "acme").await
}

#[tokio::test]
async fn record_changes_require_matching_precondition() {
    let cluster = TestCluster::start("eu", "1").await;
    let agent = create_acme(&cluster).await.agent;
    let path = record_path("acme", "grace");
    let created = agent.put(&path, json!({"fields": {"name": "Grace", "city": "Bern"}})).await.assert_status(201);
    let first_etag = created.header("etag").to_owned();
    assert_eq!(agent.get(&path).await.assert_status(200).header("etag"), first_etag);
    let replacement = json!({"fields": {"name": "Other"}});
    agent.put(&path, replacement.clone()).await.assert_problem(428, "precondition-required");
    agent
        .request(Method::PATCH, &path)
        .json(&json!({"set": {"city": "Basel"}}))
        .send()
        .await
        .assert_problem(428, "precondition-required");
    agent.request(Method::DELETE, &path).send().await.assert_problem(428, "precondition-required");
    agent
        .request(Method::PUT, &path)
        .header("if-none-match", "*")
        .json(&replacement)
        .send()
        .await
        .assert_problem(412, "precondition-failed");
    let patched = agent.request(Method::PATCH, &path).header("if-match", &first_etag);
    let second_etag =
        patched.json(&json!({"set": {"city": "Basel"}, "increment": {"visits": 3}})).send().await.assert_status(200);
    let second_etag = second_etag.header("etag").to_owned();
    assert_ne!(first_etag, second_etag);
    agent
        .request(Method::DELETE, &path)
        .header("if-match", &first_etag)
        .send()
        .await
        .assert_problem(412, "precondition-failed");
    let read = agent.get(&path).await.assert_status(200).json();
    assert_eq!(read["fields"], json!({"name": "Grace", "city": "Basel", "visits": 3}));
    agent.request(Method::GET, &path).header("if-none-match", &second_etag).send().await.assert_status(304);
    agent.request(Method::DELETE, &path).header("if-match", &second_etag).send().await.assert_status(204);
    agent.get(&path).await.assert_problem(404, "not-found");
    // Deleted fields do not return with the next record of the same key.
    agent.put(&path, json!({"fields": {"name": "Hopper"}})).await.assert_status(201);
    assert_eq!(agent.get(&path).await.assert_status(200).json()["fields"], json!({"name": "Hopper"}));
}

#[tokio::test]
async fn rejection_of_invalid_record_lists_every_violation() {
    let cluster = TestCluster::start("eu", "1").await;
    let agent = create_acme(&cluster).await.agent;
    let invalid = json!({"fields": {"name": 5, "visits": "many", "nothing": true}});
    let refused = agent.put(&record_path("acme", "k"), invalid).await.assert_problem(422, "invalid").json();
    let locations: Vec<&str> =
        refused["violations"].as_array().unwrap().iter().filter_map(|violation| violation["at"].as_str()).collect();
    assert_eq!(locations, ["fields.name", "fields.nothing", "fields.visits"]);
    agent.get(&record_path("acme", "k")).await.assert_problem(404, "not-found");
    let long = json!({"fields": {"name": "x".repeat(65 * 1024)}});
    agent.put(&record_path("acme", "k"), long).await.assert_problem(422, "invalid");
    agent
        .put(&record_path("acme", &"k".repeat(513)), json!({"fields": {"name": "a"}}))
        .await
        .assert_problem(422, "invalid");
}

#[tokio::test]
async fn counter_overflow_is_rejected() {
    let cluster = TestCluster::start("eu", "1").await;
    let agent = create_acme(&cluster).await.agent;
    let path = record_path("acme", "full");
    agent.put(&path, json!({"fields": {"visits": i64::MAX}})).await.assert_status(201);
    let patch = async |amount: i64| {
        let request = agent.request(Method::PATCH, &path).header("if-match", "*");
        request.json(&json!({"set": {"name": "new"}, "increment": {"visits": amount}})).send().await
    };
    let refused = patch(1).await.assert_problem(422, "invalid").json();
    assert_eq!(refused["violations"][0]["at"], "increment.visits", "{refused:#}");
    assert_eq!(agent.get(&path).await.assert_status(200).json()["fields"], json!({"visits": i64::MAX}));
    patch(-7).await.assert_status(200);
    assert_eq!(
        agent.get(&path).await.assert_status(200).json()["fields"],
        json!({"name": "new", "visits": i64::MAX - 7})
    );
}

#[tokio::test]
async fn record_values_can_be_written_and_read_as_numbers_or_text() {
    let cluster = TestCluster::start("eu", "1").await;
    let tenant = create_acme(&cluster).await;
    let fields = json!([
        {"name": "number", "kind": "int"},
        {"name": "moment", "kind": "time"},
        {"name": "note", "kind": "text"},
        {"name": "count", "kind": "int", "merge": "counter"},
    ]);
    tenant.admin.post("/v1/tenants/acme/tables", json!({"name": "forms", "fields": fields})).await.assert_status(201);
    let path = "/v1/tenants/acme/tables/forms/records/k";
    let input = json!({"number": "9007199254740993", "moment": "2026-12-18T02:00:00+01:00", "note": "a", "count": 2.0});
    tenant.agent.put(path, json!({"fields": input})).await.assert_status(201);
    let read = async |query: &str| {
        tenant.agent.get(&format!("{path}{query}")).await.assert_status(200).json()["fields"].clone()
    };
    let numbers =
        json!({"number": 9_007_199_254_740_993_i64, "moment": 1_797_555_600_000_i64, "note": "a", "count": 2});
    assert_eq!(read("").await, numbers);
    let text = json!({"number": "9007199254740993", "moment": "2026-12-18T01:00:00.000Z", "note": "a", "count": "2"});
    assert_eq!(read("?values=text").await, text);
    let replace = async |fields: serde_json::Value| {
        let request =
            tenant.agent.request(Method::PUT, path).header("if-match", "*").header("if-none-match", "\"other\"");
        request.json(&json!({"fields": fields})).send().await.assert_status(200);
    };
    replace(text).await;
    assert_eq!(read("").await, numbers, "the text form is accepted as input");
    replace(json!({"number": 1e3, "note": null})).await;
    assert_eq!(read("").await, json!({"number": 1000, "note": null, "count": 0}));
    let listed = tenant.agent.get("/v1/tenants/acme/tables/forms/records?values=text").await.assert_status(200).json();
    assert_eq!(listed["records"][0]["fields"], json!({"number": "1000", "note": null, "count": "0"}));
    let missing = json!({"operations": [
        {"op": "patch", "table": "forms", "key": "k", "increment": {"count": 1}, "if_match": "*"},
        {"op": "delete", "table": "forms", "key": "never-was"},
    ]});
    assert_eq!(tenant.agent.post(TRANSACTIONS, missing).await.assert_problem(404, "not-found").json()["operation"], 1);
}

#[tokio::test]
async fn request_with_idempotency_key_is_applied_once() {
    let cluster = TestCluster::start("eu", "1").await;
    let agent = create_acme(&cluster).await.agent;
    let path = record_path("acme", "counted");
    agent.put(&path, json!({"fields": {"visits": 0}})).await.assert_status(201);
    let increment = async |amount: i64| {
        let request = agent.request(Method::PATCH, &path).header("if-match", "*").header("idempotency-key", "order-7");
        request.json(&json!({"increment": {"visits": amount}})).send().await
    };
    let original = increment(1).await.assert_status(200);
    assert_eq!(original.header("idempotency-replayed"), "");
    let replayed = increment(1).await.assert_status(200);
    assert_eq!(replayed.header("idempotency-replayed"), "true");
    assert_eq!(original.header("etag"), replayed.header("etag"));
    increment(2).await.assert_problem(422, "idempotency-reuse");
    assert_eq!(agent.get(&path).await.assert_status(200).json()["fields"]["visits"], 1);
}

#[tokio::test]
async fn pagination_returns_all_records_in_order() {
    let cluster = TestCluster::start("eu", "1").await;
    let agent = create_acme(&cluster).await.agent;
    let keys: Vec<String> = (0..130).map(|number| format!("k-{number:03}")).collect();
    for chunk in keys.chunks(65) {
        let put = |key: &String| json!({"op": "put", "table": "contacts", "key": key, "fields": {"name": key}});
        let operations: Vec<_> = chunk.iter().map(put).collect();
        agent.post(TRANSACTIONS, json!({"operations": operations})).await.assert_status(200);
    }
    let mut listed = Vec::new();
    let mut token = String::new();
    loop {
        let page = agent.get(&format!("{RECORDS}?limit=40{token}")).await.assert_status(200).json();
        let records = page["records"].as_array().unwrap().clone();
        assert!(records.len() <= 40);
        listed.extend(records.iter().map(|record| record["key"].as_str().unwrap().to_owned()));
        match page["next_page_token"].as_str() {
            Some(next) => token = format!("&page_token={next}"),
            None => break,
        }
    }
    assert_eq!(listed, keys);
    let list = async |query: &str| {
        let page = agent.get(&format!("{RECORDS}?{query}")).await.assert_status(200).json();
        page["records"].as_array().unwrap().len()
    };
    assert_eq!(list("prefix=k-01").await, 10);
    assert_eq!(list("from=k-120&to=k-125").await, 5);
    agent.get(&format!("{RECORDS}?limit=40&prefix=k-0{token}")).await.assert_problem(422, "invalid");
    agent.get(&format!("{RECORDS}?limit=501")).await.assert_problem(422, "invalid");
    agent.get(&format!("{RECORDS}?page_token=nonsense")).await.assert_problem(422, "invalid");
}

#[tokio::test]
async fn transaction_applies_all_operations_or_none() {
    let cluster = TestCluster::start("eu", "1").await;
    let agent = create_acme(&cluster).await.agent;
    let put =
        |key: &str, visits: i64| json!({"op": "put", "table": "contacts", "key": key, "fields": {"visits": visits}});
    agent.post(TRANSACTIONS, json!({"operations": [put("a", 10), put("b", 0)]})).await.assert_status(200);
    let add = |key: &str, amount: i64| json!({"op": "patch", "table": "contacts", "key": key, "increment": {"visits": amount}});
    agent.post(TRANSACTIONS, json!({"operations": [add("a", -3), add("b", 3)]})).await.assert_status(200);
    let broken =
        json!({"operations": [add("a", -3), {"op": "check", "table": "contacts", "key": "b", "if_none_match": "*"}]});
    let refused = agent.post(TRANSACTIONS, broken).await.assert_problem(412, "precondition-failed").json();
    assert_eq!(refused["operation"], 1);
    agent
        .post(TRANSACTIONS, json!({"operations": [add("a", 1), add("none", 1)]}))
        .await
        .assert_problem(404, "not-found");
    agent.post(TRANSACTIONS, json!({"operations": [add("a", 1), add("a", 1)]})).await.assert_problem(422, "invalid");
    agent.post(TRANSACTIONS, json!({"operations": []})).await.assert_problem(422, "invalid");
    for (key, visits) in [("a", 7), ("b", 3)] {
        assert_eq!(
            agent.get(&record_path("acme", key)).await.assert_status(200).json()["fields"]["visits"],
            visits,
            "{key}"
        );
    }
}

#[tokio::test]
async fn field_outside_users_grant_is_hidden_and_unwritable() {
    let cluster = TestCluster::start("eu", "1").await;
    let acme = create_acme(&cluster).await;
    let grants = json!([{"role": "agent", "tables": {"contacts": ["name"]}}]);
    let masked: Client = people::create_user(&acme.admin, "acme-mia", "acme", grants).await;
    let path = record_path("acme", "k");
    acme.agent.put(&path, json!({"fields": {"name": "Grace", "city": "Bern"}})).await.assert_status(201);
    let visible = masked.get(&path).await.assert_status(200);
    assert_eq!(visible.json()["fields"], json!({"name": "Grace"}));
    let etag = visible.header("etag").to_owned();
    acme.agent.patch(&path, json!({"set": {"city": "Basel"}})).await.assert_status(200);
    assert_eq!(masked.get(&path).await.assert_status(200).header("etag"), etag, "a hidden change shows in the tag");
    masked.patch(&path, json!({"set": {"city": "Chur"}})).await.assert_problem(422, "invalid");
    masked.get(&format!("{path}?fields=city")).await.assert_problem(422, "invalid");
    masked.request(Method::DELETE, &path).header("if-match", "*").send().await.assert_problem(403, "forbidden");
    let table = masked.get("/v1/tenants/acme/tables/contacts").await.assert_status(200).json();
    assert_eq!(table["fields"].as_array().map(Vec::len), Some(1));
    // A put replaces the fields that the session can see, and leaves the others.
    let put = masked.request(Method::PUT, &path).header("if-match", &etag).json(&json!({"fields": {"name": "Hopper"}}));
    put.send().await.assert_status(200);
    assert_eq!(
        acme.agent.get(&path).await.assert_status(200).json()["fields"],
        json!({"name": "Hopper", "city": "Basel"})
    );
}

#[tokio::test]
async fn indexed_queries_follow_schema_changes() {
    const TABLE: &str = "/v1/tenants/acme/tables/contacts";
    let cluster = TestCluster::start("eu", "1").await;
    let TestTenant { admin, agent } = create_acme(&cluster).await;
    for (key, name, city) in [("a", "Anna", "Basel"), ("b", "Bob", "Bern"), ("c", "Andrea", "Basel")] {
        agent.put(&record_path("acme", key), json!({"fields": {"name": name, "city": city}})).await.assert_status(201);
    }
    let find = async |query: &str| agent.get(&format!("{RECORDS}?{query}")).await;
    let refused = find("filter=city%3DBasel").await.assert_problem(422, "invalid").json();
    assert!(refused["violations"][0]["message"].as_str().unwrap().contains(r#"{"add_indexes":[["city"]]}"#));
    let change = async |changes| admin.request(Method::PATCH, TABLE).json(&changes).send().await;
    agent
        .request(Method::PATCH, TABLE)
        .json(&json!({"add_indexes": [["city"]]}))
        .send()
        .await
        .assert_problem(403, "forbidden");
    change(json!({"add_indexes": [["city", "name"]]})).await.assert_status(200);
    wait_until("the index is ready", async || {
        (agent.get(TABLE).await.assert_status(200).json()["indexes"][0]["ready"] == true).then_some(())
    })
    .await;
    let keys = |response: crate::client::TestResponse| -> Vec<String> {
        let records = response.assert_status(200).json()["records"].as_array().unwrap().clone();
        records.iter().map(|record| record["key"].as_str().unwrap().to_owned()).collect()
    };
    assert_eq!(keys(find("filter=city%3DBasel").await), ["c", "a"], "sorted by name");
    assert_eq!(keys(find("filter=city%3DBasel%20AND%20name%3D%22Ann*%22&level=local").await), ["a"]);
    assert_eq!(keys(find("order=city").await), ["c", "a", "b"]);

    let renamed = json!({"rename_fields": {"city": "town"}, "add_fields": [{"name": "email", "kind": "text"}]});
    change(renamed).await.assert_status(200);
    agent
        .patch(&record_path("acme", "a"), json!({"set": {"town": "Bern", "email": "a@example.org"}}))
        .await
        .assert_status(200);
    assert_eq!(keys(find("filter=town%3DBern").await), ["a", "b"]);
    find("filter=city%3DBern").await.assert_problem(422, "invalid");
    change(json!({"retire_fields": ["town"]})).await.assert_problem(422, "invalid");
    change(json!({"drop_indexes": [["town", "name"]], "retire_fields": ["town"]})).await.assert_status(200);
    let remaining = agent.get(&record_path("acme", "a")).await.assert_status(200).json();
    assert_eq!(remaining["fields"], json!({"name": "Anna", "email": "a@example.org"}));
}
