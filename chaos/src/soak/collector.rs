//! The sink of the nodes' pipelines, which must get every event that a source has acknowledged.

use anyhow::Result;
use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};
use tokio::io::{AsyncBufReadExt as _, AsyncReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinSet;

/// The time in which a node delivers its buffer once the sink is back.
const DELIVERY_TIMEOUT: Duration = Duration::from_secs(90);

#[derive(Default)]
struct CollectorState {
    is_down: bool,
    /// The messages of the events that are acknowledged, and have not arrived.
    undelivered: BTreeSet<String>,
}

pub struct Collector {
    address: SocketAddr,
    state: Arc<Mutex<CollectorState>>,
    sources: BTreeMap<String, SocketAddr>,
    event_count: u64,
    _server: JoinSet<()>,
}

fn lock(state: &Mutex<CollectorState>) -> MutexGuard<'_, CollectorState> {
    state.lock().unwrap_or_else(PoisonError::into_inner)
}

impl Collector {
    pub async fn start() -> Result<Self> {
        let listener = TcpListener::bind("127.0.0.1:0").await?;
        let state = Arc::<Mutex<CollectorState>>::default();
        let address = listener.local_addr()?;
        let shared = Arc::clone(&state);
        let mut server = JoinSet::new();
        server.spawn(async move {
            while let Ok((stream, _)) = listener.accept().await {
                // A node may be killed or stopped in the middle of a request.
                let _ = tokio::time::timeout(Duration::from_secs(2), serve(stream, &shared)).await;
            }
        });
        Ok(Self { address, state, sources: BTreeMap::new(), event_count: 0, _server: server })
    }

    /// Returns a node's pipeline configuration. Its source reuses the node's API port on 127.0.0.2, where that port is
    /// free.
    pub fn pipeline_config(&mut self, node: &model::cluster::Node) -> String {
        let source = SocketAddr::from(([127, 0, 0, 2], node.api.port));
        self.sources.insert(node.name.clone(), source);
        format!(
            "[sources.posted]\ntype = 'http'\naddress = '{source}'\n\n[sinks.soc]\ntype = 'otlp'\ninputs = ['posted']\n\
             url = 'http://{}/v1/logs'\nbuffer = {{ max_bytes = 16777216 }}\n",
            self.address
        )
    }

    /// Starts to refuse deliveries, and then posts an event to each running node.
    pub async fn go_down(&mut self) -> Result<()> {
        lock(&self.state).is_down = true;
        let client = reqwest::Client::builder().no_proxy().timeout(Duration::from_secs(5)).build()?;
        for (node, source) in &self.sources {
            self.event_count += 1;
            let message = format!("event {} of {node}.", self.event_count);
            let post = client.post(format!("http://{source}/v1/events")).json(&serde_json::json!({"message": message}));
            if post.send().await.is_ok_and(|response| response.status().is_success()) {
                lock(&self.state).undelivered.insert(message);
            }
        }
        anyhow::ensure!(!lock(&self.state).undelivered.is_empty(), "no source accepted an event");
        Ok(())
    }

    /// Accepts deliveries again, and waits until all acknowledged events have arrived.
    pub async fn recover(&self) -> Result<()> {
        lock(&self.state).is_down = false;
        let started = Instant::now();
        loop {
            let undelivered = lock(&self.state).undelivered.clone();
            if undelivered.is_empty() {
                return Ok(());
            }
            anyhow::ensure!(
                started.elapsed() < DELIVERY_TIMEOUT,
                "acknowledged events never reach their sink: {undelivered:?}"
            );
            tokio::time::sleep(crate::process::POLL_INTERVAL).await;
        }
    }
}

async fn serve(stream: TcpStream, state: &Mutex<CollectorState>) -> Result<()> {
    let mut stream = BufReader::new(stream);
    let mut line = String::new();
    let mut body = Vec::new();
    while stream.read_line(&mut line).await? > 2 {
        if let Some(length) = std::mem::take(&mut line).to_lowercase().strip_prefix("content-length:") {
            body = vec![0; length.trim().parse()?];
        }
    }
    stream.read_exact(&mut body).await?;
    let is_down = lock(state).is_down;
    let text = String::from_utf8_lossy(&body);
    lock(state).undelivered.retain(|message| is_down || !text.contains(message));
    let status = if is_down { "503 Service Unavailable" } else { "200 OK" };
    Ok(stream
        .write_all(format!("HTTP/1.1 {status}\r\nContent-Length: 0\r\nConnection: close\r\n\r\n").as_bytes())
        .await?)
}
