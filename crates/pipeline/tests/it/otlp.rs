//! Tests of OTLP logs over gRPC and HTTP.
#![allow(clippy::unwrap_used, reason = "a test that cannot go on has failed")]

use crate::support;
use encryption::FileCipher;

use events::event::RAW_SIZE_BYTES_MAX;
use events::normalise::normalise;
use opentelemetry_proto::tonic::collector::logs::v1::logs_service_client::LogsServiceClient;
use opentelemetry_proto::tonic::collector::logs::v1::{ExportLogsServiceRequest, ExportLogsServiceResponse};
use opentelemetry_proto::tonic::common::v1::{AnyValue, KeyValue, any_value};
use opentelemetry_proto::tonic::logs::v1::{LogRecord, ResourceLogs, ScopeLogs};
use opentelemetry_proto::tonic::resource::v1::Resource;
use pipeline::source::{SourceBatch, SourceConfig, SourceContext, SourceCounters, channel};
use prost::Message;
use std::collections::BTreeMap;
use std::io::Write;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;
use support::tls::TestAuthority;
use support::{NOW_MS, TEST_TIMEOUT, clock};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::sync::mpsc::Receiver;
use tokio::task::JoinSet;
use tonic::Code;
use tonic::codec::CompressionEncoding;
use tonic::transport::Channel;

/// The maximum size of a request in these tests, in bytes.
const BODY_BYTES_MAX: usize = 1024 * 1024;

fn string_value(value: &str) -> AnyValue {
    AnyValue { value: Some(any_value::Value::StringValue(value.to_owned())) }
}

fn attribute(key: &str, value: &str) -> KeyValue {
    KeyValue { key: key.to_owned(), value: Some(string_value(value)), ..KeyValue::default() }
}

fn request(bodies: &[&str]) -> ExportLogsServiceRequest {
    let record = |body: &&str| LogRecord {
        time_unix_nano: NOW_MS * 1_000_000,
        body: Some(string_value(body)),
        ..LogRecord::default()
    };
    let resource = Some(Resource { attributes: vec![attribute("host.name", "h1")], ..Resource::default() });
    let scope_logs = vec![ScopeLogs { log_records: bodies.iter().map(record).collect(), ..ScopeLogs::default() }];
    ExportLogsServiceRequest { resource_logs: vec![ResourceLogs { resource, scope_logs, ..ResourceLogs::default() }] }
}

/// Creates a request with empty records, which take two bytes each.
fn empty_records_request(count: usize) -> ExportLogsServiceRequest {
    let scope_logs = vec![ScopeLogs { log_records: vec![LogRecord::default(); count], ..ScopeLogs::default() }];
    ExportLogsServiceRequest { resource_logs: vec![ResourceLogs { scope_logs, ..ResourceLogs::default() }] }
}

/// A running source.
struct RunningOtlpSource {
    grpc: SocketAddr,
    http: SocketAddr,
    counters: Arc<SourceCounters>,
    batches: Receiver<SourceBatch>,
    _folder: tempfile::TempDir,
    _tasks: JoinSet<()>,
}

impl RunningOtlpSource {
    async fn start(tls: Option<&TestAuthority>) -> Self {
        let folder = tempfile::tempdir().unwrap();
        let tls = tls.map(|authority| authority.server_tls(false)).map_or(String::new(), |files| {
            format!("tls = {{ certificate = '{}', key = '{}' }}", files.certificate.display(), files.key.display())
        });
        let config = format!(
            "type = 'otlp'\ngrpc = '127.0.0.1:0'\nhttp = '127.0.0.1:0'\nbody_size_bytes_max = {BODY_BYTES_MAX}\n{tls}"
        );
        let config: SourceConfig = toml::from_str(&config).unwrap();
        let ctx = SourceContext {
            shutdown: Default::default(),
            clock: clock(),
            folder: folder.path().to_owned(),
            cipher: FileCipher::plain(),
            counters: Arc::default(),
        };
        let source = config.open("otlp", &ctx).await.unwrap();
        let addresses = source.addresses();
        let counters = source.counters();
        let (out, batches) = channel();
        let mut tasks = JoinSet::new();
        tasks.spawn(async move { source.run(out).await.unwrap() });
        let grpc = addresses[0];
        let http = addresses[1];
        Self { grpc, http, counters, batches, _folder: folder, _tasks: tasks }
    }

    async fn next_batch(&mut self) -> SourceBatch {
        tokio::time::timeout(TEST_TIMEOUT, self.batches.recv()).await.expect("no batch came").unwrap()
    }

    /// Takes the next batch and acknowledges it if `is_durable` is set. Returns the messages of its events.
    async fn next_messages(&mut self, is_durable: bool) -> Vec<String> {
        let batch = self.next_batch().await;
        let done = batch.done.expect("a request waits for the acknowledgement");
        if is_durable {
            done.send(()).unwrap();
        }
        let message = |raw| normalise(raw).unwrap().text("message").unwrap_or_default().to_owned();
        batch.events.iter().map(message).collect()
    }

    fn counts(&self) -> BTreeMap<&'static str, u64> {
        self.counters.snapshot().into()
    }
}

async fn grpc_client(source: &RunningOtlpSource) -> LogsServiceClient<Channel> {
    LogsServiceClient::connect(format!("http://{}", source.grpc)).await.unwrap()
}

#[tokio::test]
async fn otlp_grpc_succeeds_only_once_records_are_durable() {
    let mut source = RunningOtlpSource::start(None).await;
    let mut client = grpc_client(&source).await.send_compressed(CompressionEncoding::Gzip);
    for is_durable in [true, false] {
        let mut client = client.clone();
        let response = tokio::spawn(async move { client.export(request(&["a", "b"])).await });
        let batch = source.next_batch().await;
        assert_eq!(batch.events.len(), 2);
        assert!(!response.is_finished(), "nothing is durable yet");
        if is_durable {
            batch.done.unwrap().send(()).unwrap();
            assert_eq!(response.await.unwrap().unwrap().into_inner().partial_success, None);
        } else {
            drop(batch.done);
            assert_eq!(response.await.unwrap().unwrap_err().code(), Code::Unavailable);
        }
    }
    let large = "x".repeat(RAW_SIZE_BYTES_MAX);
    let (response, messages) = tokio::join!(client.export(request(&["a", &large, "c"])), source.next_messages(true));
    assert_eq!(messages, ["a", "c"]);
    let partial = response.unwrap().into_inner().partial_success.unwrap();
    assert_eq!(partial.rejected_log_records, 1);
    assert!(partial.error_message.contains("larger than"), "{}", partial.error_message);
    assert_eq!(source.counts()["rejects"], 1);
}

#[tokio::test]
async fn otlp_grpc_rejects_oversized_requests() {
    let mut source = RunningOtlpSource::start(None).await;
    let large = "x".repeat(2 * BODY_BYTES_MAX);
    let plain = grpc_client(&source).await.export(request(&[&large])).await.unwrap_err();
    assert_eq!(plain.code(), Code::OutOfRange);
    let mut client = grpc_client(&source).await.send_compressed(CompressionEncoding::Gzip);
    assert_eq!(client.export(request(&[&large])).await.unwrap_err().code(), Code::ResourceExhausted);
    let bomb = client.export(empty_records_request(BODY_BYTES_MAX / 2 - 64)).await.unwrap_err();
    assert_eq!(bomb.code(), Code::ResourceExhausted, "{bomb}");
    assert!(bomb.message().contains("memory"), "{bomb}");
    // The connection can still be used.
    let (response, messages) = tokio::join!(client.export(request(&["a"])), source.next_messages(true));
    assert_eq!((response.unwrap().into_inner().partial_success, messages), (None, vec!["a".to_owned()]));
    assert_eq!(source.counts()["refused"], 3);
}

#[tokio::test]
async fn retried_otlp_request_gets_same_event_ids() {
    let mut source = RunningOtlpSource::start(None).await;
    let mut client = grpc_client(&source).await;
    let mut ids = Vec::new();
    for _ in 0..2 {
        let mut client = client.clone();
        let response = tokio::spawn(async move { client.export(request(&["a"])).await });
        let batch = source.next_batch().await;
        ids.push(batch.events[0].id());
        drop(batch.done);
        response.await.unwrap().unwrap_err();
    }
    assert_eq!(ids[0], ids[1]);
    client.export(request(&[])).await.unwrap();
    assert!(source.batches.try_recv().is_err(), "a request without records makes no batch");
}

#[tokio::test]
async fn otlp_http_accepts_protobuf_and_json_over_tls() {
    let authority = TestAuthority::new();
    let mut source = RunningOtlpSource::start(Some(&authority)).await;
    let client = reqwest::Client::builder().tls_backend_preconfigured(authority.client_tls(false).load().unwrap());
    let client = client.no_proxy().build().unwrap();
    let url = format!("https://localhost:{}/v1/logs", source.http.port());
    let post = |content_type: &'static str, body: Vec<u8>| {
        client.post(&url).header("content-type", content_type).body(body).send()
    };
    let (response, messages) =
        tokio::join!(post("application/x-protobuf", request(&["a"]).encode_to_vec()), source.next_messages(true));
    let response = response.unwrap();
    assert_eq!((response.status().as_u16(), messages), (200, vec!["a".to_owned()]));
    let decoded = ExportLogsServiceResponse::decode(response.bytes().await.unwrap()).unwrap();
    assert_eq!(decoded.partial_success, None);
    // The JSON form of the specification: hexadecimal ids, and 64-bit numbers as strings.
    let json = br#"{"resourceLogs":[{"scopeLogs":[{"logRecords":[{"timeUnixNano":"1795467600000000000",
        "traceId":"5b8aa5a2d2c872e8321cf37308d69df2","severityNumber":9,"body":{"stringValue":"b"},
        "attributes":[{"key":"count","value":{"intValue":"7"}}]}]}]}]}"#;
    let (response, messages) =
        tokio::join!(post("application/json; charset=utf-8", json.to_vec()), source.next_messages(true));
    let response = response.unwrap();
    assert_eq!((response.status().as_u16(), messages), (200, vec!["b".to_owned()]));
    assert_eq!(response.headers()["content-type"], "application/json");
    let (response, _) = tokio::join!(post("application/json", json.to_vec()), source.next_messages(false));
    let response = response.unwrap();
    assert_eq!((response.status().as_u16(), response.headers().contains_key("retry-after")), (503, true));
    assert!(response.text().await.unwrap().contains(r#""code":14"#));
}

#[tokio::test]
async fn otlp_http_returns_matching_status_for_each_error() {
    let authority = TestAuthority::new();
    let mut source = RunningOtlpSource::start(Some(&authority)).await;
    let client = reqwest::Client::builder().tls_backend_preconfigured(authority.client_tls(false).load().unwrap());
    let client = client.no_proxy().build().unwrap();
    let url = |path: &str| format!("https://localhost:{}{path}", source.http.port());
    let gzip = |bytes: &[u8]| {
        let mut encoder = flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::best());
        encoder.write_all(bytes).unwrap();
        encoder.finish().unwrap()
    };
    let protobuf = "application/x-protobuf";
    let valid = request(&["a"]).encode_to_vec();
    let bomb = gzip(&vec![0; 16 * BODY_BYTES_MAX]);
    let many = empty_records_request(BODY_BYTES_MAX / 2 - 64);
    let json = format!(
        r#"{{"resourceLogs":[{{"scopeLogs":[{{"logRecords":[{}{{}}]}}]}}]}}"#,
        "{},".repeat(BODY_BYTES_MAX / 4)
    );
    let json = json.into_bytes();
    for (path, content_type, encoding, body, status) in [
        ("/v1/traces", protobuf, "identity", valid.clone(), 404),
        ("/v1/logs", "text/plain", "identity", valid.clone(), 415),
        ("/v1/logs", protobuf, "br", valid.clone(), 415),
        ("/v1/logs", protobuf, "identity", b"rubbish".to_vec(), 400),
        ("/v1/logs", "application/json", "identity", b"{\"resourceLogs\":7}".to_vec(), 400),
        ("/v1/logs", protobuf, "gzip", valid.clone(), 400),
        ("/v1/logs", protobuf, "identity", vec![0; BODY_BYTES_MAX + 1], 413),
        ("/v1/logs", protobuf, "gzip", bomb, 413),
        // A few kilobytes that would need a hundred megabytes after decoding.
        ("/v1/logs", protobuf, "gzip", gzip(&many.encode_to_vec()), 413),
        ("/v1/logs", "application/json", "gzip", gzip(&json), 413),
    ] {
        let request = client.post(url(path)).header("content-type", content_type).header("content-encoding", encoding);
        let response = request.body(body).send().await.unwrap();
        assert_eq!(response.status().as_u16(), status, "{path} {content_type} {encoding}");
    }
    assert_eq!(client.get(url("/v1/logs")).send().await.unwrap().status().as_u16(), 405);
    assert_eq!(source.counts()["refused"], 11);
    let request = client.post(url("/v1/logs")).header("content-type", protobuf).header("content-encoding", "gzip");
    let (response, messages) = tokio::join!(request.body(gzip(&valid)).send(), source.next_messages(true));
    assert_eq!((response.unwrap().status().as_u16(), messages), (200, vec!["a".to_owned()]));
}

/// Opens a connection, sends `sent` and returns the time until the source closes the connection.
async fn time_until_closed(address: SocketAddr, sent: &[u8]) -> Duration {
    let mut peer = TcpStream::connect(address).await.unwrap();
    peer.write_all(sent).await.unwrap();
    let started = tokio::time::Instant::now();
    let mut bytes = [0; 1024];
    while peer.read(&mut bytes).await.is_ok_and(|size| size > 0) {}
    started.elapsed()
}

#[tokio::test(start_paused = true)]
async fn otlp_connection_without_request_times_out() {
    let source = RunningOtlpSource::start(None).await;
    let preface = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n\0\0\0\x04\0\0\0\0\0";
    for address in [source.grpc, source.http] {
        for sent in [b"".as_slice(), &preface[..7], preface, b"POST /v1/logs HTTP/1.1\r\nhost:"] {
            let elapsed = tokio::time::timeout(Duration::from_secs(300), time_until_closed(address, sent)).await;
            let elapsed = elapsed.unwrap_or_else(|_| panic!("{address} holds {:?}", String::from_utf8_lossy(sent)));
            assert!(elapsed < Duration::from_secs(60), "{elapsed:?}");
        }
    }
}

#[tokio::test]
async fn stalled_otlp_requests_do_not_block_other_clients() {
    let mut source = RunningOtlpSource::start(None).await;
    // Many requests whose bodies never arrive completely.
    let mut slow = Vec::new();
    for _ in 0..60 {
        let mut peer = TcpStream::connect(source.http).await.unwrap();
        let head = "POST /v1/logs HTTP/1.1\r\nhost: a\r\ncontent-type: application/json\r\ncontent-length: 9\r\n\r\n{";
        peer.write_all(head.as_bytes()).await.unwrap();
        slow.push(peer);
    }
    let mut client = grpc_client(&source).await;
    let (response, messages) = tokio::join!(client.export(request(&["a"])), source.next_messages(true));
    assert_eq!((response.unwrap().into_inner().partial_success, messages), (None, vec!["a".to_owned()]));
    drop(slow);
}
