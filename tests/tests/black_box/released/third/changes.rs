//! Finishes the operations that the third release left open, and writes new data. Each step adds its effects to the
//! state that a restore must bring back.

use super::ThirdReleaseState;
use crate::backups::expect_success;
use crate::client::Client;
use crate::harness::{TestCluster, wait_until};
use crate::people::record_path;
use crate::released::expected::{
    StoredRead, StoredRecording, Tokens, assert_past_contacts, download_recording, exhaust_stock, find_read, sha256,
};
use crate::released::{ca_bundle_path, node_client, node_names, region_clients};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use reqwest::Method;
use serde::Deserialize;
use serde_json::value::RawValue;
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::fs;
use std::process::Command;

/// The key of the contact that the request `ticket-1` restricts.
pub const RESTRICTED_KEY: &str = "c-restricted";
const TABLES: &str = "/v1/tenants/acme/tables";
const BUCKET: &str = "/v1/tenants/acme/buckets/plain";
const PROPOSALS: &str = "/v1/access/proposals";
/// The least size of a part that is not the last.
const PART_BYTES: usize = 5 << 20;

#[derive(Deserialize)]
pub struct S3Key {
    access_key_id: String,
    secret_access_key: String,
    region: String,
}

#[derive(Deserialize)]
pub struct StoredProposals {
    approved: StoredProposal,
    open: StoredProposal,
}

#[derive(Deserialize)]
struct StoredProposal {
    number: u64,
    r#as: String,
    method: String,
    path: String,
    body: Value,
}

/// An upload in parts that has only its last part.
#[derive(Deserialize)]
pub struct OpenUpload {
    bucket: String,
    name: String,
    id: String,
    part: u32,
    etag: String,
    size: usize,
    sha256: String,
}

/// A request with an idempotency key, and the key of the record that it has created.
#[derive(Deserialize)]
pub struct IdempotentRequest {
    r#as: String,
    path: String,
    /// The text as it was sent: a repeated request must have the same bytes.
    body: Box<RawValue>,
    headers: BTreeMap<String, String>,
    key: String,
}

pub async fn apply_all(cluster: &TestCluster, expected: &mut ThirdReleaseState, tokens: &Tokens) {
    let eu = node_client(cluster, "eu-1");
    repeat_request(&eu, &expected.retry, tokens).await;
    use_proposals(&eu, expected, tokens).await;
    complete_upload(cluster, expected, &eu.with_token(&tokens["ann"])).await;
    check_restricted_data(cluster, expected, tokens).await;
    check_constraints(&region_clients(cluster, &tokens["ann"]), expected).await;
    for name in node_names(cluster) {
        write_record_and_recording(&name, &node_client(cluster, &name).with_token(&tokens["ann"]), expected).await;
        // The backups of both regions must have it, or a restored node would lack it at first.
        for agent in region_clients(cluster, &tokens["ann"]) {
            let has_recording = async || (agent.get(&content_path(&name)).await.status == 200).then_some(());
            wait_until("both regions have the recording", has_recording).await;
        }
    }
}

async fn repeat_request(node: &Client, retry: &IdempotentRequest, tokens: &Tokens) {
    let request = node
        .with_token(&tokens[&retry.r#as])
        .request(Method::POST, &retry.path)
        .body("application/json", retry.body.to_string());
    let replayed = retry
        .headers
        .iter()
        .fold(request, |request, (name, value)| request.header(name, value))
        .send()
        .await
        .assert_status(201);
    assert_eq!((replayed.header("idempotency-replayed"), &replayed.json()["key"]), ("true", &json!(retry.key)));
}

/// Approves the open proposal, and repeats the requests of both.
async fn use_proposals(node: &Client, expected: &mut ThirdReleaseState, tokens: &Tokens) {
    let StoredProposals { approved, open } = &expected.proposals;
    let repeat = async |proposal: &StoredProposal| {
        let request =
            node.with_token(&tokens[&proposal.r#as]).request(proposal.method.parse().unwrap(), &proposal.path);
        request.json(&proposal.body).send().await
    };
    assert_eq!(repeat(open).await.assert_problem(403, "approval-required").json()["proposal"], open.number);
    node.with_token(&tokens["sue"])
        .post(&format!("{PROPOSALS}/{}", open.number), json!({"approve": true}))
        .await
        .assert_status(200);
    repeat(open).await.assert_status(201);
    repeat(approved).await.assert_status(200);

    let listed = find_read(&mut expected.reads, PROPOSALS).answer["proposals"].as_array_mut().unwrap();
    for used in listed.iter_mut().filter(|entry| entry["id"] == open.number || entry["id"] == approved.number) {
        used["stage"] = json!("done");
        used["decided_by"] = json!("sue");
        used["waits_for_you"] = json!(false);
    }
    expected.reads.push(StoredRead::new(&approved.r#as, &approved.path, &approved.body));
    let created = format!("{}/{}", open.path, open.body["name"].as_str().unwrap());
    expected.reads.push(StoredRead::new(&open.r#as, &created, &open.body));
}

/// Puts a first part before the stored one, with the stored access key.
async fn complete_upload(cluster: &TestCluster, expected: &mut ThirdReleaseState, agent: &Client) {
    let OpenUpload { bucket, name, id, part, etag, size, .. } = &expected.open_upload;
    let s3 = |method: &str, query: &str, body: &[u8]| {
        s3_request(cluster, &expected.s3_key, method, &format!("/{bucket}/{name}?{query}uploadId={id}"), body)
    };
    let first: Vec<u8> = (0..251).cycle().take(PART_BYTES).collect();
    let uploaded = s3("PUT", "partNumber=1&", &first);
    let first_etag = uploaded.lines().find_map(|line| line.strip_prefix("etag: ")).unwrap();
    let parts = [(1, first_etag), (*part, etag)]
        .map(|(number, etag)| format!("<Part><PartNumber>{number}</PartNumber><ETag>{etag}</ETag></Part>"));
    s3("POST", "", format!("<CompleteMultipartUpload>{}</CompleteMultipartUpload>", parts.concat()).as_bytes());

    let content = download_recording(agent, &content_path(name)).await;
    let last = content.strip_prefix(&first[..]).expect("the recording begins with the new part");
    assert_eq!((last.len(), &sha256(last)), (*size, &expected.open_upload.sha256));
    expect_recording(expected, &name.clone(), &content);
}

/// Sends a request to the S3 endpoint of `eu-1`, which must succeed. Returns the response with its headers.
fn s3_request(cluster: &TestCluster, key: &S3Key, method: &str, path: &str, body: &[u8]) -> String {
    let config: toml::Table = fs::read_to_string(cluster.config_path("eu-1")).unwrap().parse().unwrap();
    fs::write(cluster.path("body"), body).unwrap();
    let mut curl = Command::new("curl");
    curl.args(["-sSi", "--fail-with-body", "--noproxy", "*", "--cacert", &ca_bundle_path(cluster), "-X", method]);
    curl.args(["--aws-sigv4", &format!("aws:amz:{}:s3", key.region)]);
    curl.args(["--user", &format!("{}:{}", key.access_key_id, key.secret_access_key)]);
    curl.args(["-H", &format!("x-amz-content-sha256: {}", sha256(body))]);
    curl.args(["-H", "content-type: application/octet-stream", "--data-binary", &format!("@{}", cluster.path("body"))]);
    curl.arg(format!("https://{}{path}", config["s3"]["listen"].as_str().unwrap()));
    expect_success(&curl.output().expect("curl is installed, as by ./dev test"))
}

/// Checks on all nodes that the restricted record and recording are intact, and restricts them again.
pub async fn check_restricted_data(cluster: &TestCluster, expected: &ThirdReleaseState, tokens: &Tokens) {
    let admin = node_client(cluster, "eu-1").with_token(&tokens["tina"]);
    let agents: Vec<Client> =
        node_names(cluster).iter().map(|name| node_client(cluster, name).with_token(&tokens["ann"])).collect();
    let step = async |step: &str, status: u16| {
        admin.post("/v1/subject-requests/ticket-1", json!({ "step": step })).await.assert_status(200);
        for agent in &agents {
            let is_known =
                async || (agent.get(&record_path("acme", RESTRICTED_KEY)).await.status == status).then_some(());
            wait_until(&format!("all nodes know the step {step}"), is_known).await;
        }
    };
    step("lift", 200).await;
    for agent in &agents {
        assert_past_contacts(agent, &expected.moment, &expected.contacts_at_moment).await;
        let bytes = download_recording(agent, &content_path("restricted.wav")).await;
        assert_eq!(sha256(&bytes), expected.restricted_sha256, "{}", agent.base_url());
    }
    step("restrict", 403).await;
}

/// Checks the stored index of folded logins, and uses up the stock, of which each region holds some.
async fn check_constraints(regions: &[Client; 2], expected: &mut ThirdReleaseState) {
    for region in regions {
        let duplicate = json!({"fields": {"login": "JURGEN"}});
        region.put(&format!("{TABLES}/agents/records/again"), duplicate).await.assert_problem(409, "conflict");
    }
    exhaust_stock(regions, &format!("{TABLES}/stock/records/headsets"), "left").await;
    find_read(&mut expected.reads, &format!("{TABLES}/stock/records?limit=500")).answer =
        json!({"records": [{"key": "headsets", "fields": {"left": 0}}]});
}

/// Writes a record with a stored index, and a recording, both named after the node.
async fn write_record_and_recording(name: &str, agent: &Client, expected: &mut ThirdReleaseState) {
    let fields = json!({ "state": name });
    agent.put(&format!("{TABLES}/calls/records/{name}"), json!({ "fields": fields })).await.assert_status(201);
    find_read(&mut expected.reads, &format!("{TABLES}/calls/records?limit=500")).may_grow = true;
    let by_index = format!("{TABLES}/calls/records?filter=state%20%3D%20%22{name}%22");
    expected.reads.push(StoredRead::new("ann", &by_index, &json!({"records": [{"key": name, "fields": fields}]})));

    let audio = name.repeat(100);
    agent
        .post(&format!("{BUCKET}/recordings"), json!({"name": name, "content": STANDARD.encode(&audio)}))
        .await
        .assert_status(201);
    expect_recording(expected, name, audio.as_bytes());
}

fn content_path(name: &str) -> String {
    format!("{BUCKET}/recording/content?name={name}")
}

fn expect_recording(expected: &mut ThirdReleaseState, name: &str, bytes: &[u8]) {
    find_read(&mut expected.reads, &format!("{BUCKET}/recordings?versions=true")).may_grow = true;
    let r#as = "ann".to_owned();
    let r#in = vec!["eu".to_owned(), "us".to_owned()];
    expected.recordings.push(StoredRecording {
        r#as,
        path: content_path(name),
        r#in,
        size: bytes.len(),
        sha256: sha256(bytes),
    });
}
