//! Determines why the command has exited, and waits for the rest of its work.
//!
//! **Invariant.** Valid locks are kept until no work is left, unless the command has ended by
//! itself under [`Release::AfterCommand`].

use std::os::unix::process::ExitStatusExt as _;
use std::process::ExitStatus;
use std::time::{Duration, Instant};

use rustix::process::Signal;

use super::{ChildGuard, EndCause, Release, StopStage};
use crate::io::exit::Exit;
use crate::rmctl::lock::supervision::outcome::{CommandEnd, exit_of};
use crate::rmctl::lock::supervision::witness::Witness;
use crate::rmctl::lock::supervision::work::EXIT_GRACE;
use crate::rmctl::lock::supervision::{ECHO, FORWARDED, SIGNAL_DELAY_MAX, is_stop_request, keeper};

/// The explanation that the user has been given for the wait.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Notice {
    /// The command has left jobs that no signal has asked to end.
    BackgroundJobs,
    /// The work has survived a signal.
    Survivors,
}

impl ChildGuard<'_> {
    /// Ends the supervision of a command that has exited with `status`. Does not return if the
    /// front has died.
    pub(in super::super) async fn finish(
        mut self,
        status: ExitStatus,
        release: Release,
    ) -> CommandEnd {
        self.terminal.take_back();
        let cause = self.find_cause(status).await;
        self.cause = Some(cause);

        match cause {
            EndCause::Interrupted(signal) => self.signal_other_groups(signal),
            EndCause::Finished if status.success() => self.daemon_search.on_success(),
            EndCause::Finished | EndCause::Lost => {}
        }
        if (cause, release) != (EndCause::Finished, Release::AfterCommand) {
            self.wait_for_work().await;
        }

        let end = self.outcome(cause, status);
        self.close();
        end
    }

    /// Returns the reason for the command's exit with `status`.
    async fn find_cause(&mut self, status: ExitStatus) -> EndCause {
        let witnesses = std::mem::take(&mut self.witnesses);
        for observation in witnesses.into_iter().filter_map(Witness::finish) {
            self.on_observation(&observation);
        }

        let fatal = status.signal().and_then(Signal::from_named_raw);
        if self.stage == StopStage::Running && self.work.remains() {
            self.collect_late_signals(fatal).await;
        }
        if self.watch.has_signaled() || self.has_killed() {
            return EndCause::Lost;
        }

        // A command that traps the signal and then exits has not ended by itself either. However,
        // an interactive program continues after Ctrl-C, and its success shows that.
        let fatal = fatal.filter(|signal| self.group_signals.contains(signal));
        let trapped = self.observed_signal.filter(|_| !status.success());
        let interruption = fatal.or(self.request_to_end).or(trapped);
        interruption.map_or(EndCause::Finished, EndCause::Interrupted)
    }

    /// Waits until the front has forwarded the signals that may have caused the command's exit.
    ///
    /// A service manager signals all processes together, so that exit can be noticed first.
    async fn collect_late_signals(&mut self, fatal: Option<Signal>) {
        let is_unexplained = fatal.is_some_and(|signal| !self.group_signals.contains(&signal));
        let delay = if is_unexplained {
            SIGNAL_DELAY_MAX
        } else {
            Duration::ZERO
        };

        let echo_at = Instant::now() + delay;
        while self.stage == StopStage::Running {
            let is_echo_due = Instant::now() >= echo_at;
            if is_echo_due {
                self.keeper.request_echo();
            }

            match self.next_signal().await {
                Some(ECHO) if is_echo_due => return,
                Some(signal) if FORWARDED.contains(&signal) => self.forward(signal),
                Some(_) | None => {}
            }
            self.search_for_daemons();
        }
    }

    /// Waits until no work is left, or for at most [`EXIT_GRACE`] after the loss of all locks.
    async fn wait_for_work(&mut self) {
        let mut unexplained_since = Instant::now();
        let mut last_protected = unexplained_since;
        let mut notice = None;
        loop {
            if self.watch.must_kill() && !self.has_killed() {
                self.kill();
            }
            if !self.work.remains() {
                return;
            }

            // Waiting is pointless without the locks.
            if self.taken.has_valid_lock() {
                last_protected = Instant::now();
            } else if self.watch.is_over() && self.is_unsignaled() {
                return;
            } else if last_protected.elapsed() >= EXIT_GRACE {
                return self.report_survivors();
            }

            let is_notice_due = last_protected >= unexplained_since + EXIT_GRACE;
            if is_notice_due && notice.is_none() && !self.has_killed() {
                notice = Some(self.explain_wait());
            }

            match (self.next_signal().await, notice) {
                // Background jobs ignore Ctrl-C, but SIGTERM must give them time to clean up.
                (Some(Signal::TERM), Some(Notice::BackgroundJobs)) => {
                    self.forward_to_all(Signal::TERM);
                    (notice, unexplained_since) = (None, Instant::now());
                }
                (Some(signal), Some(_)) if is_stop_request(signal) => {
                    self.request_to_end = Some(signal);
                    self.kill();
                }
                (Some(signal), _) if FORWARDED.contains(&signal) => self.forward_to_all(signal),
                _ => {}
            }
            self.search_for_daemons();
        }
    }

    /// Returns `true` if the command has ended by itself, and its work has not been asked to end.
    fn is_unsignaled(&self) -> bool {
        self.cause == Some(EndCause::Finished) && self.stage == StopStage::Running
    }

    fn forward_to_all(&mut self, signal: Signal) {
        self.forward(signal);
        self.signal_other_groups(signal);
    }

    fn signal_other_groups(&self, signal: Signal) {
        if !self.delivered_signals.contains(&signal) {
            self.work.signal_other_groups(signal);
        }
    }

    /// Tells the user why the locks are still held.
    fn explain_wait(&mut self) -> Notice {
        let (notice, remedy) = if self.is_unsignaled() {
            let remedy = "to let a job outlive the lock, pass -o to rmctl, or start the job with \
                          'setsid -f'";
            (Notice::BackgroundJobs, remedy)
        } else {
            let remedy = "press Ctrl-C or send SIGTERM to kill them";
            (Notice::Survivors, remedy)
        };

        self.notify(format!(
            "the command has ended, but its descendants are still running ({}): keeping the lock \
             until they exit; {remedy}",
            self.work.describe()
        ));
        notice
    }

    /// Returns the result of a command that has exited with `status` for `cause`, taking into
    /// account what has happened to its work since.
    fn outcome(&self, cause: EndCause, status: ExitStatus) -> CommandEnd {
        let (exit, cause) = match (cause, self.request_to_end) {
            _ if self.watch.is_lost() => (Exit::LOST, EndCause::Lost),
            // The command's status says nothing about the jobs that the signal has interrupted.
            (EndCause::Finished, Some(signal)) => return CommandEnd::interrupted(signal),
            (_, Some(signal)) if is_stop_request(signal) => {
                (exit_of(status), EndCause::Interrupted(signal))
            }
            _ => (exit_of(status), cause),
        };
        CommandEnd { exit, cause }
    }

    /// Withdraws the report from the front. Does not return if the front has died.
    fn close(mut self) {
        let _ = self.keeper.link.send_report(None);
        let is_abandoned = self.has_killed() && self.keeper.is_front_dead();
        if is_abandoned && !self.work.remains() {
            self.keeper.link.prove_exit();
        }

        for notice in self.notices {
            // Ignore a panic in a notice thread.
            drop(notice.join());
        }
        if is_abandoned {
            keeper::die();
        }
    }
}
