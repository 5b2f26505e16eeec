//! The middleware around every route: request id, CORS, caller, time limit, panics, problem documents, compression,
//! metrics and the trace span. It is one layer instead of several, because each layer slows down writes of records.

use crate::coding::{accepts_gzip, compress};
use crate::cors::Origins;
use crate::extract::refuse_unread_body;
use crate::gateway::{Arrival, Gateway, Slow};
use crate::headers::{RECIPIENT, RECIPIENT_BYTES_MAX, refuse_ignored};
use crate::limit::REQUEST_TIME_MAX;
use crate::peer::{NoPeer, Peer};
use crate::problem::{Problem, Unavailable};
use crate::relay::{self, Relayed};
use crate::types::{Caller, TraceParent, Traffic};
use axum::body::HttpBody as _;
use axum::extract::{MatchedPath, Request};
use axum::response::{IntoResponse, Response};
use axum::routing::Route;
use futures::FutureExt as _;
use futures::future::{BoxFuture, Either};
use http::header::{AUTHORIZATION, CACHE_CONTROL, X_CONTENT_TYPE_OPTIONS};
use http::{HeaderMap, HeaderName, HeaderValue, Method, StatusCode, Uri};
use model::id::HexId;
use std::convert::Infallible;
use std::net::IpAddr;
use std::panic::AssertUnwindSafe;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;
use tower::Service;
use tracing::Span;
use tracing::field::Empty;

pub(crate) struct Guard {
    pub(crate) gateway: Arc<dyn Gateway>,
    /// The origins of web pages that may call the API.
    pub(crate) origins: Origins,
}

/// The time from which a request counts as slow.
const SLOW: Duration = Duration::from_millis(250);

const REQUEST_ID: HeaderName = HeaderName::from_static("holdfast-request");

const TRACE_PARENT: HeaderName = HeaderName::from_static("traceparent");

/// The epoch of the topology. When it rises, clients ask for the nodes again.
const TOPOLOGY: HeaderName = HeaderName::from_static("holdfast-topology");

/// The node that serves the records of the session's tenant without asking another.
const LEADER: HeaderName = HeaderName::from_static("holdfast-leader");

/// A route behind the guard. Axum's `from_fn` would box and clone the route once more for each request.
#[derive(Clone)]
pub(crate) struct Guarded {
    pub(crate) guard: Arc<Guard>,
    pub(crate) route: Route,
}

impl Service<Request> for Guarded {
    type Response = Response;
    type Error = Infallible;
    type Future = BoxFuture<'static, Result<Response, Infallible>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, mut request: Request) -> Self::Future {
        let guard = Arc::clone(&self.guard);
        let started = guard.gateway.monotonic();
        let epoch = guard.gateway.epoch();
        let traffic = Traffic::default();
        let relayed = request.extensions().get::<Relayed>().map(|relayed| relayed.0);
        let id = relayed.unwrap_or_else(|| guard.gateway.request_id());
        let info = RequestInfo {
            span: begin_span(&*guard.gateway, &mut request, id),
            started,
            id,
            epoch,
            is_relayed: relayed.is_some(),
            method: method_name(request.method()),
            route: request.extensions().get::<MatchedPath>().cloned(),
            uri: (request.method() == Method::GET).then(|| request.uri().clone()),
            origin: guard.origins.allowed_origin(request.headers()),
            accepts_gzip: accepts_gzip(request.headers()),
            traffic,
        };
        // A CORS preflight, or a request with a malformed header or a refused client, skips the route.
        let early = guard.origins.preflight(request.method(), request.headers());
        let early = early.or_else(|| attach_caller(&guard, &mut request, &info).err().map(Problem::into_response));
        let early = early.or_else(|| (epoch > 0).then(|| refusal_while_closing(&guard, &request)).flatten());
        let is_routed =
            epoch > 0 && relay::is_routed(request.uri().path()) || crate::routing::is_job(request.uri().path());
        let is_step = request.headers().contains_key(crate::plan::HEADER);
        if early.is_none() && (is_routed || is_step) {
            let mut route = self.route.clone();
            return Box::pin(async move {
                let work = async {
                    if let Some(caller) =
                        request.extensions().get::<Arrival>().filter(|_| is_step).map(|one| one.caller.clone())
                    {
                        match Box::pin(crate::plan::begin(&*guard.gateway, &caller, request)).await {
                            Ok(same) => request = same,
                            Err(problem) => return Ok(problem.into_response()),
                        }
                    }
                    if is_routed {
                        Ok(crate::routing::serve(&*guard.gateway, route, request).await)
                    } else {
                        route.call(request).await
                    }
                };
                let response = run_handler(work, id, REQUEST_TIME_MAX).await;
                Ok(complete(&guard, info, response).await)
            });
        }
        // The body of a restore may have gigabytes, so its route has an idle timeout instead of a total one.
        let limit = if request.uri().path().starts_with("/v1/restores/") { Duration::MAX } else { REQUEST_TIME_MAX };
        let work = match early {
            Some(response) => Either::Left(std::future::ready(response)),
            // The route does nothing until its future is polled.
            None => Either::Right(run_handler(self.route.call(request), id, limit)),
        };
        Box::pin(async move { Ok(complete(&guard, info, work.await).await) })
    }
}

/// The facts about a request that its response needs.
struct RequestInfo {
    /// Ends when it is dropped, also if the client disconnects.
    span: Span,
    started: Duration,
    id: u128,
    epoch: u64,
    is_relayed: bool,
    method: &'static str,
    route: Option<MatchedPath>,
    /// Only of reads, so that writes do not pay for it.
    uri: Option<Uri>,
    origin: Option<HeaderValue>,
    accepts_gzip: bool,
    traffic: Traffic,
}

/// Renders a problem, compresses the body, adds the common headers, and records traffic, metrics and span.
async fn complete(guard: &Guard, info: RequestInfo, mut response: Response) -> Response {
    let RequestInfo { span, started, id, epoch, is_relayed, method, route, uri, origin, accepts_gzip, traffic } = info;
    // An error arrives as an extension without a body, because its document needs the request's id.
    if let Some(problem) = response.extensions_mut().remove::<Problem>() {
        problem.write(&mut response, id);
    }
    if accepts_gzip {
        response = compress(response).await;
    }
    traffic.add(response.body().size_hint().exact().unwrap_or(0));
    // The bytes of both bodies count for the quota of the session's tenant; `None` without a session.
    let total = traffic.total();
    if let Some((tenant, bytes)) = total {
        guard.gateway.transferred(tenant, bytes);
    }
    if !span.is_disabled() {
        record_outcome(&span, response.status(), total.and_then(|(tenant, _)| guard.gateway.tenant_name(tenant)));
    }
    let headers = response.headers_mut();
    guard.origins.add_headers(headers, origin);
    headers.insert(REQUEST_ID, hex(id));
    if epoch > 0 {
        headers.insert(TOPOLOGY, epoch.into());
    }
    if let Some((tenant, _)) = total.filter(|_| has_records(route_name(route.as_ref())))
        && let Some(url) = guard.gateway.leader(tenant, is_relayed).and_then(|url| url.try_into().ok())
    {
        headers.insert(LEADER, url);
    }
    headers.insert(CACHE_CONTROL, HeaderValue::from_static("no-store"));
    headers.insert(X_CONTENT_TYPE_OPTIONS, HeaderValue::from_static("nosniff"));
    let elapsed = guard.gateway.monotonic().saturating_sub(started);
    let route = route_name(route.as_ref());
    // Only the node that received the request from the client counts it, so a relayed request counts once.
    if !is_relayed {
        guard.gateway.observe(method, route, response.status().as_u16(), elapsed);
    }
    if let Some((tenant, _)) = total.filter(|_| elapsed >= SLOW) {
        let path = uri.as_ref().map(Uri::path);
        let status = response.status().as_u16();
        guard.gateway.note_slow(&Slow { id, tenant, method, route, path, status, elapsed });
    }
    response
}

/// Begins the span of a request, and names it in the request's `traceparent`. The spans of the handler and of a node to
/// which the request is relayed take their parent from there, so no future has to enter the span.
fn begin_span(gateway: &dyn Gateway, request: &mut Request, id: u128) -> Span {
    let method = || method_name(request.method());
    let route = || route_name(request.extensions().get());
    // The fields are evaluated only if the span is enabled. Paths and queries have keys and values, and are left out.
    let span = tracing::debug_span!(
        parent: None,
        "request",
        otel.name = format!("{} {}", method(), route()),
        otel.kind = "server",
        otel.status_code = Empty,
        http.request.method = method(),
        http.route = route(),
        http.response.status_code = Empty,
        holdfast.request = format!("{id:032x}"),
        holdfast.tenant = Empty,
    );
    if !span.is_disabled()
        && let Some(own) = gateway.start_span(&span, parent_of(request.headers()))
    {
        let text = format!("00-{:032x}-{:016x}-{:02x}", own.trace, own.span, u8::from(own.sampled));
        request.headers_mut().insert(TRACE_PARENT, HeaderValue::from_str(&text).expect("hex digits are visible ASCII"));
    }
    span
}

fn record_outcome(span: &Span, status: StatusCode, tenant: Option<String>) {
    span.record("http.response.status_code", i64::from(status.as_u16()));
    if status.is_server_error() {
        span.record("otel.status_code", "error");
    }
    if let Some(tenant) = tenant {
        span.record("holdfast.tenant", tenant.as_str());
    }
}

/// Rejects writes in a region that is being removed, except those that an operator needs to continue or cancel the
/// removal.
fn refusal_while_closing(guard: &Guard, request: &Request) -> Option<Response> {
    let is_needed = || ["/v1/topology", "/v1/sessions"].iter().any(|route| request.uri().path().starts_with(route));
    (!request.method().is_safe() && guard.gateway.is_closing() && !is_needed()).then(|| {
        let detail = "this region is being removed: use another; nothing was done";
        Problem::unavailable(Unavailable::ShuttingDown, detail, Duration::from_secs(1)).into_response()
    })
}

/// Stores the caller in a request, for the extractors.
fn attach_caller(guard: &Guard, request: &mut Request, info: &RequestInfo) -> Result<(), Problem> {
    let Some(Peer(address)) = request.extensions().get::<Peer>().copied() else {
        return match request.extensions().get::<NoPeer>() {
            Some(NoPeer::Unnamed(_)) => Ok(()),
            Some(NoPeer::Refused(problem)) => Err(problem.clone()),
            None => {
                tracing::error!("request has no client address extension");
                Err(Problem::Internal)
            }
        };
    };
    let route = route_name(info.route.as_ref());
    refuse_ignored(request.method(), route, request.headers())?;
    refuse_unread_body(request, route)?;
    let caller = caller(address, request.headers(), info)?;
    request.extensions_mut().insert(Arrival { caller, gateway: Arc::clone(&guard.gateway) });
    request.extensions_mut().insert(info.traffic.clone());
    Ok(())
}

/// Runs the handler. A panic becomes a 500, and exceeding the time limit a 503.
async fn run_handler(work: impl Future<Output = Result<Response, Infallible>>, id: u128, limit: Duration) -> Response {
    match tokio::time::timeout(limit, AssertUnwindSafe(work).catch_unwind()).await {
        Ok(Ok(Ok(response))) => response,
        Ok(Err(_)) => {
            tracing::error!(request = %format_args!("{id:032x}"), "a handler panicked");
            Problem::Internal.into_response()
        }
        Err(_) => Problem::unavailable(
            Unavailable::Timeout,
            "the request timed out and its outcome is unknown: retry with the same Idempotency-Key",
            Duration::from_secs(1),
        )
        .into_response(),
    }
}

fn hex(id: u128) -> HeaderValue {
    HeaderValue::from_str(HexId::new(id).as_str()).expect("hex digits are visible ASCII")
}

/// Returns the method as a metric label. Unknown methods share one, so that clients cannot create new time series.
fn method_name(method: &Method) -> &'static str {
    const KNOWN: [&str; 7] = ["GET", "PUT", "PATCH", "POST", "DELETE", "HEAD", "OPTIONS"];
    KNOWN.into_iter().find(|known| *known == method.as_str()).unwrap_or("OTHER")
}

fn has_records(route: &str) -> bool {
    route.starts_with("/v1/tenants/{tenant}/tables/{table}/records") || route == "/v1/tenants/{tenant}/transactions"
}

fn route_name(route: Option<&MatchedPath>) -> &str {
    route.map_or("unmatched", MatchedPath::as_str)
}

fn caller(address: IpAddr, headers: &HeaderMap, info: &RequestInfo) -> Result<Caller, Problem> {
    let bearer = bearer(headers)?;
    let recipient = recipient(headers, info.route.as_ref())?;
    let trace = parent_of(headers);
    Ok(Caller {
        address,
        request: info.id,
        trace,
        bearer,
        access_key: None,
        is_directory: false,
        recipient,
        traffic: info.traffic.clone(),
    })
}

/// Reads the recipient of an export. Routes that would not check it refuse it, so that nobody relies on it there.
fn recipient(headers: &HeaderMap, route: Option<&MatchedPath>) -> Result<Option<String>, Problem> {
    let mut values = headers.get_all(RECIPIENT).iter();
    let Some(value) = values.next() else { return Ok(None) };
    if route.is_some_and(|route| !route.as_str().starts_with("/v1/tenants/{tenant}/")) {
        return Err(Problem::malformed("Holdfast-Recipient applies only to the records of a tenant: leave it out"));
    }
    match value.to_str() {
        Ok(id) if (1..=RECIPIENT_BYTES_MAX).contains(&id.len()) && values.next().is_none() => Ok(Some(id.to_owned())),
        _ => Err(Problem::malformed("Holdfast-Recipient must be the id of one recipient, in ASCII")),
    }
}

fn bearer(headers: &HeaderMap) -> Result<Option<String>, Problem> {
    let mut values = headers.get_all(AUTHORIZATION).iter();
    let Some(value) = values.next() else { return Ok(None) };
    if values.next().is_some() {
        return Err(Problem::malformed("Authorization is given twice"));
    }
    let text = value.to_str().map_err(|_| Problem::malformed("Authorization is not visible ASCII"))?;
    let (scheme, token) = text.split_once(' ').unwrap_or((text, ""));
    Ok(scheme.eq_ignore_ascii_case("bearer").then(|| token.trim().to_owned()))
}

fn parent_of(headers: &HeaderMap) -> Option<TraceParent> {
    trace_parent(headers.get(TRACE_PARENT)?.as_bytes())
}

/// Reads a `traceparent` of version 00. Returns `None` for anything else, which starts a new trace.
pub(crate) fn trace_parent(value: &[u8]) -> Option<TraceParent> {
    let text = std::str::from_utf8(value).ok()?;
    let mut parts = text.split('-');
    let version = parts.next()?;
    let trace = parts.next()?;
    let span = parts.next()?;
    let flags = parts.next()?;
    let lower_hex = |part: &str, digits: usize| {
        part.len() == digits && part.bytes().all(|b| b.is_ascii_digit() || (b'a'..=b'f').contains(&b))
    };
    if version != "00" || parts.next().is_some() {
        return None;
    }
    if !lower_hex(trace, 32) || !lower_hex(span, 16) || !lower_hex(flags, 2) {
        return None;
    }
    let trace = u128::from_str_radix(trace, 16).ok().filter(|id| *id != 0)?;
    let span = u64::from_str_radix(span, 16).ok().filter(|id| *id != 0)?;
    let sampled = u8::from_str_radix(flags, 16).ok()? & 1 == 1;
    Some(TraceParent { trace, span, sampled })
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    #[test]
    fn a_trace_parent_of_the_standard_is_read() {
        let read = trace_parent(b"00-4bf92f3577b34da6a3ce929d0e0e4736-00f067aa0ba902b7-01");
        let wanted = TraceParent { trace: 0x4bf92f3577b34da6a3ce929d0e0e4736, span: 0x00f067aa0ba902b7, sampled: true };
        assert_eq!(read, Some(wanted));
        assert_eq!(trace_parent(b"00-00000000000000000000000000000000-00f067aa0ba902b7-01"), None);
        assert_eq!(trace_parent(b"00-4BF92F3577B34DA6A3CE929D0E0E4736-00f067aa0ba902b7-01"), None);
    }

    proptest! {
        #[test]
        fn any_trace_parent_is_read_without_panic(bytes in proptest::collection::vec(any::<u8>(), 0..80)) {
            let _ = trace_parent(&bytes);
        }
    }
}
