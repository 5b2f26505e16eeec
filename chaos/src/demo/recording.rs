//! A call recording in step 3: uploaded over S3 to the region that is then killed, and played from another.

use super::state::{Demo, TENANT, format_ms};
use crate::auth::Session;
use crate::client::{Endpoint, api_request};
use anyhow::{Context as _, Result, ensure};
use holdfast_client::{Method, Request};
use object_store::aws::{AwsAuthorizer, AwsCredential};
use object_store::client::{HttpRequest, HttpRequestBody};
use serde_json::{Value, json};
use std::time::Instant;

const BUCKET: &str = "recordings";
const OBJECT_NAME: &str = "calls/c-1.wav";
const TABLE: &str = "calls";
const RECORD_KEY: &str = "c-1";
/// The index of the region, and of its agent, that plays the recording.
const LISTENER_REGION: usize = 1;
const DURATION_S: u32 = 60;
const SAMPLES_PER_SECOND: u32 = 8_000;

/// Uploads the recording to the last region, and writes the record of its call there.
pub(super) async fn upload(demo: &mut Demo, manager: &Session) -> Result<()> {
    let secret = prepare(demo, manager).await?;
    let region = demo.api.regions.len() - 1;
    let client = &demo.api.client;
    let endpoint = demo.api.region_endpoint(region);
    let credentials = client.send_ok(endpoint, &api_request(Method::POST, "/v1/s3-credentials", &secret)).await?.body;
    let s3 = Endpoint { base_url: string_field(&credentials, "endpoint")?, ..endpoint.clone() };
    let audio = generate_wav();
    let request = signed_put_request(&credentials, &s3.base_url, &audio)?;
    let started = Instant::now();
    let response = client.send(&s3, &request).await.context("the upload over S3")?;
    let elapsed = started.elapsed();
    ensure!(response.is_success(), "the upload got {}: {}", response.status, String::from_utf8_lossy(&response.bytes));
    let record = api_request(Method::PUT, record_path(), &demo.agents[region].token);
    let written = client.send_ok(endpoint, &record.json(&json!({"fields": {"recording": OBJECT_NAME}}))).await?;
    demo.expect_change_audit(written.request_id, RECORD_KEY);
    demo.record_measurement("upload_ms", elapsed.as_millis());
    demo.print(format!(
        "a recorder put {OBJECT_NAME} ({} kB) over S3 to {}; a second region had it after {}; the call {RECORD_KEY} refers to it",
        audio.len() / 1_000,
        s3.node,
        format_ms(elapsed)
    ));
    Ok(())
}

/// Creates the bucket, the recorder's account, and the table of calls. Returns the recorder's secret.
async fn prepare(demo: &Demo, manager: &Session) -> Result<String> {
    let api = &demo.api;
    let post = |path: &str, body: Value| api_request(Method::POST, path, &manager.token).json(&body);
    let bucket = post(&format!("/v1/tenants/{TENANT}/buckets"), json!({"name": BUCKET, "remote_copies": 1}));
    api.client.send_ok(api.admin_endpoint(), &bucket).await?;
    let grants = json!([{"role": "agent", "tables": {BUCKET: null}}]);
    let recorder = json!({"name": "recorder", "tenant": TENANT, "grants": grants});
    let created = api.client.send_ok(api.admin_endpoint(), &post("/v1/programs", recorder)).await?;
    let fields = json!([{"name": "recording", "kind": "text", "references": BUCKET}]);
    api.create_table(manager, TENANT, TABLE, &fields).await?;
    // A node that knows the table also knows the bucket and the account.
    api.wait_for_table(&demo.agents[0], TENANT, TABLE).await?;
    string_field(&created.body, "secret")
}

/// Follows the record to its recording, and reads that as the console's player does: from the middle, then the rest.
pub(super) async fn play(demo: &mut Demo) -> Result<()> {
    let client = &demo.api.client;
    let endpoint = demo.api.region_endpoint(LISTENER_REGION);
    let token = &demo.agents[LISTENER_REGION].token;
    let started = Instant::now();
    let record = client.send_ok(endpoint, &api_request(Method::GET, record_path(), token)).await?;
    let link = api_request(Method::POST, recording_path("links"), token);
    let link =
        client.send_ok(endpoint, &link.query("name", string_field(&record.body["fields"], "recording")?)).await?;
    let url = string_field(&link.body, "url")?;
    let audio = generate_wav();
    for range in [audio.len() / 2..audio.len(), 0..audio.len() / 2] {
        let range_header = format!("bytes={}-{}", range.start, range.end - 1);
        let response = client
            .send_ok(endpoint, &api_request(Method::GET, url.as_str(), "").header("range", &range_header))
            .await?;
        ensure!(
            response.status == 206 && response.bytes == audio[range],
            "{range_header} got {}, and other bytes",
            response.status
        );
    }
    let node = endpoint.node.clone();
    let elapsed = started.elapsed();
    demo.expect_view_audit(record.request_id, RECORD_KEY);
    demo.record_measurement("play_ms", elapsed.as_millis());
    demo.print(format!(
        "boris played the call at {node}, from the middle and from the start: byte for byte, in {}",
        format_ms(elapsed)
    ));
    Ok(())
}

/// Checks that a third region finds the one listen in the audit logs of all regions.
pub(super) async fn check_listens(demo: &mut Demo) -> Result<()> {
    let request = api_request(Method::GET, recording_path("listens"), &demo.agents[0].token).query("name", OBJECT_NAME);
    let body = demo.api.client.send_ok(demo.api.admin_endpoint(), &request).await?.body;
    match body["listens"].as_array().map(Vec::as_slice) {
        Some([listen]) if listen["account"] == "boris" => demo.print(format!(
            "who listened, from the audit log: boris from {} in {}, {} requests for {} bytes",
            string_field(listen, "address")?,
            string_field(listen, "region")?,
            listen["requests"],
            listen["bytes"]
        )),
        _ => demo.report_failure(format!("boris alone has listened, but the audit log says {body}")),
    }
    Ok(())
}

fn record_path() -> String {
    format!("/v1/tenants/{TENANT}/tables/{TABLE}/records/{RECORD_KEY}")
}

fn recording_path(suffix: &str) -> String {
    format!("/v1/tenants/{TENANT}/buckets/{BUCKET}/recording/{suffix}")
}

fn string_field(object: &Value, name: &str) -> Result<String> {
    Ok(object[name].as_str().with_context(|| format!("response has no `{name}`"))?.to_owned())
}

/// Returns S3's PutObject, signed with SigV4.
fn signed_put_request(credentials: &Value, base_url: &str, audio: &[u8]) -> Result<Request> {
    let key_id = string_field(credentials, "access_key_id")?;
    let secret_key = string_field(credentials, "secret_access_key")?;
    let credential = AwsCredential { key_id, secret_key, token: None };
    let region = string_field(credentials, "region")?;
    let path = format!("/{BUCKET}/{OBJECT_NAME}");
    let content_type = "audio/wav";
    let mut signed = HttpRequest::new(HttpRequestBody::from(audio.to_vec()));
    *signed.method_mut() = Method::PUT;
    *signed.uri_mut() = format!("{base_url}{path}").parse()?;
    signed.headers_mut().insert("content-type", content_type.parse()?);
    AwsAuthorizer::new(&credential, "s3", &region).try_authorize(&mut signed, None)?;
    let mut request = api_request(Method::PUT, path, "").body(content_type, audio.to_vec());
    for name in ["authorization", "x-amz-date", "x-amz-content-sha256"] {
        request = request.header(name, signed.headers().get(name).context("the signature lacks a header")?.to_str()?);
    }
    Ok(request)
}

/// Returns a WAV file with one channel of 16 bits. Its tone rises, so that a wrong range has other bytes.
fn generate_wav() -> Vec<u8> {
    let samples = DURATION_S * SAMPLES_PER_SECOND;
    let word = u32::to_le_bytes;
    let format = [word(16), [1, 0, 1, 0], word(SAMPLES_PER_SECOND), word(2 * SAMPLES_PER_SECOND), [2, 0, 16, 0]];
    let mut file = [*b"RIFF", word(36 + 2 * samples), *b"WAVE", *b"fmt "].concat();
    file.extend(format.into_iter().chain([*b"data", word(2 * samples)]).flatten());
    for sample in 0..samples {
        let time = f64::from(sample) / f64::from(SAMPLES_PER_SECOND);
        let level = (std::f64::consts::TAU * time * (300.0 + 4.7 * time)).sin();
        file.extend(((level * 8_000.0) as i16).to_le_bytes());
    }
    file
}
