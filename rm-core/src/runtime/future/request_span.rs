//! The span of a request or a conversion that is not served from the cache.

use core::time::Duration;

use tracing::Span;
use tracing::field::{Empty, display};

use crate::id::Note;
use crate::resource::ResourceType;
use crate::runtime::error::AcquireError;
use crate::runtime::request::ask::Ask;
use crate::runtime::resource::Resource;
use crate::runtime::stats::observer::{Outcome, Subject};
use crate::runtime::trace::{SOURCE, TARGET};
use crate::runtime::unwind::shielded;
use crate::trace::TraceContext;

/// A request that is not served from the cache, while it lasts.
///
/// There only where somebody listens or counts.
pub(super) struct Watched {
    span: Span,
    mode: &'static str,
}

impl Watched {
    /// Returns whether a request may get a span or a place in a trace. That takes foreign code, which runs under no lock.
    pub(super) fn may_be_traced() -> bool {
        crate::runtime::trace::may_listen(tracing::Level::INFO) || SOURCE.get().is_some()
    }

    /// A request begins; and in which trace it is.
    pub(in crate::runtime) fn acquire<T: ResourceType>(
        resource: &Resource<T>,
        ask: &Ask<T::Level>,
    ) -> (Option<Self>, Option<TraceContext>) {
        let mode = T::mode_name(&ask.level, resource.capital());
        let (key, label) = (resource.key(), ask.label());
        let span = tracing::info_span!(
            target: TARGET, "lock.acquire", kind = T::NAME, resource = %key, mode, label, cached = Empty,
            queue_pos = Empty, waited_us = Empty, fence = Empty, outcome = Empty, error = Empty, trace_id = Empty,
            blocked_by.node = Empty, blocked_by.label = Empty, blocked_by.trace_id = Empty,
            blocked_by.span_id = Empty,
        );
        let mut trace = ask.trace();
        shielded(|| {
            if trace.is_none()
                && let Some(source) = SOURCE.get()
            {
                trace = span.in_scope(|| source.current());
            }
            if let Some(trace) = trace {
                span.record(
                    "trace_id",
                    display(format_args!("{:032x}", trace.trace_id())),
                );
            }
        });
        (Self::new(resource, span, mode), trace)
    }

    /// A request has begun that is only counted.
    pub(super) fn untraced<T: ResourceType>(
        resource: &Resource<T>,
        ask: &Ask<T::Level>,
    ) -> Option<Self> {
        let mode = T::mode_name(&ask.level, resource.capital());
        Self::new(resource, Span::none(), mode)
    }

    /// A hold asks to become `to`.
    pub(in crate::runtime) fn convert<T: ResourceType>(
        resource: &Resource<T>,
        to: &T::Level,
    ) -> Option<Self> {
        let mode = T::mode_name(to, resource.capital());
        let key = resource.key();
        let span = tracing::info_span!(
            target: TARGET, "lock.convert", kind = T::NAME, resource = %key, mode, waited_us = Empty,
            fence = Empty, outcome = Empty, error = Empty, blocked_by.node = Empty, blocked_by.label = Empty,
            blocked_by.trace_id = Empty, blocked_by.span_id = Empty,
        );
        Self::new(resource, span, mode)
    }

    fn new<T: ResourceType>(
        resource: &Resource<T>,
        span: Span,
        mode: &'static str,
    ) -> Option<Self> {
        let is_watched = !span.is_disabled() || resource.context().observer.is_some();
        is_watched.then_some(Self { span, mode })
    }

    /// The request has to wait, behind so many older requests at this node.
    pub(super) fn on_waiting(&self, ahead: usize) {
        shielded(|| {
            self.span.record("cached", false);
            self.span.record("queue_pos", ahead as u64);
        });
    }

    /// The request was granted out of the cache after all: counted there.
    pub(in crate::runtime) fn on_cached(self, fence: u64) {
        self.close(|this| {
            this.span.record("cached", true);
            this.span.record("fence", fence);
            this.span.record("outcome", Outcome::Granted.name());
        });
    }

    /// The request was granted, when `released_by` was the last to let go.
    pub(super) fn on_granted<T: ResourceType>(
        self,
        resource: &Resource<T>,
        waited: Duration,
        fence: u64,
        released_by: Option<&Note>,
    ) {
        self.close(|this| {
            this.span.record("fence", fence);
            if let Some(note) = released_by {
                this.blocked_by(&note.node, &note.label, note.trace());
            }
            this.end(resource, Outcome::Granted, waited);
        });
    }

    /// The request failed.
    pub(super) fn on_failed<T: ResourceType>(
        self,
        resource: &Resource<T>,
        waited: Duration,
        error: &AcquireError,
    ) {
        self.close(|this| {
            if !this.span.is_disabled() {
                this.span.record("error", display(error));
                if let Some(first) = error.holders().first() {
                    this.blocked_by(&first.node, &first.label, first.trace);
                }
            }
            this.end(resource, Outcome::from(error), waited);
        });
    }

    /// The request's future was dropped.
    pub(super) fn on_cancelled<T: ResourceType>(self, resource: &Resource<T>, waited: Duration) {
        self.close(|this| this.end(resource, Outcome::Cancelled, waited));
    }

    /// Has `tell` say what became of it, then ends the span. The two are shielded apart: a panic while another one unwinds
    /// aborts the process.
    fn close(self, tell: impl FnOnce(&Self)) {
        shielded(|| tell(&self));
        shielded(|| drop(self));
    }

    fn blocked_by(&self, node: &str, label: &str, trace: Option<TraceContext>) {
        self.span.record("blocked_by.node", node);
        self.span.record("blocked_by.label", label);
        let Some(trace) = trace else {
            return;
        };
        let ids = (trace.trace_id(), trace.span_id());
        self.span.record(
            "blocked_by.trace_id",
            display(format_args!("{:032x}", ids.0)),
        );
        self.span.record(
            "blocked_by.span_id",
            display(format_args!("{:016x}", ids.1)),
        );
        if let Some(source) = SOURCE.get() {
            source.link(&self.span, trace);
        }
    }

    fn end<T: ResourceType>(&self, resource: &Resource<T>, outcome: Outcome, waited: Duration) {
        let micros = u64::try_from(waited.as_micros()).unwrap_or(u64::MAX);
        self.span.record("waited_us", micros);
        self.span.record("outcome", outcome.name());
        if let Some(observer) = &resource.context().observer {
            let subject = Subject {
                type_name: T::NAME,
                mode: self.mode,
                key: resource.key(),
            };
            observer.on_request(subject, outcome, waited);
        }
    }
}
