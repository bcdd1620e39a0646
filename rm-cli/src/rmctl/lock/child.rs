//! Supervises the command's process: forwards signals to it, stops it and its descendants if a lock
//! is lost, reaps orphans, and reports its exit status.

use std::ffi::OsString;
use std::io;
use std::os::unix::process::{CommandExt as _, ExitStatusExt as _};
use std::pin::pin;
use std::process::ExitStatus;
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use nix::sys::signal::{SigSet, Signal as NixSignal};
use rm_node::clock::BootClock;
use rm_node::internal::task;
use rustix::process::{Pid, Signal, WaitOptions, getpid, kill_process_group, wait};
use tokio::signal::unix::{SignalKind, signal};
use tokio::task::AbortHandle;

use super::acquire::Taken;
use super::descendants::{Descendants, Survivors, sweep_pause};
use super::environment;
use super::exec::{self, StartReport};
use super::lineage::CommandLineage;
use super::terminal::Terminal;
use super::watchdog::{Watchdog, WatchedCommand};
use crate::args::OnLost;
use crate::host::lease_watch::{LeaseWatch, WatchAction};
use crate::io::exit::{Exit, Failure};
use crate::io::inherited;
use crate::io::output::Output;
use crate::io::signals::{ENDING, Signals};

/// Maximum time for which the locks are kept while signaled descendants exit.
const DESCENDANTS_WAIT_MAX: Duration = Duration::from_secs(2);

/// The signal stream and the watchdog of a command. Both exist before the locks are requested.
#[derive(Debug)]
pub(crate) struct Supervision {
    pub(crate) signals: Signals,
    pub(crate) watchdog: Watchdog,
    /// Whether a signal asked this process to end while the command ran.
    pub(crate) was_told_to_end: bool,
    lineage: CommandLineage,
    /// The task that reaps orphans until the command starts, if this process is PID 1.
    early_reaper: Option<AbortHandle>,
}

/// Returns `true` for the signals with which a user or a supervisor stops this process.
pub(super) fn ends_minimum_hold(signal: Signal) -> bool {
    [Signal::INT, Signal::TERM, Signal::QUIT].contains(&signal)
}

impl Supervision {
    /// Starts listening for the signals that are forwarded to the command.
    pub(crate) fn new() -> Result<Self, Failure> {
        let wanted = [&ENDING[..], &[Signal::USR1, Signal::USR2, Signal::CONT]].concat();
        let signals = Signals::listen(&wanted)
            .map_err(|error| Failure::system("cannot listen for signals", &error))?;
        let early_reaper = getpid().is_init().then(|| task::spawn(reap_orphans()));
        Ok(Self {
            signals,
            watchdog: Watchdog::default(),
            was_told_to_end: false,
            lineage: CommandLineage::new(),
            early_reaper: early_reaper.map(|task| task.abort_handle()),
        })
    }
}

/// Reaps every child that exits, until the future is dropped.
async fn reap_orphans() -> io::Result<()> {
    let mut changes = signal(SignalKind::child())?;
    loop {
        while let Ok(Some(_)) = wait(WaitOptions::NOHANG) {}
        changes.recv().await;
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
    supervision: &mut Supervision,
    output: Output,
    has_started: &mut bool,
) -> Result<Exit, Failure> {
    let changes = signal(SignalKind::child());
    let mut changes =
        changes.map_err(|error| Failure::system("cannot listen for signals", &error))?;
    let (mut guard, report) = ChildGuard::start(taken, watch, command, supervision, output)?;
    *has_started = true;
    let mut report = pin!(report.has_started());
    let mut is_reported = false;
    let mut terminal = Terminal::new(guard.group);
    // The terminal sends these signals directly to the command's group.
    let mut interruptions = vec![Signal::INT, Signal::QUIT];
    let mut request_to_end = None;
    let status = loop {
        if let Some(status) = guard.reap().transpose() {
            break status;
        }
        guard.check_limit();
        guard.check();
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
                signal => {
                    send(guard.group, signal);
                    request_to_end = ENDING.contains(&signal).then_some(signal).or(request_to_end);
                    if !interruptions.contains(&signal) {
                        interruptions.push(signal);
                    }
                }
            },
            _ = changes.recv() => is_resumed = terminal.on_child_change(),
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
    let interruption = interruptions.iter().find(|it| Some(it.as_raw()) == fatal);
    // A command that traps the signal and then exits has not ended normally either.
    let ended_by = interruption.copied().or(request_to_end);
    guard.supervision.was_told_to_end = ended_by.is_some_and(ends_minimum_hold);
    guard.stop_descendants(ended_by).await;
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
    supervision: &'a mut Supervision,
    /// The command's process ID, which is also the ID of its process group.
    group: Pid,
    descendants: Option<Descendants>,
    output: Output,
    /// When the command started.
    started: Instant,
    notices: Vec<JoinHandle<()>>,
}

impl<'a> ChildGuard<'a> {
    /// Starts the watchdog and the command.
    fn start(
        taken: &'a Taken,
        watch: LeaseWatch,
        command: &[OsString],
        supervision: &'a mut Supervision,
        output: Output,
    ) -> Result<(Self, StartReport), Failure> {
        let refused =
            |error| Failure::system("cannot start a helper process for the command", &error);
        supervision.early_reaper.take().inspect(AbortHandle::abort);
        supervision.lineage.adopt_orphans();
        let (lineage, watchdog) = (supervision.lineage, &mut supervision.watchdog);
        let delays = watch.delays(taken.valid_for());
        let watched = WatchedCommand::new(lineage, None, BootClock::new().now(), delays);
        watchdog.prepare(watched).map_err(refused)?;
        let started = StartReport::open().map_err(refused).and_then(|report| {
            let group = lineage.with_marker(|| spawn(taken, command, &report, output))?;
            Ok((group, report))
        });
        let (group, report) = started.inspect_err(|_| watchdog.disarm())?;
        // The caller may have blocked this signal. If it stays blocked, exits are noticed later.
        let _ = SigSet::from(NixSignal::SIGCHLD).thread_unblock();
        let mut guard = Self {
            taken,
            watch,
            supervision,
            group,
            descendants: None,
            output,
            started: Instant::now(),
            notices: Vec::new(),
        };
        guard.check();
        Ok((guard, report))
    }

    /// Reaps the children that have exited. Returns the command's status if it is among them.
    fn reap(&mut self) -> io::Result<Option<ExitStatus>> {
        while let Some((id, status)) = wait(WaitOptions::NOHANG)? {
            if id == self.group {
                return Ok(Some(ExitStatus::from_raw(status.as_raw())));
            }
            self.supervision.watchdog.on_reaped(id);
        }
        Ok(None)
    }

    /// Acts on the state of the locks, and sends the resulting deadlines to the watchdog.
    fn check(&mut self) {
        if self.supervision.watchdog.has_intervened()
            && let Some(action) = self.watch.on_intervention()
        {
            self.act(action);
        }
        // Read the clock first, so that a pause between the two readings cannot extend a deadline.
        let (now, left) = (BootClock::new().now(), self.taken.valid_for());
        let action = self.watch.check(left);
        let (lineage, delays) = (self.supervision.lineage, self.watch.delays(left));
        let watched = WatchedCommand::new(lineage, Some(self.group), now, delays);
        self.supervision.watchdog.update(watched);
        if let Some(action) = action {
            self.act(action);
        }
    }

    fn check_limit(&mut self) {
        if let Some(action) = self.watch.check_limit(self.started.elapsed()) {
            self.act(action);
        }
    }

    fn descendants(&mut self) -> Option<&mut Descendants> {
        if self.descendants.is_none() {
            self.descendants = Descendants::new(self.supervision.lineage);
        }
        self.descendants.as_mut()
    }

    fn signal_other_groups(&mut self, signal: Signal) {
        let group = self.group;
        match self.descendants() {
            Some(descendants) if signal == Signal::KILL => _ = descendants.kill(),
            Some(descendants) => descendants.signal_other_groups(Some(group), signal),
            None => {}
        }
    }

    /// Stops the descendants of a command that has exited, unless it ended normally.
    ///
    /// `interruption` is the signal that ended the command, if its whole process group received it.
    async fn stop_descendants(&mut self, interruption: Option<Signal>) {
        self.check();
        if self.watch.must_kill() {
            send(self.group, Signal::KILL);
        } else if let Some(signal) = interruption.filter(|_| !self.watch.is_lost()) {
            self.signal_other_groups(signal);
        } else if !self.watch.has_signaled() {
            return;
        }
        let (started, must_kill) = (Instant::now(), self.watch.must_kill());
        while let Some(descendants) = self.descendants()
            && started.elapsed() < DESCENDANTS_WAIT_MAX
        {
            let survivors = match must_kill {
                true => descendants.kill(),
                false => descendants.survivors(),
            };
            if survivors != Survivors::Reachable {
                return;
            }
            tokio::time::sleep(sweep_pause(started.elapsed())).await;
            self.check();
        }
    }

    fn act(&mut self, action: WatchAction) {
        if let Some(signal) = action.signal {
            send(self.group, signal);
            self.signal_other_groups(signal);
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

    /// Disarms the watchdog and waits for pending notices. Returns `true` if the locks were lost.
    fn end(self) -> bool {
        self.supervision.watchdog.disarm();
        for notice in self.notices {
            // Ignore a panic in a notice thread.
            drop(notice.join());
        }
        self.watch.is_lost()
    }
}

/// Starts the command in its own process group. Must be called from the main thread (see [`exec`]).
fn spawn(
    taken: &Taken,
    command: &[OsString],
    report: &StartReport,
    output: Output,
) -> Result<Pid, Failure> {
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
    let child = command.spawn().map(|child| Pid::from_child(&child));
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
