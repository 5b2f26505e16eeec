//! The Python client, as its example uses it: an address book goes on while a region is lost and a field is added.

use crate::bed::{Bed, WITHIN, until};
use crate::people::{self, Tenant, record};
use reqwest::Method;
use serde_json::json;
use std::process::Stdio;
use tokio::io::{AsyncBufReadExt as _, BufReader, Lines};
use tokio::process::{ChildStdout, Command};

const TABLE: &str = "/v1/tenants/acme/tables/contacts";

/// Reads lines until one has all of these parts.
async fn heard(lines: &mut Lines<BufReader<ChildStdout>>, parts: &[&str]) -> String {
    let reading = async {
        while let Some(line) = lines.next_line().await.expect("the example writes text") {
            if parts.iter().all(|part| line.contains(part)) {
                return line;
            }
        }
        panic!("the example ended before it said {parts:?}");
    };
    tokio::time::timeout(WITHIN, reading).await.unwrap_or_else(|_| panic!("not within {WITHIN:?}: {parts:?}"))
}

#[test]
fn the_types_are_those_of_the_document() {
    let checked = std::process::Command::new("python3").args(["../crates/api/python/generate.py", "--check"]).output();
    let checked = checked.expect("there is Python");
    assert!(checked.status.success(), "{}", String::from_utf8_lossy(&checked.stderr));
}

#[test]
fn the_client_follows_the_topology() {
    let mut python = std::process::Command::new("python3");
    python.args(["-B", "../crates/api/python/tests/test_discovery.py"]).env("PYTHONPATH", "../crates/api/python/src");
    let tested = python.output().expect("there is Python");
    assert!(tested.status.success(), "{}", String::from_utf8_lossy(&tested.stderr));
}

#[tokio::test]
async fn an_address_book_goes_on_while_a_region_is_lost_and_a_field_is_added() {
    let Some(mut bed) = Bed::start("eu,us,ap", "1").await else { return };
    let acme = Tenant::create(&people::first(&bed, &bed.client("eu-1")).await, "acme").await;
    let index = json!({"add_indexes": [["city", "name"]]});
    acme.admin.ask(Method::PATCH, TABLE).json(&index).send().await.is(200);
    let token = acme.agent.token.clone().expect("the agent has a session");
    for node in ["us-1", "ap-1"] {
        let there = bed.client(node).with(&token);
        until("the index is ready there", async || {
            let table = there.get(TABLE).await;
            (table.status == 200 && table.json()["indexes"][0]["ready"] == true).then_some(())
        })
        .await;
    }
    let nodes = ["eu-1", "us-1", "ap-1"].map(|node| bed.client(node).base().to_owned()).join(" ");
    let mut book = Command::new("python3")
        .arg("../crates/api/python/examples/address_book.py")
        .env("PYTHONPATH", "../crates/api/python/src")
        .env("PYTHONDONTWRITEBYTECODE", "1")
        .env("HOLDFAST_API", nodes)
        .env("HOLDFAST_CA", bed.path("ca.pem"))
        .env("HOLDFAST_TOKEN", &token)
        .stdout(Stdio::piped())
        .kill_on_drop(true)
        .spawn()
        .expect("there is Python");
    let mut lines = BufReader::new(book.stdout.take().expect("it is piped")).lines();
    heard(&mut lines, &["eu: person-3 is now", "Anna"]).await;
    heard(&mut lines, &["in Basel:", "Anna"]).await;

    bed.kill("eu-1");
    heard(&mut lines, &["us: person-", "visits"]).await;

    let admin = bed.client("us-1").with(acme.admin.token.as_deref().expect("the administrator has a session"));
    let field = json!({"add_fields": [{"name": "email", "kind": "text"}]});
    until("the other two regions add the field", async || {
        (admin.ask(Method::PATCH, TABLE).json(&field).send().await.status == 200).then_some(())
    })
    .await;
    let agent = bed.client("ap-1").with(&token);
    let email = json!({"set": {"email": "anna@example.org"}});
    until("the field is known there", async || {
        (agent.patch(&record("acme", "person-1"), email.clone()).await.status == 200).then_some(())
    })
    .await;
    heard(&mut lines, &["person-1 is now", "anna@example.org"]).await;
    book.kill().await.expect("the example still runs");
}
