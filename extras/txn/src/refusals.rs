//! The record of refused transactions. It ensures that a duplicate request gets the same refusal
//! instead of being executed.

use std::collections::BTreeMap;

use crate::id::TransactionId;
use crate::transaction::{Outcome, Refusal};

/// The refusals that an object server has issued since its process started.
///
/// **Size limit.** When the table is full, the refusal with the lowest timestamp is discarded. From
/// then on, an unknown transaction is executed only if its timestamp is higher than the discarded
/// one. Evicting by timestamp rather than by arrival order matters if one client's clock is ahead.
/// Discarding that client's refusals would lock out every client with a correct clock.
#[derive(Clone, Debug, Hash)]
pub(crate) struct Refusals {
    known: BTreeMap<TransactionId, Refusal>,
    max: usize,
    /// The highest timestamp among the discarded refusals.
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

    /// Returns the outcome of a transaction that is not in flight, or `None` if it is certain that
    /// the transaction was never refused.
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
    fn transaction_below_the_horizon_is_never_executed() {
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
