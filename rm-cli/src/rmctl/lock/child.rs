//! The process of the command: it gets the signals that come, is ended when the lock is lost, and its own end is reported.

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
use crate::io::output::Output;
use crate::io::signals::Signals;

/// Runs the command while `taken` is held under a lease of that length, to its end.
pub(crate) async fn run(
    taken: &Taken,
    lease: Duration,
    command: &[OsString],
    on_lost: OnLost,
    signals: &mut Signals,
    output: Output,
) -> Result<Exit, Failure> {
    let watch = LeaseWatch::new(on_lost, lease);
    supervise(taken, watch, command, signals, output, &mut false).await
}

/// Runs the command to its end under `watch`. Sets `has_started` unless it is certain that the
/// command never ran.
pub(crate) async fn supervise(
    taken: &Taken,
    watch: LeaseWatch,
    command: &[OsString],
    signals: &mut Signals,
    output: Output,
    has_started: &mut bool,
) -> Result<Exit, Failure> {
    let changes = signal(SignalKind::child());
    let mut changes =
        changes.map_err(|error| Failure::system("cannot listen for signals", &error))?;
    let refused = |error| Failure::system("cannot start a process beside the command", &error);
    let mut watchdog = Watchdog::start().map_err(refused)?;
    let report = StartReport::open().map_err(refused)?;
    let mut child = start(taken, command, &report, output)?;
    *has_started = true;
    let mut report = pin!(report.has_started());
    let mut is_reported = false;
    let group = child.id().and_then(|id| Pid::from_raw(id.cast_signed()));
    let group = group.expect("a child that was not waited for has an id");
    watchdog.watch(group).map_err(refused)?;
    let mut terminal = Terminal::new(group);
    let mut guard = ChildGuard::new(taken, watch, group, output);
    let status = loop {
        guard.check();
        guard.check_limit();
        let mut goes_on = false;
        tokio::select! {
            status = child.wait() => break status,
            started = &mut report, if !is_reported => {
                (*has_started, is_reported) = (started, true);
                guard.started = Instant::now();
            }
            // The next look finds them lost.
            _ = taken.lost(), if !guard.watch.is_over() => {}
            signal = signals.next() => match signal {
                Signal::CONT => goes_on = true,
                signal => send(group, signal),
            },
            _ = changes.recv() => goes_on = terminal.on_child_change(),
            () = tokio::time::sleep(guard.pause()) => {}
        }
        if goes_on {
            // The lease ran on while we were stopped: the command goes on only if the lock is still good.
            guard.check();
            terminal.on_continue();
        }
    };
    watchdog.dismiss();
    drop(terminal);
    if !is_reported && status.is_ok() {
        *has_started = report.await;
    }
    guard.check();
    if guard.watch.must_kill() {
        // The command ended; what it started may not have.
        send(group, Signal::KILL);
    }
    if guard.end() {
        return Ok(Exit::LOST);
    }
    let status = status.map_err(|error| Failure::system("cannot wait for the command", &error))?;
    Ok(exit_of(status))
}

/// A guard that does to the command what the state of the locks demands.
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
        if let Some(action) = self.watch.look(self.taken.valid_for()) {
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
        // On a thread of its own: perhaps nobody reads our standard error, and the next signal must not wait.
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

    /// The command has ended: now there is time to be heard. Tells whether the locks were lost.
    fn end(self) -> bool {
        for notice in self.notices {
            // One that failed has nothing to tell.
            drop(notice.join());
        }
        self.watch.is_lost()
    }
}

/// Starts the command in a process group of its own. Only the main thread may call it: see [`exec`].
fn start(
    taken: &Taken,
    command: &[OsString],
    report: &StartReport,
    output: Output,
) -> Result<Child, Failure> {
    let program = &command[0];
    let mut command = exec::tied(command, report, output);
    command.process_group(0);
    environment::export(taken, &mut command);
    let child = Command::from(command).kill_on_drop(true).spawn();
    child.map_err(|error| exec::cannot_run(program, &error))
}

fn send(group: Pid, signal: Signal) {
    // The group may just have ended: then it needs no signal.
    let _ = kill_process_group(group, signal);
}

/// The command's own code, or 128 + n where signal n ended it.
fn exit_of(status: ExitStatus) -> Exit {
    match (status.code(), status.signal()) {
        (Some(code), _) => Exit(code as u8),
        (None, Some(signal)) => Exit::signalled(signal),
        (None, None) => Exit::SYSTEM,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_commands_code_is_passed_on_and_a_signal_becomes_128_and_n() {
        assert_eq!(exit_of(ExitStatus::from_raw(7 << 8)), Exit(7));
        assert_eq!(exit_of(ExitStatus::from_raw(255 << 8)), Exit(255));
        assert_eq!(exit_of(ExitStatus::from_raw(9)), Exit(137));
    }
}
