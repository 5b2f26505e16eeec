//! A call recording in step 3: uploaded over S3 to the region that is then killed, and played from another.

use super::tour::{TENANT, Tour, ms};
use crate::access::Pass;
use crate::client::{Endpoint, call};
use anyhow::{Context as _, Result, ensure};
use holdfast_client::{Method, Request};
use object_store::aws::{AwsAuthorizer, AwsCredential};
use object_store::client::{HttpRequest, HttpRequestBody};
use serde_json::{Value, json};
use std::time::Instant;

const BUCKET: &str = "recordings";
const NAME: &str = "calls/c-1.wav";
const TABLE: &str = "calls";
const KEY: &str = "c-1";
/// The index of the region, and of its agent, that plays the recording.
const LISTENER: usize = 1;
const SECONDS: u32 = 60;
const SAMPLES_PER_SECOND: u32 = 8_000;

/// Uploads the recording to the last region, and writes the record of its call there.
pub(super) async fn upload(tour: &mut Tour, manager: &Pass) -> Result<()> {
    let secret = prepare(tour, manager).await?;
    let region = tour.site.regions.len() - 1;
    let client = &tour.site.client;
    let endpoint = tour.site.endpoint(region);
    let credentials = client.must(endpoint, &call(Method::POST, "/v1/s3-credentials", &secret)).await?.body;
    let s3 = Endpoint { base: text(&credentials, "endpoint")?, ..endpoint.clone() };
    let sound = wav();
    let request = put_object(&credentials, &s3.base, &sound)?;
    let began = Instant::now();
    let answer = client.send(&s3, &request).await.context("the upload over S3")?;
    let took = began.elapsed();
    ensure!(answer.is_success(), "the upload got {}: {}", answer.status, String::from_utf8_lossy(&answer.bytes));
    let record = call(Method::PUT, record_path(), &tour.agents[region].token);
    let written = client.must(endpoint, &record.json(&json!({"fields": {"recording": NAME}}))).await?;
    tour.keep_change(written.request, KEY);
    tour.measured("upload_ms", took.as_millis());
    tour.say(format!(
        "a recorder put {NAME} ({} kB) over S3 to {}; a second region had it after {}; the call {KEY} refers to it",
        sound.len() / 1_000,
        s3.node,
        ms(took)
    ));
    Ok(())
}

/// Creates the bucket, the recorder's account, and the table of calls. Returns the recorder's secret.
async fn prepare(tour: &Tour, manager: &Pass) -> Result<String> {
    let site = &tour.site;
    let post = |path: &str, body: Value| call(Method::POST, path, &manager.token).json(&body);
    let bucket = post(&format!("/v1/tenants/{TENANT}/buckets"), json!({"name": BUCKET, "remote_copies": 1}));
    site.client.must(site.front(), &bucket).await?;
    let grants = json!([{"role": "agent", "tables": {BUCKET: null}}]);
    let recorder = json!({"name": "recorder", "tenant": TENANT, "grants": grants});
    let created = site.client.must(site.front(), &post("/v1/programs", recorder)).await?;
    let fields = json!([{"name": "recording", "kind": "text", "references": BUCKET}]);
    site.create_table(manager, TENANT, TABLE, &fields).await?;
    // A node that knows the table also knows the bucket and the account.
    site.everywhere(&tour.agents[0], TENANT, TABLE).await?;
    text(&created.body, "secret")
}

/// Follows the record to its recording, and reads that as the console's player does: from the middle, then the rest.
pub(super) async fn play(tour: &mut Tour) -> Result<()> {
    let client = &tour.site.client;
    let endpoint = tour.site.endpoint(LISTENER);
    let token = &tour.agents[LISTENER].token;
    let began = Instant::now();
    let record = client.must(endpoint, &call(Method::GET, record_path(), token)).await?;
    let link = call(Method::POST, recording_path("links"), token);
    let link = client.must(endpoint, &link.query("name", text(&record.body["fields"], "recording")?)).await?;
    let url = text(&link.body, "url")?;
    let sound = wav();
    for range in [sound.len() / 2..sound.len(), 0..sound.len() / 2] {
        let wanted = format!("bytes={}-{}", range.start, range.end - 1);
        let answer = client.must(endpoint, &call(Method::GET, url.as_str(), "").header("range", &wanted)).await?;
        ensure!(
            answer.status == 206 && answer.bytes == sound[range],
            "{wanted} got {}, and other bytes",
            answer.status
        );
    }
    let node = endpoint.node.clone();
    let took = began.elapsed();
    tour.keep_view(record.request, KEY);
    tour.measured("play_ms", took.as_millis());
    tour.say(format!(
        "boris played the call at {node}, from the middle and from the start: byte for byte, in {}",
        ms(took)
    ));
    Ok(())
}

/// Checks that a third region finds the one listen in the audit logs of all regions.
pub(super) async fn listeners(tour: &mut Tour) -> Result<()> {
    let request = call(Method::GET, recording_path("listens"), &tour.agents[0].token).query("name", NAME);
    let found = tour.site.client.must(tour.site.front(), &request).await?.body;
    match found["listens"].as_array().map(Vec::as_slice) {
        Some([listen]) if listen["account"] == "boris" => tour.say(format!(
            "who listened, from the audit log: boris from {} in {}, {} requests for {} bytes",
            text(listen, "address")?,
            text(listen, "region")?,
            listen["requests"],
            listen["bytes"]
        )),
        _ => tour.fall_short(format!("boris alone has listened, but the audit log says {found}")),
    }
    Ok(())
}

fn record_path() -> String {
    format!("/v1/tenants/{TENANT}/tables/{TABLE}/records/{KEY}")
}

fn recording_path(end: &str) -> String {
    format!("/v1/tenants/{TENANT}/buckets/{BUCKET}/recording/{end}")
}

fn text(object: &Value, name: &str) -> Result<String> {
    Ok(object[name].as_str().with_context(|| format!("response has no `{name}`"))?.to_owned())
}

/// Returns S3's PutObject, signed with SigV4.
fn put_object(credentials: &Value, base: &str, sound: &[u8]) -> Result<Request> {
    let key_id = text(credentials, "access_key_id")?;
    let secret_key = text(credentials, "secret_access_key")?;
    let credential = AwsCredential { key_id, secret_key, token: None };
    let region = text(credentials, "region")?;
    let path = format!("/{BUCKET}/{NAME}");
    let kind = "audio/wav";
    let mut signed = HttpRequest::new(HttpRequestBody::from(sound.to_vec()));
    *signed.method_mut() = Method::PUT;
    *signed.uri_mut() = format!("{base}{path}").parse()?;
    signed.headers_mut().insert("content-type", kind.parse()?);
    AwsAuthorizer::new(&credential, "s3", &region).try_authorize(&mut signed, None)?;
    let mut request = call(Method::PUT, path, "").body(kind, sound.to_vec());
    for name in ["authorization", "x-amz-date", "x-amz-content-sha256"] {
        request = request.header(name, signed.headers().get(name).context("the signature lacks a header")?.to_str()?);
    }
    Ok(request)
}

/// Returns a WAV file with one channel of 16 bits. Its tone rises, so that a wrong range has other bytes.
fn wav() -> Vec<u8> {
    let samples = SECONDS * SAMPLES_PER_SECOND;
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
