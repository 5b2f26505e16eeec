//! Finishes the operations that the third release left open, and writes new data. Each step adds its effects to the
//! state that a restore must bring back.

use super::Expected;
use crate::backups::done;
use crate::bed::{Bed, until};
use crate::client::Client;
use crate::people::record;
use crate::released::expected::{Read, Recording, Tokens, had_contacts, listen, read, sha256, use_up};
use crate::released::{authorities, client, clients, names};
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
pub const RESTRICTED: &str = "c-restricted";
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
pub struct Proposals {
    approved: Proposal,
    open: Proposal,
}

#[derive(Deserialize)]
struct Proposal {
    number: u64,
    r#as: String,
    method: String,
    path: String,
    body: Value,
}

/// An upload in parts that has only its last part.
#[derive(Deserialize)]
pub struct Upload {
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
pub struct Retry {
    r#as: String,
    path: String,
    /// The text as it was sent: a repeated request must have the same bytes.
    body: Box<RawValue>,
    headers: BTreeMap<String, String>,
    key: String,
}

pub async fn make(bed: &Bed, expected: &mut Expected, tokens: &Tokens) {
    let eu = client(bed, "eu-1");
    repeat_request(&eu, &expected.retry, tokens).await;
    use_proposals(&eu, expected, tokens).await;
    complete_upload(bed, expected, &eu.with(&tokens["ann"])).await;
    lift_restriction_for_a_while(bed, expected, tokens).await;
    meet_constraints(&clients(bed, &tokens["ann"]), expected).await;
    for name in names(bed) {
        write(&name, &client(bed, &name).with(&tokens["ann"]), expected).await;
        // The backups of both regions must have it, or a restored node would lack it at first.
        for agent in clients(bed, &tokens["ann"]) {
            let has_it = async || (agent.get(&content(&name)).await.status == 200).then_some(());
            until("both regions have the recording", has_it).await;
        }
    }
}

async fn repeat_request(node: &Client, retry: &Retry, tokens: &Tokens) {
    let ask =
        node.with(&tokens[&retry.r#as]).ask(Method::POST, &retry.path).body("application/json", retry.body.to_string());
    let again = retry.headers.iter().fold(ask, |ask, (name, value)| ask.header(name, value)).send().await.is(201);
    assert_eq!((again.header("idempotency-replayed"), &again.json()["key"]), ("true", &json!(retry.key)));
}

/// Approves the open proposal, and repeats the requests of both.
async fn use_proposals(node: &Client, expected: &mut Expected, tokens: &Tokens) {
    let Proposals { approved, open } = &expected.proposals;
    let repeat = async |proposal: &Proposal| {
        let ask = node.with(&tokens[&proposal.r#as]).ask(proposal.method.parse().unwrap(), &proposal.path);
        ask.json(&proposal.body).send().await
    };
    assert_eq!(repeat(open).await.problem(403, "approval-required").json()["proposal"], open.number);
    node.with(&tokens["sue"]).post(&format!("{PROPOSALS}/{}", open.number), json!({"approve": true})).await.is(200);
    repeat(open).await.is(201);
    repeat(approved).await.is(200);

    let listed = read(&mut expected.reads, PROPOSALS).answer["proposals"].as_array_mut().unwrap();
    for used in listed.iter_mut().filter(|one| one["id"] == open.number || one["id"] == approved.number) {
        used["stage"] = json!("done");
        used["decided_by"] = json!("sue");
        used["waits_for_you"] = json!(false);
    }
    expected.reads.push(Read::new(&approved.r#as, &approved.path, &approved.body));
    let created = format!("{}/{}", open.path, open.body["name"].as_str().unwrap());
    expected.reads.push(Read::new(&open.r#as, &created, &open.body));
}

/// Puts a first part before the stored one, with the stored access key.
async fn complete_upload(bed: &Bed, expected: &mut Expected, agent: &Client) {
    let Upload { bucket, name, id, part, etag, size, .. } = &expected.open_upload;
    let s3 = |method: &str, query: &str, body: &[u8]| {
        ask_s3(bed, &expected.s3_key, method, &format!("/{bucket}/{name}?{query}uploadId={id}"), body)
    };
    let first: Vec<u8> = (0..251).cycle().take(PART_BYTES).collect();
    let uploaded = s3("PUT", "partNumber=1&", &first);
    let first_etag = uploaded.lines().find_map(|line| line.strip_prefix("etag: ")).unwrap();
    let parts = [(1, first_etag), (*part, etag)]
        .map(|(number, etag)| format!("<Part><PartNumber>{number}</PartNumber><ETag>{etag}</ETag></Part>"));
    s3("POST", "", format!("<CompleteMultipartUpload>{}</CompleteMultipartUpload>", parts.concat()).as_bytes());

    let whole = listen(agent, &content(name)).await;
    let last = whole.strip_prefix(&first[..]).expect("the recording begins with the new part");
    assert_eq!((last.len(), &sha256(last)), (*size, &expected.open_upload.sha256));
    expect_recording(expected, &name.clone(), &whole);
}

/// Sends a request to the S3 endpoint of `eu-1`, which must succeed. Returns the response with its headers.
fn ask_s3(bed: &Bed, key: &S3Key, method: &str, path: &str, body: &[u8]) -> String {
    let config: toml::Table = fs::read_to_string(bed.config("eu-1")).unwrap().parse().unwrap();
    fs::write(bed.path("body"), body).unwrap();
    let mut curl = Command::new("curl");
    curl.args(["-sSi", "--fail-with-body", "--noproxy", "*", "--cacert", &authorities(bed), "-X", method]);
    curl.args(["--aws-sigv4", &format!("aws:amz:{}:s3", key.region)]);
    curl.args(["--user", &format!("{}:{}", key.access_key_id, key.secret_access_key)]);
    curl.args(["-H", &format!("x-amz-content-sha256: {}", sha256(body))]);
    curl.args(["-H", "content-type: application/octet-stream", "--data-binary", &format!("@{}", bed.path("body"))]);
    curl.arg(format!("https://{}{path}", config["s3"]["listen"].as_str().unwrap()));
    done(&curl.output().expect("curl is installed, as by ./dev test"))
}

/// Checks on all nodes that the restricted record and recording are intact, and restricts them again.
pub async fn lift_restriction_for_a_while(bed: &Bed, expected: &Expected, tokens: &Tokens) {
    let admin = client(bed, "eu-1").with(&tokens["tina"]);
    let agents: Vec<Client> = names(bed).iter().map(|name| client(bed, name).with(&tokens["ann"])).collect();
    let step = async |step: &str, status: u16| {
        admin.post("/v1/subject-requests/ticket-1", json!({ "step": step })).await.is(200);
        for agent in &agents {
            let is_known = async || (agent.get(&record("acme", RESTRICTED)).await.status == status).then_some(());
            until(&format!("all nodes know the step {step}"), is_known).await;
        }
    };
    step("lift", 200).await;
    for agent in &agents {
        had_contacts(agent, &expected.moment, &expected.contacts_at_moment).await;
        let bytes = listen(agent, &content("restricted.wav")).await;
        assert_eq!(sha256(&bytes), expected.restricted_sha256, "{}", agent.base());
    }
    step("restrict", 403).await;
}

/// Checks the stored index of folded logins, and uses up the stock, of which each region holds some.
async fn meet_constraints(regions: &[Client; 2], expected: &mut Expected) {
    for region in regions {
        let same = json!({"fields": {"login": "JURGEN"}});
        region.put(&format!("{TABLES}/agents/records/again"), same).await.problem(409, "conflict");
    }
    use_up(regions, &format!("{TABLES}/stock/records/headsets"), "left").await;
    read(&mut expected.reads, &format!("{TABLES}/stock/records?limit=500")).answer =
        json!({"records": [{"key": "headsets", "fields": {"left": 0}}]});
}

/// Writes a record with a stored index, and a recording, both named after the node.
async fn write(name: &str, agent: &Client, expected: &mut Expected) {
    let fields = json!({ "state": name });
    agent.put(&format!("{TABLES}/calls/records/{name}"), json!({ "fields": fields })).await.is(201);
    read(&mut expected.reads, &format!("{TABLES}/calls/records?limit=500")).may_grow = true;
    let by_index = format!("{TABLES}/calls/records?filter=state%20%3D%20%22{name}%22");
    expected.reads.push(Read::new("ann", &by_index, &json!({"records": [{"key": name, "fields": fields}]})));

    let sound = name.repeat(100);
    agent
        .post(&format!("{BUCKET}/recordings"), json!({"name": name, "content": STANDARD.encode(&sound)}))
        .await
        .is(201);
    expect_recording(expected, name, sound.as_bytes());
}

fn content(name: &str) -> String {
    format!("{BUCKET}/recording/content?name={name}")
}

fn expect_recording(expected: &mut Expected, name: &str, bytes: &[u8]) {
    read(&mut expected.reads, &format!("{BUCKET}/recordings?versions=true")).may_grow = true;
    let r#as = "ann".to_owned();
    let r#in = vec!["eu".to_owned(), "us".to_owned()];
    expected.recordings.push(Recording { r#as, path: content(name), r#in, size: bytes.len(), sha256: sha256(bytes) });
}
