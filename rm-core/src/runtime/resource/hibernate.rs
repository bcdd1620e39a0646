//! A hibernated book: what is left of a resource that nobody uses while somebody keeps its handle.
//!
//! A resource without handles is *compacted* in its shard ([`shard`](crate::runtime::shard)): it is gone, and its place has the
//! numbers.
//! One whose handles are kept has to stay where they point to. So it keeps its name and its gate, and the rest of it, most
//! of its memory, is exchanged for the same numbers.
//!
//! So it is with a lock that one caller has fetched from its creditor and holds: from the moment at which it has its guard.
//! The release of that hold does not wake the book, nor does its compaction when the last handle is gone.
//!
//! **Invariants.** A hibernated book has no caller but that holder, no deadline, no drain, and a closed gate; its owner is one that may be
//! compacted. So nothing is lost but what compaction forgets, and nothing can happen that does not lock the resource. The
//! release and the reclaimer work on the numbers. Whoever locks it for anything else wakes it: outside of this file
//! nobody meets a hibernated book.
//!
//! **Cost.** Waking makes the owner anew from its numbers, once after each time of disuse.

use core::mem;
use core::ops::{Deref, DerefMut};
use std::sync::Arc;

use super::{Parting, Resource, ResourceState};
use crate::id::{PeerId, Token};
use crate::owner::{CompactHold, CompactOwner, Owner, level_in};
use crate::policy::Policy;
use crate::resource::ResourceType;
use crate::runtime::debtors::Concern;
use crate::runtime::eviction::{Age, EvictionVerdict, Round};
use crate::runtime::routes::CreditorLink;
use crate::runtime::slots::{SlotState, Slots};
use crate::runtime::totals::Totals;
use crate::runtime::visits;
use crate::sync::{MutexGuard, Ordering};
use crate::time::Time;

/// The contents of a resource's mutex: its book, awake or hibernated.
pub(super) enum ResourceCell<T: ResourceType> {
    Awake(Box<ResourceState<T>>),
    Hibernated(Hibernated<T>),
}

/// A hibernated book.
pub(super) struct Hibernated<T: ResourceType> {
    owner: CompactOwner<T::Credit>,
    policy: Policy,
    link: Option<Arc<CreditorLink>>,
    age: Age,
    seen: u32,
    /// The holder's, or else the next caller's: so that no token is given twice.
    generation: u32,
    /// One request that had to ask is counted here: that of the hold, also after its release.
    has_asked: bool,
    hold: Option<Box<CompactHold<T::Credit>>>,
}

/// A locked book, awake.
pub(in crate::runtime) struct LockedBook<'a, T: ResourceType>(MutexGuard<'a, ResourceCell<T>>);

impl<T: ResourceType> Deref for LockedBook<'_, T> {
    type Target = ResourceState<T>;

    #[inline]
    fn deref(&self) -> &ResourceState<T> {
        match &*self.0 {
            ResourceCell::Awake(inner) => inner,
            ResourceCell::Hibernated(_) => unreachable!("it was woken when it was locked"),
        }
    }
}

impl<T: ResourceType> DerefMut for LockedBook<'_, T> {
    #[inline]
    fn deref_mut(&mut self) -> &mut ResourceState<T> {
        match &mut *self.0 {
            ResourceCell::Awake(inner) => inner,
            ResourceCell::Hibernated(_) => unreachable!("it was woken when it was locked"),
        }
    }
}

/// A summary of a hibernated book, which is read without waking it.
pub(in crate::runtime) struct HibernatedSummary {
    has_asked: bool,
    debtors: usize,
    /// The time since which it is held, if it is.
    pub(in crate::runtime) held_since: Option<Time>,
    pub(in crate::runtime) creditor: Option<PeerId>,
}

impl<T: ResourceType> Resource<T> {
    /// Locks it, and leaves its gate as it is.
    #[inline]
    pub(super) fn wake(&self) -> LockedBook<'_, T> {
        visits::count(1);
        let mut book = self.inner.lock();
        if let ResourceCell::Hibernated(hibernated) = &*book {
            let inner = self.woken(hibernated);
            *book = ResourceCell::Awake(inner);
        }
        LockedBook(book)
    }

    #[cold]
    fn woken(&self, hibernated: &Hibernated<T>) -> Box<ResourceState<T>> {
        let settings = Arc::clone(&self.context.owner_settings);
        let epoch = self.context.epoch();
        let owner = Owner::restore(settings, self.capital.clone(), epoch, &hibernated.owner);
        let mut inner = Box::new(ResourceState {
            link: hibernated.link.clone(),
            age: hibernated.age,
            seen: hibernated.seen,
            asked_acquires: hibernated.has_asked.into(),
            slots: Slots::after(hibernated.generation),
            ..ResourceState::new(owner.with_policy(hibernated.policy))
        });
        if let Some(hold) = &hibernated.hold {
            let fence = inner.owner.restore_hold(inner.slots.vacant(), hold);
            inner.slots.insert(SlotState::Held(fence));
        }
        inner
    }

    /// Hibernates it, if nothing happens in it and it was not used since the reclaimer's last visit. Returns what it had,
    /// to be dropped without a lock.
    pub(in crate::runtime) fn hibernate(&self) -> Option<Box<ResourceState<T>>> {
        let mut inner = self.lock();
        // Relaxed: the mutex is held by whoever sets it.
        let is_used = inner.leave_closed() || self.used.load(Ordering::Relaxed);
        let hibernated = inner.hibernated().filter(|_| !is_used)?;
        self.replace(inner, hibernated)
    }

    /// Unlocks it for a caller that has just got its guard. Where nobody else has used the book, it hibernates: it may well
    /// be one of very many.
    pub(super) fn unlock_granted(&self, inner: LockedBook<'_, T>) {
        let is_first = (inner.asked_acquires, inner.cached_acquires) == (1, 0);
        let hibernated = is_first.then(|| inner.hibernated()).flatten();
        match hibernated.filter(|hibernated| hibernated.hold.is_some()) {
            Some(hibernated) => drop(self.replace(inner, hibernated)),
            None => self.unlock(inner),
        }
    }

    /// Puts the hibernated book in place, and unlocks it. Returns the former, with the counts that are not kept.
    fn replace(
        &self,
        mut inner: LockedBook<'_, T>,
        hibernated: Hibernated<T>,
    ) -> Option<Box<ResourceState<T>>> {
        inner.asked_acquires -= u64::from(hibernated.has_asked);
        if let Some(armed) = inner.armed.take() {
            self.context.timers.remove(armed);
        }
        match mem::replace(&mut *inner.0, ResourceCell::Hibernated(hibernated)) {
            ResourceCell::Awake(inner) => Some(inner),
            ResourceCell::Hibernated(_) => None,
        }
    }

    /// The summary of its book while it is hibernated.
    pub(in crate::runtime) fn hibernated(&self) -> Option<HibernatedSummary> {
        visits::count(1);
        match &*self.inner.lock() {
            ResourceCell::Awake(_) => None,
            ResourceCell::Hibernated(hibernated) => Some(HibernatedSummary {
                has_asked: hibernated.has_asked,
                debtors: hibernated.owner.debtors(),
                held_since: hibernated.hold.as_ref().map(|hold| hold.since),
                creditor: hibernated.owner.creditor(),
            }),
        }
    }

    /// Returns the reclaimer's verdict on a hibernated book, without waking it; `None` if the book is awake. `is_free`: no handle
    /// is left.
    pub(in crate::runtime) fn judge_hibernated(
        &self,
        round: &mut Round,
        is_free: bool,
    ) -> Option<EvictionVerdict<T::Credit>> {
        visits::count(1);
        let ResourceCell::Hibernated(book) = &mut *self.inner.lock() else {
            return None;
        };
        // Relaxed: the mutex is held by whoever sets it.
        let was_used = self.used.swap(false, Ordering::Relaxed);
        if was_used || book.hold.is_some() {
            book.age.refresh(round.now);
        }
        if book.hold.is_some() {
            return Some(EvictionVerdict::Stay);
        }
        round.is_busy |= was_used;
        let verdict = if !was_used && book.owner.has_spare() {
            book.age.verdict::<T>(round, book.owner.debtors())
        } else {
            EvictionVerdict::Stay
        };
        Some(match verdict {
            EvictionVerdict::Stay if is_free => {
                EvictionVerdict::Compact(book.owner.clone(), book.age)
            }
            verdict => verdict,
        })
    }

    /// Locks it for a release, and closes its gate. A hibernated book has one hold, for which nobody waits: then that ends here,
    /// and there is nothing to lock.
    pub(super) fn lock_or_release(
        &self,
        token: Token,
        parting: &mut Option<Parting>,
    ) -> Option<LockedBook<'_, T>> {
        visits::count(1);
        let mut cell = self.inner.lock();
        let ResourceCell::Hibernated(book) = &mut *cell else {
            return Some(self.close_gate(LockedBook(cell)));
        };
        let hold = book.hold.take_if(|_| token.generation == book.generation)?;
        book.generation = book.generation.wrapping_add(1);
        if self.context.observer.is_some() {
            let level = level_in::<T>(book.owner.held(&hold)?, book.owner.colour(), &self.capital);
            *parting = Some((T::mode_name(&level, &self.capital), hold.since));
        }
        None
    }

    /// Returns whether the resource concerns that debtor. Wakes nobody, and is no use.
    pub(in crate::runtime) fn concerns(&self, debtor: PeerId, concern: Concern) -> bool {
        visits::count(1);
        match (&*self.inner.lock(), concern) {
            (ResourceCell::Awake(inner), Concern::Known) => inner.owner.is_concerned_with(debtor),
            (ResourceCell::Awake(inner), Concern::Waits) => {
                let mut waiting = inner.owner.waiting();
                waiting.any(|waiting| waiting.debtor == Some(debtor))
            }
            (ResourceCell::Hibernated(hibernated), Concern::Known) => {
                hibernated.owner.lends_to(debtor)
            }
            (ResourceCell::Hibernated(_), Concern::Waits) => false,
        }
    }

    pub(super) fn totals_hibernated(&self) -> Option<Totals> {
        let hibernated = self.hibernated()?;
        let held = hibernated
            .held_since
            .map(|since| self.context.host.now().since(since));
        Some(Totals {
            holds: held.is_some().into(),
            asked_acquires: hibernated.has_asked.into(),
            oldest_hold: held.unwrap_or_default(),
            resources: 1,
            loans: hibernated.debtors as u64,
            ..Totals::default()
        })
    }
}

impl<T: ResourceType> ResourceState<T> {
    /// Returns what is left of it when it hibernates, if it may.
    pub(super) fn hibernated(&self) -> Option<Hibernated<T>> {
        let Self {
            owner,
            slots,
            passing,
            link,
            next_link,
            // None is open where nothing is to be claimed.
            open_claim: _,
            seen,
            // The deadline of a request that was served before it.
            armed: _,
            fx,
            age,
            drains,
            kept,
            // They are added up with those of the others.
            cached_acquires: _,
            visited_at: _,
            asked_acquires,
        } = self;
        let is_used = passing.is_booked() || !kept.is_empty();
        let happens = !fx.is_empty() || next_link.is_some() || !drains.is_empty();
        if is_used || happens {
            return None;
        }
        let (compact, hold, generation) = if slots.are_used() {
            let token = slots.sole_holder().filter(|_| *asked_acquires > 0)?;
            let (compact, hold) = owner.compact_held(token)?;
            (compact, Some(Box::new(hold)), token.generation)
        } else {
            (owner.compact()?, None, slots.generation())
        };
        Some(Hibernated {
            owner: compact,
            policy: owner.policy(),
            link: link.clone(),
            age: *age,
            seen: *seen,
            generation,
            has_asked: hold.is_some(),
            hold,
        })
    }

    /// The counts of this resource.
    pub(in crate::runtime) fn counted(&self) -> Totals {
        Totals {
            cached_acquires: self.cached_acquires,
            asked_acquires: self.asked_acquires,
            ..Totals::default()
        }
    }
}
