//! Tests of Parquet files: their content, the time at which they are written, and a failing store.
#![allow(clippy::unwrap_used, reason = "a test that cannot go on has failed")]

use crate::support;
use encryption::FileCipher;

use bytes::Bytes;
use events::SourceKind;
use parquet::file::reader::{FileReader as _, SerializedFileReader};
use parquet::record::Field;
use pipeline::dead_letter;
use pipeline::outbound::open_sinks;
use pipeline::runtime::{Pipeline, dead_letters_folder};
use pipeline::sink::SinkConfig;
use pipeline::topology::Topology;
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::time::Duration;
use support::feed::{self, Feed, wait_for_ack};
use support::receiver::{MockAction, MockHttpServer};
use support::tls::TestAuthority;
use support::{NOW_MS, TEST_TIMEOUT, clock};
use tokio::sync::oneshot;

struct ParquetFixture {
    pipeline: Pipeline,
    feed: Feed,
    next_sequence: u64,
}

impl ParquetFixture {
    async fn start(folder: &Path, sink: &str) -> Self {
        let text = format!("[sinks.lake]\ntype = 'parquet'\ninputs = ['audit']\n{sink}");
        let topology = feed::valid_topology(folder, &text);
        let (host, feed) = feed::test_host(folder, open_sinks(&topology, &clock()).unwrap());
        Self { pipeline: Pipeline::start(&topology, host).await.unwrap(), feed, next_sequence: 0 }
    }

    /// Sends lines as one batch, each with its own position. The returned receiver is notified when they are durable.
    async fn send(&mut self, lines: &[String]) -> oneshot::Receiver<()> {
        let first = self.next_sequence;
        self.next_sequence += lines.len() as u64;
        self.feed.send(SourceKind::Ndjson, first, lines).await
    }
}

fn line(n: u64, time_ms: u64) -> String {
    format!(r#"{{"time":{time_ms},"user":{{"name":"Ann"}},"n":{n}}}"#)
}

/// Returns all files below a folder.
fn list_files(folder: &Path) -> Vec<PathBuf> {
    let mut paths = Vec::new();
    for entry in std::fs::read_dir(folder).into_iter().flatten().flatten() {
        let path = entry.path();
        if path.is_dir() { paths.extend(list_files(&path)) } else { paths.push(path) }
    }
    paths.sort();
    paths
}

/// Returns the rows of a file with their columns by name.
fn read_rows(bytes: Vec<u8>) -> Vec<BTreeMap<String, Field>> {
    let reader = SerializedFileReader::new(Bytes::from(bytes)).unwrap();
    let rows = reader.get_row_iter(None).unwrap().map(Result::unwrap);
    rows.map(|row| row.get_column_iter().map(|(name, field)| (name.clone(), field.clone())).collect()).collect()
}

fn text(text: &str) -> Field {
    Field::Str(text.to_owned())
}

#[tokio::test]
async fn parquet_sink_acknowledges_events_after_writing_file() {
    let folder = tempfile::tempdir().unwrap();
    let mut fixture =
        ParquetFixture::start(folder.path(), "folder = 'lake'\nraw = true\nroll_events = 4\nroll_seconds = 15").await;
    let lake = folder.path().join("lake");
    let mut ack = fixture.send(&[line(1, NOW_MS), line(2, NOW_MS - 3_600_000), "no json".into()]).await;
    let counts = |fixture: &ParquetFixture| fixture.pipeline.monitor().status().components["lake"];
    while counts(&fixture).received < 3 {
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
    assert!(ack.try_recv().is_err() && list_files(&lake).is_empty(), "there are not enough for a file");
    let second = fixture.send(&[line(3, NOW_MS)]).await;
    wait_for_ack(ack).await.unwrap();
    wait_for_ack(second).await.unwrap();
    let paths = list_files(&lake);
    let folders: Vec<_> = paths.iter().map(|path| path.parent().unwrap().strip_prefix(&lake).unwrap()).collect();
    assert_eq!(
        folders,
        ["tenant=platform/day=2026-11-23/hour=20", "tenant=platform/day=2026-11-23/hour=21"].map(Path::new)
    );
    let all_rows: Vec<_> = paths.iter().flat_map(|path| read_rows(std::fs::read(path).unwrap())).collect();
    assert_eq!(all_rows.len(), 3);
    assert_eq!((&all_rows[0]["user_name"], &all_rows[0]["tenant_name"]), (&text("ann"), &text("platform")));
    assert_eq!(all_rows[0]["raw"], text(&line(2, NOW_MS - 3_600_000)));
    assert_ne!(all_rows[1]["uid"], all_rows[2]["uid"]);
    let letters = dead_letter::list(&dead_letters_folder(folder.path()), &FileCipher::plain()).unwrap().0;
    assert_eq!(letters.iter().map(|(_, letter)| letter.code.as_str()).collect::<Vec<_>>(), ["not_json"]);
    assert_eq!((counts(&fixture).sent, counts(&fixture).dead_lettered), (3, 1));
    fixture.pipeline.stop().await;
}

#[tokio::test]
async fn parquet_sink_acknowledges_filtered_events_without_writing_file() {
    let folder = tempfile::tempdir().unwrap();
    let settings = "folder = 'lake'\nroll_seconds = 1\nwants = { tenants = ['acme'] }";
    let mut fixture = ParquetFixture::start(folder.path(), settings).await;
    let ack = fixture.send(&[line(1, NOW_MS)]).await;
    wait_for_ack(ack).await.unwrap();
    assert_eq!(list_files(&folder.path().join("lake")), Vec::<PathBuf>::new());
    assert_eq!(fixture.pipeline.monitor().status().components["lake"].left_out, 1);
    fixture.pipeline.stop().await;
}

#[tokio::test]
async fn parquet_sink_writes_buffered_events_once_after_restart() {
    let folder = tempfile::tempdir().unwrap();
    let settings = |events: usize| {
        format!("folder = 'lake'\nroll_events = {events}\nroll_seconds = 3600\nbuffer = {{ max_bytes = 1048576 }}")
    };
    let mut fixture = ParquetFixture::start(folder.path(), &settings(1_000)).await;
    let lines: Vec<String> = (0..700).map(|n| line(n, NOW_MS)).collect();
    wait_for_ack(fixture.send(&lines).await).await.unwrap();
    fixture.pipeline.stop().await;
    assert!(list_files(&folder.path().join("lake")).is_empty(), "not enough for a file");
    let fixture = ParquetFixture::start(folder.path(), &settings(700)).await;
    let written = async {
        while fixture.pipeline.monitor().status().components["lake"].sent < 700 {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    };
    tokio::time::timeout(TEST_TIMEOUT, written).await.expect("the file is written");
    let paths = list_files(&folder.path().join("lake"));
    assert_eq!(paths.len(), 1, "{paths:?}");
    let all_rows = read_rows(std::fs::read(&paths[0]).unwrap());
    assert_eq!(all_rows.len(), 700);
    assert!(all_rows.iter().all(|row| row["raw"] == Field::Null), "raw lines are written only with `raw = true`");
    fixture.pipeline.stop().await;
    let fixture = ParquetFixture::start(folder.path(), &settings(1)).await;
    assert_eq!(fixture.pipeline.monitor().status().components["lake"].buffered_events, 0, "it was confirmed");
    fixture.pipeline.stop().await;
}

#[tokio::test]
async fn failed_parquet_upload_is_retried_with_same_object() {
    let authority = TestAuthority::new();
    let folder = tempfile::tempdir().unwrap();
    std::fs::write(authority.path("id"), "KEYID\n").unwrap();
    std::fs::write(authority.path("secret"), "wJalrXUtnFEMI\n").unwrap();
    let script = vec![
        MockAction::Respond(503, vec![]),
        MockAction::HangUp,
        MockAction::Respond(403, vec![]),
        MockAction::Respond(200, vec![]),
    ];
    let receiver = MockHttpServer::start(&authority, script).await;
    let settings = format!(
        "roll_events = 2\nroll_seconds = 15\n\
         bucket = {{ url = '{}', region = 'eu-central-1', key_id = '{}', \
         key_secret = '{}', tls = {{ ca = '{}' }} }}",
        receiver.url("/soc/events/eu"),
        authority.path("id").display(),
        authority.path("secret").display(),
        authority.path("ca.pem").display()
    );
    let mut fixture = ParquetFixture::start(folder.path(), &settings).await;
    let ack = fixture.send(&[line(1, NOW_MS), line(2, NOW_MS + 1)]).await;
    wait_for_ack(ack).await.unwrap();
    let requests = receiver.requests();
    assert_eq!(requests.len(), 4);
    for request in &requests {
        assert_eq!((&request.line, &request.body), (&requests[0].line, &requests[0].body), "the same each time");
        assert!(request.line.starts_with("PUT /soc/events/eu/tenant%3Dplatform/day%3D2026-11-23/hour%3D21/"));
        let authorization = &request.headers["authorization"];
        assert!(authorization.starts_with("AWS4-HMAC-SHA256 Credential=KEYID/"), "{authorization}");
        assert!(authorization.contains("/eu-central-1/s3/aws4_request"), "{authorization}");
    }
    assert_eq!(read_rows(requests[0].body.clone()).len(), 2);
    assert_eq!(fixture.pipeline.monitor().status().components["lake"].retries, 3);
    fixture.pipeline.stop().await;
}

#[tokio::test]
async fn checksum_header_is_dropped_when_bucket_rejects_it() {
    let authority = TestAuthority::new();
    let folder = tempfile::tempdir().unwrap();
    for secret in ["id", "secret"] {
        std::fs::write(authority.path(secret), "wJalrXUtnFEMI\n").unwrap();
    }
    let error_response = |status, message: &str| {
        MockAction::Respond(status, format!("<Error><Code>X</Code><Message>{message}</Message></Error>").into())
    };
    let script = vec![
        MockAction::Respond(200, vec![]),
        error_response(501, "Header 'x-amz-checksum-sha256' is not implemented"),
        MockAction::Respond(200, vec![]),
        MockAction::Respond(200, vec![]),
    ];
    let receiver = MockHttpServer::start(&authority, script).await;
    let settings = format!(
        "roll_events = 1\nroll_seconds = 15\nbucket = {{ url = '{}', key_id = '{}', key_secret = '{}', tls = {{ ca = '{}' }} }}",
        receiver.url("/soc"),
        authority.path("id").display(),
        authority.path("secret").display(),
        authority.path("ca.pem").display()
    );
    let mut fixture = ParquetFixture::start(folder.path(), &settings).await;
    for n in 0..3 {
        let ack = fixture.send(&[line(n, NOW_MS)]).await;
        wait_for_ack(ack).await.unwrap();
    }
    let requests = receiver.requests();
    let has_checksum: Vec<bool> =
        requests.iter().map(|request| request.headers.contains_key("x-amz-checksum-sha256")).collect();
    assert_eq!(has_checksum, [true, true, false, false]);
    let digest = keyring::mac::sha256(&requests[0].body);
    let expected = base64::Engine::encode(&base64::engine::general_purpose::STANDARD, digest);
    assert_eq!(requests[0].headers["x-amz-checksum-sha256"], expected);
    assert!(
        requests[0].headers["authorization"].contains("host;x-amz-checksum-sha256;x-amz-content-sha256;x-amz-date")
    );
    fixture.pipeline.stop().await;
}

#[test]
fn parquet_sink_config_errors_name_the_setting() {
    let bucket =
        |extra: &str| format!("bucket = {{ url = 'https://s3.example/soc', key_id = 'i', key_secret = 's' {extra} }}");
    for (settings, field) in [
        (String::new(), "folder"),
        (format!("folder = 'f'\n{}", bucket("")), "folder"),
        (bucket(", timeout_seconds = 0"), "bucket"),
        (bucket(", role = true"), "bucket"),
        (bucket("").replace(", key_secret = 's'", ""), "bucket"),
        (bucket(", session_token = 't'").replace("key_id = 'i', key_secret = 's'", "role = true"), "bucket"),
        (bucket("").replace("/soc", "/soc?a"), "bucket"),
        (bucket("").replace("https://s3", "http://s3"), "bucket"),
        ("folder = 'f'\nroll_events = 0".to_owned(), "roll_events"),
        ("folder = 'f'\nroll_seconds = 0".to_owned(), "roll_seconds"),
        ("folder = 'f'\nroll_bytes = 0".to_owned(), "roll_bytes"),
    ] {
        let config: SinkConfig = toml::from_str(&format!("type = 'parquet'\n{settings}")).unwrap();
        let setting_errors = config.validate();
        assert!(setting_errors.iter().any(|error| error.field == field), "{settings}: {setting_errors:?}");
    }
    let text = |inputs: &str, extra: &str| {
        format!("[sinks.lake]\ntype = 'parquet'\nfolder = 'lake'\ninputs = ['{inputs}']\n{extra}")
    };
    let findings = |text: &str| {
        let errors = Topology::read("t", text, ".".into()).1;
        errors.iter().map(ToString::to_string).collect::<Vec<_>>()
    };
    assert_eq!(findings(&text("audit", "roll_seconds = 15")), Vec::<String>::new());
    assert_eq!(findings(&text("audit", "buffer = { max_bytes = 1048576 }")), Vec::<String>::new());
    assert!(findings(&text("audit", ""))[0].contains("buffer"), "until a file is written its sources wait");
    assert!(findings(&text("alerts", "roll_seconds = 15"))[0].contains("events only"));
}

#[tokio::test]
async fn failing_parquet_sink_retries_with_reloaded_settings() {
    let folder = tempfile::tempdir().unwrap();
    let settings = |name: &str| format!("folder = '{name}'\nroll_events = 1\nroll_seconds = 15");
    let mut fixture = ParquetFixture::start(folder.path(), &settings("blocked")).await;
    std::fs::create_dir_all(folder.path().join("blocked")).unwrap();
    std::fs::write(folder.path().join("blocked/tenant=platform"), "no folder").unwrap();
    let ack = fixture.send(&[line(1, NOW_MS)]).await;
    while fixture.pipeline.monitor().status().components["lake"].received == 0 {
        tokio::task::yield_now().await;
    }
    let text = format!("[sinks.lake]\ntype = 'parquet'\ninputs = ['audit']\n{}", settings("lake"));
    let topology = feed::valid_topology(folder.path(), &text);
    fixture.pipeline.reload(&topology, open_sinks(&topology, &clock()).unwrap()).await.unwrap();
    wait_for_ack(ack).await.unwrap();
    assert_eq!(list_files(&folder.path().join("lake")).len(), 1);
}
