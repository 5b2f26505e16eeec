//! Tests of links over QUIC: conformance, reconnecting, and replacing certificates at run time.

use crate::conformance::{DEADLINE, Echo, body, suite};
use crate::mesh::{Mesh, YEAR_MS, address, eventually};
use model::NodeId;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;
use tokio::time::Instant;
use transport::quic::IDLE_TIMEOUT;
use transport::{Admission, Link, LinkError, QuicError, QuicLink, Service};

const ONE: NodeId = NodeId::new(1);
const TWO: NodeId = NodeId::new(2);

#[tokio::test]
async fn conforms_and_uses_one_connection_both_ways() {
    let mesh = Mesh::new();
    let b = mesh.node(2, &[]);
    let a = mesh.node(1, &[(2, address(&b))]);
    suite(a.clone(), b.clone(), Arc::default()).await;
    let from_a = a.status();
    let from_b = b.status();
    assert_eq!((from_a.accepted, from_b.accepted), (0, 1));
    assert_eq!((from_a.peers[&TWO].connects, from_b.peers[&ONE].connects), (1, 1));
    assert_eq!((from_b.refused, from_b.overloaded), (0, 0));
    assert!(from_a.peers[&TWO].rtt.is_some_and(|rtt| rtt < Duration::from_secs(1)));
    assert!(from_a.peers[&TWO].sent_bytes > 64 << 20);
    // Lost bursts make a connection return to small packets.
    assert!(from_a.peers[&TWO].packet_bytes > Some(6_000), "{:?}", from_a.peers[&TWO]);
    a.close().await;
    assert_eq!(a.call(TWO, Service::Raft, body(1), DEADLINE).await, Err(LinkError::Unreachable(TWO)));
    eventually(|| b.status().peers[&ONE].rtt.is_none().then_some(())).await;
    assert_eq!(b.status().peers[&ONE].error.as_deref(), Some("closed by the other side: closing"));
}

#[tokio::test]
async fn a_small_call_takes_one_packet_each_way() {
    const CALLS: u64 = 400;
    let mesh = Mesh::new();
    let b = mesh.server(2, &[]);
    let a = mesh.server(1, &[(2, address(&b))]);
    for _ in 0..CALLS {
        assert_eq!(a.call(TWO, Service::Raft, body(9), DEADLINE).await, Ok(body(9)));
        // Lets the connection send the call's remaining packets.
        tokio::task::yield_now().await;
    }
    let sent = [a.status().peers[&TWO].sent_packets, b.status().peers[&ONE].sent_packets].map(Option::unwrap);
    assert!(sent.iter().all(|sent| *sent < CALLS * 3 / 2), "{sent:?}");
}

#[tokio::test]
async fn both_may_dial_at_once() {
    let mesh = Mesh::new();
    for _ in 0..10 {
        let a = mesh.server(1, &[]);
        let b = mesh.server(2, &[]);
        a.set_peer(TWO, address(&b));
        b.set_peer(ONE, address(&a));
        let (to_b, to_a) =
            tokio::join!(a.call(TWO, Service::Raft, body(9), DEADLINE), b.call(ONE, Service::Raft, body(9), DEADLINE),);
        assert_eq!((to_b, to_a), (Ok(body(9)), Ok(body(9))));
    }
}

#[tokio::test]
async fn a_node_that_is_not_there_is_unreachable_and_not_dialled_again_at_once() {
    let mesh = Mesh::new();
    let b = mesh.node(2, &[]);
    let silent = std::net::UdpSocket::bind("127.0.0.1:0").expect("binds");
    let a = mesh.node(1, &[(2, silent.local_addr().expect("is bound"))]);
    let soon = Duration::from_millis(50);
    assert_eq!(a.call(TWO, Service::Raft, body(1), soon).await, Err(LinkError::Unreachable(TWO)));
    a.remove_peer(TWO);
    assert!(matches!(a.open(TWO, Service::Pull).await, Err(LinkError::Unreachable(_))));
    b.serve(Arc::new(Echo::default()));
    a.set_peer(TWO, address(&b));
    assert_eq!(a.call(TWO, Service::Raft, body(1), DEADLINE).await, Ok(body(1)));
}

/// Creates a node with its own runtime, so that it can die without closing its connections.
fn doomed(
    mesh: &Mesh,
    port: Option<std::net::SocketAddr>,
    issued: &transport::Issued,
) -> (tokio::runtime::Runtime, QuicLink) {
    let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build().expect("starts");
    let link = {
        let _inside = runtime.enter();
        let mut options = mesh.options(issued.clone(), &[]);
        options.address = port.unwrap_or(options.address);
        let link = QuicLink::bind(options).expect("binds");
        link.serve(Arc::new(Echo::default()));
        link
    };
    (runtime, link)
}

#[tokio::test]
async fn a_restarted_peer_is_found_again_before_the_idle_timeout() {
    let mesh = Mesh::new();
    let issued = mesh.issue(2);
    let (runtime, b) = doomed(&mesh, None, &issued);
    let there = address(&b);
    let a = mesh.node(1, &[(2, there)]);
    assert_eq!(a.call(TWO, Service::Raft, body(7), DEADLINE).await, Ok(body(7)));
    let mut stream = a.open(TWO, Service::Pull).await.expect("opens");
    stream.send(body(1)).await.expect("sends");
    assert_eq!(stream.receive().await, Ok(Some(body(1))));
    runtime.shutdown_background();
    drop(b);
    let reborn =
        eventually(|| std::net::UdpSocket::bind(there).ok().map(drop).map(|()| doomed(&mesh, Some(there), &issued)));
    let (runtime, b) = reborn.await;
    let start = Instant::now();
    let mut answers = Vec::new();
    while !matches!(answers.last(), Some(Ok(_))) {
        answers.push(a.call(TWO, Service::Raft, body(8), Duration::from_millis(300)).await);
    }
    assert!(start.elapsed() < IDLE_TIMEOUT, "{:?} {answers:?}", start.elapsed());
    assert_eq!(stream.receive().await, Err(LinkError::Closed(TWO)), "a crash is not a clean finish");
    drop(b);
    runtime.shutdown_background();
}

#[tokio::test]
async fn a_certificate_is_replaced_while_running() {
    let mesh = Mesh::new();
    let b = mesh.server(2, &[]);
    let a = mesh.node(1, &[(2, address(&b))]);
    assert_eq!(a.call(TWO, Service::Raft, body(1), DEADLINE).await, Ok(body(1)));
    mesh.wall.0.fetch_add(YEAR_MS, Ordering::SeqCst);
    mesh.wall.0.fetch_add(1_000, Ordering::SeqCst);
    assert_eq!(a.call(TWO, Service::Raft, body(2), DEADLINE).await, Ok(body(2)), "the open connection stays");
    let a_new = mesh.issue(1);
    let b_new = mesh.issue(2);
    let late = mesh.node(1, &[(2, address(&b))]);
    assert_eq!(late.call(TWO, Service::Raft, body(3), DEADLINE).await, Err(LinkError::Unreachable(TWO)));
    let error = late.status().peers[&TWO].error.clone().expect("has a reason");
    assert!(error.contains("expired"), "{error}");
    b.reload(&b_new.certificate_pem, &b_new.key_pem).expect("reloads");
    let later = mesh.node(3, &[(2, address(&b))]);
    assert_eq!(later.call(TWO, Service::Raft, body(4), DEADLINE).await, Ok(body(4)));
    assert!(matches!(a.reload(&b_new.certificate_pem, &b_new.key_pem), Err(QuicError::OtherIdentity(_))));
    assert!(matches!(a.reload(&a_new.certificate_pem, &b_new.key_pem), Err(QuicError::Key)));
    a.reload(&a_new.certificate_pem, &a_new.key_pem).expect("reloads");
}

#[tokio::test]
async fn a_service_that_waits_does_not_starve_another() {
    let mesh = Mesh::new();
    let b = mesh.server(2, &[]);
    let a = mesh.node(1, &[(2, address(&b))]);
    let mut waiting = tokio::task::JoinSet::new();
    for _ in 0..600 {
        let a = a.clone();
        waiting.spawn(async move { a.call(TWO, Service::Home, body(1), DEADLINE).await });
    }
    for _ in 0..88 {
        let refused = waiting.join_next().await.expect("600 calls were started").expect("no panic");
        assert_eq!(refused, Err(LinkError::Refused(TWO)));
    }
    assert_eq!(b.status().overloaded, 88);
    assert_eq!(a.call(TWO, Service::Raft, body(1), DEADLINE).await, Ok(body(1)));
}

#[tokio::test]
async fn blobs_have_their_own_connection_which_ends_with_the_peer_s_admission() {
    let mesh = Mesh::new();
    for is_revoked in [false, true] {
        let b = mesh.server(2, &[]);
        let a = mesh.server(1, &[]);
        a.set_peer(TWO, address(&b));
        assert_eq!(a.call(TWO, Service::Raft, body(1), DEADLINE).await, Ok(body(1)));
        assert_eq!(b.status().accepted, 1);
        let mut streams = Vec::new();
        for (from, to) in [(&a, TWO), (&b, ONE)] {
            let mut stream = from.open(to, Service::Blob).await.expect("opens");
            for size in [300_000, 0, 7] {
                stream.send(body(size)).await.expect("sends");
                assert_eq!(stream.receive().await, Ok(Some(body(size))));
            }
            streams.push(stream);
        }
        assert_eq!((a.status().accepted, b.status().accepted, b.status().peers[&ONE].connects), (0, 2, 1));
        if is_revoked {
            let offline_roots_pem = mesh.authority.certificate_pem().into();
            b.admit(Admission { offline_roots_pem, revoked: [ONE].into(), ..Admission::default() }).expect("has roots");
        } else {
            b.remove_peer(ONE);
        }
        assert_eq!(streams[0].receive().await, Err(LinkError::Closed(TWO)));
    }
}
