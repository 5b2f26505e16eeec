//! Links over QUIC with mutual TLS: one connection per pair of nodes, one stream per call.
//!
//! Either node can dial, and calls use the connection in both directions. If two nodes dial each other at the same
//! time, both connections stay open, and the one dialled by the lower node id is used. A connection counts only after
//! both sides have sent a hello: with TLS 1.3 a client is connected before the server has checked its certificate.
//! The hello names the feature version, and only neighbouring ones connect.
//!
//! [`Service::Blob`] has a second, *bulk* connection, dialled at its first use. Its windows, limit of streams and
//! congestion control are its own, so that no number of transfers makes a call wait for them.
//!
//! Received data must never cause a panic, and each service has its own limits.
//!
//! Start at [`QuicLink`]. `slot` tracks the connection to one peer, `dial` opens connections, and `serve` accepts them.

mod admission;
mod call;
mod compat;
mod dial;
mod dns;
mod duplicate;
mod error;
mod hello;
mod liveness;
mod self_test;
mod serve;
mod shared;
mod slot;
mod stream;
mod tls;

pub use admission::AdmissionPolicy;
pub use error::QuicError;
pub use slot::PeerStatus;

use crate::frame::{Decoder, StreamHeader};
use crate::identity::NodeIdentity;
use crate::link::{FRAME_BYTES_MAX, FrameStream, Link, LinkError, LinkHandler, Peer, Service};
use arc_swap::ArcSwap;
use async_trait::async_trait;
use bytes::Bytes;
use call::OpenStream;
use error::CloseCode;
use model::NodeId;
use model::address::Address;
use model::entropy::Entropy;
use model::time::Clock;
use quinn::crypto::rustls::{QuicClientConfig, QuicServerConfig};
use quinn::udp::UdpSocketState;
use quinn::{Endpoint, EndpointConfig, MtuDiscoveryConfig, TransportConfig, VarInt};
use shared::{LinkState, ServiceLimits};
use slot::PeerSlot;
use std::collections::{BTreeMap, VecDeque};
use std::io;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, OnceLock};
use std::time::Duration;
use stream::QuicStream;
use tokio::runtime::Handle;
use tokio::sync::{Semaphore, watch};
use tokio::task::JoinSet;
use tokio::time::{Instant, timeout, timeout_at};

/// Time without received packets after which a connection is lost.
pub const IDLE_TIMEOUT: Duration = Duration::from_secs(6);
/// Interval of keep-alive packets, which the dialling side sends.
pub const KEEP_ALIVE_INTERVAL: Duration = Duration::from_secs(3);
/// Maximum number of open streams, including calls, that a node may start on one connection. Further ones wait.
const STREAMS_MAX: u32 = 1024;
/// Maximum number of concurrent calls and streams per service, from all nodes together. Further ones are refused.
const CALLS_MAX: usize = 512;
/// Maximum size in KiB of concurrent call bodies per service. Further bodies are read later.
const CALLS_KIB_MAX: u32 = 64 * 1024;
/// Maximum number of unread bytes per stream: 100 ms at 100 Mbit/s is 1.25 MB.
const STREAM_WINDOW_BYTES: u32 = 2 * 1024 * 1024;
/// Maximum number of unread bytes per connection; large, so that a few unread streams do not block calls.
const CONNECTION_WINDOW_BYTES: u32 = 64 * 1024 * 1024;
/// Maximum number of unacknowledged bytes sent on one connection.
const SEND_WINDOW_BYTES: u64 = 16 * 1024 * 1024;
/// Maximum UDP payload; each connection discovers the MTU of its path up to this. `quinn` hands the kernel up to ten
/// packets at once, which fail silently if together they exceed the largest UDP packet.
const PACKET_BYTES_MAX: u16 = 65_507 / 10;
/// Requested size of the socket's receive buffer; Linux grants at most `net.core.rmem_max`. A burst that overflows it
/// also loses packets of Raft.
const SOCKET_BUFFER_BYTES: usize = 4 * 1024 * 1024;
/// Timeout for opening a stream, including dialling and waiting for another stream to end.
const OPEN_TIMEOUT: Duration = Duration::from_secs(5);
/// Maximum time that `close` waits until the other nodes have been notified.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(1);

/// The options of a link.
pub struct QuicOptions {
    /// The UDP address to listen on.
    pub address: SocketAddr,
    /// The newest feature version of this binary. A peer's may differ by one.
    pub feature_version: u8,
    /// The certificate of this node, which contains its identity.
    pub certificate_pem: String,
    pub key_pem: String,
    /// The certificate of the cluster's authority, or several while it is being replaced.
    pub roots_pem: String,
    /// The addresses of the other nodes.
    pub peers: BTreeMap<NodeId, Address>,
    /// Returns whether a peer is part of the cluster: see [`crate::identity::is_cluster_member`].
    pub is_allowed: Arc<dyn Fn(&Peer) -> bool + Send + Sync>,
    /// The clock for checking the validity of certificates.
    pub clock: Arc<dyn Clock>,
    /// The source of randomness for jitter and for the id of this process start.
    pub entropy: Arc<dyn Entropy>,
}

/// The status and counters of a link since its start.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct QuicStatus {
    pub peers: BTreeMap<NodeId, PeerStatus>,
    /// Number of accepted incoming connections.
    pub accepted: u64,
    /// Number of refused connections: incoming ones, and those to nodes of other releases.
    pub refused: u64,
    /// The latest refusals: address and reason.
    pub refusals: Vec<(SocketAddr, String)>,
    /// Number of calls and streams refused because too many were running.
    pub overloaded: u64,
}

/// The network interface of a node over QUIC. Dropping it stops all of its tasks.
pub struct QuicLink {
    shared: Arc<LinkState>,
    credentials: Arc<tls::TlsCredentials>,
    clock: Arc<dyn Clock>,
}

impl QuicLink {
    /// Starts to listen. Calls work at once; incoming ones are handled after [`Link::serve`]. Needs a Tokio runtime.
    pub fn bind(options: QuicOptions) -> Result<Self, QuicError> {
        let (key, identity, reset_key) = tls::read_credentials(&options.certificate_pem, &options.key_pem)?;
        let credentials = tls::TlsCredentials::new(key);
        let (client, server) = tls::build_configs(&credentials, &options.roots_pem, Arc::clone(&options.clock))?;
        let bind_error = |error| QuicError::Bind { address: options.address, error };
        let endpoint = listen(options.address, server, reset_key, options.entropy.clone()).map_err(bind_error)?;
        let local = identity.node;
        let slots = options.peers.into_iter().filter(|(node, _)| *node != local);
        let shared = LinkState {
            endpoint,
            client_config: ArcSwap::from_pointee(client_config(client)),
            admission: watch::Sender::new(None),
            removed_by: watch::Sender::new(None),
            duplicate_reported_by: watch::Sender::new(None),
            identity,
            feature_version: options.feature_version,
            is_allowed: options.is_allowed,
            boot_id: options.entropy.random_u64(),
            entropy: options.entropy,
            slots: Mutex::new(slots.map(|(node, address)| (node, PeerSlot::new(node, Some(address)))).collect()),
            dns: dns::DnsCache::with_system_resolver(),
            handler: OnceLock::new(),
            runtime: Handle::current(),
            bulk_runtime: OnceLock::new(),
            tasks: Mutex::new(JoinSet::new()),
            service_limits: (0..=u8::MAX)
                .filter_map(crate::frame::service_from_number)
                .map(|service| {
                    let body_kib = Semaphore::new(CALLS_KIB_MAX as usize);
                    (service, ServiceLimits { calls: Semaphore::new(CALLS_MAX), body_kib })
                })
                .collect(),
            accepted: AtomicU64::new(0),
            refused: AtomicU64::new(0),
            refusals: Mutex::new(VecDeque::new()),
            overloaded: AtomicU64::new(0),
        };
        Ok(Self { shared: Arc::new(shared), credentials, clock: options.clock })
    }

    /// Makes the checks of [`Self::bind`]: the certificate names a node, the key belongs to it, and the authorities can
    /// be read. Returns the node's identity.
    pub fn check_credentials(certificate_pem: &str, key_pem: &str, roots_pem: &str) -> Result<NodeIdentity, QuicError> {
        let (_, identity, _) = tls::read_credentials(certificate_pem, key_pem)?;
        tls::read_roots(roots_pem)?;
        Ok(identity)
    }

    /// Runs later bulk connections on another runtime: their encryption, their sending and their handlers.
    pub fn run_bulk_on(&self, runtime: Handle) {
        self.shared.bulk_runtime.get_or_init(|| runtime);
    }

    pub fn identity(&self) -> &NodeIdentity {
        &self.shared.identity
    }

    pub fn local_address(&self) -> io::Result<SocketAddr> {
        self.shared.endpoint.local_addr()
    }

    /// Sets the address of a node for later connections. An existing connection stays open.
    pub fn set_peer(&self, node: NodeId, address: impl Into<Address>) {
        if node != self.shared.identity.node {
            self.shared.get_or_create_slot(node).set_address(Some(address.into()));
        }
    }

    /// Removes a node that has left the cluster, and closes its connection.
    pub fn remove_peer(&self, node: NodeId) {
        let slot = self.shared.slots.lock().expect("lock poisoned").remove(&node);
        if let Some(slot) = slot {
            slot.close(CloseCode::Rejected, "no longer in this cluster");
        }
    }

    /// Uses another certificate of the same node for later connections. Existing connections stay open.
    pub fn reload_certificate(&self, certificate_pem: &str, key_pem: &str) -> Result<(), QuicError> {
        let (key, identity, _) = tls::read_credentials(certificate_pem, key_pem)?;
        if identity != self.shared.identity {
            return Err(QuicError::WrongIdentity(Box::new(identity)));
        }
        self.credentials.replace(key);
        Ok(())
    }

    /// Replaces the authorities and the rules for peers. Closes each connection that they, or `is_allowed`, now refuse.
    pub fn set_admission(&self, admission: AdmissionPolicy) -> Result<(), QuicError> {
        let configs = tls::build_configs(&self.credentials, &admission.roots_pem(), Arc::clone(&self.clock));
        // The rules come first, and even without usable roots: a new authority must never count without them.
        self.shared.admission.send_replace(Some(admission));
        let (client, server) = configs?;
        self.shared.client_config.store(Arc::new(client_config(client)));
        self.shared.endpoint.set_server_config(Some(server_config(server)));
        Ok(())
    }

    /// Dials all peers. Returns once a majority of the nodes is connected, this one included, or all dials have ended.
    pub async fn connect_to_majority(&self) {
        let mut dials = self.dial_all();
        let mut missing = dials.len().div_ceil(2);
        while missing > 0 {
            let Some(dialled) = dials.join_next().await else { return };
            missing -= usize::from(dialled.unwrap_or(false));
        }
    }

    fn dial_all(&self) -> JoinSet<bool> {
        let slots: Vec<Arc<PeerSlot>> = self.shared.slots.lock().expect("lock poisoned").values().cloned().collect();
        let dial = |shared, slot| async move { dial::get_or_dial(&shared, &slot).await.is_ok() };
        slots.into_iter().map(|slot| dial(Arc::clone(&self.shared), slot)).collect()
    }

    /// Returns a reason for each peer that was refused because of its feature version.
    pub fn version_mismatches(&self) -> Vec<String> {
        self.status().peers.into_values().filter_map(|peer| peer.version_mismatch).collect()
    }

    /// Waits until a dialled peer has refused this node as a removed one, and returns that peer.
    pub async fn wait_removed(&self) -> NodeId {
        wait_until_set(&self.shared.removed_by).await
    }

    /// Waits until a dialled peer has refused this process as the second one of its node, and returns that peer.
    pub async fn wait_duplicate_detected(&self) -> NodeId {
        wait_until_set(&self.shared.duplicate_reported_by).await
    }

    pub fn status(&self) -> QuicStatus {
        let shared = &self.shared;
        let slots = shared.slots.lock().expect("lock poisoned").clone();
        QuicStatus {
            peers: slots.into_iter().map(|(node, slot)| (node, slot.status())).collect(),
            accepted: shared.accepted.load(Ordering::Relaxed),
            refused: shared.refused.load(Ordering::Relaxed),
            refusals: shared.refusals.lock().expect("lock poisoned").iter().cloned().collect(),
            overloaded: shared.overloaded.load(Ordering::Relaxed),
        }
    }
}

async fn wait_until_set(peer: &watch::Sender<Option<NodeId>>) -> NodeId {
    let mut changes = peer.subscribe();
    loop {
        let current = *changes.borrow_and_update();
        if let Some(peer) = current {
            return peer;
        }
        let _ = changes.changed().await;
    }
}

impl Drop for QuicLink {
    fn drop(&mut self) {
        self.shared.endpoint.close(CloseCode::Closing.into(), b"closing");
        self.shared.tasks.lock().expect("lock poisoned").abort_all();
    }
}

#[async_trait]
impl Link for QuicLink {
    async fn call(
        &self,
        to: NodeId,
        service: Service,
        request: Bytes,
        idle_timeout: Duration,
    ) -> Result<Bytes, LinkError> {
        if request.len() > FRAME_BYTES_MAX {
            return Err(LinkError::TooLarge { size_bytes: request.len() });
        }
        let deadline = Instant::now() + idle_timeout;
        let opened = timeout_at(deadline, self.shared.open_stream(to, service)).await;
        let Ok(Ok(opened)) = opened else { return Err(LinkError::Unreachable(to)) };
        if service == Service::Call && opened.slot.is_previous_release() {
            return compat::call(opened, request, (deadline, idle_timeout)).await;
        }
        call::exchange(opened, service, request, (deadline, idle_timeout)).await
    }

    async fn find_version_mismatches(&self) -> Vec<String> {
        let mut dials = self.dial_all();
        while dials.join_next().await.is_some() {}
        self.version_mismatches()
    }

    async fn open_stream(&self, to: NodeId, service: Service) -> Result<Box<dyn FrameStream>, LinkError> {
        let opened = timeout(OPEN_TIMEOUT, self.shared.open_stream(to, service)).await;
        let OpenStream { slot, mut send, receive, .. } = opened.unwrap_or(Err(LinkError::Unreachable(to)))?;
        let header = Bytes::copy_from_slice(&StreamHeader::Stream(service).encode());
        send.write_chunk(header).await.map_err(|_| LinkError::Closed(to))?;
        Ok(Box::new(QuicStream::new(slot, send, receive, Decoder::default())))
    }

    fn serve(&self, handler: Arc<dyn LinkHandler>) {
        if self.shared.handler.set(handler).is_ok() {
            self.shared.spawn(false, serve::accept_connections(self.shared.clone()));
        }
    }

    async fn close(&self) {
        self.shared.endpoint.close(CloseCode::Closing.into(), b"closing");
        let mut tasks = std::mem::take(&mut *self.shared.tasks.lock().expect("lock poisoned"));
        tasks.shutdown().await;
        for slot in self.shared.slots.lock().expect("lock poisoned").values() {
            // Wakes callers that wait for a stopped dial.
            slot.on_dial_failed("closing".to_owned(), 0);
            Arc::clone(slot).select(true).on_dial_failed("closing".to_owned(), 0);
        }
        let _ = timeout(CLOSE_TIMEOUT, self.shared.endpoint.wait_idle()).await;
    }
}

fn listen(
    address: SocketAddr,
    server: QuicServerConfig,
    reset_key: tls::ResetKey,
    entropy: Arc<dyn Entropy>,
) -> io::Result<Endpoint> {
    let mut endpoint = EndpointConfig::new(Arc::new(reset_key));
    endpoint.max_udp_payload_size(PACKET_BYTES_MAX).expect("QUIC allows packets of this size");
    endpoint.cid_generator(move || Box::new(tls::RandomConnectionIds(entropy.clone())));
    let socket = std::net::UdpSocket::bind(address)?;
    // A system that refuses the size keeps its default.
    let _ = UdpSocketState::new((&socket).into())?.set_recv_buffer_size((&socket).into(), SOCKET_BUFFER_BYTES);
    Endpoint::new(endpoint, Some(server_config(server)), socket, Arc::new(quinn::TokioRuntime))
}

fn server_config(server: QuicServerConfig) -> quinn::ServerConfig {
    let mut server = quinn::ServerConfig::with_crypto(Arc::new(server));
    server.transport_config(Arc::new(transport_config(None))).migration(false).max_incoming(serve::HANDSHAKES_MAX);
    server
}

fn client_config(client: QuicClientConfig) -> quinn::ClientConfig {
    let mut client = quinn::ClientConfig::new(Arc::new(client));
    client.transport_config(Arc::new(transport_config(Some(KEEP_ALIVE_INTERVAL))));
    client
}

/// Returns the transport settings. Only the dialling side sends keep-alives; their acknowledgements cover the way back.
fn transport_config(keep_alive: Option<Duration>) -> TransportConfig {
    let mut transport = TransportConfig::default();
    let mut discovery = MtuDiscoveryConfig::default();
    discovery.upper_bound(PACKET_BYTES_MAX);
    transport
        .max_concurrent_bidi_streams(STREAMS_MAX.into())
        .max_concurrent_uni_streams(VarInt::from_u32(0))
        .max_idle_timeout(Some(IDLE_TIMEOUT.try_into().expect("idle timeout fits a QUIC varint")))
        .keep_alive_interval(keep_alive)
        .stream_receive_window(STREAM_WINDOW_BYTES.into())
        .receive_window(CONNECTION_WINDOW_BYTES.into())
        .send_window(SEND_WINDOW_BYTES)
        .mtu_discovery_config(Some(discovery))
        .initial_rtt(Duration::from_millis(100))
        .datagram_receive_buffer_size(None);
    transport
}

impl LinkState {
    /// Opens a stream to a node, over its connection or a new one. If this fails, nothing was sent.
    async fn open_stream(self: &Arc<Self>, to: NodeId, service: Service) -> Result<OpenStream, LinkError> {
        let slot = self.slots.lock().expect("lock poisoned").get(&to).cloned();
        let slot = slot.ok_or(LinkError::Unreachable(to))?.select(service == Service::Blob);
        // The loss of a connection may only be detected on use. In that case one new connection is tried.
        for _ in 0..2 {
            let connection = dial::get_or_dial(self, &slot).await?;
            if let Ok((send, receive)) = connection.open_bi().await {
                return Ok(OpenStream { slot, connection, send, receive });
            }
        }
        Err(LinkError::Unreachable(to))
    }
}
