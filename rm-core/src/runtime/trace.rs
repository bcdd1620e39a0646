//! Integration with `tracing`: a span for each request that misses the cache, and events for
//! activity on a resource. docs/guides/observability.md lists their fields.
//!
//! | Target `rm::lock` | Level | Emitted when |
//! |---|---|---|
//! | span `lock.acquire` | INFO | a request misses the cache |
//! | span `lock.acquire` | TRACE | a request is served from the cache (`cached = true`) |
//! | span `lock.convert` | INFO | a conversion does not complete immediately |
//! | event `recall` | DEBUG | a recall is sent or received because lent credit is needed |
//! | event `barrier` | DEBUG | a request starts to wait for a local hold, blocking newer ones |
//! | event `lost` | WARN | holds of a resource are lost |
//!
//! **Cost.** An open fast path runs no tracing code, whether or not tracing is enabled. While TRACE
//! is enabled, requests that take the mutex do not reopen the fast path, so that all requests are
//! traced.
//!
//! **Locking.** Subscribers and a [`Source`] are external code, so they run only while no lock is
//! held. Events that occur under a lock are buffered (`DeferredEvent`) and emitted afterwards.
//! Under the lock, the only check is of `tracing`'s global maximum level. A panic in external code
//! never causes a hold to be lost (see the `unwind` module).
//!
//! **Cancellation.** If a request's future is dropped, its span ends with `outcome = "cancelled"`.

use std::sync::{Arc, OnceLock};

use thiserror::Error;
use tracing::level_filters::{LevelFilter, STATIC_MAX_LEVEL};
use tracing::{Level, Span};

use super::host::Host;
use super::stats::observer::Outcome;
use super::unwind::shielded;
use crate::deadlock::{Cycle, Link};
use crate::error::LostReason;
use crate::id::{Note, PeerId, ResourceKey};
use crate::resource::{ResourceType, reported_mode};
use crate::trace::TraceContext;

/// The `tracing` target of all spans and events in this module.
pub const TARGET: &str = "rm::lock";

/// Provides the trace context for requests that do not specify one.
///
/// The trace context is requested once for each request that misses the cache, inside the request's
/// own span.
pub trait Source: Send + Sync + 'static {
    /// Returns the context of the current span, if there is one.
    fn current(&self) -> Option<TraceContext>;

    /// Called when the request traced by `span` had to wait for a holder with the trace context
    /// `to`. Implement this to link the two spans, if your tracing system supports links.
    fn link(&self, span: &Span, to: TraceContext) {
        let _ = (span, to);
    }
}

impl<F: Fn() -> Option<TraceContext> + Send + Sync + 'static> Source for F {
    fn current(&self) -> Option<TraceContext> {
        self()
    }
}

pub(super) static SOURCE: OnceLock<Box<dyn Source>> = OnceLock::new();

/// The error returned by [`set_source`] if the process already has a source.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
#[error("the trace context source is already set; set it only once, at program startup")]
#[non_exhaustive]
pub struct AlreadySet;

/// Sets the process-wide source of trace contexts for requests.
///
/// Call this once, at program startup. Libraries should leave it to the application.
///
/// # Errors
///
/// Returns [`AlreadySet`] if a source has already been set.
pub fn set_source(source: impl Source) -> Result<(), AlreadySet> {
    SOURCE.set(Box::new(source)).map_err(|_| AlreadySet)
}

/// Returns `true` if a subscriber is interested in cache hits.
pub(super) fn sees_cached() -> bool {
    tracing::enabled!(target: TARGET, Level::TRACE)
}

/// Returns `true` if any subscriber may be enabled at `level`. Runs no external code.
pub(super) fn may_listen(level: Level) -> bool {
    level <= STATIC_MAX_LEVEL && level <= LevelFilter::current()
}

/// Emits the span for a request that was served from the cache.
#[cold]
pub(super) fn on_cached<T: ResourceType>(
    key: &ResourceKey,
    ask: &T::Level,
    capital: &T::Credit,
    fence: u64,
) {
    let mode = reported_mode::<T>(key, ask, capital);
    shielded(|| {
        drop(tracing::trace_span!(
            target: TARGET, "lock.acquire", kind = T::identity(capital).1, resource = %key, mode,
            cached = true, fence, outcome = Outcome::Granted.name(),
        ));
    });
}

/// An event that occurred under a resource's lock and is emitted after unlocking.
pub(super) enum DeferredEvent {
    /// A request started waiting for a hold.
    Barrier {
        waiter: Option<Arc<Note>>,
        holder: Option<Arc<Note>>,
    },
    /// The given number of holds were lost.
    Lost(LostReason, u64),
    /// A recall was sent to a debtor. `steps` is the number of waiting requests that it serves, and
    /// `waiter` is the oldest of them.
    Recall {
        to: PeerId,
        steps: usize,
        waiter: Option<Arc<Note>>,
    },
}

impl DeferredEvent {
    /// Emits the event. This runs subscribers, so the caller must hold no lock.
    pub(super) fn emit(self, kind: &'static str, key: &ResourceKey, host: &dyn Host) {
        match self {
            Self::Barrier { waiter, holder } => {
                let waiter = RequesterFields::of(waiter.as_deref());
                let holder = RequesterFields::of(holder.as_deref());
                tracing::debug!(
                    target: TARGET, kind, resource = %key,
                    waiter.node = waiter.node, waiter.label = waiter.label,
                    waiter.mode = waiter.mode, waiter.trace = waiter.trace,
                    holder.label = holder.label, holder.mode = holder.mode,
                    holder.trace = holder.trace, "barrier"
                );
            }
            Self::Lost(why, holds) => {
                tracing::warn!(
                    target: TARGET, kind, resource = %key, reason = why.name(), holds, "lost: {why}"
                );
            }
            Self::Recall { to, steps, waiter } => {
                let peer = host.peer_name(to);
                on_recall(kind, key, "sent", &peer, steps, waiter.as_deref());
            }
        }
    }
}

/// Warns that `limit`, which is `value`, has refused a request. `peer` is absent for a local one.
pub(super) fn on_limit(peer: Option<&str>, limit: &str, value: u64) {
    shielded(|| {
        tracing::warn!(
            target: TARGET, peer,
            "refused a request because the limit on {limit} ({value}) is reached"
        );
    });
}

/// Records that a request was denied because of a deadlock between lock transactions.
pub(super) fn on_deadlock(kind: &'static str, victim: &Link, cycle: &Cycle) {
    let requester = RequesterFields::of(victim.note.as_deref());

    let others = cycle.others.iter().map(|other| {
        let note = other.note.as_deref();
        let node = note.map_or("", |note| &note.node);
        let label = note.map_or("", |note| &note.label);
        format!(
            "{node} {label:?} at {} waits for {}",
            other.at, other.waits_for
        )
    });
    let others = others.collect::<Vec<_>>().join("; ");

    tracing::warn!(
        target: TARGET, kind, resource = %victim.key, victim.label = requester.label,
        victim.mode = requester.mode, victim.trace = requester.trace, others, "deadlock"
    );
}

/// Emits the event for a recall that was sent or received. `steps` is the number of waiting
/// requests that the recall serves, and `waiter` is the oldest of them.
pub(super) fn on_recall(
    kind: &'static str,
    key: &ResourceKey,
    direction: &str,
    peer: &str,
    steps: usize,
    waiter: Option<&Note>,
) {
    let waiter = RequesterFields::of(waiter);
    shielded(|| {
        tracing::debug!(
            target: TARGET, kind, resource = %key, direction, peer, steps,
            waiter.node = waiter.node, waiter.label = waiter.label,
            waiter.mode = waiter.mode, waiter.trace = waiter.trace, "recall"
        );
    });
}

/// The fields that describe a requester. Empty fields are omitted.
struct RequesterFields<'a> {
    node: Option<&'a str>,
    label: Option<&'a str>,
    mode: Option<&'a str>,
    trace: Option<String>,
}

impl<'a> RequesterFields<'a> {
    fn of(note: Option<&'a Note>) -> Self {
        let field = |read: fn(&Note) -> &str| note.map(read).filter(|text| !text.is_empty());
        Self {
            node: field(|note| &note.node),
            label: field(|note| &note.label),
            mode: field(|note| &note.mode),
            trace: note.and_then(Note::trace).map(|trace| trace.to_string()),
        }
    }
}
