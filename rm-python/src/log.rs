//! The queue of the library's events that Python has not logged yet.

use std::fmt::{self, Write as _};
use std::mem;
use std::sync::Mutex;

use pyo3::prelude::*;
use rm_process::{ProcessLocal, Unpoisoned as _, escape_text};
use tracing::field::{Field, Visit};
use tracing::level_filters::LevelFilter;
use tracing::{Event, Level, Metadata, Subscriber, span};

use crate::descriptors::install_panic_hook;
use crate::error::with_python_arguments;

/// Maximum number of queued events. Further events are only counted.
const QUEUED_MAX: usize = 1_024;

/// The levels of Python's `logging`.
const INFO: u8 = 20;
const WARNING: u8 = 30;
const ERROR: u8 = 40;

/// The targets whose informational events describe the connection.
const CONNECTION_TARGETS: [&str; 2] = ["rm_net::supervisor", "rm_net::cluster_sessions"];

/// The field that marks an informational event as the report of an outage. Python logs such an
/// event as a warning.
const OUTAGE_FIELD: &str = "outage";

static QUEUE: ProcessLocal<Mutex<EventQueue>> = ProcessLocal::new(Mutex::default);

#[derive(Default)]
struct EventQueue {
    events: Vec<(u8, String)>,
    dropped: u64,
}

struct QueueSubscriber;

impl Subscriber for QueueSubscriber {
    fn enabled(&self, metadata: &Metadata<'_>) -> bool {
        let is_about_connection = CONNECTION_TARGETS
            .iter()
            .any(|target| metadata.target().starts_with(target));
        let least = if is_about_connection {
            Level::INFO
        } else {
            Level::WARN
        };
        // `self_waits` reports nested reads in Python's terms.
        metadata.is_event()
            && metadata.target() != "rm_rwlock::nesting"
            && *metadata.level() <= least
    }

    fn max_level_hint(&self) -> Option<LevelFilter> {
        Some(LevelFilter::INFO)
    }

    fn event(&self, event: &Event<'_>) {
        let mut fields = EventFields::default();
        event.record(&mut fields);

        let level = match *event.metadata().level() {
            Level::ERROR => ERROR,
            Level::INFO if !fields.is_outage => INFO,
            _ => WARNING,
        };

        let mut queue = QUEUE.lock().unpoisoned();
        if queue.events.len() < QUEUED_MAX {
            queue
                .events
                .push((level, with_python_arguments(escape_text(&fields.text))));
        } else {
            queue.dropped += 1;
        }
    }

    fn new_span(&self, _: &span::Attributes<'_>) -> span::Id {
        span::Id::from_u64(1)
    }

    fn record(&self, _: &span::Id, _: &span::Record<'_>) {}

    fn record_follows_from(&self, _: &span::Id, _: &span::Id) {}

    fn enter(&self, _: &span::Id) {}

    fn exit(&self, _: &span::Id) {}
}

/// The recorded fields of an event.
#[derive(Default)]
struct EventFields {
    /// The message, followed by the other fields except [`OUTAGE_FIELD`].
    text: String,
    is_outage: bool,
}

impl Visit for EventFields {
    fn record_bool(&mut self, field: &Field, value: bool) {
        match field.name() {
            OUTAGE_FIELD => self.is_outage = value,
            _ => self.record_debug(field, &value),
        }
    }

    fn record_debug(&mut self, field: &Field, value: &dyn fmt::Debug) {
        match field.name() {
            "message" => self.text.insert_str(0, &format!("{value:?}")),
            name => drop(write!(self.text, " {name}={value:?}")),
        }
    }
}

/// Starts to queue events, and to watch for closed descriptors. This extension module has its own
/// copy of `tracing`.
#[pyfunction]
pub(crate) fn capture_events() {
    // Only the first call succeeds, so the hook is installed once.
    if tracing::subscriber::set_global_default(QueueSubscriber).is_ok() {
        install_panic_hook();
    }
}

/// Removes and returns the queued events, each with its level.
#[pyfunction]
pub(crate) fn take_events() -> Vec<(u8, String)> {
    let mut queue = mem::take(&mut *QUEUE.lock().unpoisoned());
    if queue.dropped > 0 {
        let text = format!("{} further events were not logged", queue.dropped);
        queue.events.push((WARNING, text));
    }
    queue.events
}
