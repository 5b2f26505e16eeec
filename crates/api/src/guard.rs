//! The middleware around every route: request id, CORS, caller, time limit, panics, problem documents, compression,
//! metrics and the trace span. It is one layer instead of several, because each layer slows down writes of records.

use crate::compression::{accepts_gzip, compress};
use crate::cors::AllowedOrigins;
use crate::extract::reject_unread_body;
use crate::gateway::{Gateway, RequestContext, SlowRequestInfo};
use crate::headers::{RECIPIENT, RECIPIENT_BYTES_MAX, reject_ignored_conditions};
use crate::limit::REQUEST_TIME_MAX;
use crate::peer::{ClientAddress, NoClientAddress};
use crate::problem::{Problem, UnavailableReason};
use crate::relay::{self, RelayedId};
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

pub(crate) struct GuardState {
    pub(crate) gateway: Arc<dyn Gateway>,
    /// The origins of web pages that may call the API.
    pub(crate) origins: AllowedOrigins,
}

/// The time from which a request counts as slow.
const SLOW_THRESHOLD: Duration = Duration::from_millis(250);

const REQUEST_ID: HeaderName = HeaderName::from_static("holdfast-request");

const TRACE_PARENT: HeaderName = HeaderName::from_static("traceparent");

/// The epoch of the topology. When it rises, clients ask for the nodes again.
const TOPOLOGY: HeaderName = HeaderName::from_static("holdfast-topology");

/// The node that serves the records of the session's tenant without asking another.
const LEADER: HeaderName = HeaderName::from_static("holdfast-leader");

/// A route behind the guard. Axum's `from_fn` would box and clone the route once more for each request.
#[derive(Clone)]
pub(crate) struct GuardedRoute {
    pub(crate) guard: Arc<GuardState>,
    pub(crate) route: Route,
}

impl Service<Request> for GuardedRoute {
    type Response = Response;
    type Error = Infallible;
    type Future = BoxFuture<'static, Result<Response, Infallible>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, mut request: Request) -> Self::Future {
        let guard = Arc::clone(&self.guard);
        let started = guard.gateway.monotonic();
        let epoch = guard.gateway.topology_epoch();
        let traffic = Traffic::default();
        let relayed_id = request.extensions().get::<RelayedId>().map(|relayed_id| relayed_id.0);
        let id = relayed_id.unwrap_or_else(|| guard.gateway.request_id());
        let info = RequestInfo {
            span: start_request_span(&*guard.gateway, &mut request, id),
            started,
            id,
            epoch,
            is_relayed: relayed_id.is_some(),
            method: method_name(request.method()),
            route: request.extensions().get::<MatchedPath>().cloned(),
            uri: (request.method() == Method::GET).then(|| request.uri().clone()),
            origin: guard.origins.allowed_origin(request.headers()),
            accepts_gzip: accepts_gzip(request.headers()),
            traffic,
        };
        // A CORS preflight, or a request with a malformed header or a refused client, skips the route.
        let early_response = guard.origins.preflight(request.method(), request.headers());
        let early_response =
            early_response.or_else(|| attach_caller(&guard, &mut request, &info).err().map(Problem::into_response));
        let early_response =
            early_response.or_else(|| (epoch > 0).then(|| reject_write_while_closing(&guard, &request)).flatten());
        let is_routed =
            epoch > 0 && relay::is_routed(request.uri().path()) || crate::routing::is_job_path(request.uri().path());
        let is_plan_step = request.headers().contains_key(crate::plan::PROPOSAL_HEADER);
        if early_response.is_none() && (is_routed || is_plan_step) {
            let mut route = self.route.clone();
            return Box::pin(async move {
                let handler = async {
                    if let Some(caller) = request
                        .extensions()
                        .get::<RequestContext>()
                        .filter(|_| is_plan_step)
                        .map(|context| context.caller.clone())
                    {
                        match Box::pin(crate::plan::start_step(&*guard.gateway, &caller, request)).await {
                            Ok(checked) => request = checked,
                            Err(problem) => return Ok(problem.into_response()),
                        }
                    }
                    if is_routed {
                        Ok(crate::routing::serve(&*guard.gateway, route, request).await)
                    } else {
                        route.call(request).await
                    }
                };
                let response = run_handler(handler, id, REQUEST_TIME_MAX).await;
                Ok(finish_response(&guard, info, response).await)
            });
        }
        // The body of a restore may have gigabytes, so its route has an idle timeout instead of a total one.
        let time_limit =
            if request.uri().path().starts_with("/v1/restores/") { Duration::MAX } else { REQUEST_TIME_MAX };
        let handler = match early_response {
            Some(response) => Either::Left(std::future::ready(response)),
            // The route does nothing until its future is polled.
            None => Either::Right(run_handler(self.route.call(request), id, time_limit)),
        };
        Box::pin(async move { Ok(finish_response(&guard, info, handler.await).await) })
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
    /// Set only for `GET` requests, so that writes do not pay for the copy.
    uri: Option<Uri>,
    origin: Option<HeaderValue>,
    accepts_gzip: bool,
    traffic: Traffic,
}

/// Renders a problem, compresses the body, adds the common headers, and records traffic, metrics and span.
async fn finish_response(guard: &GuardState, info: RequestInfo, mut response: Response) -> Response {
    let RequestInfo { span, started, id, epoch, is_relayed, method, route, uri, origin, accepts_gzip, traffic } = info;
    // An error arrives as an extension without a body, because its document needs the request's id.
    if let Some(problem) = response.extensions_mut().remove::<Problem>() {
        problem.write_to(&mut response, id);
    }
    if accepts_gzip {
        response = compress(response).await;
    }
    traffic.add(response.body().size_hint().exact().unwrap_or(0));
    // The bytes of both bodies count for the quota of the session's tenant; `None` without a session.
    let tenant_traffic = traffic.total();
    if let Some((tenant, bytes)) = tenant_traffic {
        guard.gateway.record_traffic(tenant, bytes);
    }
    if !span.is_disabled() {
        record_outcome(
            &span,
            response.status(),
            tenant_traffic.and_then(|(tenant, _)| guard.gateway.tenant_name(tenant)),
        );
    }
    let headers = response.headers_mut();
    guard.origins.add_headers(headers, origin);
    headers.insert(REQUEST_ID, request_id_header(id));
    if epoch > 0 {
        headers.insert(TOPOLOGY, epoch.into());
    }
    if let Some((tenant, _)) = tenant_traffic.filter(|_| is_record_route(route_name(route.as_ref())))
        && let Some(url) = guard.gateway.leader_url(tenant, is_relayed).and_then(|url| url.try_into().ok())
    {
        headers.insert(LEADER, url);
    }
    headers.insert(CACHE_CONTROL, HeaderValue::from_static("no-store"));
    headers.insert(X_CONTENT_TYPE_OPTIONS, HeaderValue::from_static("nosniff"));
    let elapsed = guard.gateway.monotonic().saturating_sub(started);
    let route = route_name(route.as_ref());
    // Only the node that received the request from the client counts it, so a relayed request counts once.
    if !is_relayed {
        guard.gateway.record_metrics(method, route, response.status().as_u16(), elapsed);
    }
    if let Some((tenant, _)) = tenant_traffic.filter(|_| elapsed >= SLOW_THRESHOLD) {
        let path = uri.as_ref().map(Uri::path);
        let status = response.status().as_u16();
        guard.gateway.record_slow_request(&SlowRequestInfo { id, tenant, method, route, path, status, elapsed });
    }
    response
}

/// Begins the span of a request, and names it in the request's `traceparent`. The spans of the handler and of a node to
/// which the request is relayed take their parent from there, so no future has to enter the span.
fn start_request_span(gateway: &dyn Gateway, request: &mut Request, id: u128) -> Span {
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
        && let Some(context) = gateway.start_span(&span, trace_parent_header(request.headers()))
    {
        let text = format!("00-{:032x}-{:016x}-{:02x}", context.trace_id, context.span_id, u8::from(context.sampled));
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
fn reject_write_while_closing(guard: &GuardState, request: &Request) -> Option<Response> {
    let is_exempt = || ["/v1/topology", "/v1/sessions"].iter().any(|route| request.uri().path().starts_with(route));
    (!request.method().is_safe() && guard.gateway.is_region_closing() && !is_exempt()).then(|| {
        let detail = "this region is being removed: use another; nothing was done";
        Problem::unavailable(UnavailableReason::ShuttingDown, detail, Duration::from_secs(1)).into_response()
    })
}

/// Stores the caller in a request, for the extractors.
fn attach_caller(guard: &GuardState, request: &mut Request, info: &RequestInfo) -> Result<(), Problem> {
    let Some(ClientAddress(address)) = request.extensions().get::<ClientAddress>().copied() else {
        return match request.extensions().get::<NoClientAddress>() {
            Some(NoClientAddress::NotReported(_)) => Ok(()),
            Some(NoClientAddress::Rejected(problem)) => Err(problem.clone()),
            None => {
                tracing::error!("request has no client address extension");
                Err(Problem::Internal)
            }
        };
    };
    let route = route_name(info.route.as_ref());
    reject_ignored_conditions(request.method(), route, request.headers())?;
    reject_unread_body(request, route)?;
    let caller = parse_caller(address, request.headers(), info)?;
    request.extensions_mut().insert(RequestContext { caller, gateway: Arc::clone(&guard.gateway) });
    request.extensions_mut().insert(info.traffic.clone());
    Ok(())
}

/// Runs the handler. A panic becomes a 500, and exceeding the time limit a 503.
async fn run_handler(
    handler: impl Future<Output = Result<Response, Infallible>>,
    id: u128,
    time_limit: Duration,
) -> Response {
    match tokio::time::timeout(time_limit, AssertUnwindSafe(handler).catch_unwind()).await {
        Ok(Ok(Ok(response))) => response,
        Ok(Err(_)) => {
            tracing::error!(request = %format_args!("{id:032x}"), "a handler panicked");
            Problem::Internal.into_response()
        }
        Err(_) => Problem::unavailable(
            UnavailableReason::Timeout,
            "the request timed out and its outcome is unknown: retry with the same Idempotency-Key",
            Duration::from_secs(1),
        )
        .into_response(),
    }
}

fn request_id_header(id: u128) -> HeaderValue {
    HeaderValue::from_str(HexId::new(id).as_str()).expect("hex digits are visible ASCII")
}

/// Returns the method as a metric label. Unknown methods share one, so that clients cannot create new time series.
fn method_name(method: &Method) -> &'static str {
    const KNOWN: [&str; 7] = ["GET", "PUT", "PATCH", "POST", "DELETE", "HEAD", "OPTIONS"];
    KNOWN.into_iter().find(|known| *known == method.as_str()).unwrap_or("OTHER")
}

fn is_record_route(route: &str) -> bool {
    route.starts_with("/v1/tenants/{tenant}/tables/{table}/records") || route == "/v1/tenants/{tenant}/transactions"
}

fn route_name(route: Option<&MatchedPath>) -> &str {
    route.map_or("unmatched", MatchedPath::as_str)
}

fn parse_caller(address: IpAddr, headers: &HeaderMap, info: &RequestInfo) -> Result<Caller, Problem> {
    let bearer = parse_bearer(headers)?;
    let recipient = parse_recipient(headers, info.route.as_ref())?;
    let trace = trace_parent_header(headers);
    Ok(Caller {
        address,
        request_id: info.id,
        trace,
        bearer,
        access_key: None,
        is_scim: false,
        recipient,
        traffic: info.traffic.clone(),
    })
}

/// Reads the recipient of an export. Routes that would not check it refuse it, so that nobody relies on it there.
fn parse_recipient(headers: &HeaderMap, route: Option<&MatchedPath>) -> Result<Option<String>, Problem> {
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

fn parse_bearer(headers: &HeaderMap) -> Result<Option<String>, Problem> {
    let mut values = headers.get_all(AUTHORIZATION).iter();
    let Some(value) = values.next() else { return Ok(None) };
    if values.next().is_some() {
        return Err(Problem::malformed("Authorization is given twice"));
    }
    let text = value.to_str().map_err(|_| Problem::malformed("Authorization is not visible ASCII"))?;
    let (scheme, token) = text.split_once(' ').unwrap_or((text, ""));
    Ok(scheme.eq_ignore_ascii_case("bearer").then(|| token.trim().to_owned()))
}

fn trace_parent_header(headers: &HeaderMap) -> Option<TraceParent> {
    parse_trace_parent(headers.get(TRACE_PARENT)?.as_bytes())
}

/// Reads a `traceparent` of version 00. Returns `None` for anything else, which starts a new trace.
pub(crate) fn parse_trace_parent(value: &[u8]) -> Option<TraceParent> {
    let text = std::str::from_utf8(value).ok()?;
    let mut parts = text.split('-');
    let version = parts.next()?;
    let trace = parts.next()?;
    let span = parts.next()?;
    let flags = parts.next()?;
    let is_lower_hex = |part: &str, digits: usize| {
        part.len() == digits && part.bytes().all(|byte| byte.is_ascii_digit() || (b'a'..=b'f').contains(&byte))
    };
    if version != "00" || parts.next().is_some() {
        return None;
    }
    if !is_lower_hex(trace, 32) || !is_lower_hex(span, 16) || !is_lower_hex(flags, 2) {
        return None;
    }
    let trace = u128::from_str_radix(trace, 16).ok().filter(|id| *id != 0)?;
    let span = u64::from_str_radix(span, 16).ok().filter(|id| *id != 0)?;
    let sampled = u8::from_str_radix(flags, 16).ok()? & 1 == 1;
    Some(TraceParent { trace_id: trace, span_id: span, sampled })
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    #[test]
    fn trace_parent_follows_w3c_format() {
        let actual = parse_trace_parent(b"00-4bf92f3577b34da6a3ce929d0e0e4736-00f067aa0ba902b7-01");
        let expected =
            TraceParent { trace_id: 0x4bf92f3577b34da6a3ce929d0e0e4736, span_id: 0x00f067aa0ba902b7, sampled: true };
        assert_eq!(actual, Some(expected));
        assert_eq!(parse_trace_parent(b"00-00000000000000000000000000000000-00f067aa0ba902b7-01"), None);
        assert_eq!(parse_trace_parent(b"00-4BF92F3577B34DA6A3CE929D0E0E4736-00f067aa0ba902b7-01"), None);
    }

    proptest! {
        #[test]
        fn trace_parent_parser_never_panics(bytes in proptest::collection::vec(any::<u8>(), 0..80)) {
            let _ = parse_trace_parent(&bytes);
        }
    }
}
