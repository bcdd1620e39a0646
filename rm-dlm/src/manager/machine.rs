//! The state machine of one lock: which calls it takes, and what they come to. It waits for nothing and asks nobody.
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
//! **Invariant.** Each call that was taken has one outcome. A cancel and what it cancels have one together, and so have a forced
//! unlock and what it ends.

use super::call::{CallError, Callback, Flags, Unlock, ValidCall};
use super::notice::Status;
use crate::mode::Mode;

/// The state of one lock.
#[derive(Debug)]
pub(super) struct LockMachine {
    phase: LockPhase,
    /// The next step of the driver.
    work: Option<Work>,
    /// The early end of what the driver is at.
    stop: Option<Stop>,
    /// The numbers of the last call.
    callback: Callback,
    /// The flags of the last call.
    flags: Flags,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum LockPhase {
    Asking,
    Held(Mode),
    /// From that mode.
    Converting(Mode),
    /// Its owner has it no more. The driver may still have to give it back.
    Over,
}

/// A step of the driver.
#[derive(Debug)]
pub(super) enum Work {
    Convert(ValidCall),
    Release(Release),
}

/// The early end of a call.
#[derive(Debug)]
enum Stop {
    /// With the status of what is withdrawn.
    Cancel(Status),
    Release(Release),
}

/// A release: what becomes of the value, where the mode has a say in it.
#[derive(Debug)]
pub(super) enum Release {
    /// It stays as it is.
    Keep,
    /// It is written.
    Write(Box<[u8]>),
    /// It is doubtful.
    Doubt,
}

/// The answer to an unlock that was taken.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[expect(clippy::exhaustive_enums, reason = "one of two")]
pub enum Follows {
    /// A [`Completion`](super::Completion) follows. Of a cancel it is that of the call which it ends.
    Outcome,
    /// Nothing follows: there was nothing to cancel.
    Nothing,
}

/// The state in which an owner that is gone leaves a lock.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Left {
    /// It stays held, for another owner.
    Orphan,
    /// It is given back.
    Released,
}

impl LockMachine {
    /// A lock that is being asked for.
    pub(super) const fn new(callback: Callback, flags: Flags) -> Self {
        Self {
            phase: LockPhase::Asking,
            work: None,
            stop: None,
            callback,
            flags,
        }
    }

    pub(super) const fn callback(&self) -> Callback {
        self.callback
    }

    /// The lock's mode, if it is held and nothing is under way.
    pub(super) const fn held(&self) -> Option<Mode> {
        match self.phase {
            LockPhase::Held(mode) => Some(mode),
            LockPhase::Asking | LockPhase::Converting(_) | LockPhase::Over => None,
        }
    }

    /// Returns whether its owner has it, in whichever mode.
    pub(super) const fn is_held(&self) -> bool {
        matches!(self.phase, LockPhase::Held(_) | LockPhase::Converting(_))
    }

    /// The lock's owner wants another mode.
    pub(super) fn convert(
        &mut self,
        request: ValidCall,
        callback: Callback,
    ) -> Result<(), CallError> {
        let from = match self.phase {
            LockPhase::Held(mode) => mode,
            LockPhase::Asking | LockPhase::Converting(_) => return Err(CallError::Busy),
            LockPhase::Over => return Err(CallError::NoSuchLock),
        };
        if request.flags.contains(Flags::QUECVT) && from.includes(request.mode) {
            let why = "QUECVT is for modes that the lock does not include";
            return Err(CallError::Invalid { why });
        }
        self.callback = callback;
        self.flags = request.flags;
        self.phase = LockPhase::Converting(from);
        self.work = Some(Work::Convert(request));
        Ok(())
    }

    /// The lock's owner wants to be rid of it, or of what it asks for.
    pub(super) fn unlock(&mut self, unlock: Unlock) -> Result<Follows, CallError> {
        let is_cancel = unlock.flags.contains(Flags::CANCEL);
        let is_forced = unlock.flags.contains(Flags::FORCEUNLOCK);
        match self.phase {
            LockPhase::Over => return Err(CallError::NoSuchLock),
            LockPhase::Held(_) if is_cancel => return Ok(Follows::Nothing),
            LockPhase::Asking | LockPhase::Converting(_) if !is_cancel && !is_forced => {
                return Err(CallError::Busy);
            }
            LockPhase::Asking | LockPhase::Converting(_) | LockPhase::Held(_) => {}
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

    /// The lock's owner is gone. A conversion that it waited for is withdrawn.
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

    /// Gives it back, whatever it is doing: nobody can say what the value should be.
    pub(super) fn abandon(&mut self) {
        self.release(if self.flags.contains(Flags::VALBLK) {
            Release::Doubt
        } else {
            Release::Keep
        });
    }

    /// The lock was left behind, and has an owner again.
    pub(super) const fn adopt(&mut self, callback: Callback, flags: Flags) {
        self.callback = callback;
        self.flags = flags;
    }

    fn release(&mut self, release: Release) {
        match self.phase {
            LockPhase::Held(_) => {
                self.phase = LockPhase::Over;
                self.work = Some(Work::Release(release));
            }
            // A release goes further than a cancel. Of two releases the first counts.
            LockPhase::Asking | LockPhase::Converting(_) => {
                if !matches!(self.stop, Some(Stop::Release(_))) {
                    self.stop = Some(Stop::Release(release));
                }
            }
            LockPhase::Over => {}
        }
    }

    /// Returns whether the driver is to withdraw what it asks for.
    pub(super) const fn is_stopped(&self) -> bool {
        self.stop.is_some()
    }

    /// The next step of the driver, if there is one.
    pub(super) const fn next(&mut self) -> Option<Work> {
        self.work.take()
    }

    /// The driver has come to an end with what it was at. `mode` is what is held now; `None`: nothing. Returns what its owner is
    /// told; `None`: a forced release is still to come, and speaks for both.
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

    /// The lock was lost while the driver was at nothing. Returns the outcome of a call that was taken in that moment.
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
        LockMachine::new(Callback::default(), flags)
    }

    fn held(mode: Mode, flags: Flags) -> LockMachine {
        let mut machine = asking(flags);
        let told = machine.decided(Some(mode), Status::Granted);
        assert_eq!(told, Some(Status::Granted));
        machine
    }

    fn convert(machine: &mut LockMachine, mode: Mode, flags: Flags) -> Result<(), CallError> {
        let call = Call::convert(LockId(NonZero::<u32>::MIN), mode).flags(flags);
        let request = call.check().expect("it is a call");
        machine.convert(request, Callback::default())
    }

    #[test]
    fn while_a_lock_is_asked_for_or_converts_other_calls_are_refused() {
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
    fn a_cancel_that_comes_too_late_leaves_the_grant() {
        let mut machine = asking(Flags::empty());
        assert_eq!(machine.unlock(Unlock::cancel()), Ok(Follows::Outcome));
        assert!(machine.is_stopped());
        let told = machine.decided(Some(Mode::Ex), Status::Granted);
        assert_eq!(
            (told, machine.held()),
            (Some(Status::Granted), Some(Mode::Ex))
        );
        assert!(!machine.is_stopped(), "it is over with what it was to end");
        assert_eq!(machine.unlock(Unlock::cancel()), Ok(Follows::Nothing));
    }

    #[test]
    fn who_is_withdrawn_for_a_deadlock_is_told_so() {
        let mut machine = held(Mode::Pr, Flags::empty());
        convert(&mut machine, Mode::Ex, Flags::empty()).expect("it is held");
        assert_eq!(machine.unlock(Unlock::end_deadlock()), Ok(Follows::Outcome));
        let told = machine.decided(Some(Mode::Pr), Status::Cancelled);
        assert_eq!(
            (told, machine.held()),
            (Some(Status::Deadlock), Some(Mode::Pr))
        );
    }

    #[test]
    fn a_forced_unlock_ends_a_conversion_and_the_lock_with_one_outcome() {
        let mut machine = held(Mode::Pr, Flags::empty());
        convert(&mut machine, Mode::Ex, Flags::empty()).expect("it is held");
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
    fn a_call_that_is_taken_as_the_lock_is_lost_has_its_outcome() {
        let mut machine = held(Mode::Pr, Flags::empty());
        convert(&mut machine, Mode::Ex, Flags::empty()).expect("it is held");
        assert_eq!(machine.lost(), Some(Status::NotConnected));
        let mut machine = held(Mode::Pr, Flags::empty());
        assert_eq!(machine.unlock(Unlock::release()), Ok(Follows::Outcome));
        assert_eq!(machine.lost(), Some(Status::Unlocked));
        let mut machine = held(Mode::Pr, Flags::empty());
        assert_eq!((machine.lost(), machine.is_held()), (None, false));
    }

    #[test]
    fn a_conversion_that_fails_leaves_the_mode() {
        let mut machine = held(Mode::Pr, Flags::empty());
        convert(&mut machine, Mode::Ex, Flags::NOQUEUE).expect("it is held");
        let told = machine.decided(Some(Mode::Pr), Status::Busy);
        assert_eq!((told, machine.held()), (Some(Status::Busy), Some(Mode::Pr)));
    }

    #[test]
    fn a_place_in_the_queue_of_conversions_is_for_stronger_modes_and_those_beside() {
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
    fn an_owner_that_is_gone_leaves_what_is_persistent_and_doubts_a_value_that_it_used() {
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
