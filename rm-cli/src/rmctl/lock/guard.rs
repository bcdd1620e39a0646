//! Starts the command, and stops it and its descendants after a signal or the loss of a lock.
//!
//! **Invariant.** After a signal has ended the command, valid locks are kept until its descendants
//! have exited too.

use std::ffi::OsString;
use std::io;
use std::os::unix::process::{CommandExt as _, ExitStatusExt as _};
use std::process::ExitStatus;
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use nix::sys::signal::{SigSet, Signal as NixSignal};
use rm_node::clock::BootClock;
use rustix::io::Errno;
use rustix::process::{Pid, Signal, WaitOptions, test_kill_process_group, wait};
use tokio::task::AbortHandle;

use super::acquire::Taken;
use super::descendants::{Descendants, ScanSchedule, Survivors, signal_group, sweep_pause};
use super::environment;
use super::exec::{self, StartReport};
use super::supervision::{Supervision, is_stop_request};
use super::watchdog::WatchedCommand;
use crate::host::lease_watch::{CHECK_INTERVAL_MAX, LeaseWatch, WatchAction};
use crate::io::exit::Failure;
use crate::io::inherited;
use crate::io::output::Output;
use crate::io::signals::ENDING;

/// How long signaled processes may take to exit before they are reported.
const EXIT_GRACE: Duration = Duration::from_secs(2);
/// Maximum number of process IDs in a message.
const LISTED_MAX: usize = 16;

/// The reason why a command has ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum EndCause {
    /// The command ended by itself.
    Finished,
    /// A signal from the terminal, or to this process, ended the command.
    Interrupted(Signal),
    /// A lock was lost or about to be lost, or the time limit was reached.
    Lost,
}

/// The progress of stopping a command by force.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum StopStage {
    Running,
    /// The command was sent SIGTERM because of its lease or its time limit.
    Terminated,
    /// The command was sent SIGKILL at this time.
    Killed(Instant),
    /// The processes that survived have been reported.
    Reported,
}

/// Warns or signals the command according to the state of its locks.
pub(super) struct ChildGuard<'a> {
    taken: &'a Taken,
    pub(super) watch: LeaseWatch,
    pub(super) supervision: &'a mut Supervision,
    /// The command's process ID.
    pub(super) command: Pid,
    /// The command's process group, until the group is empty and its ID may be reused.
    group: Option<Pid>,
    /// The tracker of descendants, if the system's processes can be listed.
    descendants: Option<Descendants>,
    scans: ScanSchedule,
    stage: StopStage,
    /// The signals that the command's whole group may have received.
    group_signals: Vec<Signal>,
    /// The latest signal that asked this process to end.
    request_to_end: Option<Signal>,
    output: Output,
    /// When the command started.
    pub(super) started: Instant,
    notices: Vec<JoinHandle<()>>,
}

impl<'a> ChildGuard<'a> {
    /// Starts the watchdog and the command.
    pub(super) fn start(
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
            command: group,
            group: Some(group),
            descendants: Descendants::new(lineage),
            scans: ScanSchedule::new(),
            stage: StopStage::Running,
            // The terminal sends these signals directly to the command's group.
            group_signals: vec![Signal::INT, Signal::QUIT],
            request_to_end: None,
            output,
            started: Instant::now(),
            notices: Vec::new(),
        };
        guard.check();
        Ok((guard, report))
    }

    /// Reaps the children that have exited. Returns the command's status if it is among them.
    pub(super) fn reap(&mut self) -> io::Result<Option<ExitStatus>> {
        while let Some((id, status)) = wait(WaitOptions::NOHANG)? {
            if id == self.command {
                return Ok(Some(ExitStatus::from_raw(status.as_raw())));
            }
            self.supervision.watchdog.on_reaped(id);
        }
        Ok(None)
    }

    /// Acts on the state of the locks, and sends the resulting deadlines to the watchdog.
    pub(super) fn check(&mut self) {
        if self.supervision.watchdog.has_intervened()
            && let Some(action) = self.watch.on_intervention()
        {
            self.retain_sessions();
            self.act(action);
        }

        // Read the clock first, so that a pause between the two readings cannot extend a deadline.
        let (now, left) = (BootClock::new().now(), self.taken.valid_for());
        let mut action = self.watch.check(left);

        // The watchdog reacts to a loss immediately, which would disturb the scan before SIGKILL.
        if let Some(kill) = action.take_if(|action| action.signal == Some(Signal::KILL)) {
            self.act(kill);
        }

        let (lineage, delays) = (self.supervision.lineage, self.watch.delays(left));
        let mut watched = WatchedCommand::new(lineage, self.group, now, delays);
        if let Some(descendants) = &self.descendants {
            watched.add_sessions(descendants);
        }
        self.supervision.watchdog.update(watched);

        if let Some(action) = action {
            self.act(action);
        }
    }

    pub(super) fn check_limit(&mut self) {
        if let Some(action) = self.watch.check_limit(self.started.elapsed()) {
            self.act(action);
        }
    }

    /// Runs a routine scan, unless it could delay a signal.
    pub(super) fn scan_if_due(&mut self) {
        if self.pause() >= CHECK_INTERVAL_MAX
            && let Some(descendants) = &mut self.descendants
        {
            self.scans.run(descendants);
        }
    }

    fn retain_sessions(&mut self) {
        if let Some(descendants) = &mut self.descendants {
            descendants.retain_sessions();
        }
    }

    /// Passes a signal that this process has received to the command's group.
    pub(super) fn forward(&mut self, signal: Signal) {
        if ENDING.contains(&signal) {
            // An enclosing `rmctl` or a service manager also signals the descendants, so the parent
            // of an awaited job may already be dead.
            self.retain_sessions();
            self.request_to_end = Some(signal);
        }

        self.signal_group(signal);
        if !self.group_signals.contains(&signal) {
            self.group_signals.push(signal);
        }
    }

    fn signal_group(&mut self, signal: Signal) {
        if let Some(descendants) = &mut self.descendants {
            descendants.prepare_signal();
        }
        signal_group(self.group, signal);
    }

    fn signal_other_groups(&mut self, signal: Signal) {
        if let Some(descendants) = &mut self.descendants {
            descendants.signal_other_groups(self.group, signal);
        }
    }

    /// Sends SIGTERM to the command and its descendants.
    fn terminate(&mut self) {
        self.signal_group(Signal::TERM);
        self.signal_other_groups(Signal::TERM);
        if self.stage == StopStage::Running {
            self.stage = StopStage::Terminated;
        }
    }

    /// Sends SIGKILL to the command and its descendants.
    fn kill(&mut self) {
        // After SIGTERM, this signal has a deadline that leaves no time for a scan.
        if let (StopStage::Terminated, Some(descendants)) = (self.stage, &self.descendants) {
            descendants.suspend(self.group);
        }

        self.signal_group(Signal::KILL);
        if let Some(descendants) = &mut self.descendants {
            descendants.kill();
        }
        if !self.has_killed() {
            self.stage = StopStage::Killed(Instant::now());
        }
    }

    const fn has_killed(&self) -> bool {
        matches!(self.stage, StopStage::Killed(_) | StopStage::Reported)
    }

    /// Ends the supervision of a command that has exited, possibly by the signal number `fatal`.
    /// Stops its descendants, unless it ended by itself.
    pub(super) async fn finish(mut self, fatal: Option<i32>) -> EndCause {
        self.retain_sessions();

        // A service manager signals all processes together, so the command's exit can be noticed
        // first. Yielding lets the runtime collect this process's own signal.
        tokio::task::yield_now().await;
        while let Some(signal) = self.supervision.signals.pending() {
            if ENDING.contains(&signal) {
                self.forward(signal);
            }
        }

        // A command that traps the signal and then exits has not ended by itself either.
        let mut received = self.group_signals.iter().copied();
        let fatal = received.find(|signal| Some(signal.as_raw()) == fatal);
        let interruption = fatal.or(self.request_to_end);

        self.check();
        if self.watch.has_signaled() {
            self.wait_for_descendants().await;
        } else if let Some(signal) = interruption {
            self.signal_other_groups(signal);
            self.wait_for_descendants().await;
        }

        self.supervision.watchdog.disarm();
        for notice in self.notices {
            // Ignore a panic in a notice thread.
            drop(notice.join());
        }

        let stop_request = self
            .request_to_end
            .filter(|signal| is_stop_request(*signal));
        match stop_request.or(interruption) {
            _ if self.watch.is_lost() => EndCause::Lost,
            Some(signal) => EndCause::Interrupted(signal),
            None => EndCause::Finished,
        }
    }

    /// Waits until the signaled descendants have exited, or for [`EXIT_GRACE`] after a loss.
    async fn wait_for_descendants(&mut self) {
        let started = Instant::now();
        let (mut last_protected, mut is_announced) = (started, false);
        loop {
            if self.watch.must_kill() && !self.has_killed() {
                self.kill();
            }
            let Some(working) = self.sweep() else {
                return;
            };

            // Waiting is pointless without the locks, or if scans stay inconclusive.
            if !working.is_empty() && self.taken.valid_for() != Some(Duration::ZERO) {
                last_protected = Instant::now();
            } else if last_protected.elapsed() >= EXIT_GRACE {
                return self.report_survivors(&working);
            }

            self.report_failed_kill();
            let is_overdue = last_protected >= started + EXIT_GRACE;
            if is_overdue && !is_announced && !self.has_killed() {
                is_announced = true;
                self.notify(format!(
                    "the command has ended, but its descendants are still running ({}): keeping \
                     the lock until they exit; press Ctrl-C or send SIGTERM to kill them",
                    describe_processes(&working)
                ));
            }

            let pause = sweep_pause(started.elapsed()).min(self.pause());
            let signal = tokio::time::timeout(pause, self.supervision.signals.next()).await;
            match signal {
                Ok(signal) if is_announced && is_stop_request(signal) => {
                    self.request_to_end = Some(signal);
                    self.kill();
                }
                Ok(Signal::CONT) | Err(_) => {}
                Ok(signal) => {
                    self.forward(signal);
                    self.signal_other_groups(signal);
                }
            }
            self.check_limit();
            self.check();
        }
    }

    /// Reaps orphans of a command that has exited, and returns the result of [`scan`](Self::scan).
    fn sweep(&mut self) -> Option<Vec<i32>> {
        // This fails only if there are no children.
        drop(self.reap());
        self.group
            .take_if(|group| test_kill_process_group(*group) == Err(Errno::SRCH));
        self.scan()
    }

    /// Returns the IDs of the processes that still work, and repeats any earlier SIGKILL. Returns
    /// `None` if no process is left, and an empty list if the scan is inconclusive.
    fn scan(&mut self) -> Option<Vec<i32>> {
        let has_killed = self.has_killed();
        let Some(descendants) = &mut self.descendants else {
            // Without a list of processes, only the command's group is visible.
            return self.group.map(|group| vec![group.as_raw_pid()]);
        };

        let survivors = if has_killed {
            descendants.kill()
        } else {
            descendants.survivors()
        };
        (survivors == Survivors::Reachable).then(|| descendants.working().collect())
    }

    /// Reports the processes that have survived SIGKILL for [`EXIT_GRACE`].
    pub(super) fn report_failed_kill(&mut self) {
        if let StopStage::Killed(at) = self.stage
            && at.elapsed() >= EXIT_GRACE
            && let Some(working) = self.scan()
        {
            self.report_survivors(&working);
        }
    }

    fn report_survivors(&mut self, working: &[i32]) {
        if working.is_empty() || self.stage == StopStage::Reported {
            return;
        }

        self.stage = StopStage::Reported;
        self.notify(format!(
            "cannot stop all processes of the command ({}): kill them as their owner or as root",
            describe_processes(working)
        ));
    }

    fn act(&mut self, action: WatchAction) {
        match action.signal {
            Some(Signal::KILL) => self.kill(),
            Some(_) => self.terminate(),
            None => {}
        }

        let why = self.taken.why_lost();
        let why = why.map_or_else(String::new, |why| format!(" ({why})"));
        self.notify(format!("{}{why}", action.notice));
    }

    /// Prints on a separate thread, because standard error may block and must not delay the next
    /// signal.
    fn notify(&mut self, text: String) {
        let output = self.output;
        let notice = thread::spawn(move || output.notice("rmctl", &text));
        self.notices.push(notice);
    }

    pub(super) fn pause(&self) -> Duration {
        let pause = self.watch.pause(self.taken.valid_for());
        pause.min(self.watch.limit_pause(self.started.elapsed()))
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

/// Formats process IDs for a message.
fn describe_processes(ids: &[i32]) -> String {
    let listed: Vec<_> = ids.iter().take(LISTED_MAX).map(i32::to_string).collect();
    let rest = if ids.len() > LISTED_MAX {
        " and more"
    } else {
        ""
    };
    format!("PID {}{rest}", listed.join(", "))
}
