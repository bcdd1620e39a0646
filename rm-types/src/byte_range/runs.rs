//! Runs of bytes, and the operations on sorted lists of them.

use core::ops::{Bound, RangeBounds};

use smallvec::SmallVec;

/// A run of bytes with the same share count.
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
pub(super) struct Piece {
    pub(super) first: u64,
    pub(super) last: u64,
    pub(super) shares: u64,
}

impl Piece {
    /// Creates a piece, or returns `None` if it would have no shares.
    pub(super) fn new(ByteSpan { first, last }: ByteSpan, shares: u64) -> Option<Self> {
        (shares > 0).then_some(Self {
            first,
            last,
            shares,
        })
    }

    /// Adds `shift` to the share count, modulo 2^64.
    pub(super) const fn shifted(mut self, shift: u64) -> Self {
        self.shares = self.shares.wrapping_add(shift);
        self
    }

    /// Returns `true` if `next` directly follows this piece and has the same share count.
    pub(super) fn merges_with(self, next: Self) -> bool {
        self.shares == next.shares && self.last.checked_add(1) == Some(next.first)
    }
}

/// A list of pieces that is built in ascending order.
#[derive(Default)]
pub(super) struct PieceList(SmallVec<[Piece; 12]>);

impl PieceList {
    /// Appends a run after the existing ones, merging it with the last piece if possible.
    pub(super) fn push(&mut self, first: u64, last: u64, shares: u64) {
        let Some(piece) = Piece::new(ByteSpan { first, last }, shares) else {
            return;
        };
        match self.0.last_mut() {
            Some(before) if before.merges_with(piece) => before.last = last,
            _ => self.0.push(piece),
        }
    }

    pub(super) fn as_slice(&self) -> &[Piece] {
        &self.0
    }
}

/// The bytes from `first` to `last`, inclusive.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct ByteSpan {
    pub(super) first: u64,
    pub(super) last: u64,
}

impl ByteSpan {
    pub(super) const ALL: Self = Self {
        first: 0,
        last: u64::MAX,
    };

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
pub(super) struct Overlap {
    pub(super) first: u64,
    pub(super) last: u64,
    pub(super) a: u64,
    pub(super) b: u64,
}

/// Partitions the bytes of `span` into runs in which both credits have a constant share
/// count. For `n` pieces in total, there are at most `2n + 1` runs.
pub(super) fn runs(span: ByteSpan, a: &[Piece], b: &[Piece]) -> impl Iterator<Item = Overlap> {
    let (mut a, mut b) = (Cursor(a), Cursor(b));
    let mut next = Some(span.first);
    core::iter::from_fn(move || {
        let first = next?;
        let ((a, a_last), (b, b_last)) = (a.at(first), b.at(first));
        let last = a_last.min(b_last).min(span.last);
        next = (last < span.last).then(|| last + 1);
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
