//! Connects the tracing spans of lock requests to OpenTelemetry, for applications that use
//! `tracing-opentelemetry`. Requires the `opentelemetry` feature.

use opentelemetry::trace::{
    SpanContext, SpanId, TraceContextExt as _, TraceFlags, TraceId, TraceState,
};
use rm_core::runtime::trace::Source;
use rm_core::trace::TraceContext;
use tracing::Span;
use tracing_opentelemetry::OpenTelemetrySpanExt as _;

/// A trace source that takes each request's trace context from `tracing-opentelemetry`. It links
/// the span of a waiting request to the span of the request that blocked it.
///
/// Requires the feature `opentelemetry` of `rm-net`.
///
/// # Examples
///
/// ```
/// rm_net::framework::runtime::trace::set_source(rm_net::telemetry::OpenTelemetry)?;
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
#[derive(Clone, Copy, Debug, Default)]
#[expect(clippy::exhaustive_structs, reason = "it has no settings")]
pub struct OpenTelemetry;

impl Source for OpenTelemetry {
    fn current(&self) -> Option<TraceContext> {
        trace_context(Span::current().context().span().span_context())
    }

    fn link(&self, span: &Span, to: TraceContext) {
        span.add_link(SpanContext::new(
            TraceId::from(to.trace_id()),
            SpanId::from(to.span_id()),
            TraceFlags::new(to.flags()),
            true,
            TraceState::NONE,
        ));
    }
}

/// Converts an OpenTelemetry span context to the form that requests carry. Returns `None` if the
/// context is invalid.
#[must_use]
pub fn trace_context(span: &SpanContext) -> Option<TraceContext> {
    let trace = u128::from_be_bytes(span.trace_id().to_bytes());
    let id = u64::from_be_bytes(span.span_id().to_bytes());
    TraceContext::new(trace, id, span.trace_flags().to_u8())
}
