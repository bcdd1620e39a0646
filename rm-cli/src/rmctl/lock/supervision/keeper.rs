//! The keeper's signals, and its view of the front.

use std::io;
use std::os::fd::OwnedFd;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use rustix::event::{PollFd, PollFlags, Timespec, poll};
use rustix::process::{
    Pid, Signal, getpid, getppid, kill_current_process_group, kill_process, setpgid,
};
use tokio::sync::Notify;

use super::link::Link;
use super::process_table::{self, is_stopped};
use super::{ECHO, FORWARDED, adopt_orphans, exec};
use crate::args::SessionArgs;
use crate::host::lease_watch::CHECK_INTERVAL_MAX;
use crate::io::exit::Exit;
use crate::io::signals::Signals;
use crate::remote::connect::{Reclaim, SessionOptions};

/// The state of the keeper, which exists before the locks are requested.
#[derive(Debug)]
pub(crate) struct Keeper {
    pub(super) front: Pid,
    /// The front's process group, which is the caller's job. `None` if the group is outside this
    /// PID namespace, as it may be for a container's first process.
    pub(super) job: Option<Pid>,
    /// The latest signal that the terminal has sent to the command instead of the caller's job.
    pub(super) terminal_signal: Option<Signal>,
    pub(super) link: Link,
    signals: Signals,
    /// Notified if the runtime wakes up while the front is stopped.
    front_stop: Arc<Notify>,
    /// Whether to report each daemon when it is recognized.
    pub(crate) is_verbose: bool,
}

impl Keeper {
    /// Turns this process, which `front` has just forked, into the keeper.
    pub(super) fn new(
        front: Pid,
        job: Option<Pid>,
        link: Link,
        signals: Signals,
        front_stop: Arc<Notify>,
    ) -> io::Result<Self> {
        setpgid(None, None)?;
        process_table::rename_to_keeper();
        adopt_orphans();

        // The front's death must wake the keeper, even if the keeper is suspended.
        exec::request_parent_death_signal(Signal::CONT)?;
        Ok(Self {
            front,
            job,
            terminal_signal: None,
            link,
            signals,
            front_stop,
            is_verbose: false,
        })
    }

    /// Returns the settings for the keeper's session.
    pub(crate) fn session(&self, args: &SessionArgs) -> SessionOptions {
        let reclaim = match &self.link.proof {
            Some(proof) if !args.no_reclaim_on_exit => Reclaim::OnSignal(proof.clone()),
            Some(_) | None => Reclaim::AfterLease,
        };
        SessionOptions {
            lease: args.lease,
            reclaim,
            // The keeper suspends its renewals by blocking its runtime.
            has_thread: false,
            ..SessionOptions::named()
        }
    }

    /// Waits for copies of the files that the front locks. The command inherits them.
    pub(crate) fn receive_files(&self) -> io::Result<Vec<OwnedFd>> {
        let mut files = Vec::new();
        loop {
            match self.link.receive_files(&mut files) {
                Ok(true) => return Ok(files),
                Ok(false) => {}
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => {
                    self.follow_front();
                    let input = PollFd::new(&self.link.socket, PollFlags::IN);
                    block(&mut [input], CHECK_INTERVAL_MAX);
                }
                Err(error) => return Err(error),
            }
        }
    }

    /// Waits for a signal. Returns `None` after `pause`, or if the front has stopped.
    pub(super) async fn next_signal(&mut self, pause: Duration) -> Option<Signal> {
        tokio::select! {
            signal = self.signals.next() => Some(signal),
            () = self.front_stop.notified() => None,
            () = tokio::time::sleep(pause) => None,
        }
    }

    /// Waits for a signal while no command is running. This method is cancel safe.
    pub(crate) async fn interrupted(&mut self) -> Signal {
        loop {
            match self.next_signal(CHECK_INTERVAL_MAX).await {
                Some(signal) if FORWARDED.contains(&signal) => return signal,
                Some(_) | None => self.follow_front(),
            };
        }
    }

    /// Returns a signal that the front has already received, while no command is running.
    ///
    /// Such a signal must prevent the command, but the front may not have forwarded it yet. A
    /// stopped or dead front cannot answer, and the start of the command handles both cases.
    pub(crate) async fn received_signal(&mut self) -> Option<Signal> {
        self.request_echo();
        loop {
            match self.next_signal(CHECK_INTERVAL_MAX).await {
                Some(signal) if FORWARDED.contains(&signal) => return Some(signal),
                Some(ECHO) => return None,
                _ if self.is_front_stopped() || self.is_front_dead() => return None,
                Some(_) | None => {}
            }
        }
    }

    /// Runs `cleanup` after the command. Ignores signals, but ends if the front dies.
    pub(crate) async fn complete(&mut self, cleanup: impl Future<Output = ()>) {
        let mut cleanup = pin!(cleanup);
        loop {
            tokio::select! {
                () = &mut cleanup => return,
                _ = self.interrupted() => {}
            }
        }
    }

    /// Pauses or dies together with the front, while no command is running. Returns `true` after a
    /// pause.
    pub(super) fn follow_front(&self) -> bool {
        let mut has_paused = false;
        while self.is_front_stopped() {
            has_paused = true;
            block(&mut [], CHECK_INTERVAL_MAX);
        }

        if self.is_front_dead() {
            self.link.prove_exit();
            die();
        }
        has_paused
    }

    pub(super) fn is_front_dead(&self) -> bool {
        getppid() != Some(self.front)
    }

    pub(super) fn is_front_stopped(&self) -> bool {
        is_stopped(self.front) && !self.is_front_dead()
    }

    /// Sends the terminal's signal to the caller's job, if that signal has ended the command.
    ///
    /// Call this last, because a caller such as Python reacts by killing `rmctl`.
    pub(super) fn relay_terminal_signal(&self, exit: Exit) {
        if let (Some(job), Some(signal)) = (self.job, self.terminal_signal)
            && exit == Exit::signaled(signal.as_raw())
            // Join the job, because `kill` cannot name the group 1 of a container's first process.
            && setpgid(None, Some(job)).is_ok()
        {
            // SIGCHLD marks the relay for the witness of an enclosing `rmctl`.
            let _ = kill_current_process_group(Signal::CHILD);
            let _ = kill_current_process_group(signal);
        }
    }

    /// Asks the front to send [`ECHO`] back.
    pub(super) fn request_echo(&self) {
        if !self.is_front_dead() {
            let _ = kill_process(self.front, ECHO);
        }
    }
}

/// Blocks the runtime, so that the lease is not renewed, until `pause` has passed or one of the
/// `events` occurs. A signal ends the call too, as when the front resumes or dies.
pub(super) fn block(events: &mut [PollFd<'_>], pause: Duration) {
    let _ = poll(events, Timespec::try_from(pause).ok().as_ref());
}

/// Ends the keeper without releasing its locks, as the death of a single process would.
pub(super) fn die() -> ! {
    let _ = kill_process(getpid(), Signal::KILL);
    std::process::abort()
}
