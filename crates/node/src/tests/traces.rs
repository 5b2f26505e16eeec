//! Tests of the spans of requests.

use super::table_fixture::TableFixture;
use crate::host::telemetry::span_layer;
use crate::http::{ROUTES, router};
use api::relay::{RelayError, RelayedRequest, RelayedResponse, TenantLocation};
use api::types::{Caller, Requester, TraceParent};
use api::{AllowedOrigins, ApiResult, ClientAddress, Gateway, Router};
use axum::body::Body;
use axum::extract::Request;
use model::TenantId;
use opentelemetry_sdk::error::OTelSdkResult;
use opentelemetry_sdk::trace::{SdkTracerProvider, SpanData, SpanExporter};
use parking_lot::Mutex;
use std::sync::Arc;
use std::time::Duration;
use tower::ServiceExt as _;
use tracing::{Dispatch, Span};
use tracing_subscriber::filter::LevelFilter;
use tracing_subscriber::layer::SubscriberExt as _;

const TRACE_ID: &str = "4bf92f3577b34da6a3ce929d0e0e4736";
const CLIENT_SPAN_ID: &str = "00f067aa0ba902b7";

#[derive(Clone, Debug, Default)]
struct SpanCollector(Arc<Mutex<Vec<SpanData>>>);

impl SpanExporter for SpanCollector {
    async fn export(&self, batch: Vec<SpanData>) -> OTelSdkResult {
        self.0.lock().extend(batch);
        Ok(())
    }
}

/// The gateway of a node without tenants, which relays their requests to a holder.
struct RelayingGateway {
    holder: Router,
    gateway: Arc<dyn Gateway>,
}

#[async_trait::async_trait]
impl Gateway for RelayingGateway {
    fn monotonic(&self) -> Duration {
        self.gateway.monotonic()
    }
    fn request_id(&self) -> u128 {
        self.gateway.request_id()
    }
    async fn authenticate(&self, caller: Caller) -> ApiResult<Requester> {
        self.gateway.authenticate(caller).await
    }
    fn record_metrics(&self, _: &'static str, _: &str, _: u16, _: Duration) {}
    fn record_traffic(&self, _: TenantId, _: u64) {}
    fn is_stopping(&self) -> bool {
        false
    }
    fn start_span(&self, span: &Span, parent: Option<TraceParent>) -> Option<TraceParent> {
        self.gateway.start_span(span, parent)
    }
    fn topology_epoch(&self) -> u64 {
        1
    }
    fn tenant_location(&self, _: &str) -> TenantLocation {
        TenantLocation::Elsewhere
    }
    async fn relay(&self, _: &str, request: &RelayedRequest) -> Result<RelayedResponse, RelayError> {
        request.clone().serve(self.holder.clone()).await.ok_or(RelayError::NotExecuted)
    }
}

fn attribute(span: &SpanData, key: &str) -> String {
    let matching = span.attributes.iter().find(|attribute| attribute.key.as_str() == key);
    matching.map(|attribute| attribute.value.to_string()).unwrap_or_default()
}

#[tokio::test(start_paused = true)]
async fn relayed_request_continues_the_client_trace() {
    let collector = SpanCollector::default();
    let provider = SdkTracerProvider::builder().with_simple_exporter(collector.clone()).build();
    // With only one subscriber in the process, a span that another test's thread reaches first is disabled for all.
    let _other_subscriber = Dispatch::new(tracing_subscriber::registry().with(LevelFilter::OFF));
    let _guard = tracing::subscriber::set_default(tracing_subscriber::registry().with(span_layer(&provider)));
    let fixture = TableFixture::start(None).await;
    let (holder, gateway) = router(&fixture.topics, AllowedOrigins::default());
    let relaying =
        ROUTES.router(&fixture.topics, Arc::new(RelayingGateway { holder, gateway }), AllowedOrigins::default());
    let send = async |method: &str, path: &str, flags: &str| {
        let request = Request::builder()
            .method(method)
            .uri(path)
            .header("authorization", format!("Bearer {}", fixture.requester.caller.bearer.as_deref().unwrap()))
            .header("content-type", "application/json")
            .header("if-none-match", "*")
            .header("traceparent", format!("00-{TRACE_ID}-{CLIENT_SPAN_ID}-{flags}"))
            .extension(ClientAddress(fixture.requester.caller.address));
        let body = if method == "PUT" { r#"{"fields": {"name": "marked value"}}"# } else { "" };
        collector.0.lock().clear();
        let response = relaying.clone().oneshot(request.body(Body::from(body)).unwrap()).await.unwrap();
        let spans = std::mem::take(&mut *collector.0.lock());
        assert!(!format!("{spans:?}").contains("marked"), "{spans:?}");
        (response, spans)
    };

    let (response, spans) = send("PUT", "/v1/tenants/acme/tables/people/records/marked-key", "01").await;
    let [write_span, holder_span, relay_span] = &spans[..] else { panic!("{response:?}: {spans:?}") };
    assert!(spans.iter().all(|span| span.span_context.trace_id().to_string() == TRACE_ID));
    assert_eq!(relay_span.parent_span_id.to_string(), CLIENT_SPAN_ID);
    assert_eq!(holder_span.parent_span_id, relay_span.span_context.span_id());
    assert_eq!((&*write_span.name, write_span.parent_span_id), ("write", holder_span.span_context.span_id()));
    assert_eq!(attribute(holder_span, "holdfast.tenant"), "acme");
    for span in [relay_span, holder_span] {
        assert_eq!(span.name, "PUT /v1/tenants/{tenant}/tables/{table}/records/{key}");
        assert_eq!(attribute(span, "http.response.status_code"), "201");
        assert_eq!(attribute(span, "holdfast.request"), response.headers()["holdfast-request"].to_str().unwrap());
    }

    let (_, spans) = send("GET", "/marked-path?marked=query", "01").await;
    let [unmatched] = &spans[..] else { panic!("{spans:?}") };
    assert_eq!(unmatched.name, "GET unmatched");
    assert_eq!(attribute(unmatched, "http.response.status_code"), "404");

    let (_, spans) = send("PUT", "/v1/tenants/acme/tables/people/records/other", "00").await;
    assert!(spans.is_empty(), "the client does not record this trace: {spans:?}");
}
