//! Tests for persistent connections: after a refusal, while idle, and at their end.

use crate::server::TestServer;
use api::limit::{BODY_BYTES_MAX, IDLE_TIME_MAX};
use bytes::Bytes;
use http::Request;
use http_body_util::{BodyExt as _, StreamBody};
use hyper::body::Frame;
use hyper_util::rt::{TokioExecutor, TokioIo};
use std::convert::Infallible;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio_rustls::client::TlsStream;

/// Reads one HTTP/1.1 response: its header, and the body whose length the header gives.
async fn read_response(stream: &mut TlsStream<TcpStream>) -> String {
    let mut head_bytes = Vec::new();
    while !head_bytes.ends_with(b"\r\n\r\n") {
        head_bytes.push(stream.read_u8().await.expect("response head"));
    }
    let head = String::from_utf8(head_bytes).unwrap().to_lowercase();
    let length = head.split("content-length: ").nth(1).map_or(0, |rest| rest.lines().next().unwrap().parse().unwrap());
    let mut body = vec![0; length];
    stream.read_exact(&mut body).await.expect("response body");
    head
}

#[tokio::test]
async fn connection_stays_usable_after_rejection_with_unread_body() {
    let server = TestServer::start().await;
    let mut stream = server.connect(&[b"http/1.1"]).await;
    let cases = [
        ("POST /v1/tenants", "http/1.1 401"),
        ("POST /v1/nowhere", "http/1.1 404"),
        ("POST /v1/me", "http/1.1 405"),
        ("PUT /v1/tenants/acme/tables/calls/records/k?x=1", "http/1.1 401"),
    ];
    for (line, status) in cases {
        for framing in ["content-length: 20000", "transfer-encoding: chunked"] {
            let head = format!("{line} HTTP/1.1\r\nhost: x\r\ncontent-type: application/json\r\n{framing}\r\n\r\n");
            stream.write_all(head.as_bytes()).await.unwrap();
            stream.flush().await.unwrap();
            // Lets the header be sent in a packet of its own, as many clients do.
            tokio::task::yield_now().await;
            let body = "x".repeat(20_000);
            let body = if framing.starts_with('c') { body } else { format!("4e20\r\n{body}\r\n0\r\n\r\n") };
            stream.write_all(body.as_bytes()).await.unwrap();
            let head = read_response(&mut stream).await;
            assert!(head.starts_with(status) && !head.contains("connection: close"), "{line} {framing}: {head}");
        }
    }
}

#[tokio::test]
async fn oversized_body_gets_413_and_connection_is_closed() {
    let server = TestServer::start().await;
    let mut stream = server.connect(&[b"http/1.1"]).await;
    let length = 4 * BODY_BYTES_MAX;
    let head = format!(
        "POST /v1/sessions HTTP/1.1\r\nhost: x\r\ncontent-type: application/json\r\ncontent-length: {length}\r\n\r\n"
    );
    stream.write_all(head.as_bytes()).await.unwrap();
    // Sends the whole request before reading anything, as most clients do.
    stream.write_all(&vec![b' '; length]).await.unwrap();
    let head = read_response(&mut stream).await;
    assert!(head.starts_with("http/1.1 413") && head.contains("connection: close"), "{head}");
    assert_eq!(stream.read(&mut [0]).await.unwrap(), 0, "the connection is closed");
}

#[tokio::test]
async fn unauthenticated_expect_continue_request_is_rejected_before_body() {
    let server = TestServer::start().await;
    let mut stream = server.connect(&[b"http/1.1"]).await;
    let head = "POST /v1/tenants HTTP/1.1\r\nhost: x\r\nexpect: 100-continue\r\ncontent-length: 9\r\n\r\n";
    stream.write_all(head.as_bytes()).await.unwrap();
    let head = read_response(&mut stream).await;
    assert!(head.starts_with("http/1.1 401") && head.contains("connection: close"), "{head}");
}

#[tokio::test]
async fn rejecting_http_2_request_does_not_reset_stream() {
    let server = TestServer::start().await;
    let io = TokioIo::new(server.connect(&[b"h2"]).await);
    let (mut sender, connection) = hyper::client::conn::http2::handshake(TokioExecutor::new(), io).await.unwrap();
    let connection_task = tokio::spawn(connection);
    for _ in 0..3 {
        let (body_sender, body_receiver) = tokio::sync::mpsc::unbounded_channel::<Result<Frame<Bytes>, Infallible>>();
        let body = StreamBody::new(Box::pin(futures::stream::unfold(body_receiver, async |mut body_receiver| {
            Some((body_receiver.recv().await?, body_receiver))
        })));
        let request = Request::put("https://localhost/v1/tenants/acme/tables/calls/records/k").body(body).unwrap();
        let response = tokio::spawn(sender.send_request(request));
        for _ in 0..10 {
            tokio::task::yield_now().await;
            body_sender.send(Ok(Frame::data(Bytes::from_static(&[b' '; 1000])))).expect("the stream was not reset");
        }
        drop(body_sender);
        let response = response.await.unwrap().expect("a response");
        assert_eq!(response.status(), 401);
        assert!(response.into_body().collect().await.is_ok(), "the body is complete");
    }
    connection_task.abort();
}

#[tokio::test]
async fn idle_http_2_connection_is_closed() {
    let server = TestServer::start().await;
    let mut silent = server.connect(&[b"h2"]).await;
    let io = TokioIo::new(server.connect(&[b"h2"]).await);
    let (mut sender, connection) = hyper::client::conn::http2::handshake(TokioExecutor::new(), io).await.unwrap();
    let connection_task = tokio::spawn(connection);
    for _ in 0..2 {
        tokio::time::pause();
        tokio::time::advance(IDLE_TIME_MAX * 2 / 3).await;
        tokio::time::resume();
        let response = sender.send_request(server.request("k")).await.expect("it is still open");
        response.into_body().collect().await.unwrap();
    }
    tokio::time::pause();
    tokio::time::advance(IDLE_TIME_MAX).await;
    tokio::time::resume();
    connection_task.await.unwrap().expect("the connection closed gracefully");
    assert!(sender.send_request(server.request("k")).await.is_err());
    // A client that never sent a request has no responses to wait for, so that its connection is closed soon.
    let _ = silent.read_to_end(&mut Vec::new()).await;
}

#[tokio::test]
async fn server_accepts_http_1_0_requests() {
    let server = TestServer::start().await;
    let mut stream = server.connect(&[b"http/1.0"]).await;
    stream.write_all(b"GET /healthz HTTP/1.0\r\n\r\n").await.unwrap();
    let mut response = String::new();
    stream.read_to_string(&mut response).await.unwrap();
    assert!(response.starts_with("HTTP/1.0 200"), "{response}");
}
