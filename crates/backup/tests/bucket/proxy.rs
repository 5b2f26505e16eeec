//! A proxy in front of the server. It makes the checks of Amazon that moto lacks, injects faults and records requests.

use crate::server::SERVER;
use crate::wire::HttpMessage;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use parking_lot::Mutex;
use std::io;
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::sync::Arc;
use std::thread::Builder;

#[derive(Clone, Copy, Debug)]
pub enum Fault {
    /// Responds with this status and code. The server sees nothing.
    Refuse(u16, &'static str),
    /// The server does the work, and its response is lost.
    LoseResponse,
    /// The connection breaks in the middle of the response's body.
    TruncateResponse,
}

/// A method, and a text in the path or query.
pub type RequestPattern = (&'static str, &'static str);

pub struct Proxy {
    pub address: SocketAddr,
    state: Arc<Mutex<ProxyState>>,
}

#[derive(Default)]
struct ProxyState {
    faults: Vec<(RequestPattern, Fault)>,
    /// The requests so far, without their bodies.
    requests: Vec<HttpMessage>,
}

impl Proxy {
    pub fn start() -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let proxy = Self { address: listener.local_addr().unwrap(), state: Arc::default() };
        let state = Arc::clone(&proxy.state);
        let accept = move || {
            for client in listener.incoming().flatten() {
                let state = Arc::clone(&state);
                Builder::new().spawn(move || serve(&client, &state)).unwrap();
            }
        };
        Builder::new().spawn(accept).unwrap();
        proxy
    }

    /// Runs `work`, and injects each fault into one matching request. Panics if a fault is not used.
    pub fn with_faults<T>(&self, faults: &[(RequestPattern, Fault)], work: impl FnOnce() -> T) -> T {
        self.state.lock().faults = faults.to_vec();
        let result = work();
        let unused = std::mem::take(&mut self.state.lock().faults);
        assert!(unused.is_empty(), "of {faults:?}, no request met {unused:?}");
        result
    }

    /// Runs `work`, and injects the fault into all matching requests.
    pub fn with_permanent_fault<T>(&self, pattern: RequestPattern, fault: Fault, work: impl FnOnce() -> T) -> T {
        self.state.lock().faults = vec![(pattern, fault); 100];
        let result = work();
        self.state.lock().faults.clear();
        result
    }

    /// Returns the matching requests so far.
    pub fn requests(&self, pattern: RequestPattern) -> Vec<HttpMessage> {
        self.state.lock().requests.iter().filter(|request| matches_pattern(request, pattern)).cloned().collect()
    }
}

fn matches_pattern(request: &HttpMessage, (method, text): RequestPattern) -> bool {
    request.start_line.starts_with(method) && request.start_line.contains(text)
}

fn serve(client: &TcpStream, state: &Mutex<ProxyState>) -> io::Result<()> {
    let request = HttpMessage::read_request(client)?;
    let fault = {
        let mut state = state.lock();
        state.requests.push(HttpMessage {
            start_line: request.start_line.clone(),
            headers: request.headers.clone(),
            body: Vec::new(),
        });
        let index = state.faults.iter().position(|(pattern, _)| matches_pattern(&request, *pattern));
        index.map(|index| state.faults.remove(index).1)
    };
    match validate_like_amazon(&request).or(fault) {
        None => request.send(SERVER.address)?.write(client),
        Some(Fault::Refuse(status, code)) => HttpMessage::error(status, code).write(client),
        Some(Fault::LoseResponse) => request.send(SERVER.address).map(drop),
        Some(Fault::TruncateResponse) => {
            let mut response = request.send(SERVER.address)?;
            response.body.truncate(response.body.len() / 2);
            response.write(client)
        }
    }
}

/// Refuses headers that the signature leaves out, and digests that are not those of the body.
fn validate_like_amazon(request: &HttpMessage) -> Option<Fault> {
    let signed =
        request.header("authorization").and_then(|value| value.split_once("SignedHeaders=")?.1.split(',').next());
    let is_signed = |name: &str| signed.unwrap_or_default().split(';').any(|signed| signed == name);
    let needs_signature = |name: &str| name == "content-md5" || name.starts_with("x-amz-");
    if signed.is_none() || request.headers.iter().any(|(name, _)| needs_signature(name) && !is_signed(name)) {
        return Some(Fault::Refuse(403, "AccessDenied"));
    }
    let digest = keyring::mac::sha256(&request.body);
    let checksum = request.header("x-amz-checksum-sha256");
    if checksum.is_none() && request.header("x-amz-sdk-checksum-algorithm").is_some() {
        return Some(Fault::Refuse(400, "InvalidRequest"));
    }
    let is_valid = request.header("x-amz-content-sha256") == Some(&hex::encode(digest))
        && checksum.is_none_or(|checksum| checksum == BASE64.encode(digest));
    (!is_valid).then_some(Fault::Refuse(400, "BadDigest"))
}

#[test]
fn s3_test_proxy_rejects_unsigned_headers_and_wrong_digests() {
    let proxy = Proxy::start();
    SERVER.create_bucket("planted", None);
    let put = |headers: &[(&str, &str)]| SERVER.sign("s3", "PUT /planted/file", headers, b"x");
    let statuses =
        |request: &HttpMessage| [proxy.address, SERVER.address].map(|address| request.send(address).unwrap().status());
    for (name, value) in [("content-md5", "ndTkYSaMgDT1yFZOFVxnpg=="), ("x-amz-meta-by", "tests")] {
        assert_eq!(statuses(&put(&[(name, value)])), [200, 200], "{name}, signed");
        let mut unsigned = put(&[]);
        unsigned.headers.push((name.into(), value.into()));
        assert_eq!(statuses(&unsigned), [403, 200], "{name}, not signed");
    }
    assert_eq!(statuses(&HttpMessage { body: b"y".to_vec(), ..put(&[]) }), [400, 200], "another body");
    assert_eq!(
        statuses(&HttpMessage { start_line: "PUT /planted/other HTTP/1.1".into(), ..put(&[]) }),
        [403, 403],
        "another name"
    );
}
