//! The fencing clock, which gives conflicting holds increasing fencing tokens.
//!
//! Credit carries a logical clock. Every grant and return includes the sender's clock, and the
//! receiver advances its own clock to at least that value. If one hold ended before a conflicting
//! hold began, credit moved from the first hold's owner to the second hold's owner and carried the
//! clock with it. The later hold therefore has the larger token.
//!
//! A fencing token is `epoch << 32 | counter`, and the fencing clock's value is always even. An
//! exclusive hold, which conflicts with other holds of the same mode, takes the next odd number and
//! advances the clock past it. Neither the next writer nor the next reader can then share its
//! token. Any other hold uses the current clock value.
//!
//! Each clock has a *limit*, above which it issues no tokens. When a creditor reclaims the loan of
//! a dead debtor, it advances its own clock past that debtor's limit. Later tokens are therefore
//! larger than any token that the debtor may have issued.

/// The number of fencing tokens for exclusive holds that a debtor may issue under a new loan before
/// it must request more.
pub const ROOM_MIN: u64 = 1 << 12;
/// Maximum number of fencing tokens for exclusive holds that a debtor can be allotted at a time.
pub const ROOM_MAX: u64 = 1 << 24;

/// A fencing clock and its limit.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct FenceClock {
    now: u64,
    limit: u64,
    /// The low-water mark: when only this much of its fencing token range is left, a debtor asks
    /// for more.
    low: u64,
    /// Whether a request for a higher fencing token limit is outstanding.
    asked: bool,
}

/// Returns the first clock value of an epoch.
#[must_use]
pub const fn epoch_start(epoch: u32) -> u64 {
    (epoch as u64) << 32
}

impl FenceClock {
    /// Creates a root's fencing clock, which may count to the end of its epoch. The clock starts at
    /// the larger of `highest` and the start of the epoch. `highest` is the largest clock value
    /// that the resource had seen before it was evicted from memory.
    #[must_use]
    pub const fn root(epoch: u32, highest: u64) -> Self {
        let start = epoch_start(epoch);
        Self {
            now: first(if highest > start { highest } else { start }),
            limit: epoch_start(epoch) | 0xffff_fffe,
            low: 1 << 31,
            asked: false,
        }
    }

    /// Creates a debtor's fencing clock, which cannot issue tokens until the debtor has a loan.
    #[must_use]
    pub const fn debtor(highest: u64) -> Self {
        Self {
            now: first(highest),
            limit: 0,
            low: 0,
            asked: false,
        }
    }

    /// Returns the current clock value. Holds that do not advance the clock use this value as their
    /// token.
    #[must_use]
    pub const fn now(&self) -> u64 {
        self.now
    }

    /// Returns the limit above which no fencing token is issued.
    #[must_use]
    pub const fn limit(&self) -> u64 {
        self.limit
    }

    /// Returns `true` if a fencing token is left for one more hold that advances the clock, such as
    /// an exclusive hold.
    #[must_use]
    pub const fn has_room(&self) -> bool {
        // Avoid `now + 2`, which could overflow because a peer can send any value.
        self.limit.saturating_sub(self.now) >= 2
    }

    /// Returns `true` if half of the allotted fencing tokens are used and no more have been
    /// requested yet.
    #[must_use]
    pub const fn should_ask(&self) -> bool {
        !self.asked && self.is_low()
    }

    /// Returns `true` if a request for a higher fencing token limit is outstanding.
    pub(crate) const fn is_asked(&self) -> bool {
        self.asked
    }

    /// Returns the clock value at which fencing tokens start to run low or run out, less a margin
    /// of one token. From this value on, the lock-free fast path must stop issuing tokens and defer
    /// to the resource's state machine.
    pub(crate) const fn quiet_end(&self) -> u64 {
        // Keep one fencing token spare, because a token that may already have been used must be
        // skipped.
        let room = self.limit.saturating_sub(3);
        let low = self.limit.saturating_sub(self.low);
        if self.asked || room < low { room } else { low }
    }

    /// Returns `true` if at most half of the allotted fencing tokens remain.
    #[must_use]
    pub const fn is_low(&self) -> bool {
        self.limit.saturating_sub(self.now) <= self.low
    }

    /// Advances the clock and returns the new hold's token. The caller must first check
    /// [`has_room`](Self::has_room).
    pub(crate) const fn tick(&mut self) -> u64 {
        assert!(self.has_room(), "advancing the clock requires a free token");
        self.now += 2;
        self.now - 1
    }

    /// Advances the clock to at least `other`, which is a peer's clock value.
    pub(crate) const fn observe(&mut self, other: u64) {
        let other = even(other);
        if other > self.now {
            self.now = other;
        }
    }

    /// Applies a higher fencing token limit from the creditor.
    pub(crate) const fn raise_limit(&mut self, limit: u64) {
        if limit > self.limit {
            self.limit = limit;
            self.low = (limit.saturating_sub(self.now)) / 2;
            self.asked = false;
        }
    }

    /// Clears the fencing token limit when the loan ends.
    pub(crate) const fn forget_limit(&mut self) {
        self.limit = 0;
        self.low = 0;
        self.asked = false;
    }

    /// Records that a higher fencing token limit has been requested.
    pub(crate) const fn mark_asked(&mut self) {
        self.asked = true;
    }

    /// Moves a root's clock into a new epoch, whose tokens are larger than all tokens of older
    /// epochs.
    pub(crate) const fn enter_epoch(&mut self, epoch: u32) {
        *self = Self::root(epoch, self.now);
    }
}

/// Returns the initial value of a clock that continues from `highest`. Zero is never a valid token.
const fn first(highest: u64) -> u64 {
    if highest == 0 { 2 } else { even(highest) }
}

/// Rounds `number` up to an even number.
const fn even(number: u64) -> u64 {
    number.saturating_add(number & 1) & !1
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn neither_the_next_writer_nor_the_next_reader_shares_a_writers_token() {
        let mut clock = FenceClock::root(7, 0);
        let writer = clock.tick();
        assert_eq!(writer, (7 << 32) | 1);
        assert!(clock.now() > writer);
        assert!(clock.tick() > clock.now() - 2);
    }

    #[test]
    fn largest_peer_value_exhausts_range_without_overflow() {
        let mut clock = FenceClock::debtor(0);
        clock.raise_limit(u64::MAX);
        clock.observe(u64::MAX);
        assert!(!clock.has_room());
    }

    #[test]
    fn later_epoch_exceeds_all_tokens_of_older_epoch() {
        let mut clock = FenceClock::root(1, 0);
        clock.observe(epoch_start(2) - 1);
        let before = clock.now();
        clock.enter_epoch(3);
        assert!(clock.now() > before);
        assert_eq!(clock.now(), epoch_start(3));
    }

    #[test]
    fn no_token_is_zero() {
        assert_ne!(FenceClock::root(0, 0).now(), 0);
        assert_ne!(FenceClock::debtor(0).now(), 0);
    }

    #[test]
    fn debtor_requests_higher_limit_once_at_half_of_range() {
        let mut clock = FenceClock::debtor(0);
        assert!(!clock.has_room());
        clock.raise_limit(10);
        assert!(!clock.should_ask());
        clock.tick();
        clock.tick();
        assert!(clock.should_ask());
        clock.mark_asked();
        assert!(!clock.should_ask() && clock.is_low());
        clock.tick();
        clock.tick();
        assert!(!clock.has_room());
    }
}
