//! The steps that all protocols share: checking the token, reading the body, and making its events durable.

use super::super::counters::add;
use super::super::handover::{Batcher, Framed, NotDurable};
use super::super::net::Peer;
use super::super::web::{self, BadBody, Budget, Reservation};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use events::normalise::has_timestamp;
use http_body_util::Full;
use hyper::body::Incoming;
use hyper::header::{ALLOW, AUTHORIZATION, CONTENT_ENCODING, CONTENT_TYPE, HeaderValue, RETRY_AFTER, WWW_AUTHENTICATE};
use hyper::{HeaderMap, Request, Response, StatusCode};
use parking_lot::Mutex;
use serde::Serialize;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use tonic::body::Body;

/// The memory limit for all requests that are being read or made durable, as a multiple of the maximum body size. One
/// peer can use a third of it.
const IN_FLIGHT_MAX: usize = 48;
/// The memory limit for the events of one request, as a multiple of the maximum body size. They can be larger than the
/// body, because each repeats the data of its envelope. Beyond it the request is refused as too large.
const GROWTH_MAX: usize = 8;
/// The memory of an event in addition to its bytes.
const EVENT_BYTES: usize = 128;
/// The header that identifies a repeated request whose events have no timestamps.
const KEY_HEADER: &str = "idempotency-key";
/// The value of `Retry-After` in responses to temporary errors, in seconds.
const RETRY_SECONDS: &str = "5";

/// The reason why a whole request was refused.
#[derive(Debug, thiserror::Error)]
pub(super) enum Refusal {
    #[error("unknown path: use /v1/events, /services/collector or /_bulk")]
    Path,
    #[error("method not allowed: use POST")]
    Method,
    #[error("Authorization with this source's token is needed")]
    NoToken,
    #[error("Authorization must begin with Bearer, Splunk, Basic or ApiKey")]
    Scheme,
    #[error("wrong token for this source")]
    WrongToken,
    #[error("unsupported content type: use application/x-ndjson or application/json")]
    Format,
    #[error("unsupported content encoding: use gzip or identity")]
    Encoding,
    #[error("{0}")]
    Malformed(String),
    #[error("too many events: send fewer in one request")]
    TooMany,
    #[error(transparent)]
    BadBody(#[from] BadBody),
    #[error(transparent)]
    NotDurable(#[from] NotDurable),
}

impl Refusal {
    pub(super) const fn status(&self) -> StatusCode {
        match self {
            Self::Path => StatusCode::NOT_FOUND,
            Self::Method => StatusCode::METHOD_NOT_ALLOWED,
            Self::NoToken | Self::Scheme | Self::WrongToken => StatusCode::UNAUTHORIZED,
            Self::Format | Self::Encoding => StatusCode::UNSUPPORTED_MEDIA_TYPE,
            Self::TooMany | Self::BadBody(BadBody::TooLarge(_)) => StatusCode::PAYLOAD_TOO_LARGE,
            Self::BadBody(BadBody::Slow) => StatusCode::REQUEST_TIMEOUT,
            Self::Malformed(_) | Self::BadBody(BadBody::Aborted | BadBody::NotGzip) => StatusCode::BAD_REQUEST,
            Self::BadBody(BadBody::Busy) | Self::NotDurable(_) => StatusCode::SERVICE_UNAVAILABLE,
        }
    }
}

/// The shared state of all requests.
#[derive(Clone)]
pub(super) struct Intake {
    batcher: Batcher,
    token: Option<blake3::Hash>,
    limit: usize,
    /// Whether equal requests count as one although they have no key.
    is_by_content: bool,
    budget: Arc<Budget>,
    receipts: Arc<AtomicU64>,
}

/// A request whose body has been read. It is charged to the peer's memory budget; exceeding that gives a 503.
pub(super) struct Posted {
    pub(super) body: Bytes,
    peer: Peer,
    key: Option<Vec<u8>>,
    reservation: Arc<Mutex<Reservation>>,
}

impl Intake {
    pub(super) fn new(batcher: Batcher, token: Option<blake3::Hash>, limit: usize, is_by_content: bool) -> Self {
        // Starting from the time keeps the numbers of restarts and of other nodes apart.
        let receipts = Arc::new(AtomicU64::new(batcher.clock.wall_ms().saturating_mul(1_000)));
        Self { batcher, token, limit, is_by_content, budget: Budget::new(IN_FLIGHT_MAX * limit), receipts }
    }

    /// Returns a number that no other request gets.
    pub(super) fn receipt(&self) -> u64 {
        self.receipts.fetch_add(1, Ordering::Relaxed)
    }

    /// Returns whether a request would have to wait for the pipeline.
    pub(super) fn is_full(&self) -> bool {
        self.batcher.out.capacity() == 0
    }

    pub(super) fn authorize(&self, headers: &HeaderMap) -> Result<(), Refusal> {
        self.token.as_ref().map_or(Ok(()), |token| check_token(token, headers))
    }

    pub(super) async fn read(&self, peer: Peer, request: Request<Incoming>) -> Result<Posted, Refusal> {
        let is_gzip = match request.headers().get(CONTENT_ENCODING).map(HeaderValue::as_bytes) {
            None | Some(b"" | b"identity") => false,
            Some(name) if name.eq_ignore_ascii_case(b"gzip") => true,
            Some(_) => return Err(Refusal::Encoding),
        };
        let key = request.headers().get(KEY_HEADER).map(|key| key.as_bytes().to_vec());
        let reservation = Arc::new(Mutex::new(self.budget.reserve(peer).map_err(BadBody::from)?));
        let body = web::read(request.into_body(), is_gzip, self.limit, &reservation).await?;
        Ok(Posted { body, peer, key, reservation })
    }

    /// Collects events that are built from a body, and charges their bytes to the request.
    pub(super) fn collect(
        &self,
        posted: &Posted,
        frames: impl Iterator<Item = Result<Framed, Refusal>>,
    ) -> Result<Vec<Framed>, Refusal> {
        let mut all = Vec::new();
        let mut size = 0;
        for frame in frames {
            let frame = frame?;
            size += frame.as_ref().map_or(0, Bytes::len);
            all.push(frame);
            if size + all.len() * EVENT_BYTES > GROWTH_MAX * self.limit {
                return Err(Refusal::TooMany);
            }
        }
        posted.reservation.lock().grow(size).map_err(BadBody::from)?;
        Ok(all)
    }

    /// Waits until the events are durable. `scope` is the part of the address that the events depend on.
    pub(super) async fn submit(
        &self,
        posted: &Posted,
        scope: Option<&str>,
        frames: Vec<Framed>,
    ) -> Result<(), Refusal> {
        posted.reservation.lock().grow(frames.len() * EVENT_BYTES).map_err(BadBody::from)?;
        // `for_request` derives event ids from key and body, so that a repeated request counts once. Without a key, the
        // peer serves as one if an event has a timestamp; otherwise equal requests may report separate events.
        let is_timed = || self.is_by_content && frames.iter().flatten().any(|event| has_timestamp(event));
        let key = posted.key.clone().or_else(|| is_timed().then(|| format!("{:?}", posted.peer).into_bytes()));
        let batcher = match (key, scope) {
            (Some(key), None) => self.batcher.for_request(&[&key[..], &posted.body[..]]),
            (Some(key), Some(scope)) => self.batcher.for_request(&[&key[..], &posted.body[..], scope.as_bytes()]),
            (None, _) => self.batcher.clone(),
        };
        Ok(batcher.submit_durably(batcher.batches(frames)).await?)
    }

    /// Counts a refused request and returns its response. `challenge` is the protocol's way to authenticate.
    pub(super) fn refuse(&self, status: StatusCode, challenge: &'static str, body: &impl Serialize) -> Response<Body> {
        add(&self.batcher.counters.refused, 1);
        let mut response = json_response(status, body);
        let (name, value) = match status {
            StatusCode::METHOD_NOT_ALLOWED => (ALLOW, "POST"),
            StatusCode::UNAUTHORIZED => (WWW_AUTHENTICATE, challenge),
            StatusCode::SERVICE_UNAVAILABLE => (RETRY_AFTER, RETRY_SECONDS),
            _ => return response,
        };
        response.headers_mut().insert(name, HeaderValue::from_static(value));
        response
    }
}

pub(super) fn json_response(status: StatusCode, body: &impl Serialize) -> Response<Body> {
    let body = serde_json::to_vec(body).unwrap_or_default();
    let mut response = Response::new(Body::new(Full::new(Bytes::from(body))));
    *response.status_mut() = status;
    response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static("application/json"));
    response
}

/// Checks that a request has the token. The comparison takes constant time.
fn check_token(token: &blake3::Hash, headers: &HeaderMap) -> Result<(), Refusal> {
    let header = headers.get(AUTHORIZATION).ok_or(Refusal::NoToken)?.as_bytes();
    let (scheme, sent) = split_once(header, b' ').ok_or(Refusal::Scheme)?;
    let sent = sent.trim_ascii();
    let is_token = |sent: &[u8]| blake3::hash(sent) == *token;
    // The user's name, or the id of the API key, is ignored.
    let is_password = || {
        let pair = STANDARD.decode(sent).unwrap_or_default();
        split_once(&pair, b':').is_some_and(|(_, password)| is_token(password))
    };
    let is_right = match scheme.to_ascii_lowercase().as_slice() {
        b"bearer" | b"splunk" => is_token(sent),
        b"basic" => is_password(),
        b"apikey" => is_password() || is_token(sent),
        _ => return Err(Refusal::Scheme),
    };
    if is_right { Ok(()) } else { Err(Refusal::WrongToken) }
}

fn split_once(bytes: &[u8], separator: u8) -> Option<(&[u8], &[u8])> {
    let at = memchr::memchr(separator, bytes)?;
    Some((&bytes[..at], &bytes[at + 1..]))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_whole_token_lets_in() {
        let token = blake3::hash(b"sixteen: bytes or more");
        let lets_in = |text: &str| {
            let headers = HeaderMap::from_iter([(AUTHORIZATION, HeaderValue::from_str(text).unwrap())]);
            check_token(&token, &headers).is_ok()
        };
        for scheme in ["Bearer", "Splunk", "splunk", "ApiKey"] {
            assert!(lets_in(&format!("{scheme} sixteen: bytes or more")), "{scheme}");
            assert!(!lets_in(&format!("{scheme} sixteen: bytes or mor")), "{scheme}");
        }
        for scheme in ["Basic", "ApiKey"] {
            assert!(lets_in(&format!("{scheme} {}", STANDARD.encode("ann:sixteen: bytes or more"))), "{scheme}");
            assert!(!lets_in(&format!("{scheme} {}", STANDARD.encode("sixteen: bytes or more"))), "{scheme}");
        }
        for wrong in ["Bearer ", "sixteen: bytes or more", "Basic sixteen: bytes or more"] {
            assert!(!lets_in(wrong), "{wrong}");
        }
        assert!(matches!(check_token(&token, &HeaderMap::new()), Err(Refusal::NoToken)));
    }
}
