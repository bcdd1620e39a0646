//! The log of `rmd`: to standard error, as text or as JSON, and what is in it can be changed while the server runs.
//!
//! Lines are written by a thread of their own: where nobody reads standard error, the server goes on, and lines beyond
//! [`LINES_MAX`] are dropped and counted.
//!
//! **Invariant.** What operators ordered (`rm::audit`) is in it, whatever the filter says.

use std::env;
use std::fmt::{self, Formatter};
use std::io::{IsTerminal as _, stderr};
use std::sync::Mutex;

use rm_node::internal::available;
use rm_process::Unpoisoned as _;
#[cfg(feature = "http")]
use tracing_appender::non_blocking::ErrorCounter;
use tracing_appender::non_blocking::{NonBlockingBuilder, WorkerGuard};
use tracing_subscriber::layer::SubscriberExt as _;
use tracing_subscriber::util::SubscriberInitExt as _;
use tracing_subscriber::{EnvFilter, Layer as _, Registry, reload};

use super::log_filter::LogFilter;
use crate::args::LogFormat;
use crate::io::exit::{Exit, Failure};

/// Lines that wait to be written: some megabytes.
const LINES_MAX: usize = 16_384;

/// The log of this process.
pub(crate) struct Logs {
    /// What is in force, as it was given. Held while it changes, so that both say the same.
    filter: Mutex<String>,
    handle: reload::Handle<EnvFilter, Registry>,
    #[cfg(feature = "http")]
    dropped: ErrorCounter,
    /// Writes what is left when it is dropped, if somebody reads.
    _writer: WorkerGuard,
}

impl Logs {
    /// Logs from here on.
    ///
    /// # Errors
    /// Where the filter is none, there is no thread for it, or this process logs already.
    pub(crate) fn start(filter: &str, format: LogFormat) -> Result<Self, Failure> {
        let (layer, handle) = reload::Layer::new(LogFilter::parse(filter)?.filter);
        let colours = stderr().is_terminal() && env::var_os("NO_COLOR").is_none();
        available(1)
            .map_err(|error| Failure::system("cannot start a thread for the log", &error))?;
        let (writer, guard) = NonBlockingBuilder::default()
            .buffered_lines_limit(LINES_MAX)
            .thread_name("rmd-log")
            .finish(stderr());
        #[cfg(feature = "http")]
        let dropped = writer.error_counter();
        let lines = tracing_subscriber::fmt::layer().with_writer(writer);
        let lines = match format {
            LogFormat::Text => lines.with_ansi(colours).boxed(),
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

    /// Lines that were dropped, as nobody read those before them.
    #[cfg(feature = "http")]
    pub(crate) fn dropped(&self) -> u64 {
        self.dropped.dropped_lines() as u64
    }

    /// The filter of the log, as it was given.
    pub(crate) fn filter(&self) -> String {
        let filter = self.filter.lock();
        filter.unpoisoned().clone()
    }

    /// Logs that from now on.
    ///
    /// # Errors
    /// Where it is no filter: then nothing changes.
    pub(crate) fn change(&self, filter: &str) -> Result<(), Failure> {
        let parsed = LogFilter::parse(filter)?;
        parsed.check_words(filter)?;
        let mut present = self.filter.lock().unpoisoned();
        self.handle
            .reload(parsed.filter)
            .map_err(|error| Failure::new(Exit::SYSTEM, format_args!("cannot log: {error}")))?;
        *present = filter.into();
        Ok(())
    }
}

impl fmt::Debug for Logs {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Logs").field(&self.filter()).finish()
    }
}
