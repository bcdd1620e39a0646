//! Calls of owners, and the check of their arguments: the first of the two phases.

use core::fmt;
use core::num::NonZero;
use core::time::Duration;

use bitflags::bitflags;
use rm_core::runtime::{Patience, Transaction};
use thiserror::Error;

use crate::mode::Mode;
pub use crate::packet::{Callback, NAME_MAX};

/// The time for which a request waits that only wants its holders told.
const ASK_POLITELY: Duration = Duration::from_millis(50);

bitflags! {
    /// The flags of a call, with the bits of `libdlm.h`.
    #[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
    pub struct Flags: u32 {
        /// Wait for nobody.
        const NOQUEUE = 0x1;
        /// Of an unlock: withdraw what is asked for.
        const CANCEL = 0x2;
        /// Change a lock that is held. [`Call::convert`] says it.
        const CONVERT = 0x4;
        /// Read or write the value block.
        const VALBLK = 0x8;
        /// Take a place in the queue of conversions. It is always so.
        const QUECVT = 0x10;
        /// Make the value doubtful where it would be written.
        const IVVALBLK = 0x20;
        /// Rather than be denied for a deadlock, go down to NL and ask again.
        const CONVDEADLK = 0x40;
        /// Stay held when the owner is gone.
        const PERSISTENT = 0x80;
        /// The lock is in no deadlock that is searched for.
        const NODLCKWT = 0x100;
        /// As [`NODLCKWT`](Self::NODLCKWT).
        const NODLCKBLK = 0x200;
        /// Grant NL whoever waits. It is always so.
        const EXPEDITE = 0x400;
        /// With [`NOQUEUE`](Self::NOQUEUE): tell those in the way all the same.
        const NOQUEUEBAST = 0x800;
        /// Go before waiting requests that are older by up to the node's `priority_max`. A waiting
        /// conversion is passed only if it is from NL.
        const HEADQUE = 0x1000;
        /// As [`HEADQUE`](Self::HEADQUE), and also pass waiting requests that have either flag.
        const NOORDER = 0x2000;
        /// Adopt a lock that an owner left behind.
        const ORPHAN = 0x4000;
        /// PR will do if the mode is not to be had at once.
        const ALTPR = 0x8000;
        /// CW will do if the mode is not to be had at once.
        const ALTCW = 0x1_0000;
        /// Of an unlock: whatever the lock is doing.
        const FORCEUNLOCK = 0x2_0000;
        /// Wait no longer than the call says.
        const TIMEOUT = 0x4_0000;
    }
}

/// The number of a lock, by which its owner names it after the first call. Not used again as long as the manager lasts.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[expect(clippy::exhaustive_structs, reason = "a number")]
pub struct LockId(pub NonZero<u32>);

impl fmt::Display for LockId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

/// A call of [`Session::lock`](super::Session::lock).
#[derive(Clone, Debug)]
pub struct Call {
    pub(super) target: CallTarget,
    mode: Mode,
    flags: Flags,
    value: Option<Box<[u8]>>,
    timeout: Duration,
    transaction: u64,
    pub(super) callback: Callback,
}

/// The lock that a call is about.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum CallTarget {
    /// A new one, or one that was left behind.
    Name(Box<[u8]>),
    /// One that the owner has.
    Lock(LockId),
}

impl Call {
    /// Asks for a new lock.
    #[must_use]
    pub fn lock(name: impl AsRef<[u8]>, mode: Mode) -> Self {
        Self::new(CallTarget::Name(name.as_ref().into()), mode)
    }

    /// Asks that a lock change its mode.
    #[must_use]
    pub const fn convert(lock: LockId, mode: Mode) -> Self {
        Self::new(CallTarget::Lock(lock), mode)
    }

    const fn new(target: CallTarget, mode: Mode) -> Self {
        Self {
            target,
            mode,
            flags: Flags::empty(),
            value: None,
            timeout: Duration::ZERO,
            transaction: 0,
            callback: Callback::NONE,
        }
    }

    /// Sets the flags.
    #[must_use]
    pub const fn flags(mut self, flags: Flags) -> Self {
        self.flags = flags;
        self
    }

    /// Sets the value block that a call with [`Flags::VALBLK`] writes, if it writes. One that reads needs a buffer too, which may
    /// be empty.
    #[must_use]
    pub fn value(mut self, bytes: impl AsRef<[u8]>) -> Self {
        self.value = Some(bytes.as_ref().into());
        self
    }

    /// Sets how long a call with [`Flags::TIMEOUT`] waits.
    #[must_use]
    pub const fn timeout(mut self, timeout: Duration) -> Self {
        self.timeout = timeout;
        self
    }

    /// Makes the lock part of a transaction of this host: the same number is the same one, whoever says it. 0: of none.
    #[must_use]
    pub const fn transaction(mut self, number: u64) -> Self {
        self.transaction = number;
        self
    }

    /// Sets what comes back with notices about the lock, from now on.
    #[must_use]
    pub const fn callback(mut self, callback: Callback) -> Self {
        self.callback = callback;
        self
    }

    /// The request that it makes, if its arguments go together.
    pub(super) fn check(self) -> Result<ValidCall, CallError> {
        let flags = self.flags;
        let wrong = |why| Err(CallError::Invalid { why });
        let is_conversion = match &self.target {
            CallTarget::Lock(_) => true,
            CallTarget::Name(name) if name.len() > NAME_MAX => {
                return wrong("a name has 64 bytes at most");
            }
            CallTarget::Name(_) => false,
        };
        let has_timeout = flags.contains(Flags::TIMEOUT) && !self.timeout.is_zero();
        if flags.intersects(Flags::CANCEL | Flags::FORCEUNLOCK) {
            return wrong("CANCEL and FORCEUNLOCK are for unlock");
        }
        if flags.contains(Flags::VALBLK) && self.value.is_none() {
            return wrong("VALBLK needs a buffer for the value");
        }
        if !is_conversion && flags.intersects(Flags::QUECVT | Flags::CONVDEADLK) {
            return wrong("QUECVT and CONVDEADLK are for conversions");
        }
        if flags.contains(Flags::CONVDEADLK | Flags::NOQUEUE) {
            return wrong("CONVDEADLK and NOQUEUE exclude each other");
        }
        let is_plain = !is_conversion && !flags.intersects(Flags::QUECVT | Flags::NOQUEUE);
        if flags.contains(Flags::EXPEDITE) && !(is_plain && self.mode == Mode::Nl) {
            return wrong("EXPEDITE is for new locks in NL that may wait");
        }
        if is_conversion && flags.contains(Flags::ORPHAN) {
            return wrong("ORPHAN is for locks that the owner has not yet");
        }
        Ok(ValidCall {
            mode: self.mode,
            other: match self.flags {
                flags if flags.contains(Flags::ALTPR) => Some(Mode::Pr),
                flags if flags.contains(Flags::ALTCW) => Some(Mode::Cw),
                _ => None,
            },
            patience: match self.flags {
                flags if flags.contains(Flags::NOQUEUE | Flags::NOQUEUEBAST) => {
                    Patience::AtMost(ASK_POLITELY)
                }
                flags if flags.contains(Flags::NOQUEUE) => Patience::Try,
                _ if has_timeout => Patience::AtMost(self.timeout),
                _ => Patience::Forever,
            },
            value: self.value.filter(|_| flags.contains(Flags::VALBLK)),
            number: if flags.intersects(Flags::NODLCKWT | Flags::NODLCKBLK) {
                0
            } else {
                self.transaction
            },
            transaction: None,
            flags,
        })
    }
}

/// A call of which the arguments go together, as the driver needs it.
#[derive(Clone, Debug)]
pub(super) struct ValidCall {
    pub(super) mode: Mode,
    /// The mode that will do where that one is not to be had at once.
    pub(super) other: Option<Mode>,
    pub(super) patience: Patience,
    /// The owner's value block, if it uses it.
    pub(super) value: Option<Box<[u8]>>,
    /// The number of the transaction that it is part of, and that one once it is known.
    pub(super) number: u64,
    pub(super) transaction: Option<Transaction>,
    pub(super) flags: Flags,
}

/// A call of [`Session::unlock`](super::Session::unlock).
#[derive(Clone, Debug, Default)]
pub struct Unlock {
    pub(super) flags: Flags,
    pub(super) value: Option<Box<[u8]>>,
    pub(super) status: u64,
    pub(super) argument: u64,
    /// The cancelled request was in a deadlock.
    pub(super) ends_deadlock: bool,
}

impl Unlock {
    /// Releases a lock that is held.
    #[must_use]
    pub fn release() -> Self {
        Self::default()
    }

    /// Withdraws what is being asked for. A lock that converts keeps the mode that it had.
    #[must_use]
    pub fn cancel() -> Self {
        Self::default().flags(Flags::CANCEL)
    }

    /// As [`cancel`](Self::cancel), by somebody who has found a deadlock: the outcome says so.
    #[must_use]
    pub fn end_deadlock() -> Self {
        Self {
            ends_deadlock: true,
            ..Self::cancel()
        }
    }

    /// Releases a lock whatever it is doing.
    #[must_use]
    pub fn force() -> Self {
        Self::default().flags(Flags::FORCEUNLOCK)
    }

    /// Sets the flags.
    #[must_use]
    pub const fn flags(mut self, flags: Flags) -> Self {
        self.flags = flags;
        self
    }

    /// Writes the value block, with [`Flags::VALBLK`], if the lock is held in PW or EX.
    #[must_use]
    pub fn value(mut self, bytes: impl AsRef<[u8]>) -> Self {
        self.value = Some(bytes.as_ref().into());
        self
    }

    /// Sets the status block and the argument that come back with the outcome. 0: those of the call before.
    #[must_use]
    pub const fn callback(mut self, status: u64, argument: u64) -> Self {
        self.status = status;
        self.argument = argument;
        self
    }

    pub(super) fn check(&self) -> Result<(), CallError> {
        let wrong = |why| Err(CallError::Invalid { why });
        let known = Flags::CANCEL | Flags::FORCEUNLOCK | Flags::VALBLK | Flags::IVVALBLK;
        if !known.contains(self.flags) {
            return wrong("unlock knows CANCEL, FORCEUNLOCK, VALBLK and IVVALBLK");
        }
        if self.flags.contains(Flags::CANCEL | Flags::FORCEUNLOCK) {
            return wrong("CANCEL and FORCEUNLOCK exclude each other");
        }
        if self.flags.contains(Flags::VALBLK) && self.value.is_none() {
            return wrong("VALBLK needs a buffer for the value");
        }
        Ok(())
    }
}

/// The reason why a call was refused at once. Nothing was changed, and no notice follows.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
#[non_exhaustive]
pub enum CallError {
    /// Its arguments do not go together.
    #[error("not a call: {why}")]
    Invalid {
        /// The fault, and what to do.
        why: &'static str,
    },
    /// The lock is being asked for or converted: wait for the outcome, or cancel it.
    #[error("the lock is being asked for or converted: wait for that, or cancel it")]
    Busy,
    /// The owner has no such lock, or nobody left one behind.
    #[error("there is no such lock")]
    NoSuchLock,
    /// A lock was left behind in another mode.
    #[error("the lock that was left behind has another mode")]
    OtherMode,
    /// The owner has as many locks and unread notices as it may.
    #[error(
        "the owner has as many locks and unread notices as it may: release some, and read the notices"
    )]
    TooMany,
}

#[cfg(test)]
mod tests {
    use super::*;

    fn id() -> LockId {
        LockId(NonZero::<u32>::MIN)
    }

    #[test]
    fn arguments_that_do_not_go_together_are_refused() {
        let new = |mode| Call::lock("a", mode);
        let convert = |mode| Call::convert(id(), mode);
        let calls = [
            Call::lock([0; 65], Mode::Pr),
            new(Mode::Pr).flags(Flags::CANCEL),
            new(Mode::Pr).flags(Flags::FORCEUNLOCK),
            new(Mode::Pr).flags(Flags::VALBLK),
            new(Mode::Pr).flags(Flags::QUECVT),
            new(Mode::Pr).flags(Flags::CONVDEADLK),
            convert(Mode::Ex).flags(Flags::CONVDEADLK | Flags::NOQUEUE),
            convert(Mode::Nl).flags(Flags::EXPEDITE),
            convert(Mode::Nl).flags(Flags::ORPHAN),
            new(Mode::Nl).flags(Flags::EXPEDITE | Flags::NOQUEUE),
            new(Mode::Cr).flags(Flags::EXPEDITE),
        ];
        for call in calls {
            let checked = call.clone().check();
            assert!(
                matches!(checked, Err(CallError::Invalid { .. })),
                "{call:?}"
            );
        }
    }

    #[test]
    fn names_have_up_to_64_bytes_and_may_have_none() {
        for name in [&[7; 64][..], &[]] {
            assert!(Call::lock(name, Mode::Pr).check().is_ok());
        }
    }

    #[test]
    fn an_unlock_knows_four_flags_of_which_two_exclude_each_other() {
        let wrong = [
            Flags::NOQUEUE,
            Flags::VALBLK,
            Flags::CANCEL | Flags::FORCEUNLOCK,
        ];
        for flags in wrong {
            assert!(Unlock::release().flags(flags).check().is_err(), "{flags:?}");
        }
        let right = Unlock::force().value([1]);
        let right = right.flags(Flags::FORCEUNLOCK | Flags::VALBLK);
        assert_eq!(right.check(), Ok(()));
    }
}
