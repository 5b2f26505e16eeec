//! Tests for trusted proxies on a real listener. Each proxy and each untrusted client has its own loopback address.

use crate::server::Running;
use api::limit::HANDSHAKE_TIME_MAX;
use serde_json::json;
use std::net::SocketAddr;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpSocket, TcpStream};

const TCP_PROXY: &str = "127.0.0.21";
const FORWARDED_PROXY: &str = "127.0.0.22";
const X_PROXY: &str = "127.0.0.23";
const STRANGER: &str = "127.0.0.11";
const LINE: &[u8] = b"PROXY TCP4 192.0.2.1 127.0.0.1 56324 443\r\n";
const LOCAL: &[u8] = b"\r\n\r\n\0\r\nQUIT\n\x20\0\0\0";
const BOTH: &str = "forwarded: for=192.0.2.2\r\nx-forwarded-for: 192.0.2.3\r\n";
const RECORD: &str = "/v1/tenants/acme/tables/calls/records/k";

async fn start() -> Running {
    let section = json!({"proxy_protocol": [TCP_PROXY], "forwarded": [FORWARDED_PROXY], "x_forwarded_for": [X_PROXY]});
    Running::behind(serde_json::from_value(section).unwrap()).await
}

async fn connect(running: &Running, from: &str, preamble: &[u8]) -> TcpStream {
    let socket = TcpSocket::new_v4().unwrap();
    socket.bind(SocketAddr::new(from.parse().unwrap(), 0)).unwrap();
    let mut tcp = socket.connect(running.address).await.unwrap();
    tcp.write_all(preamble).await.unwrap();
    tcp
}

/// Returns the whole response to a request; `None` if the TLS handshake fails.
async fn get(running: &Running, from: &str, preamble: &[u8], path: &str, headers: &str) -> Option<String> {
    let mut tls = running.handshake(connect(running, from, preamble).await, &[]).await.ok()?;
    let request = format!("GET {path} HTTP/1.1\r\nhost: x\r\nconnection: close\r\n{headers}\r\n");
    tls.write_all(request.as_bytes()).await.unwrap();
    let mut response = String::new();
    tls.read_to_string(&mut response).await.unwrap();
    Some(response)
}

/// Returns the client address that a handler sees.
async fn seen(running: &Running, from: &str, preamble: &[u8], headers: &str) -> String {
    let response = get(running, from, preamble, RECORD, headers).await.unwrap();
    running.probe.caller.lock().unwrap().take().expect(&response).address.to_string()
}

#[tokio::test]
async fn each_proxy_is_believed_in_its_own_mechanism_only() {
    let running = start().await;
    assert_eq!(seen(&running, TCP_PROXY, LINE, BOTH).await, "192.0.2.1");
    assert_eq!(seen(&running, FORWARDED_PROXY, b"", BOTH).await, "192.0.2.2");
    assert_eq!(seen(&running, X_PROXY, b"", BOTH).await, "192.0.2.3");
    assert_eq!(seen(&running, STRANGER, b"", BOTH).await, STRANGER);
    for from in [FORWARDED_PROXY, X_PROXY, STRANGER] {
        assert_eq!(get(&running, from, LINE, "/healthz", BOTH).await, None, "{from}");
    }
    assert_eq!(get(&running, TCP_PROXY, &LINE.repeat(2), "/healthz", "").await, None, "a client's own line");
}

#[tokio::test]
async fn an_http_proxy_is_believed_through_a_tcp_proxy() {
    let running = start().await;
    let line = format!("PROXY TCP4 {X_PROXY} 127.0.0.1 56324 443\r\n");
    assert_eq!(seen(&running, TCP_PROXY, line.as_bytes(), BOTH).await, "192.0.2.3");
}

#[tokio::test]
async fn a_proxy_that_names_no_client_gets_the_open_routes_only() {
    let running = start().await;
    let unnamed: [(&str, &[u8], &str, &str); 6] = [
        (TCP_PROXY, LOCAL, BOTH, "make it send the PROXY protocol"),
        (TCP_PROXY, b"PROXY UNKNOWN\r\n", BOTH, "make it send the PROXY protocol"),
        (TCP_PROXY, b"", BOTH, "make it send the PROXY protocol"),
        (X_PROXY, b"", "forwarded: for=192.0.2.2\r\n", "make it send X-Forwarded-For"),
        (FORWARDED_PROXY, b"", "x-forwarded-for: 192.0.2.3\r\n", "make it send Forwarded"),
        (FORWARDED_PROXY, b"", "forwarded: for=192.0.2.2, for=_hidden\r\n", "hides the client's address"),
    ];
    for (from, preamble, headers, cause) in unnamed {
        let health = get(&running, from, preamble, "/healthz", headers).await.unwrap();
        assert!(health.starts_with("HTTP/1.1 200"), "{health}");
        for path in [RECORD, "/v1/me"] {
            let refused = get(&running, from, preamble, path, headers).await.unwrap();
            assert!(refused.starts_with("HTTP/1.1 400") && refused.contains(cause), "{refused}");
        }
    }
    assert!(running.probe.caller.lock().unwrap().is_none());
}

#[tokio::test]
async fn a_malformed_report_is_refused_on_every_route() {
    let running = start().await;
    for path in [RECORD, "/healthz"] {
        let refused = get(&running, X_PROXY, b"", path, "x-forwarded-for: 192.0.2.3, unix:\r\n").await.unwrap();
        assert!(refused.starts_with("HTTP/1.1 400") && refused.contains("X-Forwarded-For ('unix:')"), "{refused}");
        assert_eq!(get(&running, TCP_PROXY, b"PROXY TCP4 nonsense\r\n", path, "").await, None);
    }
}

#[tokio::test]
async fn an_unfinished_proxy_header_delays_nobody_and_is_ended() {
    let running = start().await;
    let mut slow = connect(&running, TCP_PROXY, &LINE[..10]).await;
    assert_eq!(seen(&running, TCP_PROXY, LINE, "").await, "192.0.2.1");
    tokio::time::pause();
    tokio::time::advance(HANDSHAKE_TIME_MAX).await;
    tokio::time::resume();
    assert_eq!(slow.read(&mut [0]).await.unwrap_or(0), 0);
}
