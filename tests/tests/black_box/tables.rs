//! Tables: field types, rules for values, unique values, counters and versions, in one region and across two.

use crate::client::Client;
use crate::harness::{TestCluster, holdfast, output_text, wait_until};
use crate::people::{self, TestTenant};
use holdfast_client::{Cluster, Kind, Update};
use reqwest::Method;
use serde_json::{Value, json};
use std::collections::BTreeSet;
use std::path::Path;
use std::time::Duration;

const TABLES: &str = "/v1/tenants/acme/tables";

async fn wait_for_indexes(client: &Client, table: &str) {
    wait_until("the indexes are ready", async || {
        let table = client.get(&format!("{TABLES}/{table}")).await.json();
        table["indexes"].as_array()?.iter().all(|index| index["ready"] == true).then_some(())
    })
    .await;
}

fn violations(response: &Value) -> Vec<(String, String)> {
    let text = |value: &Value| value.as_str().unwrap_or_default().to_owned();
    let items = response["violations"].as_array().into_iter().flatten();
    items.map(|item| (text(&item["at"]), text(&item["message"]))).collect()
}

#[tokio::test]
async fn values_are_checked_against_field_rules() {
    let cluster = TestCluster::start("eu", "1").await;
    let admin = people::login_first_admin(&cluster, &cluster.client("eu-1")).await;
    let TestTenant { admin: tenant_admin, agent, .. } = TestTenant::create(&admin, "acme").await;
    tenant_admin
        .post(TABLES, json!({"name": "companies", "fields": [{"name": "name", "kind": "text"}]}))
        .await
        .assert_status(201);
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
    let created = tenant_admin.post(TABLES, people).await.assert_status(201).json();
    assert_eq!((&created["fields"], &created["strong"]), (&with_default_merge(&fields), &json!(true)), "{created:#}");
    wait_for_indexes(&agent, "people").await;
    let path = |key: &str| format!("{TABLES}/people/records/{key}");

    agent.put(&format!("{TABLES}/companies/records/c1"), json!({"fields": {"name": "A"}})).await.assert_status(201);
    let ann = json!({"born": "1999-02-28", "balance": "12.50", "tags": ["a", 1], "extra": {"b": [null]},
        "email": "ann@example.org", "company": "c1"});
    agent.put(&path("ann"), json!({"fields": ann})).await.assert_status(201);
    let read = agent.get(&path("ann")).await.assert_status(200).json();
    let mut expected = ann.clone();
    expected["state"] = json!("open");
    assert_eq!(read["fields"], expected);

    let invalid =
        json!({"born": "2021-01-01", "balance": -100.01, "tags": [1, 2, 3], "state": "gone", "company": "c2"});
    let errors =
        violations(&agent.put(&path("bob"), json!({"fields": invalid})).await.assert_problem(422, "invalid").json());
    let message = |field: &str| {
        let path = format!("fields.{field}");
        errors.iter().find(|(location, _)| *location == path).map_or("", |(_, message)| message).to_owned()
    };
    assert_eq!(message("born"), "at most 2020-12-31");
    assert_eq!(message("balance"), "at least -100.00");
    assert_eq!(message("tags"), "the length is 3; at most 2");
    assert_eq!(message("state"), "one of open, closed");
    assert_eq!(message("email"), "a value is required");
    let dangling = json!({"email": "bob@example.org", "company": "c2"});
    let errors =
        violations(&agent.put(&path("bob"), json!({"fields": dangling})).await.assert_problem(422, "invalid").json());
    assert_eq!(errors, [("fields.company".into(), "there is no record 'c2' to refer to".into())]);
    let duplicate =
        agent.put(&path("bob"), json!({"fields": {"email": "ann@example.org"}})).await.assert_problem(409, "conflict");
    assert!(duplicate.text.contains("another record has the same email"), "{}", duplicate.text);
    let transaction = json!({"operations": [
        {"op": "put", "table": "people", "key": "bob", "fields": {"email": "bob@example.org", "company": "c2"}},
        {"op": "put", "table": "companies", "key": "c2", "fields": {"name": "B"}}]});
    agent.post("/v1/tenants/acme/transactions", transaction).await.assert_status(200);

    // Rules can change; stored values stay.
    let change = json!({"change_fields": [{"name": "balance", "kind": "decimal", "minimum": 20}]});
    tenant_admin.request(Method::PATCH, &format!("{TABLES}/people")).json(&change).send().await.assert_status(200);
    agent.patch(&path("ann"), json!({"set": {"state": "closed"}})).await.assert_status(200);
    agent.patch(&path("ann"), json!({"set": {"balance": "19.99"}})).await.assert_problem(422, "invalid");

    let sorted = agent.get(&format!("{TABLES}/people/records?order=balance%20desc")).await.assert_status(200).json();
    let keys: Vec<&str> =
        sorted["records"].as_array().unwrap().iter().filter_map(|item| item["key"].as_str()).collect();
    assert_eq!(keys, ["ann", "bob"]);
    let count = async |filter: &str| {
        agent.get(&format!("{TABLES}/people/count{filter}")).await.assert_status(200).json()["count"].clone()
    };
    assert_eq!((count("").await, count("?filter=balance%20%3E%2012.5").await), (json!(2), json!(0)));
    assert_eq!(count("?filter=balance%20%3E%3D%2012.5%20AND%20state%3Dclosed").await, 1);
    cluster.assert_no_panic();
}

/// Adds the default merge rule, which the response names and the request omits.
fn with_default_merge(fields: &Value) -> Value {
    let mut fields = fields.clone();
    fields.as_array_mut().unwrap().iter_mut().for_each(|field| field["merge"] = json!("lww"));
    fields
}

#[tokio::test]
async fn table_history_keeps_earlier_record_versions() {
    let cluster = TestCluster::start("eu", "1").await;
    let admin = people::login_first_admin(&cluster, &cluster.client("eu-1")).await;
    let TestTenant { admin: tenant_admin, agent, .. } = TestTenant::create(&admin, "acme").await;
    let path = format!("{TABLES}/notes/records/n");
    tenant_admin
        .post(TABLES, json!({"name": "notes", "fields": [{"name": "text", "kind": "text"}]}))
        .await
        .assert_status(201);
    agent.put(&path, json!({"fields": {"text": "first"}})).await.assert_status(201);
    let initial = agent.get(&format!("{path}/versions")).await.assert_status(200).json();
    assert_eq!(initial["versions"].as_array().map(Vec::len), Some(1));
    agent.get(&format!("{path}?at=2001-01-01T00:00:00Z")).await.assert_problem(422, "invalid");
    tenant_admin
        .request(Method::PATCH, &format!("{TABLES}/notes"))
        .json(&json!({"history_days": 30}))
        .send()
        .await
        .assert_status(200);
    let versions = async || agent.get(&format!("{path}/versions")).await.assert_status(200).json()["versions"].clone();
    wait_until("versions are kept", async || {
        agent.patch(&path, json!({"set": {"text": "second"}})).await.assert_status(200);
        (versions().await.as_array()?.len() > 1).then_some(())
    })
    .await;
    agent.request(Method::DELETE, &path).header("if-match", "*").send().await.assert_status(204);
    let history = versions().await;
    assert_eq!(history[0]["record"], Value::Null);
    assert_eq!(history[1]["record"]["fields"]["text"], "second");
    let first = history.as_array().unwrap().last().unwrap();
    assert_eq!(first["record"]["fields"]["text"], "first");
    agent.get(&path).await.assert_problem(404, "not-found");
    let past = agent.get(&format!("{path}?at={}", history[1]["began_ms"])).await.assert_status(200).json();
    assert_eq!(past["fields"]["text"], "second");
    agent.get(&format!("{path}?at=2001-01-01T00:00:00Z")).await.assert_problem(404, "not-found");
    cluster.assert_no_panic();
}

#[tokio::test]
async fn sequences_and_bounded_counters_stay_consistent_across_regions() {
    let mut cluster = TestCluster::start("eu,us,ap", "1").await;
    let admin = people::login_first_admin(&cluster, &cluster.client("eu-1")).await;
    let TestTenant { admin: tenant_admin, agent: eu, .. } = TestTenant::create(&admin, "acme").await;
    let counter = |name: &str| json!({"name": name, "kind": "int", "merge": "counter"});
    let next = json!({"name": "next", "strong": true, "fields": [counter("number")]});
    tenant_admin.post(TABLES, next).await.assert_status(201);
    let mut stock = counter("left");
    stock["minimum"] = json!(0);
    tenant_admin.post(TABLES, json!({"name": "stock", "fields": [stock]})).await.assert_status(201);
    let us = cluster.client("us-1").with_token(eu.token.as_deref().unwrap());
    wait_until("the tables are known in us", async || {
        (us.get(&format!("{TABLES}/stock")).await.status == 200).then_some(())
    })
    .await;

    // Each number of a sequence is issued once, whichever region gets the request.
    let invoice = format!("{TABLES}/next/records/invoice");
    eu.put(&invoice, json!({"fields": {"number": 0}})).await.assert_status(201);
    let take = async |client: &Client| {
        let request =
            client.request(Method::PATCH, &invoice).header("if-match", "*").header("prefer", "return=representation");
        let response = request.json(&json!({"increment": {"number": 1}})).send().await.assert_status(200);
        assert_eq!(response.header("preference-applied"), "return=representation");
        response.json()["record"]["fields"]["number"].as_i64().unwrap()
    };
    let mut numbers = BTreeSet::new();
    for _ in 0..10 {
        let (first, second) = tokio::join!(take(&eu), take(&us));
        assert!(numbers.insert(first) && numbers.insert(second), "{first} {second}: {numbers:?}");
    }
    assert_eq!(numbers, (1..=20).collect());
    let latest = us.get(&format!("{invoice}?level=home")).await.assert_status(200).json();
    assert_eq!(latest["fields"]["number"], 20);

    // Stock of one region can be taken in another one, but not more than there is.
    let shelf = format!("{TABLES}/stock/records/shelf");
    eu.put(&shelf, json!({"fields": {"left": 5}})).await.assert_status(201);
    wait_until("the stock is known in us", async || (us.get(&shelf).await.status == 200).then_some(())).await;
    let buy = |client: &Client, count: i64| {
        let request = client.request(Method::PATCH, &shelf).header("if-match", "*");
        request.json(&json!({"increment": {"left": -count}})).send()
    };
    buy(&us, 3).await.assert_status(200);
    let refused = buy(&us, 3).await.assert_problem(409, "conflict");
    assert!(refused.text.contains("'left' would fall below zero"), "{}", refused.text);
    let take = |count: i64| json!({"op": "patch", "table": "stock", "key": "shelf", "increment": {"left": -count}, "if_match": "*"});
    let other = json!({"op": "put", "table": "stock", "key": "other", "fields": {"left": 1}});
    let refused = us.post("/v1/tenants/acme/transactions", json!({"operations": [other, take(3)]})).await;
    let refused = refused.assert_problem(409, "conflict");
    assert!(refused.text.contains("operations[1]: 'left' would fall below zero"), "{}", refused.text);
    buy(&eu, 2).await.assert_status(200);
    wait_until("both regions know that nothing is left", async || {
        let stock_left = async |client: &Client| client.get(&shelf).await.json()["fields"]["left"].clone();
        (stock_left(&eu).await == 0 && stock_left(&us).await == 0).then_some(())
    })
    .await;

    // Without the home region its tables are not written, and others are.
    cluster.kill("eu-1");
    wait_until("the loss of the region is noticed", async || {
        let refusal = us.patch(&invoice, json!({"increment": {"number": 1}})).await.assert_status(503);
        refusal.text.contains("region eu, which cannot be reached; nothing was done").then_some(())
    })
    .await;
    us.patch(&shelf, json!({"increment": {"left": 1}})).await.assert_status(200);
    let unavailable = buy(&us, 2).await.assert_status(503);
    assert!(unavailable.text.contains("region eu, which may have more, cannot be reached"), "{}", unavailable.text);
    // A client that retries until its timeout still knows that nothing was written.
    let client_cluster = Cluster::new(us.base_url(), Some(Path::new(&cluster.path("ca.pem")))).expect("an address");
    let client_cluster = client_cluster.with_token(us.token.as_deref().unwrap()).within(Duration::from_secs(4));
    let refused = client_cluster.table("acme", "next").update("invoice", Update::new().add("number", 1)).await;
    assert_eq!(refused.as_ref().map_err(holdfast_client::Error::kind), Err(Some(Kind::NoQuorum)), "{refused:?}");
    cluster.assert_no_panic();
}

#[tokio::test]
async fn dropped_table_can_be_restored() {
    let cluster = TestCluster::start("eu", "1").await;
    let admin = people::login_first_admin(&cluster, &cluster.client("eu-1")).await;
    let TestTenant { admin: tenant_admin, agent } = TestTenant::create(&admin, "acme").await;
    let notes = || json!({"name": "notes", "fields": [{"name": "text", "kind": "text"}]});
    let first = tenant_admin.post(TABLES, notes()).await.assert_status(201).json();
    let path = format!("{TABLES}/notes/records/n");
    agent.put(&path, json!({"fields": {"text": "kept"}})).await.assert_status(201);
    let drop_table = |client: &Client| client.request(Method::DELETE, &format!("{TABLES}/notes")).send();
    let restore_table = async || tenant_admin.post(&format!("{TABLES}/notes/restore"), json!({})).await;
    drop_table(&agent).await.assert_problem(403, "forbidden");
    drop_table(&tenant_admin).await.assert_status(204);
    agent.get(&path).await.assert_problem(404, "not-found");
    assert_eq!(tenant_admin.get(TABLES).await.assert_status(200).json()["dropped"][0]["name"], "notes");
    let second = tenant_admin.post(TABLES, notes()).await.assert_status(201).json();
    assert_ne!(first["id"], second["id"]);
    agent.get(&path).await.assert_problem(404, "not-found");
    restore_table().await.assert_problem(409, "conflict");
    // The one that was dropped last comes back first.
    drop_table(&tenant_admin).await.assert_status(204);
    assert_eq!(restore_table().await.assert_status(200).json()["id"], second["id"]);
    tenant_admin
        .request(Method::PATCH, &format!("{TABLES}/notes"))
        .json(&json!({"add_indexes": [["text"]]}))
        .send()
        .await
        .assert_status(200);
}

#[tokio::test]
async fn field_type_change_keeps_values() {
    let cluster = TestCluster::start("eu,us", "1").await;
    let admin = people::login_first_admin(&cluster, &cluster.client("eu-1")).await;
    let TestTenant { admin: tenant_admin, agent: eu } = TestTenant::create(&admin, "acme").await;
    let fields = json!([{"name": "left", "kind": "int"}, {"name": "price", "kind": "int", "minimum": 0},
        {"name": "best", "kind": "int"}, {"name": "day", "kind": "date"}]);
    tenant_admin
        .post(TABLES, json!({"name": "goods", "fields": fields, "indexes": [["price"]]}))
        .await
        .assert_status(201);
    let us = cluster.client("us-1").with_token(eu.token.as_deref().unwrap());
    let path = format!("{TABLES}/goods/records/tea");
    eu.put(&path, json!({"fields": {"left": 5, "price": 7, "best": 9, "day": "2026-12-18"}})).await.assert_status(201);
    wait_until("the record is known in us", async || (us.get(&path).await.status == 200).then_some(())).await;

    let change =
        async |body: Value| tenant_admin.request(Method::PATCH, &format!("{TABLES}/goods")).json(&body).send().await;
    let refused =
        change(json!({"change_fields": [{"name": "day", "kind": "int"}]})).await.assert_problem(422, "invalid");
    let reason = "'day' is date and can become text or time, not int: add another field and copy the values";
    assert!(refused.text.contains(reason), "{}", refused.text);
    let changed = json!([{"name": "left", "kind": "int", "merge": "counter"}, {"name": "price", "kind": "decimal", "minimum": 0},
        {"name": "best", "kind": "int", "merge": "max"}, {"name": "day", "kind": "time"}]);
    let table = change(json!({ "change_fields": changed })).await.assert_status(200).json();
    assert_eq!((&table["fields"][0], &table["fields"][1]["kind"]), (&changed[0], &json!("decimal")), "{table:#}");
    for client in [&eu, &us] {
        wait_until("the change is known", async || {
            let table = client.get(&format!("{TABLES}/goods")).await.json();
            (table["version"] == 2).then_some(())
        })
        .await;
        wait_for_indexes(client, "goods").await;
    }

    // Both regions continue from the earlier values.
    let buy = json!({"increment": {"left": -1}, "set": {"best": 3}});
    let (first, second) = tokio::join!(eu.patch(&path, buy.clone()), us.patch(&path, buy));
    first.assert_status(200);
    second.assert_status(200);
    for client in [&eu, &us] {
        let expected = json!({"left": 3, "price": "7", "best": 9, "day": 1_797_552_000_000_u64});
        wait_until("both purchases are known", async || {
            let fields = client.get(&path).await.json()["fields"].clone();
            (fields == expected).then_some(())
        })
        .await;
        let result =
            client.get(&format!("{TABLES}/goods/records?filter=price%20%3C%207.5")).await.assert_status(200).json();
        assert_eq!(result["records"][0]["key"], "tea", "{result:#}");
    }
    let read = eu.get(&path).await;
    let request = eu.request(Method::PATCH, &path).header("if-match", read.header("etag"));
    request.json(&json!({"set": {"price": "7.50", "left": 10}})).send().await.assert_status(200);
    let read = eu.get(&path).await.json();
    assert_eq!((&read["fields"]["price"], &read["fields"]["left"]), (&json!("7.50"), &json!(10)));
    eu.patch(&path, json!({"set": {"price": -1}})).await.assert_problem(422, "invalid");
    cluster.assert_no_panic();
}

#[tokio::test]
async fn records_with_duplicate_values_are_listed_until_resolved() {
    let cluster = TestCluster::start("eu", "1").await;
    let admin = people::login_first_admin(&cluster, &cluster.client("eu-1")).await;
    let TestTenant { admin: tenant_admin, agent } = TestTenant::create(&admin, "acme").await;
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
        agent
            .put(&people::record_path("acme", key), json!({"fields": {"name": name, "city": city}}))
            .await
            .assert_status(201);
    }
    for key in ["nobody", "no-one"] {
        agent.put(&people::record_path("acme", key), json!({"fields": {"city": "Bern"}})).await.assert_status(201);
    }
    let list = async |rest: &str| agent.get(&format!("{TABLES}/contacts/duplicates?fields=city,name{rest}")).await;
    let refused = list("").await.assert_problem(409, "conflict");
    assert!(refused.text.contains("this needs an index on these fields; PATCH"), "{}", refused.text);
    let change =
        async |body: Value| tenant_admin.request(Method::PATCH, &format!("{TABLES}/contacts")).json(&body).send().await;
    change(json!({"add_indexes": [["name", "city"]]})).await.assert_status(200);
    wait_for_indexes(&agent, "contacts").await;

    let mut actual = Vec::new();
    let mut next = String::new();
    loop {
        let page = list(&format!("&limit=1{next}")).await.assert_status(200).json();
        actual.extend(
            page["duplicates"]
                .as_array()
                .unwrap()
                .iter()
                .map(|duplicate| (duplicate["fields"]["name"].clone(), duplicate["keys"].clone())),
        );
        let Some(token) = page["next_page_token"].as_str() else { break };
        next = format!("&page_token={token}");
    }
    let expected = [
        (json!("Ann"), json!(["a", "b"])),
        (json!("Bob"), json!(["d", "e"])),
        (json!(format!("{long}2")), json!(["g", "h"])),
    ];
    assert_eq!(actual, expected);
    let token = agent.token.as_deref().unwrap();
    let connection = ["--api", agent.base_url(), "--ca", &cluster.path("ca.pem"), "--token", token];
    let output = || {
        output_text(&holdfast(&[&["tables", "duplicates", "acme/contacts", "name", "city"][..], &connection].concat()))
    };
    assert!(output().contains("Ann, Basel") && output().contains("a, b"), "{}", output());

    change(json!({"add_unique_indexes": [["name", "city"]]})).await.assert_status(200);
    for key in ["b", "e", "h"] {
        agent
            .patch(&people::record_path("acme", key), json!({"set": {"name": format!("{key} was a duplicate")}}))
            .await
            .assert_status(200);
    }
    assert_eq!(output().trim(), "No two records have the same values.");
}

#[tokio::test]
async fn table_copy_is_consistent_in_all_regions() {
    let cluster = TestCluster::start("eu,us", "1").await;
    let admin = people::login_first_admin(&cluster, &cluster.client("eu-1")).await;
    let TestTenant { admin: tenant_admin, agent } = TestTenant::create(&admin, "acme").await;
    let change = json!({"add_indexes": [["visits"]]});
    tenant_admin.request(Method::PATCH, &format!("{TABLES}/contacts")).json(&change).send().await.assert_status(200);
    for batch in 0..10 {
        let put = |key| json!({"op": "put", "table": "contacts", "key": format!("c{key:04}"), "fields": {"name": "a", "visits": 1}});
        let operations: Vec<Value> = (batch * 100..batch * 100 + 100).map(put).collect();
        agent.post("/v1/tenants/acme/transactions", json!({ "operations": operations })).await.assert_status(200);
    }
    let before = agent.get(&format!("{TABLES}/contacts/count")).await.assert_status(200).json();

    // Each transaction changes the first and the last record, so that a copy has both changes or none.
    let writes = async {
        for number in 0..200 {
            let patch = |key| json!({"op": "patch", "table": "contacts", "key": key, "set": {"name": format!("n{number}")}, "if_match": "*"});
            let operations = json!({"operations": [patch("c0000"), patch("c0999")]});
            agent.post("/v1/tenants/acme/transactions", operations).await.assert_status(200);
        }
    };
    let copy = async {
        let post =
            async |name: &str| tenant_admin.post(&format!("{TABLES}/contacts/copy"), json!({ "name": name })).await;
        post("contacts").await.assert_problem(409, "conflict");
        assert_eq!(post("before").await.assert_status(202).json()["from"], "contacts");
        post("before").await.assert_problem(409, "conflict");
        let exists = async || (agent.get(&format!("{TABLES}/before")).await.status == 200).then_some(());
        wait_until("the copy is there", exists).await;
    };
    tokio::join!(writes, copy);
    let us = cluster.client("us-1").with_token(agent.token.as_deref().unwrap());
    for client in [&agent, &us] {
        wait_until("the copy is known", async || {
            (client.get(&format!("{TABLES}/before")).await.status == 200).then_some(())
        })
        .await;
        let copied = client.get(&format!("{TABLES}/before/count")).await.assert_status(200).json();
        assert_eq!(copied, before);
        let name = async |key: &str| {
            client.get(&format!("{TABLES}/before/records/{key}")).await.assert_status(200).json()["fields"].clone()
        };
        assert_eq!(name("c0000").await, name("c0999").await);
        wait_for_indexes(client, "before").await;
    }
    let fields = |table: Value| (table["fields"].clone(), table["indexes"].clone());
    let schema = async |name: &str| fields(agent.get(&format!("{TABLES}/{name}")).await.json());
    assert_eq!(schema("before").await, schema("contacts").await);
    // The copy is a table of its own.
    agent
        .patch(&format!("{TABLES}/before/records/c0000"), json!({"increment": {"visits": 5}}))
        .await
        .assert_status(200);
    assert_eq!(agent.get(&people::record_path("acme", "c0000")).await.json()["fields"]["visits"], 1);

    let token = tenant_admin.token.as_deref().unwrap();
    let connection = ["--api", tenant_admin.base_url(), "--ca", &cluster.path("ca.pem"), "--token", token];
    let output = output_text(&holdfast(&[&["tables", "copy", "acme/before", "again"][..], &connection].concat()));
    assert_eq!(output.trim(), "acme/again has all records of acme/before.");
    cluster.assert_no_panic();
}
