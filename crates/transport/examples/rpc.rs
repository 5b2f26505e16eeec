//! Measures calls per second between two nodes in one process over loopback: `cargo run --release --example rpc -p
//! transport`.

use async_trait::async_trait;
use bytes::Bytes;
use model::cluster::Environment;
use model::entropy::Entropy;
use model::time::Clock;
use model::{NodeId, RegionId};
use std::collections::BTreeMap;
use std::hash::{BuildHasher, RandomState};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;
use transport::{
    CertificateAuthority, FrameStream, Link, LinkHandler, NodeIdentity, Peer, QuicLink, QuicOptions, Service,
};

const NOW_MS: u64 = 1_800_000_000_000;
const SERVER: NodeId = NodeId::new(2);

struct BenchEnvironment;
impl Clock for BenchEnvironment {
    fn wall_ms(&self) -> u64 {
        NOW_MS
    }
    fn monotonic(&self) -> Duration {
        Duration::ZERO
    }
}
impl Entropy for BenchEnvironment {
    fn fill(&self, bytes: &mut [u8]) {
        for chunk in bytes.chunks_mut(8) {
            chunk.copy_from_slice(&RandomState::new().hash_one(0).to_be_bytes()[..chunk.len()]);
        }
    }
}

struct EchoServer;
#[async_trait]
impl LinkHandler for EchoServer {
    async fn handle_call(&self, _: &Peer, _: Service, request: Bytes) -> Option<Bytes> {
        Some(request)
    }
    async fn handle_stream(&self, _: &Peer, _: Service, mut stream: Box<dyn FrameStream>) {
        while let Ok(Some(_)) = stream.receive().await {}
    }
}

fn start_node(authority: &CertificateAuthority, node: u64, peers: BTreeMap<NodeId, std::net::SocketAddr>) -> QuicLink {
    let identity = NodeIdentity {
        cluster: "bench".into(),
        environment: Environment::Development,
        region: RegionId::new(1),
        region_name: "eu".into(),
        node: NodeId::new(node),
        node_name: format!("eu-{node}"),
        zone: "protected".into(),
    };
    let issued = authority.issue_node(&identity, NOW_MS, &BenchEnvironment).expect("issues");
    let link = QuicLink::bind(QuicOptions {
        address: "127.0.0.1:0".parse().expect("an address"),
        feature_version: 1,
        certificate_pem: issued.certificate_pem,
        key_pem: issued.key_pem,
        roots_pem: authority.certificate_pem().to_owned(),
        peers: peers.into_iter().map(|(node, address)| (node, address.into())).collect(),
        is_allowed: Arc::new(|_: &Peer| true),
        clock: Arc::new(BenchEnvironment),
        entropy: Arc::new(BenchEnvironment),
    })
    .expect("binds");
    link.serve(Arc::new(EchoServer));
    link
}

async fn bench_calls(link: &Arc<QuicLink>, size_bytes: usize, in_flight: usize, calls_per_task: usize) {
    let body = Bytes::from(vec![7; size_bytes]);
    let start = Instant::now();
    let mut tasks = tokio::task::JoinSet::new();
    for _ in 0..in_flight {
        let link = link.clone();
        let body = body.clone();
        tasks.spawn(async move {
            for _ in 0..calls_per_task {
                link.call(SERVER, Service::Raft, body.clone(), Duration::from_secs(10)).await.expect("responds");
            }
        });
    }
    tasks.join_all().await;
    let elapsed = start.elapsed();
    let rate = (in_flight * calls_per_task) as f64 / elapsed.as_secs_f64();
    let latency_us = elapsed.as_secs_f64() * 1e6 / calls_per_task as f64;
    println!("{size_bytes:>8} B, {in_flight:>3} in flight: {rate:>9.0} calls/s, {latency_us:>7.0} µs each");
}

#[tokio::main]
async fn main() {
    let authority = CertificateAuthority::create_offline("bench", NOW_MS, &BenchEnvironment).expect("creates");
    let server = start_node(&authority, 2, BTreeMap::new());
    let server_address = server.local_address().expect("is bound");
    let client = Arc::new(start_node(&authority, 1, BTreeMap::from([(SERVER, server_address)])));
    bench_calls(&client, 64, 1, 2_000).await;
    bench_calls(&client, 64, 1, 10_000).await;
    bench_calls(&client, 64, 64, 4_000).await;
    bench_calls(&client, 16 * 1024, 64, 300).await;
    let start = Instant::now();
    let frame = Bytes::from(vec![7; 1 << 20]);
    let mut stream = client.open_stream(SERVER, Service::Snapshot).await.expect("opens");
    for _ in 0..512 {
        stream.send(frame.clone()).await.expect("sends");
    }
    let (sink, mut source) = stream.split();
    drop(sink);
    assert_eq!(source.receive().await, Ok(None));
    println!("one stream, 512 MiB: {:.0} MiB/s", 512.0 / start.elapsed().as_secs_f64());
}
