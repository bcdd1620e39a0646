//! Emergency exit for an agent whose locks may still be in use.
//!
//! A normal exit runs destructors, which release every lock and disconnect from the servers, so
//! other hosts get the locks immediately. An emergency exit runs no destructors. The locks stay
//! with this host until its lease expires, as they do after a crash. The `--dlm-on-lost` command or
//! the service manager has until then to reset the host.

use std::time::{Duration, Instant};
use std::{panic, process, thread};

use super::lost;
use crate::args::LossPolicy;
use crate::io::exit::{Exit, Failure};
use crate::io::output::Output;
use rm_node::internal::task;

/// How long the agent waits for the `--dlm-on-lost` command to finish before exiting.
pub(crate) const COMMAND_TIMEOUT: Duration = Duration::from_secs(10);
/// Interval between checks for the command's completion.
const COMMAND_POLL: Duration = Duration::from_millis(10);

tokio::task_local! {
    /// Set in tasks whose destructors would release locks held by `libdlm` programs.
    static OWNS_LOCKS: ();
}

/// Runs the `--dlm-on-lost` command and exits without releasing any locks.
///
/// This blocks the thread that serves programs. Other threads keep renewing the lease.
pub(crate) fn exit(on_lost: &LossPolicy, output: Output) -> ! {
    let command = lost::start_command(on_lost);
    let failure = Failure::new(
        Exit::LOST,
        "stopping while libdlm locks may still be in use; other hosts get them when the lease expires",
    );
    let hint = "reset this host now if it has active shared volumes; \
                before the next stop, deactivate them and stop their lockspaces";
    output.fail(&failure.hint(hint));
    // Wait for the command, because systemd kills it as soon as the agent exits.
    if let Some(mut command) = command {
        let started = Instant::now();
        while matches!(command.try_wait(), Ok(None)) && started.elapsed() < COMMAND_TIMEOUT {
            thread::sleep(COMMAND_POLL);
        }
    }
    process::exit(Exit::LOST.0.into())
}

/// Spawns a task that exits the process if it panics, because unwinding would release locks that
/// are in use.
pub(crate) fn spawn(task: impl Future<Output = ()> + Send + 'static) -> tokio::task::AbortHandle {
    task::spawn(without_unwinding(task)).abort_handle()
}

/// Marks a future so that a panic inside it triggers the hook installed by [`on_panic`].
pub(crate) fn without_unwinding<F: Future>(future: F) -> impl Future<Output = F::Output> {
    OWNS_LOCKS.scope((), future)
}

/// Installs a panic hook that calls [`exit`] before a future wrapped in `without_unwinding` can
/// unwind.
pub(crate) fn on_panic(on_lost: LossPolicy, output: Output) {
    let report = panic::take_hook();
    panic::set_hook(Box::new(move |panic| {
        report(panic);
        if OWNS_LOCKS.try_with(|()| ()).is_ok() {
            exit(&on_lost, output);
        }
    }));
}
