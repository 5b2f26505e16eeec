//! An HTTP receiver whose behaviour tests determine: it responds, waits or closes the connection.

use super::tls::TestAuthority;
use std::collections::{BTreeMap, VecDeque};
use std::net::SocketAddr;
use std::sync::{Arc, Mutex};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::net::TcpListener;
use tokio::task::JoinSet;

/// The response to a request.
#[derive(Clone)]
pub enum MockAction {
    Respond(u16, Vec<u8>),
    /// Responds with an additional header.
    RespondWithHeader(u16, &'static str, Vec<u8>),
    Redirect(String),
    /// Reads the request and never responds.
    Stall,
    /// Reads the request and closes the connection.
    HangUp,
}

/// A received request.
#[derive(Clone, Debug)]
pub struct ReceivedHttpRequest {
    pub line: String,
    pub headers: BTreeMap<String, String>,
    pub body: Vec<u8>,
}

pub struct MockHttpServer {
    pub address: SocketAddr,
    pub requests: Arc<Mutex<Vec<ReceivedHttpRequest>>>,
    _tasks: JoinSet<()>,
}

impl MockHttpServer {
    /// Starts a receiver that treats each request as the next element of `script` says. Further requests get the status
    /// 200.
    pub async fn start(authority: &TestAuthority, script: Vec<MockAction>) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let requests: Arc<Mutex<Vec<ReceivedHttpRequest>>> = Arc::default();
        let acceptor = authority.acceptor();
        let received = Arc::clone(&requests);
        let script = Arc::new(Mutex::new(VecDeque::from(script)));
        let mut tasks = JoinSet::new();
        tasks.spawn(async move {
            let mut connections = JoinSet::new();
            while let Ok((tcp, _)) = listener.accept().await {
                let acceptor = acceptor.clone();
                let received = Arc::clone(&received);
                let script = Arc::clone(&script);
                connections.spawn(async move {
                    if let Ok(stream) = acceptor.accept(tcp).await {
                        serve(stream, &received, &script).await;
                    }
                });
            }
        });
        Self { address, requests, _tasks: tasks }
    }

    pub fn url(&self, path: &str) -> String {
        format!("https://localhost:{}{path}", self.address.port())
    }

    pub fn requests(&self) -> Vec<ReceivedHttpRequest> {
        self.requests.lock().unwrap().clone()
    }
}

async fn serve<S: AsyncRead + AsyncWrite + Unpin>(
    mut stream: S,
    received: &Mutex<Vec<ReceivedHttpRequest>>,
    script: &Mutex<VecDeque<MockAction>>,
) {
    while let Some(request) = read_request(&mut stream).await {
        received.lock().unwrap().push(request);
        let action = script.lock().unwrap().pop_front().unwrap_or(MockAction::Respond(200, Vec::new()));
        let (head, body) = match action {
            MockAction::Respond(status, body) => (format!("HTTP/1.1 {status} x\r\n"), body),
            MockAction::RespondWithHeader(status, header, body) => {
                (format!("HTTP/1.1 {status} x\r\n{header}\r\n"), body)
            }
            MockAction::Redirect(location) => (format!("HTTP/1.1 307 x\r\nlocation: {location}\r\n"), Vec::new()),
            MockAction::Stall => std::future::pending().await,
            MockAction::HangUp => return,
        };
        let head = format!("{head}content-length: {}\r\n\r\n", body.len());
        if stream.write_all(&[head.as_bytes(), &body].concat()).await.is_err() {
            return;
        }
    }
}

async fn read_request<S: AsyncRead + Unpin>(stream: &mut S) -> Option<ReceivedHttpRequest> {
    let mut bytes = Vec::new();
    let end = loop {
        if let Some(end) = bytes.windows(4).position(|window| window == b"\r\n\r\n") {
            break end + 4;
        }
        if stream.read_buf(&mut bytes).await.ok()? == 0 {
            return None;
        }
    };
    let head = String::from_utf8(bytes[..end].to_vec()).unwrap();
    let mut lines = head.lines();
    let line = lines.next()?.to_owned();
    let headers: BTreeMap<String, String> = lines
        .filter_map(|line| line.split_once(": "))
        .map(|(name, value)| (name.to_lowercase(), value.into()))
        .collect();
    let size: usize = headers.get("content-length").map_or(0, |size| size.parse().unwrap());
    while bytes.len() < end + size {
        if stream.read_buf(&mut bytes).await.ok()? == 0 {
            return None;
        }
    }
    Some(ReceivedHttpRequest { line, headers, body: bytes[end..end + size].to_vec() })
}
