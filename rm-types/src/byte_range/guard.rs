//! Byte-range guards. A guard represents a held range until the guard is dropped or the lock is
//! lost.
//!
//! **Invariant.** A guard covers one contiguous range, and holds each byte in it for either reading
//! or writing.

use core::ops::{RangeBounds, RangeInclusive};

use rm_core::credit::Credit;
use rm_core::runtime::{AcquireError, Handle, Held, Resource, ResourceRef, WaitMode};
use thiserror::Error;

use super::credit::{ByteRangeType, RangeCredit};
use super::runs::{ByteSpan, span};
use crate::lock::Convert;
use crate::request::{Outcome, sealed};

/// The mode in which a byte is held.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[expect(clippy::exhaustive_enums, reason = "there are exactly two modes")]
pub enum Mode {
    /// Shared access. Any number of readers can hold a byte while there is no writer.
    Read,
    /// Exclusive access.
    Write,
}

impl Mode {
    /// Returns the number of shares per byte that this mode needs. `capital` is the lock's total
    /// credit.
    pub(super) fn shares(self, capital: &RangeCredit) -> u64 {
        match self {
            Self::Read => 1,
            Self::Write => capital.pieces().next().map_or(0, |(_, shares)| shares),
        }
    }
}

/// The error returned when a range or offset is not valid for a guard. The guard is unchanged.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
#[error(
    "invalid range: each part must be non-empty and within the guard's range, {first} to \
     {last} inclusive"
)]
#[non_exhaustive]
pub struct BadRange {
    /// The guard's first byte.
    pub first: u64,
    /// The guard's last byte.
    pub last: u64,
}

/// An RAII guard for a range of bytes. `R` determines whether the guard borrows the lock's handle
/// or owns one.
///
/// Dropping the guard releases the lock. This is synchronous, cannot fail and needs no runtime. The
/// credit stays cached on this node.
#[derive(Debug)]
#[must_use = "dropping the guard releases the range"]
pub struct Guard<R: ResourceRef<ByteRangeType>> {
    held: Held<ByteRangeType, R>,
    credit: RangeCredit,
}

/// A guard that borrows the lock's handle.
pub type GuardRef<'a> = Guard<&'a Resource<ByteRangeType>>;
/// A guard that owns a handle to the lock.
pub type OwnedGuard = Guard<Handle<ByteRangeType>>;

impl<R: ResourceRef<ByteRangeType>> Guard<R> {
    pub(super) const fn new(held: Held<ByteRangeType, R>, credit: RangeCredit) -> Self {
        Self { held, credit }
    }

    /// Returns the range of bytes that the guard holds.
    #[must_use]
    pub fn range(&self) -> RangeInclusive<u64> {
        let ByteSpan { first, last } = self.span();
        first..=last
    }

    /// Returns the guard's subranges and the mode of each, in ascending order.
    pub fn pieces(&self) -> impl Iterator<Item = (RangeInclusive<u64>, Mode)> {
        let write = self.shares(Mode::Write);
        self.credit.pieces().map(move |(range, shares)| {
            let mode = if shares >= write {
                Mode::Write
            } else {
                Mode::Read
            };
            (range, mode)
        })
    }

    /// Returns the mode in which the guard holds all its bytes, or `None` if the modes are mixed.
    #[must_use]
    pub fn mode(&self) -> Option<Mode> {
        let mut pieces = self.pieces();
        let (_, mode) = pieces.next()?;
        pieces.next().is_none().then_some(mode)
    }

    /// Returns the parts of the guard's range that other requests are waiting for, in ascending
    /// order. The list is empty if no request is waiting.
    ///
    /// Call this after [`wanted`](Self::wanted), and [split off](Self::split_at) or
    /// [downgrade](Self::downgrade) only those parts.
    #[must_use]
    pub fn wanted_ranges(&self) -> Vec<RangeInclusive<u64>> {
        // With one share for each byte, adjacent parts form one range.
        let wanted = self.held.wanted_credit().meet(&RangeCredit::new(.., 1));
        wanted.pieces().map(|(range, _)| range).collect()
    }

    /// Splits the guard in two. The returned guard holds the bytes from `at` onward, and `self`
    /// keeps the earlier ones. Both have the same fencing token. If this guard was lost, the new
    /// one is lost too.
    ///
    /// # Errors
    ///
    /// Returns [`BadRange`] if `at` is outside the guard's range or is its first byte.
    pub fn split_at(&mut self, at: u64) -> Result<Self, BadRange>
    where
        R: Clone,
    {
        let ByteSpan { first, last } = self.span();
        if at <= first || at > last {
            return Err(self.bad_range());
        }
        let part = self.credit.restrict(&RangeCredit::new(at.., 1));
        self.credit = self.credit.less(&part);
        Ok(Self::new(self.held.split(&part), part))
    }

    /// Merges an adjacent guard of the same lock into this one. `other` may come directly before or
    /// after this guard's range.
    ///
    /// # Errors
    ///
    /// Returns `other` if it is not adjacent, if it belongs to another lock, if either guard was
    /// lost, or if no fencing token is currently available for the merged guard. Both guards are
    /// then unchanged.
    pub fn merge(&mut self, other: Self) -> Result<(), Self> {
        let (one, two) = (self.span(), other.span());
        let touch = |a: ByteSpan, b: ByteSpan| a.last.checked_add(1) == Some(b.first);
        let Some(both) = self.credit.join(&other.credit) else {
            return Err(other);
        };
        if !touch(one, two) && !touch(two, one) {
            return Err(other);
        }
        let Self { held, credit } = other;
        match self.held.merge(held) {
            Ok(()) => {
                self.credit = both;
                Ok(())
            }
            Err(held) => Err(Self::new(held, credit)),
        }
    }

    /// Downgrades `part` from writing to reading, so that others can read it. This takes effect
    /// immediately and never waits for other holders.
    ///
    /// If the guard no longer holds any byte for writing, it gets a higher fencing token, which is
    /// a reader's token.
    ///
    /// # Errors
    ///
    /// Returns [`BadRange`] if `part` is empty or not within the guard's range.
    ///
    /// # Examples
    ///
    /// ```
    /// # rm_net::framework::runtime::block_on(async {
    /// let client = rm_net::Client::in_process();
    /// let file = client.byte_range("volumes/42");
    /// let mut guard = file.write(0..512).await?;
    /// guard.downgrade(0..256)?;
    /// assert!(file.try_read(0..256).await.is_ok());
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// # }).unwrap();
    /// ```
    pub fn downgrade(&mut self, part: impl RangeBounds<u64>) -> Result<(), BadRange> {
        let part = self.part(&part)?;
        let beyond = RangeCredit::of(part, self.shares(Mode::Write) - 1);
        let keep = self
            .credit
            .meet(&self.held.resource().capital().less(&beyond));
        self.held.reduce(&keep);
        self.credit = keep;
        Ok(())
    }

    /// Upgrades `part` from reading to writing, without releasing any bytes in the meantime. The
    /// guard gets a higher fencing token.
    ///
    /// The upgrade waits for the other readers of `part`, and for
    /// [older requests](crate::lock::Convert#fairness) that do not wait for this guard. It is
    /// cancel safe. Dropping the future leaves the guard unchanged.
    ///
    /// # Errors
    ///
    /// The guard is unchanged after any of these errors:
    ///
    /// - [`AcquireError::WouldDeadlock`] is returned immediately if another guard is also upgrading
    ///   and the two would wait for each other. Drop this guard, or split off and drop the part
    ///   that the other guard needs, and try again.
    /// - [`AcquireError::SessionLost`] is returned if the guard was lost.
    /// - [`AcquireError::BadRequest`] is returned if `part` is empty or not within the guard's
    ///   range.
    ///
    /// # Examples
    ///
    /// ```
    /// # rm_net::framework::runtime::block_on(async {
    /// let client = rm_net::Client::in_process();
    /// let file = client.byte_range("volumes/42");
    /// let mut guard = file.read(0..512).await?;
    /// guard.upgrade(0..256).await?;
    /// assert!(file.try_read(0..256).await.is_err());
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// # }).unwrap();
    /// ```
    #[track_caller]
    pub fn upgrade(&mut self, part: impl RangeBounds<u64>) -> Convert<'_, ByteRangeType, R> {
        self.convert(self.part(&part), WaitMode::Forever)
    }

    /// Like [`upgrade`](Self::upgrade), but fails instead of waiting for other readers of `part`.
    ///
    /// # Errors
    ///
    /// Returns [`AcquireError::Busy`] if another holder blocks the upgrade, or any error of
    /// [`upgrade`](Self::upgrade).
    ///
    /// # Examples
    ///
    /// ```
    /// # rm_net::framework::runtime::block_on(async {
    /// let client = rm_net::Client::in_process();
    /// let file = client.byte_range("volumes/42");
    /// let mut guard = file.read(0..512).await?;
    /// let reader = file.read(0..256).await?;
    /// assert!(guard.try_upgrade(0..256).await.is_err());
    /// assert!(guard.try_upgrade(256..512).await.is_ok());
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// # }).unwrap();
    /// ```
    #[track_caller]
    pub fn try_upgrade(&mut self, part: impl RangeBounds<u64>) -> Convert<'_, ByteRangeType, R> {
        self.convert(self.part(&part), WaitMode::Try)
    }

    #[track_caller]
    fn convert(
        &mut self,
        part: Result<ByteSpan, BadRange>,
        wait_mode: WaitMode,
    ) -> Convert<'_, ByteRangeType, R> {
        let write = |part| RangeCredit::of(part, self.shares(Mode::Write));
        let to = part.map(|part| self.credit.sup(&write(part)));
        let to = to.map_err(|_| AcquireError::BadRequest {
            why: "the part to upgrade must be non-empty and within the guard's range",
        });
        let from = self.credit.clone();
        let level = to.as_ref().unwrap_or(&from).clone();
        Convert::new(
            &mut self.held,
            (&mut self.credit, &from),
            (to, level),
            wait_mode,
        )
    }

    /// Returns the fencing token of this hold.
    ///
    /// The token is never zero, and is higher than the token of every conflicting hold that ended
    /// before this one began. It is odd if the guard holds any byte for writing.
    ///
    /// Pass the token to the store that the lock protects. The store applies the rule of
    /// `rm_net::rwlock::fencing`, with a high-water mark for each byte.
    #[must_use]
    pub const fn fence(&self) -> u64 {
        self.held.fence()
    }

    rm_core::guard_methods!(release);

    fn shares(&self, mode: Mode) -> u64 {
        mode.shares(self.held.resource().capital())
    }

    fn span(&self) -> ByteSpan {
        self.credit
            .span()
            .expect("a guard covers at least one byte")
    }

    fn part(&self, range: &impl RangeBounds<u64>) -> Result<ByteSpan, BadRange> {
        span(range)
            .filter(|part| self.span().contains(*part))
            .ok_or_else(|| self.bad_range())
    }

    fn bad_range(&self) -> BadRange {
        let ByteSpan { first, last } = self.span();
        BadRange { first, last }
    }
}

impl<R: ResourceRef<ByteRangeType>> rm_core::runtime::Fenced for Guard<R> {
    fn fencing(&self) -> (rm_core::id::TypeId, &rm_core::id::ResourceKey, u64) {
        self.held.fencing()
    }
}

impl<R: ResourceRef<ByteRangeType>> sealed::Sealed for Guard<R> {}

impl<R: ResourceRef<ByteRangeType>> Outcome<ByteRangeType, R> for Guard<R> {
    fn admit(resource: &Resource<ByteRangeType>) -> Result<(), AcquireError> {
        ByteRangeType::admit(resource)
    }

    fn granted(held: Held<ByteRangeType, R>, ask: RangeCredit) -> Result<Self, AcquireError> {
        Ok(Self::new(held, ask))
    }
}
