//! Malformed requests: each gets a client error, none a server error, and the node goes on.

use crate::client::Client;
use crate::harness::{TestCluster, wait_until};
use crate::people::{self, TestTenant, record_path};
use proptest::strategy::{Strategy as _, ValueTree as _};
use proptest::test_runner::TestRunner;
use reqwest::Method;
use serde_json::json;
use std::time::Duration;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpStream, UdpSocket};

/// The number of random requests, sent after the fixed cases.
const RANDOM_REQUESTS: usize = 150;

/// Checks that a request is refused as a client error. It may get no response if it breaks HTTP itself.
async fn assert_client_error(request: crate::client::TestRequest, case: &str) {
    if let Ok(response) = request.try_send().await {
        assert!(response.status.is_client_error(), "{case}: {} {}", response.status, response.text);
        if response.status != 431 {
            assert_eq!(response.header("content-type"), "application/problem+json", "{case}: {}", response.text);
        }
    }
}

// Invariant (input): The running program returns problems for hostile requests, never 500.
#[tokio::test]
async fn malformed_requests_never_cause_server_errors() {
    let cluster = TestCluster::start("eu", "1").await;
    let admin = people::login_first_admin(&cluster, &cluster.client("eu-1")).await;
    let agent = TestTenant::create(&admin, "acme").await.agent;
    let path = record_path("acme", "k");
    let put = |client: &Client| client.request(Method::PUT, &path);
    let deep = format!("{{\"fields\":{}{}}}", "[".repeat(50_000), "]".repeat(50_000));
    let bodies: Vec<(&str, Vec<u8>)> = vec![
        ("nothing", Vec::new()),
        ("half an object", b"{\"fields\":{\"name\":".to_vec()),
        ("not UTF-8", b"{\"fields\":{\"name\":\"\xff\xfe\"}}".to_vec()),
        ("another shape", b"[1,2,3]".to_vec()),
        ("an unknown member", b"{\"fields\":{\"name\":\"a\"},\"admin\":true}".to_vec()),
        ("a member twice", b"{\"fields\":{\"name\":\"a\"},\"fields\":{\"name\":\"b\"}}".to_vec()),
        ("a number too large", b"{\"fields\":{\"visits\":1e400}}".to_vec()),
        ("a fraction", b"{\"fields\":{\"visits\":1.5}}".to_vec()),
        ("very deep", deep.into_bytes()),
        ("too large", vec![b' '; 3 * 1024 * 1024]),
        ("no fields", b"{\"fields\":{}}".to_vec()),
    ];
    for (case, body) in bodies {
        assert_client_error(put(&agent).body("application/json", body), case).await;
    }
    assert_client_error(put(&agent).body("text/plain", "{}"), "another type").await;
    assert_client_error(put(&agent).header("content-encoding", "gzip").body("application/json", "{}"), "an encoding")
        .await;
    for (name, value) in [
        ("if-match", "grace"),
        ("if-match", "\""),
        ("holdfast-durability", "remote:0"),
        ("holdfast-durability", "all"),
        ("holdfast-durability", "remote:99"),
        ("holdfast-session", "nonsense"),
        ("idempotency-key", "a b"),
        ("idempotency-key", ""),
        ("x-large", &"x".repeat(40_000)),
    ] {
        let request = put(&agent).header(name, value).json(&json!({"fields": {"name": "a"}}));
        assert_client_error(request, &format!("{name}: {}", &value[..value.len().min(20)])).await;
    }
    for bad_path in [
        "/v1/tenants/%2e%2e/tables",
        "/v1/tenants/acme%00/tables",
        "/v1/tenants/ACME",
        "/v1/tenants/%ff%fe",
        "//v1//me",
        "/v1/tenants/acme/tables/contacts/records/%ff",
        "/v1/me?x=1",
        "/v1/tenants/acme/tables/contacts/records?limit=0",
        "/v1/tenants/acme/tables/contacts/records?limit=-1",
        "/v1/tenants/acme/tables/contacts/records?level=strong",
        "/v1/tenants/acme/tables/contacts/records?from=b&from=c",
        "/v1/incidents/nonsense",
        "/v1/audit/logs/x/tile/9/9/9",
        "/v1/tenants/acme/tables/contacts/records?page_token=AAAA",
        "/v1/audit/entries?from_ms=soon",
    ] {
        assert_client_error(admin.request(Method::GET, bad_path), bad_path).await;
    }
    assert_client_error(agent.request(Method::from_bytes(b"BREW").unwrap(), &path), "an unknown method").await;
    assert_client_error(agent.request(Method::POST, &path), "a method that is not here").await;
    let operations: Vec<_> =
        (0..129).map(|n| json!({"op": "delete", "table": "contacts", "key": n.to_string()})).collect();
    assert_client_error(
        agent.request(Method::POST, "/v1/tenants/acme/transactions").json(&json!({"operations": operations})),
        "too many",
    )
    .await;
    assert_client_error(
        agent.request(Method::POST, "/v1/tenants/acme/transactions").json(&json!({"operations": [{"op": "steal"}]})),
        "an unknown operation",
    )
    .await;

    let mut runner = TestRunner::deterministic();
    let strategy = ("/v1/[a-z{}%/?&=.0-9]{0,60}", "\\PC{0,200}", 0..5_usize);
    for _ in 0..RANDOM_REQUESTS {
        let (target, body, method) = strategy.new_tree(&mut runner).expect("a request can be generated").current();
        let method = [Method::GET, Method::PUT, Method::POST, Method::PATCH, Method::DELETE][method].clone();
        if let Ok(response) = agent.request(method, &target).body("application/json", body).try_send().await {
            assert!(!response.status.is_server_error(), "{target}: {}", response.text);
        }
    }
    agent.get(&path).await.assert_problem(404, "not-found");
    agent.put(&path, json!({"fields": {"name": "a"}})).await.assert_status(201);
    cluster.assert_no_panic();
}

#[tokio::test]
async fn node_keeps_serving_after_random_bytes_on_every_port() {
    let cluster = TestCluster::start("eu", "1").await;
    let (_, node) = cluster.description.node_by_name("eu-1").unwrap();
    let noise: Vec<u8> = (0..4096_u32).map(|n| n.wrapping_mul(2_654_435_761).to_le_bytes()[3]).collect();
    for address in [&node.api, &node.metrics].map(ToString::to_string) {
        for junk in [b"GET / HTTP/1.1\r\n\r\n".as_slice(), &noise, b"\x16\x03\x01\xff\xff", b"\0"] {
            let mut stream = TcpStream::connect(&address).await.unwrap();
            let _ = stream.write_all(junk).await;
            let _ = stream.shutdown().await;
            let mut response = Vec::new();
            let _ = tokio::time::timeout(Duration::from_secs(10), stream.read_to_end(&mut response))
                .await
                .expect("the node closes the connection");
        }
    }
    let socket = UdpSocket::bind("127.0.0.1:0").await.unwrap();
    for length in [1, 20, 1200, 4096] {
        socket.send_to(&noise[..length], node.link.to_string()).await.unwrap();
    }
    // Idle connections do not lock other clients out.
    let mut idle_connections = Vec::new();
    for _ in 0..64 {
        idle_connections.push(TcpStream::connect(node.api.to_string()).await.unwrap());
    }
    wait_until("the node responds", async || (cluster.client("eu-1").get("/readyz").await.status == 200).then_some(()))
        .await;
    drop(idle_connections);
    cluster.assert_no_panic();
}
