//! Syslog listeners: RFC 5424 and RFC 3164 lines over UDP, TCP and TLS (RFC 5426, 6587, 5425).
//!
//! Syslog has no acknowledgements, so lost lines cannot be requested again. When the channel is full, the source stops
//! reading. TCP peers then wait, but the kernel drops datagrams; the source counts them. By default, an idle connection
//! is closed only if others need the room, because a sender detects that only after it has lost a line.

use super::batcher::Batcher;
use super::counters::add;
use super::net::{CONNECTIONS_MAX, ClientStream, Listener, default_peer_connections_max, validate_peer_connections};
use super::{BATCH_EVENTS_MAX, RepeatExpander, Source, SourceBatch, SourceContext, SourceCounters, SourceShutdown};
use crate::resource::{OpenError, Resource, SettingError};
use crate::tls::ServerTls;
use bytes::Bytes;
use events::SourceKind;
use events::source::framing::SyslogFramer;
use futures::future::BoxFuture;
use model::time::Clock;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::os::fd::AsRawFd;
use std::sync::Arc;
use std::time::Duration;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::UdpSocket;
use tokio::sync::mpsc::Sender;

/// The maximum length of a line, in bytes. Longer lines are cut off.
pub const LINE_SIZE_BYTES_MAX: usize = 64 * 1024;
/// The idle time after which a full listener may close a connection, in seconds.
pub const EVICT_IDLE_SECONDS: u64 = 600;
/// The largest connection limit that the topology file may set.
pub const LISTENER_CONNECTIONS_MAX: usize = 4096;
/// The number of UDP senders whose state is remembered.
const SENDERS_MAX: usize = 4096;
/// The number of bytes read at once.
const CHUNK_SIZE_BYTES: usize = 16 * 1024;
/// The minimum interval between queries for datagrams dropped by the kernel.
const DROP_CHECK_INTERVAL: Duration = Duration::from_secs(1);

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum SyslogTransport {
    /// UDP, with one line per datagram.
    Udp,
    /// TCP, with octet-counted or newline-terminated lines.
    Tcp,
    /// TLS, framed like TCP.
    Tls,
}

/// The settings of a syslog listener.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct SyslogSourceConfig {
    pub mode: SyslogTransport,
    pub address: SocketAddr,
    /// The certificate, if the mode is `tls`.
    #[serde(default)]
    pub tls: Option<ServerTls>,
    /// The idle time after which a connection is closed, in seconds. Without it, connections are closed only to make
    /// room for others.
    #[serde(default)]
    pub silence_seconds: Option<u64>,
    /// The maximum number of connections.
    #[serde(default = "default_connections_max")]
    pub connections_max: usize,
    /// The maximum number of connections of one peer.
    #[serde(default = "default_peer_connections_max")]
    pub peer_connections_max: usize,
}

fn default_connections_max() -> usize {
    CONNECTIONS_MAX
}

impl SyslogSourceConfig {
    /// Returns all errors in the settings.
    pub fn validate(&self) -> Vec<SettingError> {
        let mut errors = Vec::new();
        match (self.mode, &self.tls) {
            (SyslogTransport::Tls, None) => errors.push(SettingError::new(
                "tls",
                "mode = \"tls\" needs tls = { certificate = \"…\", key = \"…\" } (PEM files)",
            )),
            (SyslogTransport::Udp | SyslogTransport::Tcp, Some(_)) => {
                errors.push(SettingError::new("tls", "write mode = \"tls\", or remove the certificate"))
            }
            _ => {}
        }
        if self.silence_seconds == Some(0) {
            errors.push(SettingError::new("silence_seconds", "give connections at least 1 second"));
        }
        if !(1..=LISTENER_CONNECTIONS_MAX).contains(&self.connections_max) {
            let advice = format!("write a number from 1 to {LISTENER_CONNECTIONS_MAX}");
            errors.push(SettingError::new("connections_max", advice));
        }
        errors.extend(validate_peer_connections(self.peer_connections_max));
        errors
    }

    /// Returns the resources that only this source may use.
    pub fn resources(&self) -> Vec<Resource> {
        vec![match self.mode {
            SyslogTransport::Udp => Resource::Udp(self.address),
            SyslogTransport::Tcp | SyslogTransport::Tls => Resource::Tcp(self.address),
        }]
    }

    /// Binds the address.
    pub(super) async fn open(&self, name: &str, ctx: &SourceContext) -> Result<Box<dyn Source>, OpenError> {
        let clock = Arc::clone(&ctx.clock);
        Ok(match self.mode {
            SyslogTransport::Udp => {
                let source = match ctx.shutdown.take_parked(name, self.address) {
                    Some(socket) => SyslogUdp::new(name, socket, self.address, clock),
                    None => SyslogUdp::bind(name, self.address, clock).await?,
                };
                Box::new(SyslogUdp { counters: Arc::clone(&ctx.counters), shutdown: ctx.shutdown.clone(), ..source })
            }
            SyslogTransport::Tcp | SyslogTransport::Tls => {
                let idle_timeout = self.silence_seconds.map_or(Duration::MAX, Duration::from_secs);
                let counters = Arc::clone(&ctx.counters);
                let bound =
                    SyslogTcp::bind_with_counters(name, self.address, self.tls.as_ref(), idle_timeout, clock, counters);
                let source = SyslogTcp { shutdown: ctx.shutdown.clone(), ..bound.await? };
                Box::new(source.connections_max(self.connections_max).peer_connections_max(self.peer_connections_max))
            }
        })
    }
}

pub struct SyslogUdp {
    name: String,
    socket: UdpSocket,
    /// The datagrams that the socket has dropped under an earlier source.
    dropped_before: u64,
    address: SocketAddr,
    clock: Arc<dyn Clock>,
    counters: Arc<SourceCounters>,
    shutdown: SourceShutdown,
}

impl SyslogUdp {
    pub async fn bind(name: &str, address: SocketAddr, clock: Arc<dyn Clock>) -> Result<Self, OpenError> {
        let bind_error = |error| OpenError::Bind { address, error };
        let socket = UdpSocket::bind(address).await.map_err(bind_error)?;
        let address = socket.local_addr().map_err(bind_error)?;
        Ok(Self::new(name, socket, address, clock))
    }

    fn new(name: &str, socket: UdpSocket, address: SocketAddr, clock: Arc<dyn Clock>) -> Self {
        let dropped_before = kernel_drop_count(&socket).unwrap_or(0);
        Self {
            name: name.to_owned(),
            socket,
            dropped_before,
            address,
            clock,
            counters: Arc::default(),
            shutdown: SourceShutdown::default(),
        }
    }

    /// Waits for a datagram, then returns it and all others that have arrived, with their senders.
    async fn receive_datagrams(&self, buffer: &mut [u8]) -> io::Result<Vec<(IpAddr, Bytes)>> {
        let mut frames = Vec::new();
        let mut received = self.socket.recv_from(buffer).await;
        loop {
            match received {
                Ok((size, peer)) => frames.push((peer.ip(), Bytes::copy_from_slice(&buffer[..size]))),
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => return Ok(frames),
                // Caused by a peer's reply to an earlier datagram, not by this socket.
                Err(error) if error.kind() == io::ErrorKind::ConnectionReset => {}
                Err(error) => return Err(error),
            }
            if frames.len() >= BATCH_EVENTS_MAX {
                return Ok(frames);
            }
            received = self.socket.try_recv_from(buffer);
        }
    }
}

impl Source for SyslogUdp {
    fn counters(&self) -> Arc<SourceCounters> {
        Arc::clone(&self.counters)
    }
    fn addresses(&self) -> Vec<SocketAddr> {
        vec![self.address]
    }
    fn run(self: Box<Self>, out: Sender<SourceBatch>) -> BoxFuture<'static, io::Result<()>> {
        Box::pin(async move {
            let counters = Arc::clone(&self.counters);
            let batcher =
                Batcher::new(SourceKind::Syslog, &self.name, Arc::clone(&self.clock), Arc::clone(&counters), out);
            let mut buffer = vec![0; LINE_SIZE_BYTES_MAX];
            let mut dropped = self.dropped_before;
            let mut checked_at = self.clock.monotonic();
            let shutdown = self.shutdown.clone();
            let mut deadline = std::pin::pin!(shutdown.wait_for_deadline());
            // Each sender's stream name and last line, which is needed to expand "last message repeated N times".
            let mut senders: BTreeMap<IpAddr, (Arc<str>, RepeatExpander)> = BTreeMap::new();
            loop {
                let frames = tokio::select! {
                    biased;
                    () = batcher.out.closed() => return Ok(()),
                    () = &mut deadline => break,
                    frames = self.receive_datagrams(&mut buffer) => frames?,
                };
                if senders.len() > SENDERS_MAX {
                    senders.clear();
                }
                let frames = frames.into_iter().flat_map(|(peer, frame)| {
                    let sender =
                        senders.entry(peer).or_insert_with(|| (batcher.peer_stream(peer), RepeatExpander::default()));
                    let stream = Arc::clone(&sender.0);
                    sender.1.expand(frame).map(move |frame| (Arc::clone(&stream), frame))
                });
                if batcher.submit_with_streams(frames).await.is_err() {
                    return Ok(());
                }
                let now = self.clock.monotonic();
                if now.saturating_sub(checked_at) >= DROP_CHECK_INTERVAL {
                    checked_at = now;
                    let total = kernel_drop_count(&self.socket).unwrap_or(dropped);
                    add(&counters.lost, total.saturating_sub(dropped));
                    dropped = total;
                }
            }
            shutdown.park(&self.name, self.socket);
            shutdown.finish().await
        })
    }
}

/// Returns the number of datagrams that the kernel dropped because the socket was not read in time.
fn kernel_drop_count(socket: &UdpSocket) -> Option<u64> {
    let link = std::fs::read_link(format!("/proc/self/fd/{}", socket.as_raw_fd())).ok()?;
    let inode = link.to_str()?.strip_prefix("socket:[")?.strip_suffix(']')?;
    let table = if socket.local_addr().ok()?.is_ipv4() { "/proc/self/net/udp" } else { "/proc/self/net/udp6" };
    parse_drop_count(&std::fs::read_to_string(table).ok()?, inode)
}

/// Returns the drop count, the last column of `/proc/net/udp`, from the line whose tenth column is this inode.
fn parse_drop_count(table: &str, inode: &str) -> Option<u64> {
    let line = table.lines().find(|line| line.split_whitespace().nth(9) == Some(inode))?;
    line.split_whitespace().last()?.parse().ok()
}

/// A syslog listener for TCP or TLS.
pub struct SyslogTcp {
    name: String,
    listener: Listener,
    idle_timeout: Duration,
    clock: Arc<dyn Clock>,
    counters: Arc<SourceCounters>,
    shutdown: SourceShutdown,
}

impl SyslogTcp {
    /// Binds an address. Connections are closed after `idle_timeout` without data.
    pub async fn bind(
        name: &str,
        address: SocketAddr,
        tls: Option<&ServerTls>,
        idle_timeout: Duration,
        clock: Arc<dyn Clock>,
    ) -> Result<Self, OpenError> {
        Self::bind_with_counters(name, address, tls, idle_timeout, clock, Arc::default()).await
    }

    async fn bind_with_counters(
        name: &str,
        address: SocketAddr,
        tls: Option<&ServerTls>,
        idle_timeout: Duration,
        clock: Arc<dyn Clock>,
        counters: Arc<SourceCounters>,
    ) -> Result<Self, OpenError> {
        let mut listener = Listener::bind(address, tls, &[], Arc::clone(&clock), Arc::clone(&counters)).await?;
        listener.set_evict_after(Duration::from_secs(EVICT_IDLE_SECONDS));
        Ok(Self { name: name.to_owned(), listener, idle_timeout, clock, counters, shutdown: SourceShutdown::default() })
    }

    /// Sets the minimum interval between checks for changed certificates.
    pub fn reload_interval(mut self, interval: Duration) -> Self {
        self.listener.set_reload_interval(interval);
        self
    }

    pub fn connections_max(mut self, count: usize) -> Self {
        self.listener.set_connections_max(count);
        self
    }

    pub fn peer_connections_max(mut self, count: usize) -> Self {
        self.listener.set_peer_connections_max(count);
        self
    }
}

impl Source for SyslogTcp {
    fn counters(&self) -> Arc<SourceCounters> {
        Arc::clone(&self.counters)
    }
    fn addresses(&self) -> Vec<SocketAddr> {
        vec![self.listener.address]
    }
    fn run(self: Box<Self>, out: Sender<SourceBatch>) -> BoxFuture<'static, io::Result<()>> {
        Box::pin(async move {
            let batcher = Batcher::new(SourceKind::Syslog, &self.name, self.clock, self.counters, out.clone());
            let idle_timeout = self.idle_timeout;
            let shutdown = self.shutdown.clone();
            let serve = move |stream: ClientStream, _| {
                let batcher = batcher.clone().for_peer(stream.peer());
                let shutdown = shutdown.clone();
                async move { read_connection(stream, &batcher, idle_timeout, &shutdown).await }
            };
            let stopped = async {
                tokio::select! {
                    biased;
                    () = out.closed() => {}
                    () = self.shutdown.wait_for_deadline() => {}
                }
            };
            self.listener.run(stopped, serve).await;
            if out.is_closed() { Ok(()) } else { self.shutdown.finish().await }
        })
    }
}

/// Reads lines until the connection ends, is idle for too long, or the pipeline stops.
async fn read_connection(
    mut reader: ClientStream,
    batcher: &Batcher,
    idle_timeout: Duration,
    shutdown: &SourceShutdown,
) -> io::Result<()> {
    let mut framer = SyslogFramer::new(LINE_SIZE_BYTES_MAX);
    let mut chunk = vec![0; CHUNK_SIZE_BYTES];
    let mut frames = Vec::new();
    let mut expander = RepeatExpander::default();
    let mut is_half_closed = false;
    loop {
        let received = tokio::select! {
            biased;
            () = shutdown.wait_for_request(), if !is_half_closed => {
                // Senders such as rsyslog check for a closed connection before each write, and keep their lines for the
                // next connection.
                let _ = reader.shutdown().await;
                is_half_closed = true;
                continue;
            }
            received = tokio::time::timeout(idle_timeout, reader.read(&mut chunk)) => received,
        };
        // Lines received before the end are passed on first, even after an error.
        let (size, outcome) = match received {
            Ok(Ok(0)) => (0, Some(Ok(()))),
            Ok(Ok(size)) => (size, None),
            Ok(Err(error)) => (0, Some(Err(error))),
            Err(_) => (0, Some(Err(io::ErrorKind::TimedOut.into()))),
        };
        framer.push(&chunk[..size], &mut frames);
        if outcome.is_some() {
            frames.extend(framer.finish());
        }
        if batcher.submit(frames.drain(..).flat_map(|frame| expander.expand(frame))).await.is_err() {
            return Ok(());
        }
        if let Some(outcome) = outcome {
            return outcome;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn kernel_udp_drop_count_is_found_by_socket_inode() {
        let table = "  sl  local_address rem_address   st tx_queue rx_queue tr tm->when retrnsmt   uid  timeout inode ref pointer drops\n \
            1: 0100007F:0202 00000000:0000 07 00000000:00000000 00:00000000 00000000     0        0 41 2 0000000000000000 3\n \
            2: 0100007F:0203 00000000:0000 07 00000000:00000000 00:00000000 00000000     0        0 42 2 0000000000000000 17\n";
        assert_eq!(parse_drop_count(table, "42"), Some(17));
        assert_eq!(parse_drop_count(table, "4"), None);
    }
}
