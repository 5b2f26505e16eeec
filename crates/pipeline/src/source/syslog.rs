//! Syslog listeners: RFC 5424 and RFC 3164 lines over UDP, TCP and TLS (RFC 5426, 6587, 5425).
//!
//! Syslog has no acknowledgements, so lost lines cannot be requested again. When the channel is full, the source stops
//! reading. TCP peers then wait, but the kernel drops datagrams; the source counts them. By default, an idle connection
//! is closed only if others need the room, because a sender detects that only after it has lost a line.

use super::counters::add;
use super::handover::Batcher;
use super::net::{CONNECTIONS_MAX, Listener, Stream, peer_connections_max, peer_problem};
use super::{BATCH_EVENTS_MAX, Batch, Closing, Context, Counters, Last, Source};
use crate::resource::{Invalid, OpenError, Resource};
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
pub const SILENCE_SECONDS_MAX: u64 = 600;
/// The largest connection limit that the topology file may set.
pub const LISTENER_CONNECTIONS_MAX: usize = 4096;
/// The number of UDP senders whose state is remembered.
const SENDERS_MAX: usize = 4096;
/// The number of bytes read at once.
const CHUNK_SIZE_BYTES: usize = 16 * 1024;
/// The minimum interval between queries for datagrams dropped by the kernel.
const DROPS_INTERVAL: Duration = Duration::from_secs(1);

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Mode {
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
pub struct SyslogConfig {
    pub mode: Mode,
    pub address: SocketAddr,
    /// The certificate, if the mode is `tls`.
    #[serde(default)]
    pub tls: Option<ServerTls>,
    /// The idle time after which a connection is closed, in seconds. Without it, connections are closed only to make
    /// room for others.
    #[serde(default)]
    pub silence_seconds: Option<u64>,
    /// The maximum number of connections.
    #[serde(default = "connections_max")]
    pub connections_max: usize,
    /// The maximum number of connections of one peer.
    #[serde(default = "peer_connections_max")]
    pub peer_connections_max: usize,
}

fn connections_max() -> usize {
    CONNECTIONS_MAX
}

impl SyslogConfig {
    /// Returns all errors in the settings.
    pub fn problems(&self) -> Vec<Invalid> {
        let mut problems = Vec::new();
        match (self.mode, &self.tls) {
            (Mode::Tls, None) => problems.push(Invalid::new(
                "tls",
                "mode = \"tls\" needs tls = { certificate = \"…\", key = \"…\" } (PEM files)",
            )),
            (Mode::Udp | Mode::Tcp, Some(_)) => {
                problems.push(Invalid::new("tls", "write mode = \"tls\", or remove the certificate"))
            }
            _ => {}
        }
        if self.silence_seconds == Some(0) {
            problems.push(Invalid::new("silence_seconds", "give connections at least 1 second"));
        }
        if !(1..=LISTENER_CONNECTIONS_MAX).contains(&self.connections_max) {
            let advice = format!("write a number from 1 to {LISTENER_CONNECTIONS_MAX}");
            problems.push(Invalid::new("connections_max", advice));
        }
        problems.extend(peer_problem(self.peer_connections_max));
        problems
    }

    /// Returns the resources that only this source may use.
    pub fn resources(&self) -> Vec<Resource> {
        vec![match self.mode {
            Mode::Udp => Resource::Udp(self.address),
            Mode::Tcp | Mode::Tls => Resource::Tcp(self.address),
        }]
    }

    /// Binds the address.
    pub(super) async fn open(&self, name: &str, ctx: &Context) -> Result<Box<dyn Source>, OpenError> {
        let clock = Arc::clone(&ctx.clock);
        Ok(match self.mode {
            Mode::Udp => {
                let source = match ctx.closing.take_parked(name, self.address) {
                    Some(socket) => SyslogUdp::new(name, socket, self.address, clock),
                    None => SyslogUdp::bind(name, self.address, clock).await?,
                };
                Box::new(SyslogUdp { counters: Arc::clone(&ctx.counters), closing: ctx.closing.clone(), ..source })
            }
            Mode::Tcp | Mode::Tls => {
                let silence = self.silence_seconds.map_or(Duration::MAX, Duration::from_secs);
                let counters = Arc::clone(&ctx.counters);
                let bound = SyslogTcp::bind_with(name, self.address, self.tls.as_ref(), silence, clock, counters);
                let source = SyslogTcp { closing: ctx.closing.clone(), ..bound.await? };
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
    counters: Arc<Counters>,
    closing: Closing,
}

impl SyslogUdp {
    pub async fn bind(name: &str, address: SocketAddr, clock: Arc<dyn Clock>) -> Result<Self, OpenError> {
        let bind = |error| OpenError::Bind { address, error };
        let socket = UdpSocket::bind(address).await.map_err(bind)?;
        let address = socket.local_addr().map_err(bind)?;
        Ok(Self::new(name, socket, address, clock))
    }

    fn new(name: &str, socket: UdpSocket, address: SocketAddr, clock: Arc<dyn Clock>) -> Self {
        let dropped_before = drops(&socket).unwrap_or(0);
        Self {
            name: name.to_owned(),
            socket,
            dropped_before,
            address,
            clock,
            counters: Arc::default(),
            closing: Closing::default(),
        }
    }

    /// Waits for a datagram, then returns it and all others that have arrived, with their senders.
    async fn datagrams(&self, buffer: &mut [u8]) -> io::Result<Vec<(IpAddr, Bytes)>> {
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
    fn counters(&self) -> Arc<Counters> {
        Arc::clone(&self.counters)
    }
    fn addresses(&self) -> Vec<SocketAddr> {
        vec![self.address]
    }
    fn run(self: Box<Self>, out: Sender<Batch>) -> BoxFuture<'static, io::Result<()>> {
        Box::pin(async move {
            let counters = Arc::clone(&self.counters);
            let batcher =
                Batcher::new(SourceKind::Syslog, &self.name, Arc::clone(&self.clock), Arc::clone(&counters), out);
            let mut buffer = vec![0; LINE_SIZE_BYTES_MAX];
            let mut dropped = self.dropped_before;
            let mut checked_at = self.clock.monotonic();
            let closing = self.closing.clone();
            let mut due = std::pin::pin!(closing.due());
            // Each sender's stream name and last line, which is needed to expand "last message repeated N times".
            let mut senders: BTreeMap<IpAddr, (Arc<str>, Last)> = BTreeMap::new();
            loop {
                let frames = tokio::select! {
                    biased;
                    () = batcher.out.closed() => return Ok(()),
                    () = &mut due => break,
                    frames = self.datagrams(&mut buffer) => frames?,
                };
                if senders.len() > SENDERS_MAX {
                    senders.clear();
                }
                let frames = frames.into_iter().flat_map(|(peer, frame)| {
                    let sender = senders.entry(peer).or_insert_with(|| (batcher.stream_of(peer), Last::default()));
                    let stream = Arc::clone(&sender.0);
                    sender.1.said(frame).map(move |frame| (Arc::clone(&stream), frame))
                });
                if batcher.submit_each(frames).await.is_err() {
                    return Ok(());
                }
                let now = self.clock.monotonic();
                if now.saturating_sub(checked_at) >= DROPS_INTERVAL {
                    checked_at = now;
                    let total = drops(&self.socket).unwrap_or(dropped);
                    add(&counters.lost, total.saturating_sub(dropped));
                    dropped = total;
                }
            }
            closing.park(&self.name, self.socket);
            closing.finish().await
        })
    }
}

/// Returns the number of datagrams that the kernel dropped because the socket was not read in time.
fn drops(socket: &UdpSocket) -> Option<u64> {
    let link = std::fs::read_link(format!("/proc/self/fd/{}", socket.as_raw_fd())).ok()?;
    let inode = link.to_str()?.strip_prefix("socket:[")?.strip_suffix(']')?;
    let table = if socket.local_addr().ok()?.is_ipv4() { "/proc/self/net/udp" } else { "/proc/self/net/udp6" };
    drops_of(&std::fs::read_to_string(table).ok()?, inode)
}

/// Returns `drops`, the last column of `/proc/net/udp`, from the line whose tenth column is this inode.
fn drops_of(table: &str, inode: &str) -> Option<u64> {
    let line = table.lines().find(|line| line.split_whitespace().nth(9) == Some(inode))?;
    line.split_whitespace().last()?.parse().ok()
}

/// A syslog listener for TCP or TLS.
pub struct SyslogTcp {
    name: String,
    listener: Listener,
    silence: Duration,
    clock: Arc<dyn Clock>,
    counters: Arc<Counters>,
    closing: Closing,
}

impl SyslogTcp {
    /// Binds an address. Connections are closed after `silence` without data.
    pub async fn bind(
        name: &str,
        address: SocketAddr,
        tls: Option<&ServerTls>,
        silence: Duration,
        clock: Arc<dyn Clock>,
    ) -> Result<Self, OpenError> {
        Self::bind_with(name, address, tls, silence, clock, Arc::default()).await
    }

    async fn bind_with(
        name: &str,
        address: SocketAddr,
        tls: Option<&ServerTls>,
        silence: Duration,
        clock: Arc<dyn Clock>,
        counters: Arc<Counters>,
    ) -> Result<Self, OpenError> {
        let mut listener = Listener::bind(address, tls, &[], Arc::clone(&clock), Arc::clone(&counters)).await?;
        listener.evict_after(Duration::from_secs(SILENCE_SECONDS_MAX));
        Ok(Self { name: name.to_owned(), listener, silence, clock, counters, closing: Closing::default() })
    }

    /// Sets the minimum interval between checks for changed certificates.
    pub fn reload_interval(mut self, interval: Duration) -> Self {
        self.listener.reload_interval(interval);
        self
    }

    pub fn connections_max(mut self, count: usize) -> Self {
        self.listener.connections_max(count);
        self
    }

    pub fn peer_connections_max(mut self, count: usize) -> Self {
        self.listener.peer_connections_max(count);
        self
    }
}

impl Source for SyslogTcp {
    fn counters(&self) -> Arc<Counters> {
        Arc::clone(&self.counters)
    }
    fn addresses(&self) -> Vec<SocketAddr> {
        vec![self.listener.address]
    }
    fn run(self: Box<Self>, out: Sender<Batch>) -> BoxFuture<'static, io::Result<()>> {
        Box::pin(async move {
            let batcher = Batcher::new(SourceKind::Syslog, &self.name, self.clock, self.counters, out.clone());
            let silence = self.silence;
            let closing = self.closing.clone();
            let serve = move |stream: Stream, _| {
                let batcher = batcher.clone().for_peer(stream.peer());
                let closing = closing.clone();
                async move { read(stream, &batcher, silence, &closing).await }
            };
            let until = async {
                tokio::select! {
                    biased;
                    () = out.closed() => {}
                    () = self.closing.due() => {}
                }
            };
            self.listener.run(until, serve).await;
            if out.is_closed() { Ok(()) } else { self.closing.finish().await }
        })
    }
}

/// Reads lines until the connection ends, is idle for too long, or the pipeline stops.
async fn read(mut reader: Stream, batcher: &Batcher, silence: Duration, closing: &Closing) -> io::Result<()> {
    let mut framer = SyslogFramer::new(LINE_SIZE_BYTES_MAX);
    let mut chunk = vec![0; CHUNK_SIZE_BYTES];
    let mut frames = Vec::new();
    let mut last = Last::default();
    let mut is_half_closed = false;
    loop {
        let received = tokio::select! {
            biased;
            () = closing.requested(), if !is_half_closed => {
                // Senders such as rsyslog look for this before each write, and keep their lines for the next connection.
                let _ = reader.shutdown().await;
                is_half_closed = true;
                continue;
            }
            received = tokio::time::timeout(silence, reader.read(&mut chunk)) => received,
        };
        // Lines received before the end are passed on first, even after an error.
        let (size, ended) = match received {
            Ok(Ok(0)) => (0, Some(Ok(()))),
            Ok(Ok(size)) => (size, None),
            Ok(Err(error)) => (0, Some(Err(error))),
            Err(_) => (0, Some(Err(io::ErrorKind::TimedOut.into()))),
        };
        framer.push(&chunk[..size], &mut frames);
        if ended.is_some() {
            frames.extend(framer.finish());
        }
        if batcher.submit(frames.drain(..).flat_map(|frame| last.said(frame))).await.is_err() {
            return Ok(());
        }
        if let Some(ended) = ended {
            return ended;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn drops_are_read_from_the_line_of_the_socket() {
        let table = "  sl  local_address rem_address   st tx_queue rx_queue tr tm->when retrnsmt   uid  timeout inode ref pointer drops\n \
            1: 0100007F:0202 00000000:0000 07 00000000:00000000 00:00000000 00000000     0        0 41 2 0000000000000000 3\n \
            2: 0100007F:0203 00000000:0000 07 00000000:00000000 00:00000000 00000000     0        0 42 2 0000000000000000 17\n";
        assert_eq!(drops_of(table, "42"), Some(17));
        assert_eq!(drops_of(table, "4"), None);
    }
}
