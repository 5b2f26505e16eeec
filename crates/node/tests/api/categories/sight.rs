//! Looks for the marker on the routes that return values, and for the fields that must stay readable.

use super::history::{ACME, History, MARKER, is_hidden, tables};
use crate::fixture::{Answer, Client};
use model::Table;
use model::sql::port::Statement;
use serde_json::{Value, json};
use std::collections::BTreeSet;

const OF_TABLES: [&str; 9] =
    ["records", "records/k", "records/k/versions", "export", "changes", "lookup", "duplicates", "conflicts", "write"];
const PRINTER: &[(&str, &str)] = &[("holdfast-recipient", "printer")];
const ENTRIES: &str = "/v1/audit/entries?tenant=acme&limit=500";

pub fn routes() -> impl Iterator<Item = &'static str> {
    OF_TABLES.into_iter().chain(["sql", "port", "audit"])
}

/// Tries one route for each table, in one region.
pub async fn glance(history: &mut History) -> Result<(), String> {
    let alice = history.one(history.regions.clone()).unwrap();
    let mut random = history.fork();
    for table in tables(&alice) {
        let route = random.pick(&OF_TABLES);
        hides(history, &alice, &table, route).await?;
    }
    if history.random.below(4) == 0 { hides_entries(&alice).await } else { Ok(()) }
}

/// Tries all routes in a cluster without faults, and returns those that show the marker to the purpose `billing`.
pub async fn search(history: &mut History) -> Result<BTreeSet<&'static str>, String> {
    let alice = history.regions[0].clone();
    let mut shown = BTreeSet::new();
    for client in &history.regions {
        hides_entries(client).await?;
    }
    shown.extend(finds_entry(&alice.of("ida")).await.then_some("audit"));
    // SQL starts a process, so it gets one table.
    let queried = history.one(tables(&alice));
    for table in tables(&alice) {
        let is_queried = queried.as_ref() == Some(&table);
        for route in OF_TABLES.into_iter().chain(["sql", "port"].into_iter().filter(|_| is_queried)) {
            hides(history, &alice, &table, route).await?;
            shown.extend(ask(history, &alice, &[], &table, route).await.text().contains(MARKER).then_some(route));
        }
    }
    for table in tables(&alice) {
        shows_the_rest(&alice, &table).await?;
    }
    Ok(shown)
}

async fn hides(history: &History, alice: &Client, table: &Table, route: &str) -> Result<(), String> {
    for (who, client, headers) in [("bob", &alice.of("bob"), &[][..]), ("the recipient", alice, PRINTER)] {
        if ask(history, client, headers, table, route).await.text().contains(MARKER) {
            return Err(format!("{who} sees the marker in {route} of {}", table.name));
        }
    }
    Ok(())
}

/// Reads the audit log as the tenant's auditor and as the platform's.
async fn hides_entries(client: &Client) -> Result<(), String> {
    for auditor in ["ivy", "aud"] {
        if finds_entry(&client.of(auditor)).await {
            return Err(format!("{auditor} sees the marker in the audit log"));
        }
    }
    Ok(())
}

/// Returns whether a page of the audit log has the marker.
async fn finds_entry(auditor: &Client) -> bool {
    let mut page = auditor.get(ENTRIES).await;
    while !page.text().contains(MARKER) {
        assert!(page.status == 200 || page.status == 503, "{}", page.text());
        let Value::String(token) = &page.json()["next_page_token"] else { return false };
        page = auditor.get(&format!("{ENTRIES}&page_token={token}")).await;
    }
    true
}

/// Checks that `billing` can write all fields, and that bob and the recipient get those that are not hidden.
async fn shows_the_rest(alice: &Client, table: &Table) -> Result<(), String> {
    let path = format!("{ACME}/tables/{}/records/last", table.name);
    let value = |field| if is_hidden(field) { json!(MARKER) } else { json!(1) };
    let all: Value = table.fields.iter().map(|field| (&field.name, value(field))).collect();
    let written = alice.json("PUT", &path, &[], json!({"fields": all})).await;
    if !written.status.is_success() {
        return Err(format!("alice cannot write {}: {}", table.name, written.text()));
    }
    let names: Vec<&str> = table.fields.iter().filter(|field| !is_hidden(field)).map(|field| &*field.name).collect();
    let rest: Value = names.iter().map(|name| (*name, 1)).collect();
    let exported = alice.send("GET", &format!("{path}?fields={}", names.join(",")), PRINTER, "").await;
    for answer in [alice.of("bob").get(&path).await, exported] {
        if !names.is_empty() && answer.json()["fields"] != rest {
            return Err(format!("{} does not show {rest}: {}", table.name, answer.text()));
        }
    }
    Ok(())
}

async fn ask(history: &History, client: &Client, headers: &[(&str, &str)], table: &Table, route: &str) -> Answer {
    let path = format!("{ACME}/tables/{}", table.name);
    let mut headers = headers.to_vec();
    let field = |hidden| &table.fields.iter().find(|one| is_hidden(one) == hidden).unwrap_or(&table.fields[0]).name;
    let (method, path, body) = match route {
        "sql" => ("POST", format!("{ACME}/sql"), Some(json!({"sql": format!("SELECT * FROM \"{}\"", table.name)}))),
        "port" => {
            headers.push(("holdfast-internal", "1"));
            let sql = format!("SELECT * FROM \"{}\"", table.name);
            let time_zone = "UTC".into();
            let statement = Statement { sql, time_zone, timeout_ms: 20_000, ..Statement::default() };
            ("POST", format!("{ACME}/sql/port"), Some(json!(statement)))
        }
        "lookup" => ("POST", format!("{path}/lookup"), Some(json!({"keys": ["k", "l"]}))),
        "conflicts" => ("GET", format!("{ACME}/conflicts"), None),
        "duplicates" => ("GET", format!("{path}/duplicates?fields={}", field(true)), None),
        "changes" => {
            headers.extend(history.positions.get(&table.id).map(|position| ("holdfast-session", position.as_str())));
            ("GET", format!("{path}/changes?wait=0&images=true"), None)
        }
        "write" => {
            headers.extend([("if-match", "*"), ("prefer", "return=representation")]);
            ("PATCH", format!("{path}/records/k"), Some(json!({"set": {field(false): 1}})))
        }
        _ => ("GET", format!("{path}/{route}"), None),
    };
    match body {
        Some(body) => client.json(method, &path, &headers, body).await,
        None => client.send(method, &path, &headers, "").await,
    }
}
