//! A webhook receiver for alerts. It records notifications by idempotency key, and fails some requests to force
//! retries.

use anyhow::{Context as _, Result};
use serde_json::Value;
use std::collections::BTreeMap;
use std::io;
use std::net::SocketAddr;
use std::path::Path;
use std::sync::{Arc, Mutex};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinSet;

/// One request in this many is recorded but gets 503. The node must retry it with the same key.
const REFUSED_EACH: u64 = 7;
/// The size limit of a request.
const REQUEST_BYTES_MAX: usize = 1024 * 1024;

/// The notifications under one key.
#[derive(Clone, Debug, Default, PartialEq)]
pub(super) struct Told {
    /// The number of notifications.
    pub(super) times: u64,
    /// Whether their bodies differ.
    pub(super) differs: bool,
    /// The alert, an OCSF Detection Finding.
    pub(super) body: Value,
}

#[derive(Default)]
struct Inbox {
    request_count: u64,
    /// The notifications by idempotency key.
    notifications: BTreeMap<String, Told>,
}

type SharedInbox = Arc<Mutex<Inbox>>;

/// The receiver. It stops when dropped.
pub(super) struct Receiver {
    address: SocketAddr,
    all: SharedInbox,
    _tasks: JoinSet<()>,
}

impl Receiver {
    /// Listens on a free port of this machine.
    pub(super) async fn start() -> Result<Self> {
        let listener = TcpListener::bind("127.0.0.1:0").await.context("no port is free")?;
        let address = listener.local_addr()?;
        let all = SharedInbox::default();
        let heard = Arc::clone(&all);
        let mut tasks = JoinSet::new();
        tasks.spawn(async move {
            let mut connections = JoinSet::new();
            while let Ok((stream, _)) = listener.accept().await {
                // A killed node breaks its connection, which is not an error here.
                let all = Arc::clone(&heard);
                connections.spawn(async move { drop(hear(stream, all).await) });
                while connections.try_join_next().is_some() {}
            }
        });
        Ok(Self { address, all, _tasks: tasks })
    }

    /// Returns a pipeline topology that sends alerts to this receiver.
    pub(super) fn topology(&self, secret: &Path) -> String {
        format!(
            "[sinks.outside]\ntype = \"webhook\"\ninputs = [\"alerts\"]\nurl = \"http://{}/\"\nsecret = \"{}\"\n",
            self.address,
            secret.display()
        )
    }

    /// Returns the recorded notifications, by key.
    pub(super) fn told(&self) -> BTreeMap<String, Told> {
        self.all.lock().map(|all| all.notifications.clone()).unwrap_or_default()
    }
}

async fn hear(mut stream: TcpStream, all: SharedInbox) -> io::Result<()> {
    let mut bytes = Vec::new();
    loop {
        let end = loop {
            if let Some(end) = bytes.windows(4).position(|window| window == b"\r\n\r\n") {
                break end + 4;
            }
            more(&mut stream, &mut bytes).await?;
        };
        let head = String::from_utf8_lossy(&bytes[..end]).to_lowercase();
        let header = |name: &str| head.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(": "));
        let length: usize = header("content-length").and_then(|text| text.parse().ok()).unwrap_or(0);
        while bytes.len() < end + length {
            more(&mut stream, &mut bytes).await?;
        }
        let key = header("idempotency-key").unwrap_or_default().trim_matches('"');
        let is_taken = keep(&all, key, &bytes[end..end + length]);
        bytes.drain(..end + length);
        let status = if is_taken { "204 No Content" } else { "503 Service Unavailable" };
        stream.write_all(format!("HTTP/1.1 {status}\r\ncontent-length: 0\r\n\r\n").as_bytes()).await?;
    }
}

async fn more(stream: &mut TcpStream, bytes: &mut Vec<u8>) -> io::Result<()> {
    if bytes.len() > REQUEST_BYTES_MAX || stream.read_buf(bytes).await? == 0 {
        return Err(io::ErrorKind::UnexpectedEof.into());
    }
    Ok(())
}

/// Records a notification. Returns whether to respond with success.
fn keep(all: &SharedInbox, key: &str, notice: &[u8]) -> bool {
    let notice: Value = serde_json::from_slice(notice).unwrap_or_default();
    let Ok(mut all) = all.lock() else { return false };
    all.request_count += 1;
    let is_taken = all.request_count % REFUSED_EACH != 0;
    let entry = all.notifications.entry(key.to_owned());
    let told = entry.or_insert_with(|| Told { body: notice["body"].clone(), ..Told::default() });
    told.times += 1;
    told.differs |= told.body != notice["body"];
    is_taken
}
