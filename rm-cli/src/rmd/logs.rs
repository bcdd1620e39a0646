//! Logging for `rmd`. The log goes to standard error as text or JSON, and the filter can be changed
//! at run time.
//!
//! A dedicated thread writes the lines, so the server keeps running if standard error is not being
//! read. Once [`LINES_MAX`] lines are queued, further lines are dropped and counted.
//!
//! **Invariant.** Operator commands (target `rm::audit`) are logged regardless of the filter.

use std::io::{IsTerminal as _, stderr};
use std::sync::Mutex;
use std::{env, fmt};

use rm_node::internal::available;
use rm_process::Unpoisoned as _;
#[cfg(feature = "http")]
use tracing_appender::non_blocking::ErrorCounter;
use tracing_appender::non_blocking::{NonBlockingBuilder, WorkerGuard};
use tracing_subscriber::field::RecordFields;
use tracing_subscriber::fmt::format::{DefaultFields, FormatFields, Writer};
use tracing_subscriber::layer::SubscriberExt as _;
use tracing_subscriber::util::SubscriberInitExt as _;
use tracing_subscriber::{EnvFilter, Layer as _, Registry, reload};

use super::log_filter;
use crate::args::LogFormat;
use crate::io::exit::{Exit, Failure};
use crate::io::output::escape_text;

/// Maximum number of queued lines. A full queue takes a few megabytes.
const LINES_MAX: usize = 16_384;

/// A handle to this process's logger.
#[derive(Debug)]
pub(crate) struct Logs {
    /// The current filter, as the user wrote it. The mutex is held during a change, so that this
    /// text always matches the active filter.
    filter: Mutex<String>,
    handle: reload::Handle<EnvFilter, Registry>,
    #[cfg(feature = "http")]
    dropped: ErrorCounter,
    /// Flushes the queued lines on drop, provided that standard error is being read.
    _writer: WorkerGuard,
}

/// The default text format of an event's message and fields, with invisible characters escaped. An
/// event is therefore one line, whatever a client has sent.
struct EscapedFields;

impl<'writer> FormatFields<'writer> for EscapedFields {
    fn format_fields<R: RecordFields>(
        &self,
        mut writer: Writer<'writer>,
        fields: R,
    ) -> fmt::Result {
        let mut text = String::new();
        DefaultFields::new().format_fields(Writer::new(&mut text), fields)?;
        writer.write_str(&escape_text(&text))
    }
}

impl Logs {
    /// Installs the global logger.
    ///
    /// # Errors
    ///
    /// Fails if the filter is invalid, the writer thread cannot be started, or a logger is already
    /// installed.
    pub(crate) fn start(filter: &str, format: LogFormat) -> Result<Self, Failure> {
        let (layer, handle) = reload::Layer::new(log_filter::parse(filter)?);
        let classes = stderr().is_terminal() && env::var_os("NO_COLOR").is_none();
        available(1)
            .map_err(|error| Failure::system("cannot start a thread for the log", &error))?;
        let builder = NonBlockingBuilder::default()
            .buffered_lines_limit(LINES_MAX)
            .thread_name("rmd-log");
        let (writer, guard) = rm_process::with_signals_blocked(|| builder.finish(stderr()));
        #[cfg(feature = "http")]
        let dropped = writer.error_counter();
        let lines = tracing_subscriber::fmt::layer().with_writer(writer);
        let lines = match format {
            LogFormat::Text => lines.with_ansi(classes).fmt_fields(EscapedFields).boxed(),
            LogFormat::Json => lines.json().flatten_event(true).boxed(),
        };
        let started = tracing_subscriber::registry().with(layer).with(lines);
        started
            .try_init()
            .map_err(|error| Failure::new(Exit::SYSTEM, format_args!("cannot log: {error}")))?;
        Ok(Self {
            filter: Mutex::new(filter.into()),
            handle,
            #[cfg(feature = "http")]
            dropped,
            _writer: guard,
        })
    }

    /// Returns the number of lines that were dropped because the queue was full.
    #[cfg(feature = "http")]
    pub(crate) fn dropped(&self) -> u64 {
        self.dropped.dropped_lines() as u64
    }

    /// Returns the current filter, as the user wrote it.
    #[cfg(feature = "http")]
    pub(crate) fn filter(&self) -> String {
        let filter = self.filter.lock();
        filter.unpoisoned().clone()
    }

    /// Replaces the log filter.
    ///
    /// # Errors
    ///
    /// Fails if the filter is invalid. The current filter then stays in effect.
    pub(crate) fn change(&self, filter: &str) -> Result<(), Failure> {
        let parsed = log_filter::parse(filter)?;
        let mut present = self.filter.lock().unpoisoned();
        self.handle
            .reload(parsed)
            .map_err(|error| Failure::new(Exit::SYSTEM, format_args!("cannot log: {error}")))?;
        *present = filter.into();
        Ok(())
    }
}
