//! An immutable map from bytes to share counts, stored as a balanced tree of [`Piece`]s.
//!
//! **Invariants.** Pieces are sorted and do not overlap, no piece is empty, and adjacent pieces
//! with the same count are merged. Equal maps therefore have equal pieces, although their trees may
//! differ. The heights of a branch's children differ by at most one.
//!
//! **Cost.** Cloning takes constant time, because maps share subtrees. An operation on two maps
//! skips each subtree of the larger map that it keeps or replaces as a whole. Adding, removing or
//! finding one range therefore takes logarithmic time.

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
pub(super) struct PieceBranch {
    left: Pieces,
    right: Pieces,
    ends: (Piece, Piece),
    len: usize,
    height: u32,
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

    /// Returns the pieces in ascending order.
    pub(super) fn iter(&self) -> impl ExactSizeIterator<Item = Piece> {
        let mut pending: SmallVec<[&Self; 4]> = SmallVec::from_slice(&[self]);
        let mut leaf = [].iter();
        (0..self.len()).map(move |_| {
            loop {
                if let Some(piece) = leaf.next() {
                    return *piece;
                }
                match pending.pop().expect("the length counts the pieces") {
                    Self::Branch(branch) => pending.extend([&branch.right, &branch.left]),
                    next => leaf = next.leaf().iter(),
                }
            }
        })
    }

    /// Combines two maps byte by byte. `count` must map `(0, 0)` to 0, and must be monotonic in
    /// each argument. If it leaves the counts 0, 1 and `n` of one argument unchanged, it must leave
    /// all counts up to `n` unchanged.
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
            let most = self.shares_max();
            let (low, high) = (count(0, shares), count(most, shares));
            if low == high {
                return Self::of(Piece::new(span, low).as_slice());
            }
            if (low, count(1, shares), high) == (0, 1, most) {
                return self.clone();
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
            branch.left.combine_in(left.0, left.1, count),
            branch.right.combine_in(right.0, right.1, count),
        )
    }

    fn all_in(&self, span: ByteSpan, other: &[Piece], test: &impl Fn(u64, u64) -> bool) -> bool {
        let Self::Branch(branch) = self else {
            return runs(span, self.leaf(), other).all(|run| test(run.a, run.b));
        };
        if uniform(span, other).is_some_and(|it| test(0, it) && test(branch.shares_max, it)) {
            return true;
        }
        let [left, right] = branch.divide(span, other);
        branch.left.all_in(left.0, left.1, test) && branch.right.all_in(right.0, right.1, test)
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
            return Self::branch(branch.left.clone(), branch.right.extended_to(last));
        }
        let mut pieces = self.leaf().to_vec();
        pieces.last_mut().expect("the map is not empty").last = last;
        Self::of(&pieces)
    }

    fn without_first(&self) -> Self {
        match self {
            Self::Branch(branch) => Self::join(branch.left.without_first(), branch.right.clone()),
            leaf => Self::of(&leaf.leaf()[1..]),
        }
    }

    /// Concatenates two trees of any height.
    fn join(left: Self, right: Self) -> Self {
        match (&left, &right) {
            (Self::Empty, _) => right,
            (_, Self::Empty) => left,
            (Self::Branch(tall), _) if tall.height > right.height() + 1 => {
                Self::rotated(tall.left.clone(), Self::join(tall.right.clone(), right))
            }
            (_, Self::Branch(tall)) if tall.height > left.height() + 1 => {
                Self::rotated(Self::join(left, tall.left.clone()), tall.right.clone())
            }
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
            (Self::Branch(tall), _) if tall.height > right.height() + 1 => match &tall.right {
                Self::Branch(inner) if inner.height > tall.left.height() => {
                    Self::branch(pair(&tall.left, &inner.left), pair(&inner.right, &right))
                }
                inner => Self::branch(tall.left.clone(), pair(inner, &right)),
            },
            (_, Self::Branch(tall)) if tall.height > left.height() + 1 => match &tall.left {
                Self::Branch(inner) if inner.height > tall.right.height() => {
                    Self::branch(pair(&left, &inner.left), pair(&inner.right, &tall.right))
                }
                inner => Self::branch(pair(&left, inner), tall.right.clone()),
            },
            _ => Self::branch(left, right),
        }
    }

    fn branch(left: Self, right: Self) -> Self {
        debug_assert!(left.height().abs_diff(right.height()) <= 1);
        let ends = |tree: &Self| tree.ends().expect("a subtree is not empty");
        Self::Branch(Arc::new(PieceBranch {
            ends: (ends(&left).0, ends(&right).1),
            len: left.len() + right.len(),
            height: left.height().max(right.height()) + 1,
            shares_max: left.shares_max().max(right.shares_max()),
            left,
            right,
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
    /// Divides `span`, and the pieces that overlap it, between the two subtrees.
    fn divide<'a>(&self, span: ByteSpan, other: &'a [Piece]) -> [(ByteSpan, &'a [Piece]); 2] {
        let first = self.right.ends().expect("a subtree is not empty").0.first;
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
