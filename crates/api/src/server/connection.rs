//! A client connection: the TLS handshake, HTTP/1 or HTTP/2, and a graceful close when it is idle or the node stops.

use crate::gateway::Gateway;
use crate::headers::INTERNAL;
use crate::limit::{
    GRACE_TIME_MAX, HANDSHAKE_TIME_MAX, HEADER_BYTES_MAX, HEADER_TIME_MAX, IDLE_TIME_MAX, LINGER_TIME_MAX, STREAMS_MAX,
};
use crate::server::client::{ClientResolver, RequestSender};
use crate::server::drain::BodyDrain;
use crate::server::limit::{AddressPermit, GlobalPermit};
use crate::server::stream::{GuardedStream, SendingFlag};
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
use std::time::Duration;
use tokio::net::TcpStream;
use tokio::sync::{Notify, watch};
use tokio::time::{Instant, sleep, sleep_until, timeout};
use tokio_rustls::TlsAcceptor;
use tokio_rustls::server::TlsStream;
use tower::Service as _;

/// The offered protocols, preferred first. Clients without ALPN use HTTP/1.1.
pub(crate) const PROTOCOLS: [&[u8]; 3] = [b"h2", b"http/1.1", b"http/1.0"];

/// An accepted connection.
pub(crate) struct Connection {
    pub(crate) peer: IpAddr,
    pub(crate) clients: Arc<ClientResolver>,
    pub(crate) gateway: Arc<dyn Gateway>,
    pub(crate) router: Router,
    /// The time limit of a blocked write.
    pub(crate) stall_timeout: Duration,
    /// Notifies when the node stops: its sender is dropped then.
    pub(crate) stop_signal: watch::Receiver<()>,
    pub(crate) _slot: GlobalPermit,
    /// `None` if the peer is a trusted proxy.
    pub(crate) _permit: Option<AddressPermit>,
}

/// Serves a connection until it ends. Once `$closing` completes, it accepts no new requests, and the client has until
/// `$deadline` completes to receive the outstanding responses. A macro, because hyper's two connection types differ.
macro_rules! drive {
    ($connection:expr, $closing:expr, $deadline:expr) => {{
        let mut connection = pin!($connection);
        let ended = tokio::select! {
            biased;
            ended = connection.as_mut() => Some(ended),
            () = $closing => {
                connection.as_mut().graceful_shutdown();
                tokio::select! {
                    biased;
                    ended = connection => Some(ended),
                    () = $deadline => None,
                }
            }
        };
        match ended {
            Some(Ok(())) => {}
            Some(Err(error)) => tracing::debug!(%error, "a connection was lost"),
            None => tracing::debug!("a client did not read its responses in time"),
        }
    }};
}

impl Connection {
    pub(crate) async fn run(mut self, stream: TcpStream, acceptor: TlsAcceptor) {
        // Responses are written in one piece: delaying them to merge packets gains nothing.
        let _ = stream.set_nodelay(true);
        let handshake = timeout(HANDSHAKE_TIME_MAX, accept_tls(self.peer, Arc::clone(&self.clients), stream, acceptor));
        let (tls, sender, _client_permit) = tokio::select! {
            biased;
            _ = self.stop_signal.changed() => return,
            result = handshake => match result {
                Ok(Some(opened)) => opened,
                Ok(None) => return,
                Err(_) => {
                    tracing::debug!(peer = %self.peer, "a PROXY protocol header or a TLS handshake timed out");
                    return;
                }
            },
        };
        let is_h2 = tls.get_ref().1.alpn_protocol() == Some(PROTOCOLS[0]);
        let sending = SendingFlag::default();
        let activity = Activity::new();
        let close = Arc::new(Notify::new());
        let handler = RequestHandler {
            sender,
            clients: Arc::clone(&self.clients),
            gateway: self.gateway,
            router: self.router,
            sending: sending.clone(),
            activity: activity.clone(),
            close: Arc::clone(&close),
        };
        let service = service_fn(move |request| handler.clone().handle(request));
        // `GuardedStream` fails stalled writes. On HTTP/1 it also lingers on close while `sending` says that a request arrives.
        let io = TokioIo::new(GuardedStream::new(tls, (!is_h2).then_some(sending), self.stall_timeout));
        let mut stop_signal = self.stop_signal;
        if is_h2 {
            let mut http = http2::Builder::new(TokioExecutor::new());
            http.timer(TokioTimer::new())
                .max_header_list_size(HEADER_BYTES_MAX as u32)
                .max_concurrent_streams(STREAMS_MAX)
                .keep_alive_interval(HEADER_TIME_MAX);
            let closing = async {
                tokio::select! {
                    biased;
                    _ = stop_signal.changed() => {}
                    () = activity.idle_timeout() => {}
                    () = close.notified() => {}
                }
            };
            drive!(http.serve_connection(io, service), closing, activity.grace_period());
        } else {
            let mut http = http1::Builder::new();
            // No `pipeline_flush`: with it, the response to a malformed header is never sent if unread bytes follow.
            http.timer(TokioTimer::new()).header_read_timeout(HEADER_TIME_MAX).max_header_size(HEADER_BYTES_MAX);
            let closing = async {
                let _ = stop_signal.changed().await;
            };
            drive!(http.serve_connection(io, service), closing, sleep(GRACE_TIME_MAX));
        }
    }
}

/// Reads a trusted proxy's PROXY protocol header, and then does the TLS handshake. Returns `None` if either fails.
async fn accept_tls(
    peer: IpAddr,
    clients: Arc<ClientResolver>,
    mut stream: TcpStream,
    acceptor: TlsAcceptor,
) -> Option<(TlsStream<TcpStream>, RequestSender, Option<AddressPermit>)> {
    let (sender, permit) = clients.resolve_sender(peer, &mut stream).await?;
    match acceptor.accept(stream).await {
        Ok(tls) => Some((tls, sender, permit)),
        Err(error) => {
            tracing::debug!(%peer, %error, "a TLS handshake failed");
            None
        }
    }
}

/// The service that passes the requests of one connection to the router.
#[derive(Clone)]
struct RequestHandler {
    sender: RequestSender,
    clients: Arc<ClientResolver>,
    gateway: Arc<dyn Gateway>,
    router: Router,
    sending: SendingFlag,
    activity: Activity,
    /// Closes an HTTP/2 connection gracefully. Notified after a request, if the node is about to stop.
    close: Arc<Notify>,
}

impl RequestHandler {
    async fn handle(mut self, mut request: Request<Incoming>) -> Result<Response, Infallible> {
        let _in_flight = self.activity.start_request();
        self.clients.warn_if_unlisted(&self.sender, request.headers());
        let _permit = self.sender.attach_client_address(&mut request);
        request.headers_mut().remove(INTERNAL);
        let is_h2 = request.version() == http::Version::HTTP_2;
        // `drain` discards the part of the body that the route leaves unread; `is_body_consumed` is false if that fails.
        let drain = BodyDrain::default();
        let (parts, body) = request.into_parts();
        let body = drain.track(body, &parts.headers);
        let mut response = self.router.call(Request::from_parts(parts, body)).await?;
        let is_body_consumed = drain.finish().await;
        if is_body_consumed {
            self.sending.clear();
        }
        let is_stopping = self.gateway.is_stopping();
        if is_h2 && is_stopping {
            self.close.notify_one();
        }
        // Bytes of the body that the client still sends would be read as its next request.
        if !is_h2 && (is_stopping || !is_body_consumed) {
            response.headers_mut().insert(CONNECTION, HeaderValue::from_static("close"));
        }
        Ok(response)
    }
}

/// The number and times of a connection's requests, for detecting idle connections.
#[derive(Clone)]
struct Activity(Arc<Mutex<ActivityState>>);

struct ActivityState {
    running: usize,
    /// The time at which the last request ended, or the connection began.
    last_active: Instant,
    /// Whether there was any request.
    is_used: bool,
}

/// Counts a request as running until it is dropped.
struct InFlightGuard(Activity);

impl Activity {
    fn new() -> Self {
        Self(Arc::new(Mutex::new(ActivityState { running: 0, last_active: Instant::now(), is_used: false })))
    }

    fn requests(&self) -> MutexGuard<'_, ActivityState> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn start_request(&self) -> InFlightGuard {
        let mut requests = self.requests();
        requests.running += 1;
        requests.is_used = true;
        InFlightGuard(self.clone())
    }

    /// Waits for the time that the client has to receive its responses: only [`LINGER_TIME_MAX`] if it sent no request.
    async fn grace_period(&self) {
        sleep(LINGER_TIME_MAX).await;
        if self.requests().is_used {
            sleep(GRACE_TIME_MAX).await;
        }
    }

    /// Waits until there was no request for [`IDLE_TIME_MAX`].
    async fn idle_timeout(&self) {
        loop {
            let now = Instant::now();
            let last_active = {
                let requests = self.requests();
                if requests.running > 0 { now } else { requests.last_active }
            };
            let deadline = last_active + IDLE_TIME_MAX;
            if deadline <= now {
                return;
            }
            sleep_until(deadline).await;
        }
    }
}

impl Drop for InFlightGuard {
    fn drop(&mut self) {
        let mut requests = self.0.requests();
        requests.running -= 1;
        requests.last_active = Instant::now();
    }
}
