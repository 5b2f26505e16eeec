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
const HELD_MAX: usize = 65_536;
const DATAGRAM_BYTES_MAX: usize = 65_536;
/// The receive buffer, for datagrams that arrive while the proxy waits for a core. The kernel grants at most
/// `net.core.rmem_max`.
const BUFFER_BYTES: usize = 4 << 20;

/// A proxy in front of one node's link. It ends when dropped.
pub struct Proxy {
    /// The address at which the other side finds the node.
    pub address: SocketAddr,
    _tasks: JoinSet<()>,
}

impl Proxy {
    /// Starts a proxy on a free port that forwards datagrams to `target`. Those from `near` are not delayed.
    pub async fn start(target: SocketAddr, one_way: Duration, near: Vec<SocketAddr>) -> Result<Self> {
        let front = bind().await?;
        let address = front.local_addr()?;
        let mut tasks = JoinSet::new();
        tasks.spawn(async move {
            if let Err(error) = forward(front, target, one_way, near).await {
                eprintln!("      the delayed link to {target} broke: {error:#}");
            }
        });
        Ok(Self { address, _tasks: tasks })
    }
}

async fn bind() -> Result<Arc<UdpSocket>> {
    let socket = UdpSocket::bind("127.0.0.1:0").await.context("cannot bind the proxy's socket")?;
    socket2::SockRef::from(&socket).set_recv_buffer_size(BUFFER_BYTES)?;
    Ok(Arc::new(socket))
}

/// Forwards datagrams from any number of sources. Each source gets its own socket towards the target, so that responses
/// can be routed back.
async fn forward(front: Arc<UdpSocket>, target: SocketAddr, far: Duration, near: Vec<SocketAddr>) -> Result<()> {
    let mut sources: HashMap<SocketAddr, mpsc::Sender<(Instant, Vec<u8>)>> = HashMap::new();
    let mut tasks = JoinSet::new();
    let mut buffer = vec![0; DATAGRAM_BYTES_MAX];
    loop {
        let (length, source) = front.recv_from(&mut buffer).await?;
        let one_way = if near.contains(&source) { Duration::ZERO } else { far };
        let due = Instant::now() + one_way;
        if let Entry::Vacant(unknown) = sources.entry(source) {
            let back = bind().await?;
            back.connect(target).await?;
            let (there, held) = mpsc::channel(HELD_MAX);
            tasks.spawn(release(held, Arc::clone(&back), None));
            let (here, answers) = mpsc::channel(HELD_MAX);
            tasks.spawn(release(answers, Arc::clone(&front), Some(source)));
            tasks.spawn(collect(back, here, one_way));
            unknown.insert(there);
        }
        let _ = sources[&source].try_send((due, buffer[..length].to_vec()));
    }
}

/// Receives the target's responses.
async fn collect(socket: Arc<UdpSocket>, here: mpsc::Sender<(Instant, Vec<u8>)>, one_way: Duration) {
    let mut buffer = vec![0; DATAGRAM_BYTES_MAX];
    loop {
        // A target that is not running yet refuses datagrams. These are lost, and the link goes on.
        if let Ok(length) = socket.recv(&mut buffer).await {
            let _ = here.try_send((Instant::now() + one_way, buffer[..length].to_vec()));
        } else {
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
    }
}

/// Sends each datagram when it is due.
async fn release(mut held: mpsc::Receiver<(Instant, Vec<u8>)>, socket: Arc<UdpSocket>, to: Option<SocketAddr>) {
    while let Some((due, datagram)) = held.recv().await {
        if due > Instant::now() {
            tokio::time::sleep_until(due).await;
        }
        let _ = match to {
            Some(to) => socket.send_to(&datagram, to).await,
            None => socket.send(&datagram).await,
        };
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn datagrams_go_there_and_back_in_order_and_late() {
        let echo = UdpSocket::bind("127.0.0.1:0").await.unwrap();
        let proxy = Proxy::start(echo.local_addr().unwrap(), Duration::from_millis(20), Vec::new()).await.unwrap();
        let client = UdpSocket::bind("127.0.0.1:0").await.unwrap();
        client.connect(proxy.address).await.unwrap();
        let sent = Instant::now();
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
        assert!(sent.elapsed() >= Duration::from_millis(40));
    }
}
