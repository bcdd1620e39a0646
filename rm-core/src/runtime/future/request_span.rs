//! Tracing spans for requests and conversions that are not served from the cache.

use core::time::Duration;

use tracing::Span;
use tracing::field::{Empty, display};

use crate::id::Note;
use crate::resource::{ResourceType, reported_mode};
use crate::runtime::error::AcquireError;
use crate::runtime::request::ask::Ask;
use crate::runtime::resource::Resource;
use crate::runtime::stats::observer::{Outcome, Subject};
use crate::runtime::trace::{SOURCE, TARGET};
use crate::runtime::unwind::shielded;
use crate::trace::TraceContext;

/// The tracing and metrics state of an in-flight request that is not served from the cache.
///
/// Telemetry is created only if a tracing subscriber or a metrics observer is interested in the
/// request.
pub(super) struct RequestTelemetry {
    span: Span,
    mode: &'static str,
}

impl RequestTelemetry {
    /// Returns `true` if a request may get a tracing span or a trace context. Creating either one
    /// calls external code, which must not run under a lock.
    #[inline]
    pub(super) fn may_be_traced() -> bool {
        crate::runtime::trace::may_listen(tracing::Level::INFO) || SOURCE.get().is_some()
    }

    /// Starts tracking a request. Also returns its trace context.
    pub(crate) fn acquire<T: ResourceType>(
        resource: &Resource<T>,
        ask: &Ask<T::Level>,
    ) -> (Option<Self>, Option<TraceContext>) {
        let mode = reported_mode::<T>(resource.key(), &ask.level, resource.capital());
        let key = resource.key();
        let label = ask.label();
        let span = tracing::info_span!(
            target: TARGET,
            "lock.acquire",
            kind = resource.kind_name(),
            resource = %key,
            mode,
            label,
            cached = Empty,
            queue_pos = Empty,
            waited_us = Empty,
            fence = Empty,
            outcome = Empty,
            error = Empty,
            trace_id = Empty,
            blocked_by.node = Empty,
            blocked_by.label = Empty,
            blocked_by.trace_id = Empty,
            blocked_by.span_id = Empty,
        );

        // The trace source and the subscriber are external code, whose panics must not fail the
        // request.
        let mut trace = ask.trace();
        shielded(|| {
            if trace.is_none()
                && let Some(source) = SOURCE.get()
            {
                trace = span.in_scope(|| source.current());
            }
            if let Some(trace) = trace {
                let trace_id = trace.trace_id();
                span.record("trace_id", display(format_args!("{trace_id:032x}")));
            }
        });

        (Self::new(resource, span, mode), trace)
    }

    /// Starts tracking a request for metrics only, without a span.
    pub(super) fn untraced<T: ResourceType>(
        resource: &Resource<T>,
        ask: &Ask<T::Level>,
    ) -> Option<Self> {
        let mode = reported_mode::<T>(resource.key(), &ask.level, resource.capital());
        Self::new(resource, Span::none(), mode)
    }

    /// Starts tracking the conversion of a hold to `to`.
    pub(crate) fn convert<T: ResourceType>(resource: &Resource<T>, to: &T::Level) -> Option<Self> {
        let mode = reported_mode::<T>(resource.key(), to, resource.capital());
        let key = resource.key();
        let span = tracing::info_span!(
            target: TARGET,
            "lock.convert",
            kind = resource.kind_name(),
            resource = %key,
            mode,
            waited_us = Empty,
            fence = Empty,
            outcome = Empty,
            error = Empty,
            blocked_by.node = Empty,
            blocked_by.label = Empty,
            blocked_by.trace_id = Empty,
            blocked_by.span_id = Empty,
        );

        Self::new(resource, span, mode)
    }

    /// Returns `None` if neither a tracing subscriber nor a metrics observer is interested.
    fn new<T: ResourceType>(
        resource: &Resource<T>,
        span: Span,
        mode: &'static str,
    ) -> Option<Self> {
        let is_observed = !span.is_disabled() || resource.context().observer.is_some();
        is_observed.then_some(Self { span, mode })
    }

    /// Records that the request is waiting behind `ahead` older requests on this node.
    pub(super) fn on_waiting(&self, ahead: usize) {
        shielded(|| {
            self.span.record("cached", false);
            self.span.record("queue_pos", ahead as u64);
        });
    }

    /// Records that the request turned out to be a cache hit. The resource counts cache hits
    /// itself.
    pub(crate) fn on_cached(self, fence: u64) {
        self.close(|telemetry| {
            telemetry.span.record("cached", true);
            telemetry.span.record("fence", fence);
            telemetry.span.record("outcome", Outcome::Granted.name());
        });
    }

    /// Records that the request was granted. `released_by` is the last holder that released the
    /// credit.
    pub(super) fn on_granted<T: ResourceType>(
        self,
        resource: &Resource<T>,
        waited: Duration,
        fence: u64,
        released_by: Option<&Note>,
    ) {
        self.close(|telemetry| {
            telemetry.span.record("fence", fence);
            if let Some(note) = released_by {
                telemetry.record_blocker(&note.node, &note.label, note.trace());
            }
            telemetry.record_outcome(resource, Outcome::Granted, waited);
        });
    }

    /// Records that the request failed.
    pub(super) fn on_failed<T: ResourceType>(
        self,
        resource: &Resource<T>,
        waited: Duration,
        error: &AcquireError,
    ) {
        self.close(|telemetry| {
            if !telemetry.span.is_disabled() {
                telemetry.span.record("error", display(error));
                if let Some(first) = error.holders().first() {
                    telemetry.record_blocker(&first.node, &first.label, first.trace);
                }
            }
            telemetry.record_outcome(resource, Outcome::from(error), waited);
        });
    }

    /// Records that the request's future was dropped.
    pub(super) fn on_cancelled<T: ResourceType>(self, resource: &Resource<T>, waited: Duration) {
        self.close(|telemetry| telemetry.record_outcome(resource, Outcome::Cancelled, waited));
    }

    /// Calls `record` to record the outcome, then closes the span. Panics are caught separately for
    /// the two steps, because a panic during unwinding aborts the process.
    fn close(self, record: impl FnOnce(&Self)) {
        shielded(|| record(&self));
        shielded(|| drop(self));
    }

    /// Records the holder or request that blocked this request, and links the span to its trace.
    fn record_blocker(&self, node: &str, label: &str, trace: Option<TraceContext>) {
        self.span.record("blocked_by.node", node);
        self.span.record("blocked_by.label", label);

        let Some(trace) = trace else {
            return;
        };
        self.span.record(
            "blocked_by.trace_id",
            display(format_args!("{:032x}", trace.trace_id())),
        );
        self.span.record(
            "blocked_by.span_id",
            display(format_args!("{:016x}", trace.span_id())),
        );

        if let Some(source) = SOURCE.get() {
            source.link(&self.span, trace);
        }
    }

    /// Records the outcome in the span, and reports it to the metrics observer.
    fn record_outcome<T: ResourceType>(
        &self,
        resource: &Resource<T>,
        outcome: Outcome,
        waited: Duration,
    ) {
        let micros = u64::try_from(waited.as_micros()).unwrap_or(u64::MAX);
        self.span.record("waited_us", micros);
        self.span.record("outcome", outcome.name());

        if let Some(observer) = &resource.context().observer {
            let subject = Subject {
                type_name: resource.kind_name(),
                mode: self.mode,
                key: resource.key(),
            };
            observer.on_request(subject, outcome, waited);
        }
    }
}
