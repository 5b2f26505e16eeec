//! Tests of events over HTTP: results for each line, authentication, and refused requests.
#![allow(clippy::unwrap_used, reason = "a test that cannot go on has failed")]

use crate::support;
use encryption::FileCipher;

use pipeline::source::{Batch, Context, Counters, SourceConfig, channel};
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::io::Write;
use std::net::SocketAddr;
use std::sync::Arc;
use support::tls::Authority;
use support::{SOON, clock};
use tokio::sync::mpsc::Receiver;
use tokio::task::JoinSet;

const TOKEN: &str = "sixteen bytes or more";
const NDJSON: &str = "application/x-ndjson";

struct Running {
    address: SocketAddr,
    counters: Arc<Counters>,
    batches: Receiver<Batch>,
    _folder: tempfile::TempDir,
    _tasks: JoinSet<()>,
}

impl Running {
    async fn start(settings: &str) -> Self {
        let folder = tempfile::tempdir().unwrap();
        let config = format!("type = 'http'\naddress = '127.0.0.1:0'\nbody_size_bytes_max = 65536\n{settings}");
        let config: SourceConfig = toml::from_str(&config).unwrap();
        config.check_secrets().unwrap();
        let around = Context {
            closing: Default::default(),
            clock: clock(),
            folder: folder.path().to_owned(),
            files: FileCipher::plain(),
            counters: Arc::default(),
        };
        let source = config.open("http", &around).await.unwrap();
        let address = source.addresses()[0];
        let counters = source.counters();
        let (out, batches) = channel();
        let mut tasks = JoinSet::new();
        tasks.spawn(async move { source.run(out).await.unwrap() });
        Self { address, counters, batches, _folder: folder, _tasks: tasks }
    }

    /// Takes the next batch and acknowledges it if `durable` is set. Returns its events and the samples of its rejected
    /// lines.
    async fn take(&mut self, durable: bool) -> (Vec<String>, Vec<String>) {
        let batch = tokio::time::timeout(SOON, self.batches.recv()).await.expect("no batch came").unwrap();
        let done = batch.done.expect("a request waits for the acknowledgement");
        if durable {
            done.send(()).unwrap();
        }
        let text = |bytes: &[u8]| String::from_utf8(bytes.to_vec()).unwrap();
        let events = batch.events.iter().map(|raw| text(&raw.bytes));
        (events.collect(), batch.rejects.iter().map(|reject| text(&reject.sample)).collect())
    }

    fn counted(&self) -> BTreeMap<&'static str, u64> {
        self.counters.read().into()
    }
}

fn client(authority: &Authority, identified: bool) -> reqwest::Client {
    let builder = reqwest::Client::builder().tls_backend_preconfigured(authority.client(identified).load().unwrap());
    builder.no_proxy().build().unwrap()
}

fn gzip(bytes: &[u8]) -> Vec<u8> {
    let mut encoder = flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::best());
    encoder.write_all(bytes).unwrap();
    encoder.finish().unwrap()
}

// Invariant (input): An invalid line does not affect the others.
#[tokio::test]
async fn good_lines_are_taken_and_bad_ones_are_named_in_the_answer() {
    let authority = Authority::new();
    let mut running = Running::start("").await;
    let url = format!("http://{}/v1/events", running.address);
    let body = "{\"n\":1}\nno json\n\n{\"n\":2}\n[3]\n";
    let client = client(&authority, false);
    let post = |body: Vec<u8>, encoding: &'static str| {
        client.post(&url).header("content-type", NDJSON).header("content-encoding", encoding).body(body).send()
    };
    for (body, encoding) in [(body.as_bytes().to_vec(), "identity"), (gzip(body.as_bytes()), "gzip")] {
        let (answer, (events, rejects)) = tokio::join!(post(body, encoding), running.take(true));
        let answer = answer.unwrap();
        assert_eq!(answer.status().as_u16(), 200);
        let verdicts: Value = serde_json::from_str(&answer.text().await.unwrap()).unwrap();
        let named = json!([{"line": 2, "reason": "not JSON at column 2"}, {"line": 5, "reason": "not a JSON object"}]);
        assert_eq!(verdicts, json!({"taken": 2, "rejected": 2, "lines": named}));
        assert_eq!(events, [r#"{"n":1}"#, r#"{"n":2}"#]);
        assert_eq!(rejects, ["no json", "[3]"]);
    }
    assert_eq!((running.counted()["events"], running.counted()["rejects"]), (4, 4));
    let (answer, _) = tokio::join!(post(b"{}".to_vec(), "identity"), running.take(false));
    let answer = answer.unwrap();
    assert_eq!((answer.status().as_u16(), answer.headers().contains_key("retry-after")), (503, true));
    assert_eq!(post(Vec::new(), "identity").await.unwrap().status().as_u16(), 200, "an empty body is valid");
}

#[tokio::test]
async fn equal_lines_count_as_often_as_they_are_sent_and_a_repeated_request_once() {
    let authority = Authority::new();
    let mut running = Running::start("").await;
    let url = format!("http://{}/v1/events", running.address);
    let client = client(&authority, false);
    let mut post = async |body: &str, key: &'static str| {
        let mut request = client.post(&url).header("content-type", "application/json").body(body.to_owned());
        if !key.is_empty() {
            request = request.header("idempotency-key", key);
        }
        let taken = async {
            // The batch is not acknowledged, so the client sends it again.
            running.batches.recv().await.unwrap().events.iter().map(events::RawEvent::id).collect::<Vec<_>>()
        };
        let (answer, ids) = tokio::join!(request.send(), taken);
        assert_eq!(answer.unwrap().status().as_u16(), 503);
        ids
    };
    let is_one = |ids: &[events::EventId]| ids.iter().collect::<std::collections::BTreeSet<_>>().len() == 1;
    let timed = "{\"time\":\"2026-06-15T02:04:59Z\",\"status\":401}\n".repeat(3);
    let first = post(&timed, "").await;
    assert!(first.len() == 3 && first[0] != first[1] && first[1] != first[2]);
    assert_eq!(post(&timed, "").await, first, "sent again");
    assert_ne!(post(&format!("{timed}{{}}"), "").await[0], first[0], "another request may say the same");
    let untimed = "{\"event\":\"login\",\"ok\":false}";
    let twice = [post(untimed, "").await, post(untimed, "").await].concat();
    assert!(!is_one(&twice), "a login each");
    let keyed = [post(untimed, "7").await, post(untimed, "7").await].concat();
    assert!(is_one(&keyed) && post(untimed, "8").await != keyed[..1]);
}

#[tokio::test]
async fn without_the_token_or_a_certificate_nobody_is_let_in() {
    let authority = Authority::new();
    let files = authority.server(true);
    std::fs::write(authority.path("token"), format!("{TOKEN}\n")).unwrap();
    let tls = format!(
        "token = '{}'\ntls = {{ certificate = '{}', key = '{}', client_ca = '{}' }}",
        authority.path("token").display(),
        files.certificate.display(),
        files.key.display(),
        files.client_ca.unwrap().display()
    );
    let mut running = Running::start(&tls).await;
    let url = format!("https://localhost:{}/v1/events", running.address.port());
    let post = |client: reqwest::Client, token: &'static str| {
        client.post(&url).header("content-type", NDJSON).header("authorization", token).body("{}").send()
    };
    assert!(post(client(&authority, false), "Bearer sixteen bytes or more").await.is_err(), "no certificate");
    let known = client(&authority, true);
    for wrong in ["Bearer sixteen bytes or les", "Basic sixteen bytes or more"] {
        let answer = post(known.clone(), wrong).await.unwrap();
        assert_eq!(answer.status().as_u16(), 401, "{wrong}");
        assert_eq!(answer.headers()["www-authenticate"], "Bearer");
    }
    let (answer, (events, _)) = tokio::join!(post(known, "Bearer sixteen bytes or more"), running.take(true));
    assert_eq!((answer.unwrap().status().as_u16(), events), (200, vec!["{}".to_owned()]));
    assert!(running.batches.try_recv().is_err());
}

#[tokio::test]
async fn what_is_wrong_with_a_request_is_said_and_nothing_of_it_is_taken() {
    let authority = Authority::new();
    let mut running = Running::start("").await;
    let url = |path: &str| format!("http://{}{path}", running.address);
    let client = client(&authority, false);
    for (path, kind, encoding, body, status) in [
        ("/", NDJSON, "identity", b"{}".to_vec(), 404),
        ("/v1/events", "text/plain", "identity", b"{}".to_vec(), 415),
        ("/v1/events", NDJSON, "br", b"{}".to_vec(), 415),
        ("/v1/events", NDJSON, "gzip", b"{}".to_vec(), 400),
        ("/v1/events", NDJSON, "identity", vec![b' '; 65_537], 413),
        ("/v1/events", NDJSON, "gzip", gzip(&vec![b' '; 1 << 20]), 413),
    ] {
        let request = client.post(url(path)).header("content-type", kind).header("content-encoding", encoding);
        let answer = request.body(body).send().await.unwrap();
        assert_eq!(answer.status().as_u16(), status, "{path} {kind} {encoding}");
        assert_eq!(answer.headers()["content-type"], "application/problem+json");
    }
    assert_eq!(client.get(url("/v1/events")).send().await.unwrap().status().as_u16(), 405);
    assert_eq!(running.counted()["refused"], 7);
    assert!(running.batches.try_recv().is_err());
}

#[tokio::test]
async fn one_peer_has_only_so_many_connections() {
    let running = Running::start("peer_connections_max = 2").await;
    let mut peers = Vec::new();
    for _ in 0..3 {
        peers.push(tokio::net::TcpStream::connect(running.address).await.unwrap());
    }
    // The third one is closed immediately. The order of acceptance is not known.
    let ends = futures::future::select_all(
        peers.iter_mut().map(|peer| Box::pin(async move { tokio::io::AsyncReadExt::read(peer, &mut [0; 1]).await })),
    );
    let (end, ..) = tokio::time::timeout(SOON, ends).await.expect("one of them is closed");
    assert!(end.map_or(true, |size| size == 0));
    assert_eq!((running.counted()["turned_away"], running.counted()["open"]), (1, 2));
}

#[test]
fn a_description_that_cannot_be_says_what_to_do() {
    for (settings, field) in [
        ("address = '0.0.0.0:1'\ntoken = 't'", "token"),
        ("address = '127.0.0.1:1'\nbody_size_bytes_max = 1", "body_size_bytes_max"),
        ("address = '127.0.0.1:1'\npeer_connections_max = 0", "peer_connections_max"),
    ] {
        let config: SourceConfig = toml::from_str(&format!("type = 'http'\n{settings}")).unwrap();
        assert!(config.problems().iter().any(|problem| problem.field == field), "{settings}");
    }
}

/// Starts a source with a token. Returns it with a client.
async fn with_token(authority: &Authority) -> (Running, reqwest::Client) {
    std::fs::write(authority.path("token"), TOKEN).unwrap();
    (Running::start(&format!("token = '{}'", authority.path("token").display())).await, client(authority, false))
}

async fn answer(request: reqwest::RequestBuilder) -> (u16, Value) {
    let response = request.send().await.unwrap();
    (response.status().as_u16(), response.json().await.unwrap())
}

#[tokio::test]
async fn splunks_clients_get_its_codes_and_an_acknowledgement_once_events_are_durable() {
    let (mut running, client) = with_token(&Authority::new()).await;
    let base = format!("http://{}/services/collector", running.address);
    let bare = |path: &str| client.post(format!("{base}{path}"));
    let post =
        |path: &str, body: &str| bare(path).header("authorization", format!("Splunk {TOKEN}")).body(body.to_owned());
    let two = r#"{"event":"one","host":"web1"}{"event":{"n":2},"time":1781489099}"#;
    for path in ["", "/event", "/event/1.0"] {
        let (said, (events, _)) = tokio::join!(answer(post(path, two)), running.take(true));
        assert_eq!(said, (200, json!({"text": "Success", "code": 0})));
        assert_eq!(events, [r#"{"message":"one","host":"web1"}"#, r#"{"n":2,"time":1781489099}"#]);
    }
    let raw = post("/raw?channel=c&host=web2", "").header("content-encoding", "gzip").body(gzip(b"a line\n"));
    let ((_, said), (events, _)) = tokio::join!(answer(raw), running.take(true));
    assert_eq!(events, [r#"{"message":"a line","host":"web2"}"#]);
    let id = said["ackId"].as_u64().unwrap();
    let (_, acks) = answer(post("/ack?channel=c", &json!({"acks": [id]}).to_string())).await;
    assert_eq!(acks["acks"][id.to_string()], true);

    let (said, (events, rejects)) = tokio::join!(answer(post("", r#"{"event":"a"}{"b":1}"#)), running.take(true));
    assert_eq!(said, (400, json!({"text": "Event field is required", "code": 12, "invalid-event-number": 1})));
    assert_eq!((events.len(), rejects), (1, vec![r#"{"b":1}"#.to_owned()]));
    let (said, (events, rejects)) = tokio::join!(answer(post("", r#"{"b":1}{"event":"a"}"#)), running.take(true));
    assert_eq!((said.0, events.len(), rejects.len()), (200, 1, 1), "nothing is to be sent again");
    let ((status, said), _) = tokio::join!(answer(post("?channel=c", two)), running.take(false));
    assert_eq!((status, &said["code"], &said["ackId"]), (503, &json!(9), &Value::Null));
    for (request, status, code) in [
        (bare(""), 401, 2),
        (bare("").header("authorization", "Splunk another"), 403, 4),
        (post("", " "), 400, 5),
        (client.get(format!("{base}/health/1.0")), 200, 17),
    ] {
        let (got, said) = answer(request).await;
        assert_eq!((got, &said["code"]), (status, &json!(code)));
    }
    assert!(running.batches.try_recv().is_err());
}

#[tokio::test]
async fn each_item_of_a_bulk_request_has_its_result_and_no_action_becomes_an_event() {
    let (mut running, client) = with_token(&Authority::new()).await;
    let base = format!("http://{}", running.address);
    let ask = |method, path: &str| client.request(method, format!("{base}{path}")).basic_auth("beats", Some(TOKEN));
    let greeting = ask(reqwest::Method::GET, "/").send().await.unwrap();
    assert_eq!(greeting.headers()["x-elastic-product"], "Elasticsearch");
    assert_eq!(greeting.json::<Value>().await.unwrap()["version"]["number"], "8.19.0");
    assert_eq!(answer(ask(reqwest::Method::PUT, "/_index_template/filebeat").body("{}")).await.0, 200);
    assert_eq!(answer(client.post(format!("{base}/_bulk"))).await.0, 401);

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
    let request = ask(reqwest::Method::PUT, "/logs/_doc/_bulk").body(body.clone());
    let ((status, said), (events, rejects)) = tokio::join!(answer(request), running.take(true));
    assert_eq!((status, &said["errors"], rejects.len()), (200, &json!(true), 3));
    assert_eq!(events, [r#"{"message":"one","_index":"logs"}"#, r#"{"index":{},"_index":"other"}"#]);
    let results = [("create", 201), ("delete", 400), ("update", 400), ("index", 400), ("index", 201)];
    for (place, (action, status)) in results.into_iter().enumerate() {
        assert_eq!(said["items"][place][action]["status"], status, "{said}");
    }
    let (status, said) = answer(ask(reqwest::Method::POST, "/_bulk").body("{\"index\":{}}\n{}\n{\"a\":1}\n")).await;
    assert!(status == 400 && said["error"]["reason"].as_str().unwrap().starts_with("line 3: "), "{said}");
    let (status, said) =
        answer(ask(reqwest::Method::POST, "/v1/events").header("content-type", NDJSON).body(body)).await;
    assert!(status == 400 && said["title"].as_str().unwrap().contains("/_bulk"), "{said}");
    assert!(running.batches.try_recv().is_err());
}

#[tokio::test]
async fn a_repeated_request_of_a_shipper_counts_once() {
    let mut running = Running::start("").await;
    let client = client(&Authority::new(), false);
    let base = format!("http://{}", running.address);
    let mut post = async |path: &str, body: &'static str| {
        let taken = async { running.batches.recv().await.unwrap().events[0].id() };
        tokio::join!(client.post(format!("{base}{path}")).body(body).send(), taken).1
    };
    let hec = r#"{"event":"a","time":1781489099}"#;
    let bulk = "{\"index\":{}}\n{\"@timestamp\":1781489099}\n";
    for (path, elsewhere, body) in
        [("/services/collector", "/services/collector?host=b", hec), ("/_bulk", "/b/_bulk", bulk)]
    {
        let first = post(path, body).await;
        assert_eq!(post(path, body).await, first);
        assert_ne!(post(elsewhere, body).await, first);
    }
}

#[tokio::test]
async fn equal_requests_without_a_key_are_separate_if_the_source_says_so() {
    let authority = Authority::new();
    let mut running = Running::start("retries = 'by_key'").await;
    let mut ids = Vec::new();
    for _ in 0..2 {
        let request = client(&authority, false).post(format!("http://{}/v1/events", running.address));
        let request = request.header("content-type", "application/json").body(r#"{"time":1781489099}"#);
        ids.push(tokio::join!(request.send(), async { running.batches.recv().await.unwrap().events[0].id() }).1);
    }
    assert_ne!(ids[0], ids[1]);
}
