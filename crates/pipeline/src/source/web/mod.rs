//! Shared code of HTTP sources: connections with idle timeouts, and bodies charged to a memory budget.
//!
//! This module does not interpret the bodies.

mod body;
mod budget;

pub use body::{BODY_SIZE_BYTES, BODY_SIZE_BYTES_MAX};
pub(super) use body::{BadBody, Metered, body_problem, body_size_bytes_max, read};
pub(super) use budget::{Budget, Reservation};

use super::net::Stream;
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
pub(super) const READ_TIME_MAX: Duration = Duration::from_secs(20);
/// The maximum number of concurrent requests on an HTTP/2 connection.
const STREAMS_MAX: u32 = 16;
/// The time within which a new connection must start its first request.
const FIRST_REQUEST_TIME_MAX: Duration = Duration::from_secs(30);
/// The time without a request after which a connection is closed.
const IDLE_TIME_MAX: Duration = Duration::from_secs(120);
/// The time within which an HTTP/2 peer must answer a ping.
const PING_TIME_MAX: Duration = Duration::from_secs(20);
/// The time limit for running requests when a connection is closed.
const CLOSE_TIME_MAX: Duration = Duration::from_secs(5);

/// The HTTP versions of a port.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Versions {
    Both,
    Http2,
}

/// Serves a connection until the peer closes it or has sent no request for too long. Other traffic, such as half a
/// preface or answers to pings, does not keep a connection open.
pub(super) async fn connection<S, F>(versions: Versions, stream: Stream, service: S) -> io::Result<()>
where
    S: Service<Request<Incoming>, Response = Response<Body>, Error = Infallible, Future = F> + Clone + Send,
    F: Future<Output = Result<Response<Body>, Infallible>> + Send + 'static,
{
    let mut builder = auto::Builder::new(TokioExecutor::new());
    if versions == Versions::Http2 {
        builder = builder.http2_only();
    }
    builder.http1().timer(TokioTimer::new()).header_read_timeout(READ_TIME_MAX);
    builder
        .http2()
        .timer(TokioTimer::new())
        .keep_alive_interval(IDLE_TIME_MAX)
        .keep_alive_timeout(PING_TIME_MAX)
        .max_concurrent_streams(STREAMS_MAX);
    let activity = Arc::new(Activity::new());
    let tracked = Arc::clone(&activity);
    let service = service_fn(move |request| {
        let in_flight = InFlight::new(&tracked);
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
        () = activity.idle() => {}
    }
    serving.as_mut().graceful_shutdown();
    let _ = tokio::time::timeout(CLOSE_TIME_MAX, serving).await;
    Err(io::ErrorKind::TimedOut.into())
}

/// The number of running requests on a connection, and the time when one last started or ended.
struct Activity {
    in_flight: AtomicUsize,
    last: watch::Sender<Option<Instant>>,
    opened: Instant,
}

impl Activity {
    fn new() -> Self {
        Self { in_flight: AtomicUsize::new(0), last: watch::Sender::new(None), opened: Instant::now() }
    }

    /// Returns when no request is running and the idle timeout has passed.
    async fn idle(&self) {
        let mut last = self.last.subscribe();
        loop {
            let until = match *last.borrow_and_update() {
                None => self.opened + FIRST_REQUEST_TIME_MAX,
                Some(at) => at + IDLE_TIME_MAX,
            };
            tokio::select! {
                biased;
                _ = last.changed() => {}
                () = tokio::time::sleep_until(until), if self.in_flight.load(Ordering::Acquire) == 0 => return,
            }
        }
    }
}

/// A running request, counted until this is dropped.
struct InFlight(Arc<Activity>);

impl InFlight {
    fn new(activity: &Arc<Activity>) -> Self {
        activity.in_flight.fetch_add(1, Ordering::AcqRel);
        activity.last.send_replace(Some(Instant::now()));
        Self(Arc::clone(activity))
    }
}

impl Drop for InFlight {
    fn drop(&mut self) {
        self.0.in_flight.fetch_sub(1, Ordering::AcqRel);
        self.0.last.send_replace(Some(Instant::now()));
    }
}
