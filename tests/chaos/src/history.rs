//! Merges the clients' records into one history and checks its invariants.
//!
//! * Conflicting holds never overlap while *both holders consider them valid*, and the later hold
//!   has the larger token. This module converts the records for the history checker in `rm-core`,
//!   which verifies that.
//! * A writer's token is odd and unique. A reader's token is even.
//! * Once the register has rejected a holder's token as stale, that holder is no longer valid.
//! * After all faults have ended, every client reads and writes again, and no request waits longer
//!   than [`WAIT_LEASES`] leases. Time during which an older request held the lock is normal
//!   queuing and does not count. Neither does the first hold after a failover, which may overtake.
//!
//! **Validity of a hold.** A hold is valid until its release if the guard was still valid then. If
//! the lease expired, the hold is valid until the last deadline that the guard reported, because
//! the holder could rely on that deadline even while paused. If the lock was lost for another
//! reason, or the process was killed, the hold is valid until the last successful validity check. A
//! hold that was never observed to be valid is ignored.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use rm_core::testing::history::{Record, What, check};
use rm_rwlock::credit::SHARES;
use rm_rwlock::{RwCredit, RwLockType};

use crate::notifications::end_by_exit_code;
use crate::record::{Event, Interface, Line, Mode, Nanos};

/// Maximum wait after all faults have ended, in lease periods. The limit allows one period for a
/// partitioned holder, one for the grace period after a server failure, and the rest for a busy
/// machine.
pub(crate) const WAIT_LEASES: u32 = 6;
/// The position of the epoch in a fencing token.
const EPOCH_SHIFT: u32 = 32;
/// The loss reason that a guard reports when its lease expires.
const LEASE_EXPIRED: &str = "LeaseExpired";
/// The credit that a writer holds, which is all the credit of the lock.
const WRITE: RwCredit = RwLockType::with_shares(SHARES).write();

/// The start times of a run's phases.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Phases {
    /// The time at which fault injection begins.
    pub(crate) broken: Nanos,
    /// The time at which all faults have ended.
    pub(crate) healed: Nanos,
    pub(crate) ended: Nanos,
}

/// One turn of a client: a request and, if it was granted, the hold.
#[derive(Clone, Debug)]
pub(crate) struct Turn {
    /// The client's name and incarnation number.
    pub(crate) process: Arc<str>,
    pub(crate) op: u64,
    pub(crate) lock: Arc<str>,
    pub(crate) mode: Mode,
    pub(crate) asked: Nanos,
    pub(crate) interface: Interface,
    pub(crate) outcome: Outcome,
    /// The exit code of `rmctl`, if the lock was requested through `rmctl` and it ran to
    /// completion.
    pub(crate) exit: Option<i32>,
}

/// The outcome of a request.
#[derive(Clone, Debug)]
pub(crate) enum Outcome {
    /// The process was killed while waiting.
    Open,
    Failed {
        at: Nanos,
        cause: String,
    },
    Granted(Hold),
}

/// The history of a granted lock, from the grant to its release or loss.
#[derive(Clone, Debug)]
pub(crate) struct Hold {
    pub(crate) granted: Nanos,
    pub(crate) token: u64,
    /// The last time that the hold was observed to be valid, and its remaining validity at that
    /// time.
    seen_valid: Option<(Nanos, Nanos)>,
    pub(crate) end: End,
    /// The responses of the register (the file that the lock guards), each with its time.
    pub(crate) register: Vec<(Nanos, Event)>,
    /// The time at which `wanted()` first reported a waiting request.
    pub(crate) wanted: Option<Nanos>,
    /// The times at which the command under `rmctl lock` reported that it was running.
    pub(crate) running: Vec<Nanos>,
    /// The time at which the command under `rmctl lock` first ignored SIGTERM.
    pub(crate) signaled: Option<Nanos>,
    /// The time at which the command under `rmctl lock` finished, or at which the shell closed the
    /// input of `rmctl hold`.
    pub(crate) finished: Option<Nanos>,
}

/// The end of a hold.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum End {
    /// The hold has no recorded end, because the holder's process was killed.
    Open,
    Released(Nanos),
    Lost {
        at: Nanos,
        cause: String,
    },
}

impl Turn {
    /// Returns how long the request waited, whether or not it was granted.
    pub(crate) fn waited(&self, ended: Nanos) -> Nanos {
        let until = match &self.outcome {
            Outcome::Open => ended,
            Outcome::Failed { at, .. } => *at,
            Outcome::Granted(hold) => hold.granted,
        };
        until.saturating_sub(self.asked)
    }

    /// Returns the hold if the request was granted.
    pub(crate) const fn hold(&self) -> Option<&Hold> {
        match &self.outcome {
            Outcome::Granted(hold) => Some(hold),
            Outcome::Open | Outcome::Failed { .. } => None,
        }
    }

    /// Returns the latest time at which the record shows the lock as held. A holder that polls can
    /// record a loss much later, and so can the shell of `rmctl lock`.
    pub(crate) fn held_until(&self) -> Option<Nanos> {
        let hold = self.hold()?;
        let evidence = match self.interface {
            Interface::Polling => hold.valid_until(),
            Interface::RmctlLock => hold.finished.or(hold.running.last().copied()),
            Interface::Lost | Interface::Wanted | Interface::RmctlHold => hold.ended(),
        };
        Some(evidence.unwrap_or(hold.granted))
    }

    /// Returns the client's name without the incarnation number.
    pub(crate) fn client(&self) -> &str {
        let name = self.process.split_once('.');
        name.map_or(&self.process, |(name, _)| name)
    }

    pub(crate) fn describe(&self) -> String {
        let Self {
            process,
            op,
            lock,
            mode,
            ..
        } = self;
        format!("turn {op} of {process} ({mode} {lock})")
    }
}

impl Hold {
    /// Returns the time at which the holder released the lock or learned of its loss.
    pub(crate) const fn ended(&self) -> Option<Nanos> {
        match self.end {
            End::Open => None,
            End::Released(at) | End::Lost { at, .. } => Some(at),
        }
    }

    /// Returns the counts read from the register while the hold was certainly valid, in order.
    pub(crate) fn counts_read(&self) -> Vec<u64> {
        let Some(until) = self.valid_until() else {
            return Vec::new();
        };
        let read = |(at, event): &(Nanos, Event)| match event {
            Event::Read { count } if *at <= until => Some(*count),
            _ => None,
        };
        self.register.iter().filter_map(read).collect()
    }

    /// Returns the time until which the holder considered the hold valid.
    pub(crate) fn valid_until(&self) -> Option<Nanos> {
        match (&self.end, self.seen_valid) {
            (End::Released(at), _) => Some(*at),
            (End::Lost { cause, .. }, Some((at, left))) if cause == LEASE_EXPIRED => {
                Some(at.saturating_add(left))
            }
            (End::Open | End::Lost { .. }, seen) => seen.map(|(at, _)| at),
        }
    }
}

/// Groups the recorded events of one process into turns, one for each lock request.
///
/// # Errors
///
/// Fails if the lines are inconsistent, such as a hold without a grant or a grant without a
/// request.
pub(crate) fn turns(process: &str, lines: Vec<Line>) -> Result<Vec<Turn>, String> {
    let process: Arc<str> = process.into();
    let mut turns: BTreeMap<u64, Turn> = BTreeMap::new();
    for line in lines {
        let wrong = format!("{process}: unexpected event: {line}");
        let Line { at, op, event } = line;
        if let Event::Asked { lock, mode } = event {
            let turn = Turn {
                process: Arc::clone(&process),
                op,
                lock: lock.into(),
                mode,
                asked: at,
                interface: Interface::Polling,
                outcome: Outcome::Open,
                exit: None,
            };
            if turns.insert(op, turn).is_some() {
                return Err(wrong);
            }
            continue;
        }
        let turn = turns.get_mut(&op).ok_or_else(|| wrong.clone())?;
        on_event(turn, at, event).ok_or(wrong)?;
    }
    Ok(turns.into_values().collect())
}

/// Applies an event to `turn`. Returns `None` if the event is invalid in the turn's current state.
fn on_event(turn: &mut Turn, at: Nanos, event: Event) -> Option<()> {
    turn.outcome = match (&mut turn.outcome, event) {
        (Outcome::Open, Event::Uses { interface }) => {
            turn.interface = interface;
            Outcome::Open
        }
        (Outcome::Open, Event::Exited { code }) => {
            turn.exit = Some(code);
            let cause = format!("Exit{code}");
            Outcome::Failed { at, cause }
        }
        (Outcome::Granted(hold), Event::Exited { code }) => {
            turn.exit = Some(code);
            if turn.interface == Interface::RmctlLock {
                end_by_exit_code(hold, at, code);
            }
            return Some(());
        }
        (Outcome::Open, Event::Failed { cause }) => Outcome::Failed { at, cause },
        (Outcome::Open, Event::Granted { token }) => Outcome::Granted(Hold {
            granted: at,
            token,
            seen_valid: None,
            end: End::Open,
            register: Vec::new(),
            wanted: None,
            running: Vec::new(),
            signaled: None,
            finished: None,
        }),
        (Outcome::Granted(hold), event) => return on_use(hold, at, event),
        (Outcome::Open | Outcome::Failed { .. }, _) => return None,
    };
    Some(())
}

/// Applies an event to a hold. Returns `None` if the event is invalid in the hold's state.
fn on_use(hold: &mut Hold, at: Nanos, event: Event) -> Option<()> {
    if hold.end != End::Open {
        return None;
    }
    match event {
        Event::Valid { left } => hold.seen_valid = Some((at, left)),
        Event::Released => hold.end = End::Released(at),
        Event::Lost { cause } => hold.end = End::Lost { at, cause },
        Event::Wanted => hold.wanted = hold.wanted.or(Some(at)),
        Event::Running => hold.running.push(at),
        Event::Signaled => hold.signaled = hold.signaled.or(Some(at)),
        Event::Finished => hold.finished = Some(at),
        Event::Opened { .. } | Event::Wrote { .. } | Event::Read { .. } | Event::Refused { .. } => {
            hold.register.push((at, event));
        }
        Event::Asked { .. }
        | Event::Granted { .. }
        | Event::Failed { .. }
        | Event::Uses { .. }
        | Event::Exited { .. } => return None,
    }
    Some(())
}

/// Returns all safety violations in the recorded requests and holds of a run.
pub(crate) fn judge(turns: &[Turn]) -> Vec<String> {
    let mut violations = Vec::new();
    if let Err(violation) = check(|_| WRITE, &records(turns)) {
        violations.push(violation.to_string());
    }
    judge_tokens(turns, &mut violations);
    for turn in turns {
        judge_register_rejections(turn, &mut violations);
    }
    violations
}

/// Checks that every client was served within the time limit after all faults ended.
pub(crate) fn judge_healing(
    turns: &[Turn],
    clients: &[String],
    phases: Phases,
    lease: Duration,
) -> Vec<String> {
    let mut violations = Vec::new();
    judge_waits(turns, phases, lease, &mut violations);
    for client in clients {
        for mode in [Mode::Read, Mode::Write] {
            let served = |turn: &&Turn| {
                let granted = turn.hold().map(|hold| hold.granted);
                turn.client() == client
                    && turn.mode == mode
                    && granted.is_some_and(|at| at >= phases.healed)
            };
            if !turns.iter().any(|turn| served(&turn)) {
                violations.push(format!(
                    "{client} was granted no {mode} after the faults ended"
                ));
            }
        }
    }
    violations
}

/// Converts the recorded requests and holds into input for the history checker.
fn records(turns: &[Turn]) -> Vec<Record<RwCredit>> {
    let mut records = Vec::new();
    for turn in turns {
        let mut push = |at, what| {
            records.push(Record {
                process: Arc::clone(&turn.process),
                request: turn.op,
                resource: Arc::clone(&turn.lock),
                at,
                // All processes read the same clock.
                uncertainty: 0,
                what,
            });
        };
        push(turn.asked, What::Invoked);
        if let Some(hold) = turn.hold() {
            let credit = match turn.mode {
                Mode::Read => RwCredit::READ,
                Mode::Write => WRITE,
            };
            let fence = hold.token;
            push(hold.granted, What::Granted { credit, fence });
            // Without a release record, the checker never treats the hold as active.
            if let Some(until) = hold.valid_until() {
                push(until, What::Released);
            }
        }
    }
    records
}

fn judge_tokens(turns: &[Turn], violations: &mut Vec<String>) {
    let mut writers: BTreeMap<(&str, u64), &Turn> = BTreeMap::new();
    for turn in turns {
        let Some(hold) = turn.hold() else {
            continue;
        };
        let token = hold.token;
        if (token % 2 == 1) != (turn.mode == Mode::Write) {
            violations.push(format!(
                "{} has token {token}, but writer tokens must be odd and reader tokens even",
                turn.describe()
            ));
        }
        if turn.mode == Mode::Write
            && let Some(other) = writers.insert((&turn.lock, token), turn)
        {
            violations.push(format!(
                "{} and {} have the same token {token}",
                other.describe(),
                turn.describe()
            ));
        }
    }
}

/// Checks that the register did not reject the fencing token of a holder that still considered its
/// lock valid.
fn judge_register_rejections(turn: &Turn, violations: &mut Vec<String>) {
    let Some(hold) = turn.hold() else {
        return;
    };
    let Some(until) = hold.valid_until() else {
        return;
    };
    for (at, event) in hold.register.iter().filter(|(at, _)| *at <= until) {
        if let Event::Refused { mark } = event {
            violations.push(format!(
                "{} was refused by the register, which had seen token {mark} and was given \
                 {}, but the holder reported itself valid {} ns later",
                turn.describe(),
                hold.token,
                until - at
            ));
        }
    }
}

fn judge_waits(turns: &[Turn], phases: Phases, lease: Duration, violations: &mut Vec<String>) {
    let bound = lease * WAIT_LEASES;
    for turn in turns.iter().filter(|turn| turn.asked >= phases.healed) {
        let waited = turn.waited(phases.ended);
        // Long waits are rare, so compute the queuing time only for them.
        if Duration::from_nanos(waited) <= bound {
            continue;
        }
        let idle = Duration::from_nanos(waited - queuing_time(turn, turns, waited));
        if idle > bound {
            violations.push(format!(
                "{} waited {idle:.1?} after the faults ended, excluding the holds of older requests",
                turn.describe()
            ));
        }
    }
}

/// Returns how long requests that may precede `turn` held the lock while `turn` was waiting.
fn queuing_time(turn: &Turn, turns: &[Turn], waited: Nanos) -> Nanos {
    let same_lock = || turns.iter().filter(|other| other.lock == turn.lock);
    let tokens: BTreeSet<u64> = same_lock()
        .filter_map(|other| Some(other.hold()?.token))
        .collect();
    let follows_failover = |token: u64| {
        let previous = tokens.range(..token).next_back();
        previous.is_some_and(|previous| previous >> EPOCH_SHIFT < token >> EPOCH_SHIFT)
    };

    let mut held = Vec::new();
    for other in same_lock() {
        if let (Some(hold), Some(end)) = (other.hold(), other.held_until())
            && (other.asked < turn.asked || follows_failover(hold.token))
        {
            held.push((hold.granted, end.min(turn.asked + waited)));
        }
    }

    // The holds of readers overlap, and each moment counts only once.
    held.sort_unstable();
    let mut total = 0;
    let mut counted = turn.asked;
    for (from, to) in held {
        total += to.saturating_sub(from.max(counted));
        counted = counted.max(to);
    }
    total
}

#[cfg(test)]
mod tests;
