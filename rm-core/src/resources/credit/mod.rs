//! The [`Credit`] trait, which describes how the right to use a resource is split and combined.
//!
//! A resource has a fixed total amount of credit, its *capital*. Credit can be split, moved and
//! merged, but never created, copied or destroyed. Mutual exclusion follows from this rule: while
//! one request holds the entire capital, no other request can hold any credit.
//!
//! Formally, a credit type is a separation algebra with greatest lower bounds. It is a cancellative
//! partial commutative monoid (`join`, `empty`), ordered by inclusion (`covers`), with the lattice
//! operations of that order (`meet`, `sup`) and a difference (`less`). Counts, interval sets, maps
//! from intervals to counts, and vectors of these all qualify. Use `rm_core::testing::laws` to test
//! your own type against all the laws.
//!
//! This module provides two implementations: [`Units`] (a count) and [`Bits`] (a small set).
//! Tuples and arrays of credits are also credits, so `(Units, Units)` can be a quota of CPUs and
//! memory.

mod bits;
mod classes;
mod compatibility;
#[doc(hidden)]
pub mod count;
mod intervals;
mod product;
mod units;

use core::fmt::Debug;
use core::hash::Hash;

pub use self::bits::Bits;
#[doc(hidden)]
pub use self::classes::{ClassMask, ClassTag, Classes, InClasses};
pub use self::compatibility::InClass;
#[doc(hidden)]
pub use self::intervals::Intervals;
pub(crate) use self::product::{decode_element, encode_element, take_element};
pub use self::units::Units;
pub use crate::primitives::Malformed;

/// An amount of credit: the right to use part of a resource.
///
/// Implement this trait only if [`Units`] (a count), [`Bits`] (a small set), and tuples and arrays
/// of them do not fit. The framework uses these operations to split, lend and recall credit. Six
/// methods are required, and the others have defaults that obey the laws.
///
/// # Examples
///
/// A set of seats, in which two requests conflict if they ask for the same seat:
///
/// ```
/// # mod rm_net { pub use rm_core as framework; }
/// use rm_net::framework::credit::{Credit, Malformed};
///
/// /// A set of seats, with one bit per seat.
/// #[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
/// struct Seats(u64);
///
/// impl Credit for Seats {
///     fn empty() -> Self {
///         Self(0)
///     }
///     fn join(&self, other: &Self) -> Option<Self> {
///         // Each seat exists only once, so overlapping sets have no sum.
///         (self.0 & other.0 == 0).then_some(Self(self.0 | other.0))
///     }
///     fn less(&self, other: &Self) -> Self {
///         Self(self.0 & !other.0)
///     }
///     fn restrict(&self, to: &Self) -> Self {
///         self.meet(to)
///     }
///     fn encode(&self, out: &mut Vec<u8>) {
///         out.extend(self.0.to_be_bytes());
///     }
///     fn decode(bytes: &[u8]) -> Result<Self, Malformed> {
///         let bytes = bytes.try_into().map_err(|_| Malformed)?;
///         Ok(Self(u64::from_be_bytes(bytes)))
///     }
/// }
///
/// let (window, aisle, row) = (Seats(0b01), Seats(0b10), Seats(0b11));
/// assert_eq!(window.join(&aisle), Some(row));
/// assert_eq!(row.less(&window), aisle);
/// assert!(!window.conflicts(&aisle, &row));
/// assert!(window.conflicts(&row, &row));
/// ```
///
/// The tutorial in `docs/tutorial/resource-type.md` builds a complete resource type. To test an
/// implementation against the laws below, use `rm_core::testing::laws::check_credit`, which
/// requires the `testing` feature.
///
/// # Laws
///
/// In these laws, `+` stands for [`join`](Self::join) where it is defined, `<=` for "is part of",
/// and `-` for [`less`](Self::less).
///
/// * `+` is commutative, associative and cancellative, and `empty` is its identity. In each of
///   these equations, either both sides are defined or neither is.
/// * `<=` is a partial order with `empty` as its least element, and `a <= a + b`. The statements
///   `b <= a`, `b + (a - b) == a` and "`b - a` is empty" are equivalent.
/// * `meet` is the greatest lower bound, `sup` is the least upper bound, and
///   `sup(a, b) == a + (b - a)`.
/// * `(a - b) + meet(a, b) == a`, and `(a + b) - b == a`.
/// * `raise(a, b)` is `meet(a + b, capital)`. If `a + b` is undefined, the result is the smallest
///   part of the capital that the type can determine, and is at least `meet(a, capital)` and
///   `meet(b, capital)`.
/// * `restrict(a, b) <= a`, `restrict(a, empty)` is empty, `restrict(a, a) == a`, and
///   `a - b <= restrict(a, a - b)`. Also, `restrict(a, b) == restrict(a, c)` if `b` and `c` have
///   the same components, that is, if `restrict(b, c) == b` and `restrict(c, b) == c`.
/// * `conflicts` is symmetric, and `empty` conflicts with nothing. If `a` and `b` conflict, then
///   `a + b` is not part of the capital, so conflicting credits can never be held at the same time.
/// * Two requests conflict if together they exceed the capital. They are granted one after the
///   other, and the later one needs a larger fencing token. A sum that overflows exceeds the
///   capital.
/// * `restrict(a, b)` is empty if `meet(a, b)` is empty: disjoint credits have no component in
///   common.
/// * `restrict(a + a, a) == a + a`: a component is kept entirely or not at all.
/// * `slice(a, n) <= a`.
/// * `decode(encode(a)) == a`, and `encode` only appends. For any other bytes, `decode` returns an
///   error and never panics. `decode` must not limit the number of pieces, because nodes exchange
///   arbitrary sums. The framework limits the number of bytes.
///
/// The framework calls this trait's methods while it holds the resource's internal lock, so they
/// must not block or panic.
pub trait Credit: Clone + Debug + Eq + Hash + Send + Sync + 'static {
    /// Additional operations, if a credit can consist of a very large number of intervals.
    #[doc(hidden)]
    const INTERVALS: Option<Intervals<Self>> = None;

    /// Returns the empty credit, which grants no rights.
    fn empty() -> Self;

    /// Returns `true` if this credit grants no rights.
    fn is_empty(&self) -> bool {
        *self == Self::empty()
    }

    /// Returns the sum of both credits, or `None` if the sum is undefined, for example because a
    /// count overflows.
    fn join(&self, other: &Self) -> Option<Self>;

    /// Returns `true` if this credit includes all of `part`.
    fn covers(&self, part: &Self) -> bool {
        part.less(self).is_empty()
    }

    /// Returns the largest credit that is part of both `self` and `other`.
    fn meet(&self, other: &Self) -> Self {
        self.less(&self.less(other))
    }

    /// Returns the smallest credit that covers both `self` and `other`.
    fn sup(&self, other: &Self) -> Self {
        // The laws guarantee that this sum is defined.
        self.join(&other.less(self)).unwrap_or_else(|| self.clone())
    }

    /// Subtracts `other` from this credit. The result is empty if `other` covers `self`.
    fn less(&self, other: &Self) -> Self;

    /// Returns the sum of both credits, like [`join`](Self::join), but capped at `capital` (the
    /// resource's total credit).
    fn raise(&self, other: &Self, capital: &Self) -> Self {
        capital.less(&capital.less(self).less(other))
    }

    /// Returns `self` restricted to the components (independent counts) that are nonzero in `to`.
    ///
    /// Credit is made up of independent *components*. A single count has one component, a vector
    /// has one per element, and a map from keys to counts has one per key.
    fn restrict(&self, to: &Self) -> Self;

    /// Returns `true` if requests for `self` and `other` must not be granted at the same time.
    ///
    /// `self` and `other` are always amounts that were *requested*, never arbitrary fragments of
    /// credit. By default, two requests conflict if together they exceed `capital`.
    fn conflicts(&self, other: &Self, capital: &Self) -> bool {
        let both_fit = self.join(other).is_some_and(|both| capital.covers(&both));
        !both_fit && !self.is_empty() && !other.is_empty()
    }

    /// Returns about `1 / parts` of this credit, rounded down. The `Slice` policy adds this amount
    /// to a grant.
    ///
    /// The result must not exceed `self`. The default is `empty`, which adds nothing to a grant.
    fn slice(&self, parts: u32) -> Self {
        let _ = parts;
        Self::empty()
    }

    /// Appends the wire encoding of this credit to `out`.
    fn encode(&self, out: &mut Vec<u8>);

    /// Decodes a credit that was written by [`encode`](Self::encode).
    ///
    /// # Errors
    ///
    /// Returns [`Malformed`] for any bytes that `encode` does not produce. The bytes come from a
    /// peer and are untrusted. If they contain a length, check it against the remaining input
    /// before you allocate memory.
    fn decode(bytes: &[u8]) -> Result<Self, Malformed>;
}

/// The amount that a request asks for.
///
/// A *level* is the amount that a request asks for. For most resource types it is simply credit,
/// such as a specific share or byte range. If units are individually identified but a request
/// accepts any of them, the level is a size instead. For example, "any five identifiers" is not a
/// credit, but every credit has a size. Loans, holds and recalls are expressed as credit, and
/// requests are expressed as levels.
///
/// # Laws
///
/// * A level obeys the laws of [`Credit`] under different names: `reaches` is `covers`, `at_least`
///   is `sup`, `beyond` is `less`, `plus` is `raise`, and `only_where` is `restrict`.
/// * `of` preserves order and sums: `of(a + b)` is `of(a)` plus `of(b)`, and `of(empty)` is zero.
/// * `draw(c) <= c`, and this level reaches `of(draw(c))`. `draw(c)` takes as much as is available:
///   if `of(c)` reaches this level, so does `of(draw(c))`.
/// * `read(write(a)) == a`. For any other bytes, `read` returns an error.
///
/// The framework calls this trait's methods while it holds the resource's internal lock, so they
/// must not block or panic.
pub trait Level<C: Credit>: Clone + Debug + Eq + Hash + Send + Sync + 'static {
    /// Converts `credit` to the equivalent request amount.
    fn of(credit: &C) -> Self;

    /// Returns `true` if this amount is zero.
    fn is_zero(&self) -> bool;

    /// Returns `true` if this amount is at least `other`.
    fn reaches(&self, other: &Self) -> bool;

    /// Returns the smallest amount that is at least as large as both `self` and `other`.
    fn at_least(&self, other: &Self) -> Self;

    /// Returns the amount by which `self` exceeds `other`.
    fn beyond(&self, other: &Self) -> Self;

    /// Returns the sum of two request amounts, capped at `capital` (the resource's total credit).
    fn plus(&self, other: &Self, capital: &C) -> Self;

    /// Returns `self` restricted to the components (independent counts) that are nonzero in `to`.
    fn only_where(&self, to: &Self) -> Self;

    /// Returns the part of `credit` needed to satisfy a request for this amount. The result may
    /// fall short if `credit` is insufficient.
    fn draw(&self, credit: &C) -> C;

    /// Returns the part of `credit` that fully satisfies a request for this amount, or `None` if
    /// `credit` is insufficient.
    fn draw_all(&self, credit: &C) -> Option<C> {
        let drawn = self.draw(credit);
        Self::of(&drawn).reaches(self).then_some(drawn)
    }

    /// Appends the wire encoding of this amount to `out`.
    fn write(&self, out: &mut Vec<u8>);

    /// Decodes an amount that was encoded by [`write`](Self::write).
    ///
    /// # Errors
    ///
    /// Returns [`Malformed`] if the bytes do not encode a valid amount. The bytes come from a peer,
    /// so the method must handle arbitrary input.
    fn read(bytes: &[u8]) -> Result<Self, Malformed>;
}

/// Every credit type can also express the amount that a request asks for.
impl<C: Credit> Level<C> for C {
    fn of(credit: &C) -> Self {
        credit.clone()
    }

    fn is_zero(&self) -> bool {
        self.is_empty()
    }

    fn reaches(&self, other: &Self) -> bool {
        self.covers(other)
    }

    fn at_least(&self, other: &Self) -> Self {
        self.sup(other)
    }

    fn beyond(&self, other: &Self) -> Self {
        self.less(other)
    }

    fn plus(&self, other: &Self, capital: &C) -> Self {
        self.raise(other, capital)
    }

    fn only_where(&self, to: &Self) -> Self {
        self.restrict(to)
    }

    fn draw(&self, credit: &C) -> C {
        credit.meet(self)
    }

    fn draw_all(&self, credit: &C) -> Option<C> {
        credit.covers(self).then(|| self.clone())
    }

    fn write(&self, out: &mut Vec<u8>) {
        self.encode(out);
    }

    fn read(bytes: &[u8]) -> Result<Self, Malformed> {
        Self::decode(bytes)
    }
}

/// Returns the number of intervals in `credit`, or 0 if its type does not consist of intervals.
pub(crate) fn interval_count<C: Credit>(credit: &C) -> usize {
    C::INTERVALS.map_or(0, |intervals| (intervals.count)(credit))
}

/// A compatibility class: a tag that determines which requests may hold a resource together.
///
/// Requests in the same class are compatible, and requests in different classes always conflict.
/// Counts alone cannot express this. See
/// [`ResourceType::classified_credit`](crate::resource::ResourceType::classified_credit). The
/// resource type defines the meaning of each number.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[expect(
    clippy::exhaustive_structs,
    reason = "a newtype that will not gain fields"
)]
pub struct CompatibilityClass(pub u8);

/// An encoded credit or requested amount, for code that does not know the resource type.
#[derive(Debug, Default, PartialEq, Eq, Hash)]
pub struct Opaque(pub smallvec::SmallVec<[u8; 16]>);

// Implemented manually, because a derived `Clone` would copy one byte at a time.
impl Clone for Opaque {
    #[inline]
    fn clone(&self) -> Self {
        Self(smallvec::SmallVec::from_slice(&self.0))
    }
}

impl Opaque {
    /// Encodes `credit`.
    #[must_use]
    pub fn of<C: Credit>(credit: &C) -> Self {
        Self::written(|out| credit.encode(out))
    }

    /// Encodes `level`, a requested amount of credit of type `C`.
    #[must_use]
    pub fn of_level<C: Credit, L: Level<C>>(level: &L) -> Self {
        Self::written(|out| level.write(out))
    }

    /// Returns a hash that is the same on every node.
    #[doc(hidden)]
    #[must_use]
    pub fn digest(&self) -> u128 {
        xxhash_rust::xxh3::xxh3_128(&self.0)
    }

    fn written(write: impl FnOnce(&mut Vec<u8>)) -> Self {
        thread_local! {
            /// A reusable buffer, so that encoding a small credit does not allocate.
            static BUFFER: core::cell::Cell<Vec<u8>> = const { core::cell::Cell::new(Vec::new()) };
        }
        // The buffer is unavailable while the thread is being torn down.
        let mut bytes = BUFFER.try_with(core::cell::Cell::take).unwrap_or_default();
        bytes.clear();
        write(&mut bytes);
        let written = Self(smallvec::SmallVec::from_slice(&bytes));
        if !written.0.spilled() {
            let _ = BUFFER.try_with(|buffer| buffer.set(bytes));
        }
        written
    }

    /// Decodes the bytes as a credit.
    ///
    /// # Errors
    ///
    /// Returns [`Malformed`] if the bytes do not encode a credit of type `C`.
    pub fn read<C: Credit>(&self) -> Result<C, Malformed> {
        C::decode(&self.0)
    }

    /// Decodes the bytes as a requested amount of type `L`.
    ///
    /// # Errors
    ///
    /// Returns [`Malformed`] if the bytes do not encode a request amount of type `L`.
    pub fn read_level<C: Credit, L: Level<C>>(&self) -> Result<L, Malformed> {
        L::read(&self.0)
    }
}
