//! Tests for the listener: TLS, time limits, both versions of HTTP, and shutdown.

use crate::routes::{FakeGateway, test_router};
use api::limit::{HANDSHAKE_TIME_MAX, HEADER_BYTES_MAX, SHUTDOWN_TIME_MAX};
use http::Request;
use http_body_util::{BodyExt as _, Empty};
use hyper::body::Bytes;
use hyper_util::rt::{TokioExecutor, TokioIo};
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::oneshot;
use tokio::task::JoinHandle;
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;
use tokio_rustls::rustls::crypto::aws_lc_rs::default_provider;
use tokio_rustls::rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName};
use tokio_rustls::rustls::{ClientConfig, RootCertStore, ServerConfig};

pub struct TestServer {
    pub gateway: Arc<FakeGateway>,
    pub address: SocketAddr,
    certificate: CertificateDer<'static>,
    stop: Option<oneshot::Sender<()>>,
    task: JoinHandle<()>,
}

impl TestServer {
    pub async fn start() -> Self {
        Self::start_with_proxies(api::TrustedProxies::default()).await
    }

    pub async fn start_with_proxies(proxies: api::TrustedProxies) -> Self {
        let generated = rcgen::generate_simple_self_signed(vec!["localhost".to_owned()]).unwrap();
        let certificate = generated.cert.der().clone();
        let key = PrivateKeyDer::try_from(generated.signing_key.serialize_der()).unwrap();
        let tls = ServerConfig::builder_with_provider(Arc::new(default_provider()))
            .with_safe_default_protocol_versions()
            .unwrap()
            .with_no_client_auth()
            .with_single_cert(vec![certificate.clone()], key)
            .unwrap();
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let gateway = Arc::new(FakeGateway::default());
        let (stop, stopped) = oneshot::channel::<()>();
        let shutdown = async {
            let _ = stopped.await;
        };
        let task = tokio::spawn(api::serve(
            listener,
            Arc::new(tls),
            proxies,
            gateway.clone(),
            test_router(&gateway),
            shutdown,
        ));
        Self { gateway, address, certificate, stop: Some(stop), task }
    }

    pub async fn connect(&self, protocols: &[&[u8]]) -> TlsStream<TcpStream> {
        self.handshake(TcpStream::connect(self.address).await.unwrap(), protocols).await.unwrap()
    }

    pub async fn handshake(&self, tcp: TcpStream, protocols: &[&[u8]]) -> std::io::Result<TlsStream<TcpStream>> {
        let mut roots = RootCertStore::empty();
        roots.add(self.certificate.clone()).unwrap();
        let mut tls = ClientConfig::builder_with_provider(Arc::new(default_provider()))
            .with_safe_default_protocol_versions()
            .unwrap()
            .with_root_certificates(roots)
            .with_no_client_auth();
        tls.alpn_protocols = protocols.iter().map(|name| name.to_vec()).collect();
        let name = ServerName::try_from("localhost").unwrap();
        TlsConnector::from(Arc::new(tls)).connect(name, tcp).await
    }

    pub fn request(&self, key: &str) -> Request<Empty<Bytes>> {
        Request::get(format!("https://localhost/v1/tenants/acme/tables/calls/records/{key}"))
            .header("host", "localhost")
            .body(Empty::new())
            .unwrap()
    }
}

#[tokio::test]
async fn http_1_and_2_share_one_port() {
    let server = TestServer::start().await;
    let http_1 = TokioIo::new(server.connect(&[b"http/1.1"]).await);
    let (mut sender, connection) = hyper::client::conn::http1::handshake(http_1).await.unwrap();
    let http_1 = tokio::spawn(connection);
    for _ in 0..2 {
        let response = sender.send_request(server.request("k")).await.unwrap();
        assert_eq!(response.status(), 404, "kept alive");
        assert_eq!(server.gateway.caller.lock().unwrap().take().unwrap().address, server.address.ip());
        let body = response.into_body().collect().await.unwrap().to_bytes();
        assert!(String::from_utf8_lossy(&body).contains("no such record"));
    }
    let http_2 = TokioIo::new(server.connect(&[b"h2"]).await);
    let (mut sender, connection) = hyper::client::conn::http2::handshake(TokioExecutor::new(), http_2).await.unwrap();
    let http_2 = tokio::spawn(connection);
    let response = sender.send_request(server.request("k")).await.unwrap();
    assert_eq!((response.status().as_u16(), response.version()), (404, http::Version::HTTP_2));
    assert_eq!(server.gateway.caller.lock().unwrap().take().unwrap().address, server.address.ip());
    drop(sender);
    http_1.abort();
    http_2.abort();
}

#[tokio::test]
async fn plaintext_connection_gets_no_response() {
    let server = TestServer::start().await;
    let mut plain = TcpStream::connect(server.address).await.unwrap();
    plain.write_all(b"GET /healthz HTTP/1.1\r\nhost: x\r\n\r\n").await.unwrap();
    let mut response = Vec::new();
    let _ = plain.read_to_end(&mut response).await;
    assert!(!String::from_utf8_lossy(&response).contains("HTTP"), "at most a TLS alert");
}

#[tokio::test]
async fn slow_tls_handshake_times_out_without_blocking_other_clients() {
    let server = TestServer::start().await;
    let mut slow = TcpStream::connect(server.address).await.unwrap();
    slow.write_all(&[0x16, 0x03]).await.unwrap();
    let quick = TokioIo::new(server.connect(&[b"http/1.1"]).await);
    let (mut sender, connection) = hyper::client::conn::http1::handshake(quick).await.unwrap();
    let connection_task = tokio::spawn(connection);
    assert_eq!(sender.send_request(server.request("k")).await.unwrap().status(), 404);
    connection_task.abort();
    tokio::time::pause();
    tokio::time::advance(HANDSHAKE_TIME_MAX).await;
    tokio::time::resume();
    let mut rest = Vec::new();
    let _ = slow.read_to_end(&mut rest).await;
}

#[tokio::test]
async fn oversized_headers_return_431() {
    let server = TestServer::start().await;
    let mut tls = server.connect(&[b"http/1.1"]).await;
    // The header has no end and just reaches the size limit: a server that closes with unread bytes resets the
    // connection.
    let head = format!("GET /healthz HTTP/1.1\r\nhost: x\r\nx: {}", "y".repeat(HEADER_BYTES_MAX));
    tls.write_all(head.as_bytes()).await.unwrap();
    let mut response = [0; 12];
    tls.read_exact(&mut response).await.unwrap();
    assert_eq!(&response, b"HTTP/1.1 431");
}

#[tokio::test]
async fn malformed_request_followed_by_more_bytes_returns_400() {
    let server = TestServer::start().await;
    let mut tls = server.connect(&[]).await;
    tls.write_all(b"\x00\x01 nonsense\r\n\r\nGET / HTTP/1.1\r\n\r\n").await.unwrap();
    let mut response = [0; 12];
    tls.read_exact(&mut response).await.unwrap();
    assert_eq!(&response, b"HTTP/1.1 400");
}

#[tokio::test]
async fn shutdown_finishes_running_requests_and_refuses_new_connections() {
    let mut server = TestServer::start().await;
    let io = TokioIo::new(server.connect(&[b"http/1.1"]).await);
    let (mut sender, connection) = hyper::client::conn::http1::handshake(io).await.unwrap();
    let connection_task = tokio::spawn(connection);
    let idle = server.connect(&[b"http/1.1"]).await;
    let request = server.request("held");
    let response = tokio::spawn(async move { sender.send_request(request).await });
    server.gateway.entered.notified().await;
    server.stop.take().unwrap().send(()).unwrap();
    let mut idle_end = Vec::new();
    let (mut idle_read, _idle_write) = tokio::io::split(idle);
    idle_read.read_to_end(&mut idle_end).await.expect("TLS closes cleanly");
    assert!(TcpStream::connect(server.address).await.is_err(), "the listener is closed");
    assert!(!server.task.is_finished());
    server.gateway.release.notify_one();
    assert_eq!(response.await.unwrap().unwrap().status(), 404);
    server.task.await.unwrap();
    let _ = connection_task.await;
}

#[tokio::test]
async fn stopping_node_closes_connections_after_response() {
    let server = TestServer::start().await;
    let http_1 = TokioIo::new(server.connect(&[b"http/1.1"]).await);
    let (mut sender, connection) = hyper::client::conn::http1::handshake(http_1).await.unwrap();
    let http_1 = tokio::spawn(connection);
    let http_2 = TokioIo::new(server.connect(&[b"h2"]).await);
    let (mut h2_sender, connection) =
        hyper::client::conn::http2::handshake(TokioExecutor::new(), http_2).await.unwrap();
    let http_2 = tokio::spawn(connection);
    let closes_connection = |headers: &http::HeaderMap| headers.get("connection").is_some_and(|value| value == "close");
    assert!(!closes_connection(sender.send_request(server.request("k")).await.unwrap().headers()));
    assert_eq!(h2_sender.send_request(server.request("k")).await.unwrap().status(), 404);

    server.gateway.is_stopping.store(true, Ordering::Relaxed);
    let response = sender.send_request(server.request("k")).await.unwrap();
    assert!(closes_connection(response.headers()) && response.status() == 404);
    response.into_body().collect().await.unwrap();
    http_1.await.unwrap().unwrap();
    let response = h2_sender.send_request(server.request("k")).await.unwrap();
    assert_eq!(response.status(), 404);
    response.into_body().collect().await.unwrap();
    http_2.await.unwrap().expect("the connection closed gracefully");
    // New connections are still served.
    let fresh = TokioIo::new(server.connect(&[b"http/1.1"]).await);
    let (mut sender, connection) = hyper::client::conn::http1::handshake(fresh).await.unwrap();
    let fresh = tokio::spawn(connection);
    assert_eq!(sender.send_request(server.request("k")).await.unwrap().status(), 404);
    fresh.await.unwrap().unwrap();
}

#[tokio::test]
async fn shutdown_aborts_requests_after_timeout() {
    let mut server = TestServer::start().await;
    let io = TokioIo::new(server.connect(&[b"h2"]).await);
    let (mut sender, connection) = hyper::client::conn::http2::handshake(TokioExecutor::new(), io).await.unwrap();
    let connection_task = tokio::spawn(connection);
    let request = server.request("held");
    let response = tokio::spawn(async move { sender.send_request(request).await });
    server.gateway.entered.notified().await;
    tokio::time::pause();
    server.stop.take().unwrap().send(()).unwrap();
    tokio::time::advance(SHUTDOWN_TIME_MAX).await;
    server.task.await.unwrap();
    assert!(response.await.unwrap().is_err(), "the request is aborted");
    let _ = connection_task.await;
}
