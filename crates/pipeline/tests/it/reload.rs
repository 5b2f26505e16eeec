//! Tests of a topology that changes while it runs.

use crate::support::{TEST_TIMEOUT, feed};
use async_trait::async_trait;
use events::SourceKind;
use pipeline::runtime::{Pipeline, Sinks};
use pipeline::sink::{Notification, Sink, SinkError};
use std::sync::Arc;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::mpsc;

/// A sink that reports each attempt.
struct ReportingSink {
    attempts: mpsc::UnboundedSender<String>,
    is_up: bool,
}

#[async_trait]
impl Sink for ReportingSink {
    fn name(&self) -> &str {
        "out"
    }
    fn accepts(&self, _: &Notification) -> bool {
        true
    }
    async fn deliver(&self, notifications: &[Notification]) -> (usize, Result<(), SinkError>) {
        for notification in notifications {
            let _ = self.attempts.send(notification.body.clone());
        }
        if self.is_up { (notifications.len(), Ok(())) } else { (0, Err(SinkError::Temporary("down".into()))) }
    }
}

fn reporting_sinks(is_up: bool) -> (Sinks, mpsc::UnboundedReceiver<String>) {
    let (attempts, received) = mpsc::unbounded_channel();
    (Sinks::from([("out".into(), Arc::new(ReportingSink { attempts, is_up }) as Arc<dyn Sink>)]), received)
}

async fn next_attempt(received: &mut mpsc::UnboundedReceiver<String>) -> String {
    tokio::time::timeout(TEST_TIMEOUT, received.recv()).await.expect("a delivery is attempted in time").unwrap()
}

fn listener_toml(name: &str, address: &str) -> String {
    format!("[sources.{name}]\ntype = 'syslog'\nmode = 'tcp'\naddress = '{address}'\n")
}

fn sink_toml(inputs: &str) -> String {
    format!("[sinks.out]\ntype = 'directory'\nfolder = 'out'\ninputs = [{inputs}]\n")
}

#[tokio::test]
async fn syslog_connection_survives_successful_and_failed_reloads() {
    let folder = tempfile::tempdir().unwrap();
    let read = |parts: &[&str]| feed::valid_topology(folder.path(), &parts.concat());
    let lines = listener_toml("lines", "127.0.0.1:0");
    let (sinks, mut received) = reporting_sinks(true);
    let (host, _feed) = feed::test_host(folder.path(), sinks.clone());
    let mut pipeline = Pipeline::start(&read(&[&lines, &sink_toml("'lines'")]), host).await.unwrap();
    let mut sender = TcpStream::connect(pipeline.addresses()["lines"][0]).await.unwrap();
    sender.write_all(b"first secret\n").await.unwrap();
    assert!(next_attempt(&mut received).await.contains("first secret"));

    let redact = "[transforms.hide]\ntype = 'redact'\ninputs = ['lines']\npatterns = ['secret']\n";
    let extended = read(&[&lines, &listener_toml("more", "127.0.0.1:0"), redact, &sink_toml("'hide', 'more'")]);
    pipeline.reload(&extended, sinks.clone()).await.unwrap();
    sender.write_all(b"second secret\n").await.unwrap();
    assert!(next_attempt(&mut received).await.contains("second [redacted]"));

    let occupied = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let addresses = pipeline.addresses().clone();
    let moved = listener_toml("lines", &occupied.local_addr().unwrap().to_string());
    let error = pipeline.reload(&read(&[&moved, &sink_toml("'lines'")]), sinks).await.unwrap_err();
    assert!(error.to_string().contains("cannot listen"), "{error}");
    sender.write_all(b"third secret\n").await.unwrap();
    assert!(next_attempt(&mut received).await.contains("third [redacted]"));
    assert_eq!(pipeline.addresses(), &addresses);
    assert_eq!(pipeline.monitor().status().components["lines"].received, 3);
    assert!(pipeline.stop().await && received.try_recv().is_err());
}

#[tokio::test]
async fn queued_events_reach_replacement_sink_once() {
    let on_disk = "buffer = { max_bytes = 1048576 }";
    for (buffer, new_buffer) in [("", ""), (on_disk, on_disk), ("", on_disk), (on_disk, "")] {
        let folder = tempfile::tempdir().unwrap();
        let topology = feed::valid_topology(folder.path(), &(sink_toml("'audit'") + buffer));
        let (down, mut attempts) = reporting_sinks(false);
        let (up, mut received) = reporting_sinks(true);
        let (host, feed) = feed::test_host(folder.path(), down);
        let mut pipeline = Pipeline::start(&topology, host).await.unwrap();
        let acknowledged = feed.send(SourceKind::Ndjson, 0, &[r#"{"a":"waits"}"#]).await;
        next_attempt(&mut attempts).await;
        pipeline.reload(&feed::valid_topology(folder.path(), &(sink_toml("'audit'") + new_buffer)), up).await.unwrap();
        assert!(pipeline.abandoned_events().unwrap().is_empty());
        assert!(next_attempt(&mut received).await.contains("waits"));
        feed::wait_for_ack(acknowledged).await.unwrap();
        assert!(pipeline.stop().await && received.try_recv().is_err());
    }
}

/// Sends an event with a token, and returns whether it was taken.
async fn is_token_accepted(address: std::net::SocketAddr, token: &str) -> bool {
    let head = "POST /v1/events HTTP/1.1\r\nHost: h\r\nContent-Type: application/x-ndjson\r\nContent-Length: 7";
    let request = format!("{head}\r\nAuthorization: Bearer {token}\r\n\r\n{{\"a\":1}}");
    let mut stream = TcpStream::connect(address).await.unwrap();
    let mut status = [0_u8; 10];
    stream.write_all(request.as_bytes()).await.unwrap();
    tokio::time::timeout(TEST_TIMEOUT, stream.read_exact(&mut status))
        .await
        .expect("the response arrives in time")
        .unwrap();
    &status == b"HTTP/1.1 2"
}

#[tokio::test]
async fn reload_applies_new_http_source_token_only_if_valid() {
    let folder = tempfile::tempdir().unwrap();
    let old = "the-old-token-of-the-test";
    let new = "the-new-token-of-the-test";
    let write = |token: &str| std::fs::write(folder.path().join("token"), token).unwrap();
    write(old);
    let source = "[sources.posted]\ntype = 'http'\naddress = '127.0.0.1:0'\ntoken = 'token'\n";
    let topology = feed::valid_topology(folder.path(), &format!("{source}{}", sink_toml("'posted'")));
    let (sinks, _received) = reporting_sinks(true);
    let (host, _feed) = feed::test_host(folder.path(), sinks.clone());
    let mut pipeline = Pipeline::start(&topology, host).await.unwrap();
    let address = pipeline.addresses()["posted"][0];
    pipeline.reload(&topology, sinks.clone()).await.unwrap();
    write("short");
    assert!(pipeline.reload(&topology, sinks.clone()).await.is_err());
    assert!(is_token_accepted(address, old).await);

    write(new);
    pipeline.reload(&topology, sinks).await.unwrap();
    let address = pipeline.addresses()["posted"][0];
    assert!(is_token_accepted(address, new).await && !is_token_accepted(address, old).await);
}

#[tokio::test]
async fn reconfigured_listener_loses_no_lines() {
    let folder = tempfile::tempdir().unwrap();
    let port = std::net::UdpSocket::bind("127.0.0.1:0").unwrap().local_addr().unwrap();
    let read = |extra: &str| {
        let udp = listener_toml("udp", &port.to_string()).replace("'tcp'", "'udp'");
        let tcp = listener_toml("tcp", "127.0.0.1:0");
        feed::valid_topology(folder.path(), &format!("{udp}{extra}\n{tcp}{extra}\n{}", sink_toml("'udp', 'tcp'")))
    };
    let (sinks, mut received) = reporting_sinks(true);
    let (host, _feed) = feed::test_host(folder.path(), sinks.clone());
    let mut pipeline = Pipeline::start(&read(""), host).await.unwrap();
    let mut connection = TcpStream::connect(pipeline.addresses()["tcp"][0]).await.unwrap();
    let datagrams = tokio::net::UdpSocket::bind("127.0.0.1:0").await.unwrap();
    let changed = read("buffer = { max_bytes = 1048576 }");
    let mut sent = 0;
    let send = async {
        // The end of the connection is announced, and a line that crosses the announcement still arrives.
        assert_eq!(connection.read(&mut [0]).await.unwrap(), 0);
        connection.write_all(b"line\n").await.unwrap();
        sent += 1;
        loop {
            datagrams.send_to(b"line", port).await.unwrap();
            sent += 1;
            tokio::time::sleep(std::time::Duration::from_millis(1)).await;
        }
    };
    tokio::select! {
        reloaded = pipeline.reload(&changed, sinks) => reloaded.unwrap(),
        () = send => {}
    }
    assert!(sent > 1);
    for _ in 0..sent {
        next_attempt(&mut received).await;
    }
    assert!(pipeline.stop().await && received.try_recv().is_err());
}

#[tokio::test]
async fn partly_assembled_phone_call_survives_reload_and_restart() {
    let record = |to: &str, channel: &str, callee: &str| {
        format!(
            r#""","03023122001","{to}","x","","{channel}","{callee}","Dial","PJSIP/{to}@voipco","2026-06-15 07:59:56","2026-06-15 08:00:00","2026-06-15 08:05:00",304,300,"ANSWERED","DOCUMENTATION""#
        )
    };
    let folder = tempfile::tempdir().unwrap();
    let exchange = "[transforms.pbx]\ntype = 'exchange'\ninputs = ['audit']\ntime_zone = 'UTC'\ntrunks = ['voipco']\n";
    let topology = feed::valid_topology(folder.path(), &format!("{exchange}{}", sink_toml("'pbx'")));
    let (sinks, mut received) = reporting_sinks(true);
    let (host, feed) = feed::test_host(folder.path(), sinks.clone());
    let mut pipeline = Pipeline::start(&topology, host).await.unwrap();
    feed.send(SourceKind::Syslog, 0, &[record("101", "PJSIP/voipco-00000001", "Local/005352342004@x-00000001;1")])
        .await;
    next_attempt(&mut received).await;
    pipeline.reload(&topology, sinks.clone()).await.unwrap();
    drop(feed);
    assert!(pipeline.stop().await);

    let (host, feed) = feed::test_host(folder.path(), sinks);
    let _pipeline = Pipeline::start(&topology, host).await.unwrap();
    assert_eq!(std::fs::read_dir(folder.path().join("calls")).unwrap().count(), 0, "a crash must not bring it back");
    let forwarded = record("005352342004", "Local/005352342004@x-00000001;2", "PJSIP/voipco-00000003");
    feed.send(SourceKind::Syslog, 1, &[forwarded]).await;
    let event: serde_json::Value = serde_json::from_str(&next_attempt(&mut received).await).unwrap();
    assert_eq!(event["user"]["name"], "101", "{event}");
}
