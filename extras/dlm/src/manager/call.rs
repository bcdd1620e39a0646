//! Lock and unlock calls. This module validates their arguments, which happens synchronously before
//! a call is executed in the background.

use core::fmt;
use core::num::NonZero;
use core::time::Duration;

use bitflags::bitflags;
use rm_core::runtime::{LockTransaction, WaitMode};
use thiserror::Error;

use crate::mode::Mode;
pub use crate::packet::{Callback, NAME_MAX};

/// How long a request with the flags `NOQUEUE | NOQUEUEBAST` stays queued before it fails. The
/// short wait ensures that the holders are notified that they block a request.
pub(super) const NOTIFY_TIMEOUT: Duration = Duration::from_millis(50);

bitflags! {
    /// Flags for a call. The bit values match `libdlm.h`.
    #[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
    pub struct Flags: u32 {
        /// Fail instead of waiting.
        const NOQUEUE = 0x1;
        /// In an unlock call, cancel the pending request.
        const CANCEL = 0x2;
        /// Convert a held lock. Implied by [`Call::convert`].
        const CONVERT = 0x4;
        /// Read or write the value block.
        const VALBLK = 0x8;
        /// Queue this conversion behind other conversions. The flag has no effect, because
        /// conversions always queue in this way.
        const QUECVT = 0x10;
        /// Mark the value block as possibly stale instead of writing it.
        const IVVALBLK = 0x20;
        /// If the conversion would deadlock, demote the lock to NL and retry instead of failing.
        const CONVDEADLK = 0x40;
        /// Keep the lock held when its owner exits, as an *orphan lock* that another owner can
        /// adopt.
        const PERSISTENT = 0x80;
        /// Exclude the lock from deadlock detection.
        const NODLCKWT = 0x100;
        /// Equivalent to [`NODLCKWT`](Self::NODLCKWT).
        const NODLCKBLK = 0x200;
        /// Grant a null (NL) lock even if other requests are waiting. The flag has no effect,
        /// because NL requests are always granted in this way.
        const EXPEDITE = 0x400;
        /// With [`NOQUEUE`](Self::NOQUEUE), still notify the conflicting holders that they block a
        /// request.
        const NOQUEUEBAST = 0x800;
        /// Overtake waiting requests, except those that have waited longer than the node's
        /// `priority_max` setting. A waiting conversion is overtaken only if it converts from NL.
        const HEADQUE = 0x1000;
        /// Like [`HEADQUE`](Self::HEADQUE), but also overtake waiting requests that themselves have
        /// `HEADQUE` or `NOORDER` set.
        const NOORDER = 0x2000;
        /// Take ownership of an orphan lock, which is a persistent lock whose owner has exited.
        const ORPHAN = 0x4000;
        /// Fall back to PR if the requested mode is not immediately available.
        const ALTPR = 0x8000;
        /// Fall back to CW if the requested mode is not immediately available.
        const ALTCW = 0x1_0000;
        /// In an unlock call, release the lock even if a request or conversion is pending.
        const FORCEUNLOCK = 0x2_0000;
        /// Apply the timeout set by [`Call::timeout`].
        const TIMEOUT = 0x4_0000;
    }
}

/// The ID of a lock, returned when the lock is first requested and used in later calls. IDs are
/// unique within a lockspace on this node, and are reused only after the 32-bit counter wraps
/// around.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[expect(clippy::exhaustive_structs, reason = "a number")]
pub struct LockId(pub NonZero<u32>);

impl fmt::Display for LockId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

/// The arguments to [`Session::lock`](super::Session::lock).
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

/// The lock that a call applies to.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum CallTarget {
    /// The name of a new lock, or of an orphan lock (a persistent lock whose owner has exited) to
    /// take over.
    Name(Box<[u8]>),
    /// One of the owner's existing locks.
    Lock(LockId),
}

impl Call {
    /// Creates a request for a new lock.
    #[must_use]
    pub fn lock(name: impl AsRef<[u8]>, mode: Mode) -> Self {
        Self::new(CallTarget::Name(name.as_ref().into()), mode)
    }

    /// Creates a request to convert a lock to another mode.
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

    /// Sets the value block for a call with [`Flags::VALBLK`]. This is required even if the call
    /// only reads the value, in which case `bytes` may be empty.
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

    /// Adds the lock to the lock transaction with this number. All owners on this host that use the
    /// same number share one transaction. Zero means no transaction.
    #[must_use]
    pub const fn transaction(mut self, number: u64) -> Self {
        self.transaction = number;
        self
    }

    /// Sets the callback data to include in future notifications about this lock.
    #[must_use]
    pub const fn callback(mut self, callback: Callback) -> Self {
        self.callback = callback;
        self
    }

    /// Removes the flags that the Linux kernel ignores in this call.
    pub(super) fn without_ignored_flags(mut self) -> Self {
        self.flags -= Flags::FORCEUNLOCK;
        match self.target {
            CallTarget::Lock(_) => self.flags -= Flags::ORPHAN,
            CallTarget::Name(_) if self.flags.contains(Flags::ORPHAN) => {
                self.flags &= Flags::ORPHAN | Flags::PERSISTENT | Flags::IVVALBLK;
            }
            CallTarget::Name(_) => {}
        }
        if self.mode == Mode::Pr {
            self.flags -= Flags::ALTPR;
        } else if self.mode == Mode::Cw {
            self.flags -= Flags::ALTCW;
        }
        self
    }

    /// Validates the arguments and returns the resulting request.
    pub(super) fn check(self) -> Result<ValidCall, CallError> {
        let flags = self.flags;
        let wrong = |why| Err(CallError::Invalid { why });
        let is_conversion = match &self.target {
            CallTarget::Lock(_) => true,
            CallTarget::Name(name) if name.len() > NAME_MAX => {
                return wrong("a lock name must not exceed 64 bytes");
            }
            CallTarget::Name(_) => false,
        };
        let has_timeout = flags.contains(Flags::TIMEOUT) && !self.timeout.is_zero();
        if flags.intersects(Flags::CANCEL | Flags::FORCEUNLOCK) {
            return wrong("CANCEL and FORCEUNLOCK apply only to unlock");
        }
        if flags.contains(Flags::VALBLK) && self.value.is_none() {
            return wrong("VALBLK needs a buffer for the value");
        }
        if !is_conversion && flags.intersects(Flags::QUECVT | Flags::CONVDEADLK) {
            return wrong("QUECVT and CONVDEADLK apply only to conversions");
        }
        if flags.contains(Flags::CONVDEADLK | Flags::NOQUEUE) {
            return wrong("CONVDEADLK and NOQUEUE are mutually exclusive");
        }
        let is_plain = !is_conversion && !flags.intersects(Flags::QUECVT | Flags::NOQUEUE);
        if flags.contains(Flags::EXPEDITE) && !(is_plain && self.mode == Mode::Nl) {
            return wrong("EXPEDITE applies only to new NL locks without NOQUEUE");
        }
        if is_conversion && flags.contains(Flags::ORPHAN) {
            return wrong("ORPHAN cannot be used with a conversion");
        }
        Ok(ValidCall {
            mode: self.mode,
            other: match self.flags {
                flags if flags.contains(Flags::ALTPR) => Some(Mode::Pr),
                flags if flags.contains(Flags::ALTCW) => Some(Mode::Cw),
                _ => None,
            },
            wait_mode: match self.flags {
                flags if flags.contains(Flags::NOQUEUE | Flags::NOQUEUEBAST) => {
                    WaitMode::AtMost(NOTIFY_TIMEOUT)
                }
                flags if flags.contains(Flags::NOQUEUE) => WaitMode::Try,
                _ if has_timeout => WaitMode::AtMost(self.timeout),
                _ => WaitMode::Forever,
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

/// A validated lock call, in the form used by the background task that executes it.
#[derive(Clone, Debug)]
pub(super) struct ValidCall {
    pub(super) mode: Mode,
    /// The fallback mode, used if `mode` is not immediately available.
    pub(super) other: Option<Mode>,
    pub(super) wait_mode: WaitMode,
    /// The caller's copy of the lock's value block, if the `VALBLK` flag is set.
    pub(super) value: Option<Box<[u8]>>,
    /// The application's number for the lock transaction. It is looked up later to fill in the
    /// `transaction` field.
    pub(super) number: u64,
    pub(super) transaction: Option<LockTransaction>,
    pub(super) flags: Flags,
}

/// The arguments to [`Session::unlock`](super::Session::unlock).
#[derive(Clone, Debug, Default)]
pub struct Unlock {
    pub(super) flags: Flags,
    pub(super) value: Option<Box<[u8]>>,
    pub(super) status: u64,
    pub(super) argument: u64,
    /// Whether the request is being canceled to break a deadlock.
    pub(super) ends_deadlock: bool,
}

impl Unlock {
    /// Releases a held lock.
    #[must_use]
    pub fn release() -> Self {
        Self::default()
    }

    /// Cancels a pending request. If the request is a conversion, the lock keeps its previous mode.
    #[must_use]
    pub fn cancel() -> Self {
        Self::default().flags(Flags::CANCEL)
    }

    /// Cancels a pending request like [`cancel`](Self::cancel), but reports a deadlock in its
    /// completion. Intended for external deadlock detectors.
    #[must_use]
    pub fn end_deadlock() -> Self {
        Self {
            ends_deadlock: true,
            ..Self::cancel()
        }
    }

    /// Releases a lock even if a request or conversion is pending.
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

    /// Sets the value block to write. It is written only with [`Flags::VALBLK`], and only if the
    /// lock is held in PW or EX.
    #[must_use]
    pub fn value(mut self, bytes: impl AsRef<[u8]>) -> Self {
        self.value = Some(bytes.as_ref().into());
        self
    }

    /// Sets the address of the caller's lock status struct and the callback argument. Both are
    /// passed back when the call completes. Zero keeps the value from the previous call.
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
            return wrong("unlock accepts only CANCEL, FORCEUNLOCK, VALBLK and IVVALBLK");
        }
        if self.flags.contains(Flags::CANCEL | Flags::FORCEUNLOCK) {
            return wrong("CANCEL and FORCEUNLOCK are mutually exclusive");
        }
        if self.flags.contains(Flags::VALBLK) && self.value.is_none() {
            return wrong("VALBLK needs a buffer for the value");
        }
        Ok(())
    }
}

/// The reason why a call was rejected immediately. A rejected call has no effect and produces no
/// completion notice.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
#[non_exhaustive]
pub enum CallError {
    /// The arguments are invalid.
    #[error("invalid call: {why}")]
    Invalid {
        /// A description of the problem.
        why: &'static str,
    },
    /// A request or conversion is pending on the lock. Wait for its completion or cancel it.
    #[error("a request or conversion is pending on the lock; wait for it or cancel it")]
    Busy,
    /// The owner has no such lock, or there is no such orphan lock to adopt.
    #[error("no such lock")]
    NoSuchLock,
    /// The call tried to take over a lock whose owner has exited, but that lock is held in a
    /// different mode than the call requested.
    #[error("the orphan lock is held in a different mode")]
    OtherMode,
    /// The owner has reached its limit on locks and unread notices.
    #[error(
        "the owner has too many locks and unread notices; release some locks and read the notices"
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
    fn invalid_argument_combinations_are_rejected() {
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
    fn names_of_0_to_64_bytes_are_accepted() {
        for name in [&[7; 64][..], &[]] {
            assert!(Call::lock(name, Mode::Pr).check().is_ok());
        }
    }

    #[test]
    fn unlock_validates_its_flags() {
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
