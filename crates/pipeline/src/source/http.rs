//! Events over HTTP: `POST /v1/events` with JSON, as one object a line (NDJSON) or in lists, optionally compressed with
//! gzip.
//!
//! Each line is checked separately, so that a bad line does not affect others. Lines that are not objects become dead
//! letters and are listed in the response. The response is sent when all other lines are durable. If the response is
//! lost and the client repeats the request, its events count once. Equal lines within one request count separately.

use super::counters::add;
use super::handover::{BadFrame, Batcher, Framed, NotDurable};
use super::net::{Listener, Peer, peer_connections_max, peer_problem};
use super::web::{BadBody, Budget, Versions, body_problem, body_size_bytes_max, connection, read};
use super::{Batch, Context, Counters, Source};
use crate::resource::{self, Invalid, OpenError, secret};
use crate::tls::ServerTls;
use bytes::Bytes;
use events::SourceKind;
use events::normalise::has_timestamp;
use events::source::ndjson;
use futures::future::BoxFuture;
use http_body_util::Full;
use hyper::body::Incoming;
use hyper::header::{ALLOW, AUTHORIZATION, CONTENT_ENCODING, CONTENT_TYPE, HeaderValue, RETRY_AFTER, WWW_AUTHENTICATE};
use hyper::service::service_fn;
use hyper::{HeaderMap, Method, Request, Response, StatusCode};
use model::time::Clock;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use serde_json::json;
use std::convert::Infallible;
use std::io;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use tokio::sync::mpsc::Sender;
use tonic::body::Body;

/// The maximum number of bad lines in a response. The total count is included.
pub const BAD_LINES_MAX: usize = 1_000;
/// The minimum length of a token, in bytes.
pub const TOKEN_SIZE_BYTES_MIN: usize = 16;
/// The memory limit for all requests that are being read or made durable, as a multiple of the maximum body size. One
/// peer can use a third of it.
const IN_FLIGHT_MAX: usize = 48;
/// The memory of a line in addition to its bytes.
const LINE_BYTES: usize = 128;
const PATH: &str = "/v1/events";
/// The accepted content types. All of them may contain one object a line.
const FORMATS: [&str; 4] = ["application/x-ndjson", "application/ndjson", "application/jsonl", "application/json"];
/// The header that identifies a repeated request whose events have no timestamps.
const KEY_HEADER: &str = "idempotency-key";
/// The pause before a retry that a temporary error asks for, in seconds.
const RETRY_SECONDS: &str = "5";

/// The settings of an HTTP listener.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct HttpConfig {
    pub address: SocketAddr,
    /// The certificate. With `client_ca`, clients also need a certificate of that authority.
    #[serde(default)]
    pub tls: Option<ServerTls>,
    /// The file with the token that clients send as `Authorization: Bearer …`.
    #[serde(default)]
    pub token: Option<PathBuf>,
    /// The maximum size of a request after decompression, in bytes.
    #[serde(default = "body_size_bytes_max")]
    pub body_size_bytes_max: usize,
    /// The maximum number of connections of one peer.
    #[serde(default = "peer_connections_max")]
    pub peer_connections_max: usize,
}

impl HttpConfig {
    /// Makes relative paths absolute, based on `folder`.
    pub(super) fn resolve(&mut self, folder: &Path) {
        self.tls.iter_mut().for_each(|tls| tls.resolve(folder));
        self.token.iter_mut().for_each(|path| resource::resolve(path, folder));
    }

    /// Returns all errors in the settings.
    pub fn problems(&self) -> Vec<Invalid> {
        let mut problems = Vec::new();
        if self.token.is_some() && self.tls.is_none() && !self.address.ip().is_loopback() {
            let advice = "a token must not be sent in the clear: add tls, or listen on this machine only";
            problems.push(Invalid::new("token", advice));
        }
        problems.extend(body_problem(self.body_size_bytes_max));
        problems.extend(peer_problem(self.peer_connections_max));
        problems
    }

    /// Reads the secret and the certificates to check them.
    pub(super) fn check_secrets(&self) -> Result<(), OpenError> {
        self.token()?;
        self.tls.iter().try_for_each(|tls| tls.load(&[]).map(drop))
    }

    fn token(&self) -> Result<Option<blake3::Hash>, OpenError> {
        let Some(path) = &self.token else { return Ok(None) };
        let token = secret(path)?;
        if token.len() < TOKEN_SIZE_BYTES_MIN {
            let advice = format!("the file holds {} bytes: write at least {TOKEN_SIZE_BYTES_MIN}", token.len());
            return Err(Invalid::new("token", advice).into());
        }
        Ok(Some(blake3::hash(token.as_bytes())))
    }

    /// Reads the secret and binds the address.
    pub(super) async fn open(&self, name: &str, ctx: &Context) -> Result<Box<dyn Source>, OpenError> {
        let (clock, counters) = (Arc::clone(&ctx.clock), Arc::clone(&ctx.counters));
        let protocols: &[&[u8]] = &[b"h2", b"http/1.1"];
        let token = self.token()?;
        let bound = Listener::bind(self.address, self.tls.as_ref(), protocols, Arc::clone(&clock), counters.clone());
        let mut listener = bound.await?;
        listener.peer_connections_max(self.peer_connections_max);
        let (name, limit) = (name.to_owned(), self.body_size_bytes_max);
        Ok(Box::new(Http { name, listener, token, limit, clock, counters }))
    }
}

struct Http {
    name: String,
    listener: Listener,
    token: Option<blake3::Hash>,
    limit: usize,
    clock: Arc<dyn Clock>,
    counters: Arc<Counters>,
}

impl Source for Http {
    fn counters(&self) -> Arc<Counters> {
        Arc::clone(&self.counters)
    }
    fn addresses(&self) -> Vec<SocketAddr> {
        vec![self.listener.address]
    }
    fn run(self: Box<Self>, out: Sender<Batch>) -> BoxFuture<'static, io::Result<()>> {
        Box::pin(async move {
            let Self { name, listener, token, limit, clock, counters } = *self;
            let batcher = Batcher::new(SourceKind::Ndjson, &name, clock, counters, out.clone());
            let intake = Intake { batcher, token, limit, budget: Budget::new(IN_FLIGHT_MAX * limit) };
            let serve = move |stream, peer| {
                let intake = intake.clone();
                let service = service_fn(move |request| respond(intake.clone(), peer, request));
                connection(Versions::Both, stream, service)
            };
            listener.run(out.closed(), serve).await;
            Ok(())
        })
    }
}

/// The reason why a whole request was refused.
#[derive(Debug, thiserror::Error)]
enum Refusal {
    #[error("only {PATH}")]
    Path,
    #[error("only POST")]
    Method,
    #[error("Authorization: Bearer with this source's token is needed")]
    Token,
    #[error("only application/x-ndjson and application/json")]
    Format,
    #[error("only gzip and identity")]
    Encoding,
    #[error(transparent)]
    BadBody(#[from] BadBody),
    #[error(transparent)]
    NotDurable(#[from] NotDurable),
}

impl Refusal {
    const fn status(&self) -> StatusCode {
        match self {
            Self::Path => StatusCode::NOT_FOUND,
            Self::Method => StatusCode::METHOD_NOT_ALLOWED,
            Self::Token => StatusCode::UNAUTHORIZED,
            Self::Format | Self::Encoding => StatusCode::UNSUPPORTED_MEDIA_TYPE,
            Self::BadBody(BadBody::TooLarge(_)) => StatusCode::PAYLOAD_TOO_LARGE,
            Self::BadBody(BadBody::Slow) => StatusCode::REQUEST_TIMEOUT,
            Self::BadBody(BadBody::Aborted | BadBody::NotGzip) => StatusCode::BAD_REQUEST,
            Self::BadBody(BadBody::Busy) | Self::NotDurable(_) => StatusCode::SERVICE_UNAVAILABLE,
        }
    }
}

/// The shared state of all requests.
#[derive(Clone)]
struct Intake {
    batcher: Batcher,
    token: Option<blake3::Hash>,
    limit: usize,
    budget: Arc<Budget>,
}

/// The body of a successful response.
#[derive(Debug, Default, PartialEq, Eq, Serialize)]
struct Summary {
    /// The number of accepted events, which are durable when the response is sent.
    taken: usize,
    /// The number of lines that became dead letters.
    rejected: usize,
    /// The first of these lines, by line number.
    lines: Vec<BadLine>,
}

#[derive(Debug, PartialEq, Eq, Serialize)]
struct BadLine {
    line: u64,
    reason: String,
}

async fn respond(intake: Intake, peer: Peer, request: Request<Incoming>) -> Result<Response<Body>, Infallible> {
    Ok(match handle(&intake, peer, request).await {
        Ok(summary) => build_response(StatusCode::OK, "application/json", &summary),
        Err(refusal) => {
            add(&intake.batcher.counters.refused, 1);
            let status = refusal.status();
            let problem = json!({ "type": "about:blank", "status": status.as_u16(), "title": refusal.to_string() });
            let mut response = build_response(status, "application/problem+json", &problem);
            let headers = response.headers_mut();
            match status {
                StatusCode::METHOD_NOT_ALLOWED => drop(headers.insert(ALLOW, HeaderValue::from_static("POST"))),
                StatusCode::UNAUTHORIZED => {
                    headers.insert(WWW_AUTHENTICATE, HeaderValue::from_static("Bearer"));
                }
                StatusCode::SERVICE_UNAVAILABLE => {
                    headers.insert(RETRY_AFTER, HeaderValue::from_static(RETRY_SECONDS));
                }
                _ => {}
            }
            response
        }
    })
}

fn build_response(status: StatusCode, kind: &'static str, body: &impl Serialize) -> Response<Body> {
    let body = serde_json::to_vec(body).unwrap_or_default();
    let mut response = Response::new(Body::new(Full::new(Bytes::from(body))));
    *response.status_mut() = status;
    response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static(kind));
    response
}

/// Returns whether a request has the token. The comparison takes constant time.
fn is_authorized(token: Option<&blake3::Hash>, headers: &HeaderMap) -> bool {
    let Some(token) = token else { return true };
    let sent = headers.get(AUTHORIZATION).and_then(|value| value.as_bytes().strip_prefix(b"Bearer "));
    sent.is_some_and(|sent| blake3::hash(sent) == *token)
}

async fn handle(intake: &Intake, peer: Peer, request: Request<Incoming>) -> Result<Summary, Refusal> {
    let headers = request.headers();
    // First, so that clients without the token learn nothing else.
    if !is_authorized(intake.token.as_ref(), headers) {
        return Err(Refusal::Token);
    }
    if request.uri().path() != PATH {
        return Err(Refusal::Path);
    }
    if request.method() != Method::POST {
        return Err(Refusal::Method);
    }
    let kind = headers.get(CONTENT_TYPE).and_then(|kind| kind.to_str().ok()).unwrap_or_default();
    if !FORMATS.iter().any(|name| kind.split(';').next().is_some_and(|kind| kind.trim().eq_ignore_ascii_case(name))) {
        return Err(Refusal::Format);
    }
    let is_gzip = match headers.get(CONTENT_ENCODING).map(HeaderValue::as_bytes) {
        None | Some(b"identity") => false,
        Some(b"gzip") => true,
        Some(_) => return Err(Refusal::Encoding),
    };
    let key = headers.get(KEY_HEADER).map(|key| key.as_bytes().to_vec());
    // The body and its lines are charged to the peer's memory budget; exceeding it gives a 503.
    let reservation = Arc::new(Mutex::new(intake.budget.reserve(peer).map_err(BadBody::from)?));
    let body = read(request.into_body(), is_gzip, intake.limit, &reservation).await?;
    let (frames, summary) = split_body(&body);
    reservation.lock().grow(frames.len() * LINE_BYTES).map_err(BadBody::from)?;
    // `for_request` derives event ids from key and body, so that a repeated request counts once. Without a key, the
    // peer serves as one if a line has a timestamp; otherwise equal requests may report separate events.
    let is_timed = || frames.iter().flatten().any(|line| has_timestamp(line));
    let request_key = key.or_else(|| is_timed().then(|| format!("{peer:?}").into_bytes()));
    let batcher = match request_key {
        Some(request_key) => intake.batcher.for_request(&[&request_key, &body]),
        None => intake.batcher.clone(),
    };
    batcher.submit_durably(batcher.batches(frames)).await?;
    Ok(summary)
}

/// Splits a body into events and bad lines.
fn split_body(body: &Bytes) -> (Vec<Framed>, Summary) {
    let mut summary = Summary::default();
    let mut frames: Vec<Framed> = Vec::new();
    for ndjson::Found { line, bytes, reason } in ndjson::read(body, ndjson::LINES_MAX) {
        let Some(reason) = reason else {
            summary.taken += 1;
            frames.push(Ok(bytes));
            continue;
        };
        summary.rejected += 1;
        if summary.lines.len() < BAD_LINES_MAX {
            summary.lines.push(BadLine { line, reason: reason.to_string() });
        }
        frames.push(Err(BadFrame::of(reason, &bytes)));
    }
    (frames, summary)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_line_has_its_verdict_and_the_dead_ones_their_beginning() {
        let body = Bytes::from_static(b"{\"n\":1}\r\n\nno json\n[7]\n{\"n\":2}");
        let (frames, summary) = split_body(&body);
        assert_eq!((summary.taken, summary.rejected), (2, 2));
        assert_eq!(summary.lines.iter().map(|bad_line| bad_line.line).collect::<Vec<_>>(), [3, 4]);
        assert_eq!(summary.lines[1].reason, "not a JSON object");
        assert_eq!(frames.iter().flatten().count(), 2);
        let spoiled = frames[1].clone().unwrap_err();
        assert_eq!(spoiled, BadFrame::of(spoiled.reason.clone(), &Bytes::from_static(b"no json")));
    }

    #[test]
    fn only_the_whole_token_lets_in() {
        let token = blake3::hash(b"sixteen bytes or more");
        let sent = |text: &'static str| HeaderMap::from_iter([(AUTHORIZATION, HeaderValue::from_static(text))]);
        assert!(is_authorized(Some(&token), &sent("Bearer sixteen bytes or more")));
        for wrong in ["Bearer sixteen bytes or mor", "Bearer ", "sixteen bytes or more", "Basic sixteen bytes or more"]
        {
            assert!(!is_authorized(Some(&token), &sent(wrong)), "{wrong}");
        }
        assert!(!is_authorized(Some(&token), &HeaderMap::new()) && is_authorized(None, &HeaderMap::new()));
    }
}
