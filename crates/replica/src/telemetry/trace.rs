//! Traces: the spans of a request on this node, and those that its write causes in other regions (W3C trace context).
//!
//! Spans have the level `debug`, so that they cost nothing without a collector.

use api::types::TraceParent;
use opentelemetry::Context;
use opentelemetry::trace::{SpanContext, SpanId, TraceContextExt as _, TraceFlags, TraceId, TraceState};
use replication::Trace;
use tracing::Span;
use tracing_opentelemetry::OpenTelemetrySpanExt as _;

fn remote_context(trace: u128, span: u64, sampled: bool) -> Context {
    let flags = if sampled { TraceFlags::SAMPLED } else { TraceFlags::default() };
    let remote = SpanContext::new(
        TraceId::from_bytes(trace.to_be_bytes()),
        SpanId::from_bytes(span.to_be_bytes()),
        flags,
        true, // is_remote
        TraceState::default(),
    );
    Context::new().with_remote_span_context(remote)
}

/// Makes a span of a request continue the client's trace.
pub fn continued(span: Span, parent: Option<TraceParent>) -> Span {
    if let Some(parent) = parent {
        // Without a collector this fails, and there is nothing to continue.
        let _ = span.set_parent(remote_context(parent.trace, parent.span, parent.sampled));
    }
    span
}

/// Returns the current trace context, if it is recorded, for attaching it to a change.
pub fn current() -> Option<Trace> {
    let context = Span::current().context();
    let span = context.span();
    let here = span.span_context();
    (here.is_valid() && here.is_sampled()).then(|| Trace {
        trace: u128::from_be_bytes(here.trace_id().to_bytes()),
        span: u64::from_be_bytes(here.span_id().to_bytes()),
    })
}

/// Makes a span continue the trace of a change from another region.
pub fn followed(span: Span, trace: Trace) -> Span {
    let _ = span.set_parent(remote_context(trace.trace, trace.span, true));
    span
}
