//! A client connection, from the handshake to its end.

use crate::gateway::Gateway;
use crate::guard::Peer;
use crate::limit::{
    ANSWERS_TIME_MAX, HANDSHAKE_TIME_MAX, HEADER_BYTES_MAX, HEADER_TIME_MAX, IDLE_TIME_MAX, LINGER_TIME_MAX,
    STREAMS_MAX,
};
use crate::server::limit::Permit;
use crate::server::rest::Rest;
use crate::server::wire::{Sending, Wire};
use axum::Router;
use axum::response::Response;
use http::header::CONNECTION;
use http::{HeaderValue, Request};
use hyper::body::Incoming;
use hyper::server::conn::{http1, http2};
use hyper::service::service_fn;
use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
use std::convert::Infallible;
use std::net::IpAddr;
use std::pin::pin;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use tokio::net::TcpStream;
use tokio::sync::{Notify, watch};
use tokio::time::{Instant, sleep, sleep_until, timeout};
use tokio_rustls::TlsAcceptor;
use tower::Service as _;

/// The offered protocols, preferred first. Clients without ALPN use HTTP/1.1.
pub(crate) const PROTOCOLS: [&[u8]; 3] = [b"h2", b"http/1.1", b"http/1.0"];

/// An accepted connection.
pub(crate) struct Connection {
    pub(crate) peer: IpAddr,
    pub(crate) gateway: Arc<dyn Gateway>,
    pub(crate) router: Router,
    /// Notifies when the node stops: its sender is dropped then.
    pub(crate) stopped: watch::Receiver<()>,
    pub(crate) _permit: Permit,
}

/// Serves a connection until it ends. When `$enough` completes (the node stops, or the connection is idle for too
/// long), it accepts no new requests, and the client has until `$answers` completes to receive the remaining ones.
macro_rules! drive {
    ($connection:expr, $enough:expr, $answers:expr) => {{
        let mut connection = pin!($connection);
        let ended = tokio::select! {
            biased;
            ended = connection.as_mut() => Ok(ended),
            () = $enough => {
                connection.as_mut().graceful_shutdown();
                tokio::select! {
                    biased;
                    ended = connection => Ok(ended),
                    () = $answers => Err(()),
                }
            }
        };
        match ended {
            Ok(Ok(())) => {}
            Ok(Err(error)) => tracing::debug!(%error, "a connection was lost"),
            Err(_) => tracing::debug!("a client did not read its responses in time"),
        }
    }};
}

impl Connection {
    pub(crate) async fn run(mut self, stream: TcpStream, acceptor: TlsAcceptor) {
        // Responses are written in one piece: delaying them to merge packets gains nothing.
        let _ = stream.set_nodelay(true);
        let handshake = timeout(HANDSHAKE_TIME_MAX, acceptor.accept(stream));
        let tls = tokio::select! {
            biased;
            _ = self.stopped.changed() => return,
            done = handshake => match done {
                Ok(Ok(tls)) => tls,
                Ok(Err(error)) => {
                    tracing::debug!(peer = %self.peer, %error, "a TLS handshake failed");
                    return;
                }
                Err(_) => {
                    tracing::debug!(peer = %self.peer, "a TLS handshake timed out");
                    return;
                }
            },
        };
        let is_h2 = tls.get_ref().1.alpn_protocol() == Some(PROTOCOLS[0]);
        let (sending, pulse, last) = (Sending::default(), Pulse::new(), Arc::new(Notify::new()));
        let asked = Asked {
            peer: Peer(self.peer),
            gateway: self.gateway,
            router: self.router,
            sending: sending.clone(),
            pulse: pulse.clone(),
            last: Arc::clone(&last),
        };
        let service = service_fn(move |request| asked.clone().answer(request));
        let io = TokioIo::new(Wire::new(tls, (!is_h2).then_some(sending)));
        let mut stopped = self.stopped;
        if is_h2 {
            let mut http = http2::Builder::new(TokioExecutor::new());
            http.timer(TokioTimer::new())
                .max_header_list_size(HEADER_BYTES_MAX as u32)
                .max_concurrent_streams(STREAMS_MAX)
                .keep_alive_interval(HEADER_TIME_MAX);
            let enough = async {
                tokio::select! {
                    biased;
                    _ = stopped.changed() => {}
                    () = pulse.stops() => {}
                    () = last.notified() => {}
                }
            };
            drive!(http.serve_connection(io, service), enough, pulse.answers());
        } else {
            let mut http = http1::Builder::new();
            // Without `pipeline_flush`: with it, the response to a malformed header would never be sent if unread bytes
            // follow.
            http.timer(TokioTimer::new()).header_read_timeout(HEADER_TIME_MAX).max_header_size(HEADER_BYTES_MAX);
            let enough = async {
                let _ = stopped.changed().await;
            };
            drive!(http.serve_connection(io, service), enough, sleep(ANSWERS_TIME_MAX));
        }
    }
}

/// The service that answers the requests of one connection.
#[derive(Clone)]
struct Asked {
    peer: Peer,
    gateway: Arc<dyn Gateway>,
    router: Router,
    sending: Sending,
    pulse: Pulse,
    /// Notified after the last response of an HTTP/2 connection.
    last: Arc<Notify>,
}

impl Asked {
    async fn answer(mut self, mut request: Request<Incoming>) -> Result<Response, Infallible> {
        let _beat = self.pulse.beat();
        request.extensions_mut().insert(self.peer);
        let is_h2 = request.version() == http::Version::HTTP_2;
        let rest = Rest::default();
        let (head, body) = request.into_parts();
        let body = rest.lend(body, &head.headers);
        let mut response = self.router.call(Request::from_parts(head, body)).await?;
        let is_read = rest.read().await;
        if is_read {
            self.sending.done();
        }
        let is_leaving = self.gateway.is_leaving();
        if is_h2 && is_leaving {
            self.last.notify_one();
        }
        // Bytes of the body that the client still sends would be read as its next request.
        if !is_h2 && (is_leaving || !is_read) {
            response.headers_mut().insert(CONNECTION, HeaderValue::from_static("close"));
        }
        Ok(response)
    }
}

/// The number and times of a connection's requests, for detecting idle connections.
#[derive(Clone)]
struct Pulse(Arc<Mutex<Requests>>);

struct Requests {
    running: usize,
    /// The time at which the last request ended, or the connection began.
    last: Instant,
    /// Whether there was any request.
    is_used: bool,
}

/// A running request.
struct Beat(Pulse);

impl Pulse {
    fn new() -> Self {
        Self(Arc::new(Mutex::new(Requests { running: 0, last: Instant::now(), is_used: false })))
    }

    fn requests(&self) -> MutexGuard<'_, Requests> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn beat(&self) -> Beat {
        let mut requests = self.requests();
        (requests.running, requests.is_used) = (requests.running + 1, true);
        Beat(self.clone())
    }

    /// Waits for the time that the client has to receive its responses. A client that never sent a request gets only
    /// [`LINGER_TIME_MAX`].
    async fn answers(&self) {
        sleep(LINGER_TIME_MAX).await;
        if self.requests().is_used {
            sleep(ANSWERS_TIME_MAX).await;
        }
    }

    /// Waits until there was no request for [`IDLE_TIME_MAX`].
    async fn stops(&self) {
        loop {
            let now = Instant::now();
            let last = {
                let requests = self.requests();
                if requests.running > 0 { now } else { requests.last }
            };
            let end = last + IDLE_TIME_MAX;
            if end <= now {
                return;
            }
            sleep_until(end).await;
        }
    }
}

impl Drop for Beat {
    fn drop(&mut self) {
        let mut requests = self.0.requests();
        (requests.running, requests.last) = (requests.running - 1, Instant::now());
    }
}
