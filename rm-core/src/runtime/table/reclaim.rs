//! The reclaimer, which evicts or compacts idle resources and returns their credit. It approximates
//! LRU by sampling resources with a rotating cursor, as in the CLOCK algorithm.
//!
//! A cursor (the *clock hand*) cycles through the resources of each shard. At each resource, it
//! applies these rules:
//!
//! * An unused resource with no loans is **evicted**. The shard keeps its high-water marks. If a
//!   root's history of views needs the ledger, the root compacts the resource instead.
//! * A debtor **returns** credit that has not been used for
//!   [`idle_time`](crate::runtime::DomainSettings::idle_time). Clients and relays return credit that
//!   was used only once much sooner, because it saves little and slows down a change of root.
//! * A debtor that exceeds its cache limits returns the least recently used credit (see below).
//! * A resource that has not been used since the last visit is **compacted** to a fifth of its
//!   memory, or a third while a handle exists. The [compact
//!   ledger](crate::runtime::resource::compact) moves into the shard at the first visit that finds
//!   neither a handle nor a hold.
//!
//! A resource with a holder, waiter or watcher is in use and keeps its credit.
//!
//! **Eviction order.** Among the entries that the eviction cursor passes in one call, the least
//! recently used are evicted first. These entries are a random sample because they are placed by
//! hash, and the oldest of a dozen is close to the oldest overall. A use is detected only when the
//! cursor next reaches the entry, so ages are accurate to one full pass over the shard.
//!
//! Each time the eviction sweep finds that a resource has had a cache hit, the resource's effective
//! age is halved, up to three times. Resources that were used only once, as in a
//! large scan, are therefore evicted before the working set. The working set is evicted too once it
//! has been idle for long enough. An exact LRU list would have to be updated by every thread on
//! every use, and a scan would flush the working set out of it. Here, a use only sets a flag that
//! it would set anyway.
//!
//! **Cost.** The eviction cursor examines [`VISITS_AT_INSERT`] entries when a resource is inserted,
//! or [`VISITS_OVER_BUDGET`] if the cache is over its limit. It also examines [`VISITS_AT_SWEEP`]
//! entries per shard about once per second. The work is therefore bounded, and eviction keeps up
//! with a flood of new names. A full pass over `n` resources takes at most `n / VISITS_AT_INSERT`
//! insertions.

use std::sync::Arc;

use smallvec::SmallVec;

use super::Table;
use super::shard::{CompactResource, HighWaterMarks, Shard, ShardEntry};
use crate::credit::Credit;
use crate::id::{PeerId, ResourceKey};
use crate::owner::CompactOwner;
use crate::resource::ResourceType;
use crate::runtime::context::eviction::{Age, CacheBudget, EvictionVerdict, Round, Tick, Use};
use crate::runtime::resource::compact::CompactLedger;
use crate::runtime::resource::{Resource, ResourceState};
use crate::runtime::settings::Role;
use crate::runtime::stats::totals::Totals;
use crate::sync::{IS_MODELLED, Mutex, Ordering};
use crate::time::Time;

/// The number of resources considered for eviction each time a resource is inserted.
const VISITS_AT_INSERT: usize = 2;

/// The number of resources from which a table does not fit in the CPU's caches.
const LARGE_TABLE: u64 = 8_192;

/// The number of insertions into a large table that share one eviction pass. A longer pass reads
/// adjacent entries, so it causes fewer cache misses per entry.
const INSERTS_PER_PASS: usize = 8;

/// The number of resources considered for eviction per insertion when the cache is over its limit.
const VISITS_OVER_BUDGET: usize = 16;

/// Maximum number of resources that return their credit per insertion. It is more than one so that
/// an overfull cache shrinks.
const RETURNS_PER_INSERT: u64 = 2;

/// The number of resources per shard that one eviction sweep examines. It is small enough that the
/// credit returns from all shards fit in a session's send window.
const VISITS_AT_SWEEP: usize = 256;

/// Live (uncompacted) resources are considered few if they make up at most `1 / LIVE_FEW` of all
/// resources.
const LIVE_FEW: u64 = 16;

/// The number of live resources from which a resource is compacted after each message.
/// Compacting many resources later would scatter them over a heap that then cannot shrink.
const LIVE_MANY: u64 = 2_048;

/// Maximum number of empty hash buckets that the eviction cursor skips while it searches for the
/// next resource.
const STEPS_PER_VISIT: usize = 8;

/// A resource that returns its credit if the cache is over its limits.
#[derive(Clone, Copy)]
struct Candidate {
    /// The idle time, scaled down if the resource has had cache hits.
    age: u32,
    /// The resource's position in its shard.
    position: usize,
}

impl<T: ResourceType> Table<T> {
    /// The size of a live resource in bytes, including its reference counts, its ledger, its shard
    /// entry and the hash table's overhead. A live resource with a compact ledger is charged the
    /// same size, although it uses only a third of it.
    const LIVE_BYTES: u64 =
        (size_of::<Resource<T>>() + 16 + size_of::<ResourceState<T>>() + Self::ENTRY_BYTES) as u64;
    /// The size of a compact resource in bytes, consisting of its name, ledger and shard entry.
    const COMPACT_BYTES: u64 = (size_of::<CompactResource<T>>() + Self::ENTRY_BYTES) as u64;
    /// The size of a shard entry in bytes, including the hash table's overhead.
    const ENTRY_BYTES: usize = (size_of::<ShardEntry<T>>() + 1) * 3 / 2;

    /// Returns the number of resources by which the cache exceeds its limits.
    fn excess(&self, budget: &CacheBudget) -> u64 {
        // Relaxed: the limits do not need exact counts.
        let count = self.count.load(Ordering::Relaxed);
        let live = self.live.load(Ordering::Relaxed).min(count);

        let bytes = live * Self::LIVE_BYTES + (count - live) * Self::COMPACT_BYTES;
        let by_bytes = bytes
            .saturating_sub(budget.bytes)
            .div_ceil(Self::LIVE_BYTES);
        count.saturating_sub(budget.resources).max(by_bytes)
    }

    /// Returns `true` if the resource `key` may be evicted once it is idle. Call this after finding
    /// the resource idle, because a forced release changes the history before it ends the loans.
    pub(super) fn may_evict(&self, now: Time, key: &ResourceKey) -> bool {
        let history = self.context.term();
        history.is_none_or(|history| history.may_evict(now, self.kind_id(), key))
    }

    /// Returns the initial state for one eviction pass or sweep.
    fn begin_round(&self) -> Round {
        let budget = match self.context.role() {
            Role::Debtor => Some(self.context.budget),
            Role::Root { .. } => None,
        };

        let now = self.context.host.now();
        Round {
            began: now,
            now: Tick::at(now),
            is_root: budget.is_none(),
            budget,
            excess: budget.map_or(0, |budget| self.excess(&budget)),
            is_busy: false,
        }
    }

    /// Runs a short eviction pass after a resource was inserted into `shard`.
    pub(super) fn on_insert(&self, shard: &Mutex<Shard<T>>) {
        // Relaxed: exact counts are not needed.
        let count = self.count.load(Ordering::Relaxed);
        let is_large = count >= LARGE_TABLE && self.excess(&self.context.budget) == 0;
        let inserts = if is_large { INSERTS_PER_PASS } else { 1 };
        if !count.is_multiple_of(inserts as u64) {
            return;
        }

        let mut round = self.begin_round();
        let visits = if round.excess == 0 {
            VISITS_AT_INSERT * inserts
        } else {
            VISITS_OVER_BUDGET
        };
        round.excess = round.excess.min(RETURNS_PER_INSERT);
        self.reclaim(shard, visits, &mut round);
    }

    /// Runs a short eviction pass after a compact resource was inserted into `shard`. Most of a
    /// root's compact resources have loans, so this does nothing while few resources are live.
    pub(super) fn on_insert_compact(&self, shard: &Mutex<Shard<T>>) {
        // Relaxed: exact counts are not needed.
        if self.live.load(Ordering::Relaxed) > self.count.load(Ordering::Relaxed) / LIVE_FEW {
            self.on_insert(shard);
        }
    }

    /// Returns `true` if many resources are live, and no handle needs `resource` to be one of them.
    pub(super) fn is_surplus(&self, resource: &Arc<Resource<T>>) -> bool {
        // Relaxed: an exact count is not needed.
        self.live.load(Ordering::Relaxed) >= LIVE_MANY && Arc::strong_count(resource) <= 2
    }

    /// Runs one eviction sweep. Returns `true` if any credit was used or transferred since the
    /// previous sweep.
    pub(super) fn reclaim_all(&self) -> bool {
        let mut round = self.begin_round();

        // Spread the returns evenly over the shards.
        let share = round.excess.div_ceil(self.shards.len() as u64);
        let mut excess_left = round.excess;

        // Relaxed: a concurrently inserted resource is left for the next sweep. Loom models always
        // visit the shard, so that they explore this race.
        let filled = self.filled.load(Ordering::Relaxed) | u64::from(IS_MODELLED);
        let shards = self.shards.iter().enumerate();
        for (index, shard) in shards.filter(|(index, _)| filled & 1 << index != 0) {
            let shard_excess = share.min(excess_left);
            round.excess = shard_excess;
            self.reclaim(shard, VISITS_AT_SWEEP, &mut round);
            excess_left -= shard_excess - round.excess;

            if !self.flush_returns() {
                // The send queue is full, which can happen because returns that carry values are
                // large. Leave the remaining returns to a later sweep.
                round.budget = None;
            }

            let mut shard = shard.lock();
            shard.trim();
            if shard.len() == 0 {
                // Relaxed: the shard's lock orders the changes to the shard's bit in `filled`.
                self.filled.fetch_and(!(1 << index), Ordering::Relaxed);
            }
        }

        self.flush_returns();
        round.is_busy
    }

    /// Flushes any queued returns. Returns `true` if more can be queued immediately.
    pub(super) fn flush_returns(&self) -> bool {
        // Acquire pairs with the release in `return_unused`.
        if !self.has_unflushed.swap(false, Ordering::Acquire) {
            return true;
        }

        let host = &self.context.host;
        let creditors = self.context.routes().peers();
        creditors.iter().for_each(|&peer| host.flush(peer));
        creditors.iter().all(|&peer| host.has_room(peer))
    }

    /// Advances the eviction cursor over `visits` resources of a shard. Each one is evicted,
    /// compacted or made to return its credit, as needed.
    #[inline(never)]
    fn reclaim(&self, shard: &Mutex<Shard<T>>, visits: usize, round: &mut Round) {
        let mut returning = Vec::new();
        // Removed resources and replaced ledgers are collected here and dropped after the lock is
        // released.
        let mut removed = Vec::new();
        let mut replaced = Vec::new();

        let mut locked = shard.lock();
        // Read the list of sessions under the shard's lock. If a compact resource borrowed over a
        // session that is not in the list, that session has definitely ended.
        let creditors = self.context.routes().peers();
        let view_epoch = locked.seen;

        let mut candidates: SmallVec<[Candidate; VISITS_OVER_BUDGET]> = SmallVec::new();
        for _ in 0..visits.min(locked.len()) {
            let Some(entry) = locked.next(STEPS_PER_VISIT) else {
                continue;
            };

            // A root is evicted in its live form, which has the high-water marks.
            if let ShardEntry::Compact(compact, _) = entry
                && compact.ledger.owner.is_empty_root()
                && self.may_evict(round.began, &compact.key)
            {
                self.wake(entry, view_epoch);
            }

            let verdict = self.judge(entry, round, &creditors);
            round.is_busy |= !matches!(verdict, EvictionVerdict::Stay);
            match verdict {
                EvictionVerdict::Stay => {}
                EvictionVerdict::ReturnIfCrowded(age) => {
                    let position = locked.cursor();
                    candidates.push(Candidate { age, position });
                }
                EvictionVerdict::Return | EvictionVerdict::ReturnFirstUse => {
                    let resource = self.wake(entry, view_epoch);
                    if matches!(verdict, EvictionVerdict::ReturnFirstUse) {
                        resource.on_first_use_expired();
                    }
                    returning.push(resource);
                    locked.totals.idle_returns += 1;
                }
                EvictionVerdict::CompactInShard(compact, age) => {
                    let former = compact_in_shard(entry, compact, age);
                    self.live.fetch_sub(1, Ordering::Relaxed);
                    locked.totals.add(&cumulative_totals(&former));
                    removed.push(former);
                }
                EvictionVerdict::CompactInCell => {
                    let former = compact_in_cell(entry);
                    let counted = former.iter().map(|state| state.counted());
                    counted.for_each(|totals| locked.totals.add(&totals));
                    replaced.extend(former);
                }
                EvictionVerdict::Evict => {
                    let evicted = locked.remove_at_cursor();
                    removed.extend(evicted.inspect(|entry| self.on_gone(&mut locked, entry)));
                }
            }
        }

        // The least recently used credit is returned first. The positions are still valid, because
        // nothing was inserted while the shard was locked.
        candidates.sort_unstable_by_key(|candidate| core::cmp::Reverse(candidate.age));
        for candidate in candidates.into_iter().take(round.excess as usize) {
            let entry = locked.at(candidate.position);
            returning.extend(entry.map(|entry| self.wake(entry, view_epoch)));
            locked.totals.evictions += 1;
            round.excess -= 1;
        }
        drop(locked);

        drop((removed, replaced));
        self.return_unused(returning, shard);
    }

    /// Queues the messages that return unused credit. No request is waiting for them, so they are
    /// not flushed. They go out with the next packet, usually the request for the newly inserted
    /// resource, or at the next eviction sweep. A message that carries a written value is sent
    /// immediately.
    pub(super) fn return_unused(&self, returning: Vec<Arc<Resource<T>>>, shard: &Mutex<Shard<T>>) {
        if returning.is_empty() {
            return;
        }

        let mut has_value = false;
        for resource in &returning {
            has_value |= resource.unreturned_bytes().is_some();
            resource.return_unused();
        }

        // Release pairs with the swap in `flush_returns`, which then flushes the messages queued
        // above.
        self.has_unflushed.store(true, Ordering::Release);
        if has_value {
            let creditors = self.context.routes().peers();
            creditors
                .iter()
                .for_each(|&peer| self.context.host.flush(peer));
        }

        self.compact_again(shard, returning.into());
    }

    /// Decides what to do with the resource in a shard entry.
    fn judge(
        &self,
        entry: &mut ShardEntry<T>,
        round: &mut Round,
        creditors: &[PeerId],
    ) -> EvictionVerdict<T::Credit> {
        match entry {
            ShardEntry::Live(resource, _) => self.judge_live(resource, round),
            // A root has no credit to return.
            ShardEntry::Compact(..) if round.is_root => EvictionVerdict::Stay,
            ShardEntry::Compact(compact, _) => {
                let creditor = compact.ledger.owner.creditor();
                if creditor.is_some_and(|peer| !creditors.contains(&peer)) {
                    // The resource's credit was lost when the session with its creditor ended.
                    EvictionVerdict::Evict
                } else {
                    compact.ledger.verdict(round)
                }
            }
        }
    }

    /// Decides what to do with a live resource. The caller must hold the shard's lock.
    #[inline]
    fn judge_live(
        &self,
        resource: &Arc<Resource<T>>,
        round: &mut Round,
    ) -> EvictionVerdict<T::Credit> {
        // A count of 1 means that only the shard refers to the resource. We hold the shard's lock,
        // so no other thread can reach it.
        let is_unshared = Arc::strong_count(resource) == 1;
        if !is_unshared && resource.is_busy() {
            // The input may be expensive, and waiting for it would block the whole shard.
            round.is_busy = true;
            return EvictionVerdict::Stay;
        }

        if let Some(verdict) = resource.compact_verdict(round, is_unshared) {
            return verdict;
        }

        resource.visit(|usage, age, owner| {
            let is_idle = is_unshared && usage.used != Use::Now && owner.is_idle();
            if is_idle && self.may_evict(round.began, resource.key()) {
                return EvictionVerdict::Evict;
            }

            if usage.is_only_held && !is_unshared {
                age.refresh(round.now);
                return EvictionVerdict::CompactInCell;
            }

            if usage.used != Use::No {
                // A resource that is held continuously does not count as activity.
                round.is_busy |= usage.used == Use::Lately || age.is_first_use();
                age.on_use(usage, round.now);
                return EvictionVerdict::Stay;
            }

            if !owner.is_root() && !owner.cached().is_empty() {
                let verdict = age.verdict::<T>(round, owner.loans().count());
                if !matches!(verdict, EvictionVerdict::Stay) {
                    return verdict;
                }
            }

            // A handle keeps the resource alive. If the shard's entry were replaced, the next
            // lookup would create a second owner of the same credit.
            match owner.compact() {
                Some(compact) if is_unshared => EvictionVerdict::CompactInShard(compact, *age),
                Some(_) if !owner.is_idle() => EvictionVerdict::CompactInCell,
                Some(_) | None => EvictionVerdict::Stay,
            }
        })
    }

    /// Updates the shard's statistics, and its record of the highest fencing token and loan ID,
    /// after a resource was removed.
    pub(crate) fn on_gone(&self, shard: &mut Shard<T>, entry: &ShardEntry<T>) {
        self.count.fetch_sub(1, Ordering::Relaxed);
        shard.totals.add(&cumulative_totals(entry));

        // A recreated resource continues from the high-water marks, so that its fencing tokens and
        // loan IDs never decrease.
        match entry {
            ShardEntry::Live(resource, _) => {
                self.live.fetch_sub(1, Ordering::Relaxed);
                shard.numbers.add(resource.with_owner(|owner| {
                    self.forget_name(resource.key(), owner);
                    HighWaterMarks::of(owner)
                }));
            }
            ShardEntry::Compact(compact, _) => shard
                .numbers
                .add(HighWaterMarks::of_compact(&compact.ledger.owner)),
        }
    }

    /// Evicts or compacts resources that were expanded for an operation, once that operation has
    /// finished. Skips resources that are now in use.
    pub(crate) fn compact_again(
        &self,
        shard: &Mutex<Shard<T>>,
        expanded: SmallVec<[Arc<Resource<T>>; 1]>,
    ) {
        if expanded.is_empty() {
            return;
        }

        let mut removed = SmallVec::<[ShardEntry<T>; 1]>::new();
        {
            let mut shard = shard.lock();
            for resource in &expanded {
                removed.extend(self.compact_one_again(&mut shard, resource));
            }
        }

        // Drop the resources after releasing the shard's lock.
        drop((removed, expanded));
    }

    /// Evicts or compacts one resource for `compact_again`. Returns the former entry, which the
    /// caller must drop after unlocking the shard.
    fn compact_one_again(
        &self,
        shard: &mut Shard<T>,
        resource: &Arc<Resource<T>>,
    ) -> Option<ShardEntry<T>> {
        let entry = shard.find(resource.key())?;
        let is_same = matches!(entry, ShardEntry::Live(live, _) if Arc::ptr_eq(live, resource));
        // An unused resource has exactly two references, the shard's and this function's.
        if !is_same || Arc::strong_count(resource) > 2 {
            return None;
        }

        let now = self.context.host.now();
        let (is_idle, compact, age) = resource.visit(|usage, age, owner| {
            // The visit has cleared the evidence of the use, which the next sweep would need.
            if usage.used != Use::No {
                age.on_use(usage, Tick::at(now));
            }

            let is_unused = usage.used != Use::Now;
            let is_idle = is_unused && owner.is_idle() && self.may_evict(now, resource.key());
            let compact = (is_unused && owner.is_cheap_to_compact()).then(|| owner.compact());
            (is_idle, compact.flatten(), *age)
        });

        if is_idle {
            let entry = shard.remove(resource.key())?;
            self.on_gone(shard, &entry);
            return Some(entry);
        }

        let former = compact_in_shard(entry, compact?, age);
        self.live.fetch_sub(1, Ordering::Relaxed);
        shard.totals.add(&cumulative_totals(&former));
        Some(former)
    }
}

/// Compacts the state of a resource that must stay allocated. Returns its previous state.
fn compact_in_cell<T: ResourceType>(entry: &ShardEntry<T>) -> Option<Box<ResourceState<T>>> {
    match entry {
        ShardEntry::Live(resource, _) => resource.compact_in_cell(),
        ShardEntry::Compact(..) => None,
    }
}

/// Replaces a shard entry with its compact form. Returns the previous entry, which still has the
/// resource's statistics.
fn compact_in_shard<T: ResourceType>(
    entry: &mut ShardEntry<T>,
    owner: CompactOwner<T::Credit>,
    age: Age,
) -> ShardEntry<T> {
    let key = entry.key().clone();
    let ledger = CompactLedger::new(owner, age);
    let compact = ShardEntry::of_compact(Box::new(CompactResource { key, ledger }));
    core::mem::replace(entry, compact)
}

/// Returns the cumulative counters of a resource that is being evicted or compacted. Gauges, such
/// as the current number of holds, are set to zero.
fn cumulative_totals<T: ResourceType>(entry: &ShardEntry<T>) -> Totals {
    Totals {
        resources: 0,
        holds: 0,
        waiting: 0,
        loans: 0,
        ..entry.totals()
    }
}
