//! Tests that two stores which differ only in data that a caller may not see give that caller the same responses.
//!
//! Both stores get the same visible history from one seed, and their hidden histories from two others. Each caller then
//! sends the same requests to every route. [`Store::comparable`] removes what must show (`docs/threat-model.md`).

mod requests;
mod routes;
pub mod store;

use self::routes::{CALLERS, CHECKER, EXCEPTIONS, OF_OTHER_ROLES, Route};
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
async fn exchanges(seed: u64, hidden: u64, callers: &[&'static str], is_chosen: fn(&Route) -> bool) -> Vec<Exchange> {
    let mut store = Store::start().await;
    store.write_history(Random(seed), Random(hidden)).await;
    let routes = Route::all();
    let mut random = Random(!seed);
    let mut exchanges = Vec::new();
    for &caller in callers {
        let client = store.client.of(caller);
        for (number, route) in routes.iter().enumerate().filter(|(_, route)| is_chosen(route)) {
            let method = route.method.as_str();
            let below = route.path.trim_start_matches(TENANT_ROUTES);
            for round in 0..route.rounds(number, caller) {
                let request = match (route.is_of_data(), method) {
                    _ if caller == CHECKER => requests::dry_run(round),
                    (true, "GET") => store.read(below, &mut random),
                    (true, _) => store.change(method, below, round, &mut random),
                    (false, _) => route.sample(),
                };
                let pages = store.pages(&client, method, &request).await;
                let route = format!("{method} {below}");
                let request = format!("{request:?}");
                exchanges.push(Exchange { caller, route, request, pages });
            }
        }
    }
    exchanges
}

/// Returns the pairs of exchanges with two stores that have the same visible history.
fn compare(seed: u64, callers: &[&'static str], is_chosen: fn(&Route) -> bool) -> Vec<(Exchange, Exchange)> {
    let [one, other] = std::thread::scope(|scope| {
        let run =
            |hidden: u64| scope.spawn(move || fixture::runtime().block_on(exchanges(seed, hidden, callers, is_chosen)));
        [seed + 1_000, seed + 2_000].map(run).map(|thread| thread.join().unwrap())
    });
    assert_eq!(one.len(), other.len());
    one.into_iter().zip(other).collect()
}

fn assert_same(seed: u64, pairs: &[(Exchange, Exchange)]) {
    let describe = |(one, other): &(Exchange, Exchange)| {
        format!("{} {} {}\n  {}\n  {}", one.caller, one.route, one.request, json!(one.pages), json!(other.pages))
    };
    let differences: Vec<String> = pairs.iter().filter(|(one, other)| one.pages != other.pages).map(describe).collect();
    assert!(differences.is_empty(), "seed {seed}:\n{}", differences.join("\n"));
}

/// Returns whether a caller got a response from a route that contains a text.
fn has_seen(pairs: &[(Exchange, Exchange)], caller: &str, route: &str, text: &str) -> bool {
    pairs
        .iter()
        .any(|(one, _)| one.caller == caller && one.route == route && json!(one.pages).to_string().contains(text))
}

// Invariant (tenants): Data that a caller may not see changes none of its responses.
#[test]
fn hidden_data_changes_no_response_of_any_route() {
    let pairs = compare(1, &[&[CHECKER][..], &CALLERS[..]].concat(), |_| true);
    assert_same(1, &pairs);
    // Equal refusals alone would prove nothing.
    assert!(has_seen(&pairs, "rita", "GET /tables/{table}/records", "updated_ms"));
    assert!(has_seen(&pairs, "rita", "GET /tables/{table}/changes", "changed_ms"));
    assert!(has_seen(&pairs, "anton", "PUT /tables/{table}/records/{key}", "updated_ms"));
    assert!(has_seen(&pairs, "tara", "PATCH /tables/{table}", "decimal"));
    assert!(has_seen(&pairs, CHECKER, "PATCH /tables/{table}", "reason"));
    assert!(has_seen(&pairs, "rita", "GET /tables/{table}/export", "updated_ms"));
    assert!(has_seen(&pairs, "rita", "GET /tables/{table}/changes", "images_missing"));
    assert!(has_seen(&pairs, "rita", "POST /tables/{table}/lookup", "updated_ms"));
    assert!(has_seen(&pairs, "anton", "POST /tables/{table}/records", "generated"));
    assert!(archive::searcher::find_binary().is_some(), "holdfast-search is not built; ./dev test builds it");
    assert!(has_seen(&pairs, "rita", "POST /sql", "rows"));
    assert!(has_seen(&pairs, "rita", "POST /sql", "ordinal_position"));
}

#[test]
fn hidden_data_changes_no_response_to_limited_callers_in_other_histories() {
    for seed in 2..6 {
        assert_same(seed, &compare(seed, &["anton"], |route| route.operation["tags"][0] == "records"));
    }
}

#[test]
fn the_stores_differ_for_a_caller_who_may_see_everything() {
    let pairs = compare(1, &["bob"], |route| route.is_of_data() && route.method == "GET");
    for route in ["records", "records/{key}", "records/{key}/versions", "changes", "export"] {
        let route = format!("GET /tables/{{table}}/{route}");
        assert!(pairs.iter().any(|(one, other)| one.route == route && one.pages != other.pages), "{route}");
    }
}

#[test]
fn every_exception_is_about_a_route_without_data() {
    let routes = Route::all();
    for start in EXCEPTIONS.iter().map(|(start, ..)| start).chain(OF_OTHER_ROLES) {
        let matching: Vec<&Route> = routes.iter().filter(|route| route.path.starts_with(start)).collect();
        assert!(!matching.is_empty() && !matching.iter().any(|route| route.is_of_data()), "{start}");
    }
}
