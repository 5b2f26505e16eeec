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
struct RelayFaults {
    refuse_connections: AtomicBool,
    drop_responses: AtomicBool,
    /// The number of connections whose responses were dropped.
    dropped_count: AtomicUsize,
}

pub struct Relay {
    pub url: String,
    faults: Arc<RelayFaults>,
    connections: Arc<Mutex<JoinSet<io::Result<()>>>>,
    _accept_task: JoinSet<()>,
}

impl Relay {
    /// Starts a relay to the node with this URL.
    pub async fn start(node: &str) -> Self {
        let node = node.trim_start_matches("https://").to_owned();
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port is free");
        let url = format!("https://{}", listener.local_addr().unwrap());
        let faults = Arc::new(RelayFaults::default());
        let connections = Arc::new(Mutex::new(JoinSet::new()));
        let task_faults = Arc::clone(&faults);
        let open = Arc::clone(&connections);
        let mut accept_task = JoinSet::new();
        accept_task.spawn(async move {
            while let Ok((client, _)) = listener.accept().await {
                open.lock().unwrap().spawn(forward(client, node.clone(), Arc::clone(&task_faults)));
            }
        });
        Self { url, faults, connections, _accept_task: accept_task }
    }

    /// Refuses new connections, or accepts them again.
    pub fn set_refusing(&self, is_refusing: bool) {
        self.faults.refuse_connections.store(is_refusing, SeqCst);
    }

    /// Drops the responses to large requests, until the next [`Relay::close`].
    pub fn drop_responses(&self) {
        self.faults.dropped_count.store(0, SeqCst);
        self.faults.drop_responses.store(true, SeqCst);
    }

    pub fn dropped_count(&self) -> usize {
        self.faults.dropped_count.load(SeqCst)
    }

    /// Closes all connections.
    pub async fn close(&self) {
        self.faults.drop_responses.store(false, SeqCst);
        let mut open = std::mem::take(&mut *self.connections.lock().unwrap());
        open.shutdown().await;
    }
}

async fn forward(mut client: TcpStream, address: String, faults: Arc<RelayFaults>) -> io::Result<()> {
    let node = if faults.refuse_connections.load(SeqCst) { None } else { TcpStream::connect(&address).await.ok() };
    let Some(mut node) = node else {
        // A load balancer without a node ends the connection like this, before the handshake.
        client.shutdown().await?;
        return tokio::io::copy(&mut client, &mut tokio::io::sink()).await.map(drop);
    };
    client.set_nodelay(true)?;
    node.set_nodelay(true)?;
    let mut request_buffer = vec![0; 4 * LARGE_BYTES];
    let mut response_buffer = vec![0; 4 * LARGE_BYTES];
    let mut sent_bytes = 0;
    loop {
        tokio::select! {
            biased;
            read = client.read(&mut request_buffer) => {
                let size = read?;
                if size == 0 {
                    return Ok(());
                }
                if sent_bytes < LARGE_BYTES && faults.drop_responses.load(SeqCst) {
                    sent_bytes += size;
                    faults.dropped_count.fetch_add(usize::from(sent_bytes >= LARGE_BYTES), SeqCst);
                }
                node.write_all(&request_buffer[..size]).await?;
            }
            read = node.read(&mut response_buffer) => {
                let size = read?;
                if size == 0 {
                    return Ok(());
                }
                if sent_bytes < LARGE_BYTES {
                    client.write_all(&response_buffer[..size]).await?;
                }
            }
        }
    }
}
