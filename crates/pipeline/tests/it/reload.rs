//! Tests of a topology that changes while it runs.

use crate::support::{SOON, feed};
use async_trait::async_trait;
use events::SourceKind;
use pipeline::runtime::{Pipeline, Sinks};
use pipeline::sink::{Notification, Refused, Sink};
use std::sync::Arc;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::mpsc;

/// A sink that reports each attempt.
struct Reporting {
    attempts: mpsc::UnboundedSender<String>,
    is_up: bool,
}

#[async_trait]
impl Sink for Reporting {
    fn name(&self) -> &str {
        "out"
    }
    fn wants(&self, _: &Notification) -> bool {
        true
    }
    async fn deliver(&self, notices: &[Notification]) -> (usize, Result<(), Refused>) {
        for notice in notices {
            let _ = self.attempts.send(notice.body.clone());
        }
        if self.is_up { (notices.len(), Ok(())) } else { (0, Err(Refused::Later("down".into()))) }
    }
}

fn sink(is_up: bool) -> (Sinks, mpsc::UnboundedReceiver<String>) {
    let (attempts, seen) = mpsc::unbounded_channel();
    (Sinks::from([("out".into(), Arc::new(Reporting { attempts, is_up }) as Arc<dyn Sink>)]), seen)
}

async fn next(seen: &mut mpsc::UnboundedReceiver<String>) -> String {
    tokio::time::timeout(SOON, seen.recv()).await.expect("a delivery is attempted in time").unwrap()
}

fn listener(name: &str, address: &str) -> String {
    format!("[sources.{name}]\ntype = 'syslog'\nmode = 'tcp'\naddress = '{address}'\n")
}

fn out(inputs: &str) -> String {
    format!("[sinks.out]\ntype = 'directory'\nfolder = 'out'\ninputs = [{inputs}]\n")
}

#[tokio::test]
async fn a_connection_outlives_new_transforms_new_sources_and_a_port_that_is_taken() {
    let folder = tempfile::tempdir().unwrap();
    let read = |parts: &[&str]| feed::topology(folder.path(), &parts.concat());
    let lines = listener("lines", "127.0.0.1:0");
    let (sinks, mut seen) = sink(true);
    let (host, _feed) = feed::host(folder.path(), sinks.clone());
    let mut pipeline = Pipeline::start(&read(&[&lines, &out("'lines'")]), host).await.unwrap();
    let mut sender = TcpStream::connect(pipeline.addresses()["lines"][0]).await.unwrap();
    sender.write_all(b"first secret\n").await.unwrap();
    assert!(next(&mut seen).await.contains("first secret"));

    let hide = "[transforms.hide]\ntype = 'redact'\ninputs = ['lines']\npatterns = ['secret']\n";
    let more = read(&[&lines, &listener("more", "127.0.0.1:0"), hide, &out("'hide', 'more'")]);
    pipeline.reload(&more, sinks.clone()).await.unwrap();
    sender.write_all(b"second secret\n").await.unwrap();
    assert!(next(&mut seen).await.contains("second [redacted]"));

    let taken = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let addresses = pipeline.addresses().clone();
    let moved = listener("lines", &taken.local_addr().unwrap().to_string());
    let refused = pipeline.reload(&read(&[&moved, &out("'lines'")]), sinks).await.unwrap_err();
    assert!(refused.to_string().contains("cannot listen"), "{refused}");
    sender.write_all(b"third secret\n").await.unwrap();
    assert!(next(&mut seen).await.contains("third [redacted]"));
    assert_eq!(pipeline.addresses(), &addresses);
    assert_eq!(pipeline.monitor().status().components["lines"].received, 3);
    assert!(pipeline.stop().await && seen.try_recv().is_err());
}

#[tokio::test]
async fn events_that_wait_for_a_sink_reach_its_successor_once() {
    let on_disk = "buffer = { max_bytes = 1048576 }";
    for (buffer, then) in [("", ""), (on_disk, on_disk), ("", on_disk), (on_disk, "")] {
        let folder = tempfile::tempdir().unwrap();
        let topology = feed::topology(folder.path(), &(out("'audit'") + buffer));
        let (down, mut tried) = sink(false);
        let (up, mut seen) = sink(true);
        let (host, feed) = feed::host(folder.path(), down);
        let mut pipeline = Pipeline::start(&topology, host).await.unwrap();
        let acknowledged = feed.give(SourceKind::Ndjson, 0, &[r#"{"a":"waits"}"#]).await;
        next(&mut tried).await;
        pipeline.reload(&feed::topology(folder.path(), &(out("'audit'") + then)), up).await.unwrap();
        assert!(pipeline.abandoned_events().unwrap().is_empty());
        assert!(next(&mut seen).await.contains("waits"));
        feed::soon(acknowledged).await.unwrap();
        assert!(pipeline.stop().await && seen.try_recv().is_err());
    }
}

/// Sends an event with a token, and returns whether it was taken.
async fn is_let_in(address: std::net::SocketAddr, token: &str) -> bool {
    let head = "POST /v1/events HTTP/1.1\r\nHost: h\r\nContent-Type: application/x-ndjson\r\nContent-Length: 7";
    let request = format!("{head}\r\nAuthorization: Bearer {token}\r\n\r\n{{\"a\":1}}");
    let mut stream = TcpStream::connect(address).await.unwrap();
    let mut status = [0_u8; 10];
    stream.write_all(request.as_bytes()).await.unwrap();
    tokio::time::timeout(SOON, stream.read_exact(&mut status)).await.expect("the response arrives in time").unwrap();
    &status == b"HTTP/1.1 2"
}

#[tokio::test]
async fn a_reload_takes_a_new_token_and_keeps_the_old_one_in_place_of_a_bad_one() {
    let folder = tempfile::tempdir().unwrap();
    let old = "the-old-token-of-the-test";
    let new = "the-new-token-of-the-test";
    let write = |token: &str| std::fs::write(folder.path().join("token"), token).unwrap();
    write(old);
    let source = "[sources.posted]\ntype = 'http'\naddress = '127.0.0.1:0'\ntoken = 'token'\n";
    let topology = feed::topology(folder.path(), &format!("{source}{}", out("'posted'")));
    let (sinks, _seen) = sink(true);
    let (host, _feed) = feed::host(folder.path(), sinks.clone());
    let mut pipeline = Pipeline::start(&topology, host).await.unwrap();
    let address = pipeline.addresses()["posted"][0];
    pipeline.reload(&topology, sinks.clone()).await.unwrap();
    write("short");
    assert!(pipeline.reload(&topology, sinks.clone()).await.is_err());
    assert!(is_let_in(address, old).await);

    write(new);
    pipeline.reload(&topology, sinks).await.unwrap();
    let address = pipeline.addresses()["posted"][0];
    assert!(is_let_in(address, new).await && !is_let_in(address, old).await);
}

#[tokio::test]
async fn a_changed_listener_loses_no_line() {
    let folder = tempfile::tempdir().unwrap();
    let port = std::net::UdpSocket::bind("127.0.0.1:0").unwrap().local_addr().unwrap();
    let read = |extra: &str| {
        let udp = listener("udp", &port.to_string()).replace("'tcp'", "'udp'");
        let tcp = listener("tcp", "127.0.0.1:0");
        feed::topology(folder.path(), &format!("{udp}{extra}\n{tcp}{extra}\n{}", out("'udp', 'tcp'")))
    };
    let (sinks, mut seen) = sink(true);
    let (host, _feed) = feed::host(folder.path(), sinks.clone());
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
        next(&mut seen).await;
    }
    assert!(pipeline.stop().await && seen.try_recv().is_err());
}

#[tokio::test]
async fn a_call_keeps_its_extension_across_a_reload_and_a_restart() {
    let record = |to: &str, channel: &str, callee: &str| {
        format!(
            r#""","03023122001","{to}","x","","{channel}","{callee}","Dial","PJSIP/{to}@voipco","2026-06-15 07:59:56","2026-06-15 08:00:00","2026-06-15 08:05:00",304,300,"ANSWERED","DOCUMENTATION""#
        )
    };
    let folder = tempfile::tempdir().unwrap();
    let exchange = "[transforms.pbx]\ntype = 'exchange'\ninputs = ['audit']\ntime_zone = 'UTC'\ntrunks = ['voipco']\n";
    let topology = feed::topology(folder.path(), &format!("{exchange}{}", out("'pbx'")));
    let (sinks, mut seen) = sink(true);
    let (host, feed) = feed::host(folder.path(), sinks.clone());
    let mut pipeline = Pipeline::start(&topology, host).await.unwrap();
    feed.give(SourceKind::Syslog, 0, &[record("101", "PJSIP/voipco-00000001", "Local/005352342004@x-00000001;1")])
        .await;
    next(&mut seen).await;
    pipeline.reload(&topology, sinks.clone()).await.unwrap();
    drop(feed);
    assert!(pipeline.stop().await);

    let (host, feed) = feed::host(folder.path(), sinks);
    let _pipeline = Pipeline::start(&topology, host).await.unwrap();
    assert_eq!(std::fs::read_dir(folder.path().join("calls")).unwrap().count(), 0, "a crash must not bring it back");
    let forwarded = record("005352342004", "Local/005352342004@x-00000001;2", "PJSIP/voipco-00000003");
    feed.give(SourceKind::Syslog, 1, &[forwarded]).await;
    let event: serde_json::Value = serde_json::from_str(&next(&mut seen).await).unwrap();
    assert_eq!(event["user"]["name"], "101", "{event}");
}
