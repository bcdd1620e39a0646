//! The tokio runtime that drives the main future of a program.

use tokio::runtime::{Builder, Runtime};

use super::exit::Failure;

/// Creates a single-threaded runtime, for commands that mostly wait.
pub(crate) fn one_thread() -> Result<Runtime, Failure> {
    start(Builder::new_current_thread())
}

/// Like [`one_thread`], but calls `on_wake` whenever the idle runtime wakes up, before any task runs.
pub(crate) fn one_thread_with(
    on_wake: impl Fn() + Send + Sync + 'static,
) -> Result<Runtime, Failure> {
    let mut builder = Builder::new_current_thread();
    builder.on_thread_unpark(on_wake);
    start(builder)
}

/// Creates a runtime with one thread per core.
pub(crate) fn threads() -> Result<Runtime, Failure> {
    start(Builder::new_multi_thread())
}

fn start(mut builder: Builder) -> Result<Runtime, Failure> {
    let runtime = builder.enable_all().build();
    runtime.map_err(|error| Failure::system("cannot start the runtime", &error))
}
