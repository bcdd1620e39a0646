//! Queries that check whether the hold with a given fencing token is still live.
//!
//! The root alone cannot tell whether a hold is live, because successive holders in one process
//! share one loan. A query about a hold therefore follows the chain of loans from the root to the
//! node that issued the fencing token.

use crate::id::{ResourceKey, TypeId};

/// Identifies the hold that a node is asked about.
#[doc(hidden)]
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct HoldQuery {
    /// The resource type.
    pub type_id: TypeId,
    /// The name of the resource.
    pub key: ResourceKey,
    /// The fencing token of the hold.
    pub token: u64,
}

/// The state of a hold at a node and its debtors.
#[doc(hidden)]
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum HoldState {
    /// No hold has the token, and no later hold is known.
    NotHeld,
    /// No hold has the queried token, and the node's fencing tokens have already advanced past it.
    /// Contains the later token or counter value.
    Superseded(u64),
    /// A node that may have the hold did not answer.
    Unknown,
    /// The hold is live.
    Live,
}

impl HoldState {
    /// Returns the state of the fencing token `token` at a node, given the node's token counter
    /// `clock` and the tokens of its current holds.
    pub fn of(token: u64, clock: u64, held: impl IntoIterator<Item = u64>) -> Self {
        // An exclusive hold advances the fencing counter past its own token, so only a still higher
        // counter value implies a later hold.
        let by_clock = if clock > token.saturating_add(token % 2) {
            Self::Superseded(clock)
        } else {
            Self::NotHeld
        };

        let by_hold = |other: u64| match other.cmp(&token) {
            core::cmp::Ordering::Less => Self::NotHeld,
            core::cmp::Ordering::Equal => Self::Live,
            core::cmp::Ordering::Greater => Self::Superseded(other),
        };
        held.into_iter().map(by_hold).fold(by_clock, Self::and)
    }

    /// Combines the answers of two nodes.
    ///
    /// One node that has the hold proves that it is live. Otherwise, a node that did not answer may
    /// still have the hold, so `Unknown` overrides the remaining states.
    #[must_use]
    pub fn and(self, other: Self) -> Self {
        let rank = |state: &Self| match *state {
            Self::NotHeld => (0, 0),
            Self::Superseded(later) => (1, later),
            Self::Unknown => (2, 0),
            Self::Live => (3, 0),
        };
        core::cmp::max_by_key(self, other, rank)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn hold_is_live_even_if_later_holds_exist() {
        assert_eq!(HoldState::of(5, 8, [8, 5]), HoldState::Live);
    }

    #[test]
    fn released_writer_is_superseded_only_by_a_later_hold() {
        assert_eq!(HoldState::of(5, 6, []), HoldState::NotHeld);
        assert_eq!(HoldState::of(5, 6, [6]), HoldState::Superseded(6));
        assert_eq!(HoldState::of(5, 8, []), HoldState::Superseded(8));
    }

    #[test]
    fn unknown_overrides_every_state_except_live() {
        assert_eq!(
            HoldState::Superseded(8).and(HoldState::Unknown),
            HoldState::Unknown
        );
        assert_eq!(HoldState::Unknown.and(HoldState::Live), HoldState::Live);
    }
}
