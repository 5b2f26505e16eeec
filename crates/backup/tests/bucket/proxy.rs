//! A proxy in front of the server. It makes the checks of Amazon that moto lacks, injects faults and records requests.

use crate::server::SERVER;
use crate::wire::Message;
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
    Lose,
    /// The connection breaks in the middle of the response's body.
    Cut,
}

/// A method, and a text in the path or query.
pub type Pattern = (&'static str, &'static str);

pub struct Proxy {
    pub address: SocketAddr,
    state: Arc<Mutex<State>>,
}

#[derive(Default)]
struct State {
    faults: Vec<(Pattern, Fault)>,
    /// The requests so far, without their bodies.
    seen: Vec<Message>,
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
    pub fn with<T>(&self, faults: &[(Pattern, Fault)], work: impl FnOnce() -> T) -> T {
        self.state.lock().faults = faults.to_vec();
        let result = work();
        let left = std::mem::take(&mut self.state.lock().faults);
        assert!(left.is_empty(), "of {faults:?}, no request met {left:?}");
        result
    }

    /// Runs `work`, and injects the fault into all matching requests.
    pub fn always<T>(&self, pattern: Pattern, fault: Fault, work: impl FnOnce() -> T) -> T {
        self.state.lock().faults = vec![(pattern, fault); 100];
        let result = work();
        self.state.lock().faults.clear();
        result
    }

    /// Returns the matching requests so far.
    pub fn seen(&self, pattern: Pattern) -> Vec<Message> {
        self.state.lock().seen.iter().filter(|request| fits(request, pattern)).cloned().collect()
    }
}

fn fits(request: &Message, (method, text): Pattern) -> bool {
    request.line.starts_with(method) && request.line.contains(text)
}

fn serve(client: &TcpStream, state: &Mutex<State>) -> io::Result<()> {
    let request = Message::read_request(client)?;
    let fault = {
        let mut state = state.lock();
        state.seen.push(Message { line: request.line.clone(), headers: request.headers.clone(), body: Vec::new() });
        let place = state.faults.iter().position(|(pattern, _)| fits(&request, *pattern));
        place.map(|place| state.faults.remove(place).1)
    };
    match refusal(&request).or(fault) {
        None => request.send(SERVER.address)?.write(client),
        Some(Fault::Refuse(status, code)) => Message::error(status, code).write(client),
        Some(Fault::Lose) => request.send(SERVER.address).map(drop),
        Some(Fault::Cut) => {
            let mut response = request.send(SERVER.address)?;
            response.body.truncate(response.body.len() / 2);
            response.write(client)
        }
    }
}

/// Refuses headers that the signature leaves out, and digests that are not those of the body.
fn refusal(request: &Message) -> Option<Fault> {
    let signed = request.header("authorization").and_then(|all| all.split_once("SignedHeaders=")?.1.split(',').next());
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
    let is_right = request.header("x-amz-content-sha256") == Some(&hex::encode(digest))
        && checksum.is_none_or(|checksum| checksum == BASE64.encode(digest));
    (!is_right).then_some(Fault::Refuse(400, "BadDigest"))
}

#[test]
fn the_proxy_refuses_what_amazon_refuses_and_the_server_alone_takes() {
    let proxy = Proxy::start();
    SERVER.create("planted", None);
    let put = |headers: &[(&str, &str)]| SERVER.signed("s3", "PUT /planted/file", headers, b"x");
    let statuses = |request: &Message| [proxy.address, SERVER.address].map(|to| request.send(to).unwrap().status());
    for (name, value) in [("content-md5", "ndTkYSaMgDT1yFZOFVxnpg=="), ("x-amz-meta-by", "tests")] {
        assert_eq!(statuses(&put(&[(name, value)])), [200, 200], "{name}, signed");
        let mut unsigned = put(&[]);
        unsigned.headers.push((name.into(), value.into()));
        assert_eq!(statuses(&unsigned), [403, 200], "{name}, not signed");
    }
    assert_eq!(statuses(&Message { body: b"y".to_vec(), ..put(&[]) }), [400, 200], "another body");
    assert_eq!(
        statuses(&Message { line: "PUT /planted/other HTTP/1.1".into(), ..put(&[]) }),
        [403, 403],
        "another name"
    );
}
