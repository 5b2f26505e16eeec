//! The clients of the protected tenant. Each response shows some protections as on or off, which the model checks.

use super::setup::{CARD, KEYS, TABLES, random_target};
use crate::model::protection::Protection;
use crate::workload::run::{PROTECTED_TENANT, RequestOutcome, RunState, items};
use crate::{Check, Node, Random, Response, Route};
use serde_json::{Value, json};
use std::sync::Arc;

/// A person without a second factor sends [`Route::Count`]; the service account sends the others.
const ROUTES: [Route; 7] =
    [Route::Get, Route::Patch, Route::Versions, Route::List, Route::Lookup, Route::Transact, Route::Count];

/// Reads and writes until the run is over.
pub async fn run_reader(run: Arc<RunState>, mut random: Random) {
    while !run.is_over() {
        let (node, table, key) = random_target(&run, &mut random);
        let route = ROUTES[random.index(ROUTES.len())];
        let mut before = run.protected.model.lock().clone();
        for (protection, is_on) in observe_protections(&run, node, route, table, key).await {
            if !run.protected.model.lock().switch_mut(protection).observe(
                node,
                before.switch_mut(protection).toggles_known_to(node),
                is_on,
            ) {
                run.report_violation(
                    Check::Protections,
                    &mismatch_message(&run, node, (route, table), (protection, is_on)),
                );
            }
        }
        tokio::time::sleep(random.millis(10, 80)).await;
    }
}

/// Checks that a node shows each protection as the last change left it, and lists all records that are not restricted.
pub async fn verify_node(run: &RunState, node: Node) -> Result<(), String> {
    let mut model = run.protected.model.lock().clone();
    let requests = KEYS.map(|key| (Route::Get, key)).into_iter().chain([(Route::Count, ""), (Route::List, "")]);
    for ((route, key), table) in requests.flat_map(|request| TABLES.map(|table| (request, table))) {
        let mut observed = observe_protections(run, node, route, table, key).await;
        if route == Route::List {
            let restrictions = KEYS
                .map(Protection::Restriction)
                .map(|protection| (protection, !observed.contains(&(protection, false))));
            observed.extend(restrictions);
        }
        if observed.is_empty() {
            return Err(format!("{} does not serve {route:?} of {table}/{key}", run.node_name(node)));
        }
        if let Some(mismatch) =
            observed.into_iter().find(|(protection, is_on)| model.switch_mut(*protection).is_on() != *is_on)
        {
            return Err(mismatch_message(run, node, (route, table), mismatch));
        }
    }
    Ok(())
}

fn mismatch_message(
    run: &RunState,
    node: Node,
    (route, table): (Route, &str),
    (protection, is_on): (Protection, bool),
) -> String {
    format!(
        "{} responds to {route:?} of {table} as if {protection:?} were {}",
        run.node_name(node),
        if is_on { "on" } else { "off" }
    )
}

/// Sends a request, and returns the protections that its response shows as on or off.
async fn observe_protections(
    run: &RunState,
    node: Node,
    route: Route,
    table: &str,
    key: &'static str,
) -> Vec<(Protection, bool)> {
    let call = route.call(&[PROTECTED_TENANT, table, key]);
    let set = json!({"topic": format!("{:?}", run.now())});
    let call = match route {
        Route::Patch => call.header("if-match", "*").json(json!({"set": set})),
        Route::Transact => {
            call.json(json!({"operations": [{"op": "patch", "table": table, "key": key, "set": set, "if_match": "*"}]}))
        }
        Route::Lookup => call.json(json!({"keys": KEYS})),
        _ => call,
    };
    let call = call.bearer(if route == Route::Count {
        &run.protected.agent_token
    } else {
        &run.protected.service_account_secret
    });
    let (RequestOutcome::Done(response) | RequestOutcome::Refused(response)) = run.send(node, &call).await else {
        return Vec::new();
    };
    let text = response.body.to_string();
    if text.contains(CARD) {
        run.report_violation(
            Check::Protections,
            &format!("{} shows a hidden category of {table}: {text}", run.node_name(node)),
        );
    }
    match (route, response.status) {
        (Route::Count, 200) => vec![(Protection::StrictMode, false)],
        (Route::Count, 401) if text.contains("mfa-required") => vec![(Protection::StrictMode, true)],
        (Route::List | Route::Lookup, 200) => protections_in_list(&response),
        (Route::Get, 200) => protections_in_record(key, &response.body).into(),
        (_, 200..300) => vec![(Protection::Restriction(key), false)],
        (_, 403) if text.contains("restricted") => vec![(Protection::Restriction(key), true)],
        _ => {
            run.report_unexpected(node, &call, &response);
            Vec::new()
        }
    }
}

fn protections_in_list(response: &Response) -> Vec<(Protection, bool)> {
    let record = |key| items(response, "records").iter().find(|record| record["key"] == key);
    KEYS.into_iter().filter_map(|key| Some(protections_in_record(key, record(key)?))).flatten().collect()
}

fn protections_in_record(key: &'static str, record: &Value) -> [(Protection, bool); 2] {
    [(Protection::Restriction(key), false), (Protection::CategoryLimit, record["fields"]["phone"].is_null())]
}
