//! The conformance suite that every implementation of `Link` must pass.

use async_trait::async_trait;
use bytes::Bytes;
use model::{NodeId, RegionId};
use std::net::IpAddr;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;
use tokio::sync::{Notify, mpsc};
use transport::{FRAME_BYTES_MAX, FrameStream, Link, LinkError, LinkHandler, Peer, Service};

pub const TIMEOUT: Duration = Duration::from_secs(20);

/// A handler whose behaviour depends on the service. It echoes calls, except that `Propose` returns the caller's
/// identity, `Forward` is refused and `Home` never responds. Streams of `Pull` and `Blob` are echoed, and those of
/// `Snapshot` are not read before `proceed`.
#[derive(Default)]
pub struct EchoHandler {
    pub frames_received: AtomicUsize,
    pub proceed: Notify,
    pub stream_results: Option<mpsc::UnboundedSender<Option<LinkError>>>,
    pub unknown_peer: OnceLock<(Peer, IpAddr)>,
}

#[async_trait]
impl LinkHandler for EchoHandler {
    async fn on_unknown_peer(&self, peer: &Peer, address: IpAddr) {
        self.unknown_peer.get_or_init(|| (peer.clone(), address));
    }

    async fn handle_call(&self, peer: &Peer, service: Service, request: Bytes) -> Option<Bytes> {
        match service {
            Service::Forward => None,
            Service::Home => std::future::pending().await,
            Service::Propose => Some(Bytes::from(format!("{} {} {}", peer.node, peer.region, peer.zone))),
            _ => Some(request),
        }
    }

    async fn handle_stream(&self, _: &Peer, service: Service, mut stream: Box<dyn FrameStream>) {
        if service == Service::Snapshot {
            self.proceed.notified().await;
        }
        let failure = loop {
            match stream.receive().await {
                Ok(Some(frame)) => {
                    self.frames_received.fetch_add(1, Ordering::SeqCst);
                    if matches!(service, Service::Pull | Service::Blob) && stream.send(frame).await.is_err() {
                        break None;
                    }
                }
                Ok(None) => break None,
                Err(error) => break Some(error),
            }
        };
        if let Some(results) = &self.stream_results {
            let _ = results.send(failure);
        }
    }
}

pub fn peer(node: u64) -> Peer {
    Peer { node: NodeId::new(node), region: RegionId::new(node as u16), zone: "protected".into() }
}

pub fn body(size: usize) -> Bytes {
    (0..size).map(|index| (index * 31 + index / 256) as u8).collect::<Vec<_>>().into()
}

/// Runs the suite. `a` is node 1; `b` is node 2 and serves `echo`. Both can call each other.
pub async fn run_suite(a: Arc<dyn Link>, b: Arc<dyn Link>, echo: Arc<EchoHandler>) {
    a.serve(Arc::new(EchoHandler::default()));
    b.serve(echo.clone());
    check_calls(&*a, &*b).await;
    check_concurrent_calls(&a).await;
    check_streams(&*a, &echo).await;
    check_back_pressure(&*a, &echo).await;
    check_drop_finishes_stream(&*a).await;
}

async fn check_calls(a: &dyn Link, b: &dyn Link) {
    let node_1 = NodeId::new(1);
    let node_2 = NodeId::new(2);
    for size in [0, 1, 1_000, 3_000_000] {
        assert_eq!(a.call(node_2, Service::Raft, body(size), TIMEOUT).await, Ok(body(size)), "{size}");
    }
    assert_eq!(a.call(node_2, Service::Propose, Bytes::new(), TIMEOUT).await, Ok("n1 r1 protected".into()));
    assert_eq!(b.call(node_1, Service::Propose, Bytes::new(), TIMEOUT).await, Ok("n2 r2 protected".into()));
    assert_eq!(a.call(node_2, Service::Forward, body(5), TIMEOUT).await, Err(LinkError::Refused(node_2)));
    let short = Duration::from_millis(50);
    assert_eq!(a.call(node_2, Service::Home, body(5), short).await, Err(LinkError::Timeout(node_2)));
    let size_bytes = FRAME_BYTES_MAX + 1;
    let large = Bytes::from(vec![0; size_bytes]);
    assert_eq!(a.call(node_2, Service::Raft, large.clone(), TIMEOUT).await, Err(LinkError::TooLarge { size_bytes }));
    let largest = large.slice(1..);
    assert_eq!(a.call(node_2, Service::Raft, largest.clone(), TIMEOUT).await, Ok(largest));
    for unreachable in [node_1, NodeId::new(99)] {
        assert_eq!(
            a.call(unreachable, Service::Raft, body(1), TIMEOUT).await,
            Err(LinkError::Unreachable(unreachable))
        );
        assert!(matches!(a.open_stream(unreachable, Service::Pull).await, Err(LinkError::Unreachable(_))));
    }
}

async fn check_concurrent_calls(a: &Arc<dyn Link>) {
    let mut tasks = tokio::task::JoinSet::new();
    for index in 0..64 {
        let a = a.clone();
        tasks.spawn(async move {
            for round in 0..8 {
                let request = body(index * 97 + round);
                assert_eq!(a.call(NodeId::new(2), Service::Raft, request.clone(), TIMEOUT).await, Ok(request));
            }
        });
    }
    while let Some(result) = tasks.join_next().await {
        result.expect("a caller panicked");
    }
}

async fn check_streams(a: &dyn Link, echo: &EchoHandler) {
    let before = echo.frames_received.load(Ordering::SeqCst);
    let mut stream = a.open_stream(NodeId::new(2), Service::Pull).await.expect("opens");
    for size in [0, 1, 100_000] {
        stream.send(body(size)).await.expect("sends");
        assert_eq!(stream.receive().await, Ok(Some(body(size))));
    }
    let size_bytes = FRAME_BYTES_MAX + 1;
    assert_eq!(stream.send(Bytes::from(vec![0; size_bytes])).await, Err(LinkError::TooLarge { size_bytes }));
    let (mut sink, mut source) = stream.split();
    let sending = async {
        for size in 0..200 {
            sink.send(body(size * 50)).await.expect("sends");
        }
        drop(sink);
    };
    let receiving = async {
        for size in 0..200 {
            assert_eq!(source.receive().await, Ok(Some(body(size * 50))), "frame {size}");
        }
        assert_eq!(source.receive().await, Ok(None));
        assert_eq!(source.receive().await, Ok(None));
    };
    tokio::join!(sending, receiving);
    assert_eq!(echo.frames_received.load(Ordering::SeqCst), before + 203);
}

/// The sender blocks long before 64 MiB while the receiver does not read. Everything arrives once it does.
async fn check_back_pressure(a: &dyn Link, echo: &EchoHandler) {
    const FRAMES: usize = 64;
    let before = echo.frames_received.load(Ordering::SeqCst);
    let mut stream = a.open_stream(NodeId::new(2), Service::Snapshot).await.expect("opens");
    let frame = body(1 << 20);
    let mut sent = 0;
    let filling = async {
        while sent < FRAMES {
            stream.send(frame.clone()).await.expect("sends");
            sent += 1;
        }
    };
    assert!(tokio::time::timeout(Duration::from_millis(500), filling).await.is_err(), "the sender never waited");
    assert!(sent < FRAMES / 2, "{sent} MiB were taken");
    drop(stream);
    echo.proceed.notify_one();
    // The cancelled send may have left a partial frame, which must not be counted.
    let mut stream = a.open_stream(NodeId::new(2), Service::Snapshot).await.expect("opens");
    echo.proceed.notify_one();
    for _ in 0..FRAMES {
        stream.send(frame.clone()).await.expect("sends");
    }
    let (sink, mut source) = stream.split();
    drop(sink);
    assert_eq!(source.receive().await, Ok(None), "the other side has read all and finished");
    assert!(echo.frames_received.load(Ordering::SeqCst) >= before + FRAMES);
}

async fn check_drop_finishes_stream(a: &dyn Link) {
    let stream = a.open_stream(NodeId::new(2), Service::Pull).await.expect("opens");
    let (sink, mut source) = stream.split();
    drop(sink);
    assert_eq!(source.receive().await, Ok(None));
}
