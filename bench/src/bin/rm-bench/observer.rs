//! A minimal observer and tracing subscriber, for measuring instrumentation overhead.
//!
//! Both do as little as possible, so only the lock's own overhead is counted. The subscriber is
//! global, so the observed lock runs in a separate process.

use core::sync::atomic::{AtomicU64, Ordering};
use core::time::Duration;
use std::sync::Arc;

use rm_core::runtime::{Observer, Outcome, Subject};
use tracing::level_filters::LevelFilter;
use tracing::span::{Attributes, Id, Record};
use tracing::{Event, Metadata, Subscriber};

/// An observer that counts requests and releases.
#[derive(Debug, Default)]
pub(crate) struct Counts(AtomicU64);

impl Counts {
    /// Creates an observer and installs a global subscriber at level INFO.
    pub(crate) fn listen() -> Arc<Self> {
        // An earlier call may already have installed the subscriber.
        let _ = tracing::subscriber::set_global_default(Listener);
        Arc::default()
    }
}

impl Observer for Counts {
    fn on_request(&self, _: Subject<'_>, _: Outcome, _: Duration) {
        // Relaxed is enough, because the counter is never read.
        self.0.fetch_add(1, Ordering::Relaxed);
    }

    fn on_release(&self, _: Subject<'_>, _: Duration) {
        // Relaxed is enough, because the counter is never read.
        self.0.fetch_add(1, Ordering::Relaxed);
    }
}

struct Listener;

impl Subscriber for Listener {
    fn enabled(&self, metadata: &Metadata<'_>) -> bool {
        *metadata.level() <= LevelFilter::INFO
    }

    fn max_level_hint(&self) -> Option<LevelFilter> {
        Some(LevelFilter::INFO)
    }

    fn new_span(&self, _: &Attributes<'_>) -> Id {
        Id::from_u64(1)
    }

    fn record(&self, _: &Id, _: &Record<'_>) {}

    fn record_follows_from(&self, _: &Id, _: &Id) {}

    fn event(&self, _: &Event<'_>) {}

    fn enter(&self, _: &Id) {}

    fn exit(&self, _: &Id) {}
}
