//! The queue of the library's events that Python has not logged yet.

use std::fmt::{self, Write as _};
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, Ordering};
use std::{mem, panic, thread};

use pyo3::prelude::*;
use rm_process::{ProcessLocal, Unpoisoned as _};
use tracing::field::{Field, Visit};
use tracing::level_filters::LevelFilter;
use tracing::{Event, Level, Metadata, Subscriber, span};

use crate::error::UsageError;

/// Maximum number of queued events. Further events are only counted.
const QUEUED_MAX: usize = 1_024;

/// The levels of Python's `logging`.
const INFO: u8 = 20;
const WARNING: u8 = 30;
const ERROR: u8 = 40;

/// The targets whose informational events describe the connection.
const CONNECTION_TARGETS: [&str; 2] = ["rm_net::supervisor", "rm_net::cluster_sessions"];

const CLOSED_DESCRIPTORS: &str = "this process has closed the file descriptors of rmlock, so its \
    clients no longer work: connect only after closing descriptors, for example in the workers \
    instead of the master";

static QUEUE: ProcessLocal<Mutex<EventQueue>> = ProcessLocal::new(Mutex::default);
static HAS_LOST_DESCRIPTORS: ProcessLocal<AtomicBool> = ProcessLocal::new(AtomicBool::default);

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
            .any(|it| metadata.target().starts_with(it));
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
        // An informational event that gives a cause reports an outage.
        let has_cause = event
            .fields()
            .any(|it| matches!(it.name(), "why" | "error"));
        let level = match *event.metadata().level() {
            Level::ERROR => ERROR,
            Level::INFO if !has_cause => INFO,
            _ => WARNING,
        };
        let mut text = EventText(String::new());
        event.record(&mut text);
        let mut queue = QUEUE.lock().unpoisoned();
        if queue.events.len() < QUEUED_MAX {
            queue.events.push((level, text.0));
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

/// An event's message, followed by its other fields.
struct EventText(String);

impl Visit for EventText {
    fn record_debug(&mut self, field: &Field, value: &dyn fmt::Debug) {
        match field.name() {
            "message" => self.0.insert_str(0, &format!("{value:?}")),
            name => drop(write!(self.0, " {name}={value:?}")),
        }
    }
}

/// Starts to queue events. This module has its own copy of `tracing` and of the panic hook.
#[pyfunction]
pub(crate) fn capture_events() {
    if tracing::subscriber::set_global_default(QueueSubscriber).is_err() {
        return;
    }
    let default = panic::take_hook();
    panic::set_hook(Box::new(move |panic| {
        let is_own_thread = thread::current()
            .name()
            .is_some_and(|it| it.starts_with("rm-"));
        if !is_own_thread || !panic.to_string().contains("I/O driver") {
            return default(panic);
        }
        if !HAS_LOST_DESCRIPTORS.swap(true, Ordering::Relaxed) {
            tracing::error!("{CLOSED_DESCRIPTORS}");
        }
        // Unwinding would close descriptors whose numbers the application may have reused.
        loop {
            thread::park();
        }
    }));
}

/// Fails if the process has closed the descriptors of the library's threads.
pub(crate) fn check_descriptors() -> PyResult<()> {
    // Relaxed ordering suffices because the flag guards no data.
    if HAS_LOST_DESCRIPTORS.load(Ordering::Relaxed) {
        return Err(UsageError::new_err(CLOSED_DESCRIPTORS));
    }
    Ok(())
}

/// Removes and returns the queued events, each with its level.
#[pyfunction]
pub(crate) fn take_events() -> Vec<(u8, String)> {
    let EventQueue {
        mut events,
        dropped,
    } = mem::take(&mut *QUEUE.lock().unpoisoned());
    if dropped > 0 {
        events.push((WARNING, format!("{dropped} further events were not logged")));
    }
    events
}
