//! The operations that let the framework handle credit that consists of many intervals.

/// Additional operations of a credit type whose components are positions, such as byte offsets.
/// Such a type must be its own [`Level`](super::Level).
///
/// An operation on a large and a small credit must take logarithmic time if it changes or selects
/// only a few intervals. The framework avoids all other operations for narrow requests.
#[derive(Debug)]
#[expect(clippy::exhaustive_structs, reason = "constructed by the credit type")]
pub struct Intervals<C> {
    /// Returns the number of intervals.
    pub count: fn(&C) -> usize,
    /// Returns the first and last position of a credit that is not empty.
    pub extent: fn(&C) -> Option<(u64, u64)>,
    /// Returns a credit with few intervals that equals `keep` at the positions of `recalled`, and
    /// covers `keep` everywhere else.
    pub simplify: fn(keep: &C, recalled: &C, capital: &C) -> C,
    /// Returns a single interval that spans `wanted`, and is large enough for many more shared
    /// requests. It must not be large enough for an exclusive request.
    pub round_up: fn(wanted: &C, capital: &C) -> C,
    /// Returns the intervals of `credit` that contain more than half of the capital.
    pub majority: fn(credit: &C, capital: &C) -> C,
    /// Bytes with which no valid encoding starts. They mark an amount that was sent in fragments.
    pub escape: &'static [u8],
}
