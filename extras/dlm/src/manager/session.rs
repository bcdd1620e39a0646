//! Sessions. A session represents a lock owner, such as a process, and holds its notice queue.

use core::future::poll_fn;
use core::task::{Context, Poll, Waker};
use core::time::Duration;
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard};

use rm_core::runtime::block_on;
use rm_process::Unpoisoned as _;

use super::call::{Call, CallError, CallTarget, Callback, Flags, LockId, Unlock, ValidCall};
use super::events::EventCount;
use super::lock::ManagedLock;
use super::machine::{Follows, Left};
use super::notice::{Completion, Notice, NoticeQueue};
use super::rules::ManagerRules;
use super::space::Space;
use super::{linux, native};

/// The maximum combined number of locks and unread notices per owner.
pub const LOCKS_MAX: usize = 1 << 20;

/// An owner of locks in one lockspace. Sessions are cheap to clone. Dropping the last clone ends
/// the session and releases its locks, except persistent ones.
#[derive(Clone, Debug)]
pub struct Session {
    owner: Arc<LockOwner>,
    member: Option<Arc<GroupMember>>,
}

/// The number of one of an owner's notice queues.
pub(super) type MemberId = u64;

/// The queue of all sessions that do not have one of their own.
const SHARED_QUEUE: MemberId = 0;

/// A member of a group that has its own notice queue.
#[derive(Debug)]
struct GroupMember {
    owner: Arc<LockOwner>,
    id: MemberId,
}

impl Drop for GroupMember {
    fn drop(&mut self) {
        self.owner.state().queues.remove(&self.id);
        let locks = self.owner.locks();
        for lock in locks.iter().filter(|lock| lock.held().is_none()) {
            // The lock rejects the cancel if another member made the pending call.
            let _ = lock.unlock(self.id, Unlock::cancel());
        }
    }
}

/// The state shared by all clones of a session and by the background tasks of its locks.
#[derive(Debug)]
pub(super) struct LockOwner {
    space: Arc<Space>,
    /// The owner's process ID, or 0 if the owner is a group of processes.
    process: u32,
    state: Mutex<LockOwnerState>,
    /// Counts the locks that were lost while this owner held them.
    losses: EventCount,
}

#[derive(Debug, Default)]
struct LockOwnerState {
    locks: BTreeMap<LockId, Owned>,
    queues: BTreeMap<MemberId, NoticeQueue>,
    last_member: MemberId,
    /// The tasks that are waiting for a notice.
    readers: Vec<Waker>,
}

impl LockOwnerState {
    /// Returns the queue of a session that still exists.
    fn queue(&mut self, member: MemberId) -> &mut NoticeQueue {
        self.queues.entry(member).or_default()
    }
}

/// A reference to a lock. It is kept by the lock's owner or, after the owner has exited, in the
/// lockspace's list of orphan locks.
#[derive(Clone, Debug)]
pub(super) struct Owned {
    pub(super) lock: Arc<ManagedLock>,
    /// Counts this lock in the lockspace's total, which is derived from this `Arc`'s reference
    /// count.
    _count: Arc<()>,
}

impl Owned {
    pub(super) fn new(lock: Arc<ManagedLock>, space: &Space) -> Self {
        let _count = space.count();
        Self { lock, _count }
    }
}

impl Session {
    pub(super) fn new(space: Arc<Space>, process: u32) -> Self {
        Self::of(Arc::new(LockOwner {
            space,
            process,
            state: Mutex::new(LockOwnerState {
                queues: [(SHARED_QUEUE, NoticeQueue::default())].into(),
                ..LockOwnerState::default()
            }),
            losses: EventCount::default(),
        }))
    }

    pub(super) const fn of(owner: Arc<LockOwner>) -> Self {
        Self {
            owner,
            member: None,
        }
    }

    /// Gives this session a notice queue of its own.
    pub(super) fn into_member(mut self) -> Self {
        let mut state = self.owner.state();
        state.last_member += 1;
        let id = state.last_member;
        state.queues.insert(id, NoticeQueue::default());
        drop(state);
        let owner = Arc::clone(&self.owner);
        self.member = Some(Arc::new(GroupMember { owner, id }));
        self
    }

    pub(super) fn member(&self) -> MemberId {
        self.member
            .as_ref()
            .map_or(SHARED_QUEUE, |member| member.id)
    }

    /// Returns the text that identifies the owner in diagnostics.
    pub(super) fn label(&self) -> String {
        let rules = self.owner.space.rules();
        match self.owner.process {
            0 => rules.label("a group"),
            process => rules.label(&format!("process {process}")),
        }
    }

    pub(super) const fn owner(&self) -> &Arc<LockOwner> {
        &self.owner
    }

    /// Requests a new lock or converts an existing one. A [`Completion`] follows, unless the call
    /// takes over a lock whose owner has exited ([`Flags::ORPHAN`]). Such a call takes effect
    /// immediately.
    ///
    /// # Errors
    ///
    /// Returns a [`CallError`] if the call is rejected. No request is made, and no completion
    /// follows.
    pub fn lock(&self, call: Call) -> Result<LockId, CallError> {
        let (target, callback) = (call.target.clone(), call.callback);
        let mut request = match self.owner.space.rules() {
            ManagerRules::Native => call.check()?,
            ManagerRules::Linux => call.without_ignored_flags().check()?,
        };
        request.transaction = self.owner.space.transaction(request.number);
        match target {
            CallTarget::Lock(id) => {
                let lock = self.owner.find(id)?;
                if self.owner.state().queue(self.member()).len() >= LOCKS_MAX {
                    return Err(CallError::TooMany);
                }
                lock.convert(self.member(), request, callback)?;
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
        if state.locks.len() + state.queue(self.member()).len() >= LOCKS_MAX {
            return Err(CallError::TooMany);
        }
        let lock = Arc::new_cyclic(|lock| {
            let (id, space) = (space.new_id(lock), Arc::clone(space));
            ManagedLock::new(id, name, space, self, callback, request.flags)
        });
        let id = lock.id();
        let owned = Owned::new(Arc::clone(&lock), space);
        state.locks.insert(id, owned);
        drop(state);
        match space.rules() {
            ManagerRules::Native => space.spawn(native::drive(lock, request, self.label())),
            ManagerRules::Linux => space.spawn(linux::drive(lock, request, self.label())),
        }
        Ok(id)
    }

    fn adopt(
        &self,
        name: &[u8],
        request: &ValidCall,
        callback: Callback,
    ) -> Result<LockId, CallError> {
        let owned = self.owner.space.orphans().take(name, request.mode)?;
        let lock = Arc::clone(&owned.lock);
        lock.adopt(self, callback, request.flags);
        self.owner.state().locks.insert(lock.id(), owned);
        if !lock.is_held() {
            // The lock was lost while this session was taking it over from its exited owner.
            self.owner.forget(lock.id());
            return Err(CallError::NoSuchLock);
        }
        Ok(lock.id())
    }

    /// Releases a lock or cancels its pending request.
    ///
    /// # Errors
    ///
    /// Returns a [`CallError`] if the call is rejected. The lock is unchanged, and no completion
    /// follows.
    pub fn unlock(&self, lock: LockId, unlock: Unlock) -> Result<Follows, CallError> {
        unlock.check()?;
        self.owner.find(lock)?.unlock(self.member(), unlock)
    }

    /// Returns `true` if the session holds any lock.
    #[must_use]
    pub fn holds_any(&self) -> bool {
        self.owner.locks().iter().any(|lock| lock.is_held())
    }

    /// Returns `true` if a lock has expired or been revoked while the session held it.
    #[must_use]
    pub fn has_lost_a_lock(&self) -> bool {
        self.owner.losses.get() > 0
    }

    /// Waits until [`has_lost_a_lock`](Self::has_lost_a_lock) returns `true`, without taking a
    /// notice from the queue. This method is cancel safe.
    pub async fn lock_lost(&self) {
        self.owner.losses.exceeds(0).await;
    }

    /// Returns how long the lockspace and all locks of the session stay valid if no lease is
    /// renewed, or `None` if no lease limits them. Returns zero once a lock has been lost.
    ///
    /// If the remaining validity exceeds `exact_within`, the result may be only a lower bound. This
    /// avoids the cost of checking every lock.
    #[must_use]
    pub fn valid_for(&self, exact_within: Duration) -> Option<Duration> {
        let owner = &self.owner;
        if self.has_lost_a_lock() {
            return Some(Duration::ZERO);
        }
        let valid_for = owner.space.valid_with(exact_within, || owner.locks());
        // Check for lost locks again, because the duration computed above ignores any lock that was
        // lost during the computation.
        if self.has_lost_a_lock() {
            return Some(Duration::ZERO);
        }
        valid_for
    }

    /// Releases the persistent locks that `process` left behind when it exited, or those of all
    /// processes if `process` is 0. If `process` is this session's process, also releases the
    /// session's own locks, and under the Linux rules only those. No notices follow.
    pub fn purge(&self, process: u32) {
        if process == self.owner.process && process != 0 {
            let locks = core::mem::take(&mut self.owner.state().locks);
            locks.values().for_each(|owned| owned.lock.abandon());
            if self.owner.space.rules() == ManagerRules::Linux {
                return;
            }
        }
        self.owner.space.purge(process);
    }

    /// Waits for the next notice. This method is cancel safe: dropping the future does not lose a
    /// notice.
    pub async fn next(&self) -> Notice {
        poll_fn(|cx| self.poll_next(cx)).await
    }

    /// Returns the next notice, or `None` if the queue is empty.
    #[must_use]
    pub fn try_next(&self) -> Option<Notice> {
        self.owner.state().queue(self.member()).pop()
    }

    /// Polls for the next notice. Use this to implement your own future.
    pub fn poll_next(&self, cx: &Context<'_>) -> Poll<Notice> {
        self.owner.poll(cx, self.member(), NoticeQueue::pop)
    }

    /// Waits for the completion of a call on the given lock and removes it from the queue, so that
    /// [`next`](Self::next) does not return it. This method is cancel safe.
    ///
    /// The future never completes if no call was made or if the completion has already been read.
    pub async fn outcome(&self, of: LockId) -> Completion {
        poll_fn(|cx| {
            self.owner
                .poll(cx, self.member(), |queue| queue.take_outcome(of))
        })
        .await
    }

    /// Blocks the current thread until the call completes. See [`outcome`](Self::outcome).
    #[must_use]
    pub fn wait_for(&self, outcome_of: LockId) -> Completion {
        block_on(self.outcome(outcome_of))
    }
}

impl LockOwner {
    fn state(&self) -> MutexGuard<'_, LockOwnerState> {
        self.state.lock().unpoisoned()
    }

    fn find(&self, id: LockId) -> Result<Arc<ManagedLock>, CallError> {
        let state = self.state();
        let owned = state.locks.get(&id).ok_or(CallError::NoSuchLock)?;
        Ok(Arc::clone(&owned.lock))
    }

    fn locks(&self) -> Vec<Arc<ManagedLock>> {
        let state = self.state();
        let locks = state.locks.values();
        locks.map(|owned| Arc::clone(&owned.lock)).collect()
    }

    /// Counts a lock that was lost while this owner held it.
    pub(super) fn record_loss(&self) {
        self.losses.record();
    }

    /// Removes a finished lock.
    pub(super) fn forget(&self, id: LockId) {
        let lock = self.state().locks.remove(&id);
        drop(lock);
    }

    /// Queues a notice for `member`, unless its session has ended.
    pub(super) fn push_notice(&self, member: MemberId, notice: Notice) {
        let mut state = self.state();
        match (state.queues.get_mut(&member), self.space.rules()) {
            (Some(queue), ManagerRules::Native) => queue.push(notice),
            // Under the Linux rules, a grant is followed by at most one blocking notice per mode.
            (Some(queue), ManagerRules::Linux) => queue.append(notice),
            (None, _) => return,
        }
        let readers = core::mem::take(&mut state.readers);
        drop(state);
        readers.into_iter().for_each(Waker::wake);
    }

    fn poll<T>(
        &self,
        cx: &Context<'_>,
        member: MemberId,
        take: impl FnOnce(&mut NoticeQueue) -> Option<T>,
    ) -> Poll<T> {
        let mut state = self.state();
        if let Some(taken) = take(state.queue(member)) {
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
    async fn owner_with_full_notice_queue_can_only_release() {
        let manager = Manager::new(domain(), |task| drop(tokio::spawn(task)));
        let space = manager
            .join("vg0", Join::New)
            .await
            .expect("the lockspace should be new");
        let session = space.session(1);
        let id = session
            .lock(Call::lock("a", Mode::Pr))
            .expect("the call should be valid");
        assert_eq!(session.outcome(id).await.status, Status::Granted);
        for _ in 0..LOCKS_MAX {
            session
                .owner
                .push_notice(SHARED_QUEUE, Notice::Demoted { lock: id });
        }
        let calls = [Call::lock("b", Mode::Pr), Call::convert(id, Mode::Ex)];
        for call in calls {
            assert_eq!(session.lock(call), Err(CallError::TooMany));
        }
        assert!(session.unlock(id, Unlock::release()).is_ok());
    }
}
