//! Tables: field types, rules for values, unique values, counters and versions, in one region and across two.

use crate::bed::{Bed, holdfast, said, until};
use crate::client::Client;
use crate::people::{self, Tenant};
use holdfast_client::{Cluster, Kind, Update};
use reqwest::Method;
use serde_json::{Value, json};
use std::collections::BTreeSet;
use std::path::Path;
use std::time::Duration;

const TABLES: &str = "/v1/tenants/acme/tables";

async fn ready(client: &Client, table: &str) {
    until("the indexes are ready", async || {
        let table = client.get(&format!("{TABLES}/{table}")).await.json();
        table["indexes"].as_array()?.iter().all(|index| index["ready"] == true).then_some(())
    })
    .await;
}

fn why(answer: &Value) -> Vec<(String, String)> {
    let text = |value: &Value| value.as_str().unwrap_or_default().to_owned();
    let faults = answer["violations"].as_array().into_iter().flatten();
    faults.map(|fault| (text(&fault["at"]), text(&fault["message"]))).collect()
}

#[tokio::test]
async fn values_have_types_and_follow_the_rules_of_their_fields() {
    let bed = Bed::start("eu", "1").await;
    let admin = people::first(&bed, &bed.client("eu-1")).await;
    let Tenant { admin: runs, agent, .. } = Tenant::create(&admin, "acme").await;
    runs.post(TABLES, json!({"name": "companies", "fields": [{"name": "name", "kind": "text"}]})).await.is(201);
    let fields = json!([
        {"name": "born", "kind": "date", "maximum": "2020-12-31"},
        {"name": "balance", "kind": "decimal", "minimum": "-100.00"},
        {"name": "tags", "kind": "list", "max_length": 2},
        {"name": "extra", "kind": "map"},
        {"name": "state", "kind": "text", "enum": ["open", "closed"], "default": "open"},
        {"name": "email", "kind": "text", "required": true, "pattern": "[^@ ]+@[^@ ]+"},
        {"name": "company", "kind": "text", "references": "companies"},
    ]);
    let people = json!({"name": "people", "fields": fields, "unique_indexes": [["email"]], "indexes": [["balance"]]});
    let made = runs.post(TABLES, people).await.is(201).json();
    assert_eq!((&made["fields"], &made["strong"]), (&with_merge(&fields), &json!(true)), "{made:#}");
    ready(&agent, "people").await;
    let at = |key: &str| format!("{TABLES}/people/records/{key}");

    agent.put(&format!("{TABLES}/companies/records/c1"), json!({"fields": {"name": "A"}})).await.is(201);
    let ann = json!({"born": "1999-02-28", "balance": "12.50", "tags": ["a", 1], "extra": {"b": [null]},
        "email": "ann@example.org", "company": "c1"});
    agent.put(&at("ann"), json!({"fields": ann})).await.is(201);
    let read = agent.get(&at("ann")).await.is(200).json();
    let mut expected = ann.clone();
    expected["state"] = json!("open");
    assert_eq!(read["fields"], expected);

    let wrong = json!({"born": "2021-01-01", "balance": -100.01, "tags": [1, 2, 3], "state": "gone", "company": "c2"});
    let told = why(&agent.put(&at("bob"), json!({"fields": wrong})).await.problem(422, "invalid").json());
    let message = |field: &str| {
        let at = format!("fields.{field}");
        told.iter().find(|(place, _)| *place == at).map_or("", |(_, message)| message).to_owned()
    };
    assert_eq!(message("born"), "at most 2020-12-31");
    assert_eq!(message("balance"), "at least -100.00");
    assert_eq!(message("tags"), "the length is 3; at most 2");
    assert_eq!(message("state"), "one of open, closed");
    assert_eq!(message("email"), "a value is required");
    let lost = json!({"email": "bob@example.org", "company": "c2"});
    let told = why(&agent.put(&at("bob"), json!({"fields": lost})).await.problem(422, "invalid").json());
    assert_eq!(told, [("fields.company".into(), "there is no record 'c2' to refer to".into())]);
    let same = agent.put(&at("bob"), json!({"fields": {"email": "ann@example.org"}})).await.problem(409, "conflict");
    assert!(same.text.contains("another record has the same email"), "{}", same.text);
    let both = json!({"operations": [
        {"op": "put", "table": "people", "key": "bob", "fields": {"email": "bob@example.org", "company": "c2"}},
        {"op": "put", "table": "companies", "key": "c2", "fields": {"name": "B"}}]});
    agent.post("/v1/tenants/acme/transactions", both).await.is(200);

    // Rules can change; stored values stay.
    let change = json!({"change_fields": [{"name": "balance", "kind": "decimal", "minimum": 20}]});
    runs.ask(Method::PATCH, &format!("{TABLES}/people")).json(&change).send().await.is(200);
    agent.patch(&at("ann"), json!({"set": {"state": "closed"}})).await.is(200);
    agent.patch(&at("ann"), json!({"set": {"balance": "19.99"}})).await.problem(422, "invalid");

    let sorted = agent.get(&format!("{TABLES}/people/records?order=balance%20desc")).await.is(200).json();
    let keys: Vec<&str> = sorted["records"].as_array().unwrap().iter().filter_map(|one| one["key"].as_str()).collect();
    assert_eq!(keys, ["ann", "bob"]);
    let count =
        async |filter: &str| agent.get(&format!("{TABLES}/people/count{filter}")).await.is(200).json()["count"].clone();
    assert_eq!((count("").await, count("?filter=balance%20%3E%2012.5").await), (json!(2), json!(0)));
    assert_eq!(count("?filter=balance%20%3E%3D%2012.5%20AND%20state%3Dclosed").await, 1);
    bed.assert_no_panic();
}

/// Adds the default merge rule, which the response names and the request omits.
fn with_merge(fields: &Value) -> Value {
    let mut fields = fields.clone();
    fields.as_array_mut().unwrap().iter_mut().for_each(|field| field["merge"] = json!("lww"));
    fields
}

#[tokio::test]
async fn earlier_versions_are_there_for_tables_that_keep_them() {
    let bed = Bed::start("eu", "1").await;
    let admin = people::first(&bed, &bed.client("eu-1")).await;
    let Tenant { admin: runs, agent, .. } = Tenant::create(&admin, "acme").await;
    let at = format!("{TABLES}/notes/records/n");
    runs.post(TABLES, json!({"name": "notes", "fields": [{"name": "text", "kind": "text"}]})).await.is(201);
    agent.put(&at, json!({"fields": {"text": "first"}})).await.is(201);
    let only = agent.get(&format!("{at}/versions")).await.is(200).json();
    assert_eq!(only["versions"].as_array().map(Vec::len), Some(1));
    agent.get(&format!("{at}?at=2001-01-01T00:00:00Z")).await.problem(422, "invalid");
    runs.ask(Method::PATCH, &format!("{TABLES}/notes")).json(&json!({"history_days": 30})).send().await.is(200);
    let versions = async || agent.get(&format!("{at}/versions")).await.is(200).json()["versions"].clone();
    until("versions are kept", async || {
        agent.patch(&at, json!({"set": {"text": "second"}})).await.is(200);
        (versions().await.as_array()?.len() > 1).then_some(())
    })
    .await;
    agent.ask(Method::DELETE, &at).header("if-match", "*").send().await.is(204);
    let all = versions().await;
    assert_eq!(all[0]["record"], Value::Null);
    assert_eq!(all[1]["record"]["fields"]["text"], "second");
    let first = all.as_array().unwrap().last().unwrap();
    assert_eq!(first["record"]["fields"]["text"], "first");
    agent.get(&at).await.problem(404, "not-found");
    let then = agent.get(&format!("{at}?at={}", all[1]["began_ms"])).await.is(200).json();
    assert_eq!(then["fields"]["text"], "second");
    agent.get(&format!("{at}?at=2001-01-01T00:00:00Z")).await.problem(404, "not-found");
    bed.assert_no_panic();
}

#[tokio::test]
async fn strong_tables_are_written_in_one_region_and_stock_never_falls_below_zero() {
    let mut bed = Bed::start("eu,us,ap", "1").await;
    let admin = people::first(&bed, &bed.client("eu-1")).await;
    let Tenant { admin: runs, agent: eu, .. } = Tenant::create(&admin, "acme").await;
    let counter = |name: &str| json!({"name": name, "kind": "int", "merge": "counter"});
    let next = json!({"name": "next", "strong": true, "fields": [counter("number")]});
    runs.post(TABLES, next).await.is(201);
    let mut stock = counter("left");
    stock["minimum"] = json!(0);
    runs.post(TABLES, json!({"name": "stock", "fields": [stock]})).await.is(201);
    let us = bed.client("us-1").with(eu.token.as_deref().unwrap());
    until("the tables are known in us", async || {
        (us.get(&format!("{TABLES}/stock")).await.status == 200).then_some(())
    })
    .await;

    // Each number of a sequence is issued once, whichever region gets the request.
    let invoice = format!("{TABLES}/next/records/invoice");
    eu.put(&invoice, json!({"fields": {"number": 0}})).await.is(201);
    let take = async |client: &Client| {
        let ask = client.ask(Method::PATCH, &invoice).header("if-match", "*").header("prefer", "return=representation");
        let answer = ask.json(&json!({"increment": {"number": 1}})).send().await.is(200);
        assert_eq!(answer.header("preference-applied"), "return=representation");
        answer.json()["record"]["fields"]["number"].as_i64().unwrap()
    };
    let mut numbers = BTreeSet::new();
    for _ in 0..10 {
        let (one, two) = tokio::join!(take(&eu), take(&us));
        assert!(numbers.insert(one) && numbers.insert(two), "{one} {two}: {numbers:?}");
    }
    assert_eq!(numbers, (1..=20).collect());
    let latest = us.get(&format!("{invoice}?level=home")).await.is(200).json();
    assert_eq!(latest["fields"]["number"], 20);

    // Stock of one region can be taken in another one, but not more than there is.
    let shelf = format!("{TABLES}/stock/records/shelf");
    eu.put(&shelf, json!({"fields": {"left": 5}})).await.is(201);
    until("the stock is known in us", async || (us.get(&shelf).await.status == 200).then_some(())).await;
    let buy = |client: &Client, count: i64| {
        let ask = client.ask(Method::PATCH, &shelf).header("if-match", "*");
        ask.json(&json!({"increment": {"left": -count}})).send()
    };
    buy(&us, 3).await.is(200);
    let refused = buy(&us, 3).await.problem(409, "conflict");
    assert!(refused.text.contains("'left' would fall below zero"), "{}", refused.text);
    let take = |count: i64| json!({"op": "patch", "table": "stock", "key": "shelf", "increment": {"left": -count}, "if_match": "*"});
    let other = json!({"op": "put", "table": "stock", "key": "other", "fields": {"left": 1}});
    let refused = us.post("/v1/tenants/acme/transactions", json!({"operations": [other, take(3)]})).await;
    let refused = refused.problem(409, "conflict");
    assert!(refused.text.contains("operations[1]: 'left' would fall below zero"), "{}", refused.text);
    buy(&eu, 2).await.is(200);
    until("both regions know that nothing is left", async || {
        let left = async |client: &Client| client.get(&shelf).await.json()["fields"]["left"].clone();
        (left(&eu).await == 0 && left(&us).await == 0).then_some(())
    })
    .await;

    // Without the home region its tables are not written, and others are.
    bed.kill("eu-1");
    until("the loss of the region is noticed", async || {
        let alone = us.patch(&invoice, json!({"increment": {"number": 1}})).await.is(503);
        alone.text.contains("region eu, which cannot be reached; nothing was done").then_some(())
    })
    .await;
    us.patch(&shelf, json!({"increment": {"left": 1}})).await.is(200);
    let unsure = buy(&us, 2).await.is(503);
    assert!(unsure.text.contains("region eu, which may have more, cannot be reached"), "{}", unsure.text);
    // A client that retries until its timeout still knows that nothing was written.
    let cluster = Cluster::new(us.base(), Some(Path::new(&bed.path("ca.pem")))).expect("an address");
    let cluster = cluster.with_token(us.token.as_deref().unwrap()).within(Duration::from_secs(4));
    let refused = cluster.table("acme", "next").update("invoice", Update::new().add("number", 1)).await;
    assert_eq!(refused.as_ref().map_err(holdfast_client::Error::kind), Err(Some(Kind::NoQuorum)), "{refused:?}");
    bed.assert_no_panic();
}

#[tokio::test]
async fn a_dropped_table_can_be_taken_back() {
    let bed = Bed::start("eu", "1").await;
    let admin = people::first(&bed, &bed.client("eu-1")).await;
    let Tenant { admin: runs, agent } = Tenant::create(&admin, "acme").await;
    let notes = || json!({"name": "notes", "fields": [{"name": "text", "kind": "text"}]});
    let first = runs.post(TABLES, notes()).await.is(201).json();
    let at = format!("{TABLES}/notes/records/n");
    agent.put(&at, json!({"fields": {"text": "kept"}})).await.is(201);
    let drop = |who: &Client| who.ask(Method::DELETE, &format!("{TABLES}/notes")).send();
    let back = async || runs.post(&format!("{TABLES}/notes/restore"), json!({})).await;
    drop(&agent).await.problem(403, "forbidden");
    drop(&runs).await.is(204);
    agent.get(&at).await.problem(404, "not-found");
    assert_eq!(runs.get(TABLES).await.is(200).json()["dropped"][0]["name"], "notes");
    let second = runs.post(TABLES, notes()).await.is(201).json();
    assert_ne!(first["id"], second["id"]);
    agent.get(&at).await.problem(404, "not-found");
    back().await.problem(409, "conflict");
    // The one that was dropped last comes back first.
    drop(&runs).await.is(204);
    assert_eq!(back().await.is(200).json()["id"], second["id"]);
    runs.ask(Method::PATCH, &format!("{TABLES}/notes")).json(&json!({"add_indexes": [["text"]]})).send().await.is(200);
}

#[tokio::test]
async fn a_field_changes_its_type_and_merge_rule_and_keeps_its_values() {
    let bed = Bed::start("eu,us", "1").await;
    let admin = people::first(&bed, &bed.client("eu-1")).await;
    let Tenant { admin: runs, agent: eu } = Tenant::create(&admin, "acme").await;
    let fields = json!([{"name": "left", "kind": "int"}, {"name": "price", "kind": "int", "minimum": 0},
        {"name": "best", "kind": "int"}, {"name": "day", "kind": "date"}]);
    runs.post(TABLES, json!({"name": "goods", "fields": fields, "indexes": [["price"]]})).await.is(201);
    let us = bed.client("us-1").with(eu.token.as_deref().unwrap());
    let at = format!("{TABLES}/goods/records/tea");
    eu.put(&at, json!({"fields": {"left": 5, "price": 7, "best": 9, "day": "2026-12-18"}})).await.is(201);
    until("the record is known in us", async || (us.get(&at).await.status == 200).then_some(())).await;

    let change = async |body: Value| runs.ask(Method::PATCH, &format!("{TABLES}/goods")).json(&body).send().await;
    let refused = change(json!({"change_fields": [{"name": "day", "kind": "int"}]})).await.problem(422, "invalid");
    let why = "'day' is date and can become text or time, not int: add another field and copy the values";
    assert!(refused.text.contains(why), "{}", refused.text);
    let changed = json!([{"name": "left", "kind": "int", "merge": "counter"}, {"name": "price", "kind": "decimal", "minimum": 0},
        {"name": "best", "kind": "int", "merge": "max"}, {"name": "day", "kind": "time"}]);
    let table = change(json!({ "change_fields": changed })).await.is(200).json();
    assert_eq!((&table["fields"][0], &table["fields"][1]["kind"]), (&changed[0], &json!("decimal")), "{table:#}");
    for client in [&eu, &us] {
        until("the change is known", async || {
            let table = client.get(&format!("{TABLES}/goods")).await.json();
            (table["version"] == 2).then_some(())
        })
        .await;
        ready(client, "goods").await;
    }

    // Both regions continue from the earlier values.
    let buy = json!({"increment": {"left": -1}, "set": {"best": 3}});
    let (one, two) = tokio::join!(eu.patch(&at, buy.clone()), us.patch(&at, buy));
    one.is(200);
    two.is(200);
    for client in [&eu, &us] {
        let expected = json!({"left": 3, "price": "7", "best": 9, "day": 1_797_552_000_000_u64});
        until("both purchases are known", async || {
            let fields = client.get(&at).await.json()["fields"].clone();
            (fields == expected).then_some(())
        })
        .await;
        let found = client.get(&format!("{TABLES}/goods/records?filter=price%20%3C%207.5")).await.is(200).json();
        assert_eq!(found["records"][0]["key"], "tea", "{found:#}");
    }
    let read = eu.get(&at).await;
    let dearer = eu.ask(Method::PATCH, &at).header("if-match", read.header("etag"));
    dearer.json(&json!({"set": {"price": "7.50", "left": 10}})).send().await.is(200);
    let read = eu.get(&at).await.json();
    assert_eq!((&read["fields"]["price"], &read["fields"]["left"]), (&json!("7.50"), &json!(10)));
    eu.patch(&at, json!({"set": {"price": -1}})).await.problem(422, "invalid");
    bed.assert_no_panic();
}

#[tokio::test]
async fn duplicates_are_listed_until_they_are_settled() {
    let bed = Bed::start("eu", "1").await;
    let admin = people::first(&bed, &bed.client("eu-1")).await;
    let Tenant { admin: runs, agent } = Tenant::create(&admin, "acme").await;
    // They differ only after the part of a text that an index has.
    let long = "x".repeat(300);
    let people = [
        ("a", "Ann", "Basel"),
        ("b", "Ann", "Basel"),
        ("c", "Ann", "Bern"),
        ("d", "Bob", "Basel"),
        ("e", "Bob", "Basel"),
        ("f", &format!("{long}1"), "Bern"),
        ("g", &format!("{long}2"), "Bern"),
        ("h", &format!("{long}2"), "Bern"),
    ];
    for (key, name, city) in people {
        agent.put(&people::record("acme", key), json!({"fields": {"name": name, "city": city}})).await.is(201);
    }
    for key in ["nobody", "no-one"] {
        agent.put(&people::record("acme", key), json!({"fields": {"city": "Bern"}})).await.is(201);
    }
    let list = async |rest: &str| agent.get(&format!("{TABLES}/contacts/duplicates?fields=city,name{rest}")).await;
    let refused = list("").await.problem(409, "conflict");
    assert!(refused.text.contains("this needs an index on these fields; PATCH"), "{}", refused.text);
    let change = async |body: Value| runs.ask(Method::PATCH, &format!("{TABLES}/contacts")).json(&body).send().await;
    change(json!({"add_indexes": [["name", "city"]]})).await.is(200);
    ready(&agent, "contacts").await;

    let mut found = Vec::new();
    let mut next = String::new();
    loop {
        let page = list(&format!("&limit=1{next}")).await.is(200).json();
        found.extend(
            page["duplicates"]
                .as_array()
                .unwrap()
                .iter()
                .map(|one| (one["fields"]["name"].clone(), one["keys"].clone())),
        );
        let Some(token) = page["next_page_token"].as_str() else { break };
        next = format!("&page_token={token}");
    }
    let expected = [
        (json!("Ann"), json!(["a", "b"])),
        (json!("Bob"), json!(["d", "e"])),
        (json!(format!("{long}2")), json!(["g", "h"])),
    ];
    assert_eq!(found, expected);
    let token = agent.token.as_deref().unwrap();
    let remote = ["--api", agent.base(), "--ca", &bed.path("ca.pem"), "--token", token];
    let told = || said(&holdfast(&[&["tables", "duplicates", "acme/contacts", "name", "city"][..], &remote].concat()));
    assert!(told().contains("Ann, Basel") && told().contains("a, b"), "{}", told());

    change(json!({"add_unique_indexes": [["name", "city"]]})).await.is(200);
    for key in ["b", "e", "h"] {
        agent
            .patch(&people::record("acme", key), json!({"set": {"name": format!("{key} was a duplicate")}}))
            .await
            .is(200);
    }
    assert_eq!(told().trim(), "No two records have the same values.");
}

#[tokio::test]
async fn a_copy_of_a_table_has_its_records_of_one_moment_in_all_regions() {
    let bed = Bed::start("eu,us", "1").await;
    let admin = people::first(&bed, &bed.client("eu-1")).await;
    let Tenant { admin: runs, agent } = Tenant::create(&admin, "acme").await;
    let change = json!({"add_indexes": [["visits"]]});
    runs.ask(Method::PATCH, &format!("{TABLES}/contacts")).json(&change).send().await.is(200);
    for part in 0..10 {
        let put = |key| json!({"op": "put", "table": "contacts", "key": format!("c{key:04}"), "fields": {"name": "a", "visits": 1}});
        let operations: Vec<Value> = (part * 100..part * 100 + 100).map(put).collect();
        agent.post("/v1/tenants/acme/transactions", json!({ "operations": operations })).await.is(200);
    }
    let before = agent.get(&format!("{TABLES}/contacts/count")).await.is(200).json();

    // Each transaction changes the first and the last record, so that a copy has both changes or none.
    let writes = async {
        for number in 0..200 {
            let patch = |key| json!({"op": "patch", "table": "contacts", "key": key, "set": {"name": format!("n{number}")}, "if_match": "*"});
            let operations = json!({"operations": [patch("c0000"), patch("c0999")]});
            agent.post("/v1/tenants/acme/transactions", operations).await.is(200);
        }
    };
    let copy = async {
        let post = async |name: &str| runs.post(&format!("{TABLES}/contacts/copy"), json!({ "name": name })).await;
        post("contacts").await.problem(409, "conflict");
        assert_eq!(post("before").await.is(202).json()["from"], "contacts");
        post("before").await.problem(409, "conflict");
        let known = async || (agent.get(&format!("{TABLES}/before")).await.status == 200).then_some(());
        until("the copy is there", known).await;
    };
    tokio::join!(writes, copy);
    let us = bed.client("us-1").with(agent.token.as_deref().unwrap());
    for client in [&agent, &us] {
        until("the copy is known", async || {
            (client.get(&format!("{TABLES}/before")).await.status == 200).then_some(())
        })
        .await;
        let copied = client.get(&format!("{TABLES}/before/count")).await.is(200).json();
        assert_eq!(copied, before);
        let name = async |key: &str| {
            client.get(&format!("{TABLES}/before/records/{key}")).await.is(200).json()["fields"].clone()
        };
        assert_eq!(name("c0000").await, name("c0999").await);
        ready(client, "before").await;
    }
    let fields = |table: Value| (table["fields"].clone(), table["indexes"].clone());
    let of = async |name: &str| fields(agent.get(&format!("{TABLES}/{name}")).await.json());
    assert_eq!(of("before").await, of("contacts").await);
    // The copy is a table of its own.
    agent.patch(&format!("{TABLES}/before/records/c0000"), json!({"increment": {"visits": 5}})).await.is(200);
    assert_eq!(agent.get(&people::record("acme", "c0000")).await.json()["fields"]["visits"], 1);

    let token = runs.token.as_deref().unwrap();
    let remote = ["--api", runs.base(), "--ca", &bed.path("ca.pem"), "--token", token];
    let told = said(&holdfast(&[&["tables", "copy", "acme/before", "again"][..], &remote].concat()));
    assert_eq!(told.trim(), "acme/again has all records of acme/before.");
    bed.assert_no_panic();
}
