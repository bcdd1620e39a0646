//! The watchdog: a process that stops the command when `rmctl` cannot.
//!
//! The watchdog reads from a pipe whose write end is held only by `rmctl`. The pipe closes no
//! matter how `rmctl` exits, and the watchdog then kills the command and its
//! [descendants](super::descendants). The watchdog runs in its own process group, so that signals
//! to the groups of `rmctl` or the command do not reach it. It also blocks all signals that can be
//! blocked.
//!
//! # Deadlines
//!
//! `rmctl` keeps sending the times at which the command is due to be signaled. If `rmctl` is
//! suspended, those times pass and the watchdog sends the signals. The watchdog first writes a byte
//! to its standard error, from which `rmctl` later learns that the command was terminated.
//!
//! # Proof of exit
//!
//! The command can outlive `rmctl`, so a server must not reclaim the locks when `rmctl` exits.
//! Instead, `rmctl` passes the server an eventfd, which is also the watchdog's standard output. The
//! watchdog signals it once no process can be working under the locks. A watchdog that is killed
//! signals nothing, and the server then waits for the lease.

use std::io::{self, Read as _, Write as _};
use std::os::fd::OwnedFd;
use std::os::unix::process::CommandExt as _;
use std::process::{Child, Stdio};
use std::sync::Arc;
use std::thread;
use std::time::{Duration, Instant};

use nix::sys::signal::SigSet;
use nix::unistd::getpgrp;
use rm_core::time::Time;
use rm_node::Address;
use rm_node::clock::BootClock;
use rustix::event::{PollFd, PollFlags, Timespec, poll};
use rustix::fs::{FileType, Stat, fstat};
use rustix::io::{Errno, ioctl_fionbio};
use rustix::process::{Pid, Signal};
use serde::{Deserialize, Serialize};

use super::descendants::{Descendants, ScanSchedule, Survivors, signal_group, sweep_pause};
use super::exec::own_program;
use super::lineage::CommandLineage;
use super::process_table::WATCHDOG;
use crate::args::SessionArgs;
use crate::host::lease_watch::{CHECK_INTERVAL_MAX, SignalDelays};
use crate::io::exit::{Exit, Failure};
use crate::remote::connect::Reclaim;
use crate::remote::endpoints::addresses;

/// Maximum time to wait for the descendants to die.
const WAIT_MAX: Duration = Duration::from_secs(30);
/// Maximum duration of a successful proof. It is well below [`WAIT_MAX`], so that the timeout of a
/// nested watchdog is not mistaken for the death of that watchdog's command.
const PROOF_MAX: Duration = Duration::from_secs(15);
/// Maximum number of sessions in a message, which must fit into one atomic write to a pipe.
const SESSIONS_MAX: usize = 256;

/// A command that may be running. `rmctl` sends each change to the watchdog as one line of JSON,
/// and sends `null` once the command has ended.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct WatchedCommand {
    lineage: CommandLineage,
    /// The command's process group, while it is known to exist.
    group: Option<i32>,
    /// The [sessions](super::sessions) that `rmctl` has retained.
    sessions: Vec<i32>,
    /// When to send SIGTERM, in nanoseconds of the [`BootClock`].
    term_at: Option<u64>,
    /// When to send SIGKILL, in nanoseconds of the [`BootClock`].
    kill_at: Option<u64>,
}

impl WatchedCommand {
    /// Describes a command whose signals are due after `delays`, counted from `now`.
    pub(super) fn new(
        lineage: CommandLineage,
        group: Option<Pid>,
        now: Time,
        delays: SignalDelays,
    ) -> Self {
        let at = |delay| now.after(delay).as_nanos();
        Self {
            lineage,
            group: group.map(Pid::as_raw_pid),
            sessions: Vec::new(),
            term_at: delays.term.map(at),
            kill_at: delays.kill.map(at),
        }
    }

    /// Adds the sessions that `descendants` has retained.
    pub(super) fn add_sessions(&mut self, descendants: &Descendants) {
        let retained = descendants.retained_sessions();
        self.sessions = retained.into_iter().take(SESSIONS_MAX).collect();
    }

    /// Returns `true` if `other` differs only by the jitter of reading the clock.
    fn resembles(&self, other: &Self) -> bool {
        let coarse = |it: &Self| [it.term_at, it.kill_at].map(|at| at.map(|at| at / 1_000_000));
        self.group == other.group
            && self.sessions == other.sessions
            && coarse(self) == coarse(other)
    }

    fn group(&self) -> Option<Pid> {
        self.group.filter(|it| *it > 1).and_then(Pid::from_raw)
    }
}

/// A handle to the watchdog of one command. Dropping the handle while the command runs kills the
/// command.
#[derive(Debug, Default)]
pub(crate) struct Watchdog {
    process: Option<Child>,
    proof: Option<Arc<OwnedFd>>,
    /// The last command that the watchdog has received.
    command: Option<WatchedCommand>,
}

impl Watchdog {
    /// Returns the proof of exit to offer to the servers at `endpoints`. If they can use one,
    /// starts the watchdog now, so that it also covers the wait for the locks.
    pub(crate) fn offer_proof(&mut self, endpoints: &[String], args: &SessionArgs) -> Reclaim {
        let is_unix = |address: &String| {
            matches!(address.parse(), Ok(Address::Unix(_) | Address::Abstract(_)))
        };
        if !args.no_reclaim_on_exit && addresses(endpoints).is_ok_and(|all| all.iter().any(is_unix))
        {
            self.proof = open_event().map(Arc::new);
            // On failure, `prepare` tries again and reports the error.
            self.process = self.spawn().ok();
        }
        self.proof
            .clone()
            .map_or(Reclaim::AfterLease, Reclaim::OnSignal)
    }

    /// Starts the watchdog unless it is running. Call this before spawning the command.
    pub(super) fn prepare(&mut self, command: WatchedCommand) -> io::Result<()> {
        if self.send(Some(command.clone())).is_ok() {
            return Ok(());
        }
        self.stop();
        self.process = Some(self.spawn()?);
        self.send(Some(command))
    }

    /// Sends the command's current process group and deadlines to the watchdog.
    pub(super) fn update(&mut self, command: WatchedCommand) {
        if !self
            .command
            .as_ref()
            .is_some_and(|sent| sent.resembles(&command))
        {
            // This fails only if the watchdog has been killed or suspended.
            let _ = self.send(Some(command));
        }
    }

    /// Returns `true` if the watchdog has signaled the command since the last call.
    pub(super) fn has_intervened(&mut self) -> bool {
        let reports = self.process.as_mut().and_then(|it| it.stderr.as_mut());
        reports.is_some_and(|it| it.read(&mut [0]).is_ok_and(|count| count > 0))
    }

    /// Records that the command has exited, so that the watchdog spares its descendants.
    pub(super) fn disarm(&mut self) {
        // If this fails, dropping the handle still ends the watchdog.
        let _ = self.send(None);
        self.command = None;
    }

    /// Records that the child `id` has been reaped. If it was the watchdog, its ID may be reused.
    pub(super) fn on_reaped(&mut self, id: Pid) {
        self.process.take_if(|it| Pid::from_child(it) == id);
    }

    fn spawn(&self) -> io::Result<Child> {
        let proof = self.proof.as_deref().map(OwnedFd::try_clone).transpose()?;
        // An enclosing `rmctl` of an earlier release recognizes the watchdog by the process group.
        let process = own_program()
            .args([WATCHDOG, &getpgrp().to_string()])
            .current_dir("/")
            .process_group(0)
            .stdin(Stdio::piped())
            .stdout(proof.map_or_else(Stdio::null, Stdio::from))
            .stderr(Stdio::piped())
            .spawn()?;
        // A suspended watchdog must not block `rmctl`.
        if let (Some(input), Some(reports)) = (&process.stdin, &process.stderr) {
            ioctl_fionbio(input, true)?;
            ioctl_fionbio(reports, true)?;
        }
        Ok(process)
    }

    fn send(&mut self, command: Option<WatchedCommand>) -> io::Result<()> {
        let pipe = self.process.as_mut().and_then(|it| it.stdin.as_mut());
        let line = serde_json::to_string(&command)? + "\n";
        // A short write to a pipe is atomic.
        pipe.ok_or(io::ErrorKind::BrokenPipe)?
            .write_all(line.as_bytes())?;
        self.command = command;
        Ok(())
    }

    fn stop(&mut self) {
        // `try_wait` fails if the process has already been reaped.
        if let Some(mut process) = self.process.take()
            && matches!(process.try_wait(), Ok(None))
        {
            let _ = process.kill().and_then(|()| process.wait());
        }
    }
}

impl Drop for Watchdog {
    fn drop(&mut self) {
        if self.command.is_none() {
            self.stop();
        }
    }
}

/// The state of the watchdog process.
#[derive(Default)]
struct WatchdogProcess {
    /// The start of a line whose end has not been read yet.
    input: Vec<u8>,
    command: Option<WatchedCommand>,
    descendants: Option<Descendants>,
    /// The last signal that was sent at a deadline.
    sent: Option<Signal>,
}

impl WatchdogProcess {
    /// Enforces the deadlines until `rmctl` is gone.
    ///
    /// Routine scans record which new processes are unrelated. After the death of `rmctl`, a
    /// daemon that the system has started would look like an orphan of the command.
    fn watch(&mut self) -> io::Result<()> {
        let mut scans = ScanSchedule::new();
        loop {
            let now = BootClock::new().now();
            let due = self.next_signal().map(|(at, it)| (at.since(now), it));
            let pause = due.map_or(Duration::MAX, |(left, _)| left);
            if is_readable(pause.min(CHECK_INTERVAL_MAX))? {
                if !self.receive()? {
                    return Ok(());
                }
            } else if let Some((Duration::ZERO, signal)) = due {
                self.intervene(signal);
            }
            if let Some(descendants) = &mut self.descendants
                && pause > CHECK_INTERVAL_MAX
            {
                scans.run(descendants);
            }
        }
    }

    /// Reads from `rmctl`. Returns `false` if `rmctl` is gone.
    fn receive(&mut self) -> io::Result<bool> {
        let mut bytes = [0; 4096];
        let count = rustix::io::retry_on_intr(|| rustix::io::read(io::stdin(), &mut bytes))?;
        self.input.extend_from_slice(&bytes[..count]);
        while let Some(end) = self.input.iter().position(|byte| *byte == b'\n') {
            self.command = serde_json::from_slice(self.input.drain(..=end).as_slice())?;
        }

        if let Some(command) = &self.command {
            if self.descendants.is_none() {
                self.descendants = Descendants::new(command.lineage);
            }
            if let Some(descendants) = &mut self.descendants {
                descendants.adopt_sessions(&command.sessions);
            }
        }
        Ok(count > 0)
    }

    fn next_signal(&self) -> Option<(Time, Signal)> {
        if self.sent == Some(Signal::KILL) {
            return None;
        }

        let command = self.command.as_ref()?;
        if let (None, Some(at)) = (self.sent, command.term_at) {
            return Some((Time::from_nanos(at), Signal::TERM));
        }
        Some((Time::from_nanos(command.kill_at?), Signal::KILL))
    }

    fn intervene(&mut self, signal: Signal) {
        self.sent = Some(signal);
        // This fails only if `rmctl` is gone.
        let _ = rustix::io::write(io::stderr(), b"!");

        let group = self.group();
        if let Some(descendants) = &mut self.descendants {
            if signal == Signal::KILL {
                descendants.suspend(group);
            }
            descendants.prepare_signal();
        }

        signal_group(group, signal);
        if signal == Signal::KILL {
            self.sweep(Survivors::Spared);
        } else if let Some(descendants) = &mut self.descendants {
            descendants.signal_other_groups(group, signal);
        }
    }

    /// Kills the command's process group after the death of `rmctl`.
    fn kill_group(&mut self) {
        if let (Some(_), Some(descendants)) = (&self.command, &mut self.descendants) {
            // The parent-death signal has already killed the command's first process.
            descendants.retain_sessions();
            descendants.prepare_signal();
        }
        signal_group(self.group(), Signal::KILL);
    }

    fn group(&self) -> Option<Pid> {
        self.command.as_ref().and_then(WatchedCommand::group)
    }

    /// Kills descendants until at most the `tolerated` ones are left. Returns `false` if that does
    /// not happen within [`PROOF_MAX`].
    fn sweep(&mut self, tolerated: Survivors) -> bool {
        let Some(descendants) = &mut self.descendants else {
            return false;
        };
        let started = Instant::now();
        // A routine scan is too old to vouch for an ID whose process has exited.
        descendants.kill();
        while started.elapsed() < WAIT_MAX {
            if descendants.kill() <= tolerated {
                return started.elapsed() < PROOF_MAX;
            }
            thread::sleep(sweep_pause(started.elapsed()));
        }
        false
    }
}

/// Waits up to `timeout` for standard input to have data or to be closed.
fn is_readable(timeout: Duration) -> io::Result<bool> {
    let timeout = Timespec::try_from(timeout).map_err(io::Error::other)?;
    let input = io::stdin();
    loop {
        match poll(&mut [PollFd::new(&input, PollFlags::IN)], Some(&timeout)) {
            Err(Errno::INTR) => {}
            ready => return Ok(ready? > 0),
        }
    }
}

/// Opens an eventfd that the command does not inherit.
#[cfg(target_os = "linux")]
fn open_event() -> Option<OwnedFd> {
    rustix::event::eventfd(0, rustix::event::EventfdFlags::CLOEXEC).ok()
}

#[cfg(not(target_os = "linux"))]
fn open_event() -> Option<OwnedFd> {
    None
}

/// Runs the watchdog. Once `rmctl` is gone, kills the command and signals the proof of exit.
pub(super) fn run() -> Result<Exit, Failure> {
    let refused = |error: io::Error| Failure::system("cannot monitor the command", &error);
    SigSet::all()
        .thread_block()
        .map_err(|error| refused(error.into()))?;
    let mut watchdog = WatchdogProcess::default();
    watchdog.watch().map_err(refused)?;
    watchdog.kill_group();
    let is_null = |it: Stat| FileType::from_raw_mode(it.st_mode) == FileType::CharacterDevice;
    if watchdog.command.is_some() && fstat(io::stdout()).is_ok_and(is_null) {
        // No server waits for a proof. Exit early, because the watchdog may hold a file lock.
        watchdog.sweep(Survivors::Spared);
    } else if watchdog.command.is_none() || watchdog.sweep(Survivors::Absent) {
        let written = rustix::io::write(io::stdout(), &1_u64.to_ne_bytes());
        written.map_err(|error| refused(error.into()))?;
    }
    Ok(Exit::OK)
}
