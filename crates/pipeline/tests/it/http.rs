//! Tests of events over HTTP: results for each line, authentication, and refused requests.
#![allow(clippy::unwrap_used, reason = "a test that cannot go on has failed")]

use crate::support;
use encryption::FileCipher;

use pipeline::source::{SourceBatch, SourceConfig, SourceContext, SourceCounters, channel};
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::io::Write;
use std::net::SocketAddr;
use std::sync::Arc;
use support::tls::TestAuthority;
use support::{TEST_TIMEOUT, clock};
use tokio::sync::mpsc::Receiver;
use tokio::task::JoinSet;

const TOKEN: &str = "sixteen bytes or more";
const NDJSON: &str = "application/x-ndjson";

struct RunningHttpSource {
    address: SocketAddr,
    counters: Arc<SourceCounters>,
    batches: Receiver<SourceBatch>,
    _folder: tempfile::TempDir,
    _tasks: JoinSet<()>,
}

impl RunningHttpSource {
    async fn start(settings: &str) -> Self {
        let folder = tempfile::tempdir().unwrap();
        let config = format!("type = 'http'\naddress = '127.0.0.1:0'\nbody_size_bytes_max = 65536\n{settings}");
        let config: SourceConfig = toml::from_str(&config).unwrap();
        config.check_secrets().unwrap();
        let ctx = SourceContext {
            shutdown: Default::default(),
            clock: clock(),
            folder: folder.path().to_owned(),
            cipher: FileCipher::plain(),
            counters: Arc::default(),
        };
        let source = config.open("http", &ctx).await.unwrap();
        let address = source.addresses()[0];
        let counters = source.counters();
        let (out, batches) = channel();
        let mut tasks = JoinSet::new();
        tasks.spawn(async move { source.run(out).await.unwrap() });
        Self { address, counters, batches, _folder: folder, _tasks: tasks }
    }

    /// Takes the next batch and acknowledges it if `is_durable` is set. Returns its events and the samples of its rejected
    /// lines.
    async fn next_batch(&mut self, is_durable: bool) -> (Vec<String>, Vec<String>) {
        let batch = tokio::time::timeout(TEST_TIMEOUT, self.batches.recv()).await.expect("no batch came").unwrap();
        let done = batch.done.expect("a request waits for the acknowledgement");
        if is_durable {
            done.send(()).unwrap();
        }
        let text = |bytes: &[u8]| String::from_utf8(bytes.to_vec()).unwrap();
        let events = batch.events.iter().map(|raw| text(&raw.bytes));
        (events.collect(), batch.rejects.iter().map(|reject| text(&reject.sample)).collect())
    }

    fn counts(&self) -> BTreeMap<&'static str, u64> {
        self.counters.snapshot().into()
    }
}

fn client(authority: &TestAuthority, has_certificate: bool) -> reqwest::Client {
    let builder =
        reqwest::Client::builder().tls_backend_preconfigured(authority.client_tls(has_certificate).load().unwrap());
    builder.no_proxy().build().unwrap()
}

fn gzip(bytes: &[u8]) -> Vec<u8> {
    let mut encoder = flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::best());
    encoder.write_all(bytes).unwrap();
    encoder.finish().unwrap()
}

// Invariant (input): An invalid line does not affect the others.
#[tokio::test]
async fn http_source_reports_invalid_lines_and_accepts_valid_ones() {
    let authority = TestAuthority::new();
    let mut source = RunningHttpSource::start("").await;
    let url = format!("http://{}/v1/events", source.address);
    let body = "{\"n\":1}\nno json\n\n{\"n\":2}\n[3]\n";
    let client = client(&authority, false);
    let post = |body: Vec<u8>, encoding: &'static str| {
        client.post(&url).header("content-type", NDJSON).header("content-encoding", encoding).body(body).send()
    };
    for (body, encoding) in [(body.as_bytes().to_vec(), "identity"), (gzip(body.as_bytes()), "gzip")] {
        let (response, (events, rejects)) = tokio::join!(post(body, encoding), source.next_batch(true));
        let response = response.unwrap();
        assert_eq!(response.status().as_u16(), 200);
        let summary: Value = serde_json::from_str(&response.text().await.unwrap()).unwrap();
        let bad_lines =
            json!([{"line": 2, "reason": "not JSON at column 2"}, {"line": 5, "reason": "not a JSON object"}]);
        assert_eq!(summary, json!({"taken": 2, "rejected": 2, "lines": bad_lines}));
        assert_eq!(events, [r#"{"n":1}"#, r#"{"n":2}"#]);
        assert_eq!(rejects, ["no json", "[3]"]);
    }
    assert_eq!((source.counts()["events"], source.counts()["rejects"]), (4, 4));
    let (response, _) = tokio::join!(post(b"{}".to_vec(), "identity"), source.next_batch(false));
    let response = response.unwrap();
    assert_eq!((response.status().as_u16(), response.headers().contains_key("retry-after")), (503, true));
    assert_eq!(post(Vec::new(), "identity").await.unwrap().status().as_u16(), 200, "an empty body is valid");
}

#[tokio::test]
async fn http_source_deduplicates_retried_request_but_not_equal_lines() {
    let authority = TestAuthority::new();
    let mut source = RunningHttpSource::start("").await;
    let url = format!("http://{}/v1/events", source.address);
    let client = client(&authority, false);
    let mut post = async |body: &str, key: &'static str| {
        let mut request = client.post(&url).header("content-type", "application/json").body(body.to_owned());
        if !key.is_empty() {
            request = request.header("idempotency-key", key);
        }
        let received_ids = async {
            // The batch is not acknowledged, so the client sends it again.
            source.batches.recv().await.unwrap().events.iter().map(events::RawEvent::id).collect::<Vec<_>>()
        };
        let (response, ids) = tokio::join!(request.send(), received_ids);
        assert_eq!(response.unwrap().status().as_u16(), 503);
        ids
    };
    let are_all_equal = |ids: &[events::EventId]| ids.iter().collect::<std::collections::BTreeSet<_>>().len() == 1;
    let timed = "{\"time\":\"2026-06-15T02:04:59Z\",\"status\":401}\n".repeat(3);
    let first = post(&timed, "").await;
    assert!(first.len() == 3 && first[0] != first[1] && first[1] != first[2]);
    assert_eq!(post(&timed, "").await, first, "sent again");
    assert_ne!(post(&format!("{timed}{{}}"), "").await[0], first[0], "another request may say the same");
    let untimed = "{\"event\":\"login\",\"ok\":false}";
    let twice = [post(untimed, "").await, post(untimed, "").await].concat();
    assert!(!are_all_equal(&twice), "a login each");
    let keyed = [post(untimed, "7").await, post(untimed, "7").await].concat();
    assert!(are_all_equal(&keyed) && post(untimed, "8").await != keyed[..1]);
}

#[tokio::test]
async fn http_source_requires_token_and_client_certificate() {
    let authority = TestAuthority::new();
    let files = authority.server_tls(true);
    std::fs::write(authority.path("token"), format!("{TOKEN}\n")).unwrap();
    let tls = format!(
        "token = '{}'\ntls = {{ certificate = '{}', key = '{}', client_ca = '{}' }}",
        authority.path("token").display(),
        files.certificate.display(),
        files.key.display(),
        files.client_ca.unwrap().display()
    );
    let mut source = RunningHttpSource::start(&tls).await;
    let url = format!("https://localhost:{}/v1/events", source.address.port());
    let post = |client: reqwest::Client, token: &'static str| {
        client.post(&url).header("content-type", NDJSON).header("authorization", token).body("{}").send()
    };
    assert!(post(client(&authority, false), "Bearer sixteen bytes or more").await.is_err(), "no certificate");
    let trusted_client = client(&authority, true);
    for invalid in ["Bearer sixteen bytes or les", "Basic sixteen bytes or more"] {
        let response = post(trusted_client.clone(), invalid).await.unwrap();
        assert_eq!(response.status().as_u16(), 401, "{invalid}");
        assert_eq!(response.headers()["www-authenticate"], "Bearer");
    }
    let (response, (events, _)) =
        tokio::join!(post(trusted_client, "Bearer sixteen bytes or more"), source.next_batch(true));
    assert_eq!((response.unwrap().status().as_u16(), events), (200, vec!["{}".to_owned()]));
    assert!(source.batches.try_recv().is_err());
}

#[tokio::test]
async fn http_source_rejects_invalid_request_and_ingests_nothing() {
    let authority = TestAuthority::new();
    let mut source = RunningHttpSource::start("").await;
    let url = |path: &str| format!("http://{}{path}", source.address);
    let client = client(&authority, false);
    for (path, content_type, encoding, body, status) in [
        ("/", NDJSON, "identity", b"{}".to_vec(), 404),
        ("/v1/events", "text/plain", "identity", b"{}".to_vec(), 415),
        ("/v1/events", NDJSON, "br", b"{}".to_vec(), 415),
        ("/v1/events", NDJSON, "gzip", b"{}".to_vec(), 400),
        ("/v1/events", NDJSON, "identity", vec![b' '; 65_537], 413),
        ("/v1/events", NDJSON, "gzip", gzip(&vec![b' '; 1 << 20]), 413),
    ] {
        let request = client.post(url(path)).header("content-type", content_type).header("content-encoding", encoding);
        let response = request.body(body).send().await.unwrap();
        assert_eq!(response.status().as_u16(), status, "{path} {content_type} {encoding}");
        assert_eq!(response.headers()["content-type"], "application/problem+json");
    }
    assert_eq!(client.get(url("/v1/events")).send().await.unwrap().status().as_u16(), 405);
    assert_eq!(source.counts()["refused"], 7);
    assert!(source.batches.try_recv().is_err());
}

#[tokio::test]
async fn http_source_limits_connections_per_peer() {
    let source = RunningHttpSource::start("peer_connections_max = 2").await;
    let mut peers = Vec::new();
    for _ in 0..3 {
        peers.push(tokio::net::TcpStream::connect(source.address).await.unwrap());
    }
    // The third one is closed immediately. The order of acceptance is not known.
    let first_closed = futures::future::select_all(
        peers.iter_mut().map(|peer| Box::pin(async move { tokio::io::AsyncReadExt::read(peer, &mut [0; 1]).await })),
    );
    let (read_result, ..) = tokio::time::timeout(TEST_TIMEOUT, first_closed).await.expect("one of them is closed");
    assert!(read_result.map_or(true, |size| size == 0));
    assert_eq!((source.counts()["turned_away"], source.counts()["open"]), (1, 2));
}

#[test]
fn http_source_config_errors_name_the_setting() {
    for (settings, field) in [
        ("address = '0.0.0.0:1'\ntoken = 't'", "token"),
        ("address = '127.0.0.1:1'\nbody_size_bytes_max = 1", "body_size_bytes_max"),
        ("address = '127.0.0.1:1'\npeer_connections_max = 0", "peer_connections_max"),
    ] {
        let config: SourceConfig = toml::from_str(&format!("type = 'http'\n{settings}")).unwrap();
        assert!(config.validate().iter().any(|error| error.field == field), "{settings}");
    }
}

/// Starts a source with a token. Returns it with a client.
async fn start_with_token(authority: &TestAuthority) -> (RunningHttpSource, reqwest::Client) {
    std::fs::write(authority.path("token"), TOKEN).unwrap();
    (
        RunningHttpSource::start(&format!("token = '{}'", authority.path("token").display())).await,
        client(authority, false),
    )
}

async fn send_for_json(request: reqwest::RequestBuilder) -> (u16, Value) {
    let response = request.send().await.unwrap();
    (response.status().as_u16(), response.json().await.unwrap())
}

#[tokio::test]
async fn hec_returns_splunk_codes_and_acknowledgements() {
    let (mut source, client) = start_with_token(&TestAuthority::new()).await;
    let base = format!("http://{}/services/collector", source.address);
    let post_without_token = |path: &str| client.post(format!("{base}{path}"));
    let post = |path: &str, body: &str| {
        post_without_token(path).header("authorization", format!("Splunk {TOKEN}")).body(body.to_owned())
    };
    let two_events = r#"{"event":"one","host":"web1"}{"event":{"n":2},"time":1781489099}"#;
    for path in ["", "/event", "/event/1.0"] {
        let (reply, (events, _)) = tokio::join!(send_for_json(post(path, two_events)), source.next_batch(true));
        assert_eq!(reply, (200, json!({"text": "Success", "code": 0})));
        assert_eq!(events, [r#"{"message":"one","host":"web1"}"#, r#"{"n":2,"time":1781489099}"#]);
    }
    let raw = post("/raw?channel=c&host=web2", "").header("content-encoding", "gzip").body(gzip(b"a line\n"));
    let ((_, reply), (events, _)) = tokio::join!(send_for_json(raw), source.next_batch(true));
    assert_eq!(events, [r#"{"message":"a line","host":"web2"}"#]);
    let id = reply["ackId"].as_u64().unwrap();
    let (_, acks) = send_for_json(post("/ack?channel=c", &json!({"acks": [id]}).to_string())).await;
    assert_eq!(acks["acks"][id.to_string()], true);

    let (reply, (events, rejects)) =
        tokio::join!(send_for_json(post("", r#"{"event":"a"}{"b":1}"#)), source.next_batch(true));
    assert_eq!(reply, (400, json!({"text": "Event field is required", "code": 12, "invalid-event-number": 1})));
    assert_eq!((events.len(), rejects), (1, vec![r#"{"b":1}"#.to_owned()]));
    let (reply, (events, rejects)) =
        tokio::join!(send_for_json(post("", r#"{"b":1}{"event":"a"}"#)), source.next_batch(true));
    assert_eq!((reply.0, events.len(), rejects.len()), (200, 1, 1), "nothing is to be sent again");
    let ((status, reply), _) = tokio::join!(send_for_json(post("?channel=c", two_events)), source.next_batch(false));
    assert_eq!((status, &reply["code"], &reply["ackId"]), (503, &json!(9), &Value::Null));
    for (request, status, code) in [
        (post_without_token(""), 401, 2),
        (post_without_token("").header("authorization", "Splunk another"), 403, 4),
        (post("", " "), 400, 5),
        (client.get(format!("{base}/health/1.0")), 200, 17),
    ] {
        let (actual, reply) = send_for_json(request).await;
        assert_eq!((actual, &reply["code"]), (status, &json!(code)));
    }
    assert!(source.batches.try_recv().is_err());
}

#[tokio::test]
async fn elasticsearch_bulk_request_returns_result_per_item() {
    let (mut source, client) = start_with_token(&TestAuthority::new()).await;
    let base = format!("http://{}", source.address);
    let authorised_request =
        |method, path: &str| client.request(method, format!("{base}{path}")).basic_auth("beats", Some(TOKEN));
    let greeting = authorised_request(reqwest::Method::GET, "/").send().await.unwrap();
    assert_eq!(greeting.headers()["x-elastic-product"], "Elasticsearch");
    assert_eq!(greeting.json::<Value>().await.unwrap()["version"]["number"], "8.19.0");
    assert_eq!(
        send_for_json(authorised_request(reqwest::Method::PUT, "/_index_template/filebeat").body("{}")).await.0,
        200
    );
    assert_eq!(send_for_json(client.post(format!("{base}/_bulk"))).await.0, 401);

    let lines = [
        r#"{"create":{}}"#,
        r#"{"message":"one"}"#,
        r#"{"delete":{"_id":"1"}}"#,
        r#"{"update":{"_id":"1"}}"#,
        r#"{"doc":{}}"#,
        r#"{"index":{}}"#,
        "no json",
        r#"{"index":{"_index":"other"}}"#,
        r#"{"index":{}}"#,
    ];
    let body = lines.join("\n") + "\n";
    let request = authorised_request(reqwest::Method::PUT, "/logs/_doc/_bulk").body(body.clone());
    let ((status, reply), (events, rejects)) = tokio::join!(send_for_json(request), source.next_batch(true));
    assert_eq!((status, &reply["errors"], rejects.len()), (200, &json!(true), 3));
    assert_eq!(events, [r#"{"message":"one","_index":"logs"}"#, r#"{"index":{},"_index":"other"}"#]);
    let results = [("create", 201), ("delete", 400), ("update", 400), ("index", 400), ("index", 201)];
    for (index, (action, status)) in results.into_iter().enumerate() {
        assert_eq!(reply["items"][index][action]["status"], status, "{reply}");
    }
    let (status, reply) =
        send_for_json(authorised_request(reqwest::Method::POST, "/_bulk").body("{\"index\":{}}\n{}\n{\"a\":1}\n"))
            .await;
    assert!(status == 400 && reply["error"]["reason"].as_str().unwrap().starts_with("line 3: "), "{reply}");
    let (status, reply) = send_for_json(
        authorised_request(reqwest::Method::POST, "/v1/events").header("content-type", NDJSON).body(body),
    )
    .await;
    assert!(status == 400 && reply["title"].as_str().unwrap().contains("/_bulk"), "{reply}");
    assert!(source.batches.try_recv().is_err());
}

#[tokio::test]
async fn retried_splunk_or_elasticsearch_request_gets_same_event_ids() {
    let mut source = RunningHttpSource::start("").await;
    let client = client(&TestAuthority::new(), false);
    let base = format!("http://{}", source.address);
    let mut post = async |path: &str, body: &'static str| {
        let received_ids = async { source.batches.recv().await.unwrap().events[0].id() };
        tokio::join!(client.post(format!("{base}{path}")).body(body).send(), received_ids).1
    };
    let hec = r#"{"event":"a","time":1781489099}"#;
    let bulk = "{\"index\":{}}\n{\"@timestamp\":1781489099}\n";
    for (path, other_path, body) in
        [("/services/collector", "/services/collector?host=b", hec), ("/_bulk", "/b/_bulk", bulk)]
    {
        let first = post(path, body).await;
        assert_eq!(post(path, body).await, first);
        assert_ne!(post(other_path, body).await, first);
    }
}

#[tokio::test]
async fn deduplication_by_key_treats_requests_without_key_as_distinct() {
    let authority = TestAuthority::new();
    let mut source = RunningHttpSource::start("retries = 'by_key'").await;
    let mut ids = Vec::new();
    for _ in 0..2 {
        let request = client(&authority, false).post(format!("http://{}/v1/events", source.address));
        let request = request.header("content-type", "application/json").body(r#"{"time":1781489099}"#);
        ids.push(tokio::join!(request.send(), async { source.batches.recv().await.unwrap().events[0].id() }).1);
    }
    assert_ne!(ids[0], ids[1]);
}
