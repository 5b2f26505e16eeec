//! Shared code of HTTP sources: connections with idle timeouts, and bodies charged to a memory budget.
//!
//! This module does not interpret the bodies.

mod body;
mod budget;

pub use body::{BODY_SIZE_BYTES_DEFAULT, BODY_SIZE_BYTES_MAX};
pub(super) use body::{BodyError, MeteredBody, default_body_size_bytes_max, read_body, validate_body_size};
pub(super) use budget::{RequestMemoryBudget, Reservation};

use super::net::ClientStream;
use hyper::body::Incoming;
use hyper::service::{Service, service_fn};
use hyper::{Request, Response};
use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
use hyper_util::server::conn::auto;
use std::convert::Infallible;
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::Instant;
use tonic::body::Body;

/// The time limit for reading a request's header, and for each next part of its body.
pub(super) const READ_TIMEOUT: Duration = Duration::from_secs(20);
/// The maximum number of concurrent requests on an HTTP/2 connection.
const STREAMS_MAX: u32 = 16;
/// The time within which a new connection must start its first request.
const FIRST_REQUEST_TIMEOUT: Duration = Duration::from_secs(30);
/// The time without a request after which a connection is closed.
const IDLE_TIMEOUT: Duration = Duration::from_secs(120);
/// The time within which an HTTP/2 peer must answer a ping.
const PING_TIMEOUT: Duration = Duration::from_secs(20);
/// The time limit for running requests when a connection is closed.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(5);

/// The HTTP versions of a port.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum HttpVersions {
    Both,
    Http2,
}

/// Serves a connection until the peer closes it or has sent no request for too long. Other traffic, such as half a
/// preface or answers to pings, does not keep a connection open.
pub(super) async fn serve_connection<S, F>(versions: HttpVersions, stream: ClientStream, service: S) -> io::Result<()>
where
    S: Service<Request<Incoming>, Response = Response<Body>, Error = Infallible, Future = F> + Clone + Send,
    F: Future<Output = Result<Response<Body>, Infallible>> + Send + 'static,
{
    let mut builder = auto::Builder::new(TokioExecutor::new());
    if versions == HttpVersions::Http2 {
        builder = builder.http2_only();
    }
    builder.http1().timer(TokioTimer::new()).header_read_timeout(READ_TIMEOUT);
    builder
        .http2()
        .timer(TokioTimer::new())
        .keep_alive_interval(IDLE_TIMEOUT)
        .keep_alive_timeout(PING_TIMEOUT)
        .max_concurrent_streams(STREAMS_MAX);
    let activity = Arc::new(ConnectionActivity::new());
    let tracked = Arc::clone(&activity);
    let service = service_fn(move |request| {
        let in_flight = InFlightGuard::new(&tracked);
        let response = service.call(request);
        async move {
            let _in_flight = in_flight;
            response.await
        }
    });
    let serving = builder.serve_connection(TokioIo::new(stream), service);
    tokio::pin!(serving);
    tokio::select! {
        biased;
        served = serving.as_mut() => return served.map_err(io::Error::other),
        () = activity.wait_until_idle() => {}
    }
    serving.as_mut().graceful_shutdown();
    let _ = tokio::time::timeout(CLOSE_TIMEOUT, serving).await;
    Err(io::ErrorKind::TimedOut.into())
}

/// The number of running requests on a connection, and the time when one last started or ended.
struct ConnectionActivity {
    in_flight: AtomicUsize,
    last_change: watch::Sender<Option<Instant>>,
    opened_at: Instant,
}

impl ConnectionActivity {
    fn new() -> Self {
        Self { in_flight: AtomicUsize::new(0), last_change: watch::Sender::new(None), opened_at: Instant::now() }
    }

    /// Returns when no request is running and the idle timeout has passed.
    async fn wait_until_idle(&self) {
        let mut last_change = self.last_change.subscribe();
        loop {
            let deadline = match *last_change.borrow_and_update() {
                None => self.opened_at + FIRST_REQUEST_TIMEOUT,
                Some(changed_at) => changed_at + IDLE_TIMEOUT,
            };
            tokio::select! {
                biased;
                _ = last_change.changed() => {}
                () = tokio::time::sleep_until(deadline), if self.in_flight.load(Ordering::Acquire) == 0 => return,
            }
        }
    }
}

/// A running request, counted until this is dropped.
struct InFlightGuard(Arc<ConnectionActivity>);

impl InFlightGuard {
    fn new(activity: &Arc<ConnectionActivity>) -> Self {
        activity.in_flight.fetch_add(1, Ordering::AcqRel);
        activity.last_change.send_replace(Some(Instant::now()));
        Self(Arc::clone(activity))
    }
}

impl Drop for InFlightGuard {
    fn drop(&mut self) {
        self.0.in_flight.fetch_sub(1, Ordering::AcqRel);
        self.0.last_change.send_replace(Some(Instant::now()));
    }
}
