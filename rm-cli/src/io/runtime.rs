//! The tokio runtime that drives the main future of a program.

use tokio::runtime::{Builder, Runtime};

use super::exit::Failure;

/// A runtime for a command that waits more than it works: it starts no threads.
pub(crate) fn one_thread() -> Result<Runtime, Failure> {
    start(Builder::new_current_thread())
}

/// A runtime with a thread for each core.
pub(crate) fn threads() -> Result<Runtime, Failure> {
    start(Builder::new_multi_thread())
}

fn start(mut builder: Builder) -> Result<Runtime, Failure> {
    let runtime = builder.enable_all().build();
    runtime.map_err(|error| Failure::system("cannot start the runtime", &error))
}
