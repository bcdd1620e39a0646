//! The tokio runtime that drives the main future of a program.

use std::pin::Pin;

use tokio::runtime::{Builder, Runtime};

use super::exit::{Exit, Failure};

type Outcome = Result<Exit, Failure>;

/// Runs `main` on a single-threaded runtime, for commands that mostly wait.
pub(crate) fn block_on(main: impl Future<Output = Outcome>) -> Outcome {
    run(Builder::new_current_thread(), Box::pin(main))
}

/// Creates a single-threaded runtime that calls `on_wake` after each sleep, before any task runs.
pub(crate) fn one_thread_with(
    on_wake: impl Fn() + Send + Sync + 'static,
) -> Result<Runtime, Failure> {
    let mut builder = Builder::new_current_thread();
    builder.on_thread_unpark(on_wake);
    start(builder)
}

/// Runs `main` on a runtime with one thread per core.
pub(crate) fn block_on_threads(main: impl Future<Output = Outcome>) -> Outcome {
    run(Builder::new_multi_thread(), Box::pin(main))
}

/// Runs a boxed future, so that tokio's schedulers are compiled only once.
fn run(builder: Builder, main: Pin<Box<dyn Future<Output = Outcome> + '_>>) -> Outcome {
    start(builder)?.block_on(main)
}

fn start(mut builder: Builder) -> Result<Runtime, Failure> {
    // `Signals` requires that only the main thread accepts signals.
    builder.on_thread_start(rm_process::block_signals);
    let runtime = builder.enable_all().build();
    runtime.map_err(|error| Failure::system("cannot start the runtime", &error))
}
