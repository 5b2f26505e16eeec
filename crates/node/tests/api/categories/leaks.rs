//! Looks for the marker on the routes that return values, and for the fields that must stay readable.

use super::history::{ACME, MARKER, TableHistory, acme_tables, is_hidden};
use crate::fixture::{Client, TestResponse};
use model::Table;
use model::sql::port::Statement;
use serde_json::{Value, json};
use std::collections::BTreeSet;

const TABLE_ROUTES: [&str; 9] =
    ["records", "records/k", "records/k/versions", "export", "changes", "lookup", "duplicates", "conflicts", "write"];
const RECIPIENT_HEADERS: &[(&str, &str)] = &[("holdfast-recipient", "printer")];
const AUDIT_ENTRIES: &str = "/v1/audit/entries?tenant=acme&limit=500";

pub fn routes() -> impl Iterator<Item = &'static str> {
    TABLE_ROUTES.into_iter().chain(["sql", "port", "audit"])
}

/// Tries one route for each table, in one region.
pub async fn check_random_routes(history: &mut TableHistory) -> Result<(), String> {
    let alice = history.pick(history.regions.clone()).unwrap();
    let mut random = history.fork_random();
    for table in acme_tables(&alice) {
        let route = random.pick(&TABLE_ROUTES);
        check_marker_hidden(history, &alice, &table, route).await?;
    }
    if history.random.below(4) == 0 { check_audit_log_hides_marker(&alice).await } else { Ok(()) }
}

/// Tries all routes in a cluster without faults, and returns those that show the marker to the purpose `billing`.
pub async fn check_all_routes(history: &mut TableHistory) -> Result<BTreeSet<&'static str>, String> {
    let alice = history.regions[0].clone();
    let mut covered_routes = BTreeSet::new();
    for client in &history.regions {
        check_audit_log_hides_marker(client).await?;
    }
    covered_routes.extend(audit_log_has_marker(&alice.as_user("ida")).await.then_some("audit"));
    // SQL starts a process, so it gets one table.
    let queried = history.pick(acme_tables(&alice));
    for table in acme_tables(&alice) {
        let is_queried = queried.as_ref() == Some(&table);
        for route in TABLE_ROUTES.into_iter().chain(["sql", "port"].into_iter().filter(|_| is_queried)) {
            check_marker_hidden(history, &alice, &table, route).await?;
            covered_routes.extend(
                request_route(history, &alice, &[], &table, route).await.text().contains(MARKER).then_some(route),
            );
        }
    }
    for table in acme_tables(&alice) {
        check_other_fields_readable(&alice, &table).await?;
    }
    Ok(covered_routes)
}

async fn check_marker_hidden(history: &TableHistory, alice: &Client, table: &Table, route: &str) -> Result<(), String> {
    for (viewer, client, headers) in
        [("bob", &alice.as_user("bob"), &[][..]), ("the recipient", alice, RECIPIENT_HEADERS)]
    {
        if request_route(history, client, headers, table, route).await.text().contains(MARKER) {
            return Err(format!("{viewer} sees the marker in {route} of {}", table.name));
        }
    }
    Ok(())
}

/// Reads the audit log as the tenant's auditor and as the platform's.
async fn check_audit_log_hides_marker(client: &Client) -> Result<(), String> {
    for auditor in ["ivy", "aud"] {
        if audit_log_has_marker(&client.as_user(auditor)).await {
            return Err(format!("{auditor} sees the marker in the audit log"));
        }
    }
    Ok(())
}

/// Returns whether a page of the audit log has the marker.
async fn audit_log_has_marker(auditor: &Client) -> bool {
    let mut page = auditor.get(AUDIT_ENTRIES).await;
    while !page.text().contains(MARKER) {
        assert!(page.status == 200 || page.status == 503, "{}", page.text());
        let Value::String(token) = &page.json()["next_page_token"] else { return false };
        page = auditor.get(&format!("{AUDIT_ENTRIES}&page_token={token}")).await;
    }
    true
}

/// Checks that `billing` can write all fields, and that bob and the recipient get those that are not hidden.
async fn check_other_fields_readable(alice: &Client, table: &Table) -> Result<(), String> {
    let path = format!("{ACME}/tables/{}/records/last", table.name);
    let value = |field| if is_hidden(field) { json!(MARKER) } else { json!(1) };
    let fields: Value = table.fields.iter().map(|field| (&field.name, value(field))).collect();
    let written = alice.send_json("PUT", &path, &[], json!({"fields": fields})).await;
    if !written.status.is_success() {
        return Err(format!("alice cannot write {}: {}", table.name, written.text()));
    }
    let names: Vec<&str> = table.fields.iter().filter(|field| !is_hidden(field)).map(|field| &*field.name).collect();
    let expected: Value = names.iter().map(|name| (*name, 1)).collect();
    let exported = alice.send("GET", &format!("{path}?fields={}", names.join(",")), RECIPIENT_HEADERS, "").await;
    for response in [alice.as_user("bob").get(&path).await, exported] {
        if !names.is_empty() && response.json()["fields"] != expected {
            return Err(format!("{} does not show {expected}: {}", table.name, response.text()));
        }
    }
    Ok(())
}

async fn request_route(
    history: &TableHistory,
    client: &Client,
    headers: &[(&str, &str)],
    table: &Table,
    route: &str,
) -> TestResponse {
    let path = format!("{ACME}/tables/{}", table.name);
    let mut headers = headers.to_vec();
    let field =
        |hidden| &table.fields.iter().find(|candidate| is_hidden(candidate) == hidden).unwrap_or(&table.fields[0]).name;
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
            headers
                .extend(history.feed_positions.get(&table.id).map(|position| ("holdfast-session", position.as_str())));
            ("GET", format!("{path}/changes?wait=0&images=true"), None)
        }
        "write" => {
            headers.extend([("if-match", "*"), ("prefer", "return=representation")]);
            ("PATCH", format!("{path}/records/k"), Some(json!({"set": {field(false): 1}})))
        }
        _ => ("GET", format!("{path}/{route}"), None),
    };
    match body {
        Some(body) => client.send_json(method, &path, &headers, body).await,
        None => client.send(method, &path, &headers, "").await,
    }
}
