//! Supervises the command's process: passes signals, the terminal and changes of the locks to its
//! [guard](super::guard), and reports its exit status.

use std::ffi::OsString;
use std::os::unix::process::ExitStatusExt as _;
use std::pin::pin;
use std::process::ExitStatus;
use std::time::{Duration, Instant};

use rustix::process::Signal;
use tokio::signal::unix::{SignalKind, signal};

use super::acquire::Taken;
use super::guard::{ChildGuard, EndCause};
use super::supervision::Supervision;
use super::terminal::Terminal;
use crate::args::OnLost;
use crate::host::lease_watch::LeaseWatch;
use crate::io::exit::{Exit, Failure};
use crate::io::output::Output;

/// The result of a command. Its exit code does not imply the cause, because the command can exit
/// with any code.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct CommandEnd {
    pub(crate) exit: Exit,
    pub(super) cause: EndCause,
}

impl CommandEnd {
    /// Returns the result for a signal that arrives before the command starts.
    pub(super) fn before_start(signal: Signal) -> Self {
        Self {
            exit: Exit::signaled(signal.as_raw()),
            cause: EndCause::Interrupted(signal),
        }
    }
}

/// Runs the command to completion while `taken` is held. `lease` is the lease duration.
pub(crate) async fn run(
    taken: &Taken,
    lease: Duration,
    command: &[OsString],
    on_lost: OnLost,
    supervision: &mut Supervision,
    output: Output,
) -> Result<CommandEnd, Failure> {
    let watch = LeaseWatch::new(on_lost, lease);
    supervise(taken, watch, command, supervision, output, &mut false).await
}

/// Runs the command to completion under `watch`. Sets `has_started` unless it is certain that the
/// command never ran.
pub(crate) async fn supervise(
    taken: &Taken,
    watch: LeaseWatch,
    command: &[OsString],
    supervision: &mut Supervision,
    output: Output,
    has_started: &mut bool,
) -> Result<CommandEnd, Failure> {
    let changes = signal(SignalKind::child());
    let mut changes =
        changes.map_err(|error| Failure::system("cannot listen for signals", &error))?;
    let (mut guard, report) = ChildGuard::start(taken, watch, command, supervision, output)?;
    *has_started = true;
    let mut report = pin!(report.has_started());
    let mut is_reported = false;
    let mut terminal = Terminal::new(guard.command);
    let status = loop {
        if let Some(status) = guard.reap().transpose() {
            break status;
        }
        guard.check_limit();
        guard.check();
        guard.scan_if_due();
        guard.report_failed_kill();
        let (mut is_resumed, pause) = (false, guard.pause());
        tokio::select! {
            started = &mut report, if !is_reported => {
                (*has_started, is_reported) = (started, true);
                guard.started = Instant::now();
            }
            // The lease check in the next iteration handles the lost lock.
            _ = taken.lost(), if !guard.watch.is_over() => {}
            signal = guard.supervision.signals.next() => match signal {
                Signal::CONT => is_resumed = true,
                signal => guard.forward(signal),
            },
            // The watchdog suspends the command before killing it, which must not suspend this job.
            _ = changes.recv() => {
                is_resumed = !guard.watch.must_kill() && terminal.on_child_change();
            }
            () = tokio::time::sleep(pause) => {}
        }
        if is_resumed {
            // The lease kept running while we were stopped, so check the locks before resuming the
            // command.
            guard.check();
            terminal.on_continue();
        }
    };
    drop(terminal);
    if !is_reported && status.is_ok() {
        *has_started = report.await;
    }

    let fatal = status.as_ref().ok().and_then(ExitStatus::signal);
    let cause = guard.finish(fatal).await;
    let exit = match (cause, status) {
        (EndCause::Lost, _) => Exit::LOST,
        (EndCause::Finished | EndCause::Interrupted(_), status) => {
            exit_of(status.map_err(|error| Failure::system("cannot wait for the command", &error))?)
        }
    };
    Ok(CommandEnd { exit, cause })
}

/// Returns the command's exit code, or 128 + n if it was killed by signal n.
fn exit_of(status: ExitStatus) -> Exit {
    match (status.code(), status.signal()) {
        (Some(code), _) => Exit(code as u8),
        (None, Some(signal)) => Exit::signaled(signal),
        (None, None) => Exit::SYSTEM,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn exit_code_is_passed_on_and_signal_becomes_128_plus_n() {
        assert_eq!(exit_of(ExitStatus::from_raw(7 << 8)), Exit(7));
        assert_eq!(exit_of(ExitStatus::from_raw(255 << 8)), Exit(255));
        assert_eq!(exit_of(ExitStatus::from_raw(9)), Exit(137));
    }
}
