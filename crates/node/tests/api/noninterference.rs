//! Tests that two stores which differ only in data that a caller may not see give that caller the same responses.
//!
//! Both stores get the same visible history from one seed, and their hidden histories from two others. Each caller then
//! sends the same requests to every route. [`Store::normalise`] removes what must show (`docs/threat-model.md`).

mod requests;
mod routes;
pub mod store;

use self::routes::{CALLERS, DRY_RUN_CALLER, EXCEPTIONS, FORBIDDEN_PREFIXES, Route};
use self::store::{Random, Store};
use crate::fixture;
use serde_json::{Value, json};

const TENANT_ROUTES: &str = "/v1/tenants/{tenant}";

/// A request with its comparable response, one for each page.
#[derive(Debug)]
struct Exchange {
    caller: &'static str,
    route: String,
    request: String,
    pages: Vec<Value>,
}

/// Builds a store, and returns the callers' exchanges with the chosen routes.
async fn collect_exchanges(
    seed: u64,
    hidden_seed: u64,
    callers: &[&'static str],
    is_selected: fn(&Route) -> bool,
) -> Vec<Exchange> {
    let mut store = Store::start().await;
    store.write_history(Random(seed), Random(hidden_seed)).await;
    let routes = Route::all();
    let mut random = Random(!seed);
    let mut exchanges = Vec::new();
    for &caller in callers {
        let client = store.client.as_user(caller);
        for (index, route) in routes.iter().enumerate().filter(|(_, route)| is_selected(route)) {
            let method = route.method.as_str();
            let subpath = route.path.trim_start_matches(TENANT_ROUTES);
            for round in 0..route.request_count(index, caller) {
                let request = match (route.serves_data(), method) {
                    _ if caller == DRY_RUN_CALLER => requests::dry_run(round),
                    (true, "GET") => store.read_request(subpath, &mut random),
                    (true, _) => store.write_request(method, subpath, round, &mut random),
                    (false, _) => route.sample_request(),
                };
                let pages = store.fetch_pages(&client, method, &request).await;
                let route = format!("{method} {subpath}");
                let request = format!("{request:?}");
                exchanges.push(Exchange { caller, route, request, pages });
            }
        }
    }
    exchanges
}

/// Returns the pairs of exchanges with two stores that have the same visible history.
fn paired_exchanges(seed: u64, callers: &[&'static str], is_selected: fn(&Route) -> bool) -> Vec<(Exchange, Exchange)> {
    let [left, right] = std::thread::scope(|scope| {
        let run = |hidden_seed: u64| {
            scope.spawn(move || fixture::runtime().block_on(collect_exchanges(seed, hidden_seed, callers, is_selected)))
        };
        [seed + 1_000, seed + 2_000].map(run).map(|thread| thread.join().unwrap())
    });
    assert_eq!(left.len(), right.len());
    left.into_iter().zip(right).collect()
}

fn assert_same(seed: u64, pairs: &[(Exchange, Exchange)]) {
    let describe = |(left, right): &(Exchange, Exchange)| {
        format!("{} {} {}\n  {}\n  {}", left.caller, left.route, left.request, json!(left.pages), json!(right.pages))
    };
    let differences: Vec<String> =
        pairs.iter().filter(|(left, right)| left.pages != right.pages).map(describe).collect();
    assert!(differences.is_empty(), "seed {seed}:\n{}", differences.join("\n"));
}

/// Returns whether a caller got a response from a route that contains a text.
fn has_response_containing(pairs: &[(Exchange, Exchange)], caller: &str, route: &str, text: &str) -> bool {
    pairs
        .iter()
        .any(|(left, _)| left.caller == caller && left.route == route && json!(left.pages).to_string().contains(text))
}

// Invariant (tenants): Data that a caller may not see changes none of its responses.
#[test]
fn responses_do_not_depend_on_data_hidden_from_caller() {
    let pairs = paired_exchanges(1, &[&[DRY_RUN_CALLER][..], &CALLERS[..]].concat(), |_| true);
    assert_same(1, &pairs);
    // Equal refusals alone would prove nothing.
    assert!(has_response_containing(&pairs, "rita", "GET /tables/{table}/records", "updated_ms"));
    assert!(has_response_containing(&pairs, "rita", "GET /tables/{table}/changes", "changed_ms"));
    assert!(has_response_containing(&pairs, "anton", "PUT /tables/{table}/records/{key}", "updated_ms"));
    assert!(has_response_containing(&pairs, "tara", "PATCH /tables/{table}", "decimal"));
    assert!(has_response_containing(&pairs, DRY_RUN_CALLER, "PATCH /tables/{table}", "reason"));
    assert!(has_response_containing(&pairs, "rita", "GET /tables/{table}/export", "updated_ms"));
    assert!(has_response_containing(&pairs, "rita", "GET /tables/{table}/changes", "images_missing"));
    assert!(has_response_containing(&pairs, "rita", "POST /tables/{table}/lookup", "updated_ms"));
    assert!(has_response_containing(&pairs, "anton", "POST /tables/{table}/records", "generated"));
    assert!(archive::searcher::find_binary().is_some(), "holdfast-search is not built; ./dev test builds it");
    assert!(has_response_containing(&pairs, "rita", "POST /sql", "rows"));
    assert!(has_response_containing(&pairs, "rita", "POST /sql", "ordinal_position"));
}

#[test]
fn record_api_leaks_no_hidden_data_in_random_histories() {
    for seed in 2..6 {
        assert_same(seed, &paired_exchanges(seed, &["anton"], |route| route.operation["tags"][0] == "records"));
    }
}

#[test]
fn noninterference_check_detects_differences_visible_to_caller() {
    let pairs = paired_exchanges(1, &["bob"], |route| route.serves_data() && route.method == "GET");
    for route in ["records", "records/{key}", "records/{key}/versions", "changes", "export"] {
        let route = format!("GET /tables/{{table}}/{route}");
        assert!(pairs.iter().any(|(left, right)| left.route == route && left.pages != right.pages), "{route}");
    }
}

#[test]
fn noninterference_test_exempts_only_routes_without_tenant_data() {
    let routes = Route::all();
    for prefix in EXCEPTIONS.iter().map(|(prefix, ..)| prefix).chain(FORBIDDEN_PREFIXES) {
        let matching: Vec<&Route> = routes.iter().filter(|route| route.path.starts_with(prefix)).collect();
        assert!(!matching.is_empty() && !matching.iter().any(|route| route.serves_data()), "{prefix}");
    }
}
