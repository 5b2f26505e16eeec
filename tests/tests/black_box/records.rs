//! Records: versions, preconditions, retries, pages, transactions, field masks.

use crate::bed::{Bed, until};
use crate::client::Client;
use crate::people::{self, Tenant, record};
use reqwest::Method;
use serde_json::json;

const TRANSACTIONS: &str = "/v1/tenants/acme/transactions";
const RECORDS: &str = "/v1/tenants/acme/tables/contacts/records";

async fn acme(bed: &Bed) -> Tenant {
    Tenant::create(&people::first(bed, &bed.client("eu-1")).await, "acme").await
}

#[tokio::test]
async fn a_record_changes_only_for_who_says_what_they_saw() {
    let bed = Bed::start("eu", "1").await;
    let agent = acme(&bed).await.agent;
    let path = record("acme", "grace");
    let created = agent.put(&path, json!({"fields": {"name": "Grace", "city": "Bern"}})).await.is(201);
    let first = created.header("etag").to_owned();
    assert_eq!(agent.get(&path).await.is(200).header("etag"), first);
    let again = json!({"fields": {"name": "Other"}});
    agent.put(&path, again.clone()).await.problem(428, "precondition-required");
    agent
        .ask(Method::PATCH, &path)
        .json(&json!({"set": {"city": "Basel"}}))
        .send()
        .await
        .problem(428, "precondition-required");
    agent.ask(Method::DELETE, &path).send().await.problem(428, "precondition-required");
    agent
        .ask(Method::PUT, &path)
        .header("if-none-match", "*")
        .json(&again)
        .send()
        .await
        .problem(412, "precondition-failed");
    let patched = agent.ask(Method::PATCH, &path).header("if-match", &first);
    let second = patched.json(&json!({"set": {"city": "Basel"}, "increment": {"visits": 3}})).send().await.is(200);
    let second = second.header("etag").to_owned();
    assert_ne!(first, second);
    agent.ask(Method::DELETE, &path).header("if-match", &first).send().await.problem(412, "precondition-failed");
    let read = agent.get(&path).await.is(200).json();
    assert_eq!(read["fields"], json!({"name": "Grace", "city": "Basel", "visits": 3}));
    agent.ask(Method::GET, &path).header("if-none-match", &second).send().await.is(304);
    agent.ask(Method::DELETE, &path).header("if-match", &second).send().await.is(204);
    agent.get(&path).await.problem(404, "not-found");
    // Deleted fields do not return with the next record of the same key.
    agent.put(&path, json!({"fields": {"name": "Hopper"}})).await.is(201);
    assert_eq!(agent.get(&path).await.is(200).json()["fields"], json!({"name": "Hopper"}));
}

#[tokio::test]
async fn what_does_not_fit_the_table_is_refused_with_every_reason() {
    let bed = Bed::start("eu", "1").await;
    let agent = acme(&bed).await.agent;
    let wrong = json!({"fields": {"name": 5, "visits": "many", "nothing": true}});
    let refused = agent.put(&record("acme", "k"), wrong).await.problem(422, "invalid").json();
    let at: Vec<&str> = refused["violations"].as_array().unwrap().iter().filter_map(|one| one["at"].as_str()).collect();
    assert_eq!(at, ["fields.name", "fields.nothing", "fields.visits"]);
    agent.get(&record("acme", "k")).await.problem(404, "not-found");
    let long = json!({"fields": {"name": "x".repeat(65 * 1024)}});
    agent.put(&record("acme", "k"), long).await.problem(422, "invalid");
    agent.put(&record("acme", &"k".repeat(513)), json!({"fields": {"name": "a"}})).await.problem(422, "invalid");
}

#[tokio::test]
async fn a_counter_does_not_go_over_its_top() {
    let bed = Bed::start("eu", "1").await;
    let agent = acme(&bed).await.agent;
    let path = record("acme", "full");
    agent.put(&path, json!({"fields": {"visits": i64::MAX}})).await.is(201);
    let patch = async |by: i64| {
        let ask = agent.ask(Method::PATCH, &path).header("if-match", "*");
        ask.json(&json!({"set": {"name": "new"}, "increment": {"visits": by}})).send().await
    };
    let refused = patch(1).await.problem(422, "invalid").json();
    assert_eq!(refused["violations"][0]["at"], "increment.visits", "{refused:#}");
    assert_eq!(agent.get(&path).await.is(200).json()["fields"], json!({"visits": i64::MAX}));
    patch(-7).await.is(200);
    assert_eq!(agent.get(&path).await.is(200).json()["fields"], json!({"name": "new", "visits": i64::MAX - 7}));
}

#[tokio::test]
async fn a_record_has_the_fields_it_was_given_in_the_form_that_is_asked_for() {
    let bed = Bed::start("eu", "1").await;
    let tenant = acme(&bed).await;
    let fields = json!([
        {"name": "number", "kind": "int"},
        {"name": "moment", "kind": "time"},
        {"name": "note", "kind": "text"},
        {"name": "count", "kind": "int", "merge": "counter"},
    ]);
    tenant.admin.post("/v1/tenants/acme/tables", json!({"name": "forms", "fields": fields})).await.is(201);
    let path = "/v1/tenants/acme/tables/forms/records/k";
    let all = json!({"number": "9007199254740993", "moment": "2026-12-18T02:00:00+01:00", "note": "a", "count": 2.0});
    tenant.agent.put(path, json!({"fields": all})).await.is(201);
    let read = async |query: &str| tenant.agent.get(&format!("{path}{query}")).await.is(200).json()["fields"].clone();
    let numbers =
        json!({"number": 9_007_199_254_740_993_i64, "moment": 1_797_555_600_000_i64, "note": "a", "count": 2});
    assert_eq!(read("").await, numbers);
    let text = json!({"number": "9007199254740993", "moment": "2026-12-18T01:00:00.000Z", "note": "a", "count": "2"});
    assert_eq!(read("?values=text").await, text);
    let replace = async |fields: serde_json::Value| {
        let ask = tenant.agent.ask(Method::PUT, path).header("if-match", "*").header("if-none-match", "\"other\"");
        ask.json(&json!({"fields": fields})).send().await.is(200);
    };
    replace(text).await;
    assert_eq!(read("").await, numbers, "the text form is accepted as input");
    replace(json!({"number": 1e3, "note": null})).await;
    assert_eq!(read("").await, json!({"number": 1000, "note": null, "count": 0}));
    let listed = tenant.agent.get("/v1/tenants/acme/tables/forms/records?values=text").await.is(200).json();
    assert_eq!(listed["records"][0]["fields"], json!({"number": "1000", "note": null, "count": "0"}));
    let missing = json!({"operations": [
        {"op": "patch", "table": "forms", "key": "k", "increment": {"count": 1}, "if_match": "*"},
        {"op": "delete", "table": "forms", "key": "never-was"},
    ]});
    assert_eq!(tenant.agent.post(TRANSACTIONS, missing).await.problem(404, "not-found").json()["operation"], 1);
}

#[tokio::test]
async fn a_request_with_a_key_happens_once() {
    let bed = Bed::start("eu", "1").await;
    let agent = acme(&bed).await.agent;
    let path = record("acme", "counted");
    agent.put(&path, json!({"fields": {"visits": 0}})).await.is(201);
    let once = async |by: i64| {
        let ask = agent.ask(Method::PATCH, &path).header("if-match", "*").header("idempotency-key", "order-7");
        ask.json(&json!({"increment": {"visits": by}})).send().await
    };
    let first = once(1).await.is(200);
    assert_eq!(first.header("idempotency-replayed"), "");
    let second = once(1).await.is(200);
    assert_eq!(second.header("idempotency-replayed"), "true");
    assert_eq!(first.header("etag"), second.header("etag"));
    once(2).await.problem(422, "idempotency-reuse");
    assert_eq!(agent.get(&path).await.is(200).json()["fields"]["visits"], 1);
}

#[tokio::test]
async fn pages_are_the_whole_list_in_order() {
    let bed = Bed::start("eu", "1").await;
    let agent = acme(&bed).await.agent;
    let keys: Vec<String> = (0..130).map(|number| format!("k-{number:03}")).collect();
    for chunk in keys.chunks(65) {
        let put = |key: &String| json!({"op": "put", "table": "contacts", "key": key, "fields": {"name": key}});
        let operations: Vec<_> = chunk.iter().map(put).collect();
        agent.post(TRANSACTIONS, json!({"operations": operations})).await.is(200);
    }
    let mut seen = Vec::new();
    let mut token = String::new();
    loop {
        let page = agent.get(&format!("{RECORDS}?limit=40{token}")).await.is(200).json();
        let records = page["records"].as_array().unwrap().clone();
        assert!(records.len() <= 40);
        seen.extend(records.iter().map(|record| record["key"].as_str().unwrap().to_owned()));
        match page["next_page_token"].as_str() {
            Some(next) => token = format!("&page_token={next}"),
            None => break,
        }
    }
    assert_eq!(seen, keys);
    let list = async |query: &str| {
        let page = agent.get(&format!("{RECORDS}?{query}")).await.is(200).json();
        page["records"].as_array().unwrap().len()
    };
    assert_eq!(list("prefix=k-01").await, 10);
    assert_eq!(list("from=k-120&to=k-125").await, 5);
    agent.get(&format!("{RECORDS}?limit=40&prefix=k-0{token}")).await.problem(422, "invalid");
    agent.get(&format!("{RECORDS}?limit=501")).await.problem(422, "invalid");
    agent.get(&format!("{RECORDS}?page_token=nonsense")).await.problem(422, "invalid");
}

#[tokio::test]
async fn a_transaction_happens_as_a_whole_or_not_at_all() {
    let bed = Bed::start("eu", "1").await;
    let agent = acme(&bed).await.agent;
    let put =
        |key: &str, visits: i64| json!({"op": "put", "table": "contacts", "key": key, "fields": {"visits": visits}});
    agent.post(TRANSACTIONS, json!({"operations": [put("a", 10), put("b", 0)]})).await.is(200);
    let add = |key: &str, by: i64| json!({"op": "patch", "table": "contacts", "key": key, "increment": {"visits": by}});
    agent.post(TRANSACTIONS, json!({"operations": [add("a", -3), add("b", 3)]})).await.is(200);
    let broken =
        json!({"operations": [add("a", -3), {"op": "check", "table": "contacts", "key": "b", "if_none_match": "*"}]});
    let refused = agent.post(TRANSACTIONS, broken).await.problem(412, "precondition-failed").json();
    assert_eq!(refused["operation"], 1);
    agent.post(TRANSACTIONS, json!({"operations": [add("a", 1), add("none", 1)]})).await.problem(404, "not-found");
    agent.post(TRANSACTIONS, json!({"operations": [add("a", 1), add("a", 1)]})).await.problem(422, "invalid");
    agent.post(TRANSACTIONS, json!({"operations": []})).await.problem(422, "invalid");
    for (key, visits) in [("a", 7), ("b", 3)] {
        assert_eq!(agent.get(&record("acme", key)).await.is(200).json()["fields"]["visits"], visits, "{key}");
    }
}

#[tokio::test]
async fn a_field_that_is_not_granted_does_not_exist() {
    let bed = Bed::start("eu", "1").await;
    let acme = acme(&bed).await;
    let grants = json!([{"role": "agent", "tables": {"contacts": ["name"]}}]);
    let masked: Client = people::person(&acme.admin, "acme-mia", "acme", grants).await;
    let path = record("acme", "k");
    acme.agent.put(&path, json!({"fields": {"name": "Grace", "city": "Bern"}})).await.is(201);
    let seen = masked.get(&path).await.is(200);
    assert_eq!(seen.json()["fields"], json!({"name": "Grace"}));
    let tag = seen.header("etag").to_owned();
    acme.agent.patch(&path, json!({"set": {"city": "Basel"}})).await.is(200);
    assert_eq!(masked.get(&path).await.is(200).header("etag"), tag, "a hidden change shows in the tag");
    masked.patch(&path, json!({"set": {"city": "Chur"}})).await.problem(422, "invalid");
    masked.get(&format!("{path}?fields=city")).await.problem(422, "invalid");
    masked.ask(Method::DELETE, &path).header("if-match", "*").send().await.problem(403, "forbidden");
    let table = masked.get("/v1/tenants/acme/tables/contacts").await.is(200).json();
    assert_eq!(table["fields"].as_array().map(Vec::len), Some(1));
    // A put replaces the fields that the session can see, and leaves the others.
    let put = masked.ask(Method::PUT, &path).header("if-match", &tag).json(&json!({"fields": {"name": "Hopper"}}));
    put.send().await.is(200);
    assert_eq!(acme.agent.get(&path).await.is(200).json()["fields"], json!({"name": "Hopper", "city": "Basel"}));
}

#[tokio::test]
async fn records_are_found_by_their_fields_while_the_table_changes() {
    const TABLE: &str = "/v1/tenants/acme/tables/contacts";
    let bed = Bed::start("eu", "1").await;
    let Tenant { admin, agent } = acme(&bed).await;
    for (key, name, city) in [("a", "Anna", "Basel"), ("b", "Bob", "Bern"), ("c", "Andrea", "Basel")] {
        agent.put(&record("acme", key), json!({"fields": {"name": name, "city": city}})).await.is(201);
    }
    let find = async |query: &str| agent.get(&format!("{RECORDS}?{query}")).await;
    let refused = find("filter=city%3DBasel").await.problem(422, "invalid").json();
    assert!(refused["violations"][0]["message"].as_str().unwrap().contains(r#"{"add_indexes":[["city"]]}"#));
    let change = async |changes| admin.ask(Method::PATCH, TABLE).json(&changes).send().await;
    agent.ask(Method::PATCH, TABLE).json(&json!({"add_indexes": [["city"]]})).send().await.problem(403, "forbidden");
    change(json!({"add_indexes": [["city", "name"]]})).await.is(200);
    until("the index is ready", async || {
        (agent.get(TABLE).await.is(200).json()["indexes"][0]["ready"] == true).then_some(())
    })
    .await;
    let keys = |answer: crate::client::Answer| -> Vec<String> {
        let records = answer.is(200).json()["records"].as_array().unwrap().clone();
        records.iter().map(|record| record["key"].as_str().unwrap().to_owned()).collect()
    };
    assert_eq!(keys(find("filter=city%3DBasel").await), ["c", "a"], "sorted by name");
    assert_eq!(keys(find("filter=city%3DBasel%20AND%20name%3D%22Ann*%22&level=local").await), ["a"]);
    assert_eq!(keys(find("order=city").await), ["c", "a", "b"]);

    let renamed = json!({"rename_fields": {"city": "town"}, "add_fields": [{"name": "email", "kind": "text"}]});
    change(renamed).await.is(200);
    agent.patch(&record("acme", "a"), json!({"set": {"town": "Bern", "email": "a@example.org"}})).await.is(200);
    assert_eq!(keys(find("filter=town%3DBern").await), ["a", "b"]);
    find("filter=city%3DBern").await.problem(422, "invalid");
    change(json!({"retire_fields": ["town"]})).await.problem(422, "invalid");
    change(json!({"drop_indexes": [["town", "name"]], "retire_fields": ["town"]})).await.is(200);
    let left = agent.get(&record("acme", "a")).await.is(200).json();
    assert_eq!(left["fields"], json!({"name": "Anna", "email": "a@example.org"}));
}
