//! The cell of a resource: its book behind the mutex, awake or compact.
//!
//! A resource whose handles are kept has to stay where they point. So it keeps its name and its gate, and exchanges the rest, most
//! of its memory, for a [compact book](crate::runtime::resource::compact).
//!
//! So it is with a lock that one caller has fetched from its creditor and holds: from the moment at which it has its guard.
//! The release of that hold does not wake the book, nor does the reclaimer when it frees a resource without handles.
//!
//! **Invariants.** A compact cell has no caller but that holder, no deadline, no drain, and a closed gate. So nothing is lost but
//! what compaction forgets, and nothing can happen that does not lock the resource. The release and the reclaimer work on the
//! numbers. Whoever locks the cell for anything else wakes the book.
//!
//! **Cost.** Waking makes the owner anew from its numbers, once after each time of disuse.

use core::mem;
use core::ops::{Deref, DerefMut};
use std::sync::Arc;

use super::{Parting, Resource, ResourceState};
use crate::id::{PeerId, Token};
use crate::owner::{CompactHold, level_in};
use crate::policy::Policy;
use crate::resource::ResourceType;
use crate::runtime::context::eviction::{EvictionVerdict, Round};
use crate::runtime::resource::compact::CompactBook;
use crate::runtime::resource::debtor_index::Concern;
use crate::runtime::resource::slots::{SlotState, Slots};
use crate::runtime::routing::routes::CreditorLink;
use crate::runtime::stats::totals::Totals;
use crate::runtime::stats::visits;
use crate::sync::{MutexGuard, Ordering};

/// The contents of a resource's mutex: its book, awake or compact.
pub(super) enum ResourceCell<T: ResourceType> {
    Awake(Box<ResourceState<T>>),
    Compact(CompactCell<T>),
}

/// A compact book, with what its resource's handles and its one holder need.
pub(super) struct CompactCell<T: ResourceType> {
    book: CompactBook<T>,
    policy: Policy,
    link: Option<Arc<CreditorLink>>,
    seen: u32,
    /// The holder's, or else the next caller's: so that no token is given twice.
    generation: u32,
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
            ResourceCell::Compact(_) => unreachable!("it was woken when it was locked"),
        }
    }
}

impl<T: ResourceType> DerefMut for LockedBook<'_, T> {
    #[inline]
    fn deref_mut(&mut self) -> &mut ResourceState<T> {
        match &mut *self.0 {
            ResourceCell::Awake(inner) => inner,
            ResourceCell::Compact(_) => unreachable!("it was woken when it was locked"),
        }
    }
}

impl<T: ResourceType> CompactCell<T> {
    /// Returns whether it has a hold of credit that was borrowed over that session.
    pub(super) fn is_held_over(&self, peer: PeerId) -> bool {
        self.hold.is_some() && self.book.owner.creditor() == Some(peer)
    }
}

impl<T: ResourceType> Resource<T> {
    /// Locks it, and leaves its gate as it is.
    #[inline]
    pub(super) fn wake(&self) -> LockedBook<'_, T> {
        visits::count(1);
        let mut book = self.inner.lock();
        if let ResourceCell::Compact(compact) = &*book {
            let inner = self.woken(compact);
            *book = ResourceCell::Awake(inner);
        }
        LockedBook(book)
    }

    #[cold]
    fn woken(&self, compact: &CompactCell<T>) -> Box<ResourceState<T>> {
        let capital = self.capital.clone();
        let owner = compact.book.restore(&self.context, capital, compact.policy);
        let mut inner = Box::new(ResourceState {
            link: compact.link.clone(),
            age: compact.book.age,
            seen: compact.seen,
            asked_acquires: compact.book.has_asked.into(),
            slots: Slots::after(compact.generation),
            ..ResourceState::new(owner)
        });
        if let Some(hold) = &compact.hold {
            let fence = inner.owner.restore_hold(inner.slots.vacant(), hold);
            inner.slots.insert(SlotState::Held(fence));
        }
        inner
    }

    /// Compacts its book, if nothing happens in it and it was not used since the reclaimer's last visit. Returns what it had,
    /// to be dropped without a lock.
    pub(in crate::runtime) fn compact_in_cell(&self) -> Option<Box<ResourceState<T>>> {
        let mut inner = self.lock();
        // Relaxed: the mutex is held by whoever sets it.
        let is_used = inner.leave_closed() || self.used.load(Ordering::Relaxed);
        let compact = inner.compacted().filter(|_| !is_used)?;
        self.replace(inner, compact)
    }

    /// Unlocks it for a caller that has just got its guard. Where nobody else has used the book, it is compacted: it may well
    /// be one of very many.
    pub(super) fn unlock_granted(&self, inner: LockedBook<'_, T>) {
        let is_first = (inner.asked_acquires, inner.cached_acquires) == (1, 0);
        let compact = is_first.then(|| inner.compacted()).flatten();
        match compact.filter(|compact| compact.hold.is_some()) {
            Some(compact) => drop(self.replace(inner, compact)),
            None => self.unlock(inner),
        }
    }

    /// Puts the compact book in place, and unlocks it. Returns the former, with the counts that are not kept.
    fn replace(
        &self,
        mut inner: LockedBook<'_, T>,
        compact: CompactCell<T>,
    ) -> Option<Box<ResourceState<T>>> {
        inner.asked_acquires -= u64::from(compact.book.has_asked);
        if let Some(armed) = inner.armed.take() {
            self.context.timers.remove(armed);
        }
        match mem::replace(&mut *inner.0, ResourceCell::Compact(compact)) {
            ResourceCell::Awake(inner) => Some(inner),
            ResourceCell::Compact(_) => None,
        }
    }

    /// Reads its cell if the book is compact, without waking it.
    pub(super) fn read_compact<R>(&self, read: impl FnOnce(&CompactCell<T>) -> R) -> Option<R> {
        visits::count(1);
        match &*self.inner.lock() {
            ResourceCell::Awake(_) => None,
            ResourceCell::Compact(compact) => Some(read(compact)),
        }
    }

    /// Returns whether its book is not compact.
    pub(in crate::runtime) fn is_awake(&self) -> bool {
        self.read_compact(|_| ()).is_none()
    }

    /// Returns the reclaimer's verdict on a compact book, without waking it; `None` if the book is awake. `is_free`: no handle
    /// is left.
    pub(in crate::runtime) fn judge_compact(
        &self,
        round: &mut Round,
        is_free: bool,
    ) -> Option<EvictionVerdict<T::Credit>> {
        visits::count(1);
        let ResourceCell::Compact(CompactCell { book, hold, .. }) = &mut *self.inner.lock() else {
            return None;
        };
        // Relaxed: the mutex is held by whoever sets it.
        let was_used = self.used.swap(false, Ordering::Relaxed);
        if was_used || hold.is_some() {
            book.age.refresh(round.now);
        }
        if hold.is_some() {
            return Some(EvictionVerdict::Stay);
        }
        round.is_busy |= was_used;
        let verdict = if was_used {
            EvictionVerdict::Stay
        } else {
            book.verdict(round)
        };
        Some(match verdict {
            EvictionVerdict::Stay if is_free => {
                EvictionVerdict::CompactInShard(book.owner.clone(), book.age)
            }
            verdict => verdict,
        })
    }

    /// Locks it for a release, and closes its gate. A compact book has one hold, for which nobody waits: then that ends here,
    /// and there is nothing to lock.
    pub(super) fn lock_or_release(
        &self,
        token: Token,
        parting: &mut Option<Parting>,
    ) -> Option<LockedBook<'_, T>> {
        visits::count(1);
        let mut cell = self.inner.lock();
        let ResourceCell::Compact(compact) = &mut *cell else {
            return Some(self.close_gate(LockedBook(cell)));
        };
        let hold = compact
            .hold
            .take_if(|_| token.generation == compact.generation)?;
        compact.generation = compact.generation.wrapping_add(1);
        if self.context.observer.is_some() {
            let owner = &compact.book.owner;
            let level = level_in::<T>(owner.held(&hold)?, owner.colour(), &self.capital);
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
            (ResourceCell::Compact(compact), concern) => compact.book.concerns(debtor, concern),
        }
    }

    /// Returns its totals, if the book is compact.
    pub(super) fn compact_totals(&self) -> Option<Totals> {
        let (totals, held_since) = self.read_compact(|compact| {
            (
                compact.book.totals(),
                compact.hold.as_ref().map(|hold| hold.since),
            )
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
    /// Returns what is left of it when it is compacted, if it may be.
    pub(super) fn compacted(&self) -> Option<CompactCell<T>> {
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
        Some(CompactCell {
            book: CompactBook {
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

    /// The counts of this resource.
    pub(in crate::runtime) fn counted(&self) -> Totals {
        Totals {
            cached_acquires: self.cached_acquires,
            asked_acquires: self.asked_acquires,
            ..Totals::default()
        }
    }
}
