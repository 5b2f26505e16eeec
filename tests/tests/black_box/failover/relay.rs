//! A relay of TCP connections between the clients and a node, which closes them, refuses them or loses responses.

use std::io;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering::SeqCst};
use std::sync::{Arc, Mutex};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinSet;

/// The request size from which the response is dropped. The relay cannot read TLS, so only the size distinguishes a
/// write from handshakes and from the requests of followers.
pub const LARGE_BYTES: usize = 16 * 1024;

#[derive(Default)]
struct Faults {
    refuses: AtomicBool,
    loses: AtomicBool,
    /// The number of connections whose responses were dropped.
    lost: AtomicUsize,
}

pub struct Relay {
    pub url: String,
    faults: Arc<Faults>,
    connections: Arc<Mutex<JoinSet<io::Result<()>>>>,
    _listening: JoinSet<()>,
}

impl Relay {
    /// Starts a relay to the node with this URL.
    pub async fn start(node: &str) -> Self {
        let node = node.trim_start_matches("https://").to_owned();
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port is free");
        let url = format!("https://{}", listener.local_addr().unwrap());
        let faults = Arc::new(Faults::default());
        let connections = Arc::new(Mutex::new(JoinSet::new()));
        let shared = Arc::clone(&faults);
        let open = Arc::clone(&connections);
        let mut listening = JoinSet::new();
        listening.spawn(async move {
            while let Ok((client, _)) = listener.accept().await {
                open.lock().unwrap().spawn(carry(client, node.clone(), Arc::clone(&shared)));
            }
        });
        Self { url, faults, connections, _listening: listening }
    }

    /// Refuses new connections, or accepts them again.
    pub fn refuse(&self, refuses: bool) {
        self.faults.refuses.store(refuses, SeqCst);
    }

    /// Drops the responses to large requests, until the next [`Relay::close`].
    pub fn lose(&self) {
        self.faults.lost.store(0, SeqCst);
        self.faults.loses.store(true, SeqCst);
    }

    pub fn lost(&self) -> usize {
        self.faults.lost.load(SeqCst)
    }

    /// Closes all connections.
    pub async fn close(&self) {
        self.faults.loses.store(false, SeqCst);
        let mut open = std::mem::take(&mut *self.connections.lock().unwrap());
        open.shutdown().await;
    }
}

async fn carry(mut client: TcpStream, address: String, faults: Arc<Faults>) -> io::Result<()> {
    let node = if faults.refuses.load(SeqCst) { None } else { TcpStream::connect(&address).await.ok() };
    let Some(mut node) = node else {
        // A load balancer without a node ends the connection like this, before the handshake.
        client.shutdown().await?;
        return tokio::io::copy(&mut client, &mut tokio::io::sink()).await.map(drop);
    };
    client.set_nodelay(true)?;
    node.set_nodelay(true)?;
    let mut up = vec![0; 4 * LARGE_BYTES];
    let mut down = vec![0; 4 * LARGE_BYTES];
    let mut sent = 0;
    loop {
        tokio::select! {
            biased;
            read = client.read(&mut up) => {
                let size = read?;
                if size == 0 {
                    return Ok(());
                }
                if sent < LARGE_BYTES && faults.loses.load(SeqCst) {
                    sent += size;
                    faults.lost.fetch_add(usize::from(sent >= LARGE_BYTES), SeqCst);
                }
                node.write_all(&up[..size]).await?;
            }
            read = node.read(&mut down) => {
                let size = read?;
                if size == 0 {
                    return Ok(());
                }
                if sent < LARGE_BYTES {
                    client.write_all(&down[..size]).await?;
                }
            }
        }
    }
}
