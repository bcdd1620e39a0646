//! Lockspaces and the per-node manager that tracks them.

use core::fmt;
use core::num::NonZero;
use core::pin::Pin;
use core::time::Duration;
use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::sync::{Arc, Mutex, MutexGuard, Weak};

use rm_core::driver::Driver;
use rm_core::error::LostReason;
use rm_core::resource::ResourceType as _;
use rm_core::runtime::{Domain, LockTransaction};
use rm_process::Unpoisoned as _;
use thiserror::Error;

use super::call::{LockId, NAME_MAX};
use super::events::EventCount;
use super::incarnation::{self, IncarnationId, JoinError, Presence};
use super::linux::{NameTable, UnansweredNames};
use super::lock::ManagedLock;
use super::lockspace::Lockspace;
use super::orphans::OrphanedLocks;
use super::rules::ManagerRules;
use super::session::{LockOwner, Owned};
use super::transactions::Transactions;
use crate::credit::DlmType;
use crate::lock::DlmLock;

/// The separator between the parts of a lock's full name: lockspace, incarnation number and lock. A
/// slash keeps the full name human-readable.
const SLASH: u8 = b'/';

/// A background task that the manager asks its caller to spawn.
pub type Task = Pin<Box<dyn Future<Output = ()> + Send>>;

/// A function that returns a future that completes after the given time.
type Sleep = Box<dyn Fn(Duration) -> Task + Send + Sync>;

/// The manager of one node's lockspaces. See the [module documentation](crate::manager) for an
/// example.
#[derive(Debug)]
pub struct Manager {
    node: Arc<ManagerHost>,
    joined: Mutex<BTreeMap<Box<[u8]>, Joined>>,
}

/// The domain, task spawner and other state shared by a manager's lockspaces.
struct ManagerHost {
    domain: Domain,
    spawn: Box<dyn Fn(Task) + Send + Sync>,
    rules: ManagerRules,
    /// Only the Linux rules use this timer.
    sleep: Sleep,
    transactions: Transactions,
    /// All lockspaces that exist, including those that were left or lost and still have locks.
    spaces: Mutex<Vec<Weak<Space>>>,
    /// Counts the locks that were lost while they were held.
    losses: EventCount,
}

impl ManagerHost {
    fn spaces(&self) -> MutexGuard<'_, Vec<Weak<Space>>> {
        self.spaces.lock().unpoisoned()
    }

    fn add_space(&self, space: &Arc<Space>) {
        let mut spaces = self.spaces();
        spaces.retain(|space| space.strong_count() > 0);
        spaces.push(Arc::downgrade(space));
    }

    fn live_spaces(&self) -> impl Iterator<Item = Arc<Space>> {
        let spaces: Vec<_> = self.spaces().iter().filter_map(Weak::upgrade).collect();
        spaces.into_iter()
    }

    fn locks(&self) -> impl Iterator<Item = Arc<ManagedLock>> {
        self.live_spaces().flat_map(|space| space.all_locks())
    }

    /// Returns the time left on the node's shortest lease, if that exceeds `exact_within`.
    /// Otherwise calls `exact`, which need only consider the leases that the caller depends on.
    fn valid_for(
        &self,
        exact_within: Duration,
        exact: impl FnOnce() -> Option<Duration>,
    ) -> Option<Duration> {
        match Driver::of(&self.domain).valid_for() {
            Some(bound) if bound <= exact_within => exact(),
            bound => bound,
        }
    }
}

#[derive(Debug)]
struct Joined {
    space: Arc<Space>,
    /// The number of joins without a matching leave.
    times: u32,
}

/// Specifies whether a join may reuse a lockspace that this node has already joined.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[expect(clippy::exhaustive_enums, reason = "there are only two possibilities")]
pub enum Join {
    /// Succeed even if this node has already joined the lockspace.
    Any,
    /// Fail if this node has already joined the lockspace.
    New,
}

/// An error from leaving a lockspace.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
#[non_exhaustive]
pub enum LeaveError {
    /// The lockspace still contains locks.
    #[error("there are locks in the lockspace")]
    Busy,
    /// This node has not joined the lockspace.
    #[error("this node has not joined the lockspace")]
    NotJoined,
}

impl Manager {
    /// Creates a manager for `domain`, which must have [`DlmType`](crate::DlmType) registered. The
    /// manager calls `spawn` to run one task per lock and one per lockspace.
    pub fn new(domain: Domain, spawn: impl Fn(Task) + Send + Sync + 'static) -> Self {
        let never: Sleep = Box::new(|_| Box::pin(core::future::pending()));
        Self::with(domain, Box::new(spawn), ManagerRules::Native, never)
    }

    /// Creates a manager that follows the rules of the Linux kernel's lock manager, as `libdlm`
    /// programs expect. The main differences from [`new`](Self::new) are:
    ///
    /// * A conversion that is compatible with the granted locks overtakes all waiting requests.
    /// * A value block is discarded with the last lock on its name, and the exit of any owner that
    ///   holds PW or EX invalidates it.
    /// * A lock gets another blocking notice only for a stronger mode, or after another grant.
    /// * An unlock also ends a pending request.
    ///
    /// `sleep` returns a future that completes after the given time. Calls take effect in the order
    /// in which they were made if `spawn` runs tasks on one thread, in the order of their wakeups.
    pub fn with_linux_rules(
        domain: Domain,
        spawn: impl Fn(Task) + Send + Sync + 'static,
        sleep: impl Fn(Duration) -> Task + Send + Sync + 'static,
    ) -> Self {
        Self::with(
            domain,
            Box::new(spawn),
            ManagerRules::Linux,
            Box::new(sleep),
        )
    }

    fn with(
        domain: Domain,
        spawn: Box<dyn Fn(Task) + Send + Sync>,
        rules: ManagerRules,
        sleep: Sleep,
    ) -> Self {
        // Persistent locks protect work that continues after their owner has exited.
        Driver::of(&domain).outlive_process();
        // The manager drops a lost guard at once, while a program or a volume may still use it.
        Driver::of(&domain).outlast_revoked_guards(DlmType::ID);
        Self {
            node: Arc::new(ManagerHost {
                domain,
                spawn,
                rules,
                sleep,
                transactions: Transactions::default(),
                spaces: Mutex::default(),
                losses: EventCount::default(),
            }),
            joined: Mutex::default(),
        }
    }

    fn joined(&self) -> MutexGuard<'_, BTreeMap<Box<[u8]>, Joined>> {
        self.joined.lock().unpoisoned()
    }

    /// Joins a lockspace. The node remains a member until each join has been matched by a leave.
    ///
    /// This method is cancel safe: dropping the future leaves the node's membership unchanged.
    ///
    /// # Errors
    ///
    /// Returns a [`JoinError`] if the name is invalid, `how` requires a new lockspace but the node
    /// has already joined it, or the cluster rejects the request.
    pub async fn join(&self, name: impl AsRef<[u8]>, how: Join) -> Result<Lockspace, JoinError> {
        let name = name.as_ref();
        if name.is_empty() || name.len() > NAME_MAX || name.contains(&SLASH) {
            return Err(JoinError::BadName);
        }
        if let Some(space) = join_again(&mut self.joined(), name, how)? {
            return Ok(space);
        }
        let lock = |end: &[u8]| DlmLock::new(&self.node.domain, [name, end].concat());
        let (presence, incarnation, task) =
            Presence::enter(lock(b"/"), lock(b"/hosts"), self.node.rules).await?;
        let space = Arc::new(Space {
            node: Arc::clone(&self.node),
            name: name.into(),
            incarnation,
            presence,
            names: NameTable::default(),
            unanswered: UnansweredNames::default(),
            ids: Mutex::default(),
            count: Arc::default(),
            orphans: Mutex::default(),
            groups: Mutex::default(),
        });
        self.node.add_space(&space);
        let watched = Arc::downgrade(&space);
        space.spawn(async move {
            task.await;
            watched.upgrade().inspect(|space| space.propagate_loss());
        });
        let mut all = self.joined();
        // Another task may have joined the lockspace in the meantime.
        if let Some(space) = join_again(&mut all, name, how)? {
            return Ok(space);
        }
        let joined = Joined {
            space: Arc::clone(&space),
            times: 1,
        };
        let lost = all.insert(name.into(), joined);
        drop(all);
        if let Some(lost) = lost {
            lost.space.purge(0);
        }
        Ok(Lockspace { space })
    }

    /// Returns the lockspace `name`, if this node has joined it and has not lost it.
    pub fn find(&self, name: impl AsRef<[u8]>) -> Option<Lockspace> {
        let all = self.joined();
        let space = Arc::clone(&all.get(name.as_ref())?.space);
        space.is_valid().then_some(Lockspace { space })
    }

    /// Returns the lockspaces that this node has joined, sorted by name.
    #[must_use]
    pub fn all(&self) -> Vec<Lockspace> {
        let all = self.joined();
        let spaces = all.values().map(|joined| Arc::clone(&joined.space));
        spaces.map(|space| Lockspace { space }).collect()
    }

    /// Returns the number of locks in each lockspace that this node has joined, and in each one
    /// that it has left or lost but that still has locks.
    #[must_use]
    pub fn lock_counts(&self) -> BTreeMap<Box<[u8]>, usize> {
        let joined = self.all().into_iter().filter(|it| it.space.is_valid());
        let mut counts: BTreeMap<Box<[u8]>, _> = joined.map(|it| (it.name().into(), 0)).collect();
        for space in self.node.live_spaces().filter(|space| space.locks() > 0) {
            *counts.entry(space.name.clone()).or_default() += space.locks();
        }
        counts
    }

    /// Leaves a lockspace. Existing sessions continue until they end.
    ///
    /// If `is_forced` is set and no other join remains, also releases the persistent locks of ended
    /// sessions. Repeat the call to release the locks of sessions that end later.
    ///
    /// # Errors
    ///
    /// Returns [`LeaveError::Busy`] if an unforced call would end the membership while locks
    /// remain. Returns [`LeaveError::NotJoined`] if this node has not joined the lockspace.
    pub fn leave(&self, name: impl AsRef<[u8]>, is_forced: bool) -> Result<(), LeaveError> {
        let name = name.as_ref();
        let spaces = self.node.live_spaces();
        let to_purge: Vec<_> = spaces
            .filter(|space| is_forced && *space.name == *name && !space.orphans().is_empty())
            .collect();
        let mut all = self.joined();
        match all.get_mut(name) {
            Some(joined) if joined.times > 1 => {
                joined.times -= 1;
                return Ok(());
            }
            Some(joined) if !is_forced && joined.space.locks() > 0 => return Err(LeaveError::Busy),
            None if to_purge.is_empty() => return Err(LeaveError::NotJoined),
            Some(_) | None => {}
        }
        let left = all.remove(name);
        drop(all);
        if let Some(left) = left {
            left.space.purge(0);
        }
        for space in to_purge {
            space.purge(0);
        }
        Ok(())
    }

    /// Tells the other nodes in a lockspace that this node has left, so that their census
    /// immediately becomes outdated. Takes up to 100 ms.
    ///
    /// Call this after [`leave`](Self::leave), once the lockspace's handles and sessions have been
    /// dropped. This method is cancel safe.
    pub async fn announce_leave(&self, name: impl AsRef<[u8]>) {
        let lock = DlmLock::new(&self.node.domain, [name.as_ref(), b"/"].concat());
        incarnation::announce(&lock).await;
    }

    /// Returns `true` if any lock is held. That includes persistent locks whose owner has exited,
    /// and revoked locks until their deadline.
    #[must_use]
    pub fn holds_any(&self) -> bool {
        self.node.locks().any(|lock| lock.is_held())
            || Driver::of(&self.node.domain).has_outlasting_holds()
    }

    /// Returns how long all held locks stay valid if no lease is renewed, or `None` if no lease
    /// limits them.
    ///
    /// If the remaining validity exceeds `exact_within`, the result may be only a lower bound. This
    /// avoids the cost of checking every lock.
    #[must_use]
    pub fn valid_for(&self, exact_within: Duration) -> Option<Duration> {
        let exact = || shortest_validity(self.node.locks());
        self.node.valid_for(exact_within, exact)
    }

    /// Returns the number of held locks that have expired or been revoked, including orphans.
    #[must_use]
    pub fn losses(&self) -> u64 {
        self.node.losses.get()
    }

    /// Waits until [`losses`](Self::losses) is above `seen`. Cancel safe.
    pub async fn losses_exceed(&self, seen: u64) {
        self.node.losses.exceeds(seen).await;
    }
}

/// Returns the shortest time for which any of `locks` remains valid.
///
/// Stops at the first expired lock, because checking an expired lock also processes its loss. With
/// many locks, that work would keep the caller from reacting before the lease ends.
fn shortest_validity(locks: impl IntoIterator<Item = Arc<ManagedLock>>) -> Option<Duration> {
    let mut shortest = None;
    for left in locks.into_iter().filter_map(|lock| lock.valid_for()) {
        if left.is_zero() {
            return Some(left);
        }
        shortest = Some(left.min(shortest.unwrap_or(left)));
    }
    shortest
}

/// Joins the lockspace again if this node is already a member. Returns `None` if the node is not a
/// member or its membership was lost.
fn join_again(
    all: &mut BTreeMap<Box<[u8]>, Joined>,
    name: &[u8],
    how: Join,
) -> Result<Option<Lockspace>, JoinError> {
    let Some(joined) = all.get_mut(name).filter(|it| it.space.is_valid()) else {
        return Ok(None);
    };
    if how == Join::New {
        return Err(JoinError::Exists);
    }
    joined.times = joined.times.saturating_add(1);
    let space = Arc::clone(&joined.space);
    Ok(Some(Lockspace { space }))
}

impl Drop for Manager {
    fn drop(&mut self) {
        let all = core::mem::take(&mut *self.joined());
        // Release the locks of exited owners, which would otherwise keep their lockspace alive.
        all.values().for_each(|joined| joined.space.purge(0));
    }
}

impl fmt::Debug for ManagerHost {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ManagerHost").finish_non_exhaustive()
    }
}

/// The state of a lockspace.
#[derive(Debug)]
pub(super) struct Space {
    node: Arc<ManagerHost>,
    pub(super) name: Box<[u8]>,
    incarnation: IncarnationId,
    pub(super) presence: Presence,
    pub(super) names: NameTable,
    pub(super) unanswered: UnansweredNames,
    ids: Mutex<LockIds>,
    /// Its reference count tracks the number of locks, because each lock holds a clone.
    count: Arc<()>,
    orphans: Mutex<OrphanedLocks>,
    groups: Mutex<BTreeMap<u32, Weak<LockOwner>>>,
}

/// The lock ID allocator.
#[derive(Debug, Default)]
struct LockIds {
    last: u32,
    used: BTreeMap<LockId, Weak<ManagedLock>>,
}

impl Space {
    fn ids(&self) -> MutexGuard<'_, LockIds> {
        self.ids.lock().unpoisoned()
    }

    pub(super) fn orphans(&self) -> MutexGuard<'_, OrphanedLocks> {
        self.orphans.lock().unpoisoned()
    }

    pub(super) fn groups(&self) -> MutexGuard<'_, BTreeMap<u32, Weak<LockOwner>>> {
        self.groups.lock().unpoisoned()
    }

    /// Returns a token that counts as one lock until it is dropped.
    pub(super) fn count(&self) -> Arc<()> {
        Arc::clone(&self.count)
    }

    pub(super) fn locks(&self) -> usize {
        Arc::strong_count(&self.count) - 1
    }

    /// Returns `true` if this node is still a member of the lockspace. If not, other nodes may have
    /// recreated the lockspace, and this node's locks no longer exclude them.
    pub(super) fn is_valid(&self) -> bool {
        self.presence.guard.is_valid()
    }

    /// Returns `true` if an operator or a changed rule has revoked this node's membership.
    pub(super) fn is_revoked(&self) -> bool {
        self.presence.guard.why_lost() == Some(LostReason::Revoked)
    }

    /// Returns how long this node stays in the lockspace if no lease is renewed.
    pub(super) fn valid_for(&self) -> Option<Duration> {
        self.presence.guard.valid_for()
    }

    /// Returns how long the lockspace and `locks` stay valid. See [`Manager::valid_for`].
    pub(super) fn valid_with(
        &self,
        exact_within: Duration,
        locks: impl FnOnce() -> Vec<Arc<ManagedLock>>,
    ) -> Option<Duration> {
        let of_space = self.valid_for();
        if of_space == Some(Duration::ZERO) {
            return of_space;
        }
        let exact = || shortest_validity(locks());
        let of_locks = self.node.valid_for(exact_within, exact);
        of_locks.into_iter().chain(self.valid_for()).min()
    }

    fn all_locks(&self) -> Vec<Arc<ManagedLock>> {
        self.ids().used.values().filter_map(Weak::upgrade).collect()
    }

    /// Marks all locks and requests as lost if this node is no longer in the lockspace.
    ///
    /// A recreated lockspace uses different lock names, so the old locks cannot block it.
    fn propagate_loss(&self) {
        if !self.is_valid() {
            for lock in self.all_locks() {
                lock.space_lost();
            }
        }
    }

    /// Counts a lock that was lost while it was held.
    pub(super) fn record_loss(&self) {
        self.node.losses.record();
    }

    /// Returns the cluster-wide lock that represents `name` in this lockspace.
    pub(super) fn resource(&self, name: &[u8]) -> DlmLock {
        let incarnation = format!("/{:x}/", self.incarnation);
        let name = [&self.name, incarnation.as_bytes(), name].concat();
        DlmLock::new(self.domain(), name)
    }

    /// Returns the lock that a node holds for as long as it has any lock or request on `name`.
    ///
    /// The name is in hexadecimal, so that a search for a lock's name finds only the lock itself.
    pub(super) fn reference_lock(&self, name: &[u8]) -> DlmLock {
        let mut rest = format!("/{:x}.users/", self.incarnation);
        let digits = name.iter().flat_map(|byte| [byte >> 4, byte & 15]);
        rest.extend(digits.filter_map(|digit| char::from_digit(digit.into(), 16)));
        DlmLock::new(self.domain(), [&self.name, rest.as_bytes()].concat())
    }

    pub(super) fn domain(&self) -> &Domain {
        &self.node.domain
    }

    pub(super) fn rules(&self) -> ManagerRules {
        self.node.rules
    }

    pub(super) fn sleep(&self, duration: Duration) -> Task {
        (self.node.sleep)(duration)
    }

    /// Returns this host's lock transaction with the given number.
    pub(super) fn transaction(&self, number: u64) -> Option<LockTransaction> {
        self.node.transactions.of(&self.node.domain, number)
    }

    pub(super) fn spawn(&self, task: impl Future<Output = ()> + Send + 'static) {
        (self.node.spawn)(Box::pin(task));
    }

    /// Allocates an unused lock ID.
    pub(super) fn new_id(&self, lock: &Weak<ManagedLock>) -> LockId {
        let mut ids = self.ids();
        loop {
            ids.last = ids.last.wrapping_add(1);
            if let Some(id) = NonZero::new(ids.last).map(LockId)
                && let Entry::Vacant(entry) = ids.used.entry(id)
            {
                entry.insert(Weak::clone(lock));
                return id;
            }
        }
    }

    pub(super) fn free_id(&self, id: LockId) {
        self.ids().used.remove(&id);
    }

    pub(super) fn keep_orphan(&self, process: u32, owned: Owned) {
        let lock = Arc::clone(&owned.lock);
        self.orphans().insert(process, owned);
        if !lock.is_held() {
            // The lock was lost while it was being added to the orphan list.
            self.forget_orphan(lock.id());
        }
    }

    /// Removes a lost lock from the orphaned locks.
    pub(super) fn forget_orphan(&self, id: LockId) {
        let lost = self.orphans().remove(id);
        drop(lost);
    }

    /// Releases the locks left behind by `process`, or by all processes if `process` is 0.
    pub(super) fn purge(&self, process: u32) {
        // If the lockspace was lost, count its ownerless locks as lost before releasing them.
        self.propagate_loss();
        let purged = self.orphans().take_all_of(process);
        purged.iter().for_each(|owned| owned.lock.abandon());
    }
}
