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
const REFUSAL_PERIOD: u64 = 7;
/// The size limit of a request.
const REQUEST_BYTES_MAX: usize = 1024 * 1024;

/// The notifications under one key.
#[derive(Clone, Debug, Default, PartialEq)]
pub(super) struct ReceivedNotification {
    /// The number of notifications.
    pub(super) deliveries: u64,
    /// Whether their bodies differ.
    pub(super) bodies_differ: bool,
    /// The alert, an OCSF Detection Finding.
    pub(super) body: Value,
}

#[derive(Default)]
struct Inbox {
    request_count: u64,
    /// The notifications by idempotency key.
    notifications: BTreeMap<String, ReceivedNotification>,
}

type SharedInbox = Arc<Mutex<Inbox>>;

/// The receiver. It stops when dropped.
pub(super) struct WebhookReceiver {
    address: SocketAddr,
    inbox: SharedInbox,
    _tasks: JoinSet<()>,
}

impl WebhookReceiver {
    /// Listens on a free port of this machine.
    pub(super) async fn start() -> Result<Self> {
        let listener = TcpListener::bind("127.0.0.1:0").await.context("no port is free")?;
        let address = listener.local_addr()?;
        let inbox = SharedInbox::default();
        let task_inbox = Arc::clone(&inbox);
        let mut tasks = JoinSet::new();
        tasks.spawn(async move {
            let mut connections = JoinSet::new();
            while let Ok((stream, _)) = listener.accept().await {
                // A killed node breaks its connection, which is not an error here.
                let inbox = Arc::clone(&task_inbox);
                connections.spawn(async move { drop(serve_connection(stream, inbox).await) });
                while connections.try_join_next().is_some() {}
            }
        });
        Ok(Self { address, inbox, _tasks: tasks })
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
    pub(super) fn notifications(&self) -> BTreeMap<String, ReceivedNotification> {
        self.inbox.lock().map(|inbox| inbox.notifications.clone()).unwrap_or_default()
    }
}

async fn serve_connection(mut stream: TcpStream, inbox: SharedInbox) -> io::Result<()> {
    let mut bytes = Vec::new();
    loop {
        let head_end = loop {
            if let Some(head_end) = bytes.windows(4).position(|window| window == b"\r\n\r\n") {
                break head_end + 4;
            }
            read_more(&mut stream, &mut bytes).await?;
        };
        let head = String::from_utf8_lossy(&bytes[..head_end]).to_lowercase();
        let header = |name: &str| head.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(": "));
        let length: usize = header("content-length").and_then(|text| text.parse().ok()).unwrap_or(0);
        while bytes.len() < head_end + length {
            read_more(&mut stream, &mut bytes).await?;
        }
        let key = header("idempotency-key").unwrap_or_default().trim_matches('"');
        let is_accepted = record_notification(&inbox, key, &bytes[head_end..head_end + length]);
        bytes.drain(..head_end + length);
        let status = if is_accepted { "204 No Content" } else { "503 Service Unavailable" };
        stream.write_all(format!("HTTP/1.1 {status}\r\ncontent-length: 0\r\n\r\n").as_bytes()).await?;
    }
}

async fn read_more(stream: &mut TcpStream, bytes: &mut Vec<u8>) -> io::Result<()> {
    if bytes.len() > REQUEST_BYTES_MAX || stream.read_buf(bytes).await? == 0 {
        return Err(io::ErrorKind::UnexpectedEof.into());
    }
    Ok(())
}

/// Records a notification. Returns whether to respond with success.
fn record_notification(inbox: &SharedInbox, key: &str, notification: &[u8]) -> bool {
    let notification: Value = serde_json::from_slice(notification).unwrap_or_default();
    let Ok(mut inbox) = inbox.lock() else { return false };
    inbox.request_count += 1;
    let is_accepted = inbox.request_count % REFUSAL_PERIOD != 0;
    let entry = inbox.notifications.entry(key.to_owned());
    let received = entry.or_insert_with(|| ReceivedNotification {
        body: notification["body"].clone(),
        ..ReceivedNotification::default()
    });
    received.deliveries += 1;
    received.bodies_differ |= received.body != notification["body"];
    is_accepted
}
