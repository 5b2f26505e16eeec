//! The steps that all protocols share: checking the token, reading the body, and making its events durable.

use super::super::batcher::{Batcher, FrameResult, NotDurableError};
use super::super::counters::add;
use super::super::net::Peer;
use super::super::web::{self, BodyError, RequestMemoryBudget, Reservation};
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
const IN_FLIGHT_FACTOR_MAX: usize = 48;
/// The memory limit for the events of one request, as a multiple of the maximum body size. They can be larger than the
/// body, because each repeats the data of its envelope. Beyond it the request is refused as too large.
const EXPANSION_FACTOR_MAX: usize = 8;
/// The memory of an event in addition to its bytes.
const EVENT_OVERHEAD_BYTES: usize = 128;
/// The header that identifies a repeated request whose events have no timestamps.
const IDEMPOTENCY_KEY_HEADER: &str = "idempotency-key";
/// The value of `Retry-After` in responses to temporary errors, in seconds.
const RETRY_AFTER_SECONDS: &str = "5";

/// The reason why a whole request was refused.
#[derive(Debug, thiserror::Error)]
pub(super) enum HttpIntakeError {
    #[error("unknown path: use /v1/events, /services/collector or /_bulk")]
    UnknownPath,
    #[error("method not allowed: use POST")]
    WrongMethod,
    #[error("Authorization with this source's token is needed")]
    MissingToken,
    #[error("Authorization must begin with Bearer, Splunk, Basic or ApiKey")]
    UnknownScheme,
    #[error("wrong token for this source")]
    WrongToken,
    #[error("unsupported content type: use application/x-ndjson or application/json")]
    UnsupportedFormat,
    #[error("unsupported content encoding: use gzip or identity")]
    UnsupportedEncoding,
    #[error("{0}")]
    Malformed(String),
    #[error("too many events: send fewer in one request")]
    TooManyEvents,
    #[error(transparent)]
    Body(#[from] BodyError),
    #[error(transparent)]
    NotDurable(#[from] NotDurableError),
}

impl HttpIntakeError {
    pub(super) const fn status(&self) -> StatusCode {
        match self {
            Self::UnknownPath => StatusCode::NOT_FOUND,
            Self::WrongMethod => StatusCode::METHOD_NOT_ALLOWED,
            Self::MissingToken | Self::UnknownScheme | Self::WrongToken => StatusCode::UNAUTHORIZED,
            Self::UnsupportedFormat | Self::UnsupportedEncoding => StatusCode::UNSUPPORTED_MEDIA_TYPE,
            Self::TooManyEvents | Self::Body(BodyError::TooLarge(_)) => StatusCode::PAYLOAD_TOO_LARGE,
            Self::Body(BodyError::TimedOut) => StatusCode::REQUEST_TIMEOUT,
            Self::Malformed(_) | Self::Body(BodyError::Aborted | BodyError::NotGzip) => StatusCode::BAD_REQUEST,
            Self::Body(BodyError::Busy) | Self::NotDurable(_) => StatusCode::SERVICE_UNAVAILABLE,
        }
    }
}

/// The shared state of all requests.
#[derive(Clone)]
pub(super) struct HttpIntake {
    batcher: Batcher,
    token_hash: Option<blake3::Hash>,
    body_size_bytes_max: usize,
    /// Whether equal requests count as one although they have no key.
    deduplicates_by_content: bool,
    budget: Arc<RequestMemoryBudget>,
    next_ack_id: Arc<AtomicU64>,
}

/// A request whose body has been read. It is charged to the peer's memory budget; exceeding that gives a 503.
pub(super) struct ReceivedRequest {
    pub(super) body: Bytes,
    peer: Peer,
    idempotency_key: Option<Vec<u8>>,
    reservation: Arc<Mutex<Reservation>>,
}

impl HttpIntake {
    pub(super) fn new(
        batcher: Batcher,
        token_hash: Option<blake3::Hash>,
        body_size_bytes_max: usize,
        deduplicates_by_content: bool,
    ) -> Self {
        // Starting from the time keeps the numbers of restarts and of other nodes apart.
        let next_ack_id = Arc::new(AtomicU64::new(batcher.clock.wall_ms().saturating_mul(1_000)));
        Self {
            batcher,
            token_hash,
            body_size_bytes_max,
            deduplicates_by_content,
            budget: RequestMemoryBudget::new(IN_FLIGHT_FACTOR_MAX * body_size_bytes_max),
            next_ack_id,
        }
    }

    /// Returns a number that no other request gets.
    pub(super) fn new_ack_id(&self) -> u64 {
        self.next_ack_id.fetch_add(1, Ordering::Relaxed)
    }

    /// Returns whether a request would have to wait for the pipeline.
    pub(super) fn is_full(&self) -> bool {
        self.batcher.out.capacity() == 0
    }

    pub(super) fn authorize(&self, headers: &HeaderMap) -> Result<(), HttpIntakeError> {
        self.token_hash.as_ref().map_or(Ok(()), |token_hash| check_token(token_hash, headers))
    }

    pub(super) async fn read_request(
        &self,
        peer: Peer,
        request: Request<Incoming>,
    ) -> Result<ReceivedRequest, HttpIntakeError> {
        let is_gzip = match request.headers().get(CONTENT_ENCODING).map(HeaderValue::as_bytes) {
            None | Some(b"" | b"identity") => false,
            Some(name) if name.eq_ignore_ascii_case(b"gzip") => true,
            Some(_) => return Err(HttpIntakeError::UnsupportedEncoding),
        };
        let idempotency_key =
            request.headers().get(IDEMPOTENCY_KEY_HEADER).map(|idempotency_key| idempotency_key.as_bytes().to_vec());
        let reservation = Arc::new(Mutex::new(self.budget.reserve(peer).map_err(BodyError::from)?));
        let body = web::read_body(request.into_body(), is_gzip, self.body_size_bytes_max, &reservation).await?;
        Ok(ReceivedRequest { body, peer, idempotency_key, reservation })
    }

    /// Collects events that are built from a body, and charges their bytes to the request.
    pub(super) fn collect_frames(
        &self,
        received: &ReceivedRequest,
        frames: impl Iterator<Item = Result<FrameResult, HttpIntakeError>>,
    ) -> Result<Vec<FrameResult>, HttpIntakeError> {
        let mut collected = Vec::new();
        let mut size = 0;
        for frame in frames {
            let frame = frame?;
            size += frame.as_ref().map_or(0, Bytes::len);
            collected.push(frame);
            if size + collected.len() * EVENT_OVERHEAD_BYTES > EXPANSION_FACTOR_MAX * self.body_size_bytes_max {
                return Err(HttpIntakeError::TooManyEvents);
            }
        }
        received.reservation.lock().grow(size).map_err(BodyError::from)?;
        Ok(collected)
    }

    /// Waits until the events are durable. `scope` is the part of the address that the events depend on.
    pub(super) async fn submit(
        &self,
        received: &ReceivedRequest,
        scope: Option<&str>,
        frames: Vec<FrameResult>,
    ) -> Result<(), HttpIntakeError> {
        received.reservation.lock().grow(frames.len() * EVENT_OVERHEAD_BYTES).map_err(BodyError::from)?;
        // `for_request` derives event ids from key and body, so that a repeated request counts once. Without a key, the
        // peer serves as one if an event has a timestamp; otherwise equal requests may report separate events.
        let has_timestamps =
            || self.deduplicates_by_content && frames.iter().flatten().any(|event| has_timestamp(event));
        let key = received
            .idempotency_key
            .clone()
            .or_else(|| has_timestamps().then(|| format!("{:?}", received.peer).into_bytes()));
        let batcher = match (key, scope) {
            (Some(key), None) => self.batcher.for_request(&[&key[..], &received.body[..]]),
            (Some(key), Some(scope)) => self.batcher.for_request(&[&key[..], &received.body[..], scope.as_bytes()]),
            (None, _) => self.batcher.clone(),
        };
        Ok(batcher.submit_durably(batcher.to_batches(frames)).await?)
    }

    /// Counts a refused request and returns its response. `challenge` is the protocol's way to authenticate.
    pub(super) fn error_response(
        &self,
        status: StatusCode,
        challenge: &'static str,
        body: &impl Serialize,
    ) -> Response<Body> {
        add(&self.batcher.counters.refused_requests, 1);
        let mut response = json_response(status, body);
        let (name, value) = match status {
            StatusCode::METHOD_NOT_ALLOWED => (ALLOW, "POST"),
            StatusCode::UNAUTHORIZED => (WWW_AUTHENTICATE, challenge),
            StatusCode::SERVICE_UNAVAILABLE => (RETRY_AFTER, RETRY_AFTER_SECONDS),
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
fn check_token(token_hash: &blake3::Hash, headers: &HeaderMap) -> Result<(), HttpIntakeError> {
    let header = headers.get(AUTHORIZATION).ok_or(HttpIntakeError::MissingToken)?.as_bytes();
    let (scheme, credentials) = split_once(header, b' ').ok_or(HttpIntakeError::UnknownScheme)?;
    let credentials = credentials.trim_ascii();
    let is_token = |credentials: &[u8]| blake3::hash(credentials) == *token_hash;
    // The user's name, or the id of the API key, is ignored.
    let is_password = || {
        let pair = STANDARD.decode(credentials).unwrap_or_default();
        split_once(&pair, b':').is_some_and(|(_, password)| is_token(password))
    };
    let is_valid = match scheme.to_ascii_lowercase().as_slice() {
        b"bearer" | b"splunk" => is_token(credentials),
        b"basic" => is_password(),
        b"apikey" => is_password() || is_token(credentials),
        _ => return Err(HttpIntakeError::UnknownScheme),
    };
    if is_valid { Ok(()) } else { Err(HttpIntakeError::WrongToken) }
}

fn split_once(bytes: &[u8], separator: u8) -> Option<(&[u8], &[u8])> {
    let index = memchr::memchr(separator, bytes)?;
    Some((&bytes[..index], &bytes[index + 1..]))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn http_source_accepts_only_the_exact_token() {
        let token_hash = blake3::hash(b"sixteen: bytes or more");
        let is_authorised = |text: &str| {
            let headers = HeaderMap::from_iter([(AUTHORIZATION, HeaderValue::from_str(text).unwrap())]);
            check_token(&token_hash, &headers).is_ok()
        };
        for scheme in ["Bearer", "Splunk", "splunk", "ApiKey"] {
            assert!(is_authorised(&format!("{scheme} sixteen: bytes or more")), "{scheme}");
            assert!(!is_authorised(&format!("{scheme} sixteen: bytes or mor")), "{scheme}");
        }
        for scheme in ["Basic", "ApiKey"] {
            assert!(is_authorised(&format!("{scheme} {}", STANDARD.encode("ann:sixteen: bytes or more"))), "{scheme}");
            assert!(!is_authorised(&format!("{scheme} {}", STANDARD.encode("sixteen: bytes or more"))), "{scheme}");
        }
        for wrong in ["Bearer ", "sixteen: bytes or more", "Basic sixteen: bytes or more"] {
            assert!(!is_authorised(wrong), "{wrong}");
        }
        assert!(matches!(check_token(&token_hash, &HeaderMap::new()), Err(HttpIntakeError::MissingToken)));
    }
}
