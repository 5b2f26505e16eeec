//! A UDP proxy that delays datagrams by half the round trip in each direction.
//!
//! It never loses, reorders or changes datagrams, unless too many are in transit. The timer's resolution of a
//! millisecond can only add to the delay.

use anyhow::{Context as _, Result};
use std::collections::HashMap;
use std::collections::hash_map::Entry;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;
use tokio::net::UdpSocket;
use tokio::sync::mpsc;
use tokio::task::JoinSet;
use tokio::time::Instant;

/// The number of datagrams in transit in one direction of a connection. Further ones are dropped, as a router would.
const IN_TRANSIT_MAX: usize = 65_536;
const DATAGRAM_BYTES_MAX: usize = 65_536;
/// The receive buffer, for datagrams that arrive while the proxy waits for a core. The kernel grants at most
/// `net.core.rmem_max`.
const RECEIVE_BUFFER_BYTES: usize = 4 << 20;

/// A proxy in front of one node's link. It ends when dropped.
pub struct DelayProxy {
    /// The address at which the other side finds the node.
    pub address: SocketAddr,
    _tasks: JoinSet<()>,
}

impl DelayProxy {
    /// Starts a proxy on a free port that forwards datagrams to `target`. Those from `undelayed_sources` are not delayed.
    pub async fn start(target: SocketAddr, delay: Duration, undelayed_sources: Vec<SocketAddr>) -> Result<Self> {
        let front_socket = bind().await?;
        let address = front_socket.local_addr()?;
        let mut tasks = JoinSet::new();
        tasks.spawn(async move {
            if let Err(error) = forward(front_socket, target, delay, undelayed_sources).await {
                eprintln!("      the delayed link to {target} broke: {error:#}");
            }
        });
        Ok(Self { address, _tasks: tasks })
    }
}

async fn bind() -> Result<Arc<UdpSocket>> {
    let socket = UdpSocket::bind("127.0.0.1:0").await.context("cannot bind the proxy's socket")?;
    socket2::SockRef::from(&socket).set_recv_buffer_size(RECEIVE_BUFFER_BYTES)?;
    Ok(Arc::new(socket))
}

/// Forwards datagrams from any number of sources. Each source gets its own socket towards the target, so that responses
/// can be routed back.
async fn forward(
    front_socket: Arc<UdpSocket>,
    target: SocketAddr,
    remote_delay: Duration,
    undelayed_sources: Vec<SocketAddr>,
) -> Result<()> {
    let mut sources: HashMap<SocketAddr, mpsc::Sender<(Instant, Vec<u8>)>> = HashMap::new();
    let mut tasks = JoinSet::new();
    let mut buffer = vec![0; DATAGRAM_BYTES_MAX];
    loop {
        let (length, source) = front_socket.recv_from(&mut buffer).await?;
        let delay = if undelayed_sources.contains(&source) { Duration::ZERO } else { remote_delay };
        let due = Instant::now() + delay;
        if let Entry::Vacant(entry) = sources.entry(source) {
            let back_socket = bind().await?;
            back_socket.connect(target).await?;
            let (to_target, outbound) = mpsc::channel(IN_TRANSIT_MAX);
            tasks.spawn(send_when_due(outbound, Arc::clone(&back_socket), None));
            let (to_source, inbound) = mpsc::channel(IN_TRANSIT_MAX);
            tasks.spawn(send_when_due(inbound, Arc::clone(&front_socket), Some(source)));
            tasks.spawn(receive_responses(back_socket, to_source, delay));
            entry.insert(to_target);
        }
        let _ = sources[&source].try_send((due, buffer[..length].to_vec()));
    }
}

/// Receives the target's responses.
async fn receive_responses(socket: Arc<UdpSocket>, to_source: mpsc::Sender<(Instant, Vec<u8>)>, delay: Duration) {
    let mut buffer = vec![0; DATAGRAM_BYTES_MAX];
    loop {
        // A target that is not running yet refuses datagrams. These are lost, and the link goes on.
        if let Ok(length) = socket.recv(&mut buffer).await {
            let _ = to_source.try_send((Instant::now() + delay, buffer[..length].to_vec()));
        } else {
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
    }
}

/// Sends each datagram when it is due.
async fn send_when_due(
    mut queue: mpsc::Receiver<(Instant, Vec<u8>)>,
    socket: Arc<UdpSocket>,
    destination: Option<SocketAddr>,
) {
    while let Some((due, datagram)) = queue.recv().await {
        if due > Instant::now() {
            tokio::time::sleep_until(due).await;
        }
        let _ = match destination {
            Some(destination) => socket.send_to(&datagram, destination).await,
            None => socket.send(&datagram).await,
        };
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn udp_proxy_delays_both_directions_and_preserves_order() {
        let echo = UdpSocket::bind("127.0.0.1:0").await.unwrap();
        let proxy = DelayProxy::start(echo.local_addr().unwrap(), Duration::from_millis(20), Vec::new()).await.unwrap();
        let client = UdpSocket::bind("127.0.0.1:0").await.unwrap();
        client.connect(proxy.address).await.unwrap();
        let sent_at = Instant::now();
        for number in 0..10_u8 {
            client.send(&[number]).await.unwrap();
        }
        let mut buffer = [0; 8];
        for number in 0..10 {
            let (length, from) = echo.recv_from(&mut buffer).await.unwrap();
            assert_eq!(buffer[..length], [number]);
            echo.send_to(&buffer[..length], from).await.unwrap();
        }
        for number in 0..10 {
            let length = client.recv(&mut buffer).await.unwrap();
            assert_eq!(buffer[..length], [number]);
        }
        assert!(sent_at.elapsed() >= Duration::from_millis(40));
    }
}
