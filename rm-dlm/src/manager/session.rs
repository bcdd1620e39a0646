//! An owner of locks, such as a process: its calls, and its queue of notices.

use core::future::poll_fn;
use core::task::{Context, Poll, Waker};
use core::time::Duration;
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard};

use rm_core::runtime::block_on;
use rm_process::Unpoisoned as _;

use super::call::{Call, CallError, CallTarget, Callback, Flags, LockId, Unlock, ValidCall};
use super::driver::drive;
use super::events::EventCount;
use super::lock::Lock;
use super::machine::{Follows, Left};
use super::notice::{Completion, Notice, NoticeQueue};
use super::space::Space;

/// The most locks and unread notices of an owner.
pub const LOCKS_MAX: usize = 1 << 20;

/// An owner of locks in one lockspace. Cheap to clone; it ends with its last clone, and with it go its locks.
#[derive(Clone, Debug)]
pub struct Session {
    owner: Arc<LockOwner>,
}

/// The state that the clones of a session and the drivers of its locks share.
#[derive(Debug)]
pub(super) struct LockOwner {
    space: Arc<Space>,
    /// The process that it stands for; 0: that of nobody alone.
    process: u32,
    state: Mutex<LockOwnerState>,
    /// Counts the locks that were lost while this owner held them.
    losses: EventCount,
}

#[derive(Debug, Default)]
struct LockOwnerState {
    locks: BTreeMap<LockId, Owned>,
    queue: NoticeQueue,
    /// Those who wait for a notice.
    readers: Vec<Waker>,
}

/// A lock that somebody has, or has left behind.
#[derive(Clone, Debug)]
pub(super) struct Owned {
    pub(super) lock: Arc<Lock>,
    /// By it the lockspace counts them.
    _count: Arc<()>,
}

impl Owned {
    pub(super) fn new(lock: Arc<Lock>, space: &Space) -> Self {
        let _count = space.count();
        Self { lock, _count }
    }
}

impl Session {
    pub(super) fn new(space: Arc<Space>, process: u32) -> Self {
        Self::of(Arc::new(LockOwner {
            space,
            process,
            state: Mutex::default(),
            losses: EventCount::default(),
        }))
    }

    pub(super) const fn of(owner: Arc<LockOwner>) -> Self {
        Self { owner }
    }

    pub(super) const fn owner(&self) -> &Arc<LockOwner> {
        &self.owner
    }

    /// Asks for a lock, or for another mode of one. A [`Completion`] follows, unless a lock was adopted ([`Flags::ORPHAN`]),
    /// which is done at once.
    ///
    /// # Errors
    /// [`CallError`]: nothing was asked for, and nothing follows.
    pub fn lock(&self, call: Call) -> Result<LockId, CallError> {
        let (target, callback) = (call.target.clone(), call.callback);
        let mut request = call.check()?;
        request.transaction = self.owner.space.transaction(request.number);
        match target {
            CallTarget::Lock(id) => {
                let lock = self.owner.find(id)?;
                if self.owner.state().queue.len() >= LOCKS_MAX {
                    return Err(CallError::TooMany);
                }
                lock.convert(request, callback)?;
                Ok(id)
            }
            CallTarget::Name(name) if request.flags.contains(Flags::ORPHAN) => {
                self.adopt(&name, &request, callback)
            }
            CallTarget::Name(name) => self.ask(name, request, callback),
        }
    }

    fn ask(
        &self,
        name: Box<[u8]>,
        request: ValidCall,
        callback: Callback,
    ) -> Result<LockId, CallError> {
        let space = &self.owner.space;
        let mut state = self.owner.state();
        if state.locks.len() + state.queue.len() >= LOCKS_MAX {
            return Err(CallError::TooMany);
        }
        let owner = Arc::downgrade(&self.owner);
        let lock = Arc::new_cyclic(|lock| {
            let (id, space) = (space.new_id(lock), Arc::clone(space));
            Lock::new(id, name, space, owner, callback, request.flags)
        });
        let id = lock.id();
        let owned = Owned::new(Arc::clone(&lock), space);
        state.locks.insert(id, owned);
        drop(state);
        let label = match self.owner.process {
            0 => "a group".into(),
            process => format!("process {process}"),
        };
        space.spawn(drive(lock, request, label));
        Ok(id)
    }

    fn adopt(
        &self,
        name: &[u8],
        request: &ValidCall,
        callback: Callback,
    ) -> Result<LockId, CallError> {
        let owned = self.owner.space.take_orphan(name, request.mode)?;
        let (lock, owner) = (Arc::clone(&owned.lock), Arc::downgrade(&self.owner));
        lock.adopt(owner, callback, request.flags);
        self.owner.state().locks.insert(lock.id(), owned);
        if !lock.is_held() {
            // It was lost in that moment.
            self.owner.forget(lock.id());
            return Err(CallError::NoSuchLock);
        }
        Ok(lock.id())
    }

    /// Releases a lock, or withdraws what is being asked for.
    ///
    /// # Errors
    /// [`CallError`]: nothing changed, and nothing follows.
    pub fn unlock(&self, lock: LockId, unlock: Unlock) -> Result<Follows, CallError> {
        unlock.check()?;
        self.owner.find(lock)?.unlock(unlock)
    }

    /// Returns whether the session holds a lock.
    #[must_use]
    pub fn holds_any(&self) -> bool {
        self.owner.locks().iter().any(|lock| lock.is_held())
    }

    /// Returns `true` if a lock has expired or been revoked while the session held it.
    #[must_use]
    pub fn has_lost_a_lock(&self) -> bool {
        self.owner.losses.get() > 0
    }

    /// Waits until [`has_lost_a_lock`](Self::has_lost_a_lock) is `true`, without taking a notice
    /// from the queue. Cancel safe.
    pub async fn lock_lost(&self) {
        self.owner.losses.exceeds(0).await;
    }

    /// Returns how long the lockspace and all locks of the session stay valid if no lease is
    /// renewed, or `None` if no lease limits them. Returns zero once a lock has been lost.
    ///
    /// A result above `exact_within` may be a lower bound, which is cheaper than visiting each lock.
    #[must_use]
    pub fn valid_for(&self, exact_within: Duration) -> Option<Duration> {
        let owner = &self.owner;
        if self.has_lost_a_lock() {
            return Some(Duration::ZERO);
        }
        let valid_for = owner.space.valid_with(exact_within, || owner.locks());
        // A lock that was lost during the scan is no longer part of the result.
        if self.has_lost_a_lock() {
            return Some(Duration::ZERO);
        }
        valid_for
    }

    /// Releases the orphans of that process; 0: of all. Its own locks too, where it is the owner's process. No notice follows.
    pub fn purge(&self, process: u32) {
        if process == self.owner.process && process != 0 {
            let locks = core::mem::take(&mut self.owner.state().locks);
            locks.values().for_each(|owned| owned.lock.abandon());
        }
        self.owner.space.purge(process);
    }

    /// The next notice. Cancel safe: dropping the future loses none.
    pub async fn next(&self) -> Notice {
        poll_fn(|cx| self.poll_next(cx)).await
    }

    /// The next notice, if there is one.
    #[must_use]
    pub fn try_next(&self) -> Option<Notice> {
        self.owner.state().queue.pop()
    }

    /// The next notice, for those who write their own futures.
    pub fn poll_next(&self, cx: &Context<'_>) -> Poll<Notice> {
        self.owner.poll(cx, NoticeQueue::pop)
    }

    /// The outcome of the last call about that lock, which is not told by [`next`](Self::next) then. Cancel safe.
    ///
    /// It never comes where there was no call, or where its outcome was read before.
    pub async fn outcome(&self, of: LockId) -> Completion {
        poll_fn(|cx| self.owner.poll(cx, |queue| queue.take_outcome(of))).await
    }

    /// As [`outcome`](Self::outcome), and parks this thread until it is there.
    #[must_use]
    pub fn wait_for(&self, outcome_of: LockId) -> Completion {
        block_on(self.outcome(outcome_of))
    }
}

impl LockOwner {
    fn state(&self) -> MutexGuard<'_, LockOwnerState> {
        self.state.lock().unpoisoned()
    }

    fn find(&self, id: LockId) -> Result<Arc<Lock>, CallError> {
        let state = self.state();
        let owned = state.locks.get(&id).ok_or(CallError::NoSuchLock)?;
        Ok(Arc::clone(&owned.lock))
    }

    fn locks(&self) -> Vec<Arc<Lock>> {
        let state = self.state();
        let locks = state.locks.values();
        locks.map(|owned| Arc::clone(&owned.lock)).collect()
    }

    /// Counts a lock that was lost while this owner held it.
    pub(super) fn record_loss(&self) {
        self.losses.record();
    }

    /// A lock is over.
    pub(super) fn forget(&self, id: LockId) {
        let lock = self.state().locks.remove(&id);
        drop(lock);
    }

    pub(super) fn tell(&self, notice: Notice) {
        let mut state = self.state();
        state.queue.push(notice);
        let readers = core::mem::take(&mut state.readers);
        drop(state);
        readers.into_iter().for_each(Waker::wake);
    }

    fn poll<T>(
        &self,
        cx: &Context<'_>,
        take: impl FnOnce(&mut NoticeQueue) -> Option<T>,
    ) -> Poll<T> {
        let mut state = self.state();
        if let Some(taken) = take(&mut state.queue) {
            return Poll::Ready(taken);
        }
        if !state.readers.iter().any(|it| it.will_wake(cx.waker())) {
            state.readers.push(cx.waker().clone());
        }
        Poll::Pending
    }
}

impl Drop for LockOwner {
    fn drop(&mut self) {
        let state = self.state.get_mut().unpoisoned();
        for owned in core::mem::take(&mut state.locks).into_values() {
            match owned.lock.leave() {
                Left::Orphan => self.space.keep_orphan(self.process, owned),
                Left::Released => {}
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Mode;
    use crate::doc::domain;
    use crate::manager::{Join, Manager, Status};

    #[tokio::test]
    async fn an_owner_that_reads_no_notices_can_only_release() {
        let manager = Manager::new(domain(), |task| drop(tokio::spawn(task)));
        let space = manager.join("vg0", Join::New).await.expect("it is free");
        let session = space.session(1);
        let id = session.lock(Call::lock("a", Mode::Pr)).expect("a call");
        assert_eq!(session.outcome(id).await.status, Status::Granted);
        for _ in 0..LOCKS_MAX {
            session.owner.tell(Notice::Demoted { lock: id });
        }
        let calls = [Call::lock("b", Mode::Pr), Call::convert(id, Mode::Ex)];
        for call in calls {
            assert_eq!(session.lock(call), Err(CallError::TooMany));
        }
        assert!(session.unlock(id, Unlock::release()).is_ok());
    }
}
