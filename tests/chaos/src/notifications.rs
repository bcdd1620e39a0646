//! Checks what is reported to users: notifications, the output of `rmctl`, and exit codes.
//!
//! * A holder that relies on `lost()`, `wanted()` or the output of `rmctl hold` learns of its loss
//!   before a conflicting request is granted.
//! * The command of `rmctl lock` is not running when a conflicting request is granted.
//! * Once all links are healthy, a holder that awaits `wanted()` is told that another client waits.
//! * The exit code of `rmctl` agrees with what happened to the lock and to the command.
//!
//! A paused or starved process cannot react, so delays are measured in
//! [heartbeats](crate::heartbeat). A grant can be recorded late for the same reason, so the order
//! of two holders is decided by their fencing tokens and not by the recorded times.

use std::collections::BTreeMap;
use std::time::Duration;

use crate::heartbeat::{self, Heartbeats};
use crate::history::{End, Hold, Outcome, Phases, Turn};
use crate::record::{Interface, Mode, Nanos};

/// The exit code of a command that ran to completion. `rmctl` itself never uses this code.
pub(crate) const COMMAND_EXIT: u8 = 7;
/// The exit code of `rmctl` after it has lost the lock.
const EXIT_LOST: i32 = 113;
/// The exit codes of `rmctl` if the lock stays busy, and if no server is available.
const EXITS_NOT_GRANTED: [i32; 2] = [1, 75];

/// Maximum number of heartbeats for which a holder may keep using a lock after it was granted to
/// the next holder.
///
/// The thread or process that detects the loss is not the one that writes the heartbeats, and a
/// loaded machine can delay one more than the other.
const LATE_BEATS_MAX: usize = 10;
/// The number of lease periods from the end of the faults until all sessions count as healthy.
const SETTLING_LEASES: u32 = 3;

/// The result of checking a rule.
#[derive(Debug, Default)]
pub(crate) struct Findings {
    /// The number of lock requests to which the rule applied.
    pub(crate) checked: usize,
    pub(crate) violations: Vec<String>,
}

/// Checks that, before a lock was granted again, its previous holder had been notified of the loss
/// or the holder's command had ended.
pub(crate) fn judge_losses(turns: &[Turn], heartbeats: &Heartbeats) -> Findings {
    let mut findings = Findings::default();
    for_each_hold(turns, |turn, hold, same_lock| {
        if turn.interface == Interface::Polling {
            return;
        }
        let successors = same_lock.iter().filter_map(|&other| {
            let next = other.hold()?;
            (conflict(turn, other) && next.token > hold.token).then_some((next.granted, other))
        });
        let Some((granted, successor)) = successors.min_by_key(|(granted, _)| *granted) else {
            return;
        };
        findings.checked += usize::from(!matches!(hold.end, End::Released(_)));
        let (beats, state) = if turn.interface == Interface::RmctlLock {
            let beats = command_beats(turn, hold, granted, heartbeats);
            (beats, "its command was still running")
        } else {
            // A shell can be killed after it has asked for the release and before `rmctl hold`
            // confirms the release.
            let told = hold.ended().or(hold.finished).unwrap_or(Nanos::MAX);
            let beats = heartbeats.between(&turn.process, granted, told);
            (beats, "it had not been notified of its loss")
        };
        if beats > LATE_BEATS_MAX {
            findings.violations.push(format!(
                "{}, using {}: {state} {:.2?} after the grant to {}",
                turn.describe(),
                turn.interface.describe(),
                running_time(beats),
                successor.describe()
            ));
        }
    });
    findings
}

/// Counts the heartbeats during which the command under `rmctl lock` was running after `from`.
///
/// A paused `rmctl` cannot stop its command. The count therefore uses the heartbeats of the shell,
/// which is paused together with `rmctl`. If `rmctl` is killed, its command must die too, so the
/// command's own heartbeats are counted after the shell's last one.
fn command_beats(turn: &Turn, hold: &Hold, from: Nanos, heartbeats: &Heartbeats) -> usize {
    let until = hold.running.last().copied().unwrap_or_default();
    let orphaned = heartbeats.last(&turn.process).max(from);
    let own = hold.running.iter().filter(|&&at| at > orphaned).count();
    heartbeats.between(&turn.process, from, until) + own
}

/// Checks that `wanted()` completed before another client had waited for one lease period while the
/// network was healthy.
pub(crate) fn judge_wanted(
    turns: &[Turn],
    heartbeats: &Heartbeats,
    phases: Phases,
    lease: Duration,
) -> Findings {
    let settling = u64::try_from((lease * SETTLING_LEASES).as_nanos()).unwrap_or(u64::MAX);
    let healthy = phases.healed.saturating_add(settling);
    let mut findings = Findings::default();
    for_each_hold(turns, |turn, hold, same_lock| {
        if turn.interface != Interface::Wanted {
            return;
        }
        // Computes how long both processes were running while `waiter` waited for this hold, up to
        // `until`.
        let waited = |waiter: &Turn, until: Nanos| {
            let from = healthy.max(hold.granted).max(waiter.asked);
            let until = until
                .min(hold.ended().unwrap_or(Nanos::MAX))
                .min(waiter.asked + waiter.waited(phases.ended));
            let beats = |turn: &Turn| heartbeats.between(&turn.process, from, until);
            running_time(beats(turn).min(beats(waiter)))
        };
        let waiters = || same_lock.iter().filter(|other| conflict(turn, other));
        if waiters().any(|waiter| waited(waiter, phases.ended) > lease) {
            findings.checked += 1;
        }
        let told = hold.wanted.unwrap_or(phases.ended);
        if let Some(waiter) = waiters().find(|waiter| waited(waiter, told) > lease) {
            findings.violations.push(format!(
                "{}: wanted() did not complete while {} waited for {:.2?} on healthy links",
                turn.describe(),
                waiter.describe(),
                waited(waiter, told)
            ));
        }
    });
    findings
}

/// Checks the exit codes of `rmctl` against its output and the progress of its command.
///
/// A successful exit code also marks the hold as valid to its end. If `rmctl` conceals the loss of
/// a lock, the mutual exclusion check therefore detects it.
pub(crate) fn judge_exits(turns: &[Turn]) -> Findings {
    let mut findings = Findings::default();
    for turn in turns {
        let Some(code) = turn.exit else {
            continue;
        };
        findings.checked += 1;
        let runs_command = turn.interface == Interface::RmctlLock;
        let (is_right, event) = match &turn.outcome {
            Outcome::Open | Outcome::Failed { .. } => (
                // The lock can be lost before the command has recorded its start.
                EXITS_NOT_GRANTED.contains(&code) || (runs_command && code == EXIT_LOST),
                "was not granted the lock",
            ),
            Outcome::Granted(hold) if runs_command => match hold.finished {
                Some(_) => (
                    [COMMAND_EXIT.into(), EXIT_LOST].contains(&code),
                    "ran its command to the end",
                ),
                None => (code == EXIT_LOST, "did not run its command to the end"),
            },
            Outcome::Granted(hold) => match hold.end {
                End::Released(_) => (code == 0, "reported a release"),
                End::Lost { .. } => (code == EXIT_LOST, "reported a loss"),
                End::Open => (false, "reported neither a release nor a loss"),
            },
        };
        if !is_right {
            findings.violations.push(format!(
                "{}: {} {event} and exited with {code}",
                turn.describe(),
                turn.interface.describe()
            ));
        }
    }
    findings
}

/// Records whether the lock of an `rmctl lock` process was released or lost, based on its exit
/// code.
pub(crate) fn end_by_exit_code(hold: &mut Hold, at: Nanos, code: i32) {
    if code == EXIT_LOST {
        let cause = "ExitCode".to_owned();
        hold.end = End::Lost { at, cause };
    } else if let Some(finished) = hold.finished
        && code == i32::from(COMMAND_EXIT)
    {
        hold.end = End::Released(finished);
    }
}

/// Calls `visit` for each granted request, passing the request, its hold, and all requests for the
/// same lock.
fn for_each_hold<'a>(turns: &'a [Turn], mut visit: impl FnMut(&'a Turn, &'a Hold, &[&'a Turn])) {
    let mut by_lock: BTreeMap<&str, Vec<&Turn>> = BTreeMap::new();
    for turn in turns {
        by_lock.entry(&turn.lock).or_default().push(turn);
    }
    for turn in turns {
        if let Some(hold) = turn.hold() {
            visit(turn, hold, &by_lock[&*turn.lock]);
        }
    }
}

/// Returns `true` if two requests for the same lock are distinct and their modes conflict.
fn conflict(one: &Turn, other: &Turn) -> bool {
    !std::ptr::eq(one, other) && (one.mode == Mode::Write || other.mode == Mode::Write)
}

fn running_time(beats: usize) -> Duration {
    heartbeat::INTERVAL * u32::try_from(beats).unwrap_or(u32::MAX)
}

#[cfg(test)]
mod tests;
