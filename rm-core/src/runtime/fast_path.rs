//! The lock-free fast path, on which callers acquire and release cached credit without taking the
//! resource's mutex.
//!
//! The fast path is an atomic word stored next to the mutex. It is *open* while the resource has no
//! pending decisions and the required credit is cached. A shared holder then enters with one
//! `fetch_add` and leaves with one `fetch_sub`. An exclusive holder, which takes all of the
//! resource's credit, also needs one read-modify-write (RMW) operation to enter and one to leave.
//!
//! A thread that locks the resource's mutex first *closes* the fast path and learns which holders
//! are using it. No caller can enter while the mutex is held, so the resource's ledger is exact
//! (see `fast_path` in [`resource`](super::resource)). Callers never wait on the fast path. When it
//! closes, any remaining holders are recorded as one hold in the ledger, and later callers fall
//! back to the mutex.
//!
//! **Layout.** The main word has the following fields. A shard (see *Sharding* below) has the same
//! layout, but uses no flag except `CLOSED`.
//!
//! | Bits | Mask | Contents |
//! |---|---|---|
//! | 0 | [`CLOSED`] | Callers must take the mutex. |
//! | 1 | [`INSIDE_EXCLUSIVE`] | There is an exclusive holder. |
//! | 2 | [`SHARDED`] | Shared holders enter through the shards. |
//! | 3 | [`ALLOWS_EXCLUSIVE`] | An exclusive holder may enter. |
//! | 8 to 31 | [`COUNT`] | The number of shared holders. |
//! | 32 to 63 | [`ENTRIES`] | The number of entries since the fast path was opened. |
//!
//! A shared caller increments the count first, and then checks whether it was allowed to enter. If
//! not, it *backs out* by leaving like a holder. The count can therefore rise briefly even while
//! the fast path is closed or has an exclusive holder.
//!
//! **Invariants.**
//!
//! - Only the thread that holds the mutex changes [`CLOSED`], [`ALLOWS_EXCLUSIVE`] and [`SHARDED`].
//! - While the fast path is open, the resource has no waiters and none of its credit is being
//!   recalled.
//! - While there is an exclusive holder, no other caller enters.
//! - The last holder to leave a closed fast path notifies the owner. A single RMW brings the count
//!   to zero, and that RMW also observes `CLOSED`.
//!
//! **Memory ordering.** Each handshake uses a single atomic location, so coherence of the RMWs on
//! that location is sufficient and no fence is needed. Opening is a release and entering is an
//! acquire. An entering caller therefore sees everything that preceded the opening, which includes
//! the writes of every earlier holder. Leaving is a release of the holder's writes. Closing the
//! fast path and checking that all holders have left both acquire those writes. RMWs continue a
//! release sequence, whichever thread performs them.
//!
//! **Leases.** Under a lease, each caller reads the clock *after* it has entered, and also checks
//! whether the session has ended
//! ([`EndedSessions`](super::routing::lease_deadline::EndedSessions)). A process that was suspended
//! in the meantime thus detects the expiry before it gets a guard. The check uses the deadline that
//! was known when the fast path was opened. A caller that arrives after that deadline falls back to
//! the mutex and reopens the fast path with the current deadline.
//!
//! **Fork.** Without a lease, the fast path stores a number that identifies the process in place of
//! a deadline. A single comparison with the current process's number therefore both avoids reading
//! the clock and rejects a forked child.
//!
//! **Sharding.** A word that several threads update frequently bounces between their CPU caches.
//! After [`DUE`] entries, the next caller takes the mutex, and the resource checks how quickly
//! those entries arrived and which threads reached the limit. A contended fast path reopens with
//! per-thread words (shards), and goes back to the single main word when contention subsides. Each
//! holder remembers the word that it entered through, because it may leave on another thread and
//! long after sharding has been turned off. Closing the fast path therefore checks all words. The
//! shards stay allocated until the resource is freed.
//!
//! **Fairness.** The fast path needs no fairness policy, because it is closed as soon as any
//! request has to wait.
//!
//! **Cancellation.** Entering is synchronous, so there is nothing to cancel.

use std::sync::OnceLock;

use crossbeam_utils::CachePadded;
use rm_process::Process;

use crate::primitives::FastPath;
use crate::sync::{AtomicU64, IS_MODELLED, Ordering, thread_number};
use crate::time::Time;

/// Set while the fast path is closed. No caller may enter, and requests must take the mutex.
const CLOSED: u64 = 1;
/// Set while an exclusive holder is using the fast path.
const INSIDE_EXCLUSIVE: u64 = 1 << 1;
/// Set if shared holders are counted in per-thread atomic words instead of the main word. This flag
/// is used only in the main word.
const SHARDED: u64 = 1 << 2;
/// Set if an exclusive holder may enter the fast path when there are no other holders.
const ALLOWS_EXCLUSIVE: u64 = 1 << 3;

/// The amount that one shared holder adds to the fast path's atomic word.
const ONE_SHARED: u64 = 1 << 8;
/// Mask for the number of shared holders.
const COUNT: u64 = FULL | (FULL - ONE_SHARED);
/// The holder count at which no more shared holders are admitted, even through the mutex. It is
/// half of the counter's range.
const FULL: u64 = 1 << 31;
/// The holder count at which even `share`, which clones an existing guard, refuses to add a holder.
/// The remaining range is headroom for threads that have incremented the count and are about to
/// undo the increment.
const SHARERS_MAX: u64 = FULL + FULL / 2;

/// The amount that each acquisition adds to the entry count, which records how often the fast path
/// was entered since it was opened.
const ENTRY: u64 = 1 << 32;
/// The number of fast-path acquisitions after which contention is re-evaluated. Callers then use
/// the mutex until the count is reset, so the count never grows much further.
const DUE: u64 = if IS_MODELLED { ENTRY << 2 } else { ENTRY << 16 };
/// Mask for the number of fast-path entries, including entries beyond the `DUE` threshold.
const ENTRIES: u64 = !(ENTRY - 1);
/// Mask that detects whether the fast path's entry count has reached the `DUE` threshold. If any of
/// these bits is set, the next caller falls back to the mutex.
const OVERDUE: u64 = !(DUE - 1);

/// One in this many fast-path acquisitions checks whether the task should yield.
pub(super) const STRETCH: u64 = 16;

/// The bits that prevent a shared holder from entering.
const BLOCKS_SHARED: u64 = CLOSED | INSIDE_EXCLUSIVE | SHARDED | FULL | OVERDUE;
/// The bits that prevent an exclusive holder from entering.
const BLOCKS_EXCLUSIVE: u64 = BLOCKS_SHARED | COUNT;

/// The largest lease deadline that the fast path can store. Larger values identify the process
/// instead, and are used when there is no lease.
pub(super) const DEADLINE_MAX: u64 = Process::NUMBER_MIN - 1;

/// Maximum number of per-thread atomic words for one fast path.
const SHARDS_MAX: usize = if IS_MODELLED { 2 } else { 16 };

/// A record of how a holder entered the fast path, which determines how it leaves.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u8)]
pub(super) enum Pass {
    Exclusive,
    /// A shared holder, with the index of the atomic word in which it is counted. Index 0 is the
    /// main word.
    Shared(u8),
}

/// What a caller must do after failing to enter the fast path.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum FastPathRefusal {
    /// Fall back to the mutex.
    Unavailable,
    /// Fall back to the mutex, and notify the resource that all fast-path holders may have left.
    /// This happens if the caller backed out of a closed word and was the last to leave it.
    LeftLast,
}

/// The lease state that limits entry to the fast path.
pub(super) trait Lease {
    /// Returns the current time on the lease clock.
    fn now(&self) -> Time;
    /// Returns `true` if the given session has ended.
    fn has_ended(&self, session: u64) -> bool;
    /// Returns `true` if the fast path belongs to a process that this one was forked from.
    fn is_inherited(&self) -> bool;
}

/// The parameters with which the fast path is opened.
#[derive(Clone, Copy, Debug)]
pub(super) struct FastPathTerms {
    /// Whether an exclusive holder may also enter.
    pub(super) allows_exclusive: bool,
    /// Whether shared holders are counted in per-thread atomic words instead of the main word.
    pub(super) sharded: bool,
    /// The counter from which fencing tokens are issued.
    pub(super) fence: u64,
    /// The counter value from which exclusive callers must take the mutex.
    pub(super) fence_end: u64,
    /// The session that the cached credit depends on.
    pub(super) session: u64,
    /// The session's lease deadline, or the process number if there is no lease.
    pub(super) until: u64,
}

/// The state of the fast path when it was closed: its holders and the fencing tokens it had issued.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct ClosedFastPath {
    pub(super) has_exclusive: bool,
    pub(super) has_shared: bool,
    /// Whether the holder count in any of the atomic words has reached its limit, `FULL`. If so, no
    /// more holders may be admitted.
    pub(super) is_full: bool,
    /// The number of times that the fast path was entered since it was opened.
    pub(super) entries: u64,
    /// The fencing token counter, including the tokens that exclusive holders have taken.
    pub(super) fence: u64,
}

/// The fast path of one resource.
#[derive(Debug)]
pub(super) struct FastPathState {
    /// The main word. The module documentation describes its layout.
    word: AtomicU64,
    /// The fencing token counter. Only the current exclusive holder writes it, or the mutex holder
    /// while the fast path is closed.
    fence: AtomicU64,
    /// The counter value from which exclusive callers must take the mutex.
    fence_end: AtomicU64,
    /// The session that the cached credit depends on.
    session: AtomicU64,
    /// The lease deadline in nanoseconds on the lease clock. If there is no lease, this is instead
    /// a number that identifies the process, which is used to detect a fork.
    until: AtomicU64,
    /// The per-thread words, each on its own cache line.
    shards: OnceLock<Box<[CachePadded<AtomicU64>]>>,
}

impl FastPathState {
    /// Creates a closed fast path.
    pub(super) fn new() -> Self {
        Self {
            word: AtomicU64::new(CLOSED),
            fence: AtomicU64::new(0),
            fence_end: AtomicU64::new(0),
            session: AtomicU64::new(0),
            until: AtomicU64::new(0),
            shards: OnceLock::new(),
        }
    }

    /// Returns `true` if the fast path is open and the next caller must first check whether to
    /// yield. One in every [`STRETCH`] callers makes this check.
    #[inline(always)]
    pub(super) fn is_yield_check_due(&self) -> bool {
        // Relaxed: a stale value only adds or skips one yield check. While shards are in use, the
        // main word's entry count does not advance, so every caller checks whether to yield.
        self.word.load(Ordering::Relaxed) & (CLOSED | ((STRETCH - 1) * ENTRY)) == 0
    }

    /// Returns `true` if the fast path is closed and callers must take the mutex.
    #[inline]
    pub(super) fn is_closed(&self) -> bool {
        // Relaxed: the result only decides whether the task checks for a yield.
        self.word.load(Ordering::Relaxed) & CLOSED != 0
    }

    /// Tries to enter the fast path. On success, returns the holder's `Pass` and fencing token.
    #[inline(always)]
    pub(super) fn enter(
        &self,
        path: FastPath,
        lease: &impl Lease,
    ) -> Result<(Pass, u64), FastPathRefusal> {
        match path {
            FastPath::Shared => self.enter_shared(lease),
            FastPath::Exclusive => self.enter_exclusive(lease),
        }
    }

    /// Tries to enter as a shared holder, through the main word or the calling thread's shard.
    #[inline]
    fn enter_shared(&self, lease: &impl Lease) -> Result<(Pass, u64), FastPathRefusal> {
        // Load first, so that a caller that will be refused does not write to the contended word.
        // Relaxed: the value may be stale, because the `fetch_add` below checks the flags again.
        let seen = self.word.load(Ordering::Relaxed);
        let (index, word) = if seen & BLOCKS_SHARED == 0 {
            (0, &self.word)
        } else if seen & (CLOSED | SHARDED) == SHARDED {
            self.own_shard().ok_or(FastPathRefusal::Unavailable)?
        } else {
            return Err(FastPathRefusal::Unavailable);
        };
        let pass = Pass::Shared(index);

        // Acquire: pairs with the releases in `open_word` and `leave_exclusive`, so this holder
        // sees the writes of every earlier exclusive holder.
        let former = word.fetch_add(ONE_SHARED + ENTRY, Ordering::Acquire);

        // The fast path may have closed since the load, so only `former` decides. The lease is
        // checked last, so that a process that was suspended while entering detects the expiry.
        if former & BLOCKS_SHARED != 0 || self.is_over(lease) {
            return Err(refused(self.leave(pass)));
        }

        // A shared holder's token is the current value of the fencing counter.
        // Relaxed: the `fetch_add` above has acquired the counter, and no exclusive holder can
        // advance it before this holder leaves.
        Ok((pass, self.fence.load(Ordering::Relaxed)))
    }

    /// Tries to enter as the exclusive holder. This uses only the main word, and is never retried.
    #[inline]
    fn enter_exclusive(&self, lease: &impl Lease) -> Result<(Pass, u64), FastPathRefusal> {
        // Relaxed: the value may be stale, because the compare-exchange below validates it.
        let seen = self.word.load(Ordering::Relaxed);
        if seen & (BLOCKS_EXCLUSIVE | ALLOWS_EXCLUSIVE) != ALLOWS_EXCLUSIVE {
            return Err(FastPathRefusal::Unavailable);
        }

        // Acquire: pairs with the releases in `open_word`, `leave` and `leave_exclusive`, so every
        // access by an earlier holder happens before this holder's writes.
        // Relaxed on failure: the caller falls back to the mutex and discards the value.
        let inside = (seen | INSIDE_EXCLUSIVE) + ENTRY;
        let swap = self
            .word
            .compare_exchange(seen, inside, Ordering::Acquire, Ordering::Relaxed);
        if swap.is_err() {
            return Err(FastPathRefusal::Unavailable);
        }

        // Relaxed: the compare-exchange above has acquired `fence` and `fence_end`. No other thread
        // changes them until this holder leaves.
        let fence = self.fence.load(Ordering::Relaxed);
        // From `fence_end` on, the owner must issue the tokens, because it may have to ask its
        // creditor for more. Backing out issues no token, so it bypasses `leave`, which would
        // advance the counter.
        if fence >= self.fence_end.load(Ordering::Relaxed) || self.is_over(lease) {
            return Err(refused(self.leave_exclusive()));
        }

        // The counter is always even, and an exclusive holder's token is the next odd number.
        Ok((Pass::Exclusive, fence + 1))
    }

    /// Returns `true` if the fast path's lease has ended, or if the fast path was inherited through
    /// `fork`.
    #[inline(always)]
    fn is_over(&self, lease: &impl Lease) -> bool {
        // Relaxed: entering the fast path has acquired `until` and `session`. Any newer values are
        // also valid limits for this holder.
        let until = self.until.load(Ordering::Relaxed);

        // Without a lease, `until` is this process's number, and the clock is not read. Under a
        // lease, the deadline alone is not enough: the session may end earlier, and a forked child
        // may inherit a deadline that has not passed yet.
        !Process::is_current_number(until)
            && (lease.now().as_nanos() >= until
                || lease.has_ended(self.session.load(Ordering::Relaxed))
                || lease.is_inherited())
    }

    /// Leaves the fast path. Returns `true` if the caller must notify the resource, because the
    /// fast path is closed and the caller was the last holder counted in its atomic word.
    #[inline]
    #[must_use]
    pub(super) fn leave(&self, pass: Pass) -> bool {
        match pass {
            Pass::Exclusive => {
                // Move the counter past this holder's token, so that the next holder gets a larger
                // one. Do so as late as possible, because `close` assumes that an exclusive holder
                // has not done it yet.
                // Relaxed: no other thread writes the counter now, and the release in
                // `leave_exclusive` publishes the store.
                let fence = self.fence.load(Ordering::Relaxed);
                self.fence.store(fence + 2, Ordering::Relaxed);

                self.leave_exclusive()
            }
            Pass::Shared(index) => {
                // Release: pairs with the acquires in `enter_exclusive`, `close` and `is_empty`, so
                // this holder's accesses happen before the next exclusive holder's writes.
                let former = self.word_of(index).fetch_sub(ONE_SHARED, Ordering::Release);

                // One RMW both decrements the count and reads `CLOSED`. Either `close` finds that
                // this holder has left, or this holder finds the word closed.
                former & (CLOSED | COUNT) == CLOSED | ONE_SHARED
            }
        }
    }

    /// Clears the exclusive holder's flag. Returns `true` if the caller must notify the resource,
    /// because the fast path is closed.
    #[inline]
    fn leave_exclusive(&self) -> bool {
        // Release: publishes this holder's writes and the fencing counter to the next caller that
        // enters, and to `close` and `is_empty`.
        let former = self.word.fetch_sub(INSIDE_EXCLUSIVE, Ordering::Release);
        former & CLOSED != 0
    }

    /// Adds a guard that shares the hold of a current fast-path holder. This works even if the fast
    /// path is closed.
    ///
    /// # Panics
    ///
    /// Panics if the hold is exclusive, or if more than about twelve million guards share it.
    pub(super) fn share(&self, pass: Pass) {
        let Pass::Shared(index) = pass else {
            panic!("an exclusive fast-path hold cannot be shared");
        };
        let word = self.word_of(index);

        // Relaxed: the guard being shared has already acquired the earlier holders' writes, and it
        // keeps the count above zero. `Arc::clone` relies on the same argument.
        let former = word.fetch_add(ONE_SHARED, Ordering::Relaxed);
        if former & COUNT >= SHARERS_MAX {
            // Relaxed: the new guard was never created, so it has no accesses to publish. It cannot
            // be the last holder either, because the guard being shared still exists.
            word.fetch_sub(ONE_SHARED, Ordering::Relaxed);
            panic!("too many guards share one hold");
        }
    }

    /// Returns `true` if the fast path is open and its lease is valid. In that case, no fast-path
    /// hold has been lost.
    #[inline]
    pub(super) fn is_good(&self, lease: &impl Lease) -> bool {
        // Relaxed: a thread can learn that a hold was lost only after the fast path was closed. By
        // coherence, its later load of this word must see the `CLOSED` flag or a newer value.
        self.word.load(Ordering::Relaxed) & CLOSED == 0 && !self.is_over(lease)
    }

    /// Closes the fast path and returns its state. The caller must hold the mutex, and the fast
    /// path must be open.
    pub(super) fn close(&self) -> ClosedFastPath {
        // Acquire: pairs with the releases in `leave` and `leave_exclusive`. The accesses of
        // holders that have left thus happen before any grant that is decided under the mutex.
        let former = self.word.fetch_or(CLOSED, Ordering::Acquire);
        let mut count_bits = former & COUNT;
        let mut entries = (former & ENTRIES) / ENTRY;

        // Visit the shards even if sharding is off, because holders that entered through them
        // earlier may remain. The counts are combined with OR, because it only matters whether any
        // of them is nonzero or has reached `FULL`.
        for shard in self.shards() {
            // Acquire: as above, for the holders that have left through this shard.
            let former_shard = shard.fetch_or(CLOSED, Ordering::Acquire);
            count_bits |= former_shard & COUNT;

            // Only opening resets the entry count, so a closed shard's entries were counted before.
            if former_shard & CLOSED == 0 {
                entries += (former_shard & ENTRIES) / ENTRY;
            }
        }

        // Count the token of a current exclusive holder as used, or it would be issued again.
        // Relaxed: the `fetch_or` above has acquired the updates of all holders that have left. The
        // load races only with a holder that is about to leave. If that holder has advanced the
        // counter already, one token is skipped.
        let has_exclusive = former & INSIDE_EXCLUSIVE != 0;
        let fence = self.fence.load(Ordering::Relaxed) + if has_exclusive { 2 } else { 0 };

        ClosedFastPath {
            has_exclusive,
            // While there is an exclusive holder, any callers counted as shared holders are about
            // to back out.
            has_shared: count_bits != 0 && !has_exclusive,
            is_full: count_bits & FULL != 0,
            entries,
            fence,
        }
    }

    /// Returns the number of shared holders, including callers that are about to back out. The fast
    /// path must be closed.
    pub(super) fn count(&self) -> u32 {
        // Relaxed: no caller uses the count to access what a holder wrote. By coherence, it
        // includes every holder that entered before the closing and has not left.
        let count = |word: &AtomicU64| ((word.load(Ordering::Relaxed) & COUNT) / ONE_SHARED) as u32;
        let shards = self.shards().iter().map(|shard| count(shard));
        count(&self.word) + shards.sum::<u32>()
    }

    /// Returns `true` if all holders have left. The fast path must be closed.
    pub(super) fn is_empty(&self) -> bool {
        // Acquire, for both loads: pairs with the releases in `leave` and `leave_exclusive`. The
        // caller is about to grant the holders' credit to another request, and `close` has not
        // synchronized with holders that left after it.
        let is_vacant = |shard: &AtomicU64| shard.load(Ordering::Acquire) & COUNT == 0;
        let word = self.word.load(Ordering::Acquire);

        word & (COUNT | INSIDE_EXCLUSIVE) == 0 && self.shards().iter().all(|shard| is_vacant(shard))
    }

    /// Opens the fast path. If `entrant` is given, admits it as a holder and returns its `Pass` and
    /// fencing token.
    ///
    /// The caller must hold the mutex. The fast path must be closed and have no exclusive holder.
    ///
    /// # Panics
    ///
    /// Panics if `entrant` is an exclusive holder and `terms` does not allow exclusive holders.
    pub(super) fn open(
        &self,
        terms: FastPathTerms,
        entrant: Option<FastPath>,
    ) -> Option<(Pass, u64)> {
        let FastPathTerms {
            allows_exclusive,
            sharded,
            fence,
            fence_end,
            session,
            until,
        } = terms;

        // The RMW that opens the entrant's word also counts the entrant, so no other caller can
        // enter that word first.
        let mut entered = None;
        let mut main_increment = 0;
        let mut entrant_shard = None;
        match entrant {
            Some(FastPath::Exclusive) => {
                assert!(
                    allows_exclusive && !sharded,
                    "exclusive entry requires `allows_exclusive` and no sharding"
                );
                main_increment = INSIDE_EXCLUSIVE + ENTRY;
                entered = Some((Pass::Exclusive, fence + 1));
            }
            Some(FastPath::Shared) if sharded => {
                let shard = thread_number() % self.make_shards().len();
                entrant_shard = Some(shard);
                entered = Some((Pass::Shared(shard as u8 + 1), fence));
            }
            Some(FastPath::Shared) => {
                main_increment = ONE_SHARED + ENTRY;
                entered = Some((Pass::Shared(0), fence));
            }
            None => {}
        }

        // Store the terms before any word opens, because a caller reads them once it has entered.
        // Relaxed: the release in `open_word` publishes these stores.
        self.fence.store(fence, Ordering::Relaxed);
        self.fence_end.store(fence_end, Ordering::Relaxed);
        self.session.store(session, Ordering::Relaxed);
        self.until.store(until, Ordering::Relaxed);

        if sharded {
            self.open_shards(entrant_shard);
        }

        // An exclusive caller checks only the main word, so it would miss holders in the shards.
        let flags = u64::from(sharded) * SHARDED
            + u64::from(allows_exclusive && !sharded) * ALLOWS_EXCLUSIVE;
        open_word(&self.word, flags + main_increment);

        entered
    }

    /// Opens all shards, and counts one holder in the shard at position `entrant_shard`.
    #[inline]
    fn open_shards(&self, entrant_shard: Option<usize>) {
        for (shard, word) in self.make_shards().iter().enumerate() {
            let increment = if entrant_shard == Some(shard) {
                ONE_SHARED + ENTRY
            } else {
                0
            };
            open_word(word, increment);
        }
    }

    /// Removes the exclusive holder from a closed fast path. The holder is now tracked individually
    /// under the mutex and will not call `leave`.
    pub(super) fn forget_exclusive(&self) {
        // Relaxed: the holder keeps its hold, so it has nothing to publish yet. The mutex orders
        // its eventual release.
        self.word.fetch_and(!INSIDE_EXCLUSIVE, Ordering::Relaxed);
    }

    /// Returns the shards, or an empty slice if the fast path has never been sharded.
    fn shards(&self) -> &[CachePadded<AtomicU64>] {
        self.shards.get().map_or(&[], |shards| shards)
    }

    /// Returns the shards. The first call allocates them, closed.
    fn make_shards(&self) -> &[CachePadded<AtomicU64>] {
        self.shards.get_or_init(|| {
            let cpus = std::thread::available_parallelism();
            let wanted = cpus.map_or(SHARDS_MAX, |cpus| cpus.get().next_power_of_two());
            let count = if IS_MODELLED {
                SHARDS_MAX
            } else {
                wanted.clamp(2, SHARDS_MAX)
            };

            (0..count)
                .map(|_| CachePadded::new(AtomicU64::new(CLOSED)))
                .collect()
        })
    }

    /// Returns the word index of the calling thread's shard, and that shard. Returns `None` if this
    /// thread sees no shards yet, because the relaxed load of `SHARDED` does not synchronize with
    /// their allocation.
    fn own_shard(&self) -> Option<(u8, &AtomicU64)> {
        let shards = self.shards();
        let shard = thread_number().checked_rem(shards.len())?;
        Some((shard as u8 + 1, &shards[shard]))
    }

    /// Returns the word with the index from a [`Pass::Shared`]. The shards start at index 1.
    #[inline]
    fn word_of(&self, index: u8) -> &AtomicU64 {
        match index {
            0 => &self.word,
            _ => &self.shards()[usize::from(index) - 1],
        }
    }
}

/// Returns the refusal for a caller that has backed out. `is_last` is `true` if the caller was the
/// last to leave a closed word. `close` may have counted it as a holder, so the recorded hold would
/// never end unless the caller notifies the resource.
#[cold]
const fn refused(is_last: bool) -> FastPathRefusal {
    if is_last {
        FastPathRefusal::LeftLast
    } else {
        FastPathRefusal::Unavailable
    }
}

/// Opens a word: clears its flags and its entry count, and adds `increment`. The count of remaining
/// holders is preserved.
fn open_word(word: &AtomicU64, increment: u64) {
    // Relaxed: the flags of a closed word change only under the mutex, which this thread holds. The
    // holder count may change concurrently, but it is not subtracted here.
    let seen = word.load(Ordering::Relaxed);
    debug_assert!(seen & CLOSED != 0 && seen & INSIDE_EXCLUSIVE == 0);
    let cleared = seen & (CLOSED | SHARDED | ALLOWS_EXCLUSIVE | ENTRIES);

    // A store would overwrite concurrent changes to the holder count, so add the difference.
    // Release: pairs with the acquire of each caller that enters. That caller sees the terms, and
    // the writes of holders that released their credit under the mutex.
    word.fetch_add(increment.wrapping_sub(cleared), Ordering::Release);
}

/// Tracks whether several threads enter the fast path often enough to make per-thread words
/// worthwhile.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Contention {
    /// The last time at which a thread saw the number of fast-path acquisitions reach the `DUE`
    /// threshold.
    due_at: Time,
    /// The thread that last saw the number of fast-path acquisitions reach the `DUE` threshold.
    /// Thread numbers start at 1, and zero means that this has never happened.
    thread: u32,
    /// Whether the fast path is contended, and should therefore open with shards.
    is_hot: bool,
}

impl Contention {
    /// The fast path counts as busy if its acquisitions reach the `DUE` threshold within this time.
    const MANY_WITHIN_NANOS: u64 = 50_000_000;
    /// The fast path no longer counts as contended if its acquisitions stay below the `DUE`
    /// threshold for this long.
    const COOL_AFTER_NANOS: u64 = 1_000_000_000;

    /// Updates the contention estimate when a request opens the fast path at `now`. The fast path
    /// was last opened at `opened_at` and has been entered `entries` times since.
    pub(super) fn on_opening(&mut self, entries: u64, opened_at: Time, now: Time) {
        let nanos_since = |then: Time| now.since(then).as_nanos() as u64;

        if entries >= DUE / ENTRY {
            // Shards do not help a single busy thread, so the thread must differ from the last one.
            let thread = thread_number() as u32 + 1;
            let is_other_thread = self.thread != 0 && self.thread != thread;
            self.is_hot |= is_other_thread && nanos_since(opened_at) < Self::MANY_WITHIN_NANOS;

            self.thread = thread;
            self.due_at = now;
        } else if self.is_hot {
            self.is_hot = nanos_since(self.due_at) < Self::COOL_AFTER_NANOS;
        }
    }

    pub(super) const fn is_hot(&self) -> bool {
        self.is_hot
    }
}
