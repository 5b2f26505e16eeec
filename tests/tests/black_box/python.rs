//! The Python client, as its example uses it: an address book goes on while a field is added.

use crate::bed::{Bed, WITHIN};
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
async fn an_address_book_goes_on_while_a_field_is_added() {
    let Some(bed) = Bed::start("eu", "1").await else { return };
    let acme = Tenant::create(&people::first(&bed, &bed.client("eu-1")).await, "acme").await;
    let index = json!({"add_indexes": [["city", "name"]]});
    acme.admin.ask(Method::PATCH, TABLE).json(&index).send().await.is(200);
    let token = acme.agent.token.clone().expect("the agent has a session");
    let mut book = Command::new("python3")
        .arg("../crates/api/python/examples/address_book.py")
        .env("PYTHONPATH", "../crates/api/python/src")
        .env("PYTHONDONTWRITEBYTECODE", "1")
        .env("HOLDFAST_API", acme.agent.base())
        .env("HOLDFAST_CA", bed.path("ca.pem"))
        .env("HOLDFAST_TOKEN", &token)
        .stdout(Stdio::piped())
        .kill_on_drop(true)
        .spawn()
        .expect("there is Python");
    let mut lines = BufReader::new(book.stdout.take().expect("it is piped")).lines();
    heard(&mut lines, &["eu: person-3 is now", "Anna"]).await;
    heard(&mut lines, &["in Basel:", "Anna"]).await;

    let field = json!({"add_fields": [{"name": "email", "kind": "text"}]});
    acme.admin.ask(Method::PATCH, TABLE).json(&field).send().await.is(200);
    acme.agent.patch(&record("acme", "person-1"), json!({"set": {"email": "anna@example.org"}})).await.is(200);
    heard(&mut lines, &["person-1 is now", "anna@example.org"]).await;
    book.kill().await.expect("the example still runs");
}
