//! Tests for trusted proxies on a real listener. Each proxy and each untrusted client has its own loopback address.

use crate::server::TestServer;
use api::limit::HANDSHAKE_TIME_MAX;
use serde_json::json;
use std::net::SocketAddr;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpSocket, TcpStream};

const TCP_PROXY: &str = "127.0.0.21";
const FORWARDED_PROXY: &str = "127.0.0.22";
const X_FORWARDED_PROXY: &str = "127.0.0.23";
const UNTRUSTED_CLIENT: &str = "127.0.0.11";
const PROXY_V1_LINE: &[u8] = b"PROXY TCP4 192.0.2.1 127.0.0.1 56324 443\r\n";
const PROXY_V2_LOCAL: &[u8] = b"\r\n\r\n\0\r\nQUIT\n\x20\0\0\0";
const BOTH_HEADERS: &str = "forwarded: for=192.0.2.2\r\nx-forwarded-for: 192.0.2.3\r\n";
const RECORD_PATH: &str = "/v1/tenants/acme/tables/calls/records/k";

async fn start_server() -> TestServer {
    let section =
        json!({"proxy_protocol": [TCP_PROXY], "forwarded": [FORWARDED_PROXY], "x_forwarded_for": [X_FORWARDED_PROXY]});
    TestServer::start_with_proxies(serde_json::from_value(section).unwrap()).await
}

async fn connect(server: &TestServer, source: &str, preamble: &[u8]) -> TcpStream {
    let socket = TcpSocket::new_v4().unwrap();
    socket.bind(SocketAddr::new(source.parse().unwrap(), 0)).unwrap();
    let mut tcp = socket.connect(server.address).await.unwrap();
    tcp.write_all(preamble).await.unwrap();
    tcp
}

/// Returns the whole response to a request; `None` if the TLS handshake fails.
async fn get(server: &TestServer, source: &str, preamble: &[u8], path: &str, headers: &str) -> Option<String> {
    let mut tls = server.handshake(connect(server, source, preamble).await, &[]).await.ok()?;
    let request = format!("GET {path} HTTP/1.1\r\nhost: x\r\nconnection: close\r\n{headers}\r\n");
    tls.write_all(request.as_bytes()).await.unwrap();
    let mut response = String::new();
    tls.read_to_string(&mut response).await.unwrap();
    Some(response)
}

/// Returns the client address that a handler sees.
async fn observed_address(server: &TestServer, source: &str, preamble: &[u8], headers: &str) -> String {
    let response = get(server, source, preamble, RECORD_PATH, headers).await.unwrap();
    server.gateway.caller.lock().unwrap().take().expect(&response).address.to_string()
}

#[tokio::test]
async fn proxy_is_trusted_only_for_its_configured_header_or_protocol() {
    let server = start_server().await;
    assert_eq!(observed_address(&server, TCP_PROXY, PROXY_V1_LINE, BOTH_HEADERS).await, "192.0.2.1");
    assert_eq!(observed_address(&server, FORWARDED_PROXY, b"", BOTH_HEADERS).await, "192.0.2.2");
    assert_eq!(observed_address(&server, X_FORWARDED_PROXY, b"", BOTH_HEADERS).await, "192.0.2.3");
    assert_eq!(observed_address(&server, UNTRUSTED_CLIENT, b"", BOTH_HEADERS).await, UNTRUSTED_CLIENT);
    for source in [FORWARDED_PROXY, X_FORWARDED_PROXY, UNTRUSTED_CLIENT] {
        assert_eq!(get(&server, source, PROXY_V1_LINE, "/healthz", BOTH_HEADERS).await, None, "{source}");
    }
    assert_eq!(get(&server, TCP_PROXY, &PROXY_V1_LINE.repeat(2), "/healthz", "").await, None, "a client's own line");
}

#[tokio::test]
async fn http_proxy_behind_tcp_proxy_can_forward_client_address() {
    let server = start_server().await;
    let line = format!("PROXY TCP4 {X_FORWARDED_PROXY} 127.0.0.1 56324 443\r\n");
    assert_eq!(observed_address(&server, TCP_PROXY, line.as_bytes(), BOTH_HEADERS).await, "192.0.2.3");
}

#[tokio::test]
async fn proxied_request_without_client_address_reaches_only_public_routes() {
    let server = start_server().await;
    let cases: [(&str, &[u8], &str, &str); 6] = [
        (TCP_PROXY, PROXY_V2_LOCAL, BOTH_HEADERS, "make it send the PROXY protocol"),
        (TCP_PROXY, b"PROXY UNKNOWN\r\n", BOTH_HEADERS, "make it send the PROXY protocol"),
        (TCP_PROXY, b"", BOTH_HEADERS, "make it send the PROXY protocol"),
        (X_FORWARDED_PROXY, b"", "forwarded: for=192.0.2.2\r\n", "make it send X-Forwarded-For"),
        (FORWARDED_PROXY, b"", "x-forwarded-for: 192.0.2.3\r\n", "make it send Forwarded"),
        (FORWARDED_PROXY, b"", "forwarded: for=192.0.2.2, for=_hidden\r\n", "hides the client's address"),
    ];
    for (source, preamble, headers, cause) in cases {
        let health = get(&server, source, preamble, "/healthz", headers).await.unwrap();
        assert!(health.starts_with("HTTP/1.1 200"), "{health}");
        for path in [RECORD_PATH, "/v1/me"] {
            let response = get(&server, source, preamble, path, headers).await.unwrap();
            assert!(response.starts_with("HTTP/1.1 400") && response.contains(cause), "{response}");
        }
    }
    assert!(server.gateway.caller.lock().unwrap().is_none());
}

#[tokio::test]
async fn malformed_proxy_header_is_rejected_on_every_route() {
    let server = start_server().await;
    for path in [RECORD_PATH, "/healthz"] {
        let response =
            get(&server, X_FORWARDED_PROXY, b"", path, "x-forwarded-for: 192.0.2.3, unix:\r\n").await.unwrap();
        assert!(response.starts_with("HTTP/1.1 400") && response.contains("X-Forwarded-For ('unix:')"), "{response}");
        assert_eq!(get(&server, TCP_PROXY, b"PROXY TCP4 nonsense\r\n", path, "").await, None);
    }
}

#[tokio::test]
async fn incomplete_proxy_header_times_out_without_blocking_other_clients() {
    let server = start_server().await;
    let mut slow = connect(&server, TCP_PROXY, &PROXY_V1_LINE[..10]).await;
    assert_eq!(observed_address(&server, TCP_PROXY, PROXY_V1_LINE, "").await, "192.0.2.1");
    tokio::time::pause();
    tokio::time::advance(HANDSHAKE_TIME_MAX).await;
    tokio::time::resume();
    assert_eq!(slow.read(&mut [0]).await.unwrap_or(0), 0);
}
