//! The parts of `expected.json` that all releases share, and their comparison with a running cluster.

use super::{Age, client, enter, names};
use crate::bed::{Bed, until};
use crate::client::{Answer, Ask, Client};
use crate::people::{Codes, record};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use reqwest::Method;
use serde::Deserialize;
use serde_json::{Value, json};
use sha2::{Digest as _, Sha256};
use std::collections::BTreeMap;

/// The number of hashes in a full tile of an audit log.
const TILE: usize = 256;

/// The accounts by login.
#[derive(Deserialize)]
#[serde(transparent)]
pub struct Accounts {
    all: BTreeMap<String, Account>,
    /// The one-time codes of those who have logged in. A second login must not repeat a code.
    #[serde(skip)]
    codes: BTreeMap<String, Option<Codes>>,
}

#[derive(Deserialize)]
#[serde(untagged)]
enum Account {
    Person { password: String, totp: Option<String> },
    Program { secret: String },
}

/// Tokens by login.
pub type Tokens = BTreeMap<String, String>;

#[derive(Deserialize)]
pub struct Log {
    name: String,
    size: usize,
    root: String,
    verifier: String,
}

/// A request, and the response that the release gave to it.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Read {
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
pub struct Recording {
    pub r#as: String,
    pub path: String,
    pub r#in: Vec<String>,
    pub size: usize,
    pub sha256: String,
}

#[derive(Deserialize)]
pub struct Search {
    request: Value,
    rows: Value,
}

impl Accounts {
    pub fn password(&self, login: &str) -> &str {
        let Account::Person { password, .. } = &self.all[login] else { panic!("{login} is a person") };
        password
    }

    /// Logs a person in, or returns the secret of a service account.
    pub async fn token(&mut self, bed: &Bed, login: &str) -> String {
        match &self.all[login] {
            Account::Person { password, totp } => {
                let codes = self.codes.entry(login.to_owned()).or_insert_with(|| totp.as_deref().map(Codes::new));
                enter(bed, login, password, codes).await
            }
            Account::Program { secret } => secret.clone(),
        }
    }

    /// Returns a token of `ada`, and of everybody who makes one of these reads.
    pub async fn tokens(&mut self, bed: &Bed, reads: &[Read]) -> Tokens {
        let mut tokens = Tokens::new();
        for login in reads.iter().map(|read| read.r#as.as_str()).chain(["ada"]) {
            if !tokens.contains_key(login) {
                tokens.insert(login.to_owned(), self.token(bed, login).await);
            }
        }
        tokens
    }
}

impl Read {
    /// Returns a read that holds in both regions.
    pub fn new(login: &str, path: &str, answer: &Value) -> Self {
        serde_json::from_value(json!({"as": login, "path": path, "in": ["eu", "us"], "answer": answer})).unwrap()
    }

    /// Returns the request, with the client of a node.
    fn ask(&self, node: &Client, tokens: &Tokens) -> Ask {
        let ask = node.with(&tokens[&self.r#as]).ask(Method::GET, &self.path);
        self.headers.iter().fold(ask, |ask, (name, value)| ask.header(name, value))
    }

    /// Whether a response matches the stored one. Once a grant has expired, its reads of records must fail.
    pub fn holds(&self, answer: &Answer, age: Age) -> bool {
        if age == Age::Expired && self.until_ms.is_some() {
            return if self.path.contains("/records") { answer.status.is_client_error() } else { answer.status == 200 };
        }
        let now = serde_json::from_str(&answer.text).unwrap_or_else(|_| json!(answer.text));
        answer.status == self.status.unwrap_or(200) && has(&now, &self.answer, self.may_grow)
    }
}

impl Recording {
    pub async fn plays(&self, node: &Client, tokens: &Tokens) {
        let bytes = listen(&node.with(&tokens[&self.r#as]), &self.path).await;
        assert_eq!((bytes.len(), &sha256(&bytes)), (self.size, &self.sha256), "{} at {}", self.path, node.base());
    }
}

impl Search {
    pub async fn finds(&self, soc: &Client) {
        let job = search(soc, self.request.clone()).await;
        assert_eq!(job["rows"], self.rows, "at {}: {job}", soc.base());
    }
}

/// Returns the first read of a path, so that a test can change what it expects.
pub fn read<'a>(reads: &'a mut [Read], path: &str) -> &'a mut Read {
    reads.iter_mut().find(|read| read.path == path).unwrap_or_else(|| panic!("{path} is not among the stored reads"))
}

/// Returns the name and a client of each node of a region.
pub fn nodes(bed: &Bed, region: &str) -> Vec<(String, Client)> {
    let mut names = names(bed);
    names.retain(|name| bed.cluster.node_by_name(name).is_some_and(|(its, _)| its.name == region));
    names.into_iter().map(|name| (name.clone(), client(bed, &name))).collect()
}

/// Retries a request while it gets 503, as it does while a group elects its leader.
pub async fn available(ask: impl Fn() -> Ask) -> Answer {
    until("the node is available", async || Some(ask().send().await).filter(|answer| answer.status != 503)).await
}

/// Repeats the stored reads on all nodes of their regions, and fails with all responses that differ.
pub async fn compare(bed: &Bed, reads: &[Read], tokens: &Tokens, age: Age) {
    let mut differences = Vec::new();
    for region in ["eu", "us"] {
        let reads: Vec<&Read> = reads.iter().filter(|read| read.r#in.iter().any(|name| name == region)).collect();
        for (name, node) in if reads.is_empty() { Vec::new() } else { nodes(bed, region) } {
            for read in &reads {
                let ask = || read.ask(&node, tokens);
                let answer = if read.status == Some(503) { ask().send().await } else { available(ask).await };
                if !read.holds(&answer, age) {
                    let what = format!("{} as {} on {name}", read.path, read.r#as);
                    differences
                        .push(format!("{what}:\n  was {}\n  is  {} {}", read.answer, answer.status, answer.text));
                }
            }
        }
    }
    assert!(differences.is_empty(), "{}", differences.join("\n"));
}

/// Checks the fields that the contacts of `acme` had at an earlier time.
pub async fn had_contacts(agent: &Client, time: &str, contacts: &BTreeMap<String, Value>) {
    for (key, fields) in contacts {
        let then = agent.get(&format!("{}?at={time}", record("acme", key))).await.is(200).json();
        assert_eq!(then["fields"], *fields, "{key} at {}", agent.base());
    }
}

/// Searches events, and returns the job once it has ended.
pub async fn search(soc: &Client, request: Value) -> Value {
    let begun = soc.post("/v1/events/search", request).await;
    let path = format!("/v1/events/jobs/{}", begun.json()["id"].as_str().unwrap_or_else(|| panic!("{}", begun.text)));
    let job = until("the search ends", async || {
        Some(soc.get(&path).await.is(200).json()).filter(|job| job["state"] != "running")
    });
    job.await
}

/// Returns all bytes of a recording. A response has at most 1 MiB of them.
pub async fn listen(listener: &Client, path: &str) -> Vec<u8> {
    let mut bytes = Vec::new();
    loop {
        let range = listener.get(&format!("{path}&offset={}", bytes.len())).await.is(200).json();
        let more = STANDARD.decode(range["content"].as_str().unwrap()).unwrap();
        bytes.extend(&more);
        if more.is_empty() || range["size"] == bytes.len() {
            return bytes;
        }
    }
}

pub fn sha256(bytes: &[u8]) -> String {
    Sha256::digest(bytes).iter().map(|byte| format!("{byte:02x}")).collect::<Vec<_>>().concat()
}

/// Takes the 7 units of a stock in turn from both regions, and checks that an eighth is refused.
pub async fn use_up(regions: &[Client; 2], record: &str, field: &str) {
    let take = async |region: &Client| region.patch(record, json!({"increment": {field: -1}})).await;
    for region in regions.iter().cycle().take(7) {
        take(region).await.is(200);
    }
    for region in regions {
        let left = async || region.get(record).await.is(200).json()["fields"][field].take();
        until("no stock is left", async || (left().await == 0).then_some(())).await;
        take(region).await.problem(409, "conflict");
    }
}

/// Checks that a log has its key, and begins with the entries that gave the stored root.
pub async fn continues(auditor: &Client, log: &Log) {
    let logs = auditor.get("/v1/audit/logs").await.is(200).json();
    let now = logs["logs"].as_array().unwrap().iter().find(|one| one["name"] == *log.name);
    assert_eq!(now.map(|now| &now["verifier"]), Some(&json!(log.verifier)), "{logs:#}");
    let mut hashes: Vec<u8> = Vec::new();
    for tile in 0..log.size.div_ceil(TILE) {
        let width = log.size - tile * TILE;
        let part = if width < TILE { format!(".p/{width}") } else { String::new() };
        let path = format!("/v1/audit/logs/{}/tile/0/{tile:03}{part}", log.name);
        hashes.extend(auditor.ask(Method::GET, &path).bytes().await);
    }
    assert_eq!(STANDARD.encode(root(hashes.as_chunks().0)), log.root, "{}", log.name);
}

/// Returns the root of a tree with these hashes of leaves (RFC 6962).
fn root(leaves: &[[u8; 32]]) -> [u8; 32] {
    if let [leaf] = leaves {
        return *leaf;
    }
    let (left, right) = leaves.split_at(leaves.len().next_power_of_two() / 2);
    Sha256::new().chain_update([1_u8]).chain_update(root(left)).chain_update(root(right)).finalize().into()
}

/// Whether `actual` contains all of `expected`. Objects may have more members, but records no more fields. Arrays may
/// have more items only if `may_grow`.
fn has(now: &Value, before: &Value, may_grow: bool) -> bool {
    match (now, before) {
        (Value::Object(now), Value::Object(before)) => before.iter().all(|(name, before)| {
            let is_exact = name == "fields" && before.is_object();
            now.get(name).is_some_and(|now| if is_exact { now == before } else { has(now, before, may_grow) })
        }),
        (Value::Array(now), Value::Array(before)) => {
            let mut rest = now.iter();
            (may_grow || now.len() == before.len())
                && before.iter().all(|before| rest.any(|now| has(now, before, may_grow)))
        }
        _ => now == before,
    }
}

#[test]
fn an_answer_that_lacks_something_differs() {
    let before = json!({"records": [{"key": "a", "fields": {"n": 1}}, {"key": "b"}]});
    let [a, b] = [before["records"][0].clone(), before["records"][1].clone()];
    assert!(has(&json!({"records": [a, {"key": "b", "new": 1}], "more": 1}), &before, false));
    assert!(has(&json!({"records": [a, {}, b]}), &before, true));
    let other = json!({"key": "a", "fields": {"n": 1, "retired": 2}});
    for records in [json!([a]), json!([b, a]), json!([a, b, b]), json!([other, b]), json!(null)] {
        assert!(!has(&json!({ "records": records }), &before, false), "{records}");
    }
}
