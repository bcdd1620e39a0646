//! An immutable map from bytes to share counts, stored as a balanced tree of [`Piece`]s.
//!
//! **Invariants.** Pieces are sorted and do not overlap, no piece is empty, and adjacent pieces
//! with the same count are merged. Equal maps therefore have equal pieces, although their trees may
//! differ. The heights of a branch's children differ by at most one.
//!
//! **Cost.** Cloning takes constant time, because maps share subtrees. An operation on two maps
//! skips each subtree of the larger map that it keeps, replaces or shifts as a whole. A *shift* adds
//! the same number to every count, and is recorded in the subtree's root. Adding, removing or
//! finding one range therefore takes logarithmic time, plus the time for any gaps that it opens or
//! closes.

use core::hash::{Hash, Hasher};
use std::borrow::Cow;
use std::sync::Arc;

use smallvec::SmallVec;

use super::runs::{ByteSpan, Piece, PieceList, runs};

/// Maximum number of pieces in a leaf. It is lower in tests, so that small maps are trees too.
const LEAF_MAX: usize = if cfg!(test) { 2 } else { 8 };

/// A map from bytes to share counts.
#[derive(Clone, Default)]
pub(super) enum Pieces {
    #[default]
    Empty,
    One(Piece),
    Leaf(Arc<[Piece]>),
    Branch(Arc<PieceBranch>),
}

/// Two subtrees that are not empty, and a summary of their pieces.
#[derive(Clone)]
pub(super) struct PieceBranch {
    /// The subtrees, whose counts do not include `shift`.
    unshifted: [Pieces; 2],
    /// The number to add to every count in the subtrees, modulo 2^64. The summary includes it.
    shift: u64,
    ends: (Piece, Piece),
    len: usize,
    height: u32,
    /// The lowest count between the two ends, which is 0 if there is a gap.
    shares_min: u64,
    shares_max: u64,
}

impl Pieces {
    /// Builds a map from pieces that satisfy the invariants.
    pub(super) fn of(pieces: &[Piece]) -> Self {
        match pieces {
            [] => Self::Empty,
            [piece] => Self::One(*piece),
            _ if pieces.len() <= LEAF_MAX => Self::Leaf(pieces.into()),
            _ => {
                let (left, right) = pieces.split_at(pieces.len() / 2);
                Self::branch(Self::of(left), Self::of(right))
            }
        }
    }

    pub(super) fn len(&self) -> usize {
        match self {
            Self::Branch(branch) => branch.len,
            leaf => leaf.leaf().len(),
        }
    }

    /// Returns the first and the last piece.
    pub(super) fn ends(&self) -> Option<(Piece, Piece)> {
        match self {
            Self::Branch(branch) => Some(branch.ends),
            leaf => Some((*leaf.leaf().first()?, *leaf.leaf().last()?)),
        }
    }

    /// Returns the highest share count of any byte.
    pub(super) fn shares_max(&self) -> u64 {
        match self {
            Self::Branch(branch) => branch.shares_max,
            leaf => leaf.leaf().iter().fold(0, |most, it| most.max(it.shares)),
        }
    }

    /// Returns the lowest share count of any byte in `span`, which must include all pieces.
    fn shares_min(&self, span: ByteSpan) -> u64 {
        let fills_span = |(a, z): (Piece, Piece)| (a.first, z.last) == (span.first, span.last);
        let has_gap = |pair: &[Piece]| pair[0].last + 1 < pair[1].first;
        match self {
            _ if !self.ends().is_some_and(fills_span) => 0,
            Self::Branch(branch) => branch.shares_min,
            leaf if leaf.leaf().windows(2).any(has_gap) => 0,
            leaf => leaf.leaf().iter().map(|it| it.shares).min().unwrap_or(0),
        }
    }

    /// Returns the pieces in ascending order.
    pub(super) fn iter(&self) -> impl ExactSizeIterator<Item = Piece> {
        let mut pending: SmallVec<[(&Self, u64); 4]> = SmallVec::from_slice(&[(self, 0)]);
        let (mut leaf, mut leaf_shift) = (<&[Piece]>::default().iter(), 0);
        (0..self.len()).map(move |_| {
            loop {
                if let Some(piece) = leaf.next() {
                    return piece.shifted(leaf_shift);
                }
                match pending.pop().expect("the length counts the pieces") {
                    (Self::Branch(branch), shift) => {
                        let shift = shift.wrapping_add(branch.shift);
                        pending.extend(branch.unshifted.iter().rev().map(|it| (it, shift)));
                    }
                    (next, shift) => (leaf, leaf_shift) = (next.leaf().iter(), shift),
                }
            }
        })
    }

    /// Adds `shift` to every count, modulo 2^64. Unless `shift` is 0, the map must have no gaps.
    fn shifted(&self, shift: u64) -> Cow<'_, Self> {
        Cow::Owned(match self {
            _ if shift == 0 => return Cow::Borrowed(self),
            Self::Empty => Self::Empty,
            Self::One(piece) => Self::One(piece.shifted(shift)),
            Self::Leaf(pieces) => Self::Leaf(pieces.iter().map(|it| it.shifted(shift)).collect()),
            Self::Branch(branch) => Self::Branch(Arc::new(PieceBranch {
                shift: branch.shift.wrapping_add(shift),
                ends: (branch.ends.0.shifted(shift), branch.ends.1.shifted(shift)),
                shares_min: branch.shares_min.wrapping_add(shift),
                shares_max: branch.shares_max.wrapping_add(shift),
                ..PieceBranch::clone(branch)
            })),
        })
    }

    /// Combines two maps byte by byte. `count` must map `(0, 0)` to 0, and must be monotonic in
    /// each argument. If it adds the same number to the counts `m`, `m + 1` and `n` of one argument,
    /// it must add that number to all counts between them.
    pub(super) fn combine(&self, other: &Self, count: impl Fn(u64, u64) -> u64) -> Self {
        if self.len() >= other.len() {
            self.combine_in(ByteSpan::ALL, &other.to_slice(), &count)
        } else {
            other.combine_in(ByteSpan::ALL, &self.to_slice(), &|b, a| count(a, b))
        }
    }

    /// Returns `true` if `test` accepts the two share counts of every byte. `test` must be
    /// monotonic in each argument.
    pub(super) fn all(&self, other: &Self, test: impl Fn(u64, u64) -> bool) -> bool {
        if self.len() >= other.len() {
            self.all_in(ByteSpan::ALL, &other.to_slice(), &test)
        } else {
            other.all_in(ByteSpan::ALL, &self.to_slice(), &|b, a| test(a, b))
        }
    }

    /// Combines this subtree, which lies within `span`, with the pieces that overlap `span`.
    fn combine_in(
        &self,
        span: ByteSpan,
        other: &[Piece],
        count: &impl Fn(u64, u64) -> u64,
    ) -> Self {
        if let Some(shares) = uniform(span, other) {
            let (least, most) = (self.shares_min(span), self.shares_max());
            let (low, high) = (count(least, shares), count(most, shares));
            if low == high {
                return Self::of(Piece::new(span, low).as_slice());
            }
            let is_shift =
                high.checked_sub(low) == Some(most - least) && count(least + 1, shares) == low + 1;
            let keeps_gaps = (least == 0) == (low == 0);
            if is_shift && keeps_gaps {
                return self.shifted(low.wrapping_sub(least)).into_owned();
            }
        }
        let Self::Branch(branch) = self else {
            let mut list = PieceList::default();
            for run in runs(span, self.leaf(), other) {
                list.push(run.first, run.last, count(run.a, run.b));
            }
            return Self::of(list.as_slice());
        };
        let [left, right] = branch.divide(span, other);
        Self::concat(
            branch.left().combine_in(left.0, left.1, count),
            branch.right().combine_in(right.0, right.1, count),
        )
    }

    fn all_in(&self, span: ByteSpan, other: &[Piece], test: &impl Fn(u64, u64) -> bool) -> bool {
        let Self::Branch(branch) = self else {
            return runs(span, self.leaf(), other).all(|run| test(run.a, run.b));
        };
        let accepts_all = |it| test(self.shares_min(span), it) && test(branch.shares_max, it);
        if uniform(span, other).is_some_and(accepts_all) {
            return true;
        }
        let [left, right] = branch.divide(span, other);
        branch.left().all_in(left.0, left.1, test) && branch.right().all_in(right.0, right.1, test)
    }

    /// Concatenates two maps, and merges the pieces at the boundary if possible.
    fn concat(left: Self, right: Self) -> Self {
        match (left.ends(), right.ends()) {
            (Some((_, before)), Some((after, _))) if before.merges_with(after) => {
                Self::join(left.extended_to(after.last), right.without_first())
            }
            _ => Self::join(left, right),
        }
    }

    /// Returns a copy whose last piece ends at the byte `last`.
    fn extended_to(&self, last: u64) -> Self {
        if let Self::Branch(branch) = self {
            return Self::branch(branch.left().into_owned(), branch.right().extended_to(last));
        }
        let mut pieces = self.leaf().to_vec();
        pieces.last_mut().expect("the map is not empty").last = last;
        Self::of(&pieces)
    }

    fn without_first(&self) -> Self {
        match self {
            Self::Branch(branch) => {
                Self::join(branch.left().without_first(), branch.right().into_owned())
            }
            leaf => Self::of(&leaf.leaf()[1..]),
        }
    }

    /// Concatenates two trees of any height.
    fn join(left: Self, right: Self) -> Self {
        match (&left, &right) {
            (Self::Empty, _) => right,
            (_, Self::Empty) => left,
            (Self::Branch(tall), _) if tall.height > right.height() + 1 => Self::rotated(
                tall.left().into_owned(),
                Self::join(tall.right().into_owned(), right),
            ),
            (_, Self::Branch(tall)) if tall.height > left.height() + 1 => Self::rotated(
                Self::join(left, tall.left().into_owned()),
                tall.right().into_owned(),
            ),
            _ if left.height() + right.height() == 0 && left.len() + right.len() <= LEAF_MAX => {
                Self::Leaf(left.leaf().iter().chain(right.leaf()).copied().collect())
            }
            _ => Self::branch(left, right),
        }
    }

    /// Concatenates two trees whose heights differ by at most two, with the rotations of an AVL
    /// tree.
    fn rotated(left: Self, right: Self) -> Self {
        let pair = |left: &Self, right: &Self| Self::branch(left.clone(), right.clone());
        match (&left, &right) {
            (Self::Branch(tall), _) if tall.height > right.height() + 1 => match &*tall.right() {
                Self::Branch(inner) if inner.height > tall.left().height() => Self::branch(
                    pair(&tall.left(), &inner.left()),
                    pair(&inner.right(), &right),
                ),
                inner => Self::branch(tall.left().into_owned(), pair(inner, &right)),
            },
            (_, Self::Branch(tall)) if tall.height > left.height() + 1 => match &*tall.left() {
                Self::Branch(inner) if inner.height > tall.right().height() => Self::branch(
                    pair(&left, &inner.left()),
                    pair(&inner.right(), &tall.right()),
                ),
                inner => Self::branch(pair(&left, inner), tall.right().into_owned()),
            },
            _ => Self::branch(left, right),
        }
    }

    fn branch(left: Self, right: Self) -> Self {
        debug_assert!(left.height().abs_diff(right.height()) <= 1);
        let ends = |tree: &Self| tree.ends().expect("a subtree is not empty");
        let ((start, _), (middle, end)) = (ends(&left), ends(&right));
        let least = |tree: &Self, first, last| tree.shares_min(ByteSpan { first, last });
        let left_min = least(&left, start.first, middle.first - 1);
        Self::Branch(Arc::new(PieceBranch {
            ends: (start, end),
            len: left.len() + right.len(),
            height: left.height().max(right.height()) + 1,
            shares_min: left_min.min(least(&right, middle.first, end.last)),
            shares_max: left.shares_max().max(right.shares_max()),
            unshifted: [left, right],
            shift: 0,
        }))
    }

    fn height(&self) -> u32 {
        match self {
            Self::Branch(branch) => branch.height,
            Self::Empty | Self::One(_) | Self::Leaf(_) => 0,
        }
    }

    /// Returns the pieces that are stored directly in this node.
    fn leaf(&self) -> &[Piece] {
        match self {
            Self::Empty | Self::Branch(_) => &[],
            Self::One(piece) => core::slice::from_ref(piece),
            Self::Leaf(pieces) => pieces,
        }
    }

    pub(super) fn to_slice(&self) -> Cow<'_, [Piece]> {
        match self {
            Self::Branch(_) => self.iter().collect(),
            leaf => leaf.leaf().into(),
        }
    }
}

impl PieceBranch {
    fn left(&self) -> Cow<'_, Pieces> {
        self.unshifted[0].shifted(self.shift)
    }

    fn right(&self) -> Cow<'_, Pieces> {
        self.unshifted[1].shifted(self.shift)
    }

    /// Divides `span`, and the pieces that overlap it, between the two subtrees.
    fn divide<'a>(&self, span: ByteSpan, other: &'a [Piece]) -> [(ByteSpan, &'a [Piece]); 2] {
        let (Piece { first, .. }, _) = self.unshifted[1].ends().expect("a subtree is not empty");
        let last = first - 1;
        let left = &other[..other.partition_point(|piece| piece.first < first)];
        let right = &other[other.partition_point(|piece| piece.last < first)..];
        [
            (ByteSpan { last, ..span }, left),
            (ByteSpan { first, ..span }, right),
        ]
    }
}

/// Returns the share count of the pieces that overlap `span`, if it is the same for every byte.
const fn uniform(span: ByteSpan, pieces: &[Piece]) -> Option<u64> {
    match pieces {
        [] => Some(0),
        [piece] if piece.first <= span.first && span.last <= piece.last => Some(piece.shares),
        _ => None,
    }
}

impl PartialEq for Pieces {
    fn eq(&self, other: &Self) -> bool {
        if self.height() + other.height() == 0 {
            return self.leaf() == other.leaf();
        }
        self.len() == other.len() && self.iter().eq(other.iter())
    }
}

impl Eq for Pieces {}

impl Hash for Pieces {
    fn hash<H: Hasher>(&self, state: &mut H) {
        self.to_slice().hash(state);
    }
}
