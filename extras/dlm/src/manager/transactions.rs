//! A host's lock transactions, indexed by application-assigned numbers.
//!
//! A transaction number identifies the same lock transaction in all programs on the host. The
//! mapping outlives the transaction's locks, so a transaction that retries after a deadlock keeps
//! its original age. Age matters because the youngest transaction in a deadlock fails.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Mutex;

use rm_core::runtime::{Domain, LockTransaction};
use rm_process::Unpoisoned as _;

/// The maximum number of transaction numbers to retain. Beyond this limit the oldest number is
/// evicted, and using it again starts a new transaction.
const NUMBERS_MAX: usize = 1 << 16;

/// The lock transactions that programs have referred to by number.
#[derive(Debug, Default)]
pub(super) struct Transactions(Mutex<TransactionsByXid>);

#[derive(Debug, Default)]
struct TransactionsByXid {
    all: BTreeMap<u64, LockTransaction>,
    /// The numbers in insertion order.
    numbers: VecDeque<u64>,
}

impl Transactions {
    /// Returns the transaction for `number`, creating it if needed. Returns `None` for 0.
    pub(super) fn of(&self, domain: &Domain, number: u64) -> Option<LockTransaction> {
        if number == 0 {
            return None;
        }
        let mut named = self.0.lock().unpoisoned();
        if let Some(known) = named.all.get(&number) {
            return Some(known.clone());
        }
        let forgotten = (named.numbers.len() == NUMBERS_MAX)
            .then(|| named.numbers.pop_front())
            .flatten();
        let forgotten = forgotten.and_then(|number| named.all.remove(&number));
        let new = domain
            .lock_transaction()
            .label(format!("transaction {number}"));
        named.numbers.push_back(number);
        named.all.insert(number, new.clone());
        drop(named);
        drop(forgotten);
        Some(new)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::doc::domain;

    #[test]
    fn number_identifies_transaction_and_zero_means_none() {
        let (domain, transactions) = (domain(), Transactions::default());
        let first = transactions.of(&domain, 7);
        assert!(first.is_some() && first == transactions.of(&domain, 7));
        assert_ne!(first, transactions.of(&domain, 8));
        assert_eq!(transactions.of(&domain, 0), None);
    }
}
