//! A test cluster of QUIC nodes in this process, on ports chosen by the system.

use model::cluster::Environment;
use model::entropy::Entropy;
use model::time::Clock;
use model::{NodeId, RegionId};
use std::collections::BTreeMap;
use std::hash::{BuildHasher, RandomState};
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;
use transport::{CertificateAuthority, IssuedCertificate, Link, NodeIdentity, Peer, QuicLink, QuicOptions};

pub const NOW_MS: u64 = 1_800_000_000_000;
pub const YEAR_MS: u64 = 365 * 86_400_000;

pub struct RandomEntropy;
impl Entropy for RandomEntropy {
    fn fill(&self, bytes: &mut [u8]) {
        for chunk in bytes.chunks_mut(8) {
            let number = RandomState::new().hash_one(chunk.len()).to_be_bytes();
            chunk.copy_from_slice(&number[..chunk.len()]);
        }
    }
}

/// A wall clock set by tests.
pub struct ManualClock(pub AtomicU64);
impl Clock for ManualClock {
    fn wall_ms(&self) -> u64 {
        self.0.load(Ordering::SeqCst)
    }
    fn monotonic(&self) -> Duration {
        Duration::ZERO
    }
}

pub fn identity(node: u64) -> NodeIdentity {
    NodeIdentity {
        cluster: "mesh".into(),
        environment: Environment::Development,
        region: RegionId::new(node as u16),
        region_name: format!("region{node}"),
        node: NodeId::new(node),
        node_name: format!("node{node}"),
        zone: "protected".into(),
    }
}

pub struct Mesh {
    pub authority: CertificateAuthority,
    pub clock: Arc<ManualClock>,
}

impl Mesh {
    pub fn new() -> Self {
        let authority = CertificateAuthority::create_offline("mesh", NOW_MS, &RandomEntropy).expect("creates");
        Self { authority, clock: Arc::new(ManualClock(AtomicU64::new(NOW_MS))) }
    }

    pub fn issue(&self, node: u64) -> IssuedCertificate {
        self.authority.issue_node(&identity(node), self.clock.wall_ms(), &RandomEntropy).expect("issues")
    }

    /// Returns the options of a node. Node `n` is in region `n` and zone "protected".
    pub fn options(&self, issued: IssuedCertificate, peers: &[(u64, SocketAddr)]) -> QuicOptions {
        QuicOptions {
            address: "127.0.0.1:0".parse().expect("an address"),
            feature_version: 5,
            certificate_pem: issued.certificate_pem,
            key_pem: issued.key_pem,
            roots_pem: self.authority.certificate_pem().to_owned(),
            peers: peers
                .iter()
                .map(|(node, address)| (NodeId::new(*node), (*address).into()))
                .collect::<BTreeMap<_, _>>(),
            is_allowed: Arc::new(|peer: &Peer| *peer == identity(peer.node.get()).peer()),
            clock: self.clock.clone(),
            entropy: Arc::new(RandomEntropy),
        }
    }

    pub fn node(&self, node: u64, peers: &[(u64, SocketAddr)]) -> Arc<QuicLink> {
        Arc::new(QuicLink::bind(self.options(self.issue(node), peers)).expect("binds"))
    }

    /// Creates a node that serves calls.
    pub fn server(&self, node: u64, peers: &[(u64, SocketAddr)]) -> Arc<QuicLink> {
        let link = self.node(node, peers);
        link.serve(Arc::new(crate::conformance::EchoHandler::default()));
        link
    }
}

pub fn address(link: &QuicLink) -> SocketAddr {
    link.local_address().expect("is bound")
}

/// Waits until `poll` returns a value, because the peer's tasks run independently of the test.
pub async fn eventually<T>(mut poll: impl FnMut() -> Option<T>) -> T {
    let polling = async {
        loop {
            if let Some(value) = poll() {
                return value;
            }
            tokio::time::sleep(Duration::from_millis(2)).await;
        }
    };
    tokio::time::timeout(Duration::from_secs(20), polling).await.expect("condition not met within 20 s")
}
