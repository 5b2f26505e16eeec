//! The parts of `expected.json` that all releases share, and their comparison with a running cluster.

use super::{ClusterAge, login_everywhere, node_client, node_names};
use crate::client::{Client, TestRequest, TestResponse};
use crate::harness::{TestCluster, wait_until};
use crate::people::{TotpCodes, record_path};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use reqwest::Method;
use serde::Deserialize;
use serde_json::{Value, json};
use sha2::{Digest as _, Sha256};
use std::collections::BTreeMap;

/// The number of hashes in a full tile of an audit log.
const TILE_WIDTH: usize = 256;

/// The accounts by login.
#[derive(Deserialize)]
#[serde(transparent)]
pub struct Accounts {
    by_login: BTreeMap<String, Account>,
    /// The one-time codes of those who have logged in. A second login must not repeat a code.
    #[serde(skip)]
    codes: BTreeMap<String, Option<TotpCodes>>,
}

#[derive(Deserialize)]
#[serde(untagged)]
enum Account {
    Person { password: String, totp: Option<String> },
    ServiceAccount { secret: String },
}

/// Tokens by login.
pub type Tokens = BTreeMap<String, String>;

#[derive(Deserialize)]
pub struct StoredAuditLog {
    name: String,
    size: usize,
    root: String,
    verifier: String,
}

/// A request, and the response that the release gave to it.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub struct StoredRead {
    pub r#as: String,
    pub path: String,
    pub r#in: Vec<String>,
    #[serde(default)]
    headers: BTreeMap<String, String>,
    /// The status, if it is not 200.
    pub status: Option<u16>,
    until_ms: Option<u64>,
    #[serde(default)]
    pub may_grow: bool,
    #[serde(default)]
    pub not_restored: bool,
    pub answer: Value,
}

/// A version of a recording, and the account that listens to it.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub struct StoredRecording {
    pub r#as: String,
    pub path: String,
    pub r#in: Vec<String>,
    pub size: usize,
    pub sha256: String,
}

#[derive(Deserialize)]
pub struct StoredSearch {
    request: Value,
    rows: Value,
}

impl Accounts {
    pub fn password(&self, login: &str) -> &str {
        let Account::Person { password, .. } = &self.by_login[login] else { panic!("{login} is a person") };
        password
    }

    /// Logs a person in, or returns the secret of a service account.
    pub async fn token(&mut self, cluster: &TestCluster, login: &str) -> String {
        match &self.by_login[login] {
            Account::Person { password, totp } => {
                let codes = self.codes.entry(login.to_owned()).or_insert_with(|| totp.as_deref().map(TotpCodes::new));
                login_everywhere(cluster, login, password, codes).await
            }
            Account::ServiceAccount { secret } => secret.clone(),
        }
    }

    /// Returns a token of `ada`, and of everybody who makes one of these reads.
    pub async fn tokens(&mut self, cluster: &TestCluster, reads: &[StoredRead]) -> Tokens {
        let mut tokens = Tokens::new();
        for login in reads.iter().map(|read| read.r#as.as_str()).chain(["ada"]) {
            if !tokens.contains_key(login) {
                tokens.insert(login.to_owned(), self.token(cluster, login).await);
            }
        }
        tokens
    }
}

impl StoredRead {
    /// Returns a read that holds in both regions.
    pub fn new(login: &str, path: &str, response: &Value) -> Self {
        serde_json::from_value(json!({"as": login, "path": path, "in": ["eu", "us"], "answer": response})).unwrap()
    }

    /// Returns the request, with the client of a node.
    fn request(&self, node: &Client, tokens: &Tokens) -> TestRequest {
        let request = node.with_token(&tokens[&self.r#as]).request(Method::GET, &self.path);
        self.headers.iter().fold(request, |request, (name, value)| request.header(name, value))
    }

    /// Whether a response matches the stored one. Once a grant has expired, its reads of records must fail.
    pub fn matches(&self, response: &TestResponse, age: ClusterAge) -> bool {
        if age == ClusterAge::Expired && self.until_ms.is_some() {
            return if self.path.contains("/records") {
                response.status.is_client_error()
            } else {
                response.status == 200
            };
        }
        let actual = serde_json::from_str(&response.text).unwrap_or_else(|_| json!(response.text));
        response.status == self.status.unwrap_or(200) && is_superset(&actual, &self.answer, self.may_grow)
    }
}

impl StoredRecording {
    pub async fn assert_content(&self, node: &Client, tokens: &Tokens) {
        let bytes = download_recording(&node.with_token(&tokens[&self.r#as]), &self.path).await;
        assert_eq!((bytes.len(), &sha256(&bytes)), (self.size, &self.sha256), "{} at {}", self.path, node.base_url());
    }
}

impl StoredSearch {
    pub async fn assert_rows(&self, soc: &Client) {
        let job = run_search(soc, self.request.clone()).await;
        assert_eq!(job["rows"], self.rows, "at {}: {job}", soc.base_url());
    }
}

/// Returns the first read of a path, so that a test can change what it expects.
pub fn find_read<'a>(reads: &'a mut [StoredRead], path: &str) -> &'a mut StoredRead {
    reads.iter_mut().find(|read| read.path == path).unwrap_or_else(|| panic!("{path} is not among the stored reads"))
}

/// Returns the name and a client of each node of a region.
pub fn region_nodes(cluster: &TestCluster, region: &str) -> Vec<(String, Client)> {
    let mut names = node_names(cluster);
    names.retain(|name| {
        cluster.description.node_by_name(name).is_some_and(|(node_region, _)| node_region.name == region)
    });
    names.into_iter().map(|name| (name.clone(), node_client(cluster, &name))).collect()
}

/// Retries a request while it gets 503, as it does while a group elects its leader.
pub async fn send_when_available(build_request: impl Fn() -> TestRequest) -> TestResponse {
    wait_until("the node is available", async || {
        Some(build_request().send().await).filter(|response| response.status != 503)
    })
    .await
}

/// Repeats the stored reads on all nodes of their regions, and fails with all responses that differ.
pub async fn assert_reads_match(cluster: &TestCluster, reads: &[StoredRead], tokens: &Tokens, age: ClusterAge) {
    let mut differences = Vec::new();
    for region in ["eu", "us"] {
        let reads: Vec<&StoredRead> = reads.iter().filter(|read| read.r#in.iter().any(|name| name == region)).collect();
        for (name, node) in if reads.is_empty() { Vec::new() } else { region_nodes(cluster, region) } {
            for read in &reads {
                let request = || read.request(&node, tokens);
                let response =
                    if read.status == Some(503) { request().send().await } else { send_when_available(request).await };
                if !read.matches(&response, age) {
                    let label = format!("{} as {} on {name}", read.path, read.r#as);
                    differences
                        .push(format!("{label}:\n  was {}\n  is  {} {}", read.answer, response.status, response.text));
                }
            }
        }
    }
    assert!(differences.is_empty(), "{}", differences.join("\n"));
}

/// Checks the fields that the contacts of `acme` had at an earlier time.
pub async fn assert_past_contacts(agent: &Client, time: &str, contacts: &BTreeMap<String, Value>) {
    for (key, fields) in contacts {
        let past = agent.get(&format!("{}?at={time}", record_path("acme", key))).await.assert_status(200).json();
        assert_eq!(past["fields"], *fields, "{key} at {}", agent.base_url());
    }
}

/// Searches events, and returns the job once it has ended.
pub async fn run_search(soc: &Client, request: Value) -> Value {
    let started = soc.post("/v1/events/search", request).await;
    let path =
        format!("/v1/events/jobs/{}", started.json()["id"].as_str().unwrap_or_else(|| panic!("{}", started.text)));
    let job = wait_until("the search ends", async || {
        Some(soc.get(&path).await.assert_status(200).json()).filter(|job| job["state"] != "running")
    });
    job.await
}

/// Returns all bytes of a recording. A response has at most 1 MiB of them.
pub async fn download_recording(listener: &Client, path: &str) -> Vec<u8> {
    let mut bytes = Vec::new();
    loop {
        let range = listener.get(&format!("{path}&offset={}", bytes.len())).await.assert_status(200).json();
        let chunk = STANDARD.decode(range["content"].as_str().unwrap()).unwrap();
        bytes.extend(&chunk);
        if chunk.is_empty() || range["size"] == bytes.len() {
            return bytes;
        }
    }
}

pub fn sha256(bytes: &[u8]) -> String {
    Sha256::digest(bytes).iter().map(|byte| format!("{byte:02x}")).collect::<Vec<_>>().concat()
}

/// Takes the 7 units of a stock in turn from both regions, and checks that an eighth is refused.
pub async fn exhaust_stock(regions: &[Client; 2], record: &str, field: &str) {
    let take = async |region: &Client| region.patch(record, json!({"increment": {field: -1}})).await;
    for region in regions.iter().cycle().take(7) {
        take(region).await.assert_status(200);
    }
    for region in regions {
        let remaining = async || region.get(record).await.assert_status(200).json()["fields"][field].take();
        wait_until("no stock is left", async || (remaining().await == 0).then_some(())).await;
        take(region).await.assert_problem(409, "conflict");
    }
}

/// Checks that a log has its key, and begins with the entries that gave the stored root.
pub async fn assert_log_continues(auditor: &Client, log: &StoredAuditLog) {
    let logs = auditor.get("/v1/audit/logs").await.assert_status(200).json();
    let actual = logs["logs"].as_array().unwrap().iter().find(|entry| entry["name"] == *log.name);
    assert_eq!(actual.map(|actual| &actual["verifier"]), Some(&json!(log.verifier)), "{logs:#}");
    let mut hashes: Vec<u8> = Vec::new();
    for tile in 0..log.size.div_ceil(TILE_WIDTH) {
        let width = log.size - tile * TILE_WIDTH;
        let suffix = if width < TILE_WIDTH { format!(".p/{width}") } else { String::new() };
        let path = format!("/v1/audit/logs/{}/tile/0/{tile:03}{suffix}", log.name);
        hashes.extend(auditor.request(Method::GET, &path).bytes().await);
    }
    assert_eq!(STANDARD.encode(merkle_root(hashes.as_chunks().0)), log.root, "{}", log.name);
}

/// Returns the root of a tree with these hashes of leaves (RFC 6962).
fn merkle_root(leaves: &[[u8; 32]]) -> [u8; 32] {
    if let [leaf] = leaves {
        return *leaf;
    }
    let (left, right) = leaves.split_at(leaves.len().next_power_of_two() / 2);
    Sha256::new()
        .chain_update([1_u8])
        .chain_update(merkle_root(left))
        .chain_update(merkle_root(right))
        .finalize()
        .into()
}

/// Whether `actual` contains all of `expected`. Objects may have more members, but records no more fields. Arrays may
/// have more items only if `may_grow`.
fn is_superset(actual: &Value, expected: &Value, may_grow: bool) -> bool {
    match (actual, expected) {
        (Value::Object(actual), Value::Object(expected)) => expected.iter().all(|(name, expected)| {
            let is_exact = name == "fields" && expected.is_object();
            actual.get(name).is_some_and(|actual| {
                if is_exact { actual == expected } else { is_superset(actual, expected, may_grow) }
            })
        }),
        (Value::Array(actual), Value::Array(expected)) => {
            let mut rest = actual.iter();
            (may_grow || actual.len() == expected.len())
                && expected.iter().all(|expected| rest.any(|actual| is_superset(actual, expected, may_grow)))
        }
        _ => actual == expected,
    }
}

#[test]
fn upgrade_test_comparison_detects_missing_data() {
    let expected = json!({"records": [{"key": "a", "fields": {"n": 1}}, {"key": "b"}]});
    let [a, b] = [expected["records"][0].clone(), expected["records"][1].clone()];
    assert!(is_superset(&json!({"records": [a, {"key": "b", "new": 1}], "more": 1}), &expected, false));
    assert!(is_superset(&json!({"records": [a, {}, b]}), &expected, true));
    let other = json!({"key": "a", "fields": {"n": 1, "retired": 2}});
    for records in [json!([a]), json!([b, a]), json!([a, b, b]), json!([other, b]), json!(null)] {
        assert!(!is_superset(&json!({ "records": records }), &expected, false), "{records}");
    }
}
