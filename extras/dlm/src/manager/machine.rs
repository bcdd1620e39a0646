//! The state machine for one lock. It decides which calls to accept and what their outcomes are,
//! and never blocks or performs I/O.
//!
//! ```text
//!          granted            convert
//! asking ----------> held <-------------> converting
//!    |                | unlock   decided      |
//!    | denied,        v                       | forced
//!    +------------> over <--------------------+
//!      withdrawn
//! ```
//!
//! **Invariant.** Every accepted call has exactly one outcome. A cancel or forced unlock shares its
//! outcome with the call that it interrupts.

use super::call::{CallError, Callback, Flags, Unlock, ValidCall};
use super::notice::Status;
use super::rules::ManagerRules;
use crate::mode::Mode;

/// The state of one lock.
#[derive(Debug)]
pub(super) struct LockMachine {
    rules: ManagerRules,
    phase: LockPhase,
    /// The next conversion or release for the lock's background task to perform.
    work: Option<Work>,
    /// A pending request to interrupt the call that the lock's background task is executing.
    stop: Option<Stop>,
    /// The callback data of the last call.
    callback: Callback,
    /// The callback argument of the last call other than an unlock.
    lock_argument: u64,
    /// The flags of the last call.
    flags: Flags,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum LockPhase {
    Requesting,
    Held(Mode),
    /// A conversion is pending. The field is the mode in which the lock is currently held.
    Converting(Mode),
    /// The owner no longer has the lock. The lock's background task may still need to release it.
    Over,
}

/// A conversion or release for the lock's background task to perform.
#[derive(Debug)]
pub(super) enum Work {
    Convert(ValidCall),
    Release(Release),
}

/// The way in which a pending call is interrupted.
#[derive(Debug)]
enum Stop {
    /// Cancel the call and complete it with this status.
    Cancel(Status),
    Release(Release),
}

/// The effect that releasing a lock has on its value block. Applies only if the lock is held in PW
/// or EX mode.
#[derive(Debug)]
pub(super) enum Release {
    /// Leave the value unchanged.
    Keep,
    /// Write this value.
    Write(Box<[u8]>),
    /// Mark the value as possibly stale.
    Doubt,
}

/// The result of an accepted unlock call, which indicates whether a completion follows.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[expect(clippy::exhaustive_enums, reason = "there are only two possibilities")]
pub enum Follows {
    /// A [`Completion`](super::Completion) follows. For a cancel, this is the completion of the
    /// canceled call.
    Outcome,
    /// No completion follows, because there was nothing to cancel.
    Nothing,
}

/// The state of a lock after its owner exits.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Left {
    /// The lock stays held until another owner adopts it.
    Orphan,
    /// The lock is released.
    Released,
}

impl LockMachine {
    /// Creates the state machine for a lock whose first request is pending.
    pub(super) const fn new(rules: ManagerRules, callback: Callback, flags: Flags) -> Self {
        Self {
            rules,
            lock_argument: callback.argument,
            phase: LockPhase::Requesting,
            work: None,
            stop: None,
            callback,
            flags,
        }
    }

    pub(super) const fn callback(&self) -> Callback {
        self.callback
    }

    /// Returns the callback data for a blocking notice. Under the Linux rules, the argument of a
    /// cancel applies only to completions.
    pub(super) const fn blocking_callback(&self) -> Callback {
        match self.rules {
            ManagerRules::Native => self.callback,
            ManagerRules::Linux => Callback {
                argument: self.lock_argument,
                ..self.callback
            },
        }
    }

    /// Discards the callback data, whose addresses are meaningless in another process.
    pub(super) const fn clear_callback(&mut self) {
        self.callback = Callback::NONE;
    }

    /// Returns the mode if the lock is held and no conversion is pending.
    pub(super) const fn held(&self) -> Option<Mode> {
        match self.phase {
            LockPhase::Held(mode) => Some(mode),
            LockPhase::Requesting | LockPhase::Converting(_) | LockPhase::Over => None,
        }
    }

    /// Returns `true` if the lock is held in any mode, including during a conversion.
    pub(super) const fn is_held(&self) -> bool {
        matches!(self.phase, LockPhase::Held(_) | LockPhase::Converting(_))
    }

    /// Handles a conversion call.
    pub(super) fn convert(
        &mut self,
        request: ValidCall,
        callback: Callback,
    ) -> Result<(), CallError> {
        let from = match self.phase {
            LockPhase::Held(mode) => mode,
            LockPhase::Requesting | LockPhase::Converting(_) => return Err(CallError::Busy),
            LockPhase::Over => return Err(CallError::NoSuchLock),
        };
        if request.flags.contains(Flags::QUECVT) && from.includes(request.mode) {
            let why = "QUECVT requires a mode that the current mode does not include";
            return Err(CallError::Invalid { why });
        }
        (self.callback, self.lock_argument) = (callback, callback.argument);
        self.flags = request.flags;
        self.phase = LockPhase::Converting(from);
        self.work = Some(Work::Convert(request));
        Ok(())
    }

    /// Handles a call to release the lock or cancel its pending request.
    pub(super) fn unlock(&mut self, mut unlock: Unlock) -> Result<Follows, CallError> {
        if self.rules == ManagerRules::Linux {
            unlock.flags = self.linux_unlock_flags(&unlock)?;
        }
        let is_cancel = unlock.flags.contains(Flags::CANCEL);
        let is_forced = unlock.flags.contains(Flags::FORCEUNLOCK);
        match self.phase {
            LockPhase::Over => return Err(CallError::NoSuchLock),
            LockPhase::Held(_) if is_cancel => return Ok(Follows::Nothing),
            LockPhase::Requesting | LockPhase::Converting(_) if !is_cancel && !is_forced => {
                return Err(CallError::Busy);
            }
            LockPhase::Requesting | LockPhase::Converting(_) | LockPhase::Held(_) => {}
        }
        if unlock.status != 0 {
            self.callback.status = unlock.status;
        }
        if unlock.argument != 0 {
            self.callback.argument = unlock.argument;
        }
        if is_cancel {
            self.stop
                .get_or_insert(Stop::Cancel(if unlock.ends_deadlock {
                    Status::Deadlock
                } else {
                    Status::Cancelled
                }));
        } else {
            self.release(match unlock.value {
                _ if unlock.flags.contains(Flags::IVVALBLK) => Release::Doubt,
                Some(value) if unlock.flags.contains(Flags::VALBLK) => Release::Write(value),
                _ => Release::Keep,
            });
        }
        Ok(Follows::Outcome)
    }

    /// Returns the flags that an unlock call has in Linux, where the flags of a lock call and of the
    /// unlock calls after it accumulate.
    fn linux_unlock_flags(&mut self, unlock: &Unlock) -> Result<Flags, CallError> {
        if !unlock.flags.contains(Flags::CANCEL) {
            return Ok(unlock.flags | Flags::FORCEUNLOCK | (self.flags & Flags::IVVALBLK));
        }
        if !unlock.ends_deadlock {
            if self.flags.contains(Flags::CANCEL) {
                let why = "the request was already canceled";
                return Err(CallError::Invalid { why });
            }
            if self.held().is_none() {
                self.flags |= unlock.flags;
            }
        }
        Ok(unlock.flags)
    }

    /// Handles the exit of the owner, and cancels any pending conversion.
    pub(super) fn leave(&mut self) -> Left {
        if !self.is_held() || !self.flags.contains(Flags::PERSISTENT) {
            self.abandon();
            return Left::Released;
        }
        if matches!(self.phase, LockPhase::Converting(_)) {
            self.stop.get_or_insert(Stop::Cancel(Status::Cancelled));
        }
        Left::Orphan
    }

    /// Releases the lock regardless of its state. If the owner's last call used the lock's value
    /// block, or under the Linux rules, marks the block as possibly stale.
    pub(super) fn abandon(&mut self) {
        let invalidates = self.rules == ManagerRules::Linux || self.flags.contains(Flags::VALBLK);
        self.release(if invalidates {
            Release::Doubt
        } else {
            Release::Keep
        });
    }

    /// Records that a new owner has taken over this lock after its previous owner exited.
    pub(super) const fn adopt(&mut self, callback: Callback, flags: Flags) {
        (self.callback, self.lock_argument) = (callback, callback.argument);
        self.flags = flags;
    }

    fn release(&mut self, release: Release) {
        match self.phase {
            LockPhase::Held(_) => {
                self.phase = LockPhase::Over;
                self.work = Some(Work::Release(release));
            }
            // A release overrides a cancel. If there are two releases, the first one wins.
            LockPhase::Requesting | LockPhase::Converting(_) => {
                if !matches!(self.stop, Some(Stop::Release(_))) {
                    self.stop = Some(Stop::Release(release));
                }
            }
            LockPhase::Over => {}
        }
    }

    /// Returns `true` if the lock's background task must cancel its pending request.
    pub(super) const fn is_stopped(&self) -> bool {
        self.stop.is_some()
    }

    /// Takes the next conversion or release for the lock's background task to perform, if any.
    pub(super) const fn next(&mut self) -> Option<Work> {
        self.work.take()
    }

    /// Records that a request, conversion or release has finished. `mode` is the mode now held, if
    /// any.
    ///
    /// Returns the status to report to the owner, or `None` if a forced unlock interrupted the call
    /// and has not run yet. In that case, the owner later gets a single completion for both the
    /// call and the unlock.
    pub(super) fn decided(&mut self, mode: Option<Mode>, status: Status) -> Option<Status> {
        let stop = self.stop.take();
        let status = match stop {
            Some(Stop::Cancel(why)) if status == Status::Cancelled => why,
            _ => status,
        };
        let Some(mode) = mode else {
            self.phase = LockPhase::Over;
            let is_forced = matches!(stop, Some(Stop::Release(_)));
            return Some(if is_forced { Status::Unlocked } else { status });
        };
        self.phase = LockPhase::Held(mode);
        if let Some(Stop::Release(release)) = stop {
            self.release(release);
            return None;
        }
        Some(status)
    }

    /// Handles the loss of the lock between calls. If a new call was accepted but has not started,
    /// returns the status with which it completes.
    pub(super) fn lost(&mut self) -> Option<Status> {
        let call = self.work.take();
        let status = match call {
            Some(Work::Release(_)) => Status::Unlocked,
            Some(Work::Convert(_)) | None => Status::NotConnected,
        };
        let told = self.decided(None, status);
        call.and(told)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::manager::call::{Call, LockId};
    use core::num::NonZero;

    fn asking(flags: Flags) -> LockMachine {
        LockMachine::new(ManagerRules::Native, Callback::default(), flags)
    }

    fn held(mode: Mode, flags: Flags) -> LockMachine {
        let mut machine = asking(flags);
        let told = machine.decided(Some(mode), Status::Granted);
        assert_eq!(told, Some(Status::Granted));
        machine
    }

    fn convert(machine: &mut LockMachine, mode: Mode, flags: Flags) -> Result<(), CallError> {
        let call = Call::convert(LockId(NonZero::<u32>::MIN), mode).flags(flags);
        let request = call.check().expect("the call should be valid");
        machine.convert(request, Callback::default())
    }

    #[test]
    fn calls_are_rejected_while_request_is_pending() {
        let mut machine = asking(Flags::empty());
        assert_eq!(
            convert(&mut machine, Mode::Pr, Flags::empty()),
            Err(CallError::Busy)
        );
        assert_eq!(machine.unlock(Unlock::release()), Err(CallError::Busy));
        machine.decided(Some(Mode::Pr), Status::Granted);
        assert_eq!(convert(&mut machine, Mode::Ex, Flags::empty()), Ok(()));
        assert_eq!(
            convert(&mut machine, Mode::Pr, Flags::empty()),
            Err(CallError::Busy)
        );
        assert_eq!(machine.unlock(Unlock::release()), Err(CallError::Busy));
    }

    #[test]
    fn late_cancel_keeps_the_grant() {
        let mut machine = asking(Flags::empty());
        assert_eq!(machine.unlock(Unlock::cancel()), Ok(Follows::Outcome));
        assert!(machine.is_stopped());
        let told = machine.decided(Some(Mode::Ex), Status::Granted);
        assert_eq!(
            (told, machine.held()),
            (Some(Status::Granted), Some(Mode::Ex))
        );
        assert!(
            !machine.is_stopped(),
            "the cancel should end with its request"
        );
        assert_eq!(machine.unlock(Unlock::cancel()), Ok(Follows::Nothing));
    }

    #[test]
    fn deadlock_cancel_reports_deadlock() {
        let mut machine = held(Mode::Pr, Flags::empty());
        convert(&mut machine, Mode::Ex, Flags::empty()).expect("the lock is held");
        assert_eq!(machine.unlock(Unlock::end_deadlock()), Ok(Follows::Outcome));
        let told = machine.decided(Some(Mode::Pr), Status::Cancelled);
        assert_eq!(
            (told, machine.held()),
            (Some(Status::Deadlock), Some(Mode::Pr))
        );
    }

    #[test]
    fn forced_unlock_during_conversion_has_one_outcome() {
        let mut machine = held(Mode::Pr, Flags::empty());
        convert(&mut machine, Mode::Ex, Flags::empty()).expect("the lock is held");
        assert!(matches!(machine.next(), Some(Work::Convert(_))));
        assert_eq!(machine.unlock(Unlock::force()), Ok(Follows::Outcome));
        assert_eq!(machine.decided(Some(Mode::Pr), Status::Cancelled), None);
        assert!(matches!(machine.next(), Some(Work::Release(Release::Keep))));
        assert_eq!(machine.unlock(Unlock::force()), Err(CallError::NoSuchLock));
        assert_eq!(
            machine.decided(None, Status::Unlocked),
            Some(Status::Unlocked)
        );
    }

    #[test]
    fn call_that_races_lock_loss_completes() {
        let mut machine = held(Mode::Pr, Flags::empty());
        convert(&mut machine, Mode::Ex, Flags::empty()).expect("the lock is held");
        assert_eq!(machine.lost(), Some(Status::NotConnected));
        let mut machine = held(Mode::Pr, Flags::empty());
        assert_eq!(machine.unlock(Unlock::release()), Ok(Follows::Outcome));
        assert_eq!(machine.lost(), Some(Status::Unlocked));
        let mut machine = held(Mode::Pr, Flags::empty());
        assert_eq!((machine.lost(), machine.is_held()), (None, false));
    }

    #[test]
    fn failed_conversion_keeps_the_mode() {
        let mut machine = held(Mode::Pr, Flags::empty());
        convert(&mut machine, Mode::Ex, Flags::NOQUEUE).expect("the lock is held");
        let told = machine.decided(Some(Mode::Pr), Status::Busy);
        assert_eq!((told, machine.held()), (Some(Status::Busy), Some(Mode::Pr)));
    }

    #[test]
    fn quecvt_requires_stronger_or_incomparable_mode() {
        let legal = [
            (Mode::Nl, "CR CW PR PW EX"),
            (Mode::Cr, "CW PR PW EX"),
            (Mode::Cw, "PR PW EX"),
            (Mode::Pr, "CW PW EX"),
            (Mode::Pw, "EX"),
            (Mode::Ex, ""),
        ];
        for (from, legal) in legal {
            for to in Mode::ALL {
                let mut machine = held(from, Flags::empty());
                let is_legal = convert(&mut machine, to, Flags::QUECVT).is_ok();
                assert_eq!(is_legal, legal.contains(to.name()), "{from} to {to}");
            }
        }
    }

    #[test]
    fn owner_exit_orphans_persistent_locks_and_invalidates_used_values() {
        let mut machine = held(Mode::Ex, Flags::PERSISTENT | Flags::VALBLK);
        assert_eq!(
            (machine.leave(), machine.held()),
            (Left::Orphan, Some(Mode::Ex))
        );
        let mut machine = asking(Flags::PERSISTENT);
        assert_eq!(
            (machine.leave(), machine.is_stopped()),
            (Left::Released, true)
        );
        let mut machine = held(Mode::Ex, Flags::VALBLK);
        assert_eq!(machine.leave(), Left::Released);
        assert!(matches!(
            machine.next(),
            Some(Work::Release(Release::Doubt))
        ));
    }
}
