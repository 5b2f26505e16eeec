//! Tests of the spans of requests.

use super::shop::Shop;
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

const TRACE: &str = "4bf92f3577b34da6a3ce929d0e0e4736";
const CLIENT_SPAN: &str = "00f067aa0ba902b7";

#[derive(Clone, Debug, Default)]
struct Collector(Arc<Mutex<Vec<SpanData>>>);

impl SpanExporter for Collector {
    async fn export(&self, batch: Vec<SpanData>) -> OTelSdkResult {
        self.0.lock().extend(batch);
        Ok(())
    }
}

/// The gateway of a node without tenants, which relays their requests to a holder.
struct Relaying {
    holder: Router,
    gateway: Arc<dyn Gateway>,
}

#[async_trait::async_trait]
impl Gateway for Relaying {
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
    let found = span.attributes.iter().find(|attribute| attribute.key.as_str() == key);
    found.map(|attribute| attribute.value.to_string()).unwrap_or_default()
}

#[tokio::test(start_paused = true)]
async fn every_request_has_a_span_and_a_trace_goes_on_across_a_relay() {
    let collector = Collector::default();
    let provider = SdkTracerProvider::builder().with_simple_exporter(collector.clone()).build();
    // With only one subscriber in the process, a span that another test's thread reaches first is disabled for all.
    let _second = Dispatch::new(tracing_subscriber::registry().with(LevelFilter::OFF));
    let _default = tracing::subscriber::set_default(tracing_subscriber::registry().with(span_layer(&provider)));
    let shop = Shop::start(None).await;
    let (holder, gateway) = router(&shop.topics, AllowedOrigins::default());
    let relaying = ROUTES.router(&shop.topics, Arc::new(Relaying { holder, gateway }), AllowedOrigins::default());
    let send = async |method: &str, path: &str, flags: &str| {
        let request = Request::builder()
            .method(method)
            .uri(path)
            .header("authorization", format!("Bearer {}", shop.who.caller.bearer.as_deref().unwrap()))
            .header("content-type", "application/json")
            .header("if-none-match", "*")
            .header("traceparent", format!("00-{TRACE}-{CLIENT_SPAN}-{flags}"))
            .extension(ClientAddress(shop.who.caller.address));
        let body = if method == "PUT" { r#"{"fields": {"name": "marked value"}}"# } else { "" };
        collector.0.lock().clear();
        let response = relaying.clone().oneshot(request.body(Body::from(body)).unwrap()).await.unwrap();
        let spans = std::mem::take(&mut *collector.0.lock());
        assert!(!format!("{spans:?}").contains("marked"), "{spans:?}");
        (response, spans)
    };

    let (response, spans) = send("PUT", "/v1/tenants/acme/tables/people/records/marked-key", "01").await;
    let [write, served, arrived] = &spans[..] else { panic!("{response:?}: {spans:?}") };
    assert!(spans.iter().all(|span| span.span_context.trace_id().to_string() == TRACE));
    assert_eq!(arrived.parent_span_id.to_string(), CLIENT_SPAN);
    assert_eq!(served.parent_span_id, arrived.span_context.span_id());
    assert_eq!((&*write.name, write.parent_span_id), ("write", served.span_context.span_id()));
    assert_eq!(attribute(served, "holdfast.tenant"), "acme");
    for span in [arrived, served] {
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
