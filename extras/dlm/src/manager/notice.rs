//! Notices for lock owners, and the queue that holds them.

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
    /// A call has completed.
    Completed(Completion),
    /// The lock is blocking other requests.
    Blocking {
        /// The lock.
        lock: LockId,
        /// The strongest mode known to be requested by a blocked waiter.
        mode: Mode,
        /// The callback data from the lock's last call.
        callback: Callback,
    },
    /// The lock's conversion deadlocked with another conversion. The lock is being demoted to NL,
    /// and its conversion remains pending.
    Demoted {
        /// The lock.
        lock: LockId,
    },
    /// The lock was lost because this node's lease ended. Its ID is no longer valid.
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
    /// Additional information about a grant.
    pub flags: GrantFlags,
    /// The lock's value block, if the call read it. The old and new modes determine whether a call
    /// reads the value block. The value is empty if it was never written.
    pub value: Option<Arc<Value>>,
    /// The callback data from the call.
    pub callback: Callback,
}

/// The result of a call.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum Status {
    /// The lock is held in the requested mode, or in the fallback mode selected by `ALTPR` or
    /// `ALTCW`.
    Granted,
    /// The lock was released.
    Unlocked,
    /// The request was canceled. A converting lock keeps its previous mode, and a new lock is
    /// discarded.
    Cancelled,
    /// The request was blocked, and the call did not allow waiting.
    Busy,
    /// The request timed out.
    TimedOut,
    /// The request would deadlock, for example because two conversions block each other.
    Deadlock,
    /// The server's access rules deny the request.
    NotAllowed,
    /// The request was refused, for example because a limit was reached.
    Refused,
    /// There is no connection to the server, or the lease was lost.
    NotConnected,
}

impl From<&AcquireError> for Status {
    fn from(error: &AcquireError) -> Self {
        match error {
            AcquireError::Busy { .. } => Self::Busy,
            AcquireError::Timeout { .. } => Self::TimedOut,
            AcquireError::SelfDeadlock { .. } | AcquireError::WouldDeadlock { .. } => {
                Self::Deadlock
            }
            AcquireError::NotAllowed { .. } => Self::NotAllowed,
            AcquireError::SessionLost(_)
            | AcquireError::ShuttingDown
            | AcquireError::Unavailable => Self::NotConnected,
            _ => Self::Refused,
        }
    }
}

bitflags! {
    /// Additional information about a grant. The bit values match `libdlm.h`.
    #[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
    pub struct GrantFlags: u8 {
        /// The lock was temporarily demoted to NL, so data cached under it may be stale.
        const DEMOTED = 0x1;
        /// The value block is possibly stale.
        const VALNOTVALID = 0x2;
        /// The lock was granted in the fallback mode selected by `ALTPR` or `ALTCW`.
        const ALTMODE = 0x4;
    }
}

/// An owner's unread notices.
#[derive(Debug, Default)]
pub(super) struct NoticeQueue {
    notices: VecDeque<Notice>,
    /// For each lock with an unread notice that it blocks other requests, the strongest mode that
    /// those requests ask for.
    blocking: BTreeMap<LockId, Mode>,
}

impl NoticeQueue {
    /// Adds a notice. Blocking notices for the same lock are merged, keeping the strongest mode.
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

    /// Adds a notice without merging it.
    pub(super) fn append(&mut self, notice: Notice) {
        self.notices.push_back(notice);
    }

    pub(super) fn pop(&mut self) -> Option<Notice> {
        let mut notice = self.notices.pop_front()?;
        if let Notice::Blocking { lock, mode, .. } = &mut notice {
            *mode = self.blocking.remove(lock).unwrap_or(*mode);
        }
        Some(notice)
    }

    /// Removes and returns the next completion for the given lock.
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
    fn blocking_notices_merge_and_keep_strongest_mode() {
        let mut queue = NoticeQueue::default();
        queue.push(blocking(1, Mode::Pr));
        queue.push(blocking(2, Mode::Cr));
        queue.push(blocking(1, Mode::Ex));
        queue.push(blocking(1, Mode::Cr));
        assert_eq!(queue.pop(), Some(blocking(1, Mode::Ex)));
        assert_eq!(queue.pop(), Some(blocking(2, Mode::Cr)));
        assert_eq!(queue.pop(), None);
        queue.push(blocking(1, Mode::Cw));
        assert_eq!(
            queue.pop(),
            Some(blocking(1, Mode::Cw)),
            "the earlier notice was already read"
        );
    }
}
