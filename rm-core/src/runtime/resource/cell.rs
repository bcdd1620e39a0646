//! The mutex-protected state of a resource, which is stored in either full or compact form.
//!
//! A resource cannot be freed while handles point to it. An idle resource instead keeps only its
//! name and fast path. The rest of its state, which takes most of the memory, is replaced with a
//! [compact ledger](crate::runtime::resource::compact).
//!
//! A lock's state is also compacted as soon as a single caller has fetched the lock from the
//! creditor and received its guard. The state stays compact when that guard is released, and when
//! the eviction sweep frees a resource that has no handles.
//!
//! **Invariants.** A compacted resource has no callers except at most one holder. It has no
//! deadline and no graceful shutdown, and its fast path is closed. Compaction therefore loses only
//! the state that it deliberately discards, and every event must lock the resource. Releases and
//! the eviction sweep operate directly on the compact form. Locking the resource for any other
//! purpose expands the ledger.
//!
//! **Cost.** The first use of a compacted resource after each idle period rebuilds its state
//! machine.

use core::mem;
use core::ops::{Deref, DerefMut};
use std::sync::Arc;

use super::{EndingHold, Resource, ResourceState};
use crate::counters::{self, VISITS};
use crate::id::{PeerId, Token};
use crate::owner::{CompactHold, CompactOwner, level_in};
use crate::policy::Policy;
use crate::resource::{ResourceType, reported_mode};
use crate::runtime::context::eviction::{EvictionVerdict, Round};
use crate::runtime::resource::compact::CompactLedger;
use crate::runtime::resource::debtor_index::DebtorRelation;
use crate::runtime::resource::slots::{SlotState, Slots};
use crate::runtime::routing::routes::CreditorLink;
use crate::runtime::stats::totals::Totals;
use crate::sync::{MutexGuard, Ordering};

/// The contents of a resource's mutex: its ledger in full or compact form.
pub(super) enum ResourceCell<T: ResourceType> {
    Full(Box<ResourceState<T>>),
    Compact(CompactCell<T>),
}

/// The compact state of a resource that is still allocated. It includes the few fields that the
/// resource's handles and its single holder need.
pub(super) struct CompactCell<T: ResourceType> {
    ledger: CompactLedger<T>,
    policy: Policy,
    link: Option<Arc<CreditorLink>>,
    seen: u32,
    /// The generation number in the holder's token, or in the next caller's if there is no holder.
    /// Keeping it ensures that no token is issued twice.
    generation: u32,
    hold: Option<Box<CompactHold<T::Credit>>>,
}

/// A mutex guard for a resource whose state is in full (uncompacted) form.
pub(in crate::runtime) struct LockedLedger<'a, T: ResourceType>(MutexGuard<'a, ResourceCell<T>>);

impl<T: ResourceType> Deref for LockedLedger<'_, T> {
    type Target = ResourceState<T>;

    #[inline]
    fn deref(&self) -> &ResourceState<T> {
        match &*self.0 {
            ResourceCell::Full(inner) => inner,
            ResourceCell::Compact(_) => unreachable!("the ledger is expanded when it is locked"),
        }
    }
}

impl<T: ResourceType> DerefMut for LockedLedger<'_, T> {
    #[inline]
    fn deref_mut(&mut self) -> &mut ResourceState<T> {
        match &mut *self.0 {
            ResourceCell::Full(inner) => inner,
            ResourceCell::Compact(_) => unreachable!("the ledger is expanded when it is locked"),
        }
    }
}

impl<T: ResourceType> CompactCell<T> {
    /// Returns the compact form of the resource's state machine.
    pub(super) const fn owner(&self) -> &CompactOwner<T::Credit> {
        &self.ledger.owner
    }

    /// Returns `true` if the resource has a hold on credit borrowed from `peer`.
    pub(super) fn is_held_over(&self, peer: PeerId) -> bool {
        self.hold.is_some() && self.ledger.owner.creditor() == Some(peer)
    }
}

impl<T: ResourceType> Resource<T> {
    /// Locks the resource and expands its state if it is compact, without closing the fast path.
    #[inline(always)]
    pub(super) fn lock_expanded(&self) -> LockedLedger<'_, T> {
        counters::count(&VISITS, 1);

        let mut ledger = self.inner.lock();
        if let ResourceCell::Compact(compact) = &*ledger {
            let inner = self.expand(compact);
            *ledger = ResourceCell::Full(inner);
        }

        LockedLedger(ledger)
    }

    /// Rebuilds the full state of a compacted resource.
    #[cold]
    #[inline(never)]
    fn expand(&self, compact: &CompactCell<T>) -> Box<ResourceState<T>> {
        let capital = self.capital.clone();
        let owner = compact
            .ledger
            .restore(&self.context, capital, compact.policy);
        let mut inner = Box::new(ResourceState {
            link: compact.link.clone(),
            age: compact.ledger.age,
            seen: compact.seen,
            asked_acquires: compact.ledger.has_asked.into(),
            slots: Slots::after(compact.generation),
            ..ResourceState::new(owner)
        });

        // The slots resume at the stored generation, so the holder's guard keeps a valid token.
        if let Some(hold) = &compact.hold {
            let fence = inner.owner.restore_hold(inner.slots.vacant(), hold);
            inner.slots.insert(SlotState::Held(fence));
        }

        inner
    }

    /// Compacts the ledger if it is inactive and has not been used since the last eviction sweep.
    /// Returns the previous state, which the caller must drop without holding a lock.
    pub(in crate::runtime) fn compact_in_cell(&self) -> Option<Box<ResourceState<T>>> {
        let mut inner = self.lock();

        // An open fast path counts as a use, because its callers do not set the `used` flag.
        // Relaxed: the `used` flag is only set while the mutex is held.
        let is_used = inner.keep_closed() || self.used.load(Ordering::Relaxed);
        let compact = inner.compacted().filter(|_| !is_used)?;
        self.replace(inner, compact)
    }

    /// Unlocks the resource after a caller has received its guard. If the resource has had no other
    /// caller, its state is compacted to save memory, because the caller may be holding a large
    /// number of locks.
    pub(super) fn unlock_granted(&self, inner: LockedLedger<'_, T>) {
        let is_first =
            (inner.asked_acquires, inner.cached_acquires) == (1, 0) && !self.returns_on_release();
        let compact = is_first.then(|| inner.compacted()).flatten();

        match compact.filter(|compact| compact.hold.is_some()) {
            Some(compact) => drop(self.replace(inner, compact)),
            None => self.unlock(inner),
        }
    }

    /// Replaces the ledger with its compact form and unlocks the resource. Returns the previous
    /// state, which contains the request counters that the compact form does not keep.
    fn replace(
        &self,
        mut inner: LockedLedger<'_, T>,
        compact: CompactCell<T>,
    ) -> Option<Box<ResourceState<T>>> {
        // The compact ledger now accounts for this cache miss, which must not be counted twice.
        inner.asked_acquires -= u64::from(compact.ledger.has_asked);

        // A compact resource has no deadline, and it could not remove the timer entry later.
        if let Some(armed) = inner.armed.take() {
            self.context.timers.remove(armed);
        }

        match mem::replace(&mut *inner.0, ResourceCell::Compact(compact)) {
            ResourceCell::Full(inner) => Some(inner),
            ResourceCell::Compact(_) => None,
        }
    }

    /// Calls `read` on the resource's state if that state is compact, without expanding it.
    pub(super) fn read_compact<R>(&self, read: impl FnOnce(&CompactCell<T>) -> R) -> Option<R> {
        counters::count(&VISITS, 1);
        match &*self.inner.lock() {
            ResourceCell::Full(_) => None,
            ResourceCell::Compact(compact) => Some(read(compact)),
        }
    }

    /// Returns `true` if the resource's state is in full (uncompacted) form.
    pub(in crate::runtime) fn is_awake(&self) -> bool {
        self.read_compact(|_| ()).is_none()
    }

    /// Returns `true` if the resource is still recovering its loans after a change of root. This
    /// does not expand a compacted resource.
    pub(in crate::runtime) fn is_recovering(&self) -> bool {
        counters::count(&VISITS, 1);
        match &*self.inner.lock() {
            ResourceCell::Full(inner) => inner.owner.is_recovering(),
            ResourceCell::Compact(compact) => compact.owner().is_recovering(),
        }
    }

    /// Returns the eviction decision for a compacted resource without expanding it, or `None` if
    /// the resource is not compacted. `is_free` is `true` if no handle to the resource remains.
    pub(in crate::runtime) fn compact_verdict(
        &self,
        round: &mut Round,
        is_free: bool,
    ) -> Option<EvictionVerdict<T::Credit>> {
        counters::count(&VISITS, 1);
        let ResourceCell::Compact(CompactCell { ledger, hold, .. }) = &mut *self.inner.lock()
        else {
            return None;
        };

        // Relaxed: the `used` flag is only set while the mutex is held.
        let was_used = self.used.swap(false, Ordering::Relaxed);
        if was_used || hold.is_some() {
            ledger.age.refresh(round.now);
        }

        if hold.is_some() {
            // The release of a first use does not notify the sweep.
            round.is_busy |= ledger.age.is_first_use();
            return Some(EvictionVerdict::Stay);
        }

        round.is_busy |= was_used;
        let verdict = if was_used {
            EvictionVerdict::Stay
        } else {
            ledger.verdict(round)
        };

        // Moving the ledger into the shard frees the resource, so no handle may remain.
        Some(match verdict {
            EvictionVerdict::Stay if is_free => {
                EvictionVerdict::CompactInShard(ledger.owner.clone(), ledger.age)
            }
            verdict => verdict,
        })
    }

    /// Locks the resource for a release and closes its fast path. A compacted resource has one hold
    /// and no waiters, so in that case this releases the hold directly and returns `None`.
    #[inline]
    pub(super) fn lock_or_release(
        &self,
        token: Token,
        ending_hold: &mut Option<EndingHold>,
    ) -> Option<LockedLedger<'_, T>> {
        counters::count(&VISITS, 1);
        let mut cell = self.inner.lock();
        let ResourceCell::Compact(compact) = &mut *cell else {
            return Some(self.close_fast_path(LockedLedger(cell)));
        };

        // The next caller must get a new generation, or it would receive the same token.
        let hold = compact
            .hold
            .take_if(|_| token.generation == compact.generation)?;
        compact.generation = compact.generation.wrapping_add(1);

        if self.context.observer.is_some() {
            let owner = &compact.ledger.owner;
            let level = level_in::<T>(owner.held(&hold)?, owner.classes(), &self.capital);
            *ending_hold = Some(EndingHold {
                mode: reported_mode::<T>(&self.key, &level, &self.capital),
                since: hold.since,
            });
        }

        None
    }

    /// Returns `true` if the debtor uses the resource or is waiting for it, as selected by
    /// `relation`. This neither expands a compacted resource nor counts as a use.
    pub(in crate::runtime) fn concerns(&self, debtor: PeerId, relation: DebtorRelation) -> bool {
        counters::count(&VISITS, 1);
        match (&*self.inner.lock(), relation) {
            (ResourceCell::Full(inner), DebtorRelation::Known) => {
                inner.owner.is_concerned_with(debtor)
            }
            (ResourceCell::Full(inner), DebtorRelation::Waits) => {
                let mut waiting = inner.owner.waiting();
                waiting.any(|waiting| waiting.debtor == Some(debtor))
            }
            (ResourceCell::Compact(compact), relation) => compact.ledger.concerns(debtor, relation),
        }
    }

    /// Returns the resource's statistics if it is compacted.
    pub(super) fn compact_totals(&self) -> Option<Totals> {
        let (totals, held_since) = self.read_compact(|compact| {
            let totals = compact.ledger.totals();
            (totals, compact.hold.as_ref().map(|hold| hold.since))
        })?;

        let held = held_since.map(|since| self.context.host.now().since(since));
        Some(Totals {
            holds: held.is_some().into(),
            oldest_hold: held.unwrap_or_default(),
            ..totals
        })
    }
}

impl<T: ResourceType> ResourceState<T> {
    /// Returns the compact form of this state, or `None` if it cannot be compacted.
    pub(super) fn compacted(&self) -> Option<CompactCell<T>> {
        // Every field is listed, so that a new field cannot be discarded by accident.
        let Self {
            owner,
            slots,
            fast_holders,
            link,
            next_link,
            // Ignored: a resource that can be compacted has no loan to claim, so no claim is
            // pending.
            open_claim: _,
            seen,
            // Ignored: any timer that is still armed belongs to a request that has already been
            // served.
            armed: _,
            fx,
            age,
            drains,
            kept,
            last_note: _,
            // The compact form omits the request counters, because they are added to the totals for
            // all resources.
            cached_acquires: _,
            visited_at: _,
            asked_acquires,
        } = self;

        // The compact form has no place for any of this state.
        let is_used = fast_holders.is_recorded() || !kept.is_empty();
        let has_pending_work = !fx.is_empty() || next_link.is_some() || !drains.is_empty();
        if is_used || has_pending_work {
            return None;
        }

        let (compact, hold, generation) = if slots.are_used() {
            // `replace` moves one cache miss into the compact ledger, so there must be one.
            let token = slots.only_holder().filter(|_| *asked_acquires > 0)?;
            let (compact, hold) = owner.compact_held(token)?;
            (compact, Some(Box::new(hold)), token.generation)
        } else {
            (owner.compact()?, None, slots.generation())
        };

        Some(CompactCell {
            ledger: CompactLedger {
                owner: compact,
                age: *age,
                has_asked: hold.is_some(),
            },
            policy: owner.policy(),
            link: link.clone(),
            seen: *seen,
            generation,
            hold,
        })
    }

    /// Returns this resource's request counters.
    pub(crate) fn counted(&self) -> Totals {
        Totals {
            cached_acquires: self.cached_acquires,
            asked_acquires: self.asked_acquires,
            ..Totals::default()
        }
    }
}
