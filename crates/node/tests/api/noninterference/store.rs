//! A node with a visible and a hidden history, and its responses in a form that can be compared with another node's.

use super::routes::{DRY_RUN_CALLER, TestRequest};
use crate::fixture::{self, Client, START_MS};
use identity::{Grant, Role};
use serde_json::{Value, json};
use std::collections::BTreeSet;
use std::time::Duration;

pub const PEOPLE: &str = "/v1/tenants/acme/tables/people";
/// The fields of `people` that the limited callers may see. The others are `salary`, `note` and `until`.
const VISIBLE_FIELDS: &str = "name,city,visits,phones";
/// The keys of records. Visible fields are written only under the first [`VISIBLE_KEY_COUNT`].
pub const KEYS: [&str; 10] = ["b", "d", "e", "g", "h", "j", "a", "c", "f", "k"];
const VISIBLE_KEY_COUNT: usize = 6;
/// The number of steps of a history. Each has one slot of time for a visible change, and one for hidden changes.
pub const STEP_COUNT: u64 = 24;
pub const SLOT_MS: u64 = 500;
const PAGES_MAX: usize = 100;

/// A linear congruential generator.
pub struct Random(pub u64);

impl Random {
    pub fn below(&mut self, end: u64) -> u64 {
        self.0 = self.0.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        (self.0 >> 33) % end
    }

    pub fn pick<T: Copy>(&mut self, values: &[T]) -> T {
        values[self.below(values.len() as u64) as usize]
    }

    /// Returns visible fields of a record, with few different values so that many are equal.
    pub fn visible_fields(&mut self) -> Value {
        let name = self.pick(&[Some("ann"), Some("Änn"), Some("eva"), Some("Eva Anna"), None]);
        let city = self.pick(&[Some("Bern"), Some("Chur"), None]);
        let phones = ["+41", "+4144", "+49"];
        match self.below(3) {
            0 => json!({"name": name}),
            1 => json!({"name": name, "city": "Bern", "phones": phones[self.below(3) as usize..]}),
            _ => json!({"name": name, "city": city, "visits": self.below(3)}),
        }
    }
}

/// A node with its history.
pub struct Store {
    /// A client of bob, who may read and write everything of `acme`.
    pub client: Client,
    /// The time at which the history began.
    pub started_ms: u64,
    /// The consistency token from before the history.
    token: String,
    /// The keys of the records that have visible fields.
    pub visible_keys: BTreeSet<&'static str>,
}

impl Store {
    pub async fn start() -> Self {
        let alice = Client::start("alice").await;
        let text = |name: &str| json!({"name": name, "kind": "text"});
        let fields = json!([text("name"), text("city"), {"name": "visits", "kind": "int"},
            {"name": "phones", "kind": "list"}, {"name": "salary", "kind": "int"},
            {"name": "note", "kind": "text", "default": "none"}, {"name": "until", "kind": "time"}]);
        let indexes = json!([
            ["city", "salary"],
            ["name"],
            ["salary"],
            ["fold(name)", "salary desc"],
            ["words(name)"],
            ["words(note)"],
            ["each(phones)"],
            ["each(phones)", "salary"]
        ]);
        let table =
            json!({"name": "people", "fields": fields, "indexes": indexes, "history_days": 1, "expires_at": "until"});
        send_ok(&alice, "POST", TestRequest::with_body("/v1/tenants/acme/tables", table)).await;
        // A field whose merge rule has changed is stored under another id than the one that grants name.
        let counter = json!({"change_fields": [{"name": "visits", "kind": "int", "merge": "counter"}]});
        send_ok(&alice, "PATCH", TestRequest::with_body(PEOPLE, counter)).await;
        send_ok(&alice.as_user("carol"), "POST", TestRequest::with_body("/v1/tenants", json!({"name": "globex"})))
            .await;
        for (login, tenant, grant) in [
            ("anton", "acme", alice.limited_grant(Role::Agent, &[("people", VISIBLE_FIELDS)])),
            ("rita", "acme", alice.limited_grant(Role::Reader, &[("people", VISIBLE_FIELDS)])),
            ("paula", "acme", alice.limited_grant(Role::Agent, &[("people", "salary,note,until")])),
            ("sven", "acme", Grant::unrestricted(Role::Soc)),
            ("tara", "acme", Grant::unrestricted(Role::TenantAdmin)),
            ("olga", "globex", Grant::unrestricted(Role::Agent)),
            ("gina", "globex", Grant::unrestricted(Role::TenantAdmin)),
        ] {
            alice.add_user(login, tenant, grant).await;
        }
        let grants = vec![
            Grant::unrestricted(Role::TenantAdmin),
            alice.limited_grant(Role::Reader, &[("people", VISIBLE_FIELDS)]),
        ];
        alice.add_user_with(DRY_RUN_CALLER, "acme", grants).await;
        let table = json!({"name": "people", "fields": [text("name")]});
        send_ok(&alice.as_user("gina"), "POST", TestRequest::with_body("/v1/tenants/globex/tables", table)).await;
        send_ok(&alice, "POST", TestRequest::with_body("/v1/tenants/acme/buckets", json!({"name": "sound"}))).await;
        alice.wait_for_indexes(PEOPLE).await;
        let token = alice.get(&format!("{PEOPLE}/changes")).await.header("holdfast-session").to_owned();
        Self {
            client: alice.as_user("bob"),
            started_ms: alice.node.now_ms() + SLOT_MS,
            token,
            visible_keys: BTreeSet::new(),
        }
    }

    pub async fn write_history(&mut self, mut visible: Random, mut hidden: Random) {
        for step in 0..STEP_COUNT {
            self.wait_for_slot(2 * step).await;
            self.change_visible(&mut visible).await;
            self.wait_for_slot(2 * step + 1).await;
            for _ in 0..hidden.below(6) {
                self.change_hidden(&mut hidden).await;
            }
        }
        self.wait_for_slot(2 * STEP_COUNT).await;
    }

    /// Advances the virtual time.
    async fn wait_for_slot(&self, slot: u64) {
        let remaining_ms = (self.started_ms + slot * SLOT_MS).checked_sub(self.client.node.now_ms());
        tokio::time::sleep(Duration::from_millis(remaining_ms.expect("the previous changes fit into their slot")))
            .await;
    }

    async fn change_visible(&mut self, random: &mut Random) {
        let key = random.pick(&KEYS[..VISIBLE_KEY_COUNT]);
        let (login, operation) = match random.below(4) {
            0 if self.visible_keys.contains(key) => ("bob", json!({"op": "delete", "table": "people", "key": key})),
            1 if self.visible_keys.contains(key) => {
                ("anton", json!({"op": "patch", "table": "people", "key": key, "increment": {"visits": 1}}))
            }
            _ => ("anton", overwrite("people", key, random.visible_fields())),
        };
        if operation["op"] == "delete" {
            self.visible_keys.remove(key);
        } else {
            self.visible_keys.insert(key);
        }
        send_ok(&self.client.as_user(login), "POST", transaction("acme", vec![operation])).await;
    }

    async fn change_hidden(&self, random: &mut Random) {
        let key = random.pick(&KEYS);
        let number = random.below(1_000);
        let (login, tenant, operation) = match random.below(10) {
            // A record of hidden fields that expires at once.
            9 => ("paula", "acme", overwrite("people", &format!("{key}{number}"), json!({"until": START_MS}))),
            8 => {
                let recording = json!({"name": key, "content": "UklGRg==", "metadata": {"call": number.to_string()}});
                let upload = TestRequest::with_body("/v1/tenants/acme/buckets/sound/recordings", recording);
                return send_ok(&self.client, "POST", upload).await;
            }
            0 => ("olga", "globex", overwrite("people", key, json!({"name": number.to_string()}))),
            1 => ("bob", "acme", overwrite("calls", key, json!({"a": number}))),
            2 | 3 if !self.visible_keys.contains(key) => {
                let path = format!("{PEOPLE}/records/{key}");
                let deleted = self.client.send("DELETE", &path, &[("if-match", "*")], "").await;
                assert!([204, 404].contains(&deleted.status.as_u16()), "{}", deleted.text());
                return;
            }
            _ => ("paula", "acme", overwrite("people", key, json!({"salary": number}))),
        };
        send_ok(&self.client.as_user(login), "POST", transaction(tenant, vec![operation])).await;
    }

    /// Sends a request, and those for its further pages. A change feed counts as one page.
    pub async fn fetch_pages(&self, client: &Client, method: &str, request: &TestRequest) -> Vec<Value> {
        let mut pages = Vec::new();
        let mut changes = Vec::new();
        let mut path = request.path.clone();
        let mut token = self.token.clone();
        let needs_token = path.contains("/changes") || path.ends_with("/durability");
        for _ in 0..PAGES_MAX {
            let mut headers: Vec<(&str, &str)> = request.headers.clone();
            headers.extend(needs_token.then_some(("holdfast-session", token.as_str())));
            let response = send(client, method, &path, &headers, &request.body).await;
            let body: Value = serde_json::from_slice(&response.bytes).unwrap_or_else(|_| response.text().into());
            if let Some(page_changes) = body["changes"].as_array().filter(|_| needs_token) {
                changes.extend(page_changes.iter().cloned());
                if body["more"] == false {
                    return vec![self.normalise(json!({"changes": changes}))];
                }
                token = response.header("holdfast-session").to_owned();
                continue;
            }
            let next = body["next_page_token"].as_str().map(str::to_owned);
            pages.push(json!([response.status.as_u16(), self.normalise(body)]));
            let Some(next) = next else { return pages };
            path = format!("{}{}page_token={next}", request.path, if request.path.contains('?') { '&' } else { '?' });
        }
        panic!("{request:?} has no last page")
    }

    /// Removes the parts of a response that may depend on hidden data, or that differ between any two nodes.
    fn normalise(&self, value: Value) -> Value {
        let Value::Object(members) = value else {
            let Value::Array(items) = value else { return value };
            return items.into_iter().map(|item| self.normalise(item)).collect();
        };
        let is_change = members.contains_key("changed_ms");
        let member = |(name, value): (String, Value)| {
            let value = match (name.as_str(), value.as_u64()) {
                // Entity tags and the ids of changes have a sequence number, which hidden changes advance too.
                ("etag", _) => json!(value.is_null()),
                ("id", _) if is_change => Value::Null,
                // A generated key contains that sequence number too.
                ("key" | "keys", _) => mask_generated_keys(value),
                // The time that it takes to build an index depends on the size of the table.
                ("ready", _) => Value::Null,
                // The id of a request is random, and so is the key that seals page tokens.
                ("instance", _) => Value::Null,
                ("next_page_token", _) => json!(value.as_str().map(str::len)),
                (_, Some(ms)) if name.ends_with("_ms") && ms >= START_MS => {
                    json!(ms.checked_sub(self.started_ms).map(|ms| (ms / SLOT_MS).min(2 * STEP_COUNT)))
                }
                _ => self.normalise(value),
            };
            (name, value)
        };
        // An administrator who erases a key learns whether it had a record. Otherwise a mistyped key would appear to be
        // erased.
        members.into_iter().filter(|(name, _)| name != "absent").map(member).collect()
    }
}

fn mask_generated_keys(keys: Value) -> Value {
    match keys {
        Value::Array(keys) => keys.into_iter().map(mask_generated_keys).collect(),
        Value::String(key) if key.len() == 32 => json!("generated"),
        other => other,
    }
}

pub fn overwrite(table: &str, key: &str, fields: Value) -> Value {
    json!({"op": "put", "table": table, "key": key, "fields": fields, "overwrite": true})
}

pub fn transaction(tenant: &str, operations: Vec<Value>) -> TestRequest {
    TestRequest::with_body(format!("/v1/tenants/{tenant}/transactions"), json!({"operations": operations}))
}

async fn send(
    client: &Client,
    method: &str,
    path: &str,
    headers: &[(&str, &str)],
    body: &Value,
) -> fixture::TestResponse {
    match body {
        Value::Null => client.send(method, path, headers, "").await,
        _ => client.send_json(method, path, headers, body.clone()).await,
    }
}

async fn send_ok(client: &Client, method: &str, request: TestRequest) {
    let response = send(client, method, &request.path, &request.headers, &request.body).await;
    assert!(response.status.is_success(), "{request:?}: {}", response.text());
}
