//! Traces: the spans of a request on this node, and those that its write causes in other regions (W3C trace context).
//!
//! Spans have the level `debug`, so that they cost nothing without a collector.

use api::types::TraceParent;
use opentelemetry::Context;
use opentelemetry::trace::{SpanContext, SpanId, TraceContextExt as _, TraceFlags, TraceId, TraceState};
use replication::ChangeTrace;
use tracing::Span;
use tracing_opentelemetry::OpenTelemetrySpanExt as _;

/// Starts the span of a request in the trace of its sender. Returns its context, or `None` without a collector.
pub fn start_request_span(span: &Span, parent: Option<TraceParent>) -> Option<TraceParent> {
    if let Some(parent) = parent {
        set_parent(span, parent, true);
    }
    trace_context(span)
}

/// Makes a span of a handler a child of its request's span.
pub fn child_of_request(span: Span, request: Option<TraceParent>) -> Span {
    if let Some(request) = request {
        set_parent(&span, request, false);
    }
    span
}

/// Returns the current trace context, if it is recorded, for attaching it to a change.
pub fn current_trace() -> Option<ChangeTrace> {
    trace_context(&Span::current())
        .filter(|local| local.sampled)
        .map(|local| ChangeTrace { trace_id: local.trace_id, span_id: local.span_id })
}

/// Makes a span continue the trace of a change from another region.
pub fn child_of_change(span: Span, trace: ChangeTrace) -> Span {
    set_parent(&span, TraceParent { trace_id: trace.trace_id, span_id: trace.span_id, sampled: true }, true);
    span
}

fn set_parent(span: &Span, parent: TraceParent, is_remote: bool) {
    let context = SpanContext::new(
        TraceId::from_bytes(parent.trace_id.to_be_bytes()),
        SpanId::from_bytes(parent.span_id.to_be_bytes()),
        if parent.sampled { TraceFlags::SAMPLED } else { TraceFlags::default() },
        is_remote,
        TraceState::default(),
    );
    // Without a collector this fails, and there is nothing to continue.
    let _ = span.set_parent(Context::new().with_remote_span_context(context));
}

fn trace_context(span: &Span) -> Option<TraceParent> {
    let context = span.context();
    let span = context.span();
    let local = span.span_context();
    local.is_valid().then(|| TraceParent {
        trace_id: u128::from_be_bytes(local.trace_id().to_bytes()),
        span_id: u64::from_be_bytes(local.span_id().to_bytes()),
        sampled: local.is_sampled(),
    })
}
