//! Notices to an owner, and their queue.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use bitflags::bitflags;
use rm_core::runtime::AcquireError;
use rm_core::value::Value;

use super::call::{Callback, LockId};
use crate::mode::Mode;

/// A notice to the owner of a lock.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Notice {
    /// A call is over.
    Completed(Completion),
    /// Others wait because of a lock.
    Blocking {
        /// The lock.
        lock: LockId,
        /// The strongest mode that one of them asks for, as far as that is known.
        mode: Mode,
        /// The numbers that came with the lock's last call.
        callback: Callback,
    },
    /// A conversion met another one, and each waits for the other: the lock goes down to NL now, and goes on asking.
    Demoted {
        /// The lock.
        lock: LockId,
    },
    /// A lock is held no longer, since the lease of this node is over. It is gone.
    Lost {
        /// The lock.
        lock: LockId,
    },
}

/// The outcome of a call.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Completion {
    /// The lock.
    pub lock: LockId,
    /// The result.
    pub status: Status,
    /// The particulars of a grant.
    pub flags: GrantFlags,
    /// The value block, where the change of mode reads it; empty where none was written.
    pub value: Option<Arc<Value>>,
    /// The numbers that came with the call.
    pub callback: Callback,
}

/// The result of a call.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum Status {
    /// The lock is held in the mode that was asked for, or in the other one that would do.
    Granted,
    /// The lock is gone.
    Unlocked,
    /// The request was withdrawn. A lock that was to convert has the mode that it had; a new one is gone.
    Cancelled,
    /// Somebody is in the way, and the call was not to wait.
    Busy,
    /// It waited as long as it was to wait.
    TimedOut,
    /// Another conversion waits for this lock, and this one for that.
    Deadlock,
    /// A rule of the server forbids it.
    NotAllowed,
    /// A limit is reached.
    Refused,
    /// There is no connection to the server, or the lease was lost.
    NotConnected,
}

impl From<&AcquireError> for Status {
    fn from(error: &AcquireError) -> Self {
        match error {
            AcquireError::Busy { .. } => Self::Busy,
            AcquireError::Timeout { .. } => Self::TimedOut,
            AcquireError::WouldDeadlock { .. } => Self::Deadlock,
            AcquireError::NotAllowed { .. } => Self::NotAllowed,
            AcquireError::SessionLost(_)
            | AcquireError::ShuttingDown
            | AcquireError::Unavailable => Self::NotConnected,
            _ => Self::Refused,
        }
    }
}

bitflags! {
    /// The particulars of a grant, with the bits of `libdlm.h`.
    #[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
    pub struct GrantFlags: u8 {
        /// The lock was in NL in between: what its owner knew may be out of date.
        const DEMOTED = 0x1;
        /// The value block is not to be relied on.
        const VALNOTVALID = 0x2;
        /// It was granted in the other mode.
        const ALTMODE = 0x4;
    }
}

/// The notices that an owner has not read.
#[derive(Debug, Default)]
pub(super) struct NoticeQueue {
    notices: VecDeque<Notice>,
    /// The strongest mode of each blocking notice in the queue.
    blocking: BTreeMap<LockId, Mode>,
}

impl NoticeQueue {
    /// Adds a notice. A blocking one of which there is one for that lock makes that one stronger.
    pub(super) fn push(&mut self, notice: Notice) {
        if let Notice::Blocking { lock, mode, .. } = notice {
            let known = self.blocking.get(&lock).copied();
            self.blocking
                .insert(lock, known.map_or(mode, |known| known.max(mode)));
            if known.is_some() {
                return;
            }
        }
        self.notices.push_back(notice);
    }

    pub(super) fn pop(&mut self) -> Option<Notice> {
        let mut notice = self.notices.pop_front()?;
        if let Notice::Blocking { lock, mode, .. } = &mut notice {
            *mode = self.blocking.remove(lock).unwrap_or(*mode);
        }
        Some(notice)
    }

    /// Takes out the next outcome of a call about that lock.
    pub(super) fn take_outcome(&mut self, of: LockId) -> Option<Completion> {
        let is_it = |notice: &Notice| matches!(notice, Notice::Completed(done) if done.lock == of);
        let at = self.notices.iter().position(is_it)?;
        match self.notices.remove(at) {
            Some(Notice::Completed(done)) => Some(done),
            _ => None,
        }
    }

    pub(super) fn len(&self) -> usize {
        self.notices.len()
    }
}

#[cfg(test)]
mod tests {
    use core::num::NonZero;

    use super::*;

    fn blocking(lock: u32, mode: Mode) -> Notice {
        Notice::Blocking {
            lock: LockId(NonZero::new(lock).expect("not zero")),
            mode,
            callback: Callback::default(),
        }
    }

    #[test]
    fn of_blocking_notices_one_is_queued_for_a_lock_with_the_strongest_mode() {
        let mut queue = NoticeQueue::default();
        queue.push(blocking(1, Mode::Pr));
        queue.push(blocking(2, Mode::Cr));
        queue.push(blocking(1, Mode::Ex));
        queue.push(blocking(1, Mode::Cr));
        assert_eq!(queue.pop(), Some(blocking(1, Mode::Ex)));
        assert_eq!(queue.pop(), Some(blocking(2, Mode::Cr)));
        assert_eq!(queue.pop(), None);
        queue.push(blocking(1, Mode::Cw));
        assert_eq!(queue.pop(), Some(blocking(1, Mode::Cw)), "it was read");
    }
}
