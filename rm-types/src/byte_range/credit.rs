//! The credit of a byte-range lock, which is a number of shares for each byte.
//!
//! A credit maps bytes to share counts, and is stored as a sorted list of [`Piece`]s.
//! **Invariants:** pieces do not overlap, no piece is empty, and adjacent pieces with the same
//! count are merged. Equal maps therefore have equal lists.
//!
//! **Cost.** Every operation makes one pass over the pieces of its operands, and the size of the
//! result is linear in their number. The length of a range does not affect the cost.

use core::fmt;
use core::ops::{Bound, RangeBounds, RangeInclusive};

use rm_core::access::Access;
use rm_core::credit::{Credit, Malformed};
use rm_core::id::{ResourceKey, TypeId};
use rm_core::number;
use rm_core::resource::ResourceType;
use rm_core::runtime::{AcquireError, Domain, Resource};
use smallvec::SmallVec;

use crate::request::Kind;

/// The default number of shares per byte, which is the maximum number of concurrent readers of a
/// byte.
pub const SHARES: u64 = 1 << 32;

/// Maximum number of pieces (runs of bytes) in a credit received from a peer. A credit with more
/// pieces is malformed. In the worst case, this many pieces encode to 15 KiB, which is the wire
/// protocol's limit.
pub const PIECES_MAX: usize = 512;

/// Maximum number of guards and waiting requests per byte-range lock on one node. Further requests
/// fail.
pub const GUARDS_MAX: usize = 128;

/// Maximum number of borrowed pieces (runs of bytes) that a node keeps cached. Above this limit,
/// the node returns its unused pieces before it requests another range.
pub const CACHED_PIECES_MAX: usize = 64;

/// A run of bytes with the same share count.
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
struct Piece {
    first: u64,
    last: u64,
    shares: u64,
}

/// An amount of a byte-range lock's credit, which is a number of shares for each byte.
#[derive(Clone, Default, PartialEq, Eq, Hash)]
pub struct RangeCredit {
    pieces: SmallVec<[Piece; 1]>,
}

impl RangeCredit {
    /// Creates a credit with `shares` shares of each byte in `range`. An empty range yields the
    /// empty credit.
    #[must_use]
    pub fn new(range: impl RangeBounds<u64>, shares: u64) -> Self {
        span(&range).map_or_else(Self::default, |span| Self::of(span, shares))
    }

    /// Creates a credit with `shares` shares of each byte in `span`.
    pub(super) fn of(span: ByteSpan, shares: u64) -> Self {
        let mut credit = Self::default();
        credit.push(span.first, span.last, shares);
        credit
    }

    /// Returns each run of bytes together with its share count, in ascending order.
    pub fn pieces(&self) -> impl ExactSizeIterator<Item = (RangeInclusive<u64>, u64)> {
        self.pieces
            .iter()
            .map(|piece| (piece.first..=piece.last, piece.shares))
    }

    /// Returns the range from the first to the last byte with any shares, or `None` if the credit
    /// is empty.
    pub(super) fn span(&self) -> Option<ByteSpan> {
        Some(ByteSpan {
            first: self.pieces.first()?.first,
            last: self.pieces.last()?.last,
        })
    }

    /// Appends a run after the existing ones, merging it with the last piece if possible.
    fn push(&mut self, first: u64, last: u64, shares: u64) {
        if shares == 0 {
            return;
        }
        match self.pieces.last_mut() {
            Some(before)
                if before.shares == shares && before.last.checked_add(1) == Some(first) =>
            {
                before.last = last;
            }
            _ => self.pieces.push(Piece {
                first,
                last,
                shares,
            }),
        }
    }

    /// Combines two credits byte by byte with `count`, which must map `(0, 0)` to 0.
    fn combine(&self, other: &Self, count: impl Fn(u64, u64) -> u64) -> Self {
        let mut credit = Self::default();
        for run in runs(self, other) {
            credit.push(run.first, run.last, count(run.a, run.b));
        }
        credit
    }
}

impl fmt::Debug for RangeCredit {
    /// Formats the credit as `[0..=9: 1, 20..=29: 4]`. The format is short because traces contain
    /// many credits.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("[")?;
        for (index, piece) in self.pieces.iter().enumerate() {
            let comma = if index == 0 { "" } else { ", " };
            write!(
                f,
                "{comma}{}..={}: {}",
                piece.first, piece.last, piece.shares
            )?;
        }
        f.write_str("]")
    }
}

impl Credit for RangeCredit {
    fn empty() -> Self {
        Self::default()
    }

    fn is_empty(&self) -> bool {
        self.pieces.is_empty()
    }

    fn join(&self, other: &Self) -> Option<Self> {
        let fits = runs(self, other).all(|run| run.a.checked_add(run.b).is_some());
        fits.then(|| self.combine(other, u64::saturating_add))
    }

    fn covers(&self, part: &Self) -> bool {
        runs(self, part).all(|run| run.a >= run.b)
    }

    fn meet(&self, other: &Self) -> Self {
        self.combine(other, u64::min)
    }

    fn sup(&self, other: &Self) -> Self {
        self.combine(other, u64::max)
    }

    fn less(&self, other: &Self) -> Self {
        self.combine(other, u64::saturating_sub)
    }

    fn raise(&self, other: &Self, capital: &Self) -> Self {
        self.combine(other, u64::saturating_add).meet(capital)
    }

    /// Keeps only the bytes that `to` includes. Bytes are independent, so a request for one range
    /// never recalls another range.
    fn restrict(&self, to: &Self) -> Self {
        self.combine(to, |shares, wanted| if wanted > 0 { shares } else { 0 })
    }

    /// Returns `true` if the two credits overlap in some byte and together need more shares of that
    /// byte than exist.
    fn conflicts(&self, other: &Self, capital: &Self) -> bool {
        let contended = |a: u64, b: u64| {
            if a > 0 && b > 0 {
                a.saturating_add(b)
            } else {
                0
            }
        };
        !capital.covers(&self.combine(other, contended))
    }

    /// Returns the empty credit, so grants carry no extra bytes. The creditor cannot predict which
    /// bytes a debtor will need next, and any extra bytes would have to be recalled by every node
    /// that writes them. Without extra credit, nodes that write different parts of a file keep
    /// their parts and exchange no messages. Under the `Adaptive` policy, a node that is the only
    /// user of a file still receives the rest of it immediately.
    fn slice(&self, _: u32) -> Self {
        Self::default()
    }

    /// Encodes three numbers per piece: the gap since the previous piece, the length minus one, and
    /// the share count.
    fn encode(&self, out: &mut Vec<u8>) {
        let mut next = 0;
        for piece in &self.pieces {
            number::encode(piece.first - next, out);
            number::encode(piece.last - piece.first, out);
            number::encode(piece.shares, out);
            // This wraps only at the last possible byte, after which no piece can follow.
            next = piece.last.wrapping_add(1);
        }
    }

    fn decode(mut bytes: &[u8]) -> Result<Self, Malformed> {
        let mut credit = Self::default();
        let mut next = Some(0_u64);
        while !bytes.is_empty() {
            let (gap, rest) = number::decode(bytes)?;
            let (more, rest) = number::decode(rest)?;
            let (shares, rest) = number::decode(rest)?;
            let first = next
                .and_then(|next| next.checked_add(gap))
                .ok_or(Malformed)?;
            let last = first.checked_add(more).ok_or(Malformed)?;
            let pieces = credit.pieces.len();
            credit.push(first, last, shares);
            // Reject a piece that has no shares or merges with the previous one, because that
            // encoding is not canonical. Also reject too many pieces.
            if credit.pieces.len() == pieces || pieces == PIECES_MAX {
                return Err(Malformed);
            }
            next = last.checked_add(1);
            bytes = rest;
        }
        Ok(credit)
    }
}

/// The bytes from `first` to `last`, inclusive.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct ByteSpan {
    pub(super) first: u64,
    pub(super) last: u64,
}

impl ByteSpan {
    pub(super) const fn contains(self, other: Self) -> bool {
        self.first <= other.first && other.last <= self.last
    }
}

/// Converts a range to inclusive bounds. Returns `None` if the range is empty.
pub(super) fn span(range: &impl RangeBounds<u64>) -> Option<ByteSpan> {
    let first = match range.start_bound() {
        Bound::Included(&first) => first,
        Bound::Excluded(&before) => before.checked_add(1)?,
        Bound::Unbounded => 0,
    };
    let last = match range.end_bound() {
        Bound::Included(&last) => last,
        Bound::Excluded(&end) => end.checked_sub(1)?,
        Bound::Unbounded => u64::MAX,
    };
    (first <= last).then_some(ByteSpan { first, last })
}

/// A run of bytes in which one credit has the constant count `a` and the other has `b`.
struct Overlap {
    first: u64,
    last: u64,
    a: u64,
    b: u64,
}

/// Partitions all possible byte offsets into runs in which both credits have a constant share
/// count. For `n` pieces in total, there are at most `2n + 1` runs.
fn runs(a: &RangeCredit, b: &RangeCredit) -> impl Iterator<Item = Overlap> {
    let (mut a, mut b) = (Cursor(&a.pieces), Cursor(&b.pieces));
    let mut next = Some(0);
    core::iter::from_fn(move || {
        let first = next?;
        let ((a, a_last), (b, b_last)) = (a.at(first), b.at(first));
        let last = a_last.min(b_last);
        next = last.checked_add(1);
        Some(Overlap { first, last, a, b })
    })
}

/// A cursor that moves forward through the pieces of a credit.
struct Cursor<'a>(&'a [Piece]);

impl Cursor<'_> {
    /// Returns the share count of the byte `at`, and the last byte of the run with that count.
    fn at(&mut self, at: u64) -> (u64, u64) {
        while let [piece, rest @ ..] = self.0
            && piece.last < at
        {
            self.0 = rest;
        }
        match self.0 {
            [] => (0, u64::MAX),
            [piece, ..] if at < piece.first => (0, piece.first - 1),
            [piece, ..] => (piece.shares, piece.last),
        }
    }
}

/// The resource type of byte-range locks.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct ByteRangeType {
    shares: u64,
}

impl ByteRangeType {
    /// Creates a type whose locks have `shares` shares per byte. Values below 2 are treated as 2.
    /// All nodes must use the same number.
    #[must_use]
    pub const fn with_shares(shares: u64) -> Self {
        Self {
            shares: if shares < 2 { 2 } else { shares },
        }
    }

    /// Returns the credit that a reader of `range` requests, which is one share of each byte.
    #[must_use]
    pub fn read(range: impl RangeBounds<u64>) -> RangeCredit {
        RangeCredit::new(range, 1)
    }

    /// Returns the credit that a writer of `range` requests, which is all shares of each byte.
    #[must_use]
    pub fn write(&self, range: impl RangeBounds<u64>) -> RangeCredit {
        RangeCredit::new(range, self.shares)
    }
}

impl Default for ByteRangeType {
    /// Returns the type whose locks have [`SHARES`] shares per byte.
    fn default() -> Self {
        Self::with_shares(SHARES)
    }
}

impl ByteRangeType {
    /// Registers the default configuration of this resource type with a domain.
    ///
    /// This function is not generic, so the engine for this type is compiled once in this crate
    /// instead of in every crate that registers it.
    #[must_use]
    pub fn register(domain: Domain) -> Domain {
        domain.with_type(Self::default())
    }
}

impl ResourceType for ByteRangeType {
    type Credit = RangeCredit;
    type Level = RangeCredit;

    const ID: TypeId = TypeId(3);

    const NAME: &'static str = "byte-range";

    fn capital(&self, _key: &ResourceKey) -> RangeCredit {
        self.write(..)
    }

    /// Returns `true` if the loan includes more than half the shares of some byte. Only then can
    /// the borrowing node have granted a write lock, which advances the fencing counter.
    fn may_tick(loan: &RangeCredit, capital: &RangeCredit) -> bool {
        loan.conflicts(loan, capital)
    }

    fn access(ask: &RangeCredit, capital: &RangeCredit) -> Access {
        if ask.conflicts(ask, capital) {
            Access::Exclusive
        } else {
            Access::Share
        }
    }

    fn mode_name(ask: &RangeCredit, capital: &RangeCredit) -> &'static str {
        if ask.conflicts(ask, capital) {
            "write"
        } else {
            "read"
        }
    }
}

impl Kind for ByteRangeType {}

impl ByteRangeType {
    /// Limits the size of this node's loan, so that every message about the loan fits the wire
    /// format.
    ///
    /// Each hold adds at most two range boundaries to the loan, and unused credit is returned once
    /// the loan exceeds [`CACHED_PIECES_MAX`] pieces. Each waiting request that a recall lists adds
    /// two more boundaries, but the loan still stays below [`PIECES_MAX`] pieces.
    pub(super) fn admit(resource: &Resource<Self>) -> Result<(), AcquireError> {
        let (used, pieces) = resource.with_owner(|owner| {
            let used =
                owner.holds().count() + owner.waiting().filter(|w| w.token.is_some()).count();
            (used, owner.borrowed().pieces.len())
        });
        if used >= GUARDS_MAX {
            return Err(AcquireError::BadRequest {
                why: "this node has too many guards and requests for this range lock; release \
                 some, or merge adjacent guards",
            });
        }
        if pieces > CACHED_PIECES_MAX {
            resource.return_spare();
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests;
