//! Tests of sources with real sockets.
#![allow(clippy::unwrap_used, reason = "a test that cannot go on has failed")]

use crate::support;
use encryption::FileCipher;

use bytes::Bytes;
use events::RejectReason;
use pipeline::source::syslog::{EVICT_IDLE_SECONDS, SyslogTcp, SyslogUdp};
use pipeline::source::{CONNECTIONS_MAX, Source, SourceBatch, SourceConfig, SourceContext, SourceCounters, channel};
use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;
use support::tls::TestAuthority;
use support::{clock, event_channel};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::sync::mpsc::Receiver;
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;

const ANY_PORT: &str = "127.0.0.1:0";
const IDLE_TIMEOUT: Duration = Duration::from_secs(EVICT_IDLE_SECONDS);

#[tokio::test]
async fn syslog_accepts_both_tcp_framings_and_udp() {
    let (out, mut events) = event_channel();
    let tcp = SyslogTcp::bind("tcp", "127.0.0.1:0".parse().unwrap(), None, IDLE_TIMEOUT, clock()).await.unwrap();
    let address = tcp.addresses()[0];
    let counters = tcp.counters();
    let mut tasks = tokio::task::JoinSet::new();
    tasks.spawn(Box::new(tcp).run(out.clone()));
    let mut peer = tokio::net::TcpStream::connect(address).await.unwrap();
    peer.write_all(b"<1>one\n7 <2>two!").await.unwrap();
    assert_eq!(events.next().await, Ok((0, Bytes::from_static(b"<1>one"))));
    assert_eq!(events.next().await, Ok((1, Bytes::from_static(b"<2>two!"))));
    let snapshot: std::collections::BTreeMap<_, _> = counters.snapshot().into();
    assert_eq!((snapshot["events"], snapshot["rejects"], snapshot["open"], snapshot["bytes"]), (2, 0, 1, 13));
    let udp = SyslogUdp::bind("udp", "127.0.0.1:0".parse().unwrap(), clock()).await.unwrap();
    let address = udp.addresses()[0];
    tasks.spawn(Box::new(udp).run(out));
    let sender = tokio::net::UdpSocket::bind("127.0.0.1:0").await.unwrap();
    sender.send_to(b"<3>three", address).await.unwrap();
    assert_eq!(events.next().await, Ok((0, Bytes::from_static(b"<3>three"))));
}

/// Connects with TLS and trusts the authority. Presents a client certificate if `has_certificate` is set.
async fn connect_tls(
    authority: &TestAuthority,
    address: SocketAddr,
    has_certificate: bool,
) -> std::io::Result<TlsStream<TcpStream>> {
    let config = Arc::new(authority.client_tls(has_certificate).load().unwrap());
    let tcp = TcpStream::connect(address).await?;
    TlsConnector::from(config).connect("localhost".try_into().unwrap(), tcp).await
}

fn counts(counters: &SourceCounters) -> BTreeMap<&'static str, u64> {
    counters.snapshot().into()
}

/// Waits until a condition holds that depends on another task.
async fn wait_until(mut condition: impl FnMut() -> bool) {
    let waiting = async {
        while !condition() {
            tokio::time::sleep(Duration::from_millis(2)).await;
        }
    };
    tokio::time::timeout(Duration::from_secs(30), waiting).await.expect("the condition holds in time");
}

#[tokio::test]
async fn syslog_tls_accepts_only_trusted_clients() {
    let authority = TestAuthority::new();
    let other = TestAuthority::new();
    let (out, mut events) = event_channel();
    let files = authority.server_tls(true);
    let source = SyslogTcp::bind("tls", ANY_PORT.parse().unwrap(), Some(&files), IDLE_TIMEOUT, clock()).await.unwrap();
    let address = source.addresses()[0];
    let counters = source.counters();
    let mut tasks = tokio::task::JoinSet::new();
    tasks.spawn(Box::new(source).run(out));
    let mut peer = connect_tls(&authority, address, true).await.unwrap();
    peer.write_all(b"6 <1>one").await.unwrap();
    peer.flush().await.unwrap();
    assert_eq!(events.next().await, Ok((0, Bytes::from_static(b"<1>one"))));
    // A client without a certificate, a client of another authority, and a client without TLS.
    let mut anonymous = connect_tls(&authority, address, false).await.unwrap();
    let _ = anonymous.write_all(b"6 <1>two").await;
    assert!(connect_tls(&other, address, true).await.is_err());
    TcpStream::connect(address).await.unwrap().write_all(b"6 <1>three\n").await.unwrap();
    wait_until(|| counts(&counters)["handshakes_failed"] == 3).await;
    assert_eq!((counts(&counters)["events"], counts(&counters)["open"]), (1, 1));
}

#[tokio::test]
async fn stalled_tls_handshake_does_not_block_other_clients() {
    let authority = TestAuthority::new();
    let (out, mut events) = event_channel();
    let files = authority.server_tls(false);
    let source = SyslogTcp::bind("tls", ANY_PORT.parse().unwrap(), Some(&files), IDLE_TIMEOUT, clock()).await.unwrap();
    let address = source.addresses()[0];
    let mut tasks = tokio::task::JoinSet::new();
    tasks.spawn(Box::new(source).run(out));
    let _silent = TcpStream::connect(address).await.unwrap();
    let mut peer = connect_tls(&authority, address, false).await.unwrap();
    peer.write_all(b"<1>one\n").await.unwrap();
    assert_eq!(events.next().await, Ok((0, Bytes::from_static(b"<1>one"))));
}

#[tokio::test]
async fn listener_reloads_certificate_only_when_valid() {
    let authority = TestAuthority::new();
    let (out, _events) = event_channel();
    let files = authority.server_tls(false);
    let source = SyslogTcp::bind("tls", ANY_PORT.parse().unwrap(), Some(&files), IDLE_TIMEOUT, clock()).await.unwrap();
    let source = source.reload_interval(Duration::ZERO);
    let address = source.addresses()[0];
    let mut tasks = tokio::task::JoinSet::new();
    tasks.spawn(Box::new(source).run(out));
    let served_certificate = async || {
        let peer = connect_tls(&authority, address, false).await.unwrap();
        peer.get_ref().1.peer_certificates().unwrap()[0].clone()
    };
    let first = served_certificate().await;
    assert_eq!(served_certificate().await, first);
    // Writes new files and renames them, as tools that renew certificates do.
    let replace = |old: &str, new: &str| std::fs::rename(authority.path(old), authority.path(new)).unwrap();
    authority.issue("next");
    replace("next.key", "server.key");
    assert_eq!(served_certificate().await, first, "a key without its certificate is not used");
    replace("next.pem", "server.pem");
    let second = served_certificate().await;
    assert_ne!(second, first);
    std::fs::write(authority.path("server.pem"), "rubbish").unwrap();
    assert_eq!(served_certificate().await, second);
}

#[tokio::test]
async fn syslog_idle_timeout_closes_connection_and_flushes_partial_line() {
    let (out, mut events) = event_channel();
    let idle_timeout = Duration::from_millis(50);
    let source = SyslogTcp::bind("tcp", ANY_PORT.parse().unwrap(), None, idle_timeout, clock()).await.unwrap();
    let address = source.addresses()[0];
    let counters = source.counters();
    let mut tasks = tokio::task::JoinSet::new();
    tasks.spawn(Box::new(source).run(out));
    let mut peer = TcpStream::connect(address).await.unwrap();
    peer.write_all(b"<1>no end").await.unwrap();
    assert_eq!(events.next().await, Ok((0, Bytes::from_static(b"<1>no end"))));
    assert_eq!(peer.read(&mut [0; 8]).await.unwrap(), 0);
    wait_until(|| counts(&counters)["open"] == 0).await;
    assert_eq!(counts(&counters)["broken"], 1);
}

/// A clock that the test sets.
struct SettableClock(AtomicU64);

impl model::time::Clock for SettableClock {
    fn wall_ms(&self) -> u64 {
        support::NOW_MS
    }
    fn monotonic(&self) -> Duration {
        Duration::from_secs(self.0.load(Ordering::Relaxed))
    }
}

#[tokio::test(start_paused = true)]
async fn idle_connection_is_evicted_only_when_listener_is_full() {
    let (out, mut events) = event_channel();
    let clock = Arc::new(SettableClock(AtomicU64::new(1)));
    let source = SyslogTcp::bind("tcp", ANY_PORT.parse().unwrap(), None, Duration::MAX, clock.clone()).await.unwrap();
    let source = source.connections_max(2).peer_connections_max(9);
    let address = source.addresses()[0];
    let counters = source.counters();
    let mut tasks = tokio::task::JoinSet::new();
    tasks.spawn(Box::new(source).run(out));
    let mut first = TcpStream::connect(address).await.unwrap();
    wait_until(|| counts(&counters)["open"] == 1).await;
    let mut second = TcpStream::connect(address).await.unwrap();
    wait_until(|| counts(&counters)["open"] == 2).await;
    // After an hour without data, the connections still work.
    clock.0.store(3600, Ordering::Relaxed);
    first.write_all(b"<1>first\n").await.unwrap();
    assert_eq!(events.next().await, Ok((0, Bytes::from_static(b"<1>first"))));
    let mut third = TcpStream::connect(address).await.unwrap();
    third.write_all(b"<1>third\n").await.unwrap();
    assert_eq!(events.next().await, Ok((1, Bytes::from_static(b"<1>third"))));
    assert_eq!(second.read(&mut [0; 8]).await.unwrap_or(0), 0, "the one that was silent for longest");
    first.write_all(b"<1>still\n").await.unwrap();
    assert_eq!(events.next().await, Ok((2, Bytes::from_static(b"<1>still"))));
}

#[tokio::test]
async fn syslog_repeat_message_expands_to_separate_events() {
    let folder = tempfile::tempdir().unwrap();
    for mode in ["udp", "tcp"] {
        let source =
            open_source(&format!("type = 'syslog'\nmode = '{mode}'\naddress = '{ANY_PORT}'"), folder.path()).await;
        let address = source.addresses()[0];
        let (out, mut batches) = channel();
        let _task = tokio::spawn(source.run(out));
        let line = b"<38>Jun 15 02:04:59 sshd[1]: message repeated 3 times: [ Failed password for root from ::1 port 4 ssh2]\n";
        if mode == "udp" {
            tokio::net::UdpSocket::bind(ANY_PORT).await.unwrap().send_to(line, address).await.unwrap();
        } else {
            TcpStream::connect(address).await.unwrap().write_all(line).await.unwrap();
        }
        let batch = next_batch(&mut batches).await;
        let positions: BTreeSet<_> = batch.events.iter().map(|raw| raw.position.clone().unwrap()).collect();
        assert_eq!(positions.len(), 3, "{mode}");
        assert!(positions.iter().all(|position| position.stream.ends_with("/127.0.0.1")), "{positions:?}");
    }
}

#[tokio::test]
async fn excess_connections_wait_for_free_slot() {
    let (out, mut events) = event_channel();
    let source = SyslogTcp::bind("tcp", ANY_PORT.parse().unwrap(), None, IDLE_TIMEOUT, clock()).await.unwrap();
    // All connections come from the same peer.
    let source = source.peer_connections_max(CONNECTIONS_MAX + 1);
    let address = source.addresses()[0];
    let counters = source.counters();
    let mut tasks = tokio::task::JoinSet::new();
    tasks.spawn(Box::new(source).run(out));
    let mut peers = Vec::new();
    for _ in 0..CONNECTIONS_MAX {
        peers.push(TcpStream::connect(address).await.unwrap());
    }
    wait_until(|| counts(&counters)["open"] == CONNECTIONS_MAX as u64).await;
    let mut late = TcpStream::connect(address).await.unwrap();
    late.write_all(b"<1>late\n").await.unwrap();
    peers[7].write_all(b"<1>early\n").await.unwrap();
    assert_eq!(events.next().await, Ok((0, Bytes::from_static(b"<1>early"))));
    assert_eq!(counts(&counters)["connections"], CONNECTIONS_MAX as u64);
    peers.pop();
    assert_eq!(events.next().await, Ok((1, Bytes::from_static(b"<1>late"))));
}

#[tokio::test]
async fn full_channel_blocks_tcp_peer_without_loss() {
    let (out, mut events) = event_channel();
    let source = SyslogTcp::bind("tcp", ANY_PORT.parse().unwrap(), None, IDLE_TIMEOUT, clock()).await.unwrap();
    let address = source.addresses()[0];
    let counters = source.counters();
    let mut tasks = tokio::task::JoinSet::new();
    tasks.spawn(Box::new(source).run(out));
    const LINES: u64 = 60_000;
    tasks.spawn(async move {
        let mut peer = TcpStream::connect(address).await.unwrap();
        for number in 0..LINES {
            peer.write_all(format!("<1>{number}\n").as_bytes()).await?;
        }
        peer.shutdown().await
    });
    wait_until(|| counts(&counters)["waits"] > 0).await;
    assert!(counts(&counters)["events"] < LINES);
    for number in 0..LINES {
        assert_eq!(events.next().await, Ok((number, Bytes::from(format!("<1>{number}")))));
    }
}

/// A clock that advances by one second with each reading.
struct TickingClock(AtomicU64);

impl model::time::Clock for TickingClock {
    fn wall_ms(&self) -> u64 {
        support::NOW_MS
    }
    fn monotonic(&self) -> Duration {
        Duration::from_secs(self.0.fetch_add(1, Ordering::Relaxed))
    }
}

#[tokio::test]
async fn kernel_dropped_datagrams_are_counted() {
    let (out, mut events) = event_channel();
    let clock = Arc::new(TickingClock(AtomicU64::new(0)));
    let source = SyslogUdp::bind("udp", ANY_PORT.parse().unwrap(), clock).await.unwrap();
    let address = source.addresses()[0];
    let counters = source.counters();
    let sender = tokio::net::UdpSocket::bind(ANY_PORT).await.unwrap();
    // The source does not read yet, so the socket's buffer overflows.
    const SENT: u64 = 20_000;
    let line = [b'x'; 1000];
    for _ in 0..SENT {
        sender.send_to(&line, address).await.unwrap();
    }
    let mut tasks = tokio::task::JoinSet::new();
    tasks.spawn(Box::new(source).run(out));
    tasks.spawn(async move {
        while events.next().await != Err("ended") {}
        Ok(())
    });
    wait_until(|| counts(&counters)["events"] + counts(&counters)["lost"] >= SENT).await;
    assert!(counts(&counters)["lost"] > 0, "{:?}", counts(&counters));
    assert_eq!(counts(&counters)["events"] + counts(&counters)["lost"], SENT);
}

fn source_context(folder: &Path) -> SourceContext {
    SourceContext {
        clock: clock(),
        folder: folder.to_owned(),
        cipher: FileCipher::plain(),
        counters: Arc::default(),
        shutdown: Default::default(),
    }
}

async fn open_source(config: &str, folder: &Path) -> Box<dyn Source> {
    let config: SourceConfig = toml::from_str(config).unwrap();
    assert_eq!(config.validate(), []);
    config.open("source", &source_context(folder)).await.unwrap()
}

/// Returns the next batch without acknowledging it.
async fn next_batch(batches: &mut Receiver<SourceBatch>) -> SourceBatch {
    tokio::time::timeout(Duration::from_secs(30), batches.recv()).await.expect("no batch came").expect("source ended")
}

fn positioned_texts(batch: &SourceBatch) -> Vec<(u64, String)> {
    let to_pair = |raw: &events::RawEvent| {
        let position = raw.position.as_ref().unwrap().sequence;
        (position, String::from_utf8(raw.bytes.to_vec()).unwrap())
    };
    batch.events.iter().map(to_pair).collect()
}

#[tokio::test]
async fn file_source_resumes_from_last_durable_position() {
    let folder = tempfile::tempdir().unwrap();
    let log = folder.path().join("a.log");
    let checkpoint = folder.path().join("source.checkpoint.json");
    let config = format!(
        "type = 'file'\npaths = ['{}/*.log']\nformat = 'syslog'\npoll_milliseconds = 2",
        folder.path().display()
    );
    let append = |text: &str| {
        let mut file = std::fs::File::options().append(true).create(true).open(&log).unwrap();
        std::io::Write::write_all(&mut file, text.as_bytes()).unwrap();
    };
    append("one\ntwo\n");
    let mut streams = BTreeSet::new();
    {
        let (out, mut batches) = channel();
        let source = open_source(&config, folder.path()).await;
        let counters = source.counters();
        let task = tokio::spawn(source.run(out));
        let first = next_batch(&mut batches).await;
        assert_eq!(positioned_texts(&first), [(0, "one".into()), (4, "two".into())]);
        streams.insert(first.events[0].position.clone().unwrap().stream);
        // The batch is not acknowledged, so it comes again with the same positions.
        drop(first.done);
        append("three\n");
        let again = next_batch(&mut batches).await;
        assert_eq!(positioned_texts(&again)[..2], [(0, "one".into()), (4, "two".into())]);
        let mut received_count = positioned_texts(&again).len();
        again.done.unwrap().send(()).unwrap();
        while received_count < 3 {
            let more = next_batch(&mut batches).await;
            received_count += positioned_texts(&more).len();
            more.done.unwrap().send(()).unwrap();
        }
        assert!(counts(&counters)["repeats"] >= 1);
        // The checkpoint is stored soon, not only at the end of the source.
        wait_until(|| std::fs::read_to_string(&checkpoint).is_ok_and(|text| text.contains("\"offset\": 14"))).await;
        append("four\n");
        let unacknowledged = next_batch(&mut batches).await;
        assert_eq!(positioned_texts(&unacknowledged), [(14, "four".into())]);
        task.abort();
    }
    std::fs::rename(&log, folder.path().join("a.log.1")).unwrap();
    append("five\n");
    let (out, mut batches) = channel();
    let _task = tokio::spawn(open_source(&config, folder.path()).await.run(out));
    let mut received = BTreeMap::new();
    while received.len() < 2 {
        let batch = next_batch(&mut batches).await;
        for ((position, text), raw) in positioned_texts(&batch).into_iter().zip(&batch.events) {
            received.insert(text.clone(), position);
            assert_eq!(streams.contains(&raw.position.as_ref().unwrap().stream), text == "four", "{text}");
        }
        batch.done.unwrap().send(()).unwrap();
    }
    assert_eq!(received, BTreeMap::from([("four".into(), 14), ("five".into(), 0)]));
}

#[tokio::test]
async fn file_source_gives_each_event_unique_position() {
    let folder = tempfile::tempdir().unwrap();
    let log = folder.path().join("trail.json");
    let text = "\u{feff}{\"Records\":[{\"n\":1},{\"n\":1},{\"n\":2}]}\r\n[\r\n  {\r\n    \"n\": 3\r\n  }\r\n]\r\n";
    std::fs::write(&log, text.encode_utf16().flat_map(u16::to_le_bytes).collect::<Vec<u8>>()).unwrap();
    let config = format!("type = 'file'\npaths = ['{}']\nformat = 'ndjson'\npoll_milliseconds = 2", log.display());
    let (out, mut batches) = channel();
    let _task = tokio::spawn(open_source(&config, folder.path()).await.run(out));
    let batch = next_batch(&mut batches).await;
    let numbers: Vec<serde_json::Value> = batch
        .events
        .iter()
        .map(|raw| serde_json::from_slice::<serde_json::Value>(&raw.bytes).unwrap()["n"].clone())
        .collect();
    assert_eq!(numbers, [1, 1, 2, 3]);
    let positions: Vec<u64> = positioned_texts(&batch).into_iter().map(|(position, _)| position).collect();
    assert!(positions.is_sorted_by(|previous, next| previous < next), "{positions:?}");
}

#[tokio::test]
async fn file_source_rereads_lost_batch_despite_later_acknowledgement() {
    let folder = tempfile::tempdir().unwrap();
    let log = folder.path().join("a.log");
    let checkpoint = folder.path().join("source.checkpoint.json");
    std::fs::write(&log, "one\n").unwrap();
    let config = format!("type = 'file'\npaths = ['{}']\nformat = 'ndjson'\npoll_milliseconds = 2", log.display());
    let (out, mut batches) = channel();
    let _task = tokio::spawn(open_source(&config, folder.path()).await.run(out));
    let first = next_batch(&mut batches).await;
    // Appends to the file instead of rewriting it, because the source may read it at any time.
    let mut file = std::fs::File::options().append(true).open(&log).unwrap();
    std::io::Write::write_all(&mut file, b"two\n").unwrap();
    let second = next_batch(&mut batches).await;
    assert_eq!(
        (positioned_texts(&first), positioned_texts(&second)),
        (vec![(0, "one".into())], vec![(4, "two".into())])
    );
    // The acknowledgements arrive in the wrong order, which must not cause a gap.
    let _ = second.done.unwrap().send(());
    drop(first.done);
    let mut received = Vec::new();
    while received.len() < 2 {
        let again = next_batch(&mut batches).await;
        received.extend(positioned_texts(&again));
        again.done.unwrap().send(()).unwrap();
    }
    assert_eq!(received, [(0, "one".into()), (4, "two".into())]);
    wait_until(|| std::fs::read_to_string(&checkpoint).is_ok_and(|text| text.contains("\"offset\": 8"))).await;
}

#[tokio::test]
async fn badge_csv_rows_become_events_or_dead_letters() {
    let folder = tempfile::tempdir().unwrap();
    let table = "When;Who;Door;Result\n24.11.2026 09:15;\"Ann\nLee\";D1;granted\nsoon;bob;D1;granted\n\
                 24.11.2026 09:16;bob;D2;denied\n";
    std::fs::write(folder.path().join("day.csv"), table).unwrap();
    let config = format!(
        "type = 'badge_csv'\npaths = ['{}/*.csv']\ndelimiter = ';'\ntime_zone = 'Europe/Berlin'\n\
         time_format = '%d.%m.%Y %H:%M'\n\
         columns = {{ time = 'when', person = 'who', door = 'door', outcome = 'result' }}",
        folder.path().display()
    );
    let (out, mut batches) = channel();
    let _task = tokio::spawn(open_source(&config, folder.path()).await.run(out));
    let batch = next_batch(&mut batches).await;
    let events: Vec<_> = batch.events.iter().map(|raw| events::normalise::normalise(raw).unwrap()).collect();
    assert_eq!(events.iter().map(|event| event.text("user.name").unwrap()).collect::<Vec<_>>(), ["Ann\nLee", "bob"]);
    assert_eq!((events[0].time_ms, events[1].text("status")), (1_795_508_100_000, Some("Failure")));
    let reason = RejectReason::BadRow { line: 4, column: "when".into() };
    assert_eq!(batch.rejects.iter().map(|reject| &reject.reason).collect::<Vec<_>>(), [&reason]);
    assert_eq!(&batch.rejects[0].sample[..], b"soon;bob;D1;granted");
}

#[test]
fn source_config_errors_name_the_setting() {
    let check = |config: &str, field: &str| {
        let config: SourceConfig = toml::from_str(config).unwrap();
        let errors = config.validate();
        assert!(errors.iter().any(|error| error.field == field), "{config:?}: {errors:?}");
    };
    check("type = 'syslog'\nmode = 'tls'\naddress = '127.0.0.1:0'", "tls");
    check("type = 'syslog'\nmode = 'udp'\naddress = '127.0.0.1:0'\ntls = { certificate = 'c', key = 'k' }", "tls");
    check("type = 'otlp'", "grpc");
    check("type = 'file'\npaths = []\nformat = 'ndjson'", "paths");
    check("type = 'file'\npaths = ['/a/[']\nformat = 'ndjson'", "paths");
    check("type = 'badge_csv'\npaths = ['a']\ncolumns = { time = 't' }", "columns");
    check("type = 'badge_csv'\npaths = ['a']\ncolumns = { time = 't', badge = 'b' }\ntime_zone = 'Mars'", "time_zone");
    check(
        "type = 'badge_csv'\npaths = ['a']\ncolumns = { time = 't', badge = 'b' }\ntime_format = '%!'",
        "time_format",
    );
    let unknown = toml::from_str::<SourceConfig>("type = 'file'\npaths = ['a']\nformat = 'csv'").unwrap_err();
    assert!(unknown.to_string().contains("ndjson"));
}
