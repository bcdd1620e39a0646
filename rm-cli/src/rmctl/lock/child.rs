//! Supervises the command's process: forwards signals to it, stops it if a lock is lost, and
//! reports its exit status.

use std::ffi::OsString;
use std::os::unix::process::{CommandExt as _, ExitStatusExt as _};
use std::pin::pin;
use std::process::ExitStatus;
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use rustix::process::{Pid, Signal, kill_process_group};
use tokio::process::{Child, Command};
use tokio::signal::unix::{SignalKind, signal};

use super::acquire::Taken;
use super::environment;
use super::exec::{self, StartReport};
use super::terminal::Terminal;
use super::watchdog::Watchdog;
use crate::args::OnLost;
use crate::host::lease_watch::{LeaseWatch, WatchAction};
use crate::io::exit::{Exit, Failure};
use crate::io::inherited;
use crate::io::output::Output;
use crate::io::signals::{ENDING, Signals};

/// The signal stream and the watchdog of a command. Both exist before the locks are requested.
#[derive(Debug)]
pub(crate) struct Supervision {
    pub(crate) signals: Signals,
    pub(crate) watchdog: Watchdog,
}

impl Supervision {
    /// Starts listening for the signals that are forwarded to the command.
    pub(crate) fn new() -> Result<Self, Failure> {
        let wanted = [&ENDING[..], &[Signal::USR1, Signal::USR2, Signal::CONT]].concat();
        let signals = Signals::listen(&wanted)
            .map_err(|error| Failure::system("cannot listen for signals", &error))?;
        let watchdog = Watchdog::default();
        Ok(Self { signals, watchdog })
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
) -> Result<Exit, Failure> {
    let watch = LeaseWatch::new(on_lost, lease);
    supervise(taken, watch, command, supervision, output, &mut false).await
}

/// Runs the command to completion under `watch`. Sets `has_started` unless it is certain that the
/// command never ran.
pub(crate) async fn supervise(
    taken: &Taken,
    watch: LeaseWatch,
    command: &[OsString],
    Supervision { signals, watchdog }: &mut Supervision,
    output: Output,
    has_started: &mut bool,
) -> Result<Exit, Failure> {
    let changes = signal(SignalKind::child());
    let mut changes =
        changes.map_err(|error| Failure::system("cannot listen for signals", &error))?;
    let refused = |error| Failure::system("cannot start a helper process for the command", &error);
    watchdog.prepare().map_err(refused)?;
    let report = StartReport::open().map_err(refused)?;
    let mut child = start(taken, command, &report, output)?;
    *has_started = true;
    let mut report = pin!(report.has_started());
    let mut is_reported = false;
    let group = child.id().and_then(|id| Pid::from_raw(id.cast_signed()));
    let group = group.expect("a child that has not been reaped has an ID");
    watchdog.watch(group).map_err(refused)?;
    let mut terminal = Terminal::new(group);
    let mut guard = ChildGuard::new(taken, watch, group, output);
    let status = loop {
        guard.check();
        guard.check_limit();
        let mut is_resumed = false;
        tokio::select! {
            status = child.wait() => break status,
            started = &mut report, if !is_reported => {
                (*has_started, is_reported) = (started, true);
                guard.started = Instant::now();
            }
            // The lease check in the next iteration handles the lost lock.
            _ = taken.lost(), if !guard.watch.is_over() => {}
            signal = signals.next() => match signal {
                Signal::CONT => is_resumed = true,
                signal => send(group, signal),
            },
            _ = changes.recv() => is_resumed = terminal.on_child_change(),
            () = tokio::time::sleep(guard.pause()) => {}
        }
        if is_resumed {
            // The lease kept running while we were stopped, so check the locks before resuming the
            // command.
            guard.check();
            terminal.on_continue();
        }
    };
    watchdog.disarm();
    drop(terminal);
    if !is_reported && status.is_ok() {
        *has_started = report.await;
    }
    guard.check();
    if guard.watch.must_kill() {
        // The command has exited, but its descendants may still be running.
        send(group, Signal::KILL);
    }
    if guard.end() {
        return Ok(Exit::LOST);
    }
    let status = status.map_err(|error| Failure::system("cannot wait for the command", &error))?;
    Ok(exit_of(status))
}

/// Warns or signals the command according to the state of its locks.
struct ChildGuard<'a> {
    taken: &'a Taken,
    watch: LeaseWatch,
    group: Pid,
    output: Output,
    /// When the command started.
    started: Instant,
    notices: Vec<JoinHandle<()>>,
}

impl<'a> ChildGuard<'a> {
    fn new(taken: &'a Taken, watch: LeaseWatch, group: Pid, output: Output) -> Self {
        Self {
            taken,
            watch,
            group,
            output,
            started: Instant::now(),
            notices: Vec::new(),
        }
    }

    fn check(&mut self) {
        if let Some(action) = self.watch.check(self.taken.valid_for()) {
            self.act(action);
        }
    }

    fn check_limit(&mut self) {
        if let Some(action) = self.watch.check_limit(self.started.elapsed()) {
            self.act(action);
        }
    }

    fn act(&mut self, action: WatchAction) {
        if let Some(signal) = action.signal {
            send(self.group, signal);
        }
        // Print on a separate thread, because standard error may block and must not delay the next
        // signal.
        let output = self.output;
        let why = self.taken.why_lost();
        let why = why.map_or_else(String::new, |why| format!(" ({why})"));
        let text = format!("{}{why}", action.notice);
        let notice = thread::spawn(move || output.notice("rmctl", &text));
        self.notices.push(notice);
    }

    fn pause(&self) -> Duration {
        let pause = self.watch.pause(self.taken.valid_for());
        pause.min(self.watch.limit_pause(self.started.elapsed()))
    }

    /// Waits for pending notices after the command has exited. Returns `true` if the locks were
    /// lost.
    fn end(self) -> bool {
        for notice in self.notices {
            // Ignore a panic in a notice thread.
            drop(notice.join());
        }
        self.watch.is_lost()
    }
}

/// Starts the command in its own process group. Must be called from the main thread (see [`exec`]).
fn start(
    taken: &Taken,
    command: &[OsString],
    report: &StartReport,
    output: Output,
) -> Result<Child, Failure> {
    let program = &command[0];
    let mut command = exec::tied(command, report, output);
    command.process_group(0);
    if taken.valid_for().is_some() {
        // The caller's signal mask could block the warning that the lease is about to expire.
        inherited::pass_sigpipe(&mut command);
    } else {
        inherited::pass_all(&mut command);
    }
    environment::export(taken, &mut command);
    let child = Command::from(command).kill_on_drop(true).spawn();
    child.map_err(|error| exec::cannot_run(program, &error))
}

fn send(group: Pid, signal: Signal) {
    // Ignore errors, because the group may have just exited.
    let _ = kill_process_group(group, signal);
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
