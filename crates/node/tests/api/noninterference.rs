//! Tests that two stores which differ only in data that a caller may not see give that caller the same responses.
//!
//! Both stores get the same visible history from one seed, and their hidden histories from two others. Each caller then
//! sends the same requests to every route. [`Store::comparable`] removes what must show (`docs/threat-model.md`).

use crate::fixture::{self, BEGIN_MS, Client, DOCUMENT};
use identity::{Grant, Role};
use serde_json::{Value, json};
use std::collections::BTreeSet;
use std::time::Duration;

const PEOPLE: &str = "/v1/tenants/acme/tables/people";
const TENANT_ROUTES: &str = "/v1/tenants/{tenant}";
/// The fields of `people` that the limited callers may see. The others are `salary` and `note`.
const VISIBLE: &str = "name,city,visits";
/// The keys of records. Visible fields are written only under the first [`VISIBLE_KEYS`].
const KEYS: [&str; 10] = ["b", "d", "e", "g", "h", "j", "a", "c", "f", "k"];
const VISIBLE_KEYS: usize = 6;
/// The number of steps of a history. Each has one slot of time for a visible change, and one for hidden changes.
const STEPS: u64 = 24;
const SLOT_MS: u64 = 500;
const PAGES_MAX: usize = 100;

/// An agent and a reader with the fields [`VISIBLE`], the tenant's SOC, an agent of another tenant, and a
/// `tenant-admin`, who comes last because tables change in the background after its requests.
const CALLERS: [&str; 5] = ["anton", "rita", "sven", "olga", "tara"];

/// The routes that are not driven: the beginning of their paths, the caller if it is only one, and the reason.
const EXCEPTIONS: &[(&str, Option<&str>, &str)] = &[
    ("/healthz", None, "has no caller"),
    ("/v1/controls/exports/", None, "has keys and signatures that differ in each cluster, and no values"),
    ("/readyz", None, "has no caller"),
    ("/v1/endpoints", None, "has no caller"),
    ("/v1/join", None, "has no caller"),
    ("/v1/listen/", None, "acts as the caller who has made the link, which none of these may"),
    ("/v1/s3-credentials", None, "is about the caller's own credentials, with random secrets"),
    ("/v1/openapi.json", None, "has no caller"),
    ("/v1/sessions", None, "begins or ends a session, with random challenges and tokens"),
    ("/v1/me/", None, "is about the caller's own credentials, with random challenges and secrets"),
    ("/v1/events/", Some("sven"), "shows the tenant's audit events, which its SOC may see, also for hidden fields"),
];

/// The beginnings of paths that refuse all of these callers. One caller in turn tries each, since refusals are slow.
const OF_OTHER_ROLES: &[&str] = &[
    "/v1/audit",
    "/v1/backups",
    "/v1/bia",
    "/v1/cluster",
    "/v1/controls/probes",
    "/v1/controls/setup",
    "/v1/escalation",
    "/v1/incidents",
    "/v1/keys",
    "/v1/mutes",
    "/v1/notices",
    "/v1/pipeline",
    "/v1/releases",
    "/v1/retention",
    "/v1/sites",
    "/v1/tickets",
    "/v1/topology",
    "/v1/trust",
];

/// A linear congruential generator.
struct Random(u64);

impl Random {
    fn below(&mut self, end: u64) -> u64 {
        self.0 = self.0.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        (self.0 >> 33) % end
    }

    fn pick<T: Copy>(&mut self, values: &[T]) -> T {
        values[self.below(values.len() as u64) as usize]
    }

    /// Returns visible fields of a record, with few different values so that many are equal.
    fn fields(&mut self) -> Value {
        let (name, city) =
            (self.pick(&[Some("ann"), Some("eva"), None]), self.pick(&[Some("Bern"), Some("Chur"), None]));
        match self.below(3) {
            0 => json!({"name": name}),
            1 => json!({"name": name, "city": "Bern"}),
            _ => json!({"name": name, "city": city, "visits": self.below(3)}),
        }
    }
}

/// An operation of the OpenAPI document.
struct Route {
    method: String,
    path: &'static str,
    operation: &'static Value,
}

impl Route {
    /// Returns all routes in the order in which they are driven: reads first, and those of data before the others.
    fn all() -> Vec<Self> {
        let mut routes = Vec::new();
        for (path, item) in DOCUMENT["paths"].as_object().unwrap() {
            for (method, operation) in item.as_object().unwrap() {
                routes.push(Self { method: method.to_uppercase(), path: path.as_str(), operation });
            }
        }
        routes.sort_by_key(|route| (route.method != "GET", !route.is_of_data(), route.path, route.method.clone()));
        routes
    }

    fn is_of_data(&self) -> bool {
        let tag = &self.operation["tags"][0];
        tag == "records" || tag == "tables" || self.path.ends_with("}/erasures")
    }

    /// Returns the number of requests that a caller sends to the route, which has this number among all.
    fn rounds(&self, number: usize, caller: &str) -> usize {
        let is_excepted = EXCEPTIONS
            .iter()
            .any(|(start, only, _)| self.path.starts_with(start) && only.is_none_or(|one| one == caller));
        let is_left_to_other = OF_OTHER_ROLES.iter().any(|start| self.path.starts_with(start))
            && CALLERS[number % CALLERS.len()] != caller;
        let may_read = ["anton", "rita", "bob"].contains(&caller);
        match self.operation["tags"][0].as_str() {
            _ if is_excepted || is_left_to_other => 0,
            Some("records") if may_read && self.path.ends_with("/records") => 40,
            Some("records") if may_read => 12,
            Some("tables") if caller == "tara" && self.method == "PATCH" => 4,
            _ => 1,
        }
    }

    /// Returns a request from the document: sample parameters, and the body's example or its required members.
    fn sample(&self) -> Request {
        let part = |part: &'static str| match part {
            "{tenant}" => "acme",
            "{bucket}" => "sound",
            "{login}" => "bob",
            "{program}" => "nobody",
            "{number}" | "{index}" | "{event}" => "1",
            "{id}" => "00000000000000000000000000000001",
            "{kind}" => "access-log",
            "{log}" => "eu-0",
            "{site}" => "fra1",
            "{address}" => "203.0.113.9",
            "{path}" => "0/000",
            _ if part.starts_with('{') => panic!("{}: add a sample for {part}, or an exception", self.path),
            _ => part,
        };
        let mut parameters = self.operation["parameters"].as_array().into_iter().flatten();
        let query = if self.path.contains("{bucket}/recording") && !self.path.ends_with("/recordings") {
            "?name=b"
        } else {
            ""
        };
        let needs_query = query.is_empty() && parameters.any(|one| one["in"] == "query" && one["required"] == true);
        assert!(!needs_query, "{}: add a request with its parameters, or an exception", self.path);
        let path = self.path.split('/').map(part).collect::<Vec<_>>().join("/") + query;
        Request { body: instance(&self.operation["requestBody"]["content"]["application/json"]), ..Request::to(path) }
    }
}

/// Returns a value of a schema or of a media type: its example, or one with only what is required.
fn instance(schema: &Value) -> Value {
    if let Some(pointer) = schema["$ref"].as_str() {
        return instance(DOCUMENT.pointer(&pointer[1..]).unwrap());
    }
    if let Some(given) = [&schema["example"], &schema["enum"][0]].into_iter().find(|one| !one.is_null()) {
        return given.clone();
    }
    if let Some(inner) = [&schema["schema"], &schema["oneOf"][0]].into_iter().find(|one| !one.is_null()) {
        return instance(inner);
    }
    let required = schema["required"].as_array().into_iter().flatten().filter_map(Value::as_str);
    match schema["type"].as_str() {
        Some("object") => required.map(|name| (name.to_owned(), instance(&schema["properties"][name]))).collect(),
        Some("array") => json!([instance(&schema["items"])]),
        Some("string") => json!("x"),
        Some("integer" | "number") => json!(1),
        Some("boolean") => json!(true),
        _ => Value::Null,
    }
}

#[derive(Debug)]
struct Request {
    path: String,
    headers: Vec<(&'static str, &'static str)>,
    /// The body; null for none.
    body: Value,
}

impl Request {
    fn to(path: impl Into<String>) -> Self {
        Self { path: path.into(), headers: Vec::new(), body: Value::Null }
    }

    fn with(path: impl Into<String>, body: Value) -> Self {
        Self { body, ..Self::to(path) }
    }
}

/// A request with its comparable response, one for each page.
#[derive(Debug)]
struct Exchange {
    caller: &'static str,
    route: String,
    request: String,
    pages: Vec<Value>,
}

/// A node with its history.
struct Store {
    /// A client of bob, who may read and write everything of `acme`.
    client: Client,
    /// The time at which the history began.
    began_ms: u64,
    /// The consistency token from before the history.
    token: String,
    /// The keys of the records that have visible fields.
    visible: BTreeSet<&'static str>,
}

impl Store {
    async fn start() -> Self {
        let alice = Client::start("alice").await;
        let text = |name: &str| json!({"name": name, "kind": "text"});
        let fields = json!([text("name"), text("city"), {"name": "visits", "kind": "int"},
            {"name": "salary", "kind": "int"}, {"name": "note", "kind": "text", "default": "none"}]);
        let indexes = json!([["city", "salary"], ["name"], ["salary"]]);
        let table = json!({"name": "people", "fields": fields, "indexes": indexes, "history_days": 1});
        succeed(&alice, "POST", Request::with("/v1/tenants/acme/tables", table)).await;
        // A field whose merge rule has changed is stored under another id than the one that grants name.
        let counter = json!({"change_fields": [{"name": "visits", "kind": "int", "merge": "counter"}]});
        succeed(&alice, "PATCH", Request::with(PEOPLE, counter)).await;
        succeed(&alice.of("carol"), "POST", Request::with("/v1/tenants", json!({"name": "globex"}))).await;
        for (login, tenant, grant) in [
            ("anton", "acme", alice.limited(Role::Agent, &[("people", VISIBLE)])),
            ("rita", "acme", alice.limited(Role::Reader, &[("people", VISIBLE)])),
            ("paula", "acme", alice.limited(Role::Agent, &[("people", "salary,note")])),
            ("sven", "acme", Grant::whole(Role::Soc)),
            ("tara", "acme", Grant::whole(Role::TenantAdmin)),
            ("olga", "globex", Grant::whole(Role::Agent)),
            ("gina", "globex", Grant::whole(Role::TenantAdmin)),
        ] {
            alice.add_user(login, tenant, grant).await;
        }
        let table = json!({"name": "people", "fields": [text("name")]});
        succeed(&alice.of("gina"), "POST", Request::with("/v1/tenants/globex/tables", table)).await;
        succeed(&alice, "POST", Request::with("/v1/tenants/acme/buckets", json!({"name": "sound"}))).await;
        alice.wait_for_indexes(PEOPLE).await;
        let token = alice.get(&format!("{PEOPLE}/changes")).await.header("holdfast-session").to_owned();
        Self { client: alice.of("bob"), began_ms: alice.node.now_ms() + SLOT_MS, token, visible: BTreeSet::new() }
    }

    async fn write_history(&mut self, mut visible: Random, mut hidden: Random) {
        for step in 0..STEPS {
            self.wait_for_slot(2 * step).await;
            self.change_visible(&mut visible).await;
            self.wait_for_slot(2 * step + 1).await;
            for _ in 0..hidden.below(6) {
                self.change_hidden(&mut hidden).await;
            }
        }
        self.wait_for_slot(2 * STEPS).await;
    }

    /// Advances the virtual time.
    async fn wait_for_slot(&self, slot: u64) {
        let left_ms = (self.began_ms + slot * SLOT_MS).checked_sub(self.client.node.now_ms());
        tokio::time::sleep(Duration::from_millis(left_ms.expect("the previous changes fit into their slot"))).await;
    }

    async fn change_visible(&mut self, random: &mut Random) {
        let key = random.pick(&KEYS[..VISIBLE_KEYS]);
        let (login, operation) = match random.below(4) {
            0 if self.visible.contains(key) => ("bob", json!({"op": "delete", "table": "people", "key": key})),
            1 if self.visible.contains(key) => {
                ("anton", json!({"op": "patch", "table": "people", "key": key, "increment": {"visits": 1}}))
            }
            _ => ("anton", overwrite("people", key, random.fields())),
        };
        if operation["op"] == "delete" {
            self.visible.remove(key);
        } else {
            self.visible.insert(key);
        }
        succeed(&self.client.of(login), "POST", transaction("acme", vec![operation])).await;
    }

    async fn change_hidden(&self, random: &mut Random) {
        let (key, number) = (random.pick(&KEYS), random.below(1_000));
        let (login, tenant, operation) = match random.below(9) {
            8 => {
                let recording = json!({"name": key, "content": "UklGRg==", "metadata": {"call": number.to_string()}});
                let upload = Request::with("/v1/tenants/acme/buckets/sound/recordings", recording);
                return succeed(&self.client, "POST", upload).await;
            }
            0 => ("olga", "globex", overwrite("people", key, json!({"name": number.to_string()}))),
            1 => ("bob", "acme", overwrite("calls", key, json!({"a": number}))),
            2 | 3 if !self.visible.contains(key) => {
                let path = format!("{PEOPLE}/records/{key}");
                let deleted = self.client.send("DELETE", &path, &[("if-match", "*")], "").await;
                assert!([204, 404].contains(&deleted.status.as_u16()), "{}", deleted.text());
                return;
            }
            _ => ("paula", "acme", overwrite("people", key, json!({"salary": number}))),
        };
        succeed(&self.client.of(login), "POST", transaction(tenant, vec![operation])).await;
    }

    /// Returns a request to a route that reads data.
    fn read(&self, route: &str, random: &mut Random) -> Request {
        let table = format!("/v1/tenants/acme/tables/{}", if random.below(8) == 0 { "calls" } else { "people" });
        let (key, limit) = (random.pick(&KEYS), 1 + random.below(3));
        let level = random.pick(&["local", "linearizable", "home"]);
        let filter = random.pick(&[
            "city%3DBern",
            "city%3Dnull",
            "city%3E%3DB",
            "city%3DBern%20AND%20name!%3Dann",
            "name%3Dnull",
            "name%3Deva",
            "salary%3E500",
        ]);
        let order = random.pick(&["city", "city%20desc", "name", "name%20desc", "salary"]);
        let at_ms = self.began_ms + random.below(2 * STEPS) * SLOT_MS + SLOT_MS - 1;
        let mut one_of = |queries: &[String]| queries[random.below(queries.len() as u64) as usize].clone();
        Request::to(match route {
            "/conflicts" => format!("/v1/tenants/acme/conflicts?limit={limit}"),
            "/durability" => "/v1/tenants/acme/durability".to_owned(),
            "/tables" => "/v1/tenants/acme/tables".to_owned(),
            "/tables/{table}" => table,
            "/tables/{table}/changes" => {
                let fields = one_of(&[String::new(), "&fields=city".into(), "&fields=note".into()]);
                format!("{table}/changes?wait=0&limit={}{fields}", limit * 4)
            }
            "/tables/{table}/count" => {
                format!("{table}/count{}", one_of(&[String::new(), format!("?filter={filter}")]))
            }
            "/tables/{table}/duplicates" => {
                format!("{table}/duplicates?limit={limit}&fields={}", one_of(&["name".into(), "salary".into()]))
            }
            "/tables/{table}/records" => {
                let (filter, order) = (format!("&filter={filter}"), format!("&order={order}"));
                let query = one_of(&[String::new(), format!("&from={key}"), format!("{filter}{order}"), filter, order]);
                format!("{table}/records?limit={limit}&level={level}{query}")
            }
            "/tables/{table}/records/{key}" => {
                format!("{table}/records/{key}?{}", one_of(&[format!("level={level}"), format!("at={at_ms}")]))
            }
            "/tables/{table}/records/{key}/versions" => format!("{table}/records/{key}/versions?limit={limit}"),
            _ => panic!("GET {route} reads data: add requests for it"),
        })
    }

    /// Returns a request to a route that changes data or tables. Writers learn whether a key is taken, so they avoid
    /// the keys that may have records of hidden fields.
    fn change(&self, method: &str, route: &str, round: usize, random: &mut Random) -> Request {
        let keys: Vec<&str> = self.visible.iter().copied().chain(["new", "newer"]).collect();
        let (key, any_key) = (random.pick(&keys), random.pick(&KEYS));
        let fields = if random.below(6) == 0 { json!({"salary": 1}) } else { random.fields() };
        let record = |body: Value, condition: &'static str| Request {
            headers: vec![(condition, "*"), ("prefer", "return=representation")],
            ..Request::with(format!("{PEOPLE}/records/{key}"), body)
        };
        match (method, route) {
            ("PUT", "/tables/{table}/records/{key}") => {
                record(json!({"fields": fields}), random.pick(&["if-match", "if-none-match"]))
            }
            ("PATCH", "/tables/{table}/records/{key}") => record(json!({"set": fields}), "if-match"),
            ("DELETE", "/tables/{table}/records/{key}") => {
                Request { headers: vec![("if-match", "*")], ..Request::to(format!("{PEOPLE}/records/{any_key}")) }
            }
            ("POST", "/transactions") => {
                let mut check = json!({"op": "check", "table": "people", "key": any_key});
                check[random.pick(&["if_match", "if_none_match"])] = json!("*");
                let put = (random.below(2) == 0).then(|| overwrite("people", key, fields));
                transaction("acme", [check].into_iter().chain(put).collect())
            }
            ("POST", "/erasures") => Request::with("/v1/tenants/acme/erasures", json!({"records": {"people": KEYS}})),
            ("POST", "/tables") => Request::with(
                "/v1/tenants/acme/tables",
                json!({"name": "notes", "fields": [{"name": "a", "kind": "int"}]}),
            ),
            ("PATCH", "/tables/{table}") => {
                let changes = [
                    json!({"swap_with": "notes"}),
                    json!({"change_fields": [{"name": "salary", "kind": "decimal", "required": true, "minimum": 500}]}),
                    json!({"add_unique_indexes": [["note"]]}),
                    json!({"add_fields": [{"name": "team", "kind": "text", "required": true}]}),
                ];
                Request::with(PEOPLE, changes[round].clone())
            }
            ("DELETE", "/tables/{table}") => Request::to("/v1/tenants/acme/tables/calls"),
            ("POST", "/tables/{table}/restore") => Request::to("/v1/tenants/acme/tables/calls/restore"),
            ("POST", "/tables/{table}/copy") => {
                Request::with(format!("{PEOPLE}/copy"), json!({"name": "people-before"}))
            }
            _ => panic!("{method} {route} changes data: add requests for it"),
        }
    }

    /// Sends a request, and those for its further pages. A change feed counts as one page.
    async fn pages(&self, client: &Client, method: &str, request: &Request) -> Vec<Value> {
        let (mut pages, mut changes) = (Vec::new(), Vec::new());
        let (mut path, mut token) = (request.path.clone(), self.token.clone());
        let needs_token = path.contains("/changes") || path.ends_with("/durability");
        for _ in 0..PAGES_MAX {
            let mut headers: Vec<(&str, &str)> = request.headers.clone();
            headers.extend(needs_token.then_some(("holdfast-session", token.as_str())));
            let answer = send(client, method, &path, &headers, &request.body).await;
            let body: Value = serde_json::from_slice(&answer.bytes).unwrap_or_else(|_| answer.text().into());
            if let Some(more) = body["changes"].as_array().filter(|_| needs_token) {
                changes.extend(more.iter().cloned());
                if body["more"] == false {
                    return vec![self.comparable(json!({"changes": changes}))];
                }
                token = answer.header("holdfast-session").to_owned();
                continue;
            }
            let next = body["next_page_token"].as_str().map(str::to_owned);
            pages.push(json!([answer.status.as_u16(), self.comparable(body)]));
            let Some(next) = next else { return pages };
            path = format!("{}{}page_token={next}", request.path, if request.path.contains('?') { '&' } else { '?' });
        }
        panic!("{request:?} has no last page")
    }

    /// Removes from a response what must show, and what differs between any two nodes.
    fn comparable(&self, value: Value) -> Value {
        let Value::Object(members) = value else {
            let Value::Array(items) = value else { return value };
            return items.into_iter().map(|item| self.comparable(item)).collect();
        };
        let is_change = members.contains_key("changed_ms");
        let member = |(name, value): (String, Value)| {
            let value = match (name.as_str(), value.as_u64()) {
                // Entity tags and the ids of changes have a sequence number, which hidden changes advance too.
                ("etag", _) => json!(value.is_null()),
                ("id", _) if is_change => Value::Null,
                // The time that it takes to build an index depends on the size of the table.
                ("ready", _) => Value::Null,
                // The id of a request is random, and so is the key that seals page tokens.
                ("instance", _) => Value::Null,
                ("next_page_token", _) => json!(value.as_str().map(str::len)),
                (_, Some(ms)) if name.ends_with("_ms") && ms >= BEGIN_MS => {
                    json!(ms.checked_sub(self.began_ms).map(|ms| (ms / SLOT_MS).min(2 * STEPS)))
                }
                _ => self.comparable(value),
            };
            (name, value)
        };
        members.into_iter().map(member).collect()
    }
}

fn overwrite(table: &str, key: &str, fields: Value) -> Value {
    json!({"op": "put", "table": table, "key": key, "fields": fields, "overwrite": true})
}

fn transaction(tenant: &str, operations: Vec<Value>) -> Request {
    Request::with(format!("/v1/tenants/{tenant}/transactions"), json!({"operations": operations}))
}

async fn send(client: &Client, method: &str, path: &str, headers: &[(&str, &str)], body: &Value) -> fixture::Answer {
    match body {
        Value::Null => client.send(method, path, headers, "").await,
        _ => client.json(method, path, headers, body.clone()).await,
    }
}

async fn succeed(client: &Client, method: &str, request: Request) {
    let answer = send(client, method, &request.path, &request.headers, &request.body).await;
    assert!(answer.status.is_success(), "{request:?}: {}", answer.text());
}

/// Builds a store, and returns the callers' exchanges with the chosen routes.
async fn exchanges(seed: u64, hidden: u64, callers: &[&'static str], is_chosen: fn(&Route) -> bool) -> Vec<Exchange> {
    let mut store = Store::start().await;
    store.write_history(Random(seed), Random(hidden)).await;
    let (routes, mut random, mut exchanges) = (Route::all(), Random(!seed), Vec::new());
    for &caller in callers {
        let client = store.client.of(caller);
        for (number, route) in routes.iter().enumerate().filter(|(_, route)| is_chosen(route)) {
            let (method, below) = (route.method.as_str(), route.path.trim_start_matches(TENANT_ROUTES));
            for round in 0..route.rounds(number, caller) {
                let request = match (route.is_of_data(), method) {
                    (true, "GET") => store.read(below, &mut random),
                    (true, _) => store.change(method, below, round, &mut random),
                    (false, _) => route.sample(),
                };
                let pages = store.pages(&client, method, &request).await;
                let (route, request) = (format!("{method} {below}"), format!("{request:?}"));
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

#[test]
fn hidden_data_changes_no_response_of_any_route() {
    let pairs = compare(1, &CALLERS, |_| true);
    assert_same(1, &pairs);
    // Equal refusals alone would prove nothing.
    assert!(has_seen(&pairs, "rita", "GET /tables/{table}/records", "updated_ms"));
    assert!(has_seen(&pairs, "rita", "GET /tables/{table}/changes", "changed_ms"));
    assert!(has_seen(&pairs, "anton", "PUT /tables/{table}/records/{key}", "updated_ms"));
    assert!(has_seen(&pairs, "tara", "PATCH /tables/{table}", "decimal"));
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
    for route in ["records", "records/{key}", "records/{key}/versions", "changes"] {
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
