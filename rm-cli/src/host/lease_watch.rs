//! Decides when to warn about, terminate or kill a command, based on how long its locks remain
//! valid.
//!
//! # Invariants
//!
//! The supervised command receives SIGTERM one eighth of a lease before its locks are lost, and
//! SIGKILL when they are lost. No other node can acquire the locks before then. The caller passes
//! in the remaining time, and reads the clock at least every 250 ms instead of relying on the
//! runtime's timers, which stop while the machine is suspended.
//!
//! A command started by `rmctl op run` can also have a time limit. The command gets SIGTERM at the
//! limit, never earlier, and SIGKILL after a grace period, during which the locks are still held.
//!
//! That grace period is one eighth of the limit or of the lease, whichever is shorter.
//!
//! A lock from an agent is valid for no longer than the agent's own lease. If the server's lease is
//! much shorter than the agent's, SIGTERM arrives when about a quarter of the server's lease
//! remains.

use std::time::Duration;

use rustix::process::Signal;

use crate::args::OnLost;

/// Maximum interval between two checks of the remaining lease time.
pub(crate) const CHECK_INTERVAL_MAX: Duration = Duration::from_millis(250);
/// Minimum interval between two lease checks, which is the timer resolution.
const CHECK_INTERVAL_MIN: Duration = Duration::from_millis(1);

/// The message for a command that was terminated while `rmctl` was suspended.
pub(crate) const SUSPENDED_NOTICE: &str =
    "rmctl was suspended and could not renew the lease: the command was sent SIGTERM";

/// The state of a running command's locks.
#[derive(Clone, Debug)]
pub(crate) struct LeaseWatch {
    on_lost: OnLost,
    lease: Duration,
    /// The longest remaining lease time that has been observed for the locks so far.
    longest_validity: Duration,
    stage: LeaseHealth,
    is_operation: bool,
    /// How long the command may run.
    limit: Option<Duration>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum LeaseHealth {
    Good,
    AboutToBeLost,
    Lost,
}

/// The signal and the message that are due when a command's lease or time limit runs out.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct WatchAction {
    /// The signal to send to the command and its descendants.
    pub(crate) signal: Option<Signal>,
    /// The message to show to the user.
    pub(crate) notice: &'static str,
}

/// The times after which the front signals the command, unless the lease is renewed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct SignalDelays {
    pub(crate) term: Option<Duration>,
    pub(crate) kill: Option<Duration>,
}

impl LeaseWatch {
    /// Creates a lease monitor for locks with the given lease duration.
    pub(crate) fn new(on_lost: OnLost, lease: Duration) -> Self {
        Self {
            on_lost,
            lease,
            longest_validity: Duration::ZERO,
            stage: LeaseHealth::Good,
            is_operation: false,
            limit: None,
        }
    }

    /// Creates a lease monitor for the command of `rmctl op run`, which may run for at most
    /// `limit`.
    pub(crate) fn for_operation(lease: Duration, limit: Option<Duration>) -> Self {
        Self {
            is_operation: true,
            limit,
            ..Self::new(OnLost::Kill, lease)
        }
    }

    /// Returns `true` if processes that outlive the command must be killed.
    pub(crate) fn must_kill(&self) -> bool {
        self.is_lost() && self.on_lost == OnLost::Kill
    }

    /// Returns `true` if the locks are lost or about to be lost. Once the command has been sent a
    /// signal, this stays `true`.
    pub(crate) fn is_lost(&self) -> bool {
        self.stage != LeaseHealth::Good
    }

    /// Returns `true` if the command has been told to stop.
    pub(crate) fn has_signaled(&self) -> bool {
        self.is_lost() && self.on_lost != OnLost::Notify
    }

    /// Returns `true` if the locks are permanently lost, which is the final state.
    pub(crate) fn is_over(&self) -> bool {
        self.stage == LeaseHealth::Lost
    }

    /// Returns the action to take, given that the locks remain valid for `left`. If `left` is
    /// `None`, the locks never expire.
    pub(crate) fn check(&mut self, left: Option<Duration>) -> Option<WatchAction> {
        self.longest_validity = self.longest_validity.max(left.unwrap_or_default());
        let stage = match left {
            Some(Duration::ZERO) => LeaseHealth::Lost,
            Some(left) if left <= self.margin() => LeaseHealth::AboutToBeLost,
            _ => LeaseHealth::Good,
        };
        if stage < self.stage {
            // The server is reachable again, but a signal that was already sent cannot be taken
            // back.
            let may_go_on = self.on_lost == OnLost::Notify && self.stage != LeaseHealth::Lost;
            if may_go_on {
                self.stage = stage;
            }
            return None;
        }
        if stage == self.stage {
            return None;
        }
        self.stage = stage;
        Some(self.action())
    }

    /// Returns the deadlines for the front of `rmctl lock`, given that the locks remain valid for `left`.
    ///
    /// The front's SIGTERM is slightly late, so that a running keeper acts first and the
    /// command gets only one.
    pub(crate) fn delays(&self, left: Option<Duration>) -> SignalDelays {
        let margin = self.margin() - (self.margin() / 2).min(CHECK_INTERVAL_MAX);
        let needs_term = self.on_lost != OnLost::Notify && !self.is_lost();
        let term = left.filter(|_| needs_term);
        SignalDelays {
            term: term.map(|left| left.saturating_sub(margin)),
            kill: left.filter(|_| self.on_lost == OnLost::Kill),
        }
    }

    /// Records that the front has terminated the command. Returns the message to show, if any.
    pub(crate) fn on_intervention(&mut self) -> Option<WatchAction> {
        (self.stage == LeaseHealth::Good).then(|| {
            self.stage = LeaseHealth::AboutToBeLost;
            WatchAction {
                signal: None,
                notice: SUSPENDED_NOTICE,
            }
        })
    }

    /// Returns how long before the locks expire the command should be warned.
    ///
    /// A relay cannot extend a client's lease beyond the end of its own, so locks may be valid for
    /// far less time than the announced lease duration. The warning margin must be shorter than the
    /// time normally left on the lease, or the warning would fire even while renewals succeed.
    fn margin(&self) -> Duration {
        (self.lease / 8).min(self.longest_validity / 4)
    }

    fn action(&self) -> WatchAction {
        let is_lost = self.stage == LeaseHealth::Lost;
        let signal = match self.on_lost {
            OnLost::Kill if is_lost => Some(Signal::KILL),
            OnLost::Kill | OnLost::Term => Some(Signal::TERM),
            OnLost::Notify => None,
        };
        let notice = match (self.on_lost, is_lost) {
            _ if self.is_operation && is_lost => "the operation has ended: killing the command",
            _ if self.is_operation => {
                "the operation is about to lose a lock: terminating the command"
            }
            (OnLost::Kill, true) => "the lock is lost: killing the command",
            (OnLost::Term, true) => "the lock is lost: the command was sent SIGTERM",
            (OnLost::Notify, true) => "the lock is lost: the command keeps running without it",
            (OnLost::Kill | OnLost::Term, false) => {
                "the server is not responding and the lock is about to be lost: terminating \
                 the command"
            }
            (OnLost::Notify, false) => {
                "the server is not responding and the lock is about to be lost"
            }
        };
        WatchAction { signal, notice }
    }

    /// Returns how long to wait before the next check.
    pub(crate) fn pause(&self, left: Option<Duration>) -> Duration {
        let left = left.unwrap_or(CHECK_INTERVAL_MAX);
        let to_next = match self.stage {
            LeaseHealth::Good => left.saturating_sub(self.margin()),
            LeaseHealth::AboutToBeLost => left,
            LeaseHealth::Lost => CHECK_INTERVAL_MAX,
        };
        to_next.clamp(CHECK_INTERVAL_MIN, CHECK_INTERVAL_MAX)
    }

    /// Returns how long after its start the command gets SIGTERM and SIGKILL, if it has a time
    /// limit.
    fn limits(&self) -> Option<(Duration, Duration)> {
        let limit = self.limit?;
        Some((limit, limit.saturating_add(limit.min(self.lease) / 8)))
    }

    /// Decides what to do now that the command has run for `elapsed`.
    pub(crate) fn check_limit(&mut self, elapsed: Duration) -> Option<WatchAction> {
        let (term, kill) = self.limits()?;
        let (signal, notice) = if elapsed >= term && self.stage == LeaseHealth::Good {
            self.stage = LeaseHealth::AboutToBeLost;
            let notice = "the time limit is reached: terminating the command";
            (Signal::TERM, notice)
        } else if elapsed >= kill && self.stage == LeaseHealth::AboutToBeLost {
            self.stage = LeaseHealth::Lost;
            let notice = "the time limit is exceeded: killing the command";
            (Signal::KILL, notice)
        } else {
            return None;
        };
        let signal = Some(signal);
        Some(WatchAction { signal, notice })
    }

    /// Returns how long to wait before the next call to [`check_limit`](Self::check_limit).
    pub(crate) fn limit_pause(&self, elapsed: Duration) -> Duration {
        let due = match (self.limits(), self.stage) {
            (Some((term, _)), LeaseHealth::Good) => term,
            (Some((_, kill)), LeaseHealth::AboutToBeLost) => kill,
            (None, _) | (_, LeaseHealth::Lost) => return CHECK_INTERVAL_MAX,
        };
        due.saturating_sub(elapsed)
            .clamp(CHECK_INTERVAL_MIN, CHECK_INTERVAL_MAX)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const LEASE: Duration = Duration::from_secs(8);

    fn secs(secs: f64) -> Option<Duration> {
        Some(Duration::from_secs_f64(secs))
    }

    /// Returns a watch whose locks have just been renewed for a full lease.
    fn renewed(on_lost: OnLost) -> LeaseWatch {
        let mut watch = LeaseWatch::new(on_lost, LEASE);
        assert_eq!(watch.check(Some(LEASE)), None);
        watch
    }

    fn signal(watch: &mut LeaseWatch, left: Option<Duration>) -> Option<Signal> {
        watch.check(left).and_then(|action| action.signal)
    }

    #[test]
    fn command_gets_one_term_before_expiry_and_one_kill_at_expiry() {
        let mut watch = renewed(OnLost::Kill);
        assert_eq!(signal(&mut watch, secs(1.1)), None);
        assert!(!watch.is_lost());
        assert_eq!(signal(&mut watch, secs(1.0)), Some(Signal::TERM));
        assert_eq!(signal(&mut watch, secs(0.5)), None);
        assert_eq!(signal(&mut watch, secs(0.0)), Some(Signal::KILL));
        assert_eq!(signal(&mut watch, secs(0.0)), None);
        assert!(watch.is_lost());
    }

    #[test]
    fn command_is_killed_immediately_if_lock_is_already_lost() {
        let mut watch = renewed(OnLost::Kill);
        assert_eq!(signal(&mut watch, secs(0.0)), Some(Signal::KILL));
    }

    #[test]
    fn term_policy_never_sends_kill() {
        let mut watch = renewed(OnLost::Term);
        assert_eq!(signal(&mut watch, secs(0.5)), Some(Signal::TERM));
        assert_eq!(signal(&mut watch, secs(0.0)), Some(Signal::TERM));
    }

    #[test]
    fn notify_policy_only_warns_and_recovers_if_server_returns_in_time() {
        let mut watch = renewed(OnLost::Notify);
        assert_eq!(
            watch.check(secs(0.5)).map(|action| action.signal),
            Some(None)
        );
        assert!(watch.is_lost());
        assert_eq!(watch.check(secs(8.0)), None);
        assert!(!watch.is_lost());
        assert!(watch.check(secs(0.0)).is_some());
        assert!(watch.is_lost());
    }

    #[test]
    fn lock_counts_as_lost_after_term_even_if_server_returns() {
        let mut watch = renewed(OnLost::Kill);
        assert_eq!(signal(&mut watch, secs(0.5)), Some(Signal::TERM));
        assert_eq!(watch.check(secs(8.0)), None);
        assert!(watch.is_lost());
    }

    #[test]
    fn a_limited_command_gets_term_at_its_limit_and_kill_after_the_grace_period() {
        let mut watch = LeaseWatch::for_operation(LEASE, secs(16.0));
        let mut at = |millis| {
            let action = watch.check_limit(Duration::from_millis(millis));
            action.and_then(|action| action.signal)
        };
        assert_eq!(at(15_999), None);
        assert_eq!(at(16_000), Some(Signal::TERM));
        assert_eq!(at(16_999), None);
        assert_eq!(at(17_000), Some(Signal::KILL));
        assert_eq!(at(17_001), None);
    }

    #[test]
    fn locks_without_a_lease_never_expire() {
        let mut watch = renewed(OnLost::Kill);
        assert_eq!(watch.check(None), None);
        assert!(!watch.is_lost());
    }

    #[test]
    fn next_check_is_at_next_deadline_or_within_250_ms() {
        let mut watch = renewed(OnLost::Kill);
        assert_eq!(watch.pause(secs(8.0)), CHECK_INTERVAL_MAX);
        assert_eq!(watch.pause(secs(1.1)), Duration::from_millis(100));
        watch.check(secs(0.9));
        assert_eq!(watch.pause(secs(0.05)), Duration::from_millis(50));
        assert_eq!(watch.pause(secs(0.0)), CHECK_INTERVAL_MIN);
    }
}
