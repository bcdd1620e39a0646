//! The transactions that were refused: a request that comes a second time gets the same answer, and is not carried out.

use std::collections::BTreeMap;

use crate::id::TransactionId;
use crate::transaction::{Outcome, Refusal};

/// The refusals of one run of a home.
///
/// **Bound.** Those with the lowest stamps are forgotten. Then nothing with a stamp up to theirs is carried out any more that is not
/// known. One whose client has a clock that is ahead stays: if it were forgotten, nobody with a right clock could do anything.
#[derive(Clone, Debug, Hash)]
pub(crate) struct Refusals {
    known: BTreeMap<TransactionId, Refusal>,
    max: usize,
    /// The highest stamp of those that were forgotten.
    horizon: u64,
}

impl Refusals {
    pub(crate) const fn new(max: usize) -> Self {
        Self {
            known: BTreeMap::new(),
            max,
            horizon: 0,
        }
    }

    pub(crate) fn add(&mut self, id: TransactionId, refusal: Refusal) {
        self.known.insert(id, refusal);
        if self.known.len() > self.max
            && let Some((lowest, _)) = self.known.pop_first()
        {
            self.horizon = self.horizon.max(lowest.stamp);
        }
    }

    /// Returns what is known of a transaction that is not under way.
    pub(crate) fn outcome(&self, id: TransactionId) -> Option<Outcome> {
        match self.known.get(&id) {
            Some(refusal) => Some(Outcome::Refused(refusal.clone())),
            None => (id.stamp <= self.horizon).then_some(Outcome::Forgotten),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_may_have_been_refused_and_forgotten_is_never_carried_out() {
        let id = |stamp| TransactionId { stamp, client: 1 };
        let mut refusals = Refusals::new(2);
        (1..=3).for_each(|stamp| refusals.add(id(stamp), Refusal::TooMany));
        assert_eq!(refusals.outcome(id(1)), Some(Outcome::Forgotten));
        assert_eq!(
            refusals.outcome(id(2)),
            Some(Outcome::Refused(Refusal::TooMany))
        );
        assert_eq!(refusals.outcome(id(4)), None);
    }
}
