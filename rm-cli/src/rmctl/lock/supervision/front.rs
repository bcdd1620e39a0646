//! The front: the process that the caller started.
//!
//! The keeper keeps reporting the times at which the work is due to be signaled. If the keeper is
//! suspended, those times pass, and the front sends the signals. If the keeper dies, the front
//! adopts its children and kills the work.

use std::collections::{BTreeSet, VecDeque};
use std::io;
use std::os::fd::BorrowedFd;
use std::os::unix::process::ExitStatusExt as _;
use std::process::ExitStatus;
use std::time::{Duration, Instant};

use rm_node::clock::BootClock;
use rustix::process::{Pid, Signal, WaitOptions, getpid, kill_process, wait, waitpid};
use tokio::io::Interest;
use tokio::net::UnixDatagram;

use super::link::Link;
use super::outcome::exit_of;
use super::work::{EXIT_GRACE, Work, sweep_pause};
use super::{FORWARDED, SIGNAL_DELAY_MAX, is_stop_request, service_manager};
use crate::host::lease_watch::CHECK_INTERVAL_MAX;
use crate::io::exit::{Exit, Failure};
use crate::io::output::Output;
use crate::io::signals::Signals;

/// The state of the front.
pub(crate) struct Front {
    keeper: Pid,
    keeper_state: KeeperState,
    link: Link,
    signals: Signals,
    /// The children that the caller had started before it executed `rmctl`.
    inherited_children: BTreeSet<i32>,
    has_sent_term: bool,
    /// The [service manager's](service_manager) signals, in the order of the times at which they
    /// are due to be forwarded. A signal is listed once.
    delayed: VecDeque<(Signal, Instant)>,
}

#[derive(Clone, Copy)]
enum KeeperState {
    /// The front has not started to watch the keeper, which may be waiting for files.
    Unwatched,
    Running,
    Exited(ExitStatus),
}

impl Front {
    pub(super) fn new(keeper: Pid, link: Link, children: Vec<i32>, signals: Signals) -> Self {
        Self {
            keeper,
            keeper_state: KeeperState::Unwatched,
            link,
            signals,
            inherited_children: children.into_iter().collect(),
            has_sent_term: false,
            delayed: VecDeque::new(),
        }
    }

    /// Waits for a signal that ends the front's own wait for file locks.
    pub(crate) async fn interrupted(&mut self) -> Signal {
        loop {
            let signal = self.signals.next().await;
            if FORWARDED.contains(&signal) {
                return signal;
            }
        }
    }

    /// Sends copies of the locked `files` to the keeper, so that they stay locked if either process
    /// dies.
    pub(crate) fn send_files(&self, files: &[BorrowedFd<'_>]) -> io::Result<()> {
        self.link.send_files(files)
    }

    /// Runs until the keeper has exited, and ends in the same way.
    pub(crate) async fn run(mut self, output: Output) -> Result<Exit, Failure> {
        self.keeper_state = KeeperState::Running;
        let status = self.watch_keeper().await;
        let status =
            status.map_err(|error| Failure::system("cannot wait for the command", &error))?;

        // A keeper that exits in order has withdrawn its report, and has released the locks.
        let is_over = match self.link.report.take() {
            Some(report) => self.kill_work(report.work, output).await,
            None => status.signal().is_some(),
        };
        if is_over {
            self.link.prove_exit();
        }

        // The caller must see `kill -9 $PPID` as the death of `rmctl`. PID 1 ignores this signal.
        if status.signal() == Some(Signal::KILL.as_raw()) {
            let _ = kill_process(getpid(), Signal::KILL);
        }
        Ok(exit_of(status))
    }

    /// Forwards signals and enforces the deadlines until the keeper exits.
    async fn watch_keeper(&mut self) -> io::Result<ExitStatus> {
        let reports = UnixDatagram::from_std(self.link.socket.try_clone()?)?;
        loop {
            // Read the clock before the reports, so that a pause cannot make a deadline look due.
            let now = Duration::from_nanos(BootClock::new().now().as_nanos());
            self.reap();
            self.link.receive_reports();

            if let KeeperState::Exited(status) = self.keeper_state {
                return Ok(status);
            }

            let pause = self.enforce_deadlines(now).min(CHECK_INTERVAL_MAX);
            let delay = self.forward_delayed();
            tokio::select! {
                signal = self.signals.next() => self.on_signal(signal),
                () = tokio::time::sleep(delay.unwrap_or_default()), if delay.is_some() => {}
                arrived = wait_for_input(&reports) => arrived?,
                () = tokio::time::sleep(pause), if self.link.report.is_some() => {}
            }
        }
    }

    fn on_signal(&mut self, signal: Signal) {
        if service_manager::has_sent(signal, getpid().as_raw_pid()) {
            self.delayed.retain(|(earlier, _)| *earlier != signal);
            self.delayed
                .push_back((signal, Instant::now() + SIGNAL_DELAY_MAX));
        } else if signal != Signal::CHILD {
            self.forward(signal);
        }
    }

    /// Forwards the delayed signals that are due. Returns the time until the next one.
    fn forward_delayed(&mut self) -> Option<Duration> {
        loop {
            let &(signal, due) = self.delayed.front()?;
            if let Some(delay) = due.checked_duration_since(Instant::now()) {
                return Some(delay);
            }
            self.delayed.pop_front();
            self.forward(signal);
        }
    }

    fn forward(&self, signal: Signal) {
        // The keeper has not been reaped, so its ID is still valid.
        let _ = kill_process(self.keeper, signal);
    }

    /// Reaps the children that have exited. As PID 1, the front also has unrelated orphans.
    fn reap(&mut self) {
        while let Ok(Some((id, status))) = wait(WaitOptions::NOHANG) {
            self.inherited_children.remove(&id.as_raw_pid());
            if id == self.keeper && matches!(self.keeper_state, KeeperState::Running) {
                self.keeper_state = KeeperState::Exited(ExitStatus::from_raw(status.as_raw()));
            }
        }
    }

    /// Sends the signal that is due at `now`. Returns the time until the next signal.
    fn enforce_deadlines(&mut self, now: Duration) -> Duration {
        let Some(report) = &self.link.report else {
            return Duration::MAX;
        };
        let term_at = report.term_at_ms.map(Duration::from_millis);
        let kill_at = report
            .kill_at_ms
            .map_or(Duration::MAX, Duration::from_millis);

        // SIGKILL is repeated, because a process may have forked during the walk.
        if now >= kill_at {
            self.link.send_intervention();
            report.work.signal(Signal::KILL);
            return sweep_pause(now - kill_at);
        }

        match term_at {
            Some(term_at) if now < term_at => return term_at - now,
            Some(_) if !self.has_sent_term => {
                self.has_sent_term = true;
                self.link.send_intervention();
                report.work.signal(Signal::TERM);
            }
            Some(_) | None => {}
        }
        kill_at - now
    }

    /// Kills the work of a dead keeper. Returns `false` if a signal ends the wait for work that
    /// cannot be killed.
    async fn kill_work(&mut self, mut work: Work, output: Output) -> bool {
        let started = Instant::now();
        let mut is_reported = false;
        loop {
            self.reap();
            work.adopt(self.inherited_children.clone());
            if !work.remains() {
                return true;
            }
            work.signal(Signal::KILL);

            if !is_reported && started.elapsed() >= EXIT_GRACE {
                is_reported = true;
                output.notice(&work.describe_failed_kill());
            }

            let pause = sweep_pause(started.elapsed());
            let signal = tokio::time::timeout(pause, self.signals.next()).await;
            if is_reported && signal.is_ok_and(is_stop_request) {
                return false;
            }
        }
    }
}

impl Drop for Front {
    /// Removes a keeper that has not received its files.
    fn drop(&mut self) {
        if matches!(self.keeper_state, KeeperState::Unwatched) {
            self.forward(Signal::KILL);
            let _ = waitpid(Some(self.keeper), WaitOptions::empty());
        }
    }
}

/// Waits until new input arrives. The caller reads it without the runtime, whose record of
/// readiness may be out of date after a suspension.
async fn wait_for_input(socket: &UnixDatagram) -> io::Result<()> {
    socket.readable().await?;
    let would_block = || Err::<(), _>(io::ErrorKind::WouldBlock.into());
    let _ = socket.try_io(Interest::READABLE, would_block);
    Ok(())
}
