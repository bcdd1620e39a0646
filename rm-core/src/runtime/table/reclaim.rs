//! Eviction by sampled LRU with a CLOCK hand: what vanishes, what is compacted, and whose credit goes home.
//!
//! A hand goes round over the resources of each shard. Where it comes by,
//!
//! * what nobody uses and nothing is lent of **vanishes**. Its numbers stay with the shard;
//! * credit of a debtor that was not used for [`idle_time`](crate::runtime::DomainSettings::idle_time) goes **home**;
//! * where a debtor is over its budget, the credit that was used longest ago goes home (below);
//! * what was not used since the hand's last visit is **compacted**: a fifth of the memory, or a third while somebody has a
//!   handle. A [compact book](crate::runtime::resource::compact) is left to the shard at the first visit that finds neither handle nor hold.
//!
//! What is held, waited for or watched by a caller is in use, and its credit stays.
//!
//! **Which credit goes first.** Of the places that the hand passed in one run, the least recently used; that is a random
//! sample, since names are dealt to places by their hash, and the oldest of a dozen is nearly the oldest of all. The
//! hand learns of a use at its next visit, so ages are exact to a turn. If at that visit the cache was found to have
//! served a request, that halves the age, up to `eviction::REUSES_MAX` times. So names that were used once (in a scan over very
//! many) go before the working set, and that in its turn once it has not been used for long. A list in true order of
//! use would have to be moved at every use, by all threads at once, and would lose the working set to a scan; here
//! a use costs the mark that it sets anyway.
//!
//! **What it costs.** The hand moves [`VISITS_AT_INSERT`] places when a new name comes in, [`VISITS_OVER_BUDGET`] where
//! that is one too many, and [`VISITS_AT_SWEEP`] in each shard about once a second. So the work is bounded, and no
//! flood of new names outruns it: a turn over `n` resources takes at most `n / VISITS_AT_INSERT` new ones.

use std::sync::Arc;

use smallvec::SmallVec;

use super::Table;
use super::shard::{CompactResource, HighWaterMarks, Shard, ShardEntry};
use crate::credit::Credit;
use crate::id::PeerId;
use crate::owner::CompactOwner;
use crate::resource::ResourceType;
use crate::runtime::context::eviction::{Age, CacheBudget, EvictionVerdict, Round, Tick, Use};
use crate::runtime::resource::compact::CompactBook;
use crate::runtime::resource::{Resource, ResourceState};
use crate::runtime::settings::Role;
use crate::runtime::stats::totals::Totals;
use crate::sync::{IS_MODELLED, Mutex, Ordering};

/// Resources that are looked at when a new one comes in.
const VISITS_AT_INSERT: usize = 2;

/// The same where there are more than the budget allows.
const VISITS_OVER_BUDGET: usize = 16;

/// How many go home for one that comes in: more than one, so that a crowd shrinks.
const HOME_AT_INSERT: u64 = 2;

/// Resources of each shard that one sweep looks at. Over all shards these are few enough that the returns of all of them
/// fit into a session's window.
const VISITS_AT_SWEEP: usize = 256;

/// Live resources are few while they are no more than one in so many.
const LIVE_FEW: u64 = 16;

/// The hand passes over so many empty places for each visit.
const STEPS_PER_VISIT: usize = 8;

impl<T: ResourceType> Table<T> {
    /// What a live resource takes, in bytes: itself, its counts of references, its book, its place, and the room beside it.
    /// One whose book is compact counts as much, though it takes a third.
    const LIVE_BYTES: u64 =
        (size_of::<Resource<T>>() + 16 + size_of::<ResourceState<T>>() + Self::PLACE_BYTES) as u64;
    /// The same for a compact resource: a name and a book.
    const COMPACT_BYTES: u64 = (size_of::<CompactResource<T>>() + Self::PLACE_BYTES) as u64;
    const PLACE_BYTES: usize = (size_of::<ShardEntry<T>>() + 1) * 3 / 2;

    /// The number of resources beyond what the budget allows.
    fn excess(&self, budget: &CacheBudget) -> u64 {
        // Relaxed: the budget needs no exact numbers.
        let count = self.count.load(Ordering::Relaxed);
        let live = self.live.load(Ordering::Relaxed).min(count);
        let bytes = live * Self::LIVE_BYTES + (count - live) * Self::COMPACT_BYTES;
        let by_bytes = bytes
            .saturating_sub(budget.bytes)
            .div_ceil(Self::LIVE_BYTES);
        count.saturating_sub(budget.resources).max(by_bytes)
    }

    fn round(&self) -> Round {
        let budget = match self.context.role() {
            Role::Debtor => Some(self.context.budget),
            Role::Root { .. } => None,
        };
        let now = self.context.host.now();
        let tenure = self.context.tenure();
        Round {
            may_vanish: tenure.is_none_or(|tenure| tenure.grace(now).is_zero()),
            now: Tick::at(now),
            is_root: budget.is_none(),
            budget,
            excess: budget.map_or(0, |budget| self.excess(&budget)),
            is_busy: false,
        }
    }

    /// A new resource came into `shard`.
    pub(super) fn on_insert(&self, shard: &Mutex<Shard<T>>) {
        let mut round = self.round();
        let visits = if round.excess == 0 {
            VISITS_AT_INSERT
        } else {
            VISITS_OVER_BUDGET
        };
        round.excess = round.excess.min(HOME_AT_INSERT);
        self.reclaim(shard, visits, &mut round);
    }

    /// A new resource came into `shard` in its compact form. Only a live one can vanish at a root, so the hand stays while
    /// those are few.
    pub(super) fn on_insert_compact(&self, shard: &Mutex<Shard<T>>) {
        // Relaxed: no exact numbers are needed.
        if self.live.load(Ordering::Relaxed) > self.count.load(Ordering::Relaxed) / LIVE_FEW {
            self.on_insert(shard);
        }
    }

    /// One sweep. Returns whether something was used or moved since the last one.
    pub(super) fn reclaim_all(&self) -> bool {
        let mut round = self.round();
        let share = round.excess.div_ceil(self.shards.len() as u64);
        let mut left = round.excess;
        // Relaxed: what comes in meanwhile is for the next sweep. Models are to see a sweep meet it.
        let filled = self.filled.load(Ordering::Relaxed) | u64::from(IS_MODELLED);
        let shards = self.shards.iter().enumerate();
        for (number, shard) in shards.filter(|(number, _)| filled & 1 << number != 0) {
            let mine = share.min(left);
            round.excess = mine;
            self.reclaim(shard, VISITS_AT_SWEEP, &mut round);
            left -= mine - round.excess;
            if !self.flush_returns() {
                // Returns with values are large. The others go home with a later sweep.
                round.budget = None;
            }
            let mut shard = shard.lock();
            shard.trim();
            if shard.len() == 0 {
                // Relaxed: the shard's lock orders the changes of its bit.
                self.filled.fetch_and(!(1 << number), Ordering::Relaxed);
            }
        }
        self.flush_returns();
        round.is_busy
    }

    /// Sends the returns that are queued, if there are any. Returns whether more may follow at once.
    fn flush_returns(&self) -> bool {
        // Acquire pairs with the release in `send_home`.
        if !self.has_unflushed.swap(false, Ordering::Acquire) {
            return true;
        }
        let host = &self.context.host;
        let creditors = self.context.routes().peers();
        creditors.iter().for_each(|&peer| host.flush(peer));
        creditors.iter().all(|&peer| host.has_room(peer))
    }

    /// Moves the hand over `visits` resources of a shard.
    fn reclaim(&self, shard: &Mutex<Shard<T>>, visits: usize, round: &mut Round) {
        let mut homeward = Vec::new();
        // Dropped without the lock.
        let (mut gone, mut emptied) = (Vec::new(), Vec::new());
        let creditors;
        {
            let mut shard = shard.lock();
            // Under the shard's lock: what is compact here has borrowed over this session, or over one that has ended.
            creditors = self.context.routes().peers();
            let seen = shard.seen;
            let mut crowd: SmallVec<[(u32, usize); VISITS_OVER_BUDGET]> = SmallVec::new();
            for _ in 0..visits.min(shard.len()) {
                let Some(place) = shard.next(STEPS_PER_VISIT) else {
                    continue;
                };
                let verdict = self.judge(place, round, &creditors);
                round.is_busy |= !matches!(verdict, EvictionVerdict::Stay);
                match verdict {
                    EvictionVerdict::Stay => {}
                    EvictionVerdict::HomeIfCrowded(age) => crowd.push((age, shard.hand())),
                    EvictionVerdict::Home => {
                        homeward.push(self.wake(place, seen));
                        shard.totals.idle_returns += 1;
                    }
                    EvictionVerdict::CompactInShard(compact, age) => {
                        let former = compact_in_shard(place, compact, age);
                        self.live.fetch_sub(1, Ordering::Relaxed);
                        shard.totals.add(&counted(&former));
                        gone.push(former);
                    }
                    EvictionVerdict::CompactInCell => {
                        let former = compact_in_cell(place);
                        let counted = former.iter().map(|former| former.counted());
                        counted.for_each(|counted| shard.totals.add(&counted));
                        emptied.extend(former);
                    }
                    EvictionVerdict::Vanish => {
                        let place = shard.remove_at_hand();
                        gone.extend(place.inspect(|place| self.on_gone(&mut shard, place)));
                    }
                }
            }
            // The oldest first.
            crowd.sort_unstable_by_key(|&(age, _)| core::cmp::Reverse(age));
            for (_, place) in crowd.into_iter().take(round.excess as usize) {
                homeward.extend(shard.at(place).map(|place| self.wake(place, seen)));
                shard.totals.evictions += 1;
                round.excess -= 1;
            }
        }
        drop((gone, emptied));
        self.send_home(homeward, shard);
    }

    /// Queues the returns. Nobody waits for them, so they cost no packet of their own: they leave with the next one, which
    /// is mostly the want of the newcomer, or with the next sweep. A written value leaves at once.
    fn send_home(&self, homeward: Vec<Arc<Resource<T>>>, shard: &Mutex<Shard<T>>) {
        if homeward.is_empty() {
            return;
        }
        let mut has_value = false;
        for resource in &homeward {
            has_value |= resource.unreturned_bytes().is_some();
            resource.send_home();
        }
        // Release pairs with the swap of the sweep, which then flushes what was queued above.
        self.has_unflushed.store(true, Ordering::Release);
        if has_value {
            let creditors = self.context.routes().peers();
            creditors
                .iter()
                .for_each(|&peer| self.context.host.flush(peer));
        }
        self.compact_again(shard, homeward.into());
    }

    /// Decides what becomes of the resource in a place.
    fn judge(
        &self,
        place: &mut ShardEntry<T>,
        round: &mut Round,
        creditors: &[PeerId],
    ) -> EvictionVerdict<T::Credit> {
        let resource = match place {
            ShardEntry::Live(resource, _) => resource,
            // It has a debtor, and no creditor: a look at it would be a cache miss for nothing.
            ShardEntry::Compact(..) if round.is_root => return EvictionVerdict::Stay,
            ShardEntry::Compact(compact, _) => {
                let former = compact.book.owner.creditor();
                return if former.is_some_and(|peer| !creditors.contains(&peer)) {
                    // What it had went with that session.
                    EvictionVerdict::Vanish
                } else {
                    compact.book.verdict(round)
                };
            }
        };
        // Nobody else can get at it: the one reference is the shard's, whose lock we have.
        let is_free = Arc::strong_count(resource) == 1;
        if let Some(verdict) = resource.judge_compact(round, is_free) {
            return verdict;
        }
        resource.visit(|found, age, owner| {
            if is_free && round.may_vanish && found.used != Use::Now && owner.is_idle() {
                return EvictionVerdict::Vanish;
            }
            if found.is_only_held && !is_free {
                age.refresh(round.now);
                return EvictionVerdict::CompactInCell;
            }
            if found.used != Use::No {
                // Not for one that is held all the while.
                round.is_busy |= found.used == Use::Lately;
                age.on_use(found, round.now);
                return EvictionVerdict::Stay;
            }
            if !owner.is_root() && !owner.cached().is_empty() {
                let verdict = age.verdict::<T>(round, owner.loans().count());
                if !matches!(verdict, EvictionVerdict::Stay) {
                    return verdict;
                }
            }
            match owner.compact() {
                Some(compact) if is_free => EvictionVerdict::CompactInShard(compact, *age),
                Some(_) => EvictionVerdict::CompactInCell,
                None => EvictionVerdict::Stay,
            }
        })
    }

    /// A resource was taken out: keeps what must not be forgotten.
    pub(in crate::runtime) fn on_gone(&self, shard: &mut Shard<T>, place: &ShardEntry<T>) {
        self.count.fetch_sub(1, Ordering::Relaxed);
        shard.totals.add(&counted(place));
        match place {
            ShardEntry::Live(resource, _) => {
                self.live.fetch_sub(1, Ordering::Relaxed);
                shard.numbers.add(resource.with_owner(HighWaterMarks::of));
            }
            ShardEntry::Compact(compact, _) => shard
                .numbers
                .add(HighWaterMarks::of_compact(&compact.book.owner)),
        }
    }

    /// Evicts or compacts resources that were woken for something that is done, unless somebody uses them by now.
    pub(in crate::runtime) fn compact_again(
        &self,
        shard: &Mutex<Shard<T>>,
        woken: SmallVec<[Arc<Resource<T>>; 1]>,
    ) {
        if woken.is_empty() {
            return;
        }
        let mut gone = SmallVec::<[ShardEntry<T>; 1]>::new();
        {
            let mut shard = shard.lock();
            for resource in &woken {
                gone.extend(self.compact_one_again(&mut shard, resource));
            }
        }
        // Dropped without the lock.
        drop((gone, woken));
    }

    fn compact_one_again(
        &self,
        shard: &mut Shard<T>,
        resource: &Arc<Resource<T>>,
    ) -> Option<ShardEntry<T>> {
        let place = shard.find(resource.key())?;
        let is_same = matches!(place, ShardEntry::Live(live, _) if Arc::ptr_eq(live, resource));
        // The shard's reference and ours.
        if !is_same || Arc::strong_count(resource) > 2 {
            return None;
        }
        let tenure = self.context.tenure();
        let now = self.context.host.now();
        let may_vanish = tenure.is_none_or(|tenure| tenure.grace(now).is_zero());
        let (is_idle, compact, age) = resource.visit(|found, age, owner| {
            let is_free = found.used != Use::Now;
            (
                is_free && may_vanish && owner.is_idle(),
                owner.compact().filter(|_| is_free),
                *age,
            )
        });
        if is_idle {
            let place = shard.remove(resource.key())?;
            self.on_gone(shard, &place);
            return Some(place);
        }
        let former = compact_in_shard(place, compact?, age);
        self.live.fetch_sub(1, Ordering::Relaxed);
        shard.totals.add(&counted(&former));
        Some(former)
    }
}

/// Compacts the book of a resource that stays. Returns what it had.
fn compact_in_cell<T: ResourceType>(place: &ShardEntry<T>) -> Option<Box<ResourceState<T>>> {
    match place {
        ShardEntry::Live(resource, _) => resource.compact_in_cell(),
        ShardEntry::Compact(..) => None,
    }
}

/// Puts the compact form of a resource in its place. Returns the resource, with all its counts.
fn compact_in_shard<T: ResourceType>(
    place: &mut ShardEntry<T>,
    owner: CompactOwner<T::Credit>,
    age: Age,
) -> ShardEntry<T> {
    let (key, book) = (place.key().clone(), CompactBook::new(owner, age));
    let compact = ShardEntry::of_compact(Box::new(CompactResource { key, book }));
    core::mem::replace(place, compact)
}

/// The counts of a resource that vanishes or is compacted, without what it is.
fn counted<T: ResourceType>(place: &ShardEntry<T>) -> Totals {
    Totals {
        resources: 0,
        holds: 0,
        waiting: 0,
        loans: 0,
        ..place.totals()
    }
}
