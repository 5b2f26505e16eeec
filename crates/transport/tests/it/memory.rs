//! Tests of the in-memory network: the effects of its faults, and that a seed determines them.

use crate::conformance::{EchoHandler, TIMEOUT, body, peer, run_suite};
use bytes::Bytes;
use model::NodeId;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;
use transport::{Link, LinkError, MemoryLink, MemoryNetwork, PathQuality, Service};

const NODE_1: NodeId = NodeId::new(1);
const NODE_2: NodeId = NodeId::new(2);

fn two_nodes(seed: u64) -> (MemoryNetwork, Arc<MemoryLink>, Arc<MemoryLink>) {
    let network = MemoryNetwork::new(seed);
    let a = network.join(peer(1));
    let b = network.join(peer(2));
    a.serve(Arc::new(EchoHandler::default()));
    b.serve(Arc::new(EchoHandler::default()));
    (network, a, b)
}

fn conditions(
    delay_ms: u64,
    jitter_ms: u64,
    loss_ppm: u32,
) -> impl Fn(NodeId, NodeId) -> PathQuality + Send + Sync + 'static {
    let delay = Duration::from_millis(delay_ms);
    let jitter = Duration::from_millis(jitter_ms);
    move |_, _| PathQuality { delay, jitter, loss_ppm }
}

#[tokio::test(start_paused = true)]
async fn faultless_memory_network_passes_link_conformance_suite() {
    let network = MemoryNetwork::new(1);
    run_suite(network.join(peer(1)), network.join(peer(2)), Arc::default()).await;
}

#[tokio::test(start_paused = true)]
async fn slow_memory_network_passes_link_conformance_suite() {
    let network = MemoryNetwork::new(1);
    network.set_conditions(conditions(5, 10, 0));
    run_suite(network.join(peer(1)), network.join(peer(2)), Arc::default()).await;
}

#[tokio::test(start_paused = true)]
async fn simulated_call_latency_is_sum_of_both_directions() {
    let (network, a, _b) = two_nodes(1);
    network.set_conditions(|from: NodeId, _: NodeId| PathQuality {
        delay: Duration::from_millis(if from == NODE_1 { 40 } else { 25 }),
        ..PathQuality::default()
    });
    let start = Instant::now();
    a.call(NODE_2, Service::Raft, body(3), TIMEOUT).await.expect("responds");
    assert_eq!(start.elapsed(), Duration::from_millis(65));
}

#[tokio::test(start_paused = true)]
async fn one_way_network_cut_causes_timeout_then_unreachable_error() {
    for (from, to) in [(NODE_1, NODE_2), (NODE_2, NODE_1)] {
        let (network, a, _b) = two_nodes(1);
        network.cut(from, to);
        let second = Duration::from_secs(1);
        assert_eq!(a.call(NODE_2, Service::Raft, body(3), second).await, Err(LinkError::Timeout(NODE_2)));
        tokio::time::sleep(Duration::from_secs(6)).await;
        assert_eq!(a.call(NODE_2, Service::Raft, body(3), second).await, Err(LinkError::Unreachable(NODE_2)));
        network.heal(from, to);
        assert_eq!(a.call(NODE_2, Service::Raft, body(3), second).await, Ok(body(3)));
    }
}

#[tokio::test(start_paused = true)]
async fn rpc_fails_with_closed_connection_when_all_packets_are_lost() {
    let (network, a, _b) = two_nodes(1);
    network.set_conditions(conditions(5, 0, 1_000_000));
    let start = Instant::now();
    let response = a.call(NODE_2, Service::Pull, body(3), Duration::from_secs(30)).await;
    assert_eq!((response, start.elapsed().as_secs()), (Err(LinkError::Closed(NODE_2)), 12));
}

#[tokio::test(start_paused = true)]
async fn stream_survives_short_network_outage_but_not_long_one() {
    let (network, a, _b) = two_nodes(1);
    let mut stream = a.open_stream(NODE_2, Service::Pull).await.expect("opens");
    stream.send(body(1)).await.expect("sends");
    assert_eq!(stream.receive().await, Ok(Some(body(1))));
    network.cut(NODE_2, NODE_1);
    stream.send(body(2)).await.expect("sends");
    let timeout = Duration::from_secs(3);
    assert!(tokio::time::timeout(timeout, stream.receive()).await.is_err());
    network.heal(NODE_2, NODE_1);
    assert_eq!(stream.receive().await, Ok(Some(body(2))));
    network.cut(NODE_1, NODE_2);
    let start = Instant::now();
    assert_eq!(stream.receive().await, Err(LinkError::Closed(NODE_2)));
    assert_eq!(start.elapsed(), Duration::from_secs(6));
    network.heal_all();
    assert_eq!(stream.send(body(3)).await, Err(LinkError::Closed(NODE_2)), "a broken stream stays broken");
}

#[tokio::test(start_paused = true)]
async fn restarted_node_receives_no_old_messages() {
    let (network, a, _b) = two_nodes(1);
    network.set_conditions(conditions(20, 0, 0));
    let mut stream = a.open_stream(NODE_2, Service::Pull).await.expect("opens");
    stream.send(body(1)).await.expect("sends");
    assert_eq!(stream.receive().await, Ok(Some(body(1))));
    let call = a.call(NODE_2, Service::Raft, body(3), TIMEOUT);
    let restart = async {
        tokio::time::sleep(Duration::from_millis(10)).await;
        network.kill(NODE_2);
        let restarted = network.join(peer(2));
        restarted.serve(Arc::new(EchoHandler::default()));
    };
    let (response, ()) = tokio::join!(call, restart);
    assert_eq!(response, Err(LinkError::Closed(NODE_2)));
    assert_eq!(stream.receive().await, Err(LinkError::Closed(NODE_2)), "a crash is not a clean finish");
    assert_eq!(a.call(NODE_2, Service::Raft, body(3), TIMEOUT).await, Ok(body(3)));
    network.kill(NODE_2);
    assert_eq!(a.call(NODE_2, Service::Raft, body(3), TIMEOUT).await, Err(LinkError::Unreachable(NODE_2)));
}

#[tokio::test(start_paused = true)]
async fn closing_link_notifies_peer_immediately() {
    let (_network, a, b) = two_nodes(1);
    let mut stream = a.open_stream(NODE_2, Service::Pull).await.expect("opens");
    stream.send(body(1)).await.expect("sends");
    assert_eq!(stream.receive().await, Ok(Some(body(1))));
    let start = Instant::now();
    b.close().await;
    assert_eq!(stream.receive().await, Err(LinkError::Closed(NODE_2)));
    assert_eq!(start.elapsed(), Duration::ZERO);
}

async fn record_history(seed: u64) -> Vec<(usize, bool, Duration)> {
    let (network, a, _b) = two_nodes(seed);
    network.set_conditions(conditions(10, 30, 100_000));
    let start = Instant::now();
    let (sender, mut receiver) = tokio::sync::mpsc::unbounded_channel();
    let mut tasks = tokio::task::JoinSet::new();
    for index in 0..100 {
        let a = a.clone();
        let sender = sender.clone();
        tasks.spawn(async move {
            let response = a.call(NODE_2, Service::Raft, Bytes::new(), Duration::from_millis(500)).await;
            sender.send((index, response.is_ok(), start.elapsed())).expect("the receiver is there");
        });
    }
    drop(sender);
    let mut history = Vec::new();
    while let Some(event) = receiver.recv().await {
        history.push(event);
    }
    history
}

#[tokio::test(start_paused = true)]
async fn memory_network_seed_determines_message_loss_and_order() {
    let first = record_history(7).await;
    assert_eq!(first, record_history(7).await);
    assert_ne!(first, record_history(8).await);
    let succeeded = first.iter().filter(|event| event.1).count();
    assert!((60..95).contains(&succeeded), "{succeeded} of 100 answered at 10 % loss each way");
    assert!(!first.is_sorted_by_key(|event| event.0), "calls overtake one another");
}

async fn can_call(link: &MemoryLink, to: NodeId) -> bool {
    link.call(to, Service::Raft, body(3), TIMEOUT).await.is_ok()
}

#[tokio::test(start_paused = true)]
async fn cloned_node_is_rejected_while_original_responds() {
    let (network, original, _b) = two_nodes(1);
    assert!(can_call(&original, NODE_2).await);
    let spare = NodeId::new(99);
    network.rename_host(NODE_1, spare);
    let clone = network.join(peer(1));
    let is_duplicate = |host| *network.duplicate_signal(host).unwrap().borrow();
    assert!(!can_call(&clone, NODE_2).await && is_duplicate(NODE_1));
    assert!(can_call(&original, NODE_2).await && !is_duplicate(spare));

    network.partition(&[spare], &[NODE_2]);
    assert!(can_call(&clone, NODE_2).await);
    network.heal_all();
    assert!(!can_call(&original, NODE_2).await && is_duplicate(spare));
}

#[tokio::test(start_paused = true)]
async fn node_with_broken_dns_reaches_peer_over_inbound_connection() {
    for is_dns_down in [true, false] {
        let (network, a, b) = two_nodes(1);
        assert!(can_call(&a, NODE_2).await);
        drop(b);
        let restarted = network.join(peer(2));
        restarted.serve(Arc::new(EchoHandler::default()));
        match is_dns_down {
            true => network.set_dns_down(true),
            false => network.set_dns_record(NODE_1, NODE_2),
        }
        assert!(!can_call(&restarted, NODE_1).await);
        assert!(can_call(&a, NODE_2).await && can_call(&restarted, NODE_1).await);
    }
}
