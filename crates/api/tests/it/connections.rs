//! Tests for persistent connections: after a refusal, while idle, and at their end.

use crate::server::Running;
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
async fn answer(stream: &mut TlsStream<TcpStream>) -> String {
    let mut read = Vec::new();
    while !read.ends_with(b"\r\n\r\n") {
        read.push(stream.read_u8().await.expect("response head"));
    }
    let head = String::from_utf8(read).unwrap().to_lowercase();
    let length = head.split("content-length: ").nth(1).map_or(0, |rest| rest.lines().next().unwrap().parse().unwrap());
    let mut body = vec![0; length];
    stream.read_exact(&mut body).await.expect("response body");
    head
}

#[tokio::test]
async fn a_request_refused_before_its_body_came_breaks_nothing() {
    let running = Running::start().await;
    let mut stream = running.connect(&[b"http/1.1"]).await;
    let refused = [
        ("POST /v1/tenants", "http/1.1 401"),
        ("POST /v1/nowhere", "http/1.1 404"),
        ("POST /v1/me", "http/1.1 405"),
        ("PUT /v1/tenants/acme/tables/calls/records/k?x=1", "http/1.1 401"),
    ];
    for (line, status) in refused {
        for framing in ["content-length: 20000", "transfer-encoding: chunked"] {
            let head = format!("{line} HTTP/1.1\r\nhost: x\r\ncontent-type: application/json\r\n{framing}\r\n\r\n");
            stream.write_all(head.as_bytes()).await.unwrap();
            stream.flush().await.unwrap();
            // Lets the header be sent in a packet of its own, as many clients do.
            tokio::task::yield_now().await;
            let body = "x".repeat(20_000);
            let body = if framing.starts_with('c') { body } else { format!("4e20\r\n{body}\r\n0\r\n\r\n") };
            stream.write_all(body.as_bytes()).await.unwrap();
            let head = answer(&mut stream).await;
            assert!(head.starts_with(status) && !head.contains("connection: close"), "{line} {framing}: {head}");
        }
    }
}

#[tokio::test]
async fn a_client_that_sends_too_much_hears_so() {
    let running = Running::start().await;
    let mut stream = running.connect(&[b"http/1.1"]).await;
    let length = 4 * BODY_BYTES_MAX;
    let head = format!(
        "POST /v1/sessions HTTP/1.1\r\nhost: x\r\ncontent-type: application/json\r\ncontent-length: {length}\r\n\r\n"
    );
    stream.write_all(head.as_bytes()).await.unwrap();
    // Sends the whole request before reading anything, as most clients do.
    stream.write_all(&vec![b' '; length]).await.unwrap();
    let head = answer(&mut stream).await;
    assert!(head.starts_with("http/1.1 413") && head.contains("connection: close"), "{head}");
    assert_eq!(stream.read(&mut [0]).await.unwrap(), 0, "the connection is closed");
}

#[tokio::test]
async fn a_client_that_asks_first_need_not_send() {
    let running = Running::start().await;
    let mut stream = running.connect(&[b"http/1.1"]).await;
    let head = "POST /v1/tenants HTTP/1.1\r\nhost: x\r\nexpect: 100-continue\r\ncontent-length: 9\r\n\r\n";
    stream.write_all(head.as_bytes()).await.unwrap();
    let head = answer(&mut stream).await;
    assert!(head.starts_with("http/1.1 401") && head.contains("connection: close"), "{head}");
}

#[tokio::test]
async fn a_refusal_over_http_2_resets_no_stream() {
    let running = Running::start().await;
    let two = TokioIo::new(running.connect(&[b"h2"]).await);
    let (mut sender, connection) = hyper::client::conn::http2::handshake(TokioExecutor::new(), two).await.unwrap();
    let driven = tokio::spawn(connection);
    for _ in 0..3 {
        let (feed, fed) = tokio::sync::mpsc::unbounded_channel::<Result<Frame<Bytes>, Infallible>>();
        let body =
            StreamBody::new(Box::pin(futures::stream::unfold(fed, async |mut fed| Some((fed.recv().await?, fed)))));
        let request = Request::put("https://localhost/v1/tenants/acme/tables/calls/records/k").body(body).unwrap();
        let answer = tokio::spawn(sender.send_request(request));
        for _ in 0..10 {
            tokio::task::yield_now().await;
            feed.send(Ok(Frame::data(Bytes::from_static(&[b' '; 1000])))).expect("the stream was not reset");
        }
        drop(feed);
        let answer = answer.await.unwrap().expect("a response");
        assert_eq!(answer.status(), 401);
        assert!(answer.into_body().collect().await.is_ok(), "the body is complete");
    }
    driven.abort();
}

#[tokio::test]
async fn a_connection_of_http_2_that_nobody_uses_is_closed() {
    let running = Running::start().await;
    let mut silent = running.connect(&[b"h2"]).await;
    let two = TokioIo::new(running.connect(&[b"h2"]).await);
    let (mut sender, connection) = hyper::client::conn::http2::handshake(TokioExecutor::new(), two).await.unwrap();
    let driven = tokio::spawn(connection);
    for _ in 0..2 {
        tokio::time::pause();
        tokio::time::advance(IDLE_TIME_MAX * 2 / 3).await;
        tokio::time::resume();
        let answer = sender.send_request(running.request("k")).await.expect("it is still open");
        answer.into_body().collect().await.unwrap();
    }
    tokio::time::pause();
    tokio::time::advance(IDLE_TIME_MAX).await;
    tokio::time::resume();
    driven.await.unwrap().expect("the connection closed gracefully");
    assert!(sender.send_request(running.request("k")).await.is_err());
    // A client that never sent a request has no responses to wait for, so that its connection is closed soon.
    let _ = silent.read_to_end(&mut Vec::new()).await;
}

#[tokio::test]
async fn http_1_0_is_served() {
    let running = Running::start().await;
    let mut stream = running.connect(&[b"http/1.0"]).await;
    stream.write_all(b"GET /healthz HTTP/1.0\r\n\r\n").await.unwrap();
    let mut answer = String::new();
    stream.read_to_string(&mut answer).await.unwrap();
    assert!(answer.starts_with("HTTP/1.0 200"), "{answer}");
}
