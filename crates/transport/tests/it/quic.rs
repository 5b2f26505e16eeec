//! Tests of links over QUIC: conformance, reconnecting, and replacing certificates at run time.

use crate::conformance::{EchoHandler, TIMEOUT, body, run_suite};
use crate::mesh::{Mesh, YEAR_MS, address, eventually};
use model::NodeId;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;
use tokio::time::Instant;
use transport::quic::IDLE_TIMEOUT;
use transport::{AdmissionPolicy, Link, LinkError, QuicError, QuicLink, Service};

const NODE_1: NodeId = NodeId::new(1);
const NODE_2: NodeId = NodeId::new(2);

#[tokio::test]
async fn quic_passes_conformance_suite_on_one_connection() {
    let mesh = Mesh::new();
    let b = mesh.node(2, &[]);
    let a = mesh.node(1, &[(2, address(&b))]);
    run_suite(a.clone(), b.clone(), Arc::default()).await;
    let from_a = a.status();
    let from_b = b.status();
    assert_eq!((from_a.accepted, from_b.accepted), (0, 1));
    assert_eq!((from_a.peers[&NODE_2].connects, from_b.peers[&NODE_1].connects), (1, 1));
    assert_eq!((from_b.refused, from_b.overloaded), (0, 0));
    assert!(from_a.peers[&NODE_2].rtt.is_some_and(|rtt| rtt < Duration::from_secs(1)));
    assert!(from_a.peers[&NODE_2].sent_bytes > 64 << 20);
    // Lost bursts make a connection return to small packets.
    assert!(from_a.peers[&NODE_2].packet_bytes > Some(6_000), "{:?}", from_a.peers[&NODE_2]);
    a.close().await;
    assert_eq!(a.call(NODE_2, Service::Raft, body(1), TIMEOUT).await, Err(LinkError::Unreachable(NODE_2)));
    eventually(|| b.status().peers[&NODE_1].rtt.is_none().then_some(())).await;
    assert_eq!(b.status().peers[&NODE_1].error.as_deref(), Some("closed by the other side: closing"));
}

#[tokio::test]
async fn small_quic_call_takes_one_packet_each_way() {
    const CALLS: u64 = 400;
    let mesh = Mesh::new();
    let b = mesh.server(2, &[]);
    let a = mesh.server(1, &[(2, address(&b))]);
    for _ in 0..CALLS {
        assert_eq!(a.call(NODE_2, Service::Raft, body(9), TIMEOUT).await, Ok(body(9)));
        // Lets the connection send the call's remaining packets.
        tokio::task::yield_now().await;
    }
    let sent = [a.status().peers[&NODE_2].sent_packets, b.status().peers[&NODE_1].sent_packets].map(Option::unwrap);
    assert!(sent.iter().all(|sent| *sent < CALLS * 3 / 2), "{sent:?}");
}

#[tokio::test]
async fn nodes_dialling_each_other_simultaneously_both_connect() {
    let mesh = Mesh::new();
    for _ in 0..10 {
        let a = mesh.server(1, &[]);
        let b = mesh.server(2, &[]);
        a.set_peer(NODE_2, address(&b));
        b.set_peer(NODE_1, address(&a));
        let (to_b, to_a) = tokio::join!(
            a.call(NODE_2, Service::Raft, body(9), TIMEOUT),
            b.call(NODE_1, Service::Raft, body(9), TIMEOUT),
        );
        assert_eq!((to_b, to_a), (Ok(body(9)), Ok(body(9))));
    }
}

#[tokio::test]
async fn unreachable_peer_becomes_reachable_after_address_update() {
    let mesh = Mesh::new();
    let b = mesh.node(2, &[]);
    let silent = std::net::UdpSocket::bind("127.0.0.1:0").expect("binds");
    let a = mesh.node(1, &[(2, silent.local_addr().expect("is bound"))]);
    let timeout = Duration::from_millis(50);
    assert_eq!(a.call(NODE_2, Service::Raft, body(1), timeout).await, Err(LinkError::Unreachable(NODE_2)));
    a.remove_peer(NODE_2);
    assert!(matches!(a.open_stream(NODE_2, Service::Pull).await, Err(LinkError::Unreachable(_))));
    b.serve(Arc::new(EchoHandler::default()));
    a.set_peer(NODE_2, address(&b));
    assert_eq!(a.call(NODE_2, Service::Raft, body(1), TIMEOUT).await, Ok(body(1)));
}

/// Creates a node with its own runtime, so that it can die without closing its connections.
fn start_killable_node(
    mesh: &Mesh,
    bind_address: Option<std::net::SocketAddr>,
    issued: &transport::IssuedCertificate,
) -> (tokio::runtime::Runtime, QuicLink) {
    let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build().expect("starts");
    let link = {
        let _guard = runtime.enter();
        let mut options = mesh.options(issued.clone(), &[]);
        options.address = bind_address.unwrap_or(options.address);
        let link = QuicLink::bind(options).expect("binds");
        link.serve(Arc::new(EchoHandler::default()));
        link
    };
    (runtime, link)
}

#[tokio::test]
async fn restarted_peer_reconnects_before_idle_timeout() {
    let mesh = Mesh::new();
    let issued = mesh.issue(2);
    let (runtime, b) = start_killable_node(&mesh, None, &issued);
    let b_address = address(&b);
    let a = mesh.node(1, &[(2, b_address)]);
    assert_eq!(a.call(NODE_2, Service::Raft, body(7), TIMEOUT).await, Ok(body(7)));
    let mut stream = a.open_stream(NODE_2, Service::Pull).await.expect("opens");
    stream.send(body(1)).await.expect("sends");
    assert_eq!(stream.receive().await, Ok(Some(body(1))));
    runtime.shutdown_background();
    drop(b);
    let restarted = eventually(|| {
        std::net::UdpSocket::bind(b_address)
            .ok()
            .map(drop)
            .map(|()| start_killable_node(&mesh, Some(b_address), &issued))
    });
    let (runtime, b) = restarted.await;
    let start = Instant::now();
    let mut responses = Vec::new();
    while !matches!(responses.last(), Some(Ok(_))) {
        responses.push(a.call(NODE_2, Service::Raft, body(8), Duration::from_millis(300)).await);
    }
    assert!(start.elapsed() < IDLE_TIMEOUT, "{:?} {responses:?}", start.elapsed());
    assert_eq!(stream.receive().await, Err(LinkError::Closed(NODE_2)), "a crash is not a clean finish");
    drop(b);
    runtime.shutdown_background();
}

#[tokio::test]
async fn link_certificate_can_be_replaced_without_restart() {
    let mesh = Mesh::new();
    let b = mesh.server(2, &[]);
    let a = mesh.node(1, &[(2, address(&b))]);
    assert_eq!(a.call(NODE_2, Service::Raft, body(1), TIMEOUT).await, Ok(body(1)));
    mesh.clock.0.fetch_add(YEAR_MS, Ordering::SeqCst);
    mesh.clock.0.fetch_add(1_000, Ordering::SeqCst);
    assert_eq!(a.call(NODE_2, Service::Raft, body(2), TIMEOUT).await, Ok(body(2)), "the open connection stays");
    let a_new = mesh.issue(1);
    let b_new = mesh.issue(2);
    let before_reload = mesh.node(1, &[(2, address(&b))]);
    assert_eq!(before_reload.call(NODE_2, Service::Raft, body(3), TIMEOUT).await, Err(LinkError::Unreachable(NODE_2)));
    let error = before_reload.status().peers[&NODE_2].error.clone().expect("has a reason");
    assert!(error.contains("expired"), "{error}");
    b.reload_certificate(&b_new.certificate_pem, &b_new.key_pem).expect("reloads");
    let after_reload = mesh.node(3, &[(2, address(&b))]);
    assert_eq!(after_reload.call(NODE_2, Service::Raft, body(4), TIMEOUT).await, Ok(body(4)));
    assert!(matches!(a.reload_certificate(&b_new.certificate_pem, &b_new.key_pem), Err(QuicError::WrongIdentity(_))));
    assert!(matches!(a.reload_certificate(&a_new.certificate_pem, &b_new.key_pem), Err(QuicError::Key)));
    a.reload_certificate(&a_new.certificate_pem, &a_new.key_pem).expect("reloads");
}

#[tokio::test]
async fn overloaded_link_service_does_not_block_other_services() {
    let mesh = Mesh::new();
    let b = mesh.server(2, &[]);
    let a = mesh.node(1, &[(2, address(&b))]);
    let mut waiting = tokio::task::JoinSet::new();
    for _ in 0..600 {
        let a = a.clone();
        waiting.spawn(async move { a.call(NODE_2, Service::Home, body(1), TIMEOUT).await });
    }
    for _ in 0..88 {
        let refused = waiting.join_next().await.expect("600 calls were started").expect("no panic");
        assert_eq!(refused, Err(LinkError::Refused(NODE_2)));
    }
    assert_eq!(b.status().overloaded, 88);
    assert_eq!(a.call(NODE_2, Service::Raft, body(1), TIMEOUT).await, Ok(body(1)));
}

#[tokio::test]
async fn file_transfer_connection_closes_when_peer_is_revoked_or_removed() {
    let mesh = Mesh::new();
    for is_revoked in [false, true] {
        let b = mesh.server(2, &[]);
        let a = mesh.server(1, &[]);
        a.set_peer(NODE_2, address(&b));
        assert_eq!(a.call(NODE_2, Service::Raft, body(1), TIMEOUT).await, Ok(body(1)));
        assert_eq!(b.status().accepted, 1);
        let mut streams = Vec::new();
        for (from, to) in [(&a, NODE_2), (&b, NODE_1)] {
            let mut stream = from.open_stream(to, Service::Blob).await.expect("opens");
            for size in [300_000, 0, 7] {
                stream.send(body(size)).await.expect("sends");
                assert_eq!(stream.receive().await, Ok(Some(body(size))));
            }
            streams.push(stream);
        }
        assert_eq!((a.status().accepted, b.status().accepted, b.status().peers[&NODE_1].connects), (0, 2, 1));
        if is_revoked {
            let offline_roots_pem = mesh.authority.certificate_pem().into();
            b.set_admission(AdmissionPolicy {
                offline_roots_pem,
                revoked: [NODE_1].into(),
                ..AdmissionPolicy::default()
            })
            .expect("has roots");
        } else {
            b.remove_peer(NODE_1);
        }
        assert_eq!(streams[0].receive().await, Err(LinkError::Closed(NODE_2)));
    }
}
