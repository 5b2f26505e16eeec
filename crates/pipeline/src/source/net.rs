//! Accepting connections. Their number is limited in total and per peer. TLS handshakes run outside the accept loop and
//! have a time limit.
//!
//! This module does not interpret the data. TCP keep-alive detects peers that disappeared.

use super::SourceCounters;
use super::counters::add;
use crate::resource::{OpenError, SettingError};
use crate::tls::{RELOAD_INTERVAL, ReloadingTlsConfig, ServerTls};
use model::time::Clock;
use parking_lot::Mutex;
use socket2::{SockRef, TcpKeepalive};
use std::collections::BTreeMap;
use std::future::Future;
use std::io;
use std::net::{IpAddr, Ipv6Addr, SocketAddr};
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::task::{Context, Poll};
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::{TcpListener, TcpStream};
use tokio::task::{AbortHandle, Id, JoinSet};
use tokio_rustls::TlsAcceptor;
use tokio_rustls::server::TlsStream;

/// The default limit for the connections of a listener. Further peers wait in the kernel's queue.
pub const CONNECTIONS_MAX: usize = 256;
/// The default limit for the connections of one peer. Further ones are closed immediately.
pub const PEER_CONNECTIONS_MAX: usize = 64;
/// The time limit for a TLS handshake.
pub const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(10);
/// The delay after a connection could not be accepted.
const ACCEPT_RETRY_INTERVAL: Duration = Duration::from_millis(50);
/// The interval at which a full listener looks for idle connections to close.
const EVICT_INTERVAL: Duration = Duration::from_secs(5);
/// The TCP keep-alive settings: idle time, interval and number of probes.
const KEEP_ALIVE: (Duration, Duration, u32) = (Duration::from_secs(60), Duration::from_secs(15), 4);

pub(super) fn default_peer_connections_max() -> usize {
    PEER_CONNECTIONS_MAX
}

/// Returns the error if the limit for one peer's connections is out of range.
pub(super) fn validate_peer_connections(peer_connections_max: usize) -> Option<SettingError> {
    let is_valid = (1..=CONNECTIONS_MAX).contains(&peer_connections_max);
    let advice = format!("write a number from 1 to {CONNECTIONS_MAX}: a listener has no more connections");
    (!is_valid).then(|| SettingError::new("peer_connections_max", advice))
}

/// The remote address. For IPv6 it is the /64 network, because a single machine may use all of it. The HTTP source
/// hashes the `Debug` output into event ids, so that output must stay the same across releases.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Peer(IpAddr);

impl Peer {
    pub(super) fn new(address: IpAddr) -> Self {
        match address.to_canonical() {
            IpAddr::V6(address) => Self(Ipv6Addr::from_bits(address.to_bits() & (u128::MAX << 64)).into()),
            address => Self(address),
        }
    }
}

/// A listening socket and the settings of its connections.
pub(super) struct Listener {
    socket: TcpListener,
    pub(super) address: SocketAddr,
    tls: Option<Arc<ReloadingTlsConfig>>,
    reload_interval: Duration,
    connections_max: usize,
    peer_connections_max: usize,
    /// The idle time after which a full listener may close a connection to make room; never by default.
    evict_after: Duration,
    clock: Arc<dyn Clock>,
    counters: Arc<SourceCounters>,
}

impl Listener {
    /// Binds the address and reads the certificates.
    pub(super) async fn bind(
        address: SocketAddr,
        tls: Option<&ServerTls>,
        protocols: &'static [&'static [u8]],
        clock: Arc<dyn Clock>,
        counters: Arc<SourceCounters>,
    ) -> Result<Self, OpenError> {
        let tls = tls.map(|tls| ReloadingTlsConfig::open(tls.clone(), protocols)).transpose()?.map(Arc::new);
        let bind_error = |error| OpenError::Bind { address, error };
        let socket = TcpListener::bind(address).await.map_err(bind_error)?;
        let address = socket.local_addr().map_err(bind_error)?;
        Ok(Self {
            socket,
            address,
            tls,
            reload_interval: RELOAD_INTERVAL,
            connections_max: CONNECTIONS_MAX,
            peer_connections_max: PEER_CONNECTIONS_MAX,
            evict_after: Duration::MAX,
            clock,
            counters,
        })
    }

    /// Sets the minimum interval between checks for changed certificates.
    pub(super) fn set_reload_interval(&mut self, interval: Duration) {
        self.reload_interval = interval;
    }

    pub(super) fn set_connections_max(&mut self, count: usize) {
        self.connections_max = count;
    }

    /// Sets the idle time after which a full listener may close a connection to make room.
    pub(super) fn set_evict_after(&mut self, idle: Duration) {
        self.evict_after = idle;
    }

    pub(super) fn set_peer_connections_max(&mut self, count: usize) {
        self.peer_connections_max = count;
    }

    /// Serves connections until `shutdown` is ready. Then drops those that are still open.
    pub(super) async fn run<S, F>(self, shutdown: impl Future<Output = ()>, serve: S)
    where
        S: Fn(ClientStream, Peer) -> F + Clone + Send + 'static,
        F: Future<Output = io::Result<()>> + Send,
    {
        let mut connections: JoinSet<()> = JoinSet::new();
        let peers = Arc::<PeerCounts>::default();
        // For each connection's task, the handle that closes it and the time of its last read.
        let mut activity: BTreeMap<Id, (AbortHandle, LastRead)> = BTreeMap::new();
        tokio::pin!(shutdown);
        loop {
            let is_full = connections.len() >= self.connections_max;
            // A full listener accepts a connection only if it can close an idle one instead.
            let victim = if is_full { self.eviction_candidate(&activity) } else { None };
            tokio::select! {
                biased;
                () = &mut shutdown => return,
                Some(ended) = connections.join_next_with_id(), if !connections.is_empty() => {
                    activity.remove(&ended.map_or_else(|error| error.id(), |(id, ())| id));
                }
                () = tokio::time::sleep(EVICT_INTERVAL), if is_full && victim.is_none() => {}
                accepted = self.socket.accept(), if !is_full || victim.is_some() => {
                    let Ok((tcp, peer)) = accepted else {
                        // The peer has left, or there are no file handles. An immediate retry would not help.
                        tokio::time::sleep(ACCEPT_RETRY_INTERVAL).await;
                        continue;
                    };
                    if let Some((task, _)) = victim.and_then(|id| activity.remove(&id)) {
                        task.abort();
                    }
                    let keep_alive = TcpKeepalive::new().with_time(KEEP_ALIVE.0).with_interval(KEEP_ALIVE.1).with_retries(KEEP_ALIVE.2);
                    // Connections without keep-alive are served too.
                    let _ = SockRef::from(&tcp).set_tcp_keepalive(&keep_alive);
                    let peer = Peer::new(peer.ip());
                    let Some(slot) = PeerSlot::try_acquire(&peers, peer, self.peer_connections_max) else {
                        add(&self.counters.rejected_connections, 1);
                        continue;
                    };
                    let tls = self.tls.as_ref().map(|tls| tls.config(self.clock.monotonic(), self.reload_interval));
                    let guard = OpenGuard::new(&self.counters);
                    let serve = serve.clone();
                    let last_read = LastRead::now(&self.clock);
                    let last_read_copy = last_read.clone();
                    let connection = connections.spawn(async move {
                        let _slot = slot;
                        let stream = match handshake(tcp, tls.map(TlsAcceptor::from)).await {
                            Ok(inner) => ClientStream { inner, last_read: last_read_copy },
                            Err(error) => {
                                add(&guard.0.handshakes_failed, 1);
                                tracing::debug!(?peer, %error, "a TLS handshake failed");
                                return;
                            }
                        };
                        if let Err(error) = serve(stream, peer).await {
                            add(&guard.0.failed_connections, 1);
                            tracing::debug!(?peer, %error, "connection failed");
                        }
                    });
                    activity.insert(connection.id(), (connection, last_read));
                }
            }
        }
    }

    /// Returns the connection that has been idle for longest, if a full listener may close it.
    fn eviction_candidate(&self, activity: &BTreeMap<Id, (AbortHandle, LastRead)>) -> Option<Id> {
        let (id, (_, last_read)) =
            activity.iter().min_by_key(|(_, (_, last_read))| last_read.at_ms.load(Ordering::Relaxed))?;
        let read_at = Duration::from_millis(last_read.at_ms.load(Ordering::Relaxed));
        (self.clock.monotonic().saturating_sub(read_at) >= self.evict_after).then_some(*id)
    }
}

/// The time of the last data received on a connection.
#[derive(Clone)]
struct LastRead {
    at_ms: Arc<AtomicU64>,
    clock: Arc<dyn Clock>,
}

impl LastRead {
    fn now(clock: &Arc<dyn Clock>) -> Self {
        let last_read = Self { at_ms: Arc::default(), clock: Arc::clone(clock) };
        last_read.touch();
        last_read
    }

    fn touch(&self) {
        let now_ms = u64::try_from(self.clock.monotonic().as_millis()).unwrap_or(u64::MAX);
        self.at_ms.store(now_ms, Ordering::Relaxed);
    }
}

/// The number of connections of each peer. Peers without connections are removed.
type PeerCounts = Mutex<BTreeMap<Peer, usize>>;

/// A connection that counts towards its peer's limit until this is dropped.
struct PeerSlot {
    peers: Arc<PeerCounts>,
    peer: Peer,
}

impl PeerSlot {
    fn try_acquire(peers: &Arc<PeerCounts>, peer: Peer, max: usize) -> Option<Self> {
        let mut counts = peers.lock();
        let count = counts.entry(peer).or_default();
        let has_room = *count < max;
        *count += usize::from(has_room);
        drop(counts);
        has_room.then(|| Self { peers: Arc::clone(peers), peer })
    }
}

impl Drop for PeerSlot {
    fn drop(&mut self) {
        let mut counts = self.peers.lock();
        if let Some(count) = counts.get_mut(&self.peer) {
            *count -= 1;
            if *count == 0 {
                counts.remove(&self.peer);
            }
        }
    }
}

/// A connection that counts as open until this is dropped.
struct OpenGuard(Arc<SourceCounters>);

impl OpenGuard {
    fn new(counters: &Arc<SourceCounters>) -> Self {
        add(&counters.connections, 1);
        add(&counters.open_connections, 1);
        Self(Arc::clone(counters))
    }
}

impl Drop for OpenGuard {
    fn drop(&mut self) {
        self.0.open_connections.fetch_sub(1, Ordering::Relaxed);
    }
}

async fn handshake(tcp: TcpStream, tls: Option<TlsAcceptor>) -> io::Result<MaybeTlsStream> {
    let Some(tls) = tls else { return Ok(MaybeTlsStream::Plain(tcp)) };
    match tokio::time::timeout(HANDSHAKE_TIMEOUT, tls.accept(tcp)).await {
        Ok(stream) => Ok(MaybeTlsStream::Tls(Box::new(stream?))),
        Err(_) => Err(io::ErrorKind::TimedOut.into()),
    }
}

/// A connection with or without TLS.
pub(super) struct ClientStream {
    inner: MaybeTlsStream,
    last_read: LastRead,
}

enum MaybeTlsStream {
    Plain(TcpStream),
    Tls(Box<TlsStream<TcpStream>>),
}

impl ClientStream {
    pub(super) fn peer(&self) -> Option<IpAddr> {
        let tcp = match &self.inner {
            MaybeTlsStream::Plain(tcp) => tcp,
            MaybeTlsStream::Tls(stream) => stream.get_ref().0,
        };
        tcp.peer_addr().ok().map(|peer| peer.ip())
    }
}

impl AsyncRead for ClientStream {
    fn poll_read(self: Pin<&mut Self>, cx: &mut Context<'_>, buffer: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        let this = self.get_mut();
        let read = match &mut this.inner {
            MaybeTlsStream::Plain(stream) => Pin::new(stream).poll_read(cx, buffer),
            MaybeTlsStream::Tls(stream) => Pin::new(stream).poll_read(cx, buffer),
        };
        if read.is_ready() {
            this.last_read.touch();
        }
        read
    }
}

impl AsyncWrite for ClientStream {
    fn poll_write(self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        match &mut self.get_mut().inner {
            MaybeTlsStream::Plain(stream) => Pin::new(stream).poll_write(cx, bytes),
            MaybeTlsStream::Tls(stream) => Pin::new(stream).poll_write(cx, bytes),
        }
    }
    fn poll_flush(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        match &mut self.get_mut().inner {
            MaybeTlsStream::Plain(stream) => Pin::new(stream).poll_flush(cx),
            MaybeTlsStream::Tls(stream) => Pin::new(stream).poll_flush(cx),
        }
    }
    fn poll_shutdown(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        match &mut self.get_mut().inner {
            MaybeTlsStream::Plain(stream) => Pin::new(stream).poll_shutdown(cx),
            MaybeTlsStream::Tls(stream) => Pin::new(stream).poll_shutdown(cx),
        }
    }
}
