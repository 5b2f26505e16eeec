//! The clients of the protected tenant. Each response shows some protections as on or off, which the model checks.

use super::setup::{CARD, KEYS, TABLES, draw};
use crate::model::protection::Rule;
use crate::workload::run::{Outcome, PROTECTED, Run, items};
use crate::{Check, Node, Random, Response, Route};
use serde_json::{Value, json};
use std::sync::Arc;

/// A person without a second factor sends [`Route::Count`]; the service account sends the others.
const ROUTES: [Route; 7] =
    [Route::Get, Route::Patch, Route::Versions, Route::List, Route::Lookup, Route::Transact, Route::Count];

/// Reads and writes until the run is over.
pub async fn read(run: Arc<Run>, mut random: Random) {
    while !run.is_over() {
        let (node, table, key) = draw(&run, &mut random);
        let route = ROUTES[random.index(ROUTES.len())];
        let mut before = run.protected.model.lock().clone();
        for (rule, is_on) in look(&run, node, route, table, key).await {
            if !run.protected.model.lock().of(rule).observe(node, before.of(rule).known_to(node), is_on) {
                run.violation(Check::Protections, &wrong(&run, node, (route, table), (rule, is_on)));
            }
        }
        tokio::time::sleep(random.millis(10, 80)).await;
    }
}

/// Checks that a node shows each protection as the last change left it, and lists all records that are not restricted.
pub async fn compare(run: &Run, node: Node) -> Result<(), String> {
    let mut model = run.protected.model.lock().clone();
    let requests = KEYS.map(|key| (Route::Get, key)).into_iter().chain([(Route::Count, ""), (Route::List, "")]);
    for ((route, key), table) in requests.flat_map(|request| TABLES.map(|table| (request, table))) {
        let mut seen = look(run, node, route, table, key).await;
        if route == Route::List {
            let rules = KEYS.map(Rule::Restriction).map(|rule| (rule, !seen.contains(&(rule, false))));
            seen.extend(rules);
        }
        if seen.is_empty() {
            return Err(format!("{} does not serve {route:?} of {table}/{key}", run.name(node)));
        }
        if let Some(found) = seen.into_iter().find(|(rule, is_on)| model.of(*rule).is_on() != *is_on) {
            return Err(wrong(run, node, (route, table), found));
        }
    }
    Ok(())
}

fn wrong(run: &Run, node: Node, (route, table): (Route, &str), (rule, is_on): (Rule, bool)) -> String {
    format!(
        "{} responds to {route:?} of {table} as if {rule:?} were {}",
        run.name(node),
        if is_on { "on" } else { "off" }
    )
}

/// Sends a request, and returns the protections that its response shows as on or off.
async fn look(run: &Run, node: Node, route: Route, table: &str, key: &'static str) -> Vec<(Rule, bool)> {
    let call = route.call(&[PROTECTED, table, key]);
    let set = json!({"topic": format!("{:?}", run.now())});
    let call = match route {
        Route::Patch => call.header("if-match", "*").json(json!({"set": set})),
        Route::Transact => {
            call.json(json!({"operations": [{"op": "patch", "table": table, "key": key, "set": set, "if_match": "*"}]}))
        }
        Route::Lookup => call.json(json!({"keys": KEYS})),
        _ => call,
    };
    let call = call.bearer(if route == Route::Count { &run.protected.agent } else { &run.protected.program });
    let (Outcome::Done(response) | Outcome::Refused(response)) = run.send(node, &call).await else { return Vec::new() };
    let text = response.body.to_string();
    if text.contains(CARD) {
        run.violation(Check::Protections, &format!("{} shows a hidden category of {table}: {text}", run.name(node)));
    }
    match (route, response.status) {
        (Route::Count, 200) => vec![(Rule::Strict, false)],
        (Route::Count, 401) if text.contains("mfa-required") => vec![(Rule::Strict, true)],
        (Route::List | Route::Lookup, 200) => listed(&response),
        (Route::Get, 200) => shown(key, &response.body).into(),
        (_, 200..300) => vec![(Rule::Restriction(key), false)],
        (_, 403) if text.contains("restricted") => vec![(Rule::Restriction(key), true)],
        _ => {
            run.unexpected(node, &call, &response);
            Vec::new()
        }
    }
}

fn listed(response: &Response) -> Vec<(Rule, bool)> {
    let record = |key| items(response, "records").iter().find(|record| record["key"] == key);
    KEYS.into_iter().filter_map(|key| Some(shown(key, record(key)?))).flatten().collect()
}

fn shown(key: &'static str, record: &Value) -> [(Rule, bool); 2] {
    [(Rule::Restriction(key), false), (Rule::Limit, record["fields"]["phone"].is_null())]
}
