//! Spans and events of requests by way of `tracing`: a span around each that waits, and events of what goes on about a resource.
//! docs/OBSERVABILITY.md lists their fields.
//!
//! | target `rm::lock` | level | when |
//! |---|---|---|
//! | span `lock.acquire` | INFO | a request that is not served from the cache; TRACE: one that is, with `cached = true` |
//! | span `lock.convert` | INFO | a hold that asks to become something else, and does not at once |
//! | event `recall` | DEBUG | a recall is sent, or has come: somebody else needs what was lent |
//! | event `barrier` | DEBUG | somebody begins to wait for a hold of this node: younger requests wait behind it |
//! | event `lost` | WARN | holds of a resource were lost |
//!
//! **Cost.** Nothing of this is on the way through an open gate, on or off. While somebody listens at TRACE, requests
//! that come to the lock no longer open the gate, so that all are seen.
//!
//! **Locks.** A subscriber is foreign code, and so is a [`Source`]: both run while no lock is held. What happens under one is
//! put aside until after it (`Happened`); whether anybody may listen is read there from a static of `tracing`'s. A panic of
//! theirs costs nobody a hold (module `unwind`).
//!
//! **Cancellation.** The span of a request whose future is dropped ends there, with `outcome = "cancelled"`.

use std::sync::{Arc, OnceLock};

use thiserror::Error;
use tracing::level_filters::{LevelFilter, STATIC_MAX_LEVEL};
use tracing::{Level, Span};

use super::host::Host;
use super::stats::observer::Outcome;
use super::unwind::shielded;
use crate::deadlock::{Circle, Link};
use crate::error::LostReason;
use crate::id::{Note, PeerId, ResourceKey};
use crate::resource::ResourceType;
use crate::trace::TraceContext;

/// The target of all spans and events here.
pub const TARGET: &str = "rm::lock";

/// The source of the trace context of requests that were given none.
///
/// It is asked once for each request that is not served from the cache, inside the request's own span.
pub trait Source: Send + Sync + 'static {
    /// The context of the present span, if there is one.
    fn current(&self) -> Option<TraceContext>;

    /// `span` waited for a holder in that other trace: whatever can link them does.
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

/// The error of a second source: there is one for the whole process, and it was set before.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
#[error("the source of trace contexts is already set: set it once, at the start of the program")]
#[non_exhaustive]
pub struct AlreadySet;

/// Sets where requests get their trace context from. Once, at the start of the program; libraries leave that to it.
///
/// # Errors
/// [`AlreadySet`].
pub fn set_source(source: impl Source) -> Result<(), AlreadySet> {
    SOURCE.set(Box::new(source)).map_err(|_| AlreadySet)
}

/// Returns whether somebody wants to see what is served from the cache, too.
pub(super) fn sees_cached() -> bool {
    tracing::enabled!(target: TARGET, Level::TRACE)
}

/// Returns whether anybody may listen at `level`. Runs no foreign code.
pub(super) fn may_listen(level: Level) -> bool {
    level <= STATIC_MAX_LEVEL && level <= LevelFilter::current()
}

/// A request was served from the cache.
#[cold]
pub(super) fn on_cached<T: ResourceType>(
    key: &ResourceKey,
    ask: &T::Level,
    capital: &T::Credit,
    fence: u64,
) {
    let mode = T::mode_name(ask, capital);
    shielded(|| {
        drop(tracing::trace_span!(
            target: TARGET, "lock.acquire", kind = T::NAME, resource = %key, mode, cached = true, fence,
            outcome = Outcome::Granted.name(),
        ));
    });
}

/// An event that happened under a resource's lock, to be told after it.
pub(super) enum Happened {
    /// A request begins to wait for a hold.
    Barrier {
        waiter: Option<Arc<Note>>,
        holder: Option<Arc<Note>>,
    },
    /// So many holds were lost.
    Lost(LostReason, u64),
    /// A recall was sent to a debtor, for so many requests, of which this is the oldest.
    Recall {
        to: PeerId,
        steps: usize,
        waiter: Option<Arc<Note>>,
    },
}

impl Happened {
    pub(super) fn tell(self, kind: &'static str, key: &ResourceKey, host: &dyn Host) {
        match self {
            Self::Barrier { waiter, holder } => {
                let (waiter, holder) = (
                    RequesterFields::of(waiter.as_deref()),
                    RequesterFields::of(holder.as_deref()),
                );
                tracing::debug!(
                    target: TARGET, kind, resource = %key, waiter.node = waiter.node, waiter.label = waiter.label,
                    waiter.mode = waiter.mode, waiter.trace = waiter.trace, holder.label = holder.label,
                    holder.mode = holder.mode, holder.trace = holder.trace, "barrier"
                );
            }
            Self::Lost(why, holds) => {
                tracing::warn!(
                    target: TARGET, kind, resource = %key, reason = why.name(), holds, "lost: {why}"
                );
            }
            Self::Recall { to, steps, waiter } => {
                let waiter = RequesterFields::of(waiter.as_deref());
                tracing::debug!(
                    target: TARGET, kind, resource = %key, direction = "sent", peer = host.peer_name(to), steps,
                    waiter.node = waiter.node, waiter.label = waiter.label, waiter.mode = waiter.mode,
                    waiter.trace = waiter.trace, "recall"
                );
            }
        }
    }
}

/// A request was denied that was in a deadlock of transactions.
pub(super) fn on_deadlock(kind: &'static str, victim: &Link, circle: &Circle) {
    let told = RequesterFields::of(victim.note.as_deref());
    let others = circle.others.iter().map(|other| {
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
        target: TARGET, kind, resource = %victim.key, victim.label = told.label, victim.mode = told.mode,
        victim.trace = told.trace, others, "deadlock"
    );
}

/// A recall has come, for so many requests, of which this is the oldest.
pub(super) fn on_recall(
    kind: &'static str,
    key: &ResourceKey,
    peer: &str,
    (steps, waiter): (usize, Option<&Note>),
) {
    let waiter = RequesterFields::of(waiter);
    shielded(|| {
        tracing::debug!(
            target: TARGET, kind, resource = %key, direction = "received", peer, steps, waiter.node = waiter.node,
            waiter.label = waiter.label, waiter.mode = waiter.mode, waiter.trace = waiter.trace, "recall"
        );
    });
}

/// The fields by which a requester described itself; empty ones are left out.
struct RequesterFields<'a> {
    node: Option<&'a str>,
    label: Option<&'a str>,
    mode: Option<&'a str>,
    trace: Option<String>,
}

impl<'a> RequesterFields<'a> {
    fn of(note: Option<&'a Note>) -> Self {
        let field = |of: fn(&Note) -> &str| note.map(of).filter(|text| !text.is_empty());
        Self {
            node: field(|note| &note.node),
            label: field(|note| &note.label),
            mode: field(|note| &note.mode),
            trace: note.and_then(Note::trace).map(|trace| trace.to_string()),
        }
    }
}
